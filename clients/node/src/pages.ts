// Reads that take several requests: the pages of a listing, and of the changes after a revision.

import type { Lane } from "./transport/lane.js";
import type { Transport } from "./transport/transport.js";
import type { CallOptions } from "./types.js";
import type { Answer, Request, Text } from "./wire.js";

export const WAIT_SECONDS = 20;
const POLL_MS = 1000;

/** A revision means something only in its cluster. */
export interface Position {
  cluster: string;
  revision: number;
}

export type Range = { key: Text } | { prefix: Text };

/** Yields the pages of `list` or `children`, all at the revision of the first. */
export async function* pages(lane: Lane, request: Request, options: CallOptions): AsyncGenerator<Answer> {
  let page = await lane.ask(request, options);
  const { cluster, revision } = page;
  yield page;
  while (page.more) {
    const last = request.op === "list" ? page.items.at(-1)?.key : page.children.at(-1)?.name;
    // Behind a burst of writes, the revision could be compacted.
    page = await lane.ask({ ...request, cluster, revision, start_after: last }, options, true);
    yield page;
  }
}

/** Waits for the next page that has events. */
export async function nextChanges(
  transport: Transport,
  range: Range,
  { cluster, revision }: Position,
  options: CallOptions,
): Promise<Answer> {
  while (true) {
    const page = await changesAfter(transport, range, { cluster, revision }, WAIT_SECONDS, options);
    if (page.events.length) return page;
    revision = page.revision;
  }
}

/** Returns the next page, which may be empty. It waits up to `wait` seconds for events. */
export async function changesAfter(
  transport: Transport,
  range: Range,
  { cluster, revision }: Position,
  wait: number,
  options: CallOptions,
): Promise<Answer> {
  const request = { op: "changes", ...range, cluster, after_revision: revision };
  const awaited = await transport.waitLane().ask({ ...request, wait }, options);
  if (awaited.ok) return awaited;
  // The node or the user has too many waits. Asking for a place again and again could hide changes forever.
  const page = await transport.polls.ask(request, options);
  if (!page.events.length && !page.more)
    await transport.pause(Math.min(POLL_MS, Math.max(1, options.timeoutMs ?? POLL_MS)), options.signal);
  return page;
}
