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
  const { at, nodes, beside } = newest ?? {};
  const whose = error.isSilence && beside && navigator.onLine ? ` It is part of the node ${beside[0]}.` : "";
  take({
    ...newest,
    is_lost: true,
    level: "unknown",
    headline: "This page cannot see the cluster",
    summary: `${sentence(error)}${whose}${nodes ? ` The part “Cluster” shows what was known at ${clock(at)}.` : ""}`,
    findings: [],
  });
}

/** Returns [name, address] for the likely pages of the other nodes.
 *
 * No node tells where it serves the page. Those of one cluster mostly have the same distance between that port and
 * the client port. Behind a proxy or a tunnel, nothing is known. */
export function otherPages({ beside, nodes }) {
  const [own, port] = beside ?? [];
  if (location.port !== String(port) || location.pathname !== "/") return [];
  const places = nodes.map(({ name, client_endpoint: endpoint }) => [name, ...(/^tcp:\/\/(.+):(\d+)$/.exec(endpoint)?.slice(1) ?? [])]);
  const distance = port - places.find(([name]) => name === own)?.[2];
  return places
    .filter(([name, host]) => name !== own && host && !Number.isNaN(distance))
    .map(([name, host, clientPort]) => [name, `${location.protocol}//${host}:${Number(clientPort) + distance}/${location.hash}`]);
}

askNow = askEach(PERIOD_MS, () => `api/cluster${query}`, take, lose).now;
