// A lease that renews itself. It counts its time from sending the last renewal that was answered.

import { checkOptions } from "./checks.js";
import { AssentError, hasCode, naming } from "./errors.js";
import { checkOnRead, ignore, onAbort, stopwatch } from "./signals.js";
import type { Transport } from "./transport/transport.js";
import type { CallOptions, Lease } from "./types.js";
import type { Answer } from "./wire.js";

const TRUSTED_SHARE = 0.98; // timers fire late, and the leader's clock may run fast
const CHECK_MS = 250; // timers do not count a suspend, so none may be long
const RELEASE_MS = 5000;
const REVOKE_MS = 60_000;

export class RenewedLease implements Lease {
  readonly id: string;
  readonly ttlSeconds: number;
  readonly cluster: string;
  readonly #ended = new AbortController();
  readonly signal: AbortSignal = checkOnRead(this.#ended.signal, () => this.check());
  readonly #transport: Transport;
  #sinceAnswered: () => number;
  #sinceSent: () => number;
  #timer: NodeJS.Timeout | undefined;
  #hasEnded = false;

  static async grant(transport: Transport, ttl: number, options: CallOptions): Promise<RenewedLease> {
    while (true) {
      let sinceSent = stopwatch();
      const grant = await transport.locks.ask({ op: "grant_lease", ttl }, options);
      try {
        // After a slow grant, the lease would be over before its first renewal is answered.
        for (let share = 1 / 4; sinceSent() > share * grant.ttl * 1000; share = 1 / 2) {
          sinceSent = stopwatch();
          await transport.control.ask({ op: "keep_alive", lease: grant.lease, cluster: grant.cluster }, options);
        }
        transport.throwIfEnded();
        return new RenewedLease(transport, grant, sinceSent);
      } catch (error) {
        if (!hasCode(error, "lease_not_found")) throw error;
      }
    }
  }

  private constructor(transport: Transport, grant: Answer, sinceSent: () => number) {
    this.id = String(grant.lease);
    this.ttlSeconds = grant.ttl;
    this.cluster = grant.cluster;
    this.#transport = transport;
    this.#sinceAnswered = this.#sinceSent = sinceSent;
    onAbort(
      this.signal,
      onAbort(transport.closing, () => this.#end(transport.closing.reason)),
    );
    this.#tick();
  }

  async revoke(options: CallOptions = {}): Promise<void> {
    checkOptions(options, "timeoutMs");
    this.lose("it was revoked");
    const revoked = this.#transport.control.ask({ op: "revoke_lease", lease: this.id, cluster: this.cluster }, options);
    this.#transport.finishBeforeClose(revoked);
    await revoked.catch((error) => {
      if (hasCode(error, "lease_not_found", "other_cluster", "closed")) return;
      // Nobody renews the lease any more, so its keys end in any case.
      throw naming(error, `revoke lease ${this.id}`, undefined, { mayHaveApplied: true });
    });
  }

  /** The revocation goes on after this has returned. If the cluster never answers, the lease expires. */
  [Symbol.asyncDispose](): Promise<void> {
    const done = new AbortController();
    this.revoke({ timeoutMs: REVOKE_MS })
      .catch(ignore)
      .then(() => done.abort());
    return this.#transport.pause(RELEASE_MS, done.signal).catch(ignore);
  }

  check(): void {
    if (!this.#hasEnded && this.#leftMs <= 0) this.lose("no renewal was answered in time");
  }

  lose(why: string): void {
    if (!this.#hasEnded) this.#end(new AssentError("lease_lost", `lease ${this.id} has ended: ${why}`));
  }

  get #leftMs(): number {
    return TRUSTED_SHARE * this.ttlSeconds * 1000 - this.#sinceAnswered();
  }

  #end(reason: AssentError): void {
    this.#hasEnded = true;
    clearTimeout(this.#timer);
    this.#ended.abort(reason);
  }

  #tick(): void {
    // A renewal does not wait for the one before, so late answers change neither the pace nor the load.
    if (this.#sinceSent() >= (this.ttlSeconds * 1000) / 4) void this.#renew();
    this.check();
    if (!this.#hasEnded) this.#timer = setTimeout(() => this.#tick(), Math.max(1, Math.min(CHECK_MS, this.#leftMs)));
  }

  async #renew(): Promise<void> {
    const sinceSent = stopwatch();
    this.#sinceSent = sinceSent;
    try {
      const request = { op: "keep_alive", lease: this.id, cluster: this.cluster };
      await this.#transport.control.ask(request, { signal: this.signal, timeoutMs: Infinity }, true);
      if (sinceSent() < this.#sinceAnswered()) this.#sinceAnswered = sinceSent;
    } catch (error) {
      // After any other error, the lease still has its time, and the next renewal may succeed.
      if (hasCode(error, "lease_not_found", "other_cluster")) this.lose((error as Error).message);
    }
  }
}
