// Reports what goes wrong in the background, where no call could reject.

import { inspect } from "node:util";

export function warn(message: string, error?: unknown): void {
  let detail: string | undefined;
  try {
    if (error !== undefined) detail = inspect(error);
  } catch {} // a program can throw what has no text
  process.emitWarning(message, { type: "AssentWarning", detail });
}
