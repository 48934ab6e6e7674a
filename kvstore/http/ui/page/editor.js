/* Creates, changes and deletes one key. Each write names the revision that the user saw, and the server refuses
 * the write if the key has changed since. */

import { Dialog, messageField } from "./dialog.js";
import { make } from "./elements.js";
import { bytes, count } from "./format.js";
import { byAuthor, when } from "./moments.js";
import { undoButton } from "./plans.js";
import { doubtAbout, question } from "./review.js";
import { ask } from "./server.js";
import { consult, may, send } from "./session.js";
import { addressOf, bytesOf, isText, keyText, nameText, query } from "./text.js";
import { ValueField } from "./value_field.js";
import { differenceView, valueView } from "./values.js";

const LOCK = "this key belongs to a lock, so it cannot be changed here";
// A request has at most 1.5 MiB. That of an edit names its key twice, and has a message.
const MAX_BYTES = 1_572_864 - 512;
const TTL_GONE = "The TTL of this key is gone. If you save the key now, it stays forever.";
const MAX_BEFORE = 100_000; // characters of a former value that is sent only to tell the format

/** `lease` is that of the version on the page, which may be gone by now. */
export function editKey(key, lease) {
  const edit = new Edit(lease);
  edit.dialog.load(["Edit ", keyText(key)], async () => edit.begin(key, await wholeRecord(key)));
}

/** Takes a change back by hand, which no plan does for a key with a lease. */
export function useOlderValue(key, revision) {
  const edit = new Edit();
  edit.dialog.load(["Edit ", keyText(key)], async () => {
    const [older, record] = await Promise.all([wholeRecord(key, revision), wholeRecord(key)]);
    if (older?.is_purged) throw new Error("the older value was purged");
    if (older) edit.begin(key, record, older);
    else deleteKey(key, `This key did not exist at revision ${revision}.`);
  });
}

/** The name of the new key begins like this, unless the user changes it. */
export function createKey(beginning) {
  new Edit().beginNew(beginning);
}

export function deleteKey(key, why = "") {
  const dialog = new Dialog();
  const [messageLabel, message] = messageField();
  const title = ["Delete ", keyText(key)];
  function confirm(record, isConflict) {
    if (!record) {
      dialog.finish(make("span", {}, keyText(key), " is already deleted."));
      return;
    }
    async function run() {
      const body = { key, revision: record.revision, message: message.value, force: Boolean(record.lease) };
      const answer = await unlessConflict(send("api/keys/delete", body));
      if (answer.isConflict) confirm(answer.theirs, true);
      else dialog.finish(make("span", {}, "Deleted ", keyText(key), "."), !record.lease && undoButton(answer.revision));
    }
    const content = [
      why !== "" && make("p", {}, why),
      isConflict && warning("Nothing was deleted: this key has changed meanwhile. ", lastChange(record)),
      differenceView(record.value, null),
      leaseGuard(record, "Delete"),
      messageLabel,
    ];
    dialog.step({ title, content, action: "Delete the key", isRisky: true, run });
  }
  dialog.load(title, async () => confirm(await wholeRecord(key), false));
}

/** The page shows only the beginning of a long value, and that may be two seconds old. */
async function wholeRecord(key, revision) {
  const { record } = await ask(`api/keys/value${query({ key, revision, whole: 1 })}`);
  if (record?.lock) throw new Error(LOCK);
  return record;
}

async function unlessConflict(sent) {
  try {
    return await sent;
  } catch (error) {
    if (error.reason !== "conflict") throw error;
    return { isConflict: true, theirs: error.answer.theirs };
  }
}

/** The steps: type, review, and perhaps a conflict, which leads back to typing. */
class Edit {
  dialog = new Dialog(() => this.#field?.differsFrom(this.#base?.value ?? "") ?? false);
  #key = "";
  #name = null; // for a new key: {fixed, input, folder}
  #base = null; // the record that the edit replaces; null: the key does not exist
  #field = null;
  #message = messageField();
  #hadLease; // some version that the user has seen would have ended by itself

  constructor(lease) {
    this.#hadLease = Boolean(lease);
  }

  #losesLease(base) {
    return this.#hadLease && !base?.lease;
  }

  /** The field begins with the value of `source`. */
  begin(key, record, source = record) {
    this.#hadLease ||= Boolean(source?.lease);
    this.#key = key;
    this.#base = record;
    this.#field = new ValueField(source?.value ?? "", (run) => this.dialog.attempt(run));
    this.#type();
  }

  beginNew(beginning) {
    // An input cannot hold a line end or a byte that is no UTF-8, so such a beginning stands before it.
    const fixed = /\p{C}/u.test(beginning) ? beginning : "";
    const input = make("input", {
      name: "key", value: beginning.slice(fixed.length), required: true, autocomplete: "off", autocapitalize: "off",
      spellcheck: "false",
    });
    input.setSelectionRange(beginning.length, beginning.length);
    // A first slash begins a whole path, which takes the place of the proposed beginning.
    const replace = ({ data }) => {
      const isAtProposal = input.value === beginning && input.selectionStart === beginning.length;
      if (!fixed && isAtProposal && data?.startsWith("/")) input.value = "";
    };
    input.addEventListener("beforeinput", replace);
    this.#name = { fixed, input, folder: beginning.replace(/[^/]*$/, "") };
    this.begin("", null);
  }

