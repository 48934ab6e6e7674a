/* The keys as a tree. A folder is read when it is opened, one page of names at a time.
 *
 * The arrow keys move between what is visible, and open and close folders. Enter shows a key. */

import { make, update } from "./elements.js";
import { count } from "./format.js";
import { gapsView } from "./notices.js";
import { ask } from "./server.js";
import { onlyThese, pathOfPlace } from "./session.js";
import { addressOf, encode, keyText, nameText, query, searchAddress } from "./text.js";

/** The names below a path, or the keys that no path leads to. */
class Folder {
  isOpen = false;
  entries = []; // {name, key, label, address, hasValue, folder}
  last = []; // entries that always stand at the end
  more = false; // there are names behind the entries
  from = ""; // the entries begin here; empty: with the first name
  gaps = []; // of the last read
  note = ""; // what to say before the entries
  #reading = Promise.resolve(); // the last read that was asked for

  /** `read` gets {from} or {after}, which are names, and returns {entries, more}, and perhaps {last, note, gaps}. */
  constructor(path, read) {
    this.path = path;
    this.read = read;
  }

  /** Reads it anew, from its beginning or from a name on. Folders in it that are open stay so. */
  open(from = "") {
    this.isOpen = true;
    return this.#inTurn(() => this.#replace(from, 0));
  }

  /** Reads it and its open folders anew, as far as they were read. */
  async refresh() {
    if (!this.isOpen) return;
    await this.#inTurn(() => this.#replace(this.from, this.entries.length));
    await Promise.all([...this.entries, ...this.last].map(({ folder }) => folder?.refresh()));
  }

  continue() {
    return this.#inTurn(async () => {
      const { entries, more, gaps = [] } = await this.read({ after: this.entries.at(-1).name });
      this.entries.push(...entries);
      Object.assign(this, { more, gaps });
    });
  }

  /** Reads wait for each other. Otherwise a late answer would replace what an earlier one has opened. */
  #inTurn(read) {
    const fail = ({ message }) => {
      this.gaps = [{ kind: "stale", text: `${message}${this.entries.length ? ". These names were read earlier" : ""}` }];
    };
    this.#reading = this.#reading.then(read).catch(fail);
    return this.#reading;
  }

  async #replace(from, least) {
    const first = await this.read({ from });
    const { entries, note, gaps = [], last = this.last } = first;
    let { more } = first;
    while (more && entries.length < least) {
      const page = await this.read({ after: entries.at(-1).name });
      entries.push(...page.entries);
      more = page.more;
    }
    const former = new Map([...this.entries, ...this.last].map(({ key, folder }) => [key, folder]));
    for (const entry of [...entries, ...last]) entry.folder &&= former.get(entry.key) ?? entry.folder;
    Object.assign(this, { entries, last, more, note, gaps, from });
  }

  /** This folder, and the open ones in it. */
  shown() {
    return [this, ...[...this.entries, ...this.last].flatMap(({ folder }) => (folder?.isOpen ? folder.shown() : []))];
  }

  /** The entry of a key, or that of the folder which leads to it. */
  find(key) {
    const entries = [...this.entries, ...this.last];
    return entries.find((entry) => entry.key === key) ?? entries.find(({ folder }) => folder?.leadsTo(key));
  }

  leadsTo(key) {
    return this.path === null ? !key.startsWith("/") : key.startsWith(`${this.path}/`);
  }

  /** The name in this folder under which a key is. */
  nameOf(key) {
    return this.path === null ? key : key.slice(this.path.length + 1).split("/")[0];
  }
}

