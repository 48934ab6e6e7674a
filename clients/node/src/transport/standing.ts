// The state of a client, and its latest changes for the loops that follow it.

import type { State } from "../types.js";
import { TICK_MS } from "./link.js";

/** Nodes go on naming a leader for a moment after it has died. Without this pause, one outage would count twice. */
const RECOVERY_MS = 500;
const KEPT_CHANGES = 64;

export class Standing {
  state: State = "suspended";
  /** The number of changes so far. */
  count = 0;
  readonly #latest: State[] = [];
  #changed = new AbortController();
  #doubtMs = 0;

  /** Aborts at the next change. */
  get changed(): AbortSignal {
    return this.#changed.signal;
  }

  /** Returns the states after the first `count`, as far as they are kept. */
  after(count: number): State[] {
    return count < this.count ? this.#latest.slice(count - this.count) : [];
  }

  note(isServed: boolean): void {
    if (!isServed) {
      if (this.count) this.#doubtMs = RECOVERY_MS;
      this.set("suspended");
    } else if (this.#doubtMs <= 0) this.set("connected");
  }

  tick(): void {
    this.#doubtMs -= TICK_MS;
  }

  set(state: State): void {
    if (state === this.state) return;
    this.state = state;
    this.count++;
    if (this.#latest.push(state) > KEPT_CHANGES) this.#latest.shift();
    this.#changed.abort();
    this.#changed = new AbortController();
  }
}
