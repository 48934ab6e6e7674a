// The time that a worker spends under one lease: its requests `work`, and its place in line.
//
// A log entry costs more than a short job. So one request is under way at most, and the ends that gather meanwhile
// go with the next, which claims a job for each free slot (batching). Each answer names all claims of the lease.

import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { AssentError, hasCode } from "./errors.js";
import { Attempt, Claimant, GIVE_BACK, STALL_SECONDS } from "./job.js";
import type { Position } from "./pages.js";
import { ignore, onAbort } from "./signals.js";
import { type Answer, decodeKey, type Request, type WireClaim, type WireJob } from "./wire.js";

const MAX_BATCH = 64;
export const RETRY_MS = 500;

/** What a shift needs of its worker. */
export interface Slots<Bytes extends boolean> {
  readonly freeSlots: number;
  /** Aborts when no further job may begin. */
  readonly stopping: AbortSignal;
  /** Aborts when the worker waits no longer for the cluster. */
  readonly leaving: AbortSignal;
  begin(attempt: Attempt<Bytes>, position: Position): void;
  bury(attempt: Attempt<Bytes>): void;
  /** Takes an error of a request. Returns whether a retry can mend it, and otherwise stops the worker. */
  goesOnAfter(error: unknown): boolean;
}

interface Claim extends WireClaim {
  /** Missing if the job has not begun. */
  attempt?: Attempt<boolean>;
  /** Its outcome, while the cluster does not have it. */
  end?: { request: Request; resolve: (value?: unknown) => void; reject: (error: AssentError) => void };
}

export class Shift<Bytes extends boolean> extends Claimant<Bytes> {
  /** The claims that the last answer has named, by the id of their job. */
  #claims = new Map<string, Claim>();
  readonly #ending = new Set<Claim>();
  /** The attempts whose outcome is not settled. */
  readonly #open = new Set<Attempt<Bytes>>();
  /** The token of the place in line, or 0. */
  #place = 0;
  #waiting: { place: number; stop: AbortController } | undefined;
  /** A job may be free for this place. */
  #isReady = false;
  /** A request without an answer may have made claims. */
  #isUnsure = false;
  /** The most jobs to ask for. A full store takes fewer claims, or none for a while. */
  #most = MAX_BATCH;
  #hasFailed = false;
  /** Makes `run` look again whether it has something to send. */
  wake = ignore;

