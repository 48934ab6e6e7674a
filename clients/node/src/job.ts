// One attempt at a job, and the rules of its outcome. `take` and the worker differ only in how they send that.

import { inspect } from "node:util";
import { checkFields, demand, LONGEST_TIMER_MS, MAX_SPAN_MS, whole } from "./checks.js";
import { AssentError, hasCode, naming } from "./errors.js";
import { Hold } from "./hold.js";
import type { RenewedLease } from "./lease.js";
import type { Position } from "./pages.js";
import { ignore } from "./signals.js";
import type { Transport } from "./transport/transport.js";
import type { CallOptions, DoneOptions, Job, Value } from "./types.js";
import { decodeKey, decodeValue, encodeKey, type Request, type WireJob } from "./wire.js";
import { Write } from "./writes.js";

export const STALL_SECONDS = 10; // how long a free job lies if the first in line was killed
const FULL_MS = 1000; // the least delay of a job that would have died in a full store
const MAX_ERROR_CHARACTERS = 500;
const NO_OUTCOME = "its last worker died, lost its claim or gave the job back";

const DONE: Request = { op: "done" };
export const GIVE_BACK: Request = { op: "fail", is_attempt: false };

export interface Rules<Bytes extends boolean> {
  ttlSeconds: number;
  maxAttempts: number;
  retryMs: number;
  maxRetryMs: number;
  bytes: Bytes | undefined;
}

export type JobWork<T, Bytes extends boolean> = (job: Job<Value<Bytes>>) => T | PromiseLike<T>;

/** A lease that claims the jobs of a queue. */
export class Claimant<Bytes extends boolean> {
  /** Those of each request. */
  readonly fields: object;

  constructor(
    readonly transport: Transport,
    readonly operation: "take" | "work",
    readonly name: string,
    readonly lease: RenewedLease,
    readonly rules: Rules<Bytes>,
  ) {
    this.fields = { name: encodeKey(name), lease: lease.id, cluster: lease.cluster };
  }

  /** The end of a claim outlasts an outage for as long as the claim can, or its outcome would be lost. */
  get patience(): CallOptions {
    return { timeoutMs: Math.max(this.transport.timeoutMs, Math.min(1000 * this.lease.ttlSeconds, LONGEST_TIMER_MS)) };
  }

  /** Whether one of these jobs has its last attempt in a full store. Its failure is then not its own doing. */
  async beginsFull(jobs: WireJob[], options: CallOptions): Promise<boolean> {
    if (!jobs.some(({ attempt }) => attempt === this.rules.maxAttempts)) return false;
    // A full store refuses a put even if its condition cannot hold. So this makes no revision.
    const key = encodeKey(`${this.name}/jobs/`);
    const probe = { op: "txn", when: [{ key, compare: "<", version: 0 }], then: [{ op: "put", key, value: "" }] };
    return this.transport.locks.ask(probe, options).then(
      () => false,
      (error) => {
        if (hasCode(error, "timeout")) throw error;
        return hasCode(error, "space_exceeded");
      },
    );
  }
}

