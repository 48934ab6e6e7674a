/* The field in which a value is edited: as text, as hexadecimal bytes, or by loading a file. */

import { fromHex, fromTyped, toHex, toTyped, unseenParts } from "./draft.js";
import { button, make, update } from "./elements.js";
import { bytes } from "./format.js";
import { isText, textOf } from "./text.js";

const MAX_FILE_BYTES = 8 << 20; // so that a wrong file does not freeze the tab; the cluster has its own limit

export class ValueField {
  area = make("textarea", {
    name: "value", "aria-label": "Value", rows: "14", autocomplete: "off", autocapitalize: "off", autocorrect: "off",
    spellcheck: "false", onpaste: (event) => this.#keepEnds(event.clipboardData.getData("text/plain")),
    oninput: ({ inputType }) => inputType?.startsWith("history") && this.#followUndo(),
  });
  #choices = make("div", { class: "choices" });
  #note = make("p", { class: "quiet" });
  #file = make("input", { type: "file", hidden: true, onchange: () => this.#attempt(() => this.#load()) });
  element = make("div", {}, this.#choices, this.area, this.#note, this.#file);
  #attempt;
  #original; // what the textarea was filled from
  #isHex;
  #originals = new Map(); // by the text before or after a paste that replaced all

  /** `attempt` calls a function, and shows its Error. */
  constructor(value, attempt) {
    this.#attempt = attempt;
    this.#fill(value);
  }

  /** Throws an Error if the digits are no bytes. */
  get value() {
    return this.#isHex ? fromHex(this.area.value) : fromTyped(this.area.value, this.#original);
  }

  differsFrom(value) {
    try {
      return this.value !== value;
    } catch {
      return true;
    }
  }

  #fill(value, isHex = !(isText(value) && value.isWellFormed())) {
    this.#original = value;
    this.#originals.clear();
    this.#isHex = isHex;
    this.area.value = isHex ? toHex(value) : toTyped(value);
    this.area.setSelectionRange(0, 0);
    const choice = (name, asHex) =>
      button(name, () => this.#attempt(() => this.#choose(asHex)), { "aria-pressed": String(asHex === isHex) });
    update(this.#choices, choice("Text", false), choice("Hex", true), button("Load a file", () => this.#file.click()));
    update(this.#note, isHex ? "Each byte is two hexadecimal digits." : unseenParts(value));
  }

  /** A paste that replaces all is stored as pasted. The textarea turns its line ends into LF, but does keep a byte
   * order mark. */
  #keepEnds(pasted) {
    const { value, selectionStart, selectionEnd } = this.area;
    if (this.#isHex || !pasted || selectionEnd - selectionStart < value.length) return;
    this.#originals.set(value, this.#original);
    this.#rebase(pasted.replace(/^\ufeff+/, ""));
    this.#originals.set(pasted.replace(/\r\n?/g, "\n"), this.#original);
  }

  /** A text that comes back has its own line ends again. */
  #followUndo() {
    this.#rebase(this.#originals.get(this.area.value) ?? this.#original);
  }

  #rebase(original) {
    this.#original = original;
    if (!this.#isHex) update(this.#note, unseenParts(original));
  }

  #choose(isHex) {
    const { value } = this;
    if (!isHex && !value.isWellFormed()) throw new Error("these bytes are not UTF-8, so they cannot be edited as text");
    this.#fill(value, isHex);
  }

  async #load() {
    const [file] = this.#file.files;
    this.#file.value = ""; // so that the same file can be chosen again
    if (!file) return;
    if (file.size > MAX_FILE_BYTES) throw new Error(`this file has ${bytes(file.size)}, which is too much for a value`);
    this.#fill(textOf(new Uint8Array(await file.arrayBuffer())));
  }
}
