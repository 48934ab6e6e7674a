// The one class of errors.

/** Why a call failed. A newer node may send further codes. */
export type ErrorCode =
  | "aborted"
  | "bad_request"
  | "closed"
  | "compacted"
  | "condition_failed"
  | "duplicate_key"
  | "future_revision"
  | "keys_refused"
  | "keys_unusable"
  | "lease_lost"
  | "lease_not_found"
  | "lease_ttl_too_large"
  | "lock_lost"
  | "node_too_old"
  | "not_text"
  | "outcome_unknown"
  | "permission_denied"
  | "revision_too_large"
  | "space_exceeded"
  | "timeout"
  | "too_large"
  | "too_many_operations"
  | "upgrade_needed"
  | "wrong_cluster";

export const IN_DOUBT = " (a write may have been applied)";

export class AssentError extends Error {
  override readonly name = "AssentError";
  readonly code: ErrorCode;
  /** True if the failed write may have been applied, or may yet be, or if a lock's work has begun. */
  readonly mayHaveApplied: boolean;

  constructor(code: ErrorCode, message: string, options: { mayHaveApplied?: boolean; cause?: unknown } = {}) {
    super(options.mayHaveApplied ? message + IN_DOUBT : message, options);
    this.code = code;
    this.mayHaveApplied = options.mayHaveApplied ?? false;
  }
}

export function hasCode(error: unknown, ...codes: ErrorCode[]): boolean {
  return error instanceof AssentError && codes.includes(error.code);
}

export const closed = () => new AssentError("closed", "the client is closed");
export const aborted = (cause: unknown) => new AssentError("aborted", "the call was aborted", { cause });
