/* The newest answer of `api/cluster`, for all parts of the page that show something of it. */

import { askEach } from "./server.js";
import { clock } from "./format.js";
import { sentence } from "./notices.js";

const PERIOD_MS = 1000;
const listeners = new Set();
let newest = null;
let query = ""; // until somebody chooses, the server does
let askNow;

/** Calls the function with each answer, and with the newest one at once. Returns a function that ends this. */
export function follow(listener) {
  listeners.add(listener);
  if (newest) listener(newest);
  return () => listeners.delete(listener);
}

/** Chooses how many seconds of rates are shown. */
export function showSeconds(seconds) {
  query = `?seconds=${seconds}`;
  askNow();
}

function take(overview) {
  newest = overview;
  for (const listener of listeners) listener(newest);
}

function lose(error) {
  const { at, nodes } = newest ?? {};
  take({
    ...newest,
    is_lost: true,
    level: "unknown",
    headline: "Nobody knows how the cluster is",
    summary: `${sentence(error)}${nodes ? ` Below is what was known at ${clock(at)}.` : ""}`,
    findings: [],
  });
}

askNow = askEach(PERIOD_MS, () => `api/cluster${query}`, take, lose).now;
