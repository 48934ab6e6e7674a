/* The part "Keys": a tree, or what a search found, and beside it one key.
 *
 * #keys/app/config shows a key, ?revision=12 its past, and #keys/?prefix=/app all keys that begin like this.
 * #keys/?name=db shows all keys that contain this. With ?at=, a revision or a time, all keys are shown as they were then. */

import { createKey } from "./editor.js";
import { button, make, moveInList, update } from "./elements.js";
import { count } from "./format.js";
import { KeyView } from "./key.js";
import { atText, parseAt } from "./moments.js";
import { gapsView, refusal } from "./notices.js";
import { ask } from "./server.js";
import { may, session } from "./session.js";
import { addressOf, keyText, parseAddress, query } from "./text.js";
import { KeyTree } from "./tree.js";

const PAUSE_MS = 250; // in typing, before a search begins
const PERIOD_MS = 3000; // between two readings of the tree

let shown = null; // the element that was filled last, with all that is in it

export function show(element, argument) {
  if (shown?.element !== element) {
    shown = fill(element);
    followTree(shown);
  }
  const { key, parameters } = parseAddress(argument);
  const { input, list, found, tree, view } = shown;
  const { prefix, name } = parameters;
  const isSearch = prefix !== undefined || Boolean(name);
  shown.key = key;
  shown.sought = isSearch ? (name ? { name } : { prefix }) : null;
  showMoment(parameters.at ?? "");
  list.hidden = isSearch;
  found.hidden = !isSearch;
  if (document.activeElement !== input) input.value = textOf(shown.sought);
  if (isSearch) {
    search(shown.sought);
  } else {
    shown.results = null;
    tree.reveal(key, shown.at);
  }
  shown.create.hidden = !may.writeSomewhere() || shown.at !== "";
  shown.hint.hidden = key !== "";
  if (key) view.show(key, parameters, shown.sought);
  else view.hide();
}

function textOf(sought) {
  return sought?.name ?? sought?.prefix ?? "";
}

async function followTree(own) {
  while (shown === own) {
    if (!document.hidden && !own.sought) await own.tree.follow();
    await new Promise((resolve) => setTimeout(resolve, PERIOD_MS));
  }
}

/** A search is read once, so it must be told when the user has changed something, or asks again. */
export function refresh() {
  const { sought, tree, view } = shown;
  view.refresh();
  shown.results = null;
  if (sought) search(sought);
  else tree.refresh();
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
    placeholder: "Part of a name, or /beginning", "aria-label": "Search for a part of a name, or for a beginning with a slash",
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
    if (shown.sought && input.value === textOf(shown.sought)) refresh();
    else go();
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
  return { ...parts, key: "", at: "", sought: null, results: null, typing: 0 };
}

function addressAt(at) {
  const parameters = { ...shown.sought, at };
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
  try {
    location.hash = addressAt(parseAt(shown.moment.value.trim()));
  } catch (error) {
    shown.moment.setCustomValidity(error.message);
    shown.moment.reportValidity();
  }
}

/** Shows what the reader typed. The way back leads over the first letter only. */
function go() {
  if (!shown) return;
  clearTimeout(shown.typing);
  const { value } = shown.input;
  if (value === textOf(shown.sought)) return;
  const asked = query({ [value.startsWith("/") ? "prefix" : "name"]: value, at: shown.at });
  const address = asked ? `#keys/${asked}` : "#keys";
  if (shown.sought) location.replace(address);
  else location.hash = address;
}

/** Shows the keys for a {prefix} or a {name}: those that were read before, or the first ones. */
async function search(sought) {
  if (shown.results && query(shown.results.sought) === query(sought)) {
    render(shown.results);
  } else {
    shown.results = { sought, keys: [], size: 0, more: false, after: "", isReading: false };
    await readMore(shown.results);
  }
}

/** A search within names reads all names, some at a time. It goes on by itself until it has found one. */
async function readMore(results) {
  if (results.isReading) return;
  const { sought, keys, after } = results;
  results.isReading = true;
  const answer = await ask(`api/keys/search${query({ ...sought, at: shown.at, after })}`).catch((error) => ({ error }));
  results.isReading = false;
  if (results !== shown?.results) return;
  if (answer.error) {
    update(shown.found, refusal(answer.error));
    shown.results = null;
    return;
  }
  const size = keys.length + (answer.count ?? answer.keys.length);
  keys.push(...answer.keys);
  Object.assign(results, { size, more: answer.more, after: answer.go_on_after ?? keys.at(-1), gaps: answer.gaps ?? results.gaps });
  render(results);
  if (answer.more && !answer.keys.length) await readMore(results);
}

function render(results) {
  const { sought, keys, size, more } = results;
  const stop = keys.includes(shown.key) ? shown.key : keys[0]; // of the tab key
  const row = (key) =>
    make("li", { "data-key": key },
      make("a", {
        href: addressOf(key, { ...sought, at: shown.at }), "aria-current": key === shown.key && "true", tabindex: key === stop ? "0" : "-1",
      }, keyText(key)));
  const [one, many] = sought.name ? ["contains", "contain"] : ["begins with", "begin with"];
  const within = `#keys/${query({ name: sought.prefix, at: shown.at })}`;
  update(shown.found,
    gapsView(results),
    make("p", { role: "status" },
      size === 1 ? `1 key ${one} ` : `${count(size)} keys ${many} `, keyText(textOf(sought)), sought.name && more && ", so far"),
    size === 0 && Boolean(sought.prefix) && make("p", {}, make("a", { href: within }, "Search within names")),
    make("ul", { class: "names", "aria-label": "Keys. The arrow keys move between them", onkeydown: (event) => moveInList(event, "a") },
      keys.map(row)),
    more && make("button", { type: "button", onclick: () => readMore(results) }, "More keys"));
}
