/* When something happened and who did it, and the moments that a reader types. */

import { make } from "./elements.js";
import { dated, duration } from "./format.js";
import { nameText } from "./text.js";

/** "3 min ago", or "before 14:02:11" if no more is known. A moment is [Unix time, whether it is exact], or null. */
export function when(moment) {
  if (!moment) return "";
  const [at, isExact] = moment;
  const text = isExact ? `${duration(Math.max(0, Date.now() / 1000 - at))} ago` : `before ${dated(at)}`;
  return make("time", { datetime: new Date(at * 1000).toISOString(), title: dated(at) }, text);
}

/** The author of a revision, and its message below. Both are users' text. */
export function who({ author, message }) {
  return [author ? nameText(author) : "–", message ? make("q", { class: "message" }, nameText(message)) : null];
}

/** The author inside a sentence. */
export function byAuthor({ author }) {
  return [" by ", nameText(author)];
}

/** Returns the `at` of an address: a revision, or a time in UTC. Returns null for what is neither.
 *
 * "14:05" is the last time that the reader's clock showed this. */
export function parseAt(typed) {
  if (/^(?:[1-9]\d{0,17})?$/.test(typed)) return typed;
  const form = /^(\d{4}-\d\d-\d\d[ T])?(\d\d?)(:\d\d(?::\d\d(?:\.\d+)?)?)(Z|[+-]\d\d:\d\d)?$/;
  const [, day, hours, rest, zone = ""] = form.exec(typed) ?? [];
  if (!hours || (zone && !day)) return null;
  const date = (day ?? dated(Date.now() / 1000, { always: true })).slice(0, 10);
  const time = new Date(`${date}T${hours.padStart(2, "0")}${rest}${zone}`);
  // A browser takes 30 February for a day in March.
  if (Number.isNaN(time.getTime()) || !new Date(date).toISOString().startsWith(date)) return null;
  if (!day && time > Date.now()) time.setDate(time.getDate() - 1);
  return time.toISOString();
}

/** Undoes parseAt(), in the reader's time zone. */
export function atText(at) {
  const time = /^\d*$/.test(at) ? NaN : Date.parse(at);
  return Number.isNaN(time) ? at : dated(time / 1000, { always: true });
}
