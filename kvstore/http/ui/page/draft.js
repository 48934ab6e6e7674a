/* Between a value and the text in a textarea, so that no byte changes but those that somebody edits.
 *
 * A textarea turns each CRLF and each lone CR into LF, and a byte order mark cannot be seen in it. */

import { difference } from "./difference.js";
import { bytesOf, textOf } from "./text.js";

const ENDS = /\r\n|\r|\n/g;
const MARK = "\ufeff";
const NAMES = { "\r\n": "CRLF", "\r": "CR", "\n": "LF" };

/** The text of a value for a textarea. */
export function toTyped(value) {
  return value.slice(value.startsWith(MARK) ? 1 : 0).replace(ENDS, "\n");
}

/** Undoes toTyped(). A line keeps its end, also if it was changed. A new line gets the most frequent end. */
export function fromTyped(typed, original) {
  const hasNewMark = typed.startsWith(MARK) && !original.startsWith(MARK + MARK); // it was pasted
  const mark = original.startsWith(MARK) && !hasNewMark ? MARK : "";
  const ends = original.match(ENDS) ?? [];
  const [usual = "\n", ...others] = byFrequency(ends);
  if (!others.length) return mark + typed.replaceAll("\n", usual);
  const lines = [];
  let passed = 0; // lines of the original
  let freed = []; // the ends of the lines that were just removed
  for (const [sign, text] of difference(toTyped(original), typed)) {
    if (sign === "-") {
      freed.push(ends[passed++]);
    } else if (sign === "+") {
      lines.push({ text, end: freed.shift() ?? usual });
    } else {
      freed = [];
      lines.push({ text, end: ends[passed++] ?? usual });
    }
  }
  lines.at(-1).end = "";
  lines.forEach((line, at) => {
    // A CR and the LF of an empty line behind it would be read as one end.
    if (!line.text && line.end === "\n" && lines[at - 1]?.end === "\r") line.end = "\r\n";
  });
  return mark + lines.map(({ text, end }) => text + end).join("");
}

function byFrequency(ends) {
  const counts = new Map();
  for (const end of ends) counts.set(end, (counts.get(end) ?? 0) + 1);
  return [...counts.keys()].sort((one, other) => counts.get(other) - counts.get(one));
}

/** The names of the line ends in a value, the most frequent first. */
export function endsOf(value) {
  return byFrequency(value.match(ENDS) ?? []).map((end) => NAMES[end]);
}

/** Says what a value has that a textarea does not show. Empty if there is nothing. */
export function unseenParts(value) {
  const ends = endsOf(value);
  return [
    ends.length > 1 && `Each line keeps its end. New lines end with ${ends[0]}.`,
    ends.length === 1 && ends[0] !== "LF" && `Lines end with ${ends[0]}, new ones too.`,
    value.startsWith(MARK) && "The byte order mark at the beginning is kept.",
  ].filter(Boolean).join(" ");
}

/** Two digits for each byte, and 16 bytes a line. */
export function toHex(value) {
  const digits = (byte, at) => (at ? (at % 16 ? " " : "\n") : "") + byte.toString(16).padStart(2, "0");
  return Array.from(bytesOf(value), digits).join("");
}

/** Undoes toHex(). Throws an Error that names the first fault. */
export function fromHex(typed) {
  typed.split("\n").forEach((line, at) => {
    const wrong = line.split(/\s+/).find((word) => word.length % 2 || /[^0-9a-f]/i.test(word));
    if (wrong) throw new Error(`line ${at + 1} has “${wrong.slice(0, 20)}”, but a byte is two digits from 0 to f`);
  });
  return textOf(Uint8Array.from(typed.match(/\S\S/g) ?? [], (pair) => parseInt(pair, 16)));
}
