/* Values for reading: one value, and the difference between two. */

import { difference } from "./difference.js";
import { make } from "./elements.js";
import { count } from "./format.js";
import { indented } from "./json.js";
import { changesView, unseenChanges } from "./review.js";
import { bytesOf, isText, valueText } from "./text.js";

const NEAR_LINES = 3; // of a difference: how many equal lines stand around a change
const MAX_LINES = 2000; // of a difference

/** The forms in which a value can be shown, the best one first. Each is a function that returns its text. */
export function formsOf(value) {
  const json = indented(value);
  return {
    ...(json !== null && { JSON: () => valueText(json) }),
    ...(isText(value) && { Text: () => valueText(withPlainEnds(value)[0]) }),
    Hex: () => hexLines(value),
  };
}

/** A value as it is written: as text, or else as bytes. */
export function valueView(value, label) {
  const { Text, Hex } = formsOf(value);
  return make("pre", { class: Text && "value", tabindex: "0", "aria-label": label }, (Text ?? Hex)());
}

/** Null stands for a key that does not exist. The difference of a write `isExact`. If it `isCut`, these are only
 * the beginnings of the values. */
export function differenceView(before, after, { isExact = false, isCut = false } = {}) {
  if (!isCut) return [linesView(before, after, isExact), isExact && after && isText(after) && changesView(unseenChanges(before, after))];
  if (before === after) return make("p", {}, "Only the beginning of the values was compared, and that is the same. The rest may differ.");
  return [linesView(before, after, isExact), make("p", { class: "quiet" }, "Only the beginning of the values was compared.")];
}

/** JSON is laid out, unless the difference `isExact` and a value has lines of its own. A form that would hide the
 * whole difference is not chosen. */
function linesView(before, after, isExact) {
  if (before === after) return make("p", { class: "quiet" }, "The value is the same.");
  const values = [before, after].filter((value) => value !== null);
  if (values.join("") === "") return make("p", { class: "quiet" }, "The value is empty.");
  const isLaidOut = !isExact || (values.length === 2 && !values.some((value) => /[\r\n]/.test(value)));
  const [first, second] = [
    () => isLaidOut && values.map(indented),
    () => values.every(isText) && withPlainEnds(...values),
    () => values.map(hexLines),
  ].reduce((found, form) => found ?? usable(form()), null);
  const lines = values.length === 2
    ? difference(first, second)
    : first.split("\n").map((line) => [before === null ? "+" : "-", line]);
  // Behind a final newline there is no further line, unless that newline is what differs.
  if (lines.at(-1)[1] === "" && (values.length === 1 || lines.at(-1)[0] === " ")) lines.pop();
  const shown = nearChanges(lines);
  return [
    make("pre", { class: "difference", tabindex: "0" }, shown.slice(0, MAX_LINES).map(lineElement)),
    shown.length > MAX_LINES && make("p", { class: "quiet" }, `${count(shown.length - MAX_LINES)} more lines differ.`),
  ];
}

function usable(texts) {
  return texts && !texts.includes(null) && texts[0] !== texts[1] ? texts : null;
}

/** If all lines of all values end with CRLF, a mark on each line would only be in the way. */
function withPlainEnds(...values) {
  const isMixed = values.some((value) => /\r(?!\n)|(?<!\r)\n/.test(value));
  return isMixed ? values : values.map((value) => value.replaceAll("\r\n", "\n"));
}

/** 16 bytes a line, with their place before them and their letters behind. */
function hexLines(value) {
  const all = bytesOf(value);
  const lines = [];
  for (let at = 0; at < all.length; at += 16) {
    const some = [...all.subarray(at, at + 16)];
    const digits = some.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const letters = some.map((byte) => (byte > 0x1f && byte < 0x7f ? String.fromCharCode(byte) : "·")).join("");
    lines.push(`${at.toString(16).padStart(6, "0")}  ${digits.padEnd(47)}  ${letters}`);
  }
  return lines.join("\n");
}

/** Replaces long runs of equal lines by ["…", how many]. */
function nearChanges(lines) {
  const isNear = new Uint8Array(lines.length);
  lines.forEach(([mark], at) => {
    if (mark !== " ") isNear.fill(1, Math.max(0, at - NEAR_LINES), at + NEAR_LINES + 1);
  });
  const found = [];
  lines.forEach((line, at) => {
    if (isNear[at]) found.push(line);
    else if (found.at(-1)?.[0] === "…") found.at(-1)[1] += 1;
    else found.push(["…", 1]);
  });
  return found;
}

function lineElement([mark, line]) {
  if (mark === "…") return make("span", { class: "quiet" }, line === 1 ? "… 1 equal line" : `… ${count(line)} equal lines`);
  return make({ "+": "ins", "-": "del", " ": "span" }[mark], {}, `${mark} `, valueText(line));
}