  /** After a conflict, the other version stands below the field. */
  #type(theirs = null) {
    const name = this.#name;
    this.#hadLease ||= Boolean(this.#base?.lease);
    this.dialog.step({
      title: name ? "New key" : ["Edit ", keyText(this.#key)],
      content: [
        this.#base?.lease && warning(leaseWords(this.#base)),
        name && make("label", { class: "field" }, make("span", {}, "Key", name.fixed && [" in ", keyText(name.fixed)]), name.input),
        this.#field.element,
        theirs && version("Their version, which yours will replace", valueView(theirs.value, "Their version")),
      ],
      action: "Review",
      run: () => this.#review(),
      focus: name?.input ?? this.#field.area,
    });
  }

  async #review() {
    if (this.#name) this.#key = this.#name.fixed + this.#name.input.value;
    const [key, base, { value }] = [this.#key, this.#base, this.#field];
    if (this.#name && key.endsWith("/")) throw new Error("the key needs a name behind its last slash");
    if (this.#name && !may.write(key)) throw new Error("You may not write this key");
    if (value === base?.value) throw new Error("the value is the same as the stored one");
    const { length } = bytesOf(value);
    const most = MAX_BYTES - 2 * bytesOf(key).length;
    if (length > most) throw new Error(`the value has ${count(length)} bytes, and can have at most ${count(most)} here`);
    const before = base && base.value.length <= MAX_BEFORE ? base.value : null;
    const checked = isText(value) || length <= MAX_BEFORE ? await consult("api/keys/check", { key, value, before }) : {};
    const [messageLabel, message] = this.#message;
    const size = bytes(length);
    const doubts = this.#name ? doubtAbout(key, this.#name.folder) : [];
    this.dialog.step({
      title: [base ? "Save " : "Create ", keyText(key)],
      content: [
        checked.warning && warning(`This is not valid ${checked.format.toUpperCase()}: `, nameText(checked.warning)),
        differenceView(base?.value ?? null, value, { isExact: true }),
        make("p", { class: "quiet" }, base ? `${size} will replace the ${bytes(base.size)} of revision ${base.revision}.` : `The value has ${size}.`),
        doubts.length > 0 && question(doubts, "Use this name all the same"),
        leaseGuard(base, "Change"),
        this.#losesLease(base) && question(TTL_GONE, "Save it without a TTL"),
        messageLabel,
      ],
      action: checked.warning ? "Save all the same" : "Save",
      run: () => this.#save(value),
      others: [["Back", () => this.#type()]],
      focus: checked.warning ? null : message,
    });
  }

  /** The key keeps the lease of `base`, unless it `endsTtl`. */
  async #save(value, base = this.#base, endsTtl = false) {
    const key = this.#key;
    const lease = (!endsTtl && base?.lease) || "";
    const answer = await unlessConflict(send("api/keys/put", {
      key, ...encoded(value), revision: base?.revision ?? 0, message: this.#message[1].value, force: Boolean(base?.lease), ends_ttl: endsTtl,
    }));
    if (answer.isConflict && (answer.theirs?.value !== value || answer.theirs.lease !== lease)) {
      this.#conflict(value, answer.theirs);
      return;
    }
    if (this.#name) location.hash = addressOf(key);
    if (answer.isConflict) this.dialog.finish(`The key already has this value, since revision ${answer.theirs.revision}.`);
    else this.dialog.finish(`Saved as revision ${answer.revision}.`, !base?.lease && undoButton(answer.revision));
  }

  #conflict(value, theirs) {
    const base = this.#base;
    const what = !theirs ? "was deleted meanwhile" : base ? "was changed meanwhile" : "exists already";
    const goOn = () => {
      if (theirs?.lock) throw new Error(LOCK);
      this.#base = theirs;
      this.#name = null;
      this.#type(theirs);
    };
    const gainsTtl = Boolean(theirs?.lease) && !base?.lease;
    const keepTheirs = () => this.dialog.finish("Your edit was discarded.");
    this.dialog.step({
      title: [keyText(this.#key), ` ${what}`],
      content: [
        warning("Nothing was saved. ", theirs && lastChange(theirs)),
        this.#losesLease(theirs) && warning(TTL_GONE),
        gainsTtl && warning("Their version has a TTL, and yours has none. ", leaseWords(theirs)),
        make("div", { class: "versions" },
          version("Their version", theirs ? valueView(theirs.value, "Their version") : make("p", {}, "The key is deleted.")),
          version("Your version", valueView(value, "Your version"))),
        base && theirs && version("What they changed", differenceView(base.value, theirs.value, { isExact: true })),
      ],
      action: "Go on editing mine",
      run: goOn,
      others: [
        gainsTtl && !theirs.lock && !theirs.is_of_recipe && ["Save mine without a TTL", () => this.#save(value, theirs, true)],
        this.#name ? ["Choose another name", () => this.#type()] : ["Discard mine", keepTheirs],
      ],
      hasCancel: this.#name !== null,
    });
  }
}

/** JSON takes six bytes for each byte that is no text, which is more than many proxies allow. */
function encoded(value) {
  if (isText(value)) return { value };
  return { base64: btoa(Array.from(bytesOf(value), (byte) => String.fromCharCode(byte)).join("")) };
}

function version(title, view) {
  return make("section", {}, make("h3", {}, title), view);
}

function warning(...words) {
  return make("p", { class: "refusal", role: "alert" }, words);
}

function lastChange(record) {
  const { revision, author, changed, message } = record;
  return [
    `Revision ${revision} was written`, author && byAuthor(record), changed && [", ", when(changed)],
    message ? [": ", make("q", {}, nameText(message))] : ".",
  ];
}

function leaseWords({ lease }) {
  return `This key ends with lease ${lease}. The program that holds the lease may rely on the key, or write it again.`;
}

function leaseGuard(record, verb) {
  return Boolean(record?.lease) && question(leaseWords(record), `${verb} it all the same`);
}
