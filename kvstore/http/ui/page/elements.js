/* Makes elements, and changes what is on the page as little as possible.
 *
 * Text becomes a text node, whatever it contains: nothing here reads HTML. */

const HANDLERS = [
  "onclick", "oninput", "onchange", "onsubmit", "onkeydown", "ontoggle", "onpointerdown", "onpointermove",
  "onpointerleave",
];
const KEPT_ATTRIBUTES = ["open"]; // which the reader changes, too

/** Returns a new element. Children are elements, text, numbers, or arrays of these; null and false are left out.
 *
 * make("a", {href: "#keys", onclick: go}, "Keys") */
export function make(tag, attributes = {}, ...children) {
  return filled(document.createElement(tag), attributes, children);
}

/** A button that sends no form. */
export function button(label, onclick, attributes = {}) {
  return make("button", { type: "button", onclick, ...attributes }, label);
}

/** Like make(), for the elements of a drawing (SVG). */
export function draw(tag, attributes = {}, ...children) {
  return filled(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

function filled(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") element[name] = value;
    else if (value !== null && value !== undefined && value !== false) {
      element.setAttribute(name, value === true ? "" : value);
    }
  }
  element.append(...nodes(children));
  return element;
}

function nodes(children) {
  return children
    .flat(Infinity)
    .filter((child) => child !== null && child !== undefined && child !== false)
    .map((child) => (child instanceof Node ? child : document.createTextNode(child)));
}

/** Gives the element these children. What is there already stays, with its focus, selection and place.
 *
 * An element is recognised by its tag and, in lists that change, by an attribute `data-key`. */
export function update(element, ...children) {
  let old = element.firstChild;
  for (const fresh of nodes(children)) {
    let same = old;
    while (same && !isSame(same, fresh)) same = same.nextSibling;
    if (!same) {
      element.insertBefore(fresh, old);
      continue;
    }
    while (old !== same) old = removed(old);
    old = same.nextSibling;
    change(same, fresh);
  }
  while (old) old = removed(old);
}

function isSame(old, fresh) {
  return old.nodeName === fresh.nodeName && old.dataset?.key === fresh.dataset?.key;
}

function removed(node) {
  const next = node.nextSibling;
  node.remove();
  return next;
}

function change(old, fresh) {
  if (!(fresh instanceof Element)) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value && !KEPT_ATTRIBUTES.includes(name)) old.setAttribute(name, value);
  }
  for (const { name } of [...old.attributes]) {
    if (!fresh.hasAttribute(name) && !KEPT_ATTRIBUTES.includes(name)) old.removeAttribute(name);
  }
  for (const name of HANDLERS) old[name] = fresh[name];
  update(old, ...fresh.childNodes);
}

/** A table. A column is [heading, class]; a row is {key, cells, level}. The first cell names the row.
 *
 * On a phone each row wraps, and each cell has the heading of its column before it. */
export function table(caption, columns, rows) {
  const cell = (content, at) =>
    at === 0
      ? make("th", { scope: "row", class: columns[at][1] }, content)
      : make("td", { class: columns[at][1], "data-label": columns[at][0] }, content);
  return make("div", { class: "scroll", role: "region", "aria-label": caption, tabindex: "0" },
    make("table", {},
      make("caption", { class: "unseen" }, caption),
      make("thead", {},
        make("tr", {}, columns.map(([heading, kind]) => make("th", { scope: "col", class: kind }, heading)))),
      make("tbody", {},
        rows.map(({ key, cells, level }) => make("tr", { "data-key": key, "data-level": level }, cells.map(cell))))));
}

/** Moves between the items of a list by the arrow keys. So the list is one stop of the tab key, however long it is. */
export function moveInList(event, selector) {
  const all = [...event.currentTarget.querySelectorAll(selector)];
  const at = all.indexOf(event.target);
  const next = at >= 0 && all[{ ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: all.length - 1 }[event.key]];
  if (!next) return;
  event.preventDefault();
  for (const each of all) each.tabIndex = each === next ? 0 : -1;
  next.focus();
}

const COPIED_MS = 2000;
let copied = { text: "", until: 0 };

/** A command, or other text to type, with a button that copies it. */
export function command(text) {
  const isCopied = copied.text === text && Date.now() < copied.until;
  return make("div", { class: "command" },
    make("code", {}, text),
    make("button", { type: "button", "aria-label": `Copy ${text}`, onclick: copy }, isCopied ? "Copied" : "Copy"));
}

async function copy({ currentTarget: pressed }) {
  const code = pressed.previousSibling;
  const text = code.textContent;
  getSelection().selectAllChildren(code); // so that the keys for copying work where the browser refuses
  const isDone = navigator.clipboard // it is there on this machine, and with HTTPS
    ? await navigator.clipboard.writeText(text).then(() => true, () => false)
    : document.execCommand("copy");
  if (!isDone) return;
  copied = { text, until: Date.now() + COPIED_MS };
  pressed.textContent = "Copied";
  setTimeout(() => (pressed.textContent = "Copy"), COPIED_MS);
}
