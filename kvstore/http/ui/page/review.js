/* What a write changes besides the text of a value. Each review shows it through this file, so that nothing is
 * saved that its author could not see. */

import { endsOf } from "./draft.js";
import { make } from "./elements.js";
import { keyText } from "./text.js";

/** Each row is [what, before, after]. Before is null for something new. A row without a change is left out. */
export function changesView(rows) {
  const changed = rows.filter((row) => row && row[1] !== row[2]);
  return changed.length > 0 && make("ul", { class: "names changes" },
    changed.map(([what, before, after]) => make("li", {}, `${what}: `, before !== null && `${before} → `, make("b", {}, after))));
}

/** The rows for what a text has and a screen does not show. Before is null for a new key. */
export function unseenChanges(before, after) {
  const mark = (value) => (value?.startsWith("\ufeff") ? "yes" : "no");
  const [formerEnds, ends] = [before, after].map((value) => endsOf(value ?? "").toSorted().join(" and "));
  return [ends && ["Line ends", formerEnds || null, ends], ["Byte order mark", mark(before), mark(after)]];
}

/** Returns why programs may miss a key of this name, and an empty list if there is no reason.
 * `folder` is where the dialog was opened. */
export function doubtAbout(key, folder) {
  const isOutside = folder !== "/" && !key.startsWith(folder);
  return [isOutside && ["This key is not below ", keyText(folder), ", where you began. "], oddityOf(key)].filter(Boolean);
}

function oddityOf(key) {
  if (key.includes("//")) return "This name has two slashes in a row. Programs that use one slash will not find the key.";
  if (!key.startsWith("/")) return "This name has no first slash, so the key is in no path.";
  return /(?:^|\/)\s|\s(?:\/|$)/.test(key) && "A part of this name begins or ends with a space.";
}

/** A box that must be ticked before the form can be sent. */
export function question(words, answer) {
  return make("div", { class: "refusal" },
    make("p", {}, words),
    make("label", { class: "tick" }, make("input", { type: "checkbox", required: true }), answer));
}
