/* The dialog in which each change is prepared and confirmed, and the line that tells its result.
 *
 * A dialog stands outside the parts of the page, so no update of a part touches what somebody types. When the
 * session ends, the dialog is hidden until the same user logs in again. It is never stored in the browser. */

import { button, make, update } from "./elements.js";
import { count } from "./format.js";
import { refusal, sentence } from "./notices.js";
import { beginAnew, EARLIER, whenActionBegins } from "./outcome.js";
import { onSession, session } from "./session.js";

const FINAL = ["bad", "denied", "gone"]; // reasons of refusals that another attempt would meet again
const result = document.querySelector("#result");
let current = null;
let resultAddress = ""; // the result stays while the page is at this address

export class Dialog {
  user = session.user;
  #address = location.hash;
  #element = make("dialog", { "aria-labelledby": "dialog-title" });
  #opener = document.activeElement;
  #trouble = make("div", {});
  #progress = make("div", { class: "progress", role: "status" });
  #isBusy = false;
  #isChanging = false; // a change is on its way, and its result must be seen
  #mayBeSaved = false; // a change was sent, and its outcome is unknown

  /** `hasWork` tells whether closing would lose what somebody typed. */
  constructor(hasWork = () => false) {
    current?.close();
    current = this;
    tell(); // the last result would be taken for that of this dialog
    beginAnew();
    this.hasWork = hasWork;
    this.#element.onkeydown = (event) => {
      // A held Enter key would confirm a step that nobody has read.
      if (event.key === "Enter" && event.repeat && event.target.tagName !== "TEXTAREA") event.preventDefault();
      if (event.key !== "Escape") return;
      event.preventDefault();
      this.#cancel();
    };
    // The way back of a phone closes a dialog without a key.
    this.#element.onclose = () => {
      if (current !== this || session.user !== this.user || this.#element.open) return;
      this.#element.showModal();
      this.#cancel();
    };
    document.body.append(this.#element);
  }

