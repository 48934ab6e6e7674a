/* When something happened and who did it, and the moments that a reader types. */

import { make } from "./elements.js";
import { dated, duration } from "./format.js";
import { nameText } from "./text.js";

const UNIT = /^(?:[smhdw]|(?:sec|second|min|minute|hr|hour|day|week)s?)$/;
const UNIT_SECONDS = { s: 1, m: 60, h: 3600, d: 86_400, w: 604_800 };

/** "3 min ago", or "before 14:02:11" if no more is known. A moment is [Unix time, whether it is exact], or null. */
export function when(moment) {
  if (!moment) return "";
  const [at, isExact] = moment;
  const age = Math.max(0, Date.now() / 1000 - at);
  const text = isExact ? `${duration(age < 60 ? age : age - (age % 60))} ago` : `before ${dated(at)}`;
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

/** Returns the `at` of an address: a revision, or a time in UTC. Throws an Error that says what to type instead. */
export function parseAt(typed) {
  if (/^(?:[1-9]\d{0,17})?$/.test(typed)) return typed;
  const time = timeAgo(typed) ?? timeOfCalendar(typed);
  if (!(time?.getTime() >= 0)) throw new Error("Type a revision, or a time such as 14:05, 2h ago or 2026-01-31 14:05.");
  if (time > Date.now()) throw new Error(`That is in the future: in this browser it is ${dated(Date.now() / 1000, { always: true })}.`);
  return time.toISOString();
}

/** "1h 30m ago", with the units of the command line. A capital M could mean months. */
function timeAgo(typed) {
  if (!/^(?:\d{1,12} ?[a-z]+ ?)+ ago$/.test(typed)) return null;
  const parts = [...typed.slice(0, -" ago".length).matchAll(/(\d+) ?([a-z]+)/g)];
  const seconds = parts.map(([, number, unit]) => number * (UNIT.test(unit) ? UNIT_SECONDS[unit[0]] : NaN));
  return new Date(Date.now() - 1000 * seconds.reduce((all, each) => all + each));
}

/** "14:05" is the last time that the reader's clock showed this. */
function timeOfCalendar(typed) {
  const form = /^(\d{4}-\d\d-\d\d[ T])?(\d\d?)(:\d\d(?::\d\d(?:\.\d+)?)?)(Z|[+-]\d\d:\d\d)?$/;
  const [, day, hours, rest, zone = ""] = form.exec(typed) ?? [];
  if (!hours || (zone && !day)) return null;
  const date = (day ?? dated(Date.now() / 1000, { always: true })).slice(0, 10);
  const time = new Date(`${date}T${hours.padStart(2, "0")}${rest}${zone}`);
  // A browser takes 30 February for a day in March.
  if (Number.isNaN(time.getTime()) || !new Date(date).toISOString().startsWith(date)) return null;
  if (!day && time > Date.now()) time.setDate(time.getDate() - 1);
  return time;
}

/** Undoes parseAt(), in the reader's time zone. */
export function atText(at) {
  const time = /^\d*$/.test(at) ? NaN : Date.parse(at);
  return Number.isNaN(time) ? at : dated(time / 1000, { always: true });
}
