/* One key: its value, now or at a revision, what that revision changed, and its history. */

import { changesTable } from "./changes.js";
import { createKey, deleteKey, editKey } from "./editor.js";
import { button, make, table, update } from "./elements.js";
import { bytes, count, duration, keyCount, known } from "./format.js";
import { when, who } from "./moments.js";
import { refusal } from "./notices.js";
import { keepShown } from "./part.js";
import { deletePath, revertButton, undoButton } from "./plans.js";
import { ask } from "./server.js";
import { may } from "./session.js";
import { addressOf, keyText, nameText, query, searchAddress } from "./text.js";
import { differenceView, formsOf } from "./values.js";

const PERIOD_MS = 2000;
const MAX_PAGES = 10; // that one renewal of the history reads
const MAX_VERSIONS = 2000; // that a renewal keeps
const SEEN_PIXELS = 100; // of a value, for it to count as in sight
const HISTORY_COLUMNS = [["Revision"], ["When"], ["Who", "words"], ["Change"], ["Size", "number"], ["Compare"]];

/** Shows a key in this element until hide(). */
export class KeyView {
  #element;
  #asking = null;
  #key = "";
  #revision = ""; // empty: the newest
  #at = ""; // the revision or the time of the tree; empty: now
  #against = ""; // the revision to compare with; empty: the one before
  #sought = null; // of the search that found the key; its result stays beside it
  #isWhole = false; // a long value is shown whole
  #form = ""; // as the reader chose it
  #answer = null;
  #isPast = false; // the answer is about a revision that the reader chose
  #base = { of: "", record: null }; // what the value is compared with, and for which address
  #history = { newest: -1, versions: [], then: "", go_on_at: 0 };
  #folderChanges = []; // of a path that has no keys any more
  #isComparisonDue = false; // the reader has asked for it, and has not been led to it yet
  #isValueDue = false; // likewise

  constructor(element) {
    this.#element = element;
  }

