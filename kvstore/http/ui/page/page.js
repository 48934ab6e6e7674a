/* The frame: the state of the cluster at the top, and below it the part that the address names.
 *
 * An address is #PART or #PART/ARGUMENT. Each part is a module with two functions: `show(element, argument)` is
 * called when the part is opened and when its argument changes, `hide()` when another part is opened. The argument
 * is as it stands in the address: in percent-encoding, which alone can name keys that are no text. After the user
 * has changed something, the part's `refresh()` is called, or else `show` again. */

import { tell } from "./dialog.js";
import { button, make, update } from "./elements.js";
import { refusal, withCommands } from "./notices.js";
import { unfinished } from "./outcome.js";
import { follow, otherPages } from "./overview.js";
import { followSession, homePath, logOut, may, onSession, pathOfPlace, session } from "./session.js";
import { addressOf, nameText, searchAddress } from "./text.js";

// Each has a link in index.html, which is hidden until the part can be shown.
const PARTS = {
  cluster: () => import("./cluster.js"),
  keys: () => import("./keys.js"),
  changes: () => import("./changes.js"),
  leases: () => import("./leases.js"),
  locks: () => import("./locks.js"),
  jobs: () => import("./jobs.js"),
  queues: () => import("./queues.js"),
  watches: () => import("./watches.js"),
  clients: () => import("./clients.js"),
  space: () => import("./space.js"),
  users: () => import("./users.js"),
  login: () => import("./login.js"),
};
// The parts that need a right. Their links are hidden from a user who has logged in and lacks it.
const readsSome = () => session.reads?.length !== 0;
const readsPath = () => may.readPath(homePath() || "/");
const readsRange = () => session.reads?.some(([, isPath]) => isPath !== null) ?? true;
const operates = () => session.may_operate;
const NEEDS = {
  keys: readsSome,
  changes: readsSome,
  leases: operates,
  locks: () => operates() || readsSome(),
  jobs: readsRange,
  queues: readsRange,
  watches: operates,
  clients: operates,
  space: readsPath,
};
const BELOW_A_PATH = ["keys", "changes", "jobs", "queues", "space"];
const main = document.querySelector("main");
const state = document.querySelector("#state");
let shown = { name: "", module: null, element: null };
let endedUser = ""; // whose session has ended without a logout
let isLeaving = false; // a logout is on its way
let hasResumed = false; // the page has looked for a change that began before it was loaded

const needsLogin = () => session.has_login && !session.user;

/** The login stands in the place of a part, so the address still leads there afterwards. */
function place() {
  const [, name, argument = ""] = /^#([a-z]+)(?:\/(.*))?$/s.exec(location.hash) ?? [];
  if (needsLogin() && name !== "cluster") return ["login", ""];
  return Object.hasOwn(PARTS, name) && name !== "login" ? [name, argument] : ["cluster", ""];
}

/** Where a user begins who came without the address of a part. */
function landing() {
  if (homePath()) return addressOf(homePath());
  if (may.readPath("/")) return "#keys";
  const [key, isPath] = session.reads[0] ?? [];
  if (key === undefined) return "#cluster";
  return isPath === false ? searchAddress(key) : addressOf(key);
}

/** Without a path, "Jobs" and "Queues" search all that the user may read. Only that finds those of a prefix. */
function isAtHome(part) {
  if (!homePath() || !BELOW_A_PATH.includes(part)) return false;
  const hasPrefix = session.reads.some((each) => each[1] === false && pathOfPlace(each) === null);
  return !(hasPrefix && ["jobs", "queues"].includes(part)) && !(part === "jobs" && may.readPath("/jobs"));
}

