/* Who uses the page, and what this user may do. The cluster judges each request: the rights here only choose
 * which links and buttons are shown. */

import { perform } from "./outcome.js";
import { ask, post, whenLoginIsAsked } from "./server.js";

const PERIOD_MS = 5000;
const listeners = new Set();
let newest = 0; // the number of the newest question; the answers to earlier ones are ignored

/** The newest answer of `api/session`. Until the first one, nobody knows whether there is a login. */
export let session = { has_login: null, user: null, shows_store: false, may_edit: false };

/** Calls the function, with the former session, whenever the user or a right changes. */
export function onSession(listener) {
  listeners.add(listener);
}

function take(answer) {
  newest += 1;
  const former = session;
  session = answer;
  const told = (each) => JSON.stringify({ ...each, ends_at: null, csrf: null });
  if (told(former) !== told(session)) for (const listener of listeners) listener(former);
}

/** Without an answer all stays as it is: the state of the cluster says that the server is lost. */
async function refresh() {
  const own = ++newest;
  const answer = await ask("api/session").catch(() => null);
  if (answer && own === newest) take(answer);
}

/** Returns after the first question, and goes on asking. */
export async function followSession() {
  whenLoginIsAsked(refresh);
  document.addEventListener("visibilitychange", () => document.hidden || refresh());
  await refresh();
  setInterval(refresh, PERIOD_MS);
}

export async function logIn(user, password) {
  take(await post("api/login", { user, password }));
}

export async function logOut() {
  take(await consult("api/logout", {}));
}

/** Sends a change of the store. */
export const send = (path, body) => asUser(path, body, true);

/** Posts what changes nothing in the store, such as the question for a plan. */
export const consult = (path, body) => asUser(path, body, false);

/** Posts in the name of the user, who may have logged in again in another tab. */
async function asUser(path, body, isChange) {
  const { user } = session;
  try {
    return await perform(path, body, session, isChange);
  } catch (error) {
    if (error.reason !== "csrf") throw error;
    await refresh();
    if (session.user !== user) throw error;
    return perform(path, body, session, isChange);
  }
}

/** A place is [path, true], [prefix, false], [start, false, end] or [key, null]. No list at all stands for every key. */
function covers(places, key, { withBelow = false } = {}) {
  const first = withBelow ? key.replace(/\/?$/, "/") : key; // commands leave out a path's own key if they must
  return !places || places.some(([place, isPath, end]) => {
    if (end) return place <= first && (end === "\0" || (withBelow ? key.replace(/\/?$/, "0") <= end : key < end));
    if (isPath === null) return key === place && !withBelow;
    return isPath ? key === place || key.startsWith(place.replace(/\/?$/, "/")) : first.startsWith(place);
  });
}

/** What the user may do. A change also needs that editing is switched on. */
export const may = {
  read: (key) => covers(session.reads, key),
  readPath: (path) => covers(session.reads, path, { withBelow: true }),
  write: (key) => session.may_edit && covers(session.writes, key),
  writePath: (path) => session.may_edit && covers(session.writes, path, { withBelow: true }),
  writeSomewhere: () => session.may_edit && session.writes?.length !== 0,
  endLease: (owner) => session.may_edit && (session.may_operate || (Boolean(owner) && owner === session.user)),
  setLimits: () => session.may_edit && session.is_admin,
};

/** The paths of a user who logged in and may not read everything, those with the right to write first. */
export function ownPaths() {
  const places = session.user && !may.readPath("/") ? [...(session.writes ?? []), ...session.reads] : [];
  return [...new Set(places.map(pathOfPlace).filter((path) => path && may.readPath(path)))];
}

/** The first of those paths, or empty. */
export function homePath() {
  return ownPaths()[0] ?? "";
}

/** The path that a place stands for, as the prefix "/a/" does for "/a". Otherwise null. */
export function pathOfPlace([place, isPath, end]) {
  if (isPath) return place;
  return isPath === false && !end && /^\/.*[^/]\/$/s.test(place) ? place.slice(0, -1) : null;
}

/** The words before a list of places. */
export function onlyThese() {
  return `${session.user ? "You" : "This page"} may read only these:`;
}
