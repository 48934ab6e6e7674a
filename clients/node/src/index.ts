// The public names of the package. docs/node.md is their guide.

export { type Client, connect } from "./client.js";
export { AssentError, type ErrorCode } from "./errors.js";
export type * from "./types.js";
