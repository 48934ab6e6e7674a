/* Sends an action, and follows it to its result. The server owns the action, and knows it by an id from here. So a
 * lost connection or a reload loses no result, and a repeated request is carried out once. */

import { sentence } from "./notices.js";
import { ask, post, refusalOf, requireServer } from "./server.js";
import { query } from "./text.js";

const NOBODY = { showAction() {}, isClosed: false };
const PAUSE_MS = 1000; // after a question that has failed
const ANSWER_MS = 20_000; // the server computes for seconds on end while it makes the largest plans
const KEPT_MS = 3_600_000; // as long as the server keeps a result
const STORED = "assent-change"; // {id, user, path} of the change that this tab waits for. It has no key or value.
export const EARLIER = "An earlier attempt may have been made";
let doubtful = null; // {id, request} of the last change, if nobody knows its outcome
let newWatcher = () => null;

/** The function is called as each action begins, and returns its watcher, if any: {showAction(state), isClosed}.
 * Once that is closed, only a change is followed further.
 *
 * A state is {isChange, progress: [done, total]}, and null at the end. While no answer comes, it also has the
 * `error`, and a function to `giveUp`. */
export function whenActionBegins(listener) {
  newWatcher = listener;
}

/** The next request is a new wish, even if it equals one whose outcome is unknown. */
export function beginAnew() {
  doubtful = null;
}

/** Returns the result. The Error of a change has `mayBeMade` if nobody knows the outcome. */
export async function perform(path, body, { csrf, user }, isChange) {
  const watcher = newWatcher() ?? NOBODY;
  const request = JSON.stringify([user, path, body]);
  const id = doubtful?.request === request ? doubtful.id : newId();
  const begin = async () => {
    // A browser does not tell whether a failed request has left it. So none is sent while the server seems away.
    await requireServer();
    if (isChange) store({ id, user, path });
    return post(path, body, csrf, id).catch((error) => {
      if (isChange && error.isSilence) return { progress: [0, 0] };
      throw error;
    });
  };
  try {
    const result = await follow(id, begin, isChange, watcher);
    if (doubtful?.id === id) doubtful = null;
    return result;
  } catch (error) {
    if (!isChange) throw error;
    if (error.isUnknown) doubtful = { id, request };
    else if (error.isOutcome && doubtful?.id === id) doubtful = null;
    else if (doubtful) Object.assign(error, { mayBeMade: true, message: `${sentence(error)} ${EARLIER}` });
    throw error;
  }
}

/** The change that this tab waited for before it was loaded again: {path, result()}, or null. */
export function unfinished(user) {
  const stored = attempt(() => JSON.parse(sessionStorage.getItem(STORED)));
  if (stored?.user !== user) return null;
  return { path: stored.path, result: () => follow(stored.id, () => ({ progress: [0, 0] }), true, newWatcher() ?? NOBODY) };
}

async function follow(id, begin, isChange, watcher) {
  watcher.showAction({ isChange });
  try {
    let answer = await begin();
    while (answer.progress) {
      const state = { isChange, progress: answer.progress };
      watcher.showAction(state);
      const next = await lookPatiently(id, state, watcher);
      if (next.status >= 400) throw Object.assign(refusalOf(next.answer, next.status), { isOutcome: true });
      ({ answer } = next);
    }
    return answer;
  } catch (error) {
    error.isUnknown ||= error.reason === "unknown";
    if (error.isUnknown && !isChange) throw new Error("the server has not sent its answer");
    throw Object.assign(error, { mayBeMade: error.isUnknown || Boolean(error.answer?.may_be_made) });
  } finally {
    if (isChange) store(null);
    watcher.showAction(null);
  }
}

/** Asks until the server answers, also through the end of a session. */
async function lookPatiently(id, state, watcher) {
  const { promise: givenUp, resolve: giveUp } = Promise.withResolvers();
  const deadline = Date.now() + KEPT_MS;
  let error;
  let isOver = false;
  givenUp.then(() => (isOver = true));
  do {
    if (watcher.isClosed && !state.isChange) throw new Error("nobody waits for this answer");
    const looking = ask(`api/action${query({ id })}`, ANSWER_MS).catch(async (failed) => {
      error = failed;
      if (!isOver) watcher.showAction({ ...state, error, giveUp: () => giveUp() });
      await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    });
    const outcome = await Promise.race([looking, givenUp]);
    if (outcome) return outcome;
  } while (!isOver && Date.now() < deadline);
  throw Object.assign(new Error(`${error.message}. The change may have been made, or still go on: look again`), { isUnknown: true });
}

/** crypto.randomUUID() needs HTTPS. */
function newId() {
  return crypto.getRandomValues(new Uint32Array(4)).join("-");
}

function store(change) {
  attempt(() => (change ? sessionStorage.setItem(STORED, JSON.stringify(change)) : sessionStorage.removeItem(STORED)));
}

/** A browser that refuses all cookies refuses the storage, too. */
function attempt(use) {
  try {
    return use();
  } catch {
    return null;
  }
}
