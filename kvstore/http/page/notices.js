/* What the parts of the store say when they cannot show everything. */

import { make } from "./elements.js";

/** Why there is no answer, in words, and what would help. */
export function refusal(error, advice = "") {
  const text = `${error.message[0].toUpperCase()}${error.message.slice(1).replace(/\.$/, "")}.`;
  return make("p", { class: "refusal", role: "alert" }, text, advice && ` ${advice}`);
}

/** For the answer of a node that may lack the newest changes. */
export function stale(answer) {
  return answer.is_stale && make("p", { class: "quiet", role: "status" }, "No leader answers. This is what one node knows.");
}