  /** Shows one step. `action` is the label of its main button, which calls `run`. An Error of `run` is shown. */
  step({ title, content, action, run, isRisky = false, others = [], hasCancel = true, focus }) {
    if (current !== this) return;
    const heading = make("h2", { id: "dialog-title", tabindex: "-1" }, title);
    const submit = (event) => {
      event.preventDefault();
      if (action) this.attempt(run);
    };
    // The second half of a double click would confirm a step that nobody has read.
    const once = (event) => void (event.detail > 1 && event.preventDefault());
    update(this.#trouble);
    this.#element.replaceChildren(make("form", { onsubmit: submit },
      heading,
      content,
      make("footer", {},
        this.#trouble,
        this.#progress,
        make("div", { class: "actions" },
          action && make("button", { class: isRisky ? "main risky" : "main", onclick: once }, action),
          others.filter(Boolean).map(([label, other]) => button(label, () => this.attempt(other))),
          hasCancel && button(action ? "Cancel" : "Close", () => this.#cancel())))));
    this.follow();
    (focus ?? heading).focus({ preventScroll: true });
    this.#element.scrollTop = 0;
  }

  /** Opens with a step that needs an answer of the server. `read` shows that step. */
  load(title, read) {
    this.step({ title, content: make("p", { class: "quiet" }, "Reading …") });
    this.attempt(async () => {
      try {
        await read();
      } catch (error) {
        const isFinal = FINAL.includes(error.reason);
        this.step({ title, others: [!isFinal && ["Try again", read]] });
        if (isFinal) dispatchEvent(new Event("written")); // the page has offered this from an old reading
        throw error;
      }
    });
  }

  /** Runs one thing at a time. */
  async attempt(run) {
    if (this.#isBusy) return;
    this.#isBusy = true;
    this.#element.ariaBusy = "true";
    update(this.#trouble);
    try {
      await run();
    } catch (error) {
      this.#mayBeSaved ||= Boolean(error.mayBeMade);
      const effect = this.#mayBeSaved ? `. ${EARLIER}` : ", so nothing was changed";
      const ended = { message: `your session had ended${effect}. You can try again now` };
      update(this.#trouble, refusal(error.reason === "login" ? ended : error));
    }
    this.#isBusy = false;
    this.#element.ariaBusy = null;
  }

  get isClosed() {
    return current !== this;
  }

  /** Takes a state of whenActionBegins(). No button can stop a change, so none is shown meanwhile. */
  showAction(state) {
    this.#isChanging = Boolean(state?.isChange);
    this.#progress.classList.toggle("changing", this.#isChanging);
    update(this.#progress, state?.progress && progressView(state));
  }

  #cancel() {
    if (this.#isChanging) return;
    if (!this.hasWork()) {
      this.close();
      return;
    }
    const focused = document.activeElement;
    const stay = button("Keep it", () => {
      update(this.#trouble);
      focused.focus();
    });
    this.#trouble.replaceChildren(make("div", { class: "refusal actions", role: "alert" },
      this.#mayBeSaved ? "Your edit may have been saved: look at the key." : "Your edit is not saved.",
      stay, button("Discard it", () => this.close())));
    stay.focus();
  }

  /** The browser's Back button counts as Cancel. */
  leaveWithPage() {
    if (this.#element.open && location.hash !== this.#address) this.#cancel();
    this.#address = location.hash;
  }

  /** Shows the dialog to its user alone. */
  follow() {
    if (session.user === this.user) {
      if (!this.#element.open) this.#element.showModal();
    } else if (session.user) {
      this.close();
    } else {
      this.#element.close();
    }
  }

  close() {
    if (current === this) current = null;
    this.#element.close();
    this.#element.remove();
    (this.#opener?.isConnected ? this.#opener : document.querySelector("main")).focus({ preventScroll: true });
  }

  /** Closes the dialog, says what was done, and lets the page read anew. */
  finish(...words) {
    this.close();
    if (session.user !== this.user) return;
    tell(...words);
    dispatchEvent(new Event("written"));
  }
}

function progressView({ isChange, progress: [done, total], error, giveUp }) {
  const words = total ? `${count(done)} of ${count(total)} are done.` : "Working …";
  return [
    make("progress", { max: total || null, value: total ? done : null, "aria-label": "Progress" }),
    isChange && make("p", {}, words, " The server goes on, even if you leave this page."),
    error && make("div", { class: "refusal actions" }, `${sentence(error)} This page keeps asking.`, button("Stop waiting", giveUp)),
  ];
}

/** Asks before `run` is called. `done` is what to say afterwards. */
export function confirmFirst({ run, done, ...step }) {
  const dialog = new Dialog();
  dialog.step({ ...step, run: () => run().then(() => dialog.finish(done)) });
}

/** Says something at the lower edge of the window. Without words, takes it away. */
export function tell(...words) {
  resultAddress = location.hash;
  result.replaceChildren(...(words.length ? [make("div", { class: "actions" }, words, button("Close", () => tell()))] : []));
}

/** The user for whom a hidden dialog waits, if there is one. */
export function waitingUser() {
  return current?.user;
}

/** A field for the message of a change. Returns its label and its input. */
export function messageField(placeholder = "Why? The history keeps this.") {
  const most = 256; // bytes that a cluster takes
  const input = make("input", { name: "message", autocomplete: "off", placeholder });
  input.oninput = () =>
    input.setCustomValidity(new Blob([input.value]).size > most ? `A message has at most ${most} bytes.` : "");
  return [make("label", { class: "field" }, "Message", input), input];
}

whenActionBegins(() => current);
onSession((former) => {
  if (former.user === session.user) return;
  tell();
  current?.follow();
});
addEventListener("hashchange", () => {
  if (location.hash !== resultAddress) tell();
  current?.leaveWithPage();
});
addEventListener("beforeunload", (event) => {
  if (current?.hasWork()) event.preventDefault();
});