export class Attempt<Bytes extends boolean> {
  readonly id: string;
  readonly hold: Hold;
  /** Whether the signal had aborted before the work ended. */
  wasLost = false;
  readonly #ended = Promise.withResolvers<void>();
  /** Settles when the cluster has the outcome. Only the first counts, so a job that was given back is not done. */
  readonly ended = handled(this.#ended.promise);
  #hasOutcome = false;
  #isDone = false;
  /** A `done` with writes, while it is under way. It becomes the outcome unless it is refused. */
  #writing: Promise<void> | undefined;
  #refusal: unknown;

  /** `send` ends the claim, and rejects with `job_lost` if that was gone. */
  constructor(
    private readonly claimant: Claimant<Bytes>,
    private readonly job: WireJob,
    private readonly beganFull: boolean,
    private readonly send: (outcome: Request) => Promise<unknown>,
  ) {
    const { transport, operation, name, lease } = claimant;
    this.id = decodeKey(job.job);
    this.hold = new Hold(transport, operation, name, lease);
    [this.hold.key, this.hold.token] = [`${name}/jobs/${this.id}/claim`, job.token];
  }

  /** Moves a job to the dead ones, whose last attempt has had no outcome. */
  bury(): void {
    this.interrupt(NO_OUTCOME, { op: "fail", attempts: this.job.attempt - 1, error: NO_OUTCOME });
  }

  /** Settles as the work does. The outcome is then under way, and `ended` waits for it. */
  async run<T>(position: Position, work: JobWork<T, Bytes>): Promise<T> {
    const { runningJobs } = this.claimant.transport;
    runningJobs.add(this);
    try {
      const result = await this.hold.run(position, async () => {
        const result = await work(this.#asSeenByWork());
        while (this.#writing) await this.#writing.catch(ignore);
        if (this.#refusal && !this.#hasOutcome) throw this.#refusal;
        return result;
      });
      this.#end(DONE);
      return result;
    } catch (error) {
      this.wasLost = this.hold.isOver;
      this.#end(this.wasLost ? this.#abandonment() : this.failure(error));
      throw error;
    } finally {
      runningJobs.delete(this);
      this.hold.end("the job is no longer held, because its work has ended");
    }
  }

  /** Ends the attempt without waiting for its work. An outcome that the work has chosen comes first. */
  interrupt(why: AssentError | string, outcome: Request): void {
    this.claimant.transport.runningJobs.delete(this);
    this.#end(outcome); // first, because a listener of the signal could choose another
    this.hold.end(why);
  }

  failure(error: unknown, isFinal = false): Request {
    const { attempt } = this.job;
    const isLast = attempt >= this.claimant.rules.maxAttempts;
    if (!isFinal && isLast && this.beganFull) return { ...GIVE_BACK, delay_ms: Math.max(FULL_MS, this.#delayMs) };
    if (!isFinal && !isLast) return { op: "fail", delay_ms: this.#delayMs };
    return { op: "fail", attempts: Math.max(attempt, 0), error: textOf(error) };
  }

  /** Without a delay, a job whose work never gets an outcome would come first for ever. */
  #abandonment(): Request {
    return { op: "fail", delay_ms: this.job.attempt > 1 ? this.#delayMs : 0 };
  }

  get #delayMs(): number {
    const { maxRetryMs, retryMs } = this.claimant.rules;
    return Math.min(Math.max(maxRetryMs, retryMs), retryMs * 2 ** Math.min(Math.max(this.job.attempt - 1, 0), 64));
  }

  #asSeenByWork(): Job<Value<Bytes>> {
    const { hold, job } = this;
    return {
      id: this.id,
      value: decodeValue(job.value, this.claimant.rules.bytes, "the job"),
      attempt: job.attempt,
      failedAttempts: job.failed_attempts ?? 0,
      lastError: job.last_error ?? "",
      token: job.token,
      fence: hold.fence,
      get signal() {
        return hold.signal;
      },
      done: (options = {}) => handled(this.#done(options)),
      fail: (error = "", options = {}) => {
        checkFields("the options", options, ["isFinal"]);
        demand(typeof (options.isFinal ?? false) === "boolean", "isFinal must be true or false");
        return this.#end(this.failure(error, options.isFinal));
      },
      giveBack: (options = {}) => {
        checkFields("the options", options, ["delayMs"]);
        return this.#end({ ...GIVE_BACK, delay_ms: whole("delayMs", options.delayMs ?? 0, 0, MAX_SPAN_MS) });
      },
    };
  }

  async #done(options: DoneOptions): Promise<void> {
    while (this.#writing) await this.#writing.catch(ignore);
    try {
      checkFields("the options", options, ["then"]);
      const { fields, lease } = this.claimant;
      const then = new Write(options.then ?? [], {}, lease.cluster).steps;
      if (this.#isDone && !then.length) return await this.ended;
      if (this.#hasOutcome) throw new AssentError("job_lost", "the job has had its outcome already");
      if (this.hold.isOver) throw this.hold.signal.reason;
      if (!then.length) return await this.#end(DONE);
      this.#writing = this.#write({ op: "done", ...fields, job: this.job.job, token: this.job.token, then });
      await this.#writing;
    } catch (error) {
      this.#refusal = naming(error, "done", this.claimant.name);
      throw this.#refusal;
    }
  }

  async #write(request: Request): Promise<void> {
    this.hold.mute();
    try {
      await this.claimant.transport.jobs.ask(request, this.claimant.patience);
      this.#hasOutcome = this.#isDone = true;
      this.#ended.resolve();
    } catch (error) {
      this.#refusal = naming(error, "done", this.claimant.name);
      if (hasCode(error, "job_lost")) this.hold.lose("its claim is gone");
      this.hold.unmute();
      throw this.#refusal;
    } finally {
      this.#writing = undefined;
    }
  }

  #end(outcome: Request): Promise<void> {
    if (this.#writing) this.#writing.catch(ignore).then(() => void this.#end(outcome));
    else if (!this.#hasOutcome) {
      const { operation, name } = this.claimant;
      [this.#hasOutcome, this.#isDone] = [true, outcome === DONE];
      this.hold.mute();
      this.send(outcome).then(
        () => this.#ended.resolve(),
        (error) => this.#ended.reject(naming(error, operation, name, { mayHaveApplied: true })),
      );
    }
    return this.ended;
  }
}

/** The work need not await its outcome, because `take` or the worker reports a failure. */
function handled(outcome: Promise<void>): Promise<void> {
  outcome.catch(ignore);
  return outcome;
}

/** Anything can be thrown, also what has no text. The buffer mends half a surrogate pair. */
function textOf(error: unknown): string {
  let text = "an error without a text";
  try {
    text = error instanceof Error || typeof error === "string" ? String(error) : inspect(error);
  } catch {}
  return Buffer.from(text.slice(0, MAX_ERROR_CHARACTERS)).toString();
}
