// Numbers the writes of a session, so that the cluster applies a repeated write once.

const MAX_SPAN = 4096;

export class Session {
  readonly #open = new Set<number>();
  readonly #quotedName: string;
  #next = 1;
  /** The lowest sequence that may still be sent. The cluster shuts out those below. */
  #oldest = 1;

  constructor(readonly name: string) {
    this.#quotedName = JSON.stringify(name);
  }

  get hasRoom(): boolean {
    return this.#next < this.#oldest + MAX_SPAN;
  }

  take(): number {
    this.#open.add(this.#next);
    return this.#next++;
  }

  release(sequence: number): void {
    this.#open.delete(sequence);
    while (this.#oldest < this.#next && !this.#open.has(this.#oldest)) this.#oldest++;
  }

  fields(sequence: number): string {
    return `,"session":${this.#quotedName},"sequence":${sequence},"oldest_open":${this.#oldest}`;
  }
}
