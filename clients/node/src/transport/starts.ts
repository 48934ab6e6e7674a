// The reads that tell watches where to begin. A later write waits for them, or a watch would miss it.

import type { Answer } from "../wire.js";

export class Starts {
  /** How many have begun. Each has its place in this count as its number. */
  count = 0;
  /** All starts with a lower number have ended. */
  oldest = 1;
  /** The numbers of those that have not ended. */
  readonly #open = new Set<number>();

  constructor(private readonly onEnd: () => void) {}

  add(read: Promise<Answer>): Promise<Answer> {
    const number = ++this.count;
    this.#open.add(number);
    return read.finally(() => {
      this.#open.delete(number);
      while (this.oldest <= this.count && !this.#open.has(this.oldest)) this.oldest++;
      this.onEnd();
    });
  }
}
