// A key by which a lease holds a lock, a slot or a job, and the signal that tells the work of its loss.

import { AssentError, aborted, type ErrorCode, hasCode, naming } from "./errors.js";
import type { RenewedLease } from "./lease.js";
import { nextChanges, type Position } from "./pages.js";
import { checkOnRead, ignore, onAbort } from "./signals.js";
import type { Transport } from "./transport/transport.js";
import type { Condition, HeldLock } from "./types.js";
import { encodeKey, type WireRecord } from "./wire.js";

export type Work<T> = (held: HeldLock) => T | PromiseLike<T>;

const JOB_GUARD_MS = 200; // a shorter job costs no watch. Its end finds out whether the claim was lost
const KEY_IS_GONE = "its key is gone";

export class Hold {
  key = "";
  /** 0 until a node has told it. The key may exist before that. */
  token = 0;
  /** The signal and its reason are made only on demand, because they cost more than all else of a short job. */
  #stop: AbortController | undefined;
  #reason: AssentError | string | undefined;
  #isMuted = false;
  #mutedReason: AssentError | undefined;
  /** What to undo when the hold is over. */
  readonly #cleanups: (() => void)[] = [];

  constructor(
    private readonly transport: Transport,
    private readonly operation: "lock" | "take" | "work",
    private readonly name: string,
    private readonly lease: RenewedLease,
    signal?: AbortSignal,
  ) {
    this.#cleanups.push(
      // The caller's signal leaves the lease alone, because the work may need time to stop.
      onAbort(signal, () => this.#tell(aborted(signal?.reason))),
      onAbort(lease.signal, () => {
        const { reason } = lease.signal;
        if (hasCode(reason, "closed")) this.#tell(reason);
        else this.lose(reason.message);
      }),
    );
  }

  get signal(): AbortSignal {
    if (!this.#stop) {
      this.#stop = new AbortController();
      checkOnRead(this.#stop.signal, () => this.lease.check());
      if (this.#reason) this.#stop.abort(this.#error);
    }
    return this.#stop.signal;
  }

  get isOver(): boolean {
    this.lease.check();
    return this.#reason !== undefined;
  }

  get fence(): Condition {
    return { key: this.key, createRevision: this.token, cluster: this.lease.cluster };
  }

  /** Runs the work of a holder. `position` is one at which it had the key. */
  async run<T>(position: Position, work: () => T | PromiseLike<T>): Promise<T> {
    if (this.operation === "lock") this.#guard(position);
    else {
      const timer = setTimeout(() => this.#guard(position), JOB_GUARD_MS);
      this.#cleanups.push(() => clearTimeout(timer));
    }
    let cause: unknown;
    try {
      const result = await work();
      if (!this.isOver) return result;
    } catch (error) {
      if (hasCode(error, "condition_failed")) await this.#checkKey().catch(ignore);
      if (!this.isOver) throw error;
      cause = error;
    }
    // A loss outranks the result, and the error that it has caused. The work has run, so it is not safe to repeat.
    const { reason } = this.signal;
    throw naming(reason, this.operation, this.name, { mayHaveApplied: true, cause: cause ?? reason.cause });
  }

  /** Until `unmute`, only `end` aborts `signal`. To the guard, the end of one's own key looks like its loss. */
  mute(): void {
    this.#isMuted = true;
  }

  unmute(): void {
    this.#isMuted = false;
    if (this.#mutedReason) this.end(this.#mutedReason);
  }

  lose(why: string): void {
    if (this.#reason) return;
    const what = this.operation === "lock" ? `${this.name} is no longer held` : "another worker may take the job";
    this.#tell(new AssentError(this.#code, `${what}, because ${why}`));
  }

  /** Stops what the work has left running, which must not go on beside the next holder. */
  end(why: AssentError | string): void {
    for (const cleanUp of this.#cleanups.splice(0)) cleanUp();
    if (this.#reason) return;
    this.#reason = why;
    this.#stop?.abort(this.#error);
  }

  isOwn(record: WireRecord): boolean {
    return record.create_revision === this.token && String(record.lease) === this.lease.id;
  }

  get #code(): ErrorCode {
    return this.operation === "lock" ? "lock_lost" : "job_lost";
  }

  get #error(): AssentError | undefined {
    return typeof this.#reason === "string" ? new AssentError(this.#code, this.#reason) : this.#reason;
  }

  #tell(reason: AssentError): void {
    if (this.#isMuted) this.#mutedReason ??= reason;
    else this.end(reason);
  }

  /** The refusal of a fenced write can overtake the news that the key is gone. */
  async #checkKey(): Promise<void> {
    const get = { op: "get", key: encodeKey(this.key), cluster: this.lease.cluster };
    if (!this.isOwn(await this.transport.locks.ask(get, { signal: this.signal }))) this.lose(KEY_IS_GONE);
  }

  #guard(position: Position): void {
    this.#untilKeyIsGone(position).then(
      () => this.lose(KEY_IS_GONE),
      (error) => hasCode(error, "closed") || this.lose(error.message),
    );
  }

  /** Returns when the key is gone or has another lease. A new value is no loss. */
  async #untilKeyIsGone(position: Position): Promise<void> {
    const [key, options] = [encodeKey(this.key), { signal: this.signal, timeoutMs: Infinity }];
    while (true) {
      const answer = await nextChanges(this.transport, { key }, position, options).catch((error) => {
        if (!hasCode(error, "compacted")) throw error;
        return this.transport.locks.ask({ op: "get", key, cluster: this.lease.cluster }, options);
      });
      if (!(answer.events ?? [answer]).every((record) => this.isOwn(record))) return;
      position = answer;
    }
  }
}
