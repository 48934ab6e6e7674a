/* Asks the server of this page. All paths are relative, so that the page also works below a path of a proxy. */

const TIMEOUT_MS = 5000;
const POST_MS = 20_000; // longer than the server waits for the cluster
const HIDDEN_MS = 10_000; // between two questions while nobody sees the page
// This server explains its own refusals, so a bare 413 comes from a proxy.
const TOO_LARGE = "a proxy before this server refuses a request of this size, so nothing was changed. " +
  "Its operator can allow 10 MiB: in nginx, with client_max_body_size 10m";
let onLoginAsked = async () => {};

/** The function is awaited before a request fails for want of a login. */
export function whenLoginIsAsked(listener) {
  onLoginAsked = listener;
}

/** Returns what `api/…` answers. Throws an Error that says in words why there is no answer.
 *
 * If the server refuses, the Error has its `answer`, and the code of its `reason`. */
export function ask(path) {
  return request(path, { signal: AbortSignal.timeout(TIMEOUT_MS) }, "the server of this page does not answer");
}

/** Like ask(), for a request with a body. `token` proves that it comes from this page. */
export function post(path, body, token, timeoutMs = POST_MS) {
  const headers = { "content-type": "application/json", ...(token && { "x-csrf-token": token }) };
  const options = { method: "POST", headers, body: JSON.stringify(body), signal: AbortSignal.timeout(timeoutMs) };
  return request(path, options, "the server of this page does not answer. If you sent a change, it may have been made");
}

async function request(path, options, silence) {
  let response;
  try {
    response = await fetch(path, { ...options, headers: { accept: "application/json", ...options.headers } });
  } catch {
    throw new Error(silence);
  }
  const answer = await response.json().catch(() => null);
  if (response.ok && answer !== null) return answer;
  if (response.ok) throw new Error(silence); // the answer broke off, or its time ran out
  if (answer?.reason === "login") await onLoginAsked();
  const plain = response.status === 413 ? TOO_LARGE : `the server of this page answers with status ${response.status}`;
  const error = new Error(answer?.error ?? plain);
  throw Object.assign(error, { reason: answer?.reason, answer });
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