/** With `at`, a revision or a time, it is the folder as it was then. */
function folderOf(path, at) {
  return new Folder(path, async (place) => {
    const { items, more, places = [], pathless, are_kept, gaps } = await ask(`api/keys${query({ path, at, ...place })}`);
    const entries = items.map(([name, hasValue, hasChildren]) => {
      const key = `${path}/${name}`;
      // No path leads below an empty name, but a search does.
      const address = name || hasValue ? addressOf(key, { at }) : searchAddress(`${key}/`, at);
      return { name, key, label: nameText(name), address, hasValue, folder: name && hasChildren ? folderOf(key, at) : null };
    });
    // What this page may read, if that is not everything, or the paths that reach further back.
    for (const each of places) {
      const own = pathOfPlace(each);
      const [key, isPath] = own === null ? each : [own, true];
      if (entries.some((entry) => entry.key === key)) continue;
      const address = isPath === false ? searchAddress(key, at) : addressOf(key, { at });
      entries.push({ name: key, key, label: keyText(key), address, folder: isPath ? folderOf(key, at) : null });
    }
    const why = are_kept ? "That moment is forgotten, except perhaps in these kept paths:" : onlyThese();
    const note = places.length > 0 && make("p", { class: "quiet" }, why);
    if (pathless === undefined) return { entries, more, note, gaps }; // only the first page tells it
    const label = pathless === 1 ? "1 key without a slash" : `${count(pathless)} keys without a slash`;
    return { entries, more, gaps, last: pathless ? [{ key: "", label, address: `#keys/${query({ at })}`, folder: pathlessKeys(at) }] : [] };
  });
}

function pathlessKeys(at) {
  return new Folder(null, async (place) => {
    const { keys, more, gaps } = await ask(`api/keys/pathless${query({ at, ...place })}`);
    const entries = keys.map((key) => ({ name: key, key, label: keyText(key), address: addressOf(key, { at }), hasValue: true }));
    return { entries, more, gaps };
  });
}

/** Makes an empty `ul` the tree of all keys. */
export class KeyTree {
  #element;
  #at = "";
  #root = folderOf("", "");
  #entries = new Map(); // by the id of their element
  #shown = ""; // the key that the page shows beside the tree
  #reached = ""; // the id of the element that the tab key leads to
  #newest = 0; // the number of the newest reveal()

