/* The part "Keys": a tree, or what a search found, and beside it one key.
 *
 * #keys/app/config shows a key, ?revision=12 its past, and #keys/?prefix=/app all keys that begin like this.
 * With ?at=, a revision or a time, all keys are shown as they were then. */

import { createKey } from "./editor.js";
import { button, make, update } from "./elements.js";
import { count } from "./format.js";
import { KeyView } from "./key.js";
import { atText, parseAt } from "./moments.js";
import { refusal, stale } from "./notices.js";
import { ask } from "./server.js";
import { may, session } from "./session.js";
import { addressOf, keyText, parseAddress, query, searchAddress } from "./text.js";
import { KeyTree } from "./tree.js";

const PAUSE_MS = 250; // in typing, before a search begins

let shown = null; // the element that was filled last, with all that is in it

export function show(element, argument) {
  if (shown?.element !== element) shown = fill(element);
  const { key, parameters } = parseAddress(argument);
  const { input, list, found, tree, view } = shown;
  const isSearch = parameters.prefix !== undefined;
  shown.key = key;
  shown.prefix = parameters.prefix;
  showMoment(parameters.at ?? "");
  list.hidden = isSearch;
  found.hidden = !isSearch;
  if (document.activeElement !== input) input.value = parameters.prefix ?? "";
  if (isSearch) {
    search(parameters.prefix);
  } else {
    shown.results = null;
    tree.reveal(key, shown.at);
  }
  shown.create.hidden = !may.writeSomewhere() || shown.at !== "";
  shown.hint.hidden = key !== "";
  if (key) view.show(key, parameters);
  else view.hide();
}

/** The tree and a search are read once, so they must be told when the user has changed something. */
export function refresh() {
  const { prefix, tree, view } = shown;
  view.refresh();
  shown.results = null;
  if (prefix === undefined) tree.refresh();
  else search(prefix);
}

/** How the name of a new key begins: beside the key that is shown, or where the user may write.
 *
 * It ends before a name that nobody can type, because the user could not change that part. */
function beginning() {
  const beside = shown.key.replace(/\p{C}.*/su, "").replace(/[^/]*$/, "") || "/";
  if (may.write(beside)) return beside;
  const [place, isPath] = session.writes[0];
  return isPath ? place.replace(/\/?$/, "/") : place;
}

export function hide() {
  shown?.view.hide();
  shown = null;
}

function fill(element) {
  const input = make("input", {
    type: "search", name: "prefix", autocomplete: "off", autocapitalize: "off", spellcheck: "false",
    placeholder: "Keys that begin with …", "aria-label": "Keys that begin with",
    oninput: () => {
      clearTimeout(shown.typing);
      shown.typing = setTimeout(go, PAUSE_MS);
    },
  });
  const list = make("ul", { class: "tree" });
  const found = make("div", {});
  const article = make("article", {});
  const hint = make("p", { class: "quiet" }, "Choose a key to see its value and its history.");
  const submit = (event) => {
    event.preventDefault();
    go();
  };
  const moment = make("input", {
    name: "at", autocomplete: "off", placeholder: "14:05, or a revision", oninput: () => moment.setCustomValidity(""),
  });
  const past = make("span", { class: "past", role: "status" });
  const create = button("New key", () => createKey(beginning()), { class: "new" });
  element.replaceChildren(
    make("form", { class: "bar", onsubmit: goToMoment },
      make("label", {}, "As it was at", moment), make("button", {}, "Show"), past, create),
    make("div", { class: "store" },
      make("div", { class: "finder" }, make("form", { role: "search", onsubmit: submit }, input), list, found),
      hint,
      article));
  const parts = {
    element, input, moment, past, create, list, found, hint, tree: new KeyTree(list), view: new KeyView(article),
  };
  return { ...parts, key: "", at: "", prefix: undefined, results: null, typing: 0 };
}

function addressAt(at) {
  const parameters = { prefix: shown.prefix, at };
  return shown.key ? addressOf(shown.key, parameters) : `#keys/${query(parameters)}`;
}

function showMoment(at) {
  if (at !== shown.at) shown.results = null;
  shown.at = at;
  shown.moment.value = atText(at);
  update(shown.past, at !== "" && ["This is the past. ", make("a", { href: addressAt("") }, "Show the present")]);
}

function goToMoment(event) {
  event.preventDefault();
  const at = parseAt(shown.moment.value.trim());
  if (at !== null) {
    location.hash = addressAt(at);
    return;
  }
  shown.moment.setCustomValidity("Type a revision, a time such as 14:05, or a date and a time: 2030-01-31 14:05.");
  shown.moment.reportValidity();
}

/** Shows what the reader typed. The way back leads over the first letter only. */
function go() {
  if (!shown) return;
  clearTimeout(shown.typing);
  const { value } = shown.input;
  if (value === (shown.prefix ?? "")) return;
  const address = value || shown.at ? searchAddress(value, shown.at) : "#keys";
  if (shown.prefix === undefined) location.hash = address;
  else location.replace(address);
}

/** Shows the keys that begin with the prefix: those that were read before, or the first ones. */
async function search(prefix) {
  if (shown.results?.prefix !== prefix) {
    shown.results = { prefix, keys: [], size: 0, more: false };
    await readMore(shown.results);
  } else {
    render(shown.results);
  }
}

async function readMore(results) {
  const { prefix, keys } = results;
  const asked = query({ prefix, at: shown.at, after: keys.at(-1) });
  const answer = await ask(`api/keys/search${asked}`).catch((error) => ({ error }));
  if (results !== shown?.results) return;
  if (answer.error) {
    update(shown.found, refusal(answer.error));
    shown.results = null;
    return;
  }
  Object.assign(results, { size: keys.length + answer.count, more: answer.more, stale: stale(answer) });
  keys.push(...answer.keys);
  render(results);
}

function render(results) {
  const { prefix, keys, size, more } = results;
  const row = (key) =>
    make("li", { "data-key": key },
      make("a", { href: addressOf(key, { prefix, at: shown.at }), "aria-current": key === shown.key && "true" },
        keyText(key)));
  update(shown.found,
    results.stale,
    make("p", { role: "status" }, size === 1 ? "1 key begins" : `${count(size)} keys begin`, " with ", keyText(prefix)),
    make("ul", { class: "names" }, keys.map(row)),
    more && make("button", { type: "button", onclick: () => readMore(results) }, "More keys"));
}
