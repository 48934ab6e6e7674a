// A copy of the keys below a path, which follows each change. It shows one revision at a time.

import { inspect, isDeepStrictEqual } from "node:util";
import { checkOptions, demand } from "./checks.js";
import { AssentError, hasCode, naming } from "./errors.js";
import { changesAfter, type Position, pages } from "./pages.js";
import { ignore, onAbort, sharedDeadline, stopwatch } from "./signals.js";
import type { Transport } from "./transport/transport.js";
import type { Cache, CacheOptions, CallOptions, KeyRecord, Value } from "./types.js";
import { warn } from "./warnings.js";
import { type Answer, decodeKey, decodeRecord, encodePrefix, type Text, type WireRecord } from "./wire.js";

const WAIT_SECONDS = 4; // an answer vouches for the time of its request, so the age stays below 10 s
const AGAIN_MS = 500;
const MAX_UNTOLD_BYTES = 64 << 20;
const CHANGE_BYTES = 500; // of memory, beside the value

type Change = [name: string, record: WireRecord | undefined, former: WireRecord | undefined];

export class LiveCache<Bytes extends boolean> implements Cache<Value<Bytes>> {
  readonly #ended = new AbortController();
  readonly signal: AbortSignal = this.#ended.signal;
  readonly #prefix: Text;
  /** Not decoded, so that a value which is not UTF-8 fails only those who read it. */
  #records = new Map<string, WireRecord>();
  #position: Position = { cluster: "", revision: 0 };
  /** The count of the client's states when all keys were last read. */
  #readAtState = 0;
  /** The number of requests so far, and that of the last one whose answer has had all changes. */
  #asked = 0;
  #fresh = 0;
  #sinceFresh = stopwatch();
  #changed = new AbortController();
  /** The changes that `onChange` has yet to get, and the bytes that have joined others since the last merge. */
  #untold: Change[] = [];
  #untoldBytes = 0;
  #isTelling = false;
  #waiters = 0;
  #resume = ignore;

  /** `path` ends with a slash. */
  constructor(
    private readonly transport: Transport,
    private readonly path: string,
    private readonly options: CacheOptions<Bytes>,
  ) {
    this.#prefix = encodePrefix(path, "path");
  }

  async start(options: CallOptions): Promise<this> {
    const changes = await this.#readAll(options);
    const { closing } = this.transport;
    onAbort(
      this.signal,
      onAbort(closing, () => this.#end(closing.reason)),
    );
    await this.#report(changes);
    void this.#follow();
    return this;
  }

  get revision(): number {
    return this.#position.revision;
  }

  get ageMs(): number {
    return this.#sinceFresh();
  }

  get(name: string): Value<Bytes> | undefined {
    return this.record(name)?.value;
  }

  record(name: string): KeyRecord<Value<Bytes>> | undefined {
    demand(typeof name === "string", "name must be a string");
    return this.#decode(this.#valid.get(name));
  }

  copy(): Map<string, Value<Bytes>> {
    return new Map(Array.from(this.#valid, ([name, each]) => [name, decodeRecord(each, this.options.bytes).value]));
  }

  async waitFor(name: string, options: CallOptions = {}): Promise<Value<Bytes>> {
    checkOptions(options, "timeoutMs");
    await this.#until(() => this.record(name) !== undefined, { ...options, timeoutMs: options.timeoutMs ?? Infinity });
    return this.get(name) as Value<Bytes>;
  }

  async catchUp(options: CallOptions = {}): Promise<void> {
    checkOptions(options, "timeoutMs");
    const [asked, deadline] = [
      this.#asked,
      sharedDeadline(options.timeoutMs ?? this.transport.timeoutMs, options.signal),
    ];
    const wanted = await this.#lastChange(deadline).catch((error) => {
      if (hasCode(error, "other_cluster")) this.#end(error);
      else if (!hasCode(error, "compacted", "future_revision")) throw naming(error, "cache", this.path);
      return Infinity;
    });
    await this.#until(() => this.#fresh > asked || (this.revision >= wanted && !this.#isInDoubt), deadline);
  }

  close(): void {
    this.#end(new AssentError("closed", "the cache is closed"));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }

  /** After a wipe or restore, the old keys must not pass for present ones. */
  get #valid(): Map<string, WireRecord> {
    if (hasCode(this.signal.reason, "other_cluster")) throw this.signal.reason;
    return this.#records;
  }

  /** A cluster whose disks were put back keeps its name, and gives the same revisions to other writes. */
  get #isInDoubt(): boolean {
    return this.transport.standing.after(this.#readAtState).includes("suspended");
  }

  #end(reason: unknown): void {
    this.#ended.abort(naming(reason, "cache", this.path));
    this.#changed.abort();
  }

