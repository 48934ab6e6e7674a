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
  });
  #choices = make("div", { class: "choices" });
  #note = make("p", { class: "quiet" });
  #file = make("input", { type: "file", hidden: true, onchange: () => this.#attempt(() => this.#load()) });
  element = make("div", {}, this.#choices, this.area, this.#note, this.#file);
  #attempt;
  #original; // what the textarea was filled from
  #isHex;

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
    this.#isHex = isHex;
    this.area.value = isHex ? toHex(value) : toTyped(value);
    this.area.setSelectionRange(0, 0);
    const choice = (name, asHex) =>
      button(name, () => this.#attempt(() => this.#choose(asHex)), { "aria-pressed": String(asHex === isHex) });
    update(this.#choices, choice("Text", false), choice("Hex", true), button("Load a file", () => this.#file.click()));
    update(this.#note, isHex ? "Each byte is two hexadecimal digits." : unseenParts(value));
  }

  /** The textarea turns the ends of pasted lines into LF. It does keep a byte order mark. */
  #keepEnds(pasted) {
    if (this.#isHex || this.area.value || !/[\r\n]/.test(pasted)) return;
    this.#original = pasted.replace(/^\ufeff/, "");
    update(this.#note, unseenParts(this.#original));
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