  show(key, { revision = "", against = "", at = "" }, sought) {
    this.#isValueDue = against === "" && (key !== this.#key || revision !== this.#revision);
    if (key !== this.#key) {
      this.hide();
      this.#key = key;
    }
    this.#isComparisonDue = against !== "" && (against !== this.#against || revision !== this.#revision);
    this.#revision = revision;
    this.#against = against;
    this.#at = at;
    this.#sought = sought;
    if (this.#asking) {
      this.#asking.now();
    } else {
      this.#asking = keepShown(this.#element, {
        periodMs: PERIOD_MS,
        path: () => this.#path(),
        head: () => this.#heading(),
        onAnswer: (answer) => this.#take(answer),
        view: () => this.#view(),
      });
    }
  }

  hide() {
    this.#asking?.stop();
    this.#asking = null;
    this.#key = "";
    this.#answer = null;
    this.#base = { of: "", record: null };
    this.#history = { newest: -1, versions: [], then: "", go_on_at: 0 };
    this.#folderChanges = [];
    this.#against = "";
    this.#isWhole = false;
    update(this.#element);
  }

  /** Reads anew after the user has changed something. The history may differ even if the key is absent again. */
  refresh() {
    this.#history.newest = -1;
    this.#asking?.now();
  }

  #address(parameters = {}) {
    return addressOf(this.#key, { at: this.#at, ...parameters, ...this.#sought });
  }

  #path(revision = this.#revision) {
    return `api/keys/value${query({ key: this.#key, revision, at: this.#at, whole: this.#isWhole && 1 })}`;
  }

  async #take(answer) {
    const key = this.#key;
    this.#answer = answer;
    this.#isPast = this.#revision !== "" || this.#at !== "";
    if (this.#isValueDue) queueMicrotask(() => this.#uncoverValue()); // once the answer is drawn
    this.#isValueDue = false;
    if (answer.is_hidden) return;
    const present = this.#isPast ? await ask(`api/keys/value${query({ key })}`).catch(() => ({})) : answer;
    const newest = present.record?.revision ?? 0;
    const isNew = newest !== this.#history.newest;
    if (isNew && key === this.#key) await this.#renewHistory(newest);
    if (key === this.#key) await this.#readFolder(isNew);
    if (key === this.#key) await this.#readBase();
  }

  /** A revision's link is below the value, and on a phone the tree is above it. */
  #uncoverValue() {
    const value = this.#element.querySelector("[data-key=value]");
    const isInSight = () => value.getBoundingClientRect().top >= 0 && value.getBoundingClientRect().top < innerHeight - SEEN_PIXELS;
    if (!value || isInSight()) return;
    this.#element.scrollIntoView();
    if (!isInSight()) value.scrollIntoView();
  }

  /** A deleted folder has no versions of its own: its history is that of the keys below it. */
  async #readFolder(isDue) {
    const key = this.#key;
    const isGone = this.#isEmpty() && isPath(key) && may.readPath(key);
    if (isGone && this.#folderChanges.length && !isDue) return;
    const answer = isGone && await ask(`api/changes${query({ path: key })}`).catch(() => null); // the link to them stays
    if (key !== this.#key) return;
    this.#folderChanges = answer?.entries ?? [];
    this.#render();
  }

  #isEmpty() {
    return !this.#isPast && this.#answer?.record === null && !this.#answer.below && !this.#history.versions.length;
  }

  /** Reads the history anew, because the key has changed. Earlier rows that the reader has loaded stay. */
  async #renewHistory(newest) {
    const [key, { isExtended, versions: [top] }] = [this.#key, this.#history];
    let history = await readPast(key);
    // Without a look further back, a deleted key is like one that never existed.
    const lacksRows = ({ versions, then, go_on_at }) =>
      (then === "more" || (then === "absent" && go_on_at > 1)) && (!versions.length || (isExtended && versions.at(-1).revision > top?.revision));
    for (let pages = 1; pages < MAX_PAGES && lacksRows(history); pages += 1) history = await readPast(key, history);
    if (key !== this.#key) return;
    const former = this.#history;
    const joint = former.versions.findIndex(({ revision }) => revision === history.versions.at(-1)?.revision);
    if (former.isExtended && joint >= 0 && former.versions.length < MAX_VERSIONS) {
      history = { ...former, isStale: history.isStale, versions: [...history.versions, ...former.versions.slice(joint + 1)] };
    }
    this.#history = { ...history, isExtended: former.isExtended, newest: history.isStale ? -1 : newest };
    this.#render();
  }

  async #extendHistory() {
    const [key, former] = [this.#key, this.#history];
    former.isExtended = true;
    const history = await readPast(key, former);
    if (key !== this.#key) return;
    const present = this.#history; // a renewal may have been faster
    const newer = present.versions.filter(({ revision }) => revision > (history.versions[0]?.revision ?? 0));
    if (present.versions.at(-1)?.revision > former.versions[0]?.revision) return; // the two do not meet
    this.#history = { ...history, versions: [...newer, ...history.versions], isExtended: true, newest: history.isStale ? -1 : present.newest };
    this.#render();
  }

  #basePath() {
    const { record } = this.#answer ?? {};
    const revision = this.#against || (record?.version > 1 && record.revision - 1);
    return revision ? this.#path(revision) : "";
  }

  /** Reads what the value is compared with. It is read again while it is shown, because a purge may end it. */
  async #readBase() {
    const path = this.#basePath();
    if (path === this.#base.of && !this.#base.record && !this.#base.error) return;
    const answer = path ? await ask(path).catch((error) => ({ error })) : null;
    if (path !== this.#basePath()) return;
    this.#base = { of: path, record: answer?.record, error: this.#against && answer.error }; // the version before may be compacted
    this.#render();
  }

  #render() {
    this.#asking.redraw();
    const comparison = this.#isComparisonDue && this.#element.querySelector("[data-key=difference]");
    if (!comparison || this.#base.of !== this.#basePath()) return;
    this.#isComparisonDue = false;
    comparison.focus({ preventScroll: true });
    comparison.scrollIntoView({ block: "nearest" });
  }

  #view() {
    const { record, below } = this.#answer;
    return [
      this.#isPast && make("p", {},
        record ? `This is revision ${record.revision}. ` : "",
        make("a", { href: this.#address({ at: "" }) }, "Show the newest")),
      record ? this.#facts(record, below) : this.#absence(below),
      this.#isPast ? this.#actionsOnPast(record, below) : this.#actions(record, below),
      record && (record.is_purged ? make("p", {}, "This value was purged.") : this.#value(record)),
      record && !record.is_purged && this.#difference(record),
      this.#answer.is_hidden ? this.#linkToChanges() : this.#pastVersions(record),
    ];
  }

  /** The names of the path, each with a link. */
  #heading() {
    const names = this.#key.split("/");
    const links = names.map((name, at) => {
      if (!name || at === names.length - 1) return name && nameText(name);
      const path = names.slice(0, at + 1).join("/");
      return may.read(path) ? make("a", { href: addressOf(path, { at: this.#at }) }, nameText(name)) : nameText(name);
    });
    return make("h2", { class: "path" }, links.flatMap((link, at) => (at ? ["/", make("wbr"), link] : [link])));
  }

  /** The key of a lock has no buttons: without it, a program would work on as if it held the lock. */
  #actions(record, below) {
    const key = this.#key;
    if (record?.lock) {
      const link = make("a", { href: addressOf(record.lock, {}, "locks") }, keyText(record.lock));
      return may.write(key) && make("p", { class: "actions quiet" },
        make("span", {}, "This key belongs to the lock ", link, ", so it cannot be edited."));
    }
    if (record?.is_of_recipe) {
      return may.write(key) && make("p", { class: "actions quiet" },
        "This key is the place of a running program, for example in a queue, so it cannot be edited.");
    }
    return actions(
      may.write(key) && button(record ? "Edit" : "Give it a value", () => editKey(key, record?.lease)),
      may.write(`${key}/`) && isPath(key) && button("New key below", () => createKey(`${key}/`)),
      may.write(key) && record && button("Delete the key", () => deleteKey(key)),
      may.writePath(key) && isPath(key) && below > 0 && button("Delete the path", () => deletePath(key)));
  }

  #actionsOnPast(record, below) {
    const key = this.#key;
    return actions(
      may.write(key) && record && !record.lease && !record.is_purged &&
        revertButton("Revert the key to this", key, this.#revision || record.revision, "key"),
      may.writePath(key) && isPath(key) && this.#at && below > 0 &&
        revertButton("Revert the path to this", key, this.#at, "tree"));
  }

  #facts(record, below) {
    const facts = [
      ["Size", bytes(record.size)],
      ["Changed", this.#moment(record.changed, record.revision)],
      record.author && ["By", who(record)],
      !record.is_purged && ["Created", this.#moment(record.created, record.create_revision)],
      ["Version", count(record.version)],
      record.lease && ["Lease", make("a", { href: `#leases/${record.lease}` }, record.lease)],
      record.lease && !this.#isPast && ["Time left", known(this.#answer.remaining, duration)],
      below > 0 && ["Below it", this.#linkBelow(below)],
    ];
    return make("dl", { class: "facts" },
      facts.filter(Boolean).map(([name, value]) => make("div", {}, make("dt", {}, name), make("dd", {}, value))));
  }

  #moment(time, revision) {
    return [when(time), time && ", ", `revision ${revision}`];
  }

  #linkBelow(below) {
    return make("a", { href: searchAddress(`${this.#key}/`, this.#at) }, keyCount(below));
  }

  #absence(below) {
    const now = this.#history.versions[0]?.is_delete ? "This key was deleted. " : "This key has no value. ";
    const then = this.#isPast ? "This key did not exist then. " : now;
    const text = this.#answer.is_hidden ? "You may read only the keys below this path. " : then;
    return make("p", {}, text, below > 0 && [this.#linkBelow(below), " below it."]);
  }

  #value(record) {
    const forms = formsOf(record.value);
    const form = forms[this.#form] ? this.#form : Object.keys(forms)[0];
    const choice = (name) =>
      make("button", { type: "button", "aria-pressed": String(name === form), onclick: () => this.#choose(name) }, name);
    const file = `api/keys/download${query({ key: this.#key, revision: this.#revision, at: this.#at })}`;
    const content = [
      make("div", { class: "choices" },
        make("div", { class: "choices", role: "group", "aria-label": "Show the value as" }, Object.keys(forms).map(choice)),
        make("a", { href: file, download: true }, "Download")),
      make("pre", { class: form === "Hex" ? "" : "value", tabindex: "0", "aria-label": "Value" }, forms[form]()),
    ];
    return make("section", { "data-key": "value" },
      make("h3", {}, "Value"),
      record.size ? content : make("p", { class: "quiet" }, "It is empty."),
      record.is_cut && make("p", {},
        `This is the beginning of ${bytes(record.size)}. `,
        make("button", { type: "button", onclick: () => this.#showWhole() }, "Load the rest")));
  }

  #choose(form) {
    this.#form = form;
    this.#render();
  }

  #showWhole() {
    this.#isWhole = true;
    this.#asking.now();
  }

  #difference(record) {
    const { record: base, error } = this.#base.of === this.#basePath() ? this.#base : {};
    const section = (...content) => make("section", { "data-key": "difference", tabindex: "-1" }, content);
    if (error) return section(refusal(error));
    if (base?.is_purged && this.#against) return section(make("p", {}, `The value of revision ${base.revision} was purged.`));
    if (!base || base.is_purged || base.revision === record.revision) return null;
    const [first, second] = base.revision < record.revision ? [base, record] : [record, base];
    return section(
      make("h3", {}, `From revision ${first.revision} to ${second.revision}`),
      differenceView(first.value, second.value, { isCut: first.is_cut || second.is_cut }));
  }

  #pastVersions(record) {
    const { versions, then, go_on_at } = this.#history;
    const shown = record?.revision;
    const mayWrite = may.write(this.#key) && !record?.lease;
    // The oldest version may have outlived its own revision. It is still there just before the next one.
    const isOutlived = (at) => this.#history.isOutlived && at === versions.length - 1;
    const readable = (at) => (at > 0 && isOutlived(at) ? versions[at - 1].revision - 1 : versions[at].revision);
    const row = (version, at) => {
      const { revision } = version;
      const link = make("a", {
        href: this.#address({ revision: at > 0 || this.#at ? readable(at) : "" }),
        "aria-current": revision === shown && "true",
      }, revision);
      const compare = record && !version.is_delete && revision !== shown && make("a", {
        href: this.#address({ revision: this.#revision || shown, against: readable(at) }),
        "aria-label": `Compare with revision ${revision}`,
      }, "compare");
      const change = version.is_delete ? "deleted" : version.version === 1 ? "created" : "changed";
      const size = version.is_delete ? "" : version.is_purged ? "purged" : bytes(version.size);
      const cells = [link, when(version.changed), who(version), change, size, compare];
      return { key: revision, cells: mayWrite ? [...cells, takeBack(version, at)] : cells };
    };
    // Undo is for the newest change: an earlier one was overwritten since.
    const takeBack = ({ revision, lease, is_delete, is_purged }, at) =>
      !lease && (at
        ? !is_delete && !is_purged && revertButton("Revert to this", this.#key, readable(at), "key")
        : !isOutlived(at) && undoButton(revision));
    const columns = mayWrite ? [...HISTORY_COLUMNS, ["Take back"]] : HISTORY_COLUMNS;
    const further = (text) => button(text, () => this.#extendHistory());
    const end = {
      "": "",
      more: further("Earlier revisions"),
      absent: go_on_at > 1 ? further("Look further back") : "",
      compacted: "Nothing is known of the time before.",
    };
    if (!record && this.#answer.below && !versions.length) return this.#linkToChanges(); // a mere folder
    if (this.#isEmpty() && this.#folderChanges.length) {
      return make("section", { "data-key": "history" },
        make("h3", {}, "History of the keys below it"), changesTable(this.#key, this.#folderChanges, true), this.#linkToChanges());
    }
    return make("section", { "data-key": "history" },
      make("h3", {}, "History"),
      versions.length > 0 && table("History", columns, versions.map(row)),
      make("p", { class: "quiet" }, end[then] ?? then),
      this.#linkToChanges());
  }

  #linkToChanges() {
    return this.#key.startsWith("/") && may.readPath(this.#key) &&
      make("p", { class: "further" }, make("a", { href: addressOf(this.#key, {}, "changes") }, "Recent changes of this path"));
  }
}

/** Returns the first page of a key's history, or `known` with its next page. One that `isStale` is read again. */
async function readPast(key, known) {
  const place = known && { revision: known.go_on_at, search: known.then === "absent" && 1 };
  const page = await ask(`api/keys/history${query({ key, ...place })}`).catch((error) => ({ versions: [], then: error.message, error }));
  const isStale = Boolean(known?.isStale || page.gaps || page.error);
  const isOutlived = page.then === "compacted" && (page.versions.length > 0 || known?.then === "more");
  return { isOutlived, versions: [...(known?.versions ?? []), ...page.versions], then: page.then, go_on_at: page.go_on_at, isStale };
}

function isPath(key) {
  return /^(?:\/[^/]+)+$/.test(key);
}

function actions(...buttons) {
  return buttons.some(Boolean) && make("div", { class: "actions", "data-key": "actions" }, buttons.filter(Boolean));
}
