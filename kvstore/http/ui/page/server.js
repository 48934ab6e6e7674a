/* Asks the server of this page. All paths are relative, so that the page also works below a path of a proxy. */

const TIMEOUT_MS = 5000;
const POST_MS = 20_000; // longer than the server waits for the cluster
const HIDDEN_MS = 10_000; // between two questions while nobody sees the page
// This server explains its own refusals, so a bare 413 comes from a proxy.
const TOO_LARGE = "a proxy before this server refuses a request of this size, so nothing was changed. " +
  "Its operator can allow 10 MiB: in nginx, with client_max_body_size 10m";
const SILENT = "the server of this page does not answer";
const OFFLINE = "this browser is offline";
const SLOW = "the answer takes too long: the server hangs or is busy, or a limit of your user slows it down";
let isSilent = false; // the newest request got no answer
let onLoginAsked = async () => {};

/** The function is awaited before a request fails for want of a login. */
export function whenLoginIsAsked(listener) {
  onLoginAsked = listener;
}

/** Returns what `api/…` answers. Throws an Error that says in words why there is no answer.
 *
 * If the server refuses, the Error has its `answer`, and the code of its `reason`. It `isOutcome` if an action has
 * ended so, and not if the request was turned away before it reached its action. */
export function ask(path, timeoutMs = TIMEOUT_MS) {
  return request(path, { signal: AbortSignal.timeout(timeoutMs) });
}

/** Like ask(), for a request with a body. `token` proves that it comes from this page. */
export function post(path, body, token, actionId) {
  const headers = {
    "content-type": "application/json", ...(token && { "x-csrf-token": token }), ...(actionId && { "x-action-id": actionId }),
  };
  return request(path, { method: "POST", headers, body: JSON.stringify(body), signal: AbortSignal.timeout(POST_MS) });
}

/** Throws an Error if the server seemed away, and still is. */
export async function requireServer() {
  if (!isSilent && navigator.onLine) return;
  await ask("api/session").catch((error) => {
    if (!error.answer) throw new Error(`${error.message}, so nothing was sent`);
  });
}

/** The Error for an answer with a bad status. */
export function refusalOf(answer, status) {
  const plain = status === 413 ? TOO_LARGE : `the server of this page answers with status ${status}`;
  return Object.assign(new Error(answer?.error ?? plain), { reason: answer?.reason, answer });
}

function silence(message) {
  isSilent = true;
  return Object.assign(new Error(message), { isSilence: true });
}

async function request(path, options) {
  const cause = () => (options.signal.aborted ? SLOW : navigator.onLine ? SILENT : OFFLINE);
  let response;
  try {
    response = await fetch(path, { ...options, headers: { accept: "application/json", ...options.headers } });
  } catch {
    throw silence(cause());
  }
  const answer = await response.json().catch(() => null);
  if (answer === null && response.ok) throw silence(cause()); // it broke off, or its time ran out
  if (answer === null && response.status > 500) throw silence(`${SILENT}: a proxy reports status ${response.status}`);
  isSilent = false;
  if (response.ok) return answer;
  if (answer?.reason === "login") await onLoginAsked();
  throw Object.assign(refusalOf(answer, response.status), { isOutcome: response.headers.has("x-action-id") });
}

/** Asks again and again. Returns {now, stop}: functions that ask at once, and that end it.
 *
 * `path` is a function, so that it can change. `onAnswer` gets each answer, `onError` each Error. */
export function askEach(periodMs, path, onAnswer, onError) {
  let newest = 0; // the number of the newest question; the answers to earlier ones are ignored
  let timer;
  async function now() {
    clearTimeout(timer);
    const own = ++newest;
    const [answer, error] = await ask(path()).then((it) => [it, null], (it) => [null, it]);
    if (own !== newest) return;
    timer = setTimeout(now, document.hidden ? HIDDEN_MS : periodMs);
    if (error) onError(error);
    else onAnswer(answer);
  }
  function onSeen() {
    if (!document.hidden) now();
  }
  function stop() {
    newest += 1;
    clearTimeout(timer);
    document.removeEventListener("visibilitychange", onSeen);
  }
  document.addEventListener("visibilitychange", onSeen);
  now();
  return { now, stop };
}
