/* The part "Changes": who changed a path, when and why. #changes/app shows one path, ?deleted=1 its deleted keys,
 * and ?user=ann the changes of one author. Only with ?all=1 does it show the routine of jobs and leases. */

import { make, table } from "./elements.js";
import { count, dated } from "./format.js";
import { when, who } from "./moments.js";
import { gapsView, refusal } from "./notices.js";
import { keepShown } from "./part.js";
import { revertButton, undoButton } from "./plans.js";
import { ask } from "./server.js";
import { may, onlyThese, pathOfPlace } from "./session.js";
import { addressOf, keyText, nameText, parseAddress, query, searchAddress } from "./text.js";

const PERIOD_MS = 5000;
const COLUMNS = [["Revision"], ["When"], ["Who", "words"], ["Keys", "keys"], ["Tree"]];

let shown = null;

export function show(element, argument) {
  hide();
  const { key: path, parameters: { deleted, user, all } } = parseAddress(argument);
  const filter = { deleted, user, all };
  const own = { path, filter, list: make("div", {}), earlier: [], error: null };
  const field = (name, value, placeholder) =>
    make("input", { name, value, placeholder, autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const [input, author] = [field("path", path, "/"), field("author", user, "A user or a client")];
  const submit = (event) => {
    event.preventDefault();
    const typed = input.value.replace(/^\/*/, "/").replace(/\/+$/, "");
    location.hash = address(typed, { ...filter, user: author.value.trim() });
  };
  const choice = (text, only) =>
    make("a", { href: address(path, { ...filter, deleted: only }), "aria-current": !only === !deleted && "true" }, text);
  element.replaceChildren(
    make("h2", {}, deleted ? "Deleted keys" : "Recent changes", path && [" of ", keyText(path)], user && [" by ", nameText(user)]),
    make("form", { class: "bar", onsubmit: submit },
      make("label", {}, "Path", input), make("label", {}, "Author", author), make("button", {}, "Show"),
      choice("All changes"), choice("Deleted keys", 1)),
    own.list);
  shown = own;
  refresh();
}

/** Reads as many pages as the reader had loaded. */
export function refresh() {
  const own = shown;
  const pages = own.earlier.length;
  own.asking?.stop();
  const earlier = [];
  Object.assign(own, { earlier, error: null });
  async function onAnswer(newest) {
    for (let last = newest; earlier.length < pages && last.go_on_at && !own.error && own.earlier === earlier; last = earlier.at(-1)) {
      await readEarlier(own, last.go_on_at);
    }
  }
  own.asking = keepShown(own.list, { periodMs: PERIOD_MS, path: () => question(own), view: (answer) => view(own, answer), onAnswer });
}

function question({ path, filter: { deleted, user, all } }, until) {
  return `api/changes${query({ path, deleted, user, hide: !all && 1, until })}`;
}

export function hide() {
  shown?.asking.stop();
  shown = null;
}

function address(path, filter) {
  return path ? addressOf(path, filter, "changes") : `#changes/${query(filter)}`;
}

/** From here on the list stands still, so that nothing moves under the reader. */
async function readEarlier(own, until) {
  own.asking.stop();
  const { earlier } = own;
  const known = earlier.length;
  try {
    const answer = await ask(question(own, until));
    if (earlier.length === known) earlier.push(answer); // unless a second click was faster
    own.error = null;
  } catch (error) {
    own.error = error;
  }
  own.asking.redraw();
}

function view(own, newest) {
  const { earlier, error } = own;
  const join = (all, page) => ({ ...page, entries: [...all.entries, ...page.entries], hidden: all.hidden + page.hidden });
  const answer = earlier.reduce(join, newest);
  const { entries, go_on_at, places } = answer;
  const { deleted, user, all } = own.filter;
  const mayBeNewest = !deleted && !user && !answer.hidden;
  const none = `No ${user || answer.hidden ? "such " : ""}${deleted ? "deletion" : "change"} is known${go_on_at ? ` after revision ${go_on_at}` : ""}.`;
  const place = ([key, isPath]) => {
    const path = pathOfPlace([key, isPath]);
    const href = path !== null ? address(path, own.filter) : isPath === null ? addressOf(key) : searchAddress(key);
    return make("li", {}, make("a", { href }, keyText(key)));
  };
  if (places) return [make("p", {}, onlyThese()), make("ul", { class: "names" }, places.map(place))];
  return [
    (answer.hidden > 0 || Boolean(all)) && routineView(own, answer.hidden),
    entries.length ? changesTable(own.path, entries, mayBeNewest) : make("p", {}, none),
    gapsView(...earlier),
    error && refusal(error),
    go_on_at > 0 && make("p", {}, make("button", { type: "button", onclick: () => readEarlier(own, go_on_at) }, "Earlier revisions")),
    make("p", { class: "quiet" }, reach(answer)),
    !own.path && make("p", { class: "quiet" }, "This list leaves out keys without a first slash. To see their changes, run ",
      make("code", {}, "assent log --prefix ''"), "."),
  ];
}

/** With `beginsWithNewest`, the first entry is the present of the path, to which nothing can be reverted. */
export function changesTable(path, entries, beginsWithNewest) {
  const columns = may.writeSomewhere() ? [...COLUMNS, ["Take back"]] : COLUMNS;
  return table("Changes", columns, entries.map((entry, at) => row(path, entry, !at && beginsWithNewest)));
}

function routineView({ path, filter }, hidden) {
  const some = hidden === 1 ? "1 revision of jobs and leases is" : `${count(hidden)} revisions of jobs and leases are`;
  return make("p", { class: "quiet routine" },
    filter.all ? "The revisions of jobs and leases are included. " : `${some} hidden. `,
    make("a", { href: address(path, { ...filter, all: !filter.all && 1 }) }, filter.all ? "Hide them" : "Show them"));
}

function reach({ floor, floor_time }) {
  if (floor <= 1) return "The cluster has kept its whole history.";
  const time = floor_time ? ` (${dated(floor_time)})` : "";
  return `The cluster has kept its whole history after revision ${floor}${time}. Of the time before, only some changes are known.`;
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
    entry.piece && make("li", { class: "quiet" }, entry.piece),
    !is_whole && make("li", { class: "quiet" }, "and perhaps others"));
  const trees = is_whole && [tree("before", revision - 1), " · ", tree("after", revision)];
  const cells = [revision, when(entry.changed), who(entry), listed, trees];
  const takeBack = [
    entry.can_undo && keys.some(([key]) => may.write(key)) && undoButton(revision),
    path !== "" && !isNewest && is_whole && may.writePath(path) && revertButton("Revert to this", path, revision, "tree"),
  ];
  return { key: revision, cells: may.writeSomewhere() ? [...cells, takeBack] : cells };
}