  async #follow(): Promise<void> {
    const options = { signal: this.signal, timeoutMs: Infinity };
    let [isOutdated, isTold] = [false, false];
    while (!this.signal.aborted) {
      try {
        await this.#report(await (isOutdated || this.#isInDoubt ? this.#readAll(options) : this.#readChanges(options)));
        isOutdated = isTold = false;
      } catch (error) {
        if (hasCode(error, "other_cluster")) this.#end(error);
        if (this.signal.aborted) return;
        isOutdated = true;
        if (hasCode(error, "compacted", "future_revision")) continue;
        if (!isTold) this.#warn("does not follow changes now", error);
        isTold = true;
        await this.transport.pause(AGAIN_MS, this.signal).catch(ignore);
      }
    }
  }

  /** Returns the differences. */
  async #readAll(options: CallOptions): Promise<Change[]> {
    const [confirm, readAtState] = [this.#ask(), this.transport.standing.count];
    const request = { op: "list", prefix: this.#prefix, cluster: this.#position.cluster || undefined };
    const [former, records] = [this.#records, new Map<string, WireRecord>()];
    let position = this.#position;
    try {
      for await (const { cluster, revision, items } of pages(this.transport.calls, request, options)) {
        position = { cluster, revision };
        for (const item of items) records.set(this.#nameOf(item), item);
      }
    } catch (error) {
      if (hasCode(error, "compacted")) return this.#readAll(options); // between two pages
      throw error;
    }
    [this.#records, this.#position, this.#readAtState] = [records, position, readAtState];
    confirm();
    const names = new Set([...records.keys(), ...former.keys()]);
    const all = Array.from(names, (name): Change => [name, records.get(name), former.get(name)]);
    return all.filter(([, record, before]) => !isSame(record, before));
  }

  /** A page has whole revisions, and no reader runs while it is applied. */
  async #readChanges(options: CallOptions): Promise<Change[]> {
    const confirm = this.#ask();
    const page = await changesAfter(this.transport, { prefix: this.#prefix }, this.#position, WAIT_SECONDS, options);
    if (this.#isInDoubt) return [];
    const changes = page.events.map((event): Change => {
      const name = this.#nameOf(event);
      const former = this.#records.get(name);
      if (event.type === "put") this.#records.set(name, event);
      else this.#records.delete(name);
      return [name, this.#records.get(name), former];
    });
    this.#position = { cluster: this.#position.cluster, revision: page.revision };
    if (page.more) this.#wake();
    else confirm();
    return changes;
  }

  /** Returns a function that notes that the copy has all changes up to now. */
  #ask(): () => void {
    const [number, sinceAsked] = [++this.#asked, stopwatch()];
    return () => {
      [this.#fresh, this.#sinceFresh] = [number, sinceAsked];
      this.#wake();
    };
  }

  #wake(): void {
    this.#changed.abort();
    this.#changed = new AbortController();
  }

  /** Returns the revision of the newest change that the copy lacks, or 0. Without one, its wait would not end. */
  async #lastChange(options: CallOptions): Promise<number> {
    const request = { op: "changes", prefix: this.#prefix, cluster: this.#position.cluster };
    let [page, last]: [Pick<Answer, "revision" | "more">, number] = [{ revision: this.revision, more: true }, 0];
    while (page.more) {
      const next = await this.transport.calls.ask({ ...request, after_revision: page.revision }, options);
      [page, last] = [next, next.events.at(-1)?.mod_revision ?? last];
    }
    return last;
  }

  async #until(holds: () => boolean, { timeoutMs = Infinity, signal }: CallOptions): Promise<void> {
    const deadline = sharedDeadline(timeoutMs, signal);
    this.#waiters++;
    try {
      while (this.#valid && !holds()) {
        this.signal.throwIfAborted();
        const leftMs = deadline.timeoutMs ?? Infinity;
        if (leftMs <= 0) throw new AssentError("timeout", "the time is up");
        this.#resume();
        await this.transport.next(this.#changed.signal, signal, leftMs);
      }
    } catch (error) {
      throw naming(error, "cache", this.path);
    } finally {
      this.#waiters--;
    }
  }

  /** Waits until `onChange` has had all changes, unless somebody waits for the cache: that may be `onChange`. */
  async #report(changes: Change[]): Promise<void> {
    if (!this.options.onChange) return;
    for (const change of changes) {
      this.#untold.push(change);
      if (this.#isTelling) this.#untoldBytes += CHANGE_BYTES + lengthOf(change[1]?.value);
    }
    if (this.#untoldBytes > MAX_UNTOLD_BYTES) [this.#untold, this.#untoldBytes] = [merged(this.#untold), 0];
    if (!this.#isTelling) void this.#tell();
    if (!this.#isTelling || this.#waiters) return;
    await new Promise<void>((resolve) => {
      this.#resume = resolve;
    });
  }

  async #tell(): Promise<void> {
    const { onChange } = this.options;
    this.#isTelling = true;
    while (this.#untold.length) {
      this.#untoldBytes = 0;
      for (const [name, record, former] of this.#untold.splice(0)) {
        if (this.signal.aborted) break;
        try {
          await onChange?.({ name, value: this.#decode(record)?.value, previous: this.#decode(former)?.value });
        } catch (error) {
          this.#warn("goes on after an error of onChange", error);
        }
      }
    }
    this.#isTelling = false;
    this.#resume();
  }

  #warn(what: string, error: unknown): void {
    warn(`the cache of ${inspect(this.path)} ${what}`, error);
  }

  #nameOf({ key }: WireRecord): string {
    return decodeKey(key).slice(this.path.length);
  }

  #decode(record: WireRecord | undefined): KeyRecord<Value<Bytes>> | undefined {
    return record && decodeRecord(record, this.options.bytes);
  }
}

function lengthOf(value: Text | null | undefined): number {
  return (typeof value === "string" ? value : value?.base64)?.length ?? 0;
}

/** Returns only the differences, as after a compaction. */
function merged(changes: Change[]): Change[] {
  const byName = new Map<string, Change>();
  for (const change of changes) byName.getOrInsert(change[0], change)[1] = change[1];
  return [...byName.values()].filter(([, record, former]) => !isSame(record, former));
}

function isSame(one: WireRecord | undefined, other: WireRecord | undefined): boolean {
  return one?.mod_revision === other?.mod_revision && isDeepStrictEqual(one?.value, other?.value);
}
