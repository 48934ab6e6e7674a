// Helpers for abort signals and time.

import { uptime } from "node:os";
import type { CallOptions } from "./types.js";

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
  signal.addEventListener("abort", tellListeners);
  return () => {
    all.delete(listener);
    if (!all.size) signal.removeEventListener("abort", tellListeners);
  };
}

function tellListeners(this: AbortSignal): void {
  for (const listener of listeners.get(this) ?? []) listener();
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

/** Returns a function that gives the milliseconds since now. On Linux, only the uptime counts a suspend. */
export function stopwatch(): () => number {
  const sinceBootMs = () => (process.platform === "linux" ? uptime() * 1000 : 0);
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