  /** Returns when the worker stops or the lease is lost, and the cluster has all outcomes or takes no more. */
  async run(slots: Slots<Bytes>): Promise<void> {
    const stopListening = onAbort(this.lease.signal, () => this.#giveAllBack());
    try {
      while (!slots.leaving.aborted) {
        const takes = this.#takes(slots);
        const count = takes ? Math.min(slots.freeSlots, this.#most) : 0;
        const isDue = takes ? count && (!this.#place || this.#isReady) : this.#place;
        if (isDue || this.#ending.size || this.#isUnsure) await this.#step(slots, count);
        else if (!takes && !this.#open.size) return;
        else {
          await new Promise<void>((resolve) => {
            this.wake = resolve;
          });
        }
        await nextTurn(); // so that the jobs which end in this turn share a request
      }
    } catch (error) {
      if (hasCode(error, "lease_not_found", "other_cluster")) this.lease.lose((error as Error).message);
    } finally {
      stopListening();
      this.#waiting?.stop.abort();
      this.#keepOnly([]);
    }
  }

  #takes({ stopping }: Slots<Bytes>): boolean {
    return !stopping.aborted && !this.lease.signal.aborted;
  }

  /** The cluster may still have the lease, as after an outage. Then its jobs keep their attempts. */
  #giveAllBack(): void {
    const { reason } = this.lease.signal;
    const why = hasCode(reason, "closed") ? reason : `another worker may take the job, because ${reason.message}`;
    for (const attempt of this.#open) attempt.interrupt(why, GIVE_BACK);
    this.wake();
  }

  /** Throws if the shift cannot go on. */
  async #step(slots: Slots<Bytes>, count: number): Promise<void> {
    const ending = this.#ending.values().take(MAX_BATCH).toArray();
    const ends = ending.map(({ job, token, end }) => ({ ...end?.request, job, token }));
    const request = { op: "work", ...this.fields, count, joins: count > 0, ends };
    let answer: Answer;
    this.#isReady = false;
    try {
      answer = await this.transport.jobs.ask(request, { signal: slots.leaving, timeoutMs: Infinity });
    } catch (error) {
      return this.#recover(slots, count, error);
    }
    for (const [number, wasHeld] of answer.ended.entries()) this.#settle(ending[number] as Claim, wasHeld);
    this.#keepOnly(answer.claims);
    [this.#place, this.#isUnsure] = [answer.place, false];
    this.#isReady ||= answer.more;
    if (count) this.#most = Math.min(2 * this.#most, MAX_BATCH);
    this.#awaitJob(slots);
    const beganFull = await this.beginsFull(answer.jobs, { signal: slots.stopping, timeoutMs: Infinity });
    for (const job of answer.jobs) if (this.#takes(slots)) this.#begin(slots, job, answer, beganFull);
    // These are left from a lost answer, or have come too late.
    for (const claim of this.#claims.values())
      if (!claim.attempt && !claim.end) this.#end(claim, GIVE_BACK).catch(ignore);
  }

  async #recover(slots: Slots<Bytes>, count: number, error: unknown): Promise<void> {
    this.#isReady = true;
    this.#isUnsure ||= (error as AssentError).mayHaveApplied;
    if (hasCode(error, "lease_not_found", "other_cluster", "aborted", "closed")) throw error;
    if (hasCode(error, "space_exceeded") && count) {
      this.#most = count > 1 ? 1 : 0; // the ends go on alone meanwhile
      if (this.#most) return;
      setTimeout(() => {
        this.#most = 1;
        this.wake();
      }, RETRY_MS).unref();
    } else if (slots.goesOnAfter(error)) await sleep(RETRY_MS);
    else if (this.#hasFailed) throw error;
    else this.#hasFailed = true; // the cluster may still take the ends of the running jobs
  }

  #begin(slots: Slots<Bytes>, job: WireJob, position: Position, beganFull: boolean): void {
    const claim = this.#claims.get(decodeKey(job.job));
    if (claim?.token !== job.token) return;
    const attempt = new Attempt(this, job, beganFull, (outcome) => this.#end(claim, outcome));
    const forget = () => {
      this.#open.delete(attempt);
      this.wake();
    };
    claim.attempt = attempt;
    this.#open.add(attempt);
    attempt.ended.then(forget, forget);
    // Not the whole answer, which would keep the values of all its jobs in memory.
    if (job.attempt <= this.rules.maxAttempts)
      slots.begin(attempt, { cluster: position.cluster, revision: position.revision });
    else slots.bury(attempt);
  }

  #end(claim: Claim, request: Request): Promise<unknown> {
    return new Promise((resolve, reject) => {
      claim.end = { request, resolve, reject };
      if (this.#claims.get(decodeKey(claim.job)) === claim) this.#ending.add(claim);
      else this.#settle(claim, false);
      this.wake();
    });
  }

  #settle(claim: Claim, wasHeld: boolean): void {
    if (wasHeld) claim.end?.resolve();
    else claim.end?.reject(new AssentError("job_lost", "another worker may take the job, because its claim is gone"));
    if (this.#ending.delete(claim)) this.#claims.delete(decodeKey(claim.job));
  }

  /** Takes the claims that the lease has. All others are lost. */
  #keepOnly(named: WireClaim[]): void {
    const claims = new Map<string, Claim>();
    for (const each of named) {
      const id = decodeKey(each.job);
      const known = this.#claims.get(id);
      claims.set(id, known?.token === each.token ? known : each);
    }
    for (const [id, claim] of this.#claims) {
      if (claims.get(id) === claim) continue;
      claim.attempt?.hold.lose("its claim is gone");
      this.#settle(claim, false);
    }
    this.#claims = claims;
  }

  /** Keeps one read waiting while the worker has a place. */
  #awaitJob(slots: Slots<Bytes>): void {
    if (this.#waiting?.place === this.#place) return;
    this.#waiting?.stop.abort();
    this.#waiting = this.#place ? { place: this.#place, stop: new AbortController() } : undefined;
    if (!this.#waiting) return;
    const { signal } = this.#waiting.stop;
    this.#untilReady(this.#place, signal)
      .catch((error) => (!signal.aborted && slots.goesOnAfter(error) ? sleep(RETRY_MS) : undefined))
      .then(() => {
        if (signal.aborted) return;
        [this.#waiting, this.#isReady] = [undefined, true];
        this.wake();
      });
  }

  async #untilReady(place: number, signal: AbortSignal): Promise<void> {
    const request = { op: "await_job", ...this.fields, place, wait: STALL_SECONDS };
    while (true) {
      const answer = await this.transport.waitLane().ask(request, { signal, timeoutMs: Infinity });
      if (answer.is_ready) return;
      if (!answer.ok) await this.transport.pause(RETRY_MS, signal); // the node has no room for another wait
    }
  }
}
