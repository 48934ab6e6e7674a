/* The frame: the state of the cluster at the top, and below it the part that the address names.
 *
 * An address is #PART or #PART/ARGUMENT. Each part is a module with two functions: `show(element, argument)` is
 * called when the part is opened and when its argument changes, `hide()` when another part is opened. The argument
 * is as it stands in the address: in percent-encoding, which alone can name keys that are no text. */

import { follow } from "./overview.js";
import { make } from "./elements.js";

// The attribute `hidden` of a link in index.html goes when its part can be shown.
const PARTS = {
  cluster: () => import("./cluster.js"),
  keys: () => import("./keys.js"),
  changes: () => import("./changes.js"),
  leases: () => import("./leases.js"),
  locks: () => import("./locks.js"),
  jobs: () => import("./jobs.js"),
  watches: () => import("./watches.js"),
  clients: () => import("./clients.js"),
  space: () => import("./space.js"),
};
const main = document.querySelector("main");
const state = document.querySelector("#state");
let shown = { name: "", module: null, element: null };

function place() {
  const [, name, argument = ""] = /^#([a-z]+)(?:\/(.*))?$/s.exec(location.hash) ?? [];
  return Object.hasOwn(PARTS, name) ? [name, argument] : ["cluster", ""];
}

async function go() {
  const [name, argument] = place();
  if (shown.name !== name) {
    shown.module?.hide();
    const part = { name, module: null, element: make("div", { class: "part" }) };
    shown = part;
    main.replaceChildren(part.element);
    document.body.dataset.part = name;
    for (const link of document.querySelectorAll("nav a")) {
      if (link.hash === `#${name}`) link.setAttribute("aria-current", "page");
      else link.removeAttribute("aria-current");
    }
    try {
      const module = await PARTS[name]();
      if (shown !== part) return;
      part.module = module;
    } catch (error) {
      if (shown === part) part.element.replaceChildren(make("p", {}, `This part cannot be loaded: ${error.message}`));
      return;
    }
  }
  // While a module was loading, the argument may have changed.
  shown.module?.show(shown.element, place()[1]);
}

/** Changes the text only if it is new, because a screen reader reads out each change. */
function say(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Says why the parts of the store are missing. A command stands between backticks. */
function showHint(text) {
  const hint = document.querySelector("#store-hint");
  if (hint.dataset.text === text) return; // somebody may have selected the command
  hint.dataset.text = text;
  hint.hidden = !text;
  hint.replaceChildren(...`${text}.`.split("`").map((part, at) => (at % 2 ? make("code", {}, part) : part)));
}

follow((overview) => {
  state.dataset.level = overview.level;
  say(state.querySelector("h1"), overview.headline);
  say(state.querySelector("#summary"), overview.summary);
  document.title = `${overview.level === "well" ? "" : "(!) "}${overview.headline} – Assent`;
  for (const link of document.querySelectorAll("nav a:not([href='#cluster'])")) {
    link.hidden = !overview.shows_store;
  }
  showHint(overview.store_hint ?? "");
});
document.querySelector(".skip").onclick = (event) => {
  event.preventDefault(); // its address would name no part
  main.focus();
};
addEventListener("hashchange", go);
go();
