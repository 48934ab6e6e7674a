/* What the parts of the store say when they cannot show everything. */

import { make } from "./elements.js";

// A message may begin with the name of a user, a node or a key, in which case matters. So only known words
// get a capital, and not even those where they name a user.
const FIRST_WORD = /^(an?|another|editing|it|keys|line|no|nobody|somebody|that|the|there|these|this|too|you|your) (?!may not )/;

/** The message of an error as a sentence. */
export function sentence({ message }) {
  return `${message.replace(FIRST_WORD, (word) => word[0].toUpperCase() + word.slice(1)).replace(/\.$/, "")}.`;
}

/** Why there is no answer, in words, and what would help. */
export function refusal(error, advice = "") {
  return make("p", { class: "refusal", role: "alert" }, sentence(error), advice && ` ${advice}`);
}

/** For the answer of a node that may lack the newest changes. */
export function stale(answer) {
  return answer.is_stale && make("p", { class: "quiet", role: "status" }, "No leader answers. This is what one node knows.");
}
