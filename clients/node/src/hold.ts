// A key by which a lease holds a lock, a slot or a job, and the signal that tells the work of its loss.

import { AssentError, aborted, type ErrorCode, hasCode, naming } from "./errors.js";
import type { RenewedLease } from "./lease.js";
import { nextChanges, type Position } from "./pages.js";
import { checkOnRead, ignore, onAbort } from "./signals.js";
import type { Transport } from "./transport/transport.js";
import type { HeldLock } from "./types.js";
import { encodeKey, type WireRecord } from "./wire.js";

export type Work<T> = (held: HeldLock) => T | PromiseLike<T>;

const LOST: Record<"lock" | "take", [ErrorCode, (name: string) => string]> = {
  lock: ["lock_lost", (name) => `${name} is no longer held`],
  take: ["job_lost", () => "another worker may take the job"],
};

export class Hold {
  readonly #stop = new AbortController();
  readonly signal: AbortSignal = checkOnRead(this.#stop.signal, () => this.lease.check());
  readonly #listeners: (() => void)[];
  key = "";
  /** 0 until a node has told it. The key may exist before that. */
  token = 0;

  constructor(
    private readonly transport: Transport,
    private readonly operation: keyof typeof LOST,
    private readonly name: string,
    private readonly lease: RenewedLease,
    signal?: AbortSignal,
  ) {
    const [code, textOf] = LOST[operation];
    this.#listeners = [
      // The caller's signal leaves the lease alone, because the work may need time to stop.
      onAbort(signal, () => this.#stop.abort(aborted(signal?.reason))),
      onAbort(lease.signal, () => {
        const { reason } = lease.signal;
        const isClosed = hasCode(reason, "closed");
        this.#stop.abort(isClosed ? reason : new AssentError(code, `${textOf(name)}, because ${reason.message}`));
      }),
    ];
  }

  /** Runs the work of a holder. `position` is one at which it had the key. */
  async run<T>(position: Position, work: Work<T>): Promise<T> {
    this.#guardKey(position).catch((error) => this.lease.lose(error.message));
    const fence = { key: this.key, createRevision: this.token, cluster: this.lease.cluster };
    let cause: unknown;
    try {
      const result = await work({ token: this.token, signal: this.signal, fence });
      if (!this.signal.aborted) return result;
    } catch (error) {
      if (hasCode(error, "condition_failed")) await this.#checkKey().catch(ignore);
      if (!this.signal.aborted) throw error;
      cause = error;
    }
    // A loss outranks the result, and the error that it has caused. The work has run, so it is not safe to repeat.
    const { reason } = this.signal;
    throw naming(reason, this.operation, this.name, { mayHaveApplied: true, cause: cause ?? reason.cause });
  }

  /** From now on, only `end` aborts `signal`. To the guard, the end of one's own key looks like its loss. */
  mute(): void {
    for (const stopListening of this.#listeners) stopListening();
  }

  /** Stops what the work has left running, which must not go on beside the next holder. */
  end(why: string): void {
    this.mute();
    this.#stop.abort(new AssentError(LOST[this.operation][0], why));
  }

  isOwn(record: WireRecord): boolean {
    return record.create_revision === this.token && String(record.lease) === this.lease.id;
  }

  /** The refusal of a fenced write can overtake the news that the key is gone. */
  async #checkKey(): Promise<void> {
    const get = { op: "get", key: encodeKey(this.key), cluster: this.lease.cluster };
    if (!this.isOwn(await this.transport.locks.ask(get, { signal: this.signal }))) this.lease.lose("its key is gone");
  }

  /** Ends the lease when the key is gone or has another lease. A new value is no loss. */
  async #guardKey(position: Position): Promise<void> {
    const [key, options] = [encodeKey(this.key), { signal: this.lease.signal, timeoutMs: Infinity }];
    while (true) {
      const answer = await nextChanges(this.transport, { key }, position, options).catch((error) => {
        if (!hasCode(error, "compacted")) throw error;
        return this.transport.locks.ask({ op: "get", key, cluster: this.lease.cluster }, options);
      });
      if (!(answer.events ?? [answer]).every((record) => this.isOwn(record))) return this.lease.lose("its key is gone");
      position = answer;
    }
  }
}