function showLinks() {
  for (const link of document.querySelectorAll("nav a:not([data-part=cluster])")) {
    const { part } = link.dataset;
    const isAllowed = session.user ? (NEEDS[part]?.() ?? true) : part !== "users" || may.setLimits();
    link.hidden = part === "login" ? !needsLogin() : !(session.shows_store && isAllowed);
    link.href = isAtHome(part) ? addressOf(homePath(), {}, part) : `#${part}`;
  }
  update(document.querySelector("#account"), session.user && [nameText(session.user), button("Log out", leave)]);
}

async function leave() {
  isLeaving = true;
  await logOut().catch((error) => session.user && tell(`You are still logged in: ${error.message}.`));
  isLeaving = false;
}

/** Nothing that one user saw stays on the page for the next. */
function takeSession(former) {
  showLinks();
  if (former.user !== session.user) {
    endedUser = session.user || isLeaving ? "" : former.user;
    const isAimless = ["", "#login"].includes(location.hash);
    if (isLeaving) history.replaceState(null, "", "#login");
    else if (session.user && isAimless) history.replaceState(null, "", landing());
    shown.name = "";
  }
  go();
  const change = !hasResumed && session.shows_store && unfinished(session.user);
  hasResumed ||= session.shows_store;
  if (change) import("./reloaded.js").then(({ resume }) => resume(change));
}

async function go() {
  const [name] = place();
  if (shown.name !== name) {
    shown.module?.hide();
    const part = { name, module: null, element: make("div", { class: "part" }) };
    shown = part;
    main.replaceChildren(part.element);
    document.body.dataset.part = name;
    for (const link of document.querySelectorAll("nav a")) {
      if (link.dataset.part === name) link.setAttribute("aria-current", "page");
      else link.removeAttribute("aria-current");
    }
    try {
      const module = await PARTS[name]();
      if (shown !== part) return;
      part.module = module;
    } catch {
      part.hasFailed = true;
      part.element.replaceChildren(refusal({ message: "this part cannot be loaded: the server of this page has not sent it" }));
      return;
    }
  }
  // While a module was loading, the argument may have changed.
  shown.module?.show(shown.element, place()[1], endedUser);
}

/** A browser may remember that a module has failed, and then only a new page helps. That would lose an edit. */
async function loadAgain() {
  const part = shown;
  part.hasFailed = false;
  const [loaded] = await Promise.allSettled([PARTS[part.name]()]);
  if (shown !== part) return;
  if (loaded.status === "fulfilled") {
    shown.name = "";
    go();
  } else if (!document.querySelector("dialog")) {
    part.element.append(make("p", {}, button("Load the page again", () => location.reload())));
  }
}

/** Changes the text only if it is new, because a screen reader reads out each change. */
function say(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Says why the parts of the store are missing. */
function showHint(text) {
  const hint = document.querySelector("#store-hint");
  if (hint.dataset.text === text) return; // somebody may have selected the command
  hint.dataset.text = text;
  hint.hidden = !text;
  hint.replaceChildren(...withCommands(`${text}.`));
}

function showOthers(pages) {
  const others = state.querySelector("#others");
  others.hidden = !pages.length;
  update(others, "Other nodes probably serve this page, too:", pages.map(([name, href]) => [" ", make("a", { href }, name)]));
}

follow((overview) => {
  if (shown.hasFailed && !overview.is_lost) loadAgain();
  state.dataset.level = overview.level;
  say(state.querySelector("h1"), overview.headline);
  say(state.querySelector("#summary"), overview.summary);
  showOthers(overview.is_lost ? otherPages(overview) : []);
  document.title = `${overview.level === "well" ? "" : "(!) "}${overview.headline} – Assent`;
  showHint(session.has_login === false ? (overview.store_hint ?? "") : "");
});
document.querySelector(".skip").onclick = (event) => {
  event.preventDefault(); // its address would name no part
  main.focus();
};
for (const link of document.querySelectorAll("nav a")) link.dataset.part = link.hash.slice(1);
addEventListener("hashchange", go);
addEventListener("written", () => (shown.module?.refresh ?? go)());
onSession(takeSession);
followSession().then(go);
