/* What the page says when it cannot show everything: errors, and the gaps of an answer. */

import { make } from "./elements.js";

// A message may begin with the name of a user, a node or a key, in which case matters. So only known words
// get a capital, and not even those where they name a user.
const FIRST_WORD = /^(an?|another|editing|it|keys|limit|line|locks|no|nobody|not|only|some|somebody|that|the|there|these|this|too|you|your) (?!may not )/;

/** The message of an error as a sentence. */
export function sentence({ message }) {
  return `${message.replace(FIRST_WORD, (word) => word[0].toUpperCase() + word.slice(1)).replace(/\.$/, "")}.`;
}

/** Shows a command or an option between backticks as code. Other backticks may be part of a user's key, and stay. */
export function withCommands(text) {
  return text.split(/`((?:assent |kubectl |--)[^`]*)`/).map((part, at) => (at % 2 ? make("code", {}, part) : part));
}

/** Why there is no answer, in words. */
export function refusal(error) {
  return make("p", { class: "refusal", role: "alert" }, withCommands(sentence(error)));
}

/** Says why these answers are stale, cut short or limited by the user's rights. Each reason stands once. */
export function gapsView(...answers) {
  const kinds = new Map(answers.flatMap(({ gaps = [] }) => gaps.map(({ kind, text }) => [text, kind])));
  return kinds.size > 0 && make("ul", { class: "gaps", "data-key": "gaps", role: "status" },
    [...kinds].map(([message, kind]) => make("li", { "data-kind": kind }, withCommands(sentence({ message })))));
}

/** Whether this field of an answer is current and complete. A stale gap concerns all fields. */
export function isComplete({ gaps = [] }, field) {
  return !gaps.some(({ kind, fields }) => kind === "stale" || fields.includes(field));
}

/** The words that say that a field of an answer has nothing. With a gap in that field, nobody knows that. */
export function nothing(answer, field, ...words) {
  return make("p", {}, isComplete(answer, field) ? words : "None can be shown, but there may be some.");
}
