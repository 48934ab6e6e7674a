// Waits for the turns of rate limits. The cluster books each turn, and says how far away it is.
// The callers of a client stand in line, and only the first books a future turn. So a killed backlog wastes one.

import { LONGEST_TIMER_MS } from "./checks.js";
import { ignore, stopwatch } from "./signals.js";
import type { Transport } from "./transport/transport.js";
import type { CallOptions, RateResult } from "./types.js";
import type { Answer, Text } from "./wire.js";

const LATE_MS = 100; // a call may begin this long after its turn

export interface Limit {
  key: Text;
  limit: number;
  period_ms: number;
}

export class RateLines {
  /** By limit. A caller's controller aborts when it becomes the first. */
  readonly #lines = new Map<string, Set<AbortController>>();

  constructor(private readonly transport: Transport) {}

  async takeTurn(limit: Limit, waitMs: number, options: CallOptions): Promise<RateResult> {
    if (!waitMs) return this.#takeFreeTurn(limit, options);
    const [name, caller, sinceCalled] = [JSON.stringify(limit), new AbortController(), stopwatch()];
    const leftMs = () => Math.floor(Math.min(Math.max(0, waitMs - sinceCalled()), LONGEST_TIMER_MS));
    const line = this.#lines.getOrInsert(name, new Set()).add(caller);
    const unbooked = line.size - 2; // before this caller
    try {
      if (line.size > 1) {
        const free = await this.#takeFreeTurn(limit, this.#patient(options, leftMs()));
        const periods = Math.floor(Math.min(unbooked, Math.max(0, line.size - 2)) / limit.limit);
        if (free.isAllowed || free.retryAfterMs + periods * limit.period_ms > waitMs) return free;
        await this.transport.next(caller.signal, options.signal, leftMs());
      }
      return await this.#awaitTurn(limit, leftMs, options);
    } finally {
      line.delete(caller);
      const [first] = line;
      if (first) first.abort();
      else this.#lines.delete(name);
    }
  }

  async #takeFreeTurn(limit: Limit, options: CallOptions): Promise<RateResult> {
    return resultOf(await this.transport.calls.ask({ op: "rate", ...limit }, options));
  }

  /** A late call could begin together with those of later turns, so it gives its turn back, and books another. */
  async #awaitTurn(limit: Limit, leftMs: () => number, options: CallOptions): Promise<RateResult> {
    let unused: number | undefined;
    // The tolerance doubles, so that a slow client gets through.
    for (let lateMs = LATE_MS; ; lateMs *= 2) {
      this.transport.throwIfEnded(options.signal);
      const [sinceAsked, answered] = [stopwatch(), new AbortController()];
      const request = { op: "rate", ...limit, wait_ms: leftMs(), unused_turn: unused };
      // Without the signal, because only the answer tells which turn to give back.
      const booking = this.transport.calls.ask(request, { timeoutMs: this.#patient(options, leftMs()).timeoutMs });
      booking.catch(ignore).then(() => answered.abort());
      try {
        await this.transport.next(answered.signal, options.signal);
        const answer = await booking;
        if (!answer.ok) return resultOf(answer);
        unused = answer.turn;
        if (sinceAsked() > lateMs) continue;
        if (answer.after_ms) await this.transport.pause(answer.after_ms, options.signal);
        if (sinceAsked() - answer.after_ms <= lateMs) return resultOf(answer);
      } catch (error) {
        booking.then(({ turn }) => this.#giveBack(limit, turn)).catch(ignore); // or the turn is wasted
        throw error;
      }
    }
  }

  /** A node of release 2.0 does not name the turn. */
  async #giveBack(limit: Limit, turn: number | undefined): Promise<void> {
    if (turn) await this.transport.calls.ask({ op: "rate", ...limit, unused_turn: turn, takes: false }, {});
  }

  /** A caller that may wait also outlasts an outage for that long. */
  #patient({ signal, timeoutMs }: CallOptions, leftMs: number): CallOptions {
    return { signal, timeoutMs: timeoutMs ?? Math.max(this.transport.timeoutMs, leftMs) };
  }
}

function resultOf({ ok, retry_after_ms: retryAfterMs = 0 }: Answer): RateResult {
  return { isAllowed: ok, retryAfterMs };
}
