/* The question before a lease is ended, by itself or to free a lock. It shows the keys that the lease has now, and
 * the server refuses if they are others by then. */

import { Dialog } from "./dialog.js";
import { make } from "./elements.js";
import { keyCount } from "./format.js";
import { gapsView, refusal } from "./notices.js";
import { ask } from "./server.js";
import { send } from "./session.js";
import { keyText, query, userText } from "./text.js";

/** `path` and `body` are those of the request. `notes` stand before the keys, and `done` is what to say afterwards. */
export function endLease(id, { title, action, path, body, notes, done }) {
  const dialog = new Dialog();
  async function show(refused) {
    const answer = await ask(`api/leases/keys${query({ id })}`);
    if (!answer.lease) {
      dialog.step({ title, content: [gapsView(answer), make("p", {}, `Lease ${id} has ended already.`)] });
      return;
    }
    const { owner, count, keys, digest } = answer.lease;
    const content = [
      refused && refusal({ message: `${refused.message}. This is the new list` }),
      gapsView(answer),
      make("p", {},
        `This ends lease ${id}`, owner && [" of the user ", userText(owner)], `, and deletes ${keyCount(count)}. `,
        "It cannot be undone."),
      notes,
      make("ul", { class: "names" }, (keys ?? []).map((key) => make("li", {}, keyText(key)))),
    ];
    dialog.step({ title, content, action, isRisky: true, run: () => end(digest) });
  }
  async function end(digest) {
    try {
      await send(path, { ...body, digest });
    } catch (error) {
      if (error.reason !== "keys_changed") throw error;
      await show(error);
      return;
    }
    dialog.finish(done);
  }
  dialog.load(title, () => show(null));
}
