// One endpoint: its links, and what they tell of its health.

import { AssentError } from "../errors.js";
import type { Answer } from "../wire.js";
import type { Dialer } from "./dialer.js";
import { Link, type LinkOwner, TICK_MS } from "./link.js";

/** The lane whose link is always open. */
export const CONTROL = 0;
const IDLE_PING_MS = 10_000;
const MIN_SILENCE_LIMIT_MS = 10_000;
const MAX_SILENCE_LIMIT_MS = 80_000;
const SHUN_MS = 10_000;

export class Node implements LinkOwner {
  /** By the number of their lane. */
  readonly links = new Map<number, Link>();
  /** Set only while the control link works. */
  status: Answer | undefined;
  /** Why the node does not serve, if that is known. */
  problem: Error | undefined;
  /** Links that have ended since the last status. */
  failures = 0;
  /** For how much longer other nodes are preferred. */
  shunnedMs = 0;
  #pauseMs = 0;
  #silenceLimitMs = MIN_SILENCE_LIMIT_MS;

  /** An advertised endpoint is trusted once it has named our cluster: from here, it may lead to another. */
  constructor(
    private readonly dialer: Dialer,
    public isTrusted: boolean,
    private readonly onChange: (node: Node) => void,
  ) {
    this.link(CONTROL);
  }

  get isSilent(): boolean {
    return [...this.links.values()].some((link) => link.isSilent);
  }

  get isHealthy(): boolean {
    return Boolean(this.status?.leader) && !this.isSilent;
  }

  get refusal(): AssentError | undefined {
    return this.problem instanceof AssentError ? this.problem : undefined;
  }

  /** Returns the link of a lane if it is ready, and otherwise begins to open it. */
  link(lane: number): Link | undefined {
    const link = this.links.get(lane);
    if (!link && this.#pauseMs <= 0) this.links.set(lane, new Link(this.dialer, this));
    return link?.status && link;
  }

  shun(): void {
    this.shunnedMs = SHUN_MS;
  }

  tick(isInDemand: boolean): void {
    this.#pauseMs -= TICK_MS;
    this.shunnedMs = Math.max(0, this.shunnedMs - TICK_MS);
    if (this.isHealthy) this.#silenceLimitMs = Math.max(MIN_SILENCE_LIMIT_MS, this.#silenceLimitMs - TICK_MS / 10);
    const control = this.link(CONTROL);
    if (isInDemand || (control && control.quietMs >= IDLE_PING_MS)) control?.ping();
    for (const link of this.links.values()) {
      link.tick();
      if (!link.status) control?.ping(); // a frozen node accepts connections, too
      if (link.silentMs <= this.#silenceLimitMs) continue;
      // A new connection may reach another machine. It gets longer, in case the network is only slow.
      this.#silenceLimitMs = Math.min(2 * this.#silenceLimitMs, MAX_SILENCE_LIMIT_MS);
      link.close();
    }
  }

  onStatus(link: Link, before: Answer | undefined): void {
    if (before?.leader !== link.status?.leader && link === this.links.get(CONTROL)) this.shunnedMs = 0;
    if (this.links.get(CONTROL)?.status) this.status = link.status;
    this.problem = undefined;
    this.failures = 0;
    this.onChange(this);
  }

  onEnd(link: Link, error: unknown): void {
    for (const [lane, each] of this.links) if (each === link) this.links.delete(lane);
    if (!this.links.has(CONTROL)) this.status = undefined;
    this.problem = !link.status && error instanceof Error ? error : undefined;
    this.#pauseMs = Math.min(++this.failures * TICK_MS, this.isTrusted && !this.refusal ? 500 : 5000);
    this.shun();
    this.onChange(this);
  }

  close(): void {
    for (const link of this.links.values()) link.close();
  }
}
