/* The part "Changes": who changed a path, when and why. #changes/app shows one path, ?deleted=1 its deleted keys. */

import { make, table, update } from "./elements.js";
import { count, dated } from "./format.js";
import { when, who } from "./moments.js";
import { refusal, stale } from "./notices.js";
import { revertButton, undoButton } from "./plans.js";
import { ask, askEach } from "./server.js";
import { may, onlyThese } from "./session.js";
import { addressOf, keyText, parseAddress, query, searchAddress } from "./text.js";

const PERIOD_MS = 5000;
const COLUMNS = [["Revision"], ["When"], ["Who", "words"], ["Keys", "keys"], ["Tree"]];

let shown = null;

export function show(element, argument) {
  hide();
  const { key: path, parameters: { deleted } } = parseAddress(argument);
  const own = { path, deleted, list: make("div", {}), answer: null };
  const input = make("input", {
    name: "path", value: path, autocomplete: "off", autocapitalize: "off", spellcheck: "false", placeholder: "/",
  });
  const submit = (event) => {
    event.preventDefault();
    location.hash = address(input.value.replace(/^\/*/, "/").replace(/\/+$/, ""), deleted);
  };
  const choice = (text, only) =>
    make("a", { href: address(path, only), "aria-current": !only === !deleted && "true" }, text);
  element.replaceChildren(
    make("h2", {}, deleted ? "Deleted keys" : "Recent changes", path && [" of ", keyText(path)]),
    make("form", { class: "bar", onsubmit: submit },
      make("label", {}, "Path", input), make("button", {}, "Show"), choice("All changes"), choice("Deleted keys", 1)),
    own.list);
  shown = own;
  refresh();
}

export function refresh() {
  const own = shown;
  const { path, deleted } = own;
  const fail = (error) => update(own.list, refusal(error));
  own.asking?.stop();
  own.asking = askEach(PERIOD_MS, () => `api/changes${query({ path, deleted })}`, (answer) => render(own, answer), fail);
}

export function hide() {
  shown?.asking.stop();
  shown = null;
}

function address(path, deleted) {
  return path ? addressOf(path, { deleted }, "changes") : `#changes/${query({ deleted })}`;
}

/** From here on the list stands still, so that nothing moves under the reader. */
async function readEarlier(own) {
  const { path, deleted, answer: { entries, go_on_at: until } } = own;
  own.asking.stop();
  const earlier = await ask(`api/changes${query({ path, deleted, until })}`).catch((error) => ({ error }));
  render(own, earlier.error ? own.answer : { ...earlier, entries: [...entries, ...earlier.entries] }, earlier.error);
}

function render(own, answer, error) {
  own.answer = answer;
  const { entries, go_on_at, places } = answer;
  const none = `No ${own.deleted ? "deletion" : "change"} is known${go_on_at ? ` after revision ${go_on_at}` : ""}.`;
  const place = ([key, isPath]) =>
    make("li", {}, make("a", { href: isPath ? address(key, own.deleted) : isPath === null ? addressOf(key) : searchAddress(key) }, keyText(key)));
  if (places) {
    update(own.list, make("p", {}, onlyThese()), make("ul", { class: "names" }, places.map(place)));
    return;
  }
  const columns = may.writeSomewhere() ? [...COLUMNS, ["Take back"]] : COLUMNS;
  update(own.list,
    stale(answer),
    entries.length ? table("Changes", columns, entries.map((entry, at) => row(own.path, entry, !at && !own.deleted))) : make("p", {}, none),
    error && refusal(error),
    go_on_at > 0 && make("p", {}, make("button", { type: "button", onclick: () => readEarlier(own) }, "Earlier revisions")),
    make("p", { class: "quiet" }, reach(answer)));
}

function reach({ floor, floor_time }) {
  if (floor <= 1) return "The history is complete.";
  const time = floor_time ? ` (${dated(floor_time)})` : "";
  return `The history is complete after revision ${floor}${time}. Of the time before, only some changes are known.`;
}

function row(path, entry, isNewest) {
  const { revision, keys, is_whole } = entry;
  const rest = entry.count - keys.length;
  const tree = (text, at) =>
    make("a", {
      href: path ? addressOf(path, { at }) : `#keys/${query({ at })}`,
      "aria-label": `The tree ${text} revision ${revision}`,
    }, text);
  // The link of a deleted key leads to its last value.
  const change = ([key, kind]) =>
    make("li", {}, make("span", { class: "kind", "data-kind": kind }, kind), " ",
      make("a", { href: addressOf(key, { revision: kind === "deleted" ? revision - 1 : revision }) }, keyText(key)));
  const listed = make("ul", { class: "names" },
    keys.map(change),
    rest > 0 && make("li", { class: "quiet" }, `and ${count(rest)} more`),
    !is_whole && make("li", { class: "quiet" }, "and perhaps others"));
  const trees = is_whole && [tree("before", revision - 1), " · ", tree("after", revision)];
  const cells = [revision, when(entry.changed), who(entry), listed, trees];
  const takeBack = [
    keys.some(([key]) => may.write(key)) && undoButton(revision),
    path !== "" && !isNewest && is_whole && may.writePath(path) && revertButton("Revert to this", path, revision, "tree"),
  ];
  return { key: revision, cells: may.writeSomewhere() ? [...cells, takeBack] : cells };
}
