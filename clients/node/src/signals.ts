// Helpers for abort signals and time.

import { addAbortListener } from "node:events";
import { uptime } from "node:os";
import type { CallOptions } from "./types.js";

const SKEW_MS = 5;
const UPTIME_MS = 100;

const listeners = new WeakMap<AbortSignal, Set<() => void>>();

export function ignore(): void {}

/**
 * Calls `listener` when the signal aborts, or at once if it has. Returns a function that stops listening.
 * All share one real listener: Node.js warns of more than ten, and adds each in linear time.
 */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (!signal) return ignore;
  if (signal.aborted) {
    listener();
    return ignore;
  }
  const all = listeners.get(signal) ?? new Set();
  listeners.set(signal, all.add(listener));
  if (all.size === 1) addAbortListener(signal, tellListeners); // no other listener can stop this one
  return () => {
    all.delete(listener);
    if (!all.size) signal.removeEventListener("abort", tellListeners);
  };
}

function tellListeners({ target }: Event): void {
  for (const listener of listeners.get(target as AbortSignal) ?? []) listener();
}

/** Makes a signal run `check` whenever it is read, because no timer fires while the event loop is blocked. */
export function checkOnRead(signal: AbortSignal, check: () => void): AbortSignal {
  for (const name of ["aborted", "reason", "throwIfAborted"]) {
    Object.defineProperty(signal, name, {
      get() {
        check();
        return Reflect.get(AbortSignal.prototype, name, signal);
      },
    });
  }
  return signal;
}

let lastUptime = { bootMs: 0, awakeMs: -Infinity, wallMs: 0 };

/**
 * On Linux, only the uptime counts a suspend. Reading it costs more than a short job, so the last reading serves
 * for a moment, unless the wall clock has jumped, as it does in a suspend.
 */
function sinceBootMs(): number {
  if (process.platform !== "linux") return 0;
  const [awakeMs, wallMs] = [performance.now(), Date.now()];
  const passedMs = awakeMs - lastUptime.awakeMs;
  if (passedMs < UPTIME_MS && Math.abs(wallMs - lastUptime.wallMs - passedMs) < SKEW_MS)
    return lastUptime.bootMs + passedMs;
  lastUptime = { bootMs: uptime() * 1000, awakeMs, wallMs };
  return lastUptime.bootMs;
}

/** Returns a function that gives the milliseconds since now, those of a suspend included. */
export function stopwatch(): () => number {
  const [awakeMs, bootMs] = [performance.now(), sinceBootMs()];
  return () => Math.max(performance.now() - awakeMs, sinceBootMs() - bootMs);
}

/** Returns options for several requests that share one deadline. */
export function sharedDeadline(timeoutMs: number, signal?: AbortSignal): CallOptions {
  const end = performance.now() + timeoutMs;
  return {
    signal,
    get timeoutMs() {
      return Math.ceil(end - performance.now());
    },
  };
}
