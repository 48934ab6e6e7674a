// A worker: runs the jobs of a queue in its slots, gets a new lease after a loss, and drains when it stops.

import { AsyncLocalStorage } from "node:async_hooks";
import { inspect } from "node:util";
import { checkFields, checkOptions } from "./checks.js";
import { AssentError, hasCode, naming } from "./errors.js";
import { type Attempt, GIVE_BACK, type JobWork, type Rules } from "./job.js";
import { RenewedLease } from "./lease.js";
import type { Position } from "./pages.js";
import { RETRY_MS, Shift, type Slots } from "./shift.js";
import { ignore, onAbort } from "./signals.js";
import type { Transport } from "./transport/transport.js";
import type { StopOptions, Worker } from "./types.js";
import { warn } from "./warnings.js";

const STOP_MS = 25_000; // within the 30 s after which Kubernetes kills a process
const GRACE_MS = 3000; // for an aborted handler to end, and for the cluster to take back its job
const PASSING = ["timeout", "outcome_unknown", "space_exceeded", "lease_not_found"] as const;

/** The attempt whose handler makes the present call. */
const caller = new AsyncLocalStorage<object>();

export interface WorkerRules<Bytes extends boolean> extends Rules<Bytes> {
  concurrency: number;
  maxMs: number;
}

export class QueueWorker<Bytes extends boolean> implements Worker, Slots<Bytes> {
  readonly #stopping = new AbortController();
  readonly stopping: AbortSignal = this.#stopping.signal;
  readonly #leaving = new AbortController();
  readonly leaving: AbortSignal = this.#leaving.signal;
  /** The attempts that have a slot, each with the end of its handler. They may be of an earlier lease. */
  readonly #running = new Map<Attempt<Bytes>, Promise<unknown>>();
  readonly #timers: NodeJS.Timeout[] = [];
  readonly #ended: Promise<void>;
  #hasEnded = false;
  #shift: Shift<Bytes> | undefined;
  #onIdle = ignore;
  #error: unknown;

  constructor(
    private readonly transport: Transport,
    private readonly name: string,
    private readonly rules: WorkerRules<Bytes>,
    private readonly handle: JobWork<unknown, Bytes>,
  ) {
    this.#ended = this.#run();
    transport.finishBeforeClose(this.#ended);
  }

  get freeSlots(): number {
    return this.rules.concurrency - this.#running.size;
  }

  async stop(options: StopOptions = {}): Promise<void> {
    checkFields("the options", options, ["timeoutMs"]);
    const { timeoutMs = STOP_MS } = options;
    if (timeoutMs !== 0) checkOptions({ timeoutMs }, "timeoutMs");
    this.#takeNoMore();
    this.#after(timeoutMs, () => this.#interrupt(new AssentError("aborted", "the worker has stopped")));
    if (!this.#running.has(caller.getStore() as Attempt<Bytes>)) await this.#ended; // a handler would wait for itself
  }

  async wait(): Promise<void> {
    await this.#ended;
    if (this.#error) throw this.#error;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  begin(attempt: Attempt<Bytes>, position: Position): void {
    const { maxMs } = this.rules;
    let isLate = false;
    const endLate = () => {
      const why = `ended at its limit of ${maxMs} ms`;
      isLate = true;
      attempt.interrupt(`the job has ${why}`, attempt.failure(why));
      this.#warn(attempt, `has ${why}`);
      timer = setTimeout(() => this.#free(attempt), GRACE_MS).unref(); // or a handler that hangs would block the queue
    };
    let timer = maxMs < Infinity ? setTimeout(endLate, maxMs).unref() : undefined;
    const { promise: hasRun, resolve } = Promise.withResolvers<unknown>();
    this.#running.set(attempt, hasRun); // before the handler begins, which may stop the worker
    const free = () => {
      clearTimeout(timer);
      this.#free(attempt);
      resolve(undefined);
    };
    attempt
      .run(position, (job) => caller.run(attempt, this.handle, job))
      .then(
        () => {
          free();
          attempt.ended.catch((error) => this.#warn(attempt, "may run again", error));
        },
        (error) => {
          free();
          if (!isLate) this.#warn(attempt, attempt.wasLost ? "was interrupted" : "has failed", error);
        },
      );
  }

  bury(attempt: Attempt<Bytes>): void {
    attempt.bury();
    attempt.ended.then(() => this.#warn(attempt, "is dead, because its last attempt has had no outcome"), ignore);
  }

  goesOnAfter(error: unknown): boolean {
    if (hasCode(error, ...PASSING)) return true;
    if (this.#error || hasCode(error, "closed")) return false;
    this.#error = naming(error, "work", this.name, { mayHaveApplied: false });
    warn(`the worker of ${inspect(this.name)} stops`, this.#error);
    void this.stop();
    return false;
  }

  async #run(): Promise<void> {
    const { draining, closing } = this.transport;
    const listeners = [
      onAbort(draining, () => this.#takeNoMore()),
      onAbort(closing, () => this.#interrupt(closing.reason)),
    ];
    let isTold = false;
    while (!this.stopping.aborted) {
      try {
        await this.#workUnderOneLease();
        isTold = false;
      } catch (error) {
        // For a grant, `too_large` says that there are too many leases now.
        if (this.stopping.aborted || !(hasCode(error, "too_large") || this.goesOnAfter(error))) break;
        if (!isTold) warn(`the worker of ${inspect(this.name)} gets no lease now`, error);
        isTold = true;
      }
      await this.transport.pause(RETRY_MS, this.stopping).catch(ignore);
    }
    if (this.#running.size) {
      await new Promise<void>((resolve) => {
        this.#onIdle = resolve;
      });
    }
    this.#hasEnded = true;
    for (const stopListening of listeners) stopListening();
    for (const timer of this.#timers) clearTimeout(timer);
  }

  async #workUnderOneLease(): Promise<void> {
    const { transport, name, rules } = this;
    const lease = await RenewedLease.grant(transport, rules.ttlSeconds, { signal: this.stopping, timeoutMs: Infinity });
    this.#shift = new Shift(transport, "work", name, lease, rules);
    await this.#shift.run(this);
    const revoked = lease[Symbol.asyncDispose]();
    if (this.stopping.aborted && !this.leaving.aborted && transport.nodes.isServed) await revoked;
  }

  #takeNoMore(): void {
    this.#stopping.abort();
    this.#shift?.wake();
  }

  #interrupt(why: AssentError): void {
    for (const [attempt, hasRun] of this.#running) {
      attempt.interrupt(why, GIVE_BACK);
      this.transport.finishBeforeClose(hasRun); // the handler may clean up
      this.#free(attempt);
    }
    this.#after(GRACE_MS, () => {
      this.#leaving.abort();
      this.#shift?.wake();
    });
  }

  #free(attempt: Attempt<Bytes>): void {
    this.#running.delete(attempt);
    this.#shift?.wake();
    if (!this.#running.size) this.#onIdle();
  }

  #after(ms: number, action: () => void): void {
    if (ms < Infinity && !this.#hasEnded) this.#timers.push(setTimeout(action, ms));
  }

  #warn({ id }: Attempt<Bytes>, what: string, error?: unknown): void {
    warn(`the job ${inspect(id)} of ${inspect(this.name)} ${what}`, error);
  }
}
