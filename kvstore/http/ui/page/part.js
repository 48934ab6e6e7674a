/* What all parts of the store have in common: they ask again and again, and say what an answer lacks. */

import { make, update } from "./elements.js";
import { gapsView, refusal } from "./notices.js";
import { askEach } from "./server.js";
import { ownPaths } from "./session.js";
import { addressOf, keyText, parseAddress } from "./text.js";

/** Keeps an element filled with `head()`, the gaps of the newest answer to `path()`, and `view(answer)`.
 *
 * An error takes the place of the answer, so nothing old passes for the present. Returns the functions of
 * askEach(), and `redraw`. `onAnswer` is called before each answer is drawn. */
export function keepShown(element, { periodMs, path, head = () => null, view, onAnswer = () => {} }) {
  let content = () => make("p", { class: "quiet" }, "Reading …");
  const redraw = () => update(element, head(), content());
  function take(answer) {
    content = () => [gapsView(answer), view(answer)];
    onAnswer(answer);
    redraw();
  }
  function fail(error) {
    content = () => refusal(error);
    redraw();
  }
  if (!element.firstChild) redraw();
  return { ...askEach(periodMs, path, take, fail), redraw };
}

/** Returns `show` and `hide` of a part. `describe` gets the parsed address, and returns the options of keepShown(). */
export function part(describe) {
  let asking;
  let shownArgument;
  function show(element, argument) {
    asking?.stop();
    if (argument !== shownArgument) update(element); // what is there is about something else
    shownArgument = argument;
    asking = keepShown(element, describe(parseAddress(argument)));
  }
  return { show, hide: () => asking?.stop() };
}

/** For a user who may read only some paths: links to a part below each of them. */
export function pathLinks(name, shownPath) {
  const paths = ownPaths();
  const link = (path) => make("a", { href: addressOf(path, {}, name), "aria-current": path === shownPath && "true" }, keyText(path));
  return paths.some((path) => path !== shownPath) && make("p", { class: "bar" }, "Your paths:", paths.map(link));
}
