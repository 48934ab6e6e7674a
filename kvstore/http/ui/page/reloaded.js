/* Goes on with a change that was under way when the page was loaded again. */

import { Dialog } from "./dialog.js";
import { tellApplied } from "./plans.js";
import { tellRetried } from "./queues.js";

const TITLE = "Your last change";
const TELLERS = { "api/plan/apply": tellApplied, "api/queues/retry": tellRetried };

/** Takes what unfinished() returns. */
export function resume({ path, result }) {
  const dialog = new Dialog();
  const tell = TELLERS[path] ?? (() => dialog.finish("Your last change was made."));
  dialog.step({ title: TITLE });
  dialog.attempt(async () => tell(dialog, TITLE, await result()));
}
