/** The errors of the client. A deferral is an answer, and an abort throws the signal's reason. */

/** What an error may say beside its reason. */
export type Details = {
  readonly [K in Exclude<keyof WeirError, "name" | "message" | "stack" | "reason">]?: WeirError[K] | undefined;
};

/** The base of all errors of the client. */
export class WeirError extends Error {
  override name = "WeirError";
  /** The `reason` of the HTTP API in lower case, such as `never_fits`, or `unavailable`, `untrusted` or `closed`. */
  readonly reason: string;
  /** The option or the field of the call that is wrong. */
  readonly field: string | undefined;
  /** The limit that has no room. */
  readonly limit: string | undefined;
  /** When another try may succeed, if that is known. */
  readonly retryInMs: number | undefined;
  /** Why a queue is full, such as `queue_max`. */
  readonly fullCause: string | undefined;
  /** For a limit that you enforce: false if only the reservations of running calls are in the way, so that you can soon ask again. */
  readonly spent: boolean | undefined;
  /** 402 if the limit is spent and has `refuse_with = 402`. A gated `fetch` then answers with that status. */
  readonly refuseWith: number | undefined;
  /** True if the spent limit is credit, which never resets, whatever `retryInMs` says. */
  readonly credit: boolean;
  /** True if the limit counts as used up because the cluster was restored from a backup. */
  readonly restored: boolean;

  constructor(reason: string, message: string, details: Details = {}) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause });
    this.reason = reason;
    this.field = details.field;
    this.limit = details.limit;
    this.retryInMs = details.retryInMs;
    this.fullCause = details.fullCause;
    this.spent = details.spent;
    this.refuseWith = details.refuseWith;
    this.credit = details.credit ?? false;
    this.restored = details.restored ?? false;
  }
}

/** An option or a call is malformed, or names an unknown priority or dimension. */
export class InvalidError extends WeirError {
  override name = "InvalidError";
}

/** The cluster has no such target. */
export class TargetUnknownError extends WeirError {
  override name = "TargetUnknownError";
}

/** The call is impossible as it was asked, and has no place in the queue. */
export class RejectedError extends WeirError {
  override name = "RejectedError";
}

/** The cluster refuses the credential, or this process does not trust the cluster's certificate. */
export class DeniedError extends WeirError {
  override name = "DeniedError";
}

/** The cluster does not answer, and the mode does not let the call through. */
export class UnavailableError extends WeirError {
  override name = "UnavailableError";
  /** How long it has been silent. */
  readonly silentForMs: number;

  constructor(message: string, silentForMs: number, cause?: unknown) {
    super("unavailable", message, { cause });
    this.silentForMs = silentForMs;
  }
}

/** The client was closed. */
export class ClosedError extends WeirError {
  override name = "ClosedError";

  constructor() {
    super("closed", "the client is closed; create a new one");
  }
}

/** The class of an error with this HTTP status and reason. The status decides, so that later releases can add reasons. */
export function classOf(status: number, reason: string): typeof WeirError {
  if (status === 401 || status === 403) return DeniedError;
  if (reason === "target_unknown") return TargetUnknownError;
  if (status >= 500) return WeirError;
  return [402, 409, 422, 429].includes(status) ? RejectedError : InvalidError;
}

/** The reverse: the status, and the type as Anthropic names it. OpenAI's SDK goes by the status alone. */
export function kindOf(error: WeirError): [number, string] {
  if (error.refuseWith === 402) return [402, "billing_error"];
  if (error instanceof RejectedError || error.reason === "deferred") return [429, "rate_limit_error"];
  if (error instanceof InvalidError || error instanceof TargetUnknownError) return [400, "invalid_request_error"];
  return error instanceof DeniedError ? [403, "permission_error"] : [503, "api_error"];
}

/** The error for a field, whose name begins the message. */
export function invalid(field: string, problem: string): InvalidError {
  return new InvalidError("malformed", `${field} ${problem}`, { field });
}
