// Checks of arguments, for callers without a compiler.

import type { CallOptions } from "./types.js";

export const LONGEST_TIMER_MS = 2 ** 31 - 1;
export const MAX_SPAN_MS = 1e12; // a node's bound for a period or a delay

export function demand(holds: unknown, message: string): asserts holds {
  if (!holds) throw new TypeError(message);
}

export function whole(name: string, given: unknown, least = 0, most = Infinity): number {
  const holds = Number.isSafeInteger(given) && Number(given) >= least && Number(given) <= most;
  demand(holds, `${name} must be a whole number from ${least} ${most < Infinity ? `to ${most}` : "on"}`);
  return given as number;
}

/** Refuses a function whose work would outlive its return: a generator, or one that expects a callback. */
export function checkWork(name: string, given: unknown): void {
  demand(typeof given === "function", `${name} must be a function`);
  const isGenerator = Object.prototype.toString.call(given).endsWith("GeneratorFunction]");
  demand(!isGenerator, `${name} must not be a generator, whose body would never run: use an async function`);
  const remedy = "return a promise, or give further parameters a default";
  demand(given.length < 2, `${name} gets one argument, and no callback: ${remedy}`);
}

/** Refuses unknown fields, because a misspelt condition would make a write unconditional. */
export function checkFields(name: string, given: unknown, known: readonly string[]): void {
  demand(Object.prototype.toString.call(given) === "[object Object]", `${name} must be a plain object`);
  for (const field of Object.keys(given as object)) {
    if (!known.includes(field)) throw new TypeError(`${field} is unknown in ${name}: use ${known.join(", ")}`);
  }
}

export function checkOptions(options: CallOptions & { bytes?: boolean }, ...known: string[]): void {
  checkFields("the options", options, [...known, "signal"]);
  const { signal, timeoutMs = Infinity, bytes = false } = options;
  demand(signal === undefined || signal instanceof AbortSignal, "signal must be an AbortSignal");
  demand(typeof bytes === "boolean", "bytes must be true or false");
  const fitsTimer = typeof timeoutMs === "number" && timeoutMs > 0 && timeoutMs <= LONGEST_TIMER_MS;
  demand(fitsTimer || timeoutMs === Infinity, "timeoutMs must be above 0 and at most 24 days, or Infinity");
}