  constructor(element) {
    this.#element = element;
    element.setAttribute("role", "tree");
    element.setAttribute("aria-label", "Keys");
    element.onkeydown = (event) => this.#onKey(event);
    element.addEventListener("focusin", ({ target }) => this.#reach(target));
  }

  /** Opens the folders that lead to a key, and marks it. Without a key, shows the first level. */
  async reveal(key, at) {
    if (at !== this.#at) this.#root = folderOf("", at);
    this.#at = at;
    const own = ++this.#newest;
    this.#shown = key;
    for (let folder = this.#root; folder; ) {
      if (!folder.isOpen) await folder.open();
      if (!key) break;
      // It may be new, or far behind the entries that were read.
      if (!folder.find(key)) await folder.open(folder.more ? folder.nameOf(key) : "");
      const entry = folder.find(key);
      if (own !== this.#newest) return;
      if (entry?.key === key && entry.hasValue) break;
      folder = entry?.folder;
      if (entry?.key === key) {
        if (folder && !folder.isOpen) await folder.open();
        break;
      }
    }
    if (own !== this.#newest) return;
    this.#render();
    const item = this.#element.querySelector("[aria-current]");
    this.#reach(item);
    if (item) this.#uncover(item);
  }

  async refresh() {
    await this.#root.refresh();
    await this.reveal(this.#shown, this.#at);
  }

  /** Shows what other programs have changed, and moves nothing. The past does not change. */
  async follow() {
    if (this.#at) return;
    await this.#root.refresh();
    this.#render();
  }

  /** Scrolls the tree alone. scrollIntoView() would also scroll the page, and hide what is above the tree. */
  #uncover(item) {
    const { top, bottom } = this.#element.getBoundingClientRect();
    const end = Math.min(bottom, innerHeight);
    const own = item.getBoundingClientRect();
    if (own.top < top || own.bottom > end) this.#element.scrollTop += own.top - (top + end) / 2;
  }

  #render() {
    this.#entries.clear();
    const gaps = gapsView(...this.#root.shown());
    update(this.#element, gaps && make("li", { role: "none", "data-key": "gaps" }, gaps), this.#rows(this.#root, 1));
    if (!document.getElementById(this.#reached)) this.#reach(this.#element.querySelector("[role=treeitem]"));
  }

  #rows(folder, level) {
    const own = encode(folder.path ?? "=");
    const row = (entry) => this.#row(entry, level);
    const further = (id, text, read) =>
      make("li", { role: "none", "data-key": id },
        make("button", {
          type: "button", role: "treeitem", id, "aria-level": level, tabindex: this.#tabIndex(id),
          onclick: () => this.#readFurther(folder, read),
        }, text));
    return [
      folder.note && make("li", { role: "none" }, folder.note),
      (folder.more || folder.from !== "") && this.#beginningField(folder, `from-${own}`),
      folder.from !== "" && further(`before-${own}`, "Names before these", () => folder.open()),
      folder.entries.map(row),
      folder.more && further(`after-${own}`, "More names", () => folder.continue()),
      folder.last.map(row),
    ];
  }

  /** A folder may have too many names to pass them page by page. */
  #beginningField(folder, id) {
    const label = "Go to the names from …";
    const oninput = async ({ target }) => {
      await folder.open(target.value);
      this.#render();
    };
    return make("li", { role: "none", "data-key": id },
      make("input", { name: "from", placeholder: label, "aria-label": label, autocomplete: "off", autocapitalize: "off", oninput }));
  }

  #row(entry, level) {
    const id = idOf(entry);
    const isOpen = entry.folder?.isOpen;
    this.#entries.set(id, entry);
    return make("li", { role: "none", "data-key": id },
      make("a", {
        role: "treeitem",
        id,
        href: entry.address,
        tabindex: this.#tabIndex(id),
        "aria-level": level,
        "aria-expanded": entry.folder && String(isOpen),
        "aria-owns": isOpen && `in-${id}`,
        "aria-current": entry.key !== "" && entry.key === this.#shown && "true",
        onclick: (event) => this.#onClick(event, entry),
      }, make("span", { class: "twist", "aria-hidden": "true" }), entry.label),
      isOpen && make("ul", { role: "group", id: `in-${id}` }, this.#rows(entry.folder, level + 1)));
  }

  #tabIndex(id) {
    return id === this.#reached ? "0" : "-1";
  }

  /** The tab key leads to one item, and the arrow keys from there to the others. */
  #reach(item) {
    if (!item?.id || item.id === this.#reached) return;
    const former = document.getElementById(this.#reached);
    if (former) former.tabIndex = -1;
    this.#reached = item.id;
    item.tabIndex = 0;
  }

  /** Moves the focus to the first name that is new. */
  async #readFurther(folder, read) {
    const known = new Set(folder.entries.map(({ key }) => key));
    await read();
    this.#render();
    const first = folder.entries.find(({ key }) => !known.has(key));
    if (first) document.getElementById(idOf(first)).focus();
  }

  async #toggle({ folder }) {
    if (folder.isOpen) folder.isOpen = false;
    else await folder.open();
    this.#render();
  }

  /** A click on the arrow before a name opens the folder, and one on the name shows the key. */
  #onClick(event, entry) {
    const isShown = entry.key === "" || entry.key === this.#shown;
    if (!entry.folder || !(isShown || event.target.className === "twist")) return;
    event.preventDefault();
    this.#toggle(entry);
  }

  #onKey(event) {
    if (event.ctrlKey || event.altKey || event.metaKey || event.target.name === "from") return;
    const items = [...this.#element.querySelectorAll("[role=treeitem]")];
    const at = items.indexOf(event.target);
    const entry = this.#entries.get(event.target.id);
    const folder = entry?.folder;
    const moves = {
      ArrowDown: () => items[at + 1],
      ArrowUp: () => items[at - 1],
      Home: () => items[0],
      End: () => items.at(-1),
      ArrowRight: () => (folder?.isOpen ? items[at + 1] : folder && void this.#toggle(entry)),
      ArrowLeft: () =>
        folder?.isOpen ? void this.#toggle(entry) : event.target.closest("[role=group]")?.previousSibling,
    };
    if (!Object.hasOwn(moves, event.key)) return;
    event.preventDefault();
    moves[event.key]()?.focus();
  }
}

function idOf({ key }) {
  return `key-${encode(key)}`;
}
