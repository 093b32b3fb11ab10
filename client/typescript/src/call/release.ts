/** How a call ended, and the delivery of that to the cluster. */

import { invalid, InvalidError, WeirError } from "../errors.js";
import { DURATION_MAX_MS } from "../limits.js";
import { obviousVerdict } from "../provider/obvious.js";
import type { ProviderResponse } from "../provider/response.js";
import { hasStatus } from "../transport/outbox.js";
import * as check from "../util/check.js";
import { numberOf, textOf, type Json } from "../util/index.js";
import type { Units } from "./index.js";
import type { Parts } from "./parts.js";

/** `throttled` is for a 429, and `not_sent` refunds the charge. */
export type Outcome = "ok" | "failed" | "throttled" | "not_sent";

/** What a provider did with a call. Later releases of the cluster may know more. */
export type Verdict = "ok" | "failed" | "throttled" | "overloaded" | "exhausted" | "too_large" | (string & {});

export interface Result {
  /** The units used. A dimension that is missing keeps its estimate. */
  readonly actual?: Units | undefined;
  /** Default: `ok`. */
  readonly outcome?: Outcome | undefined;
  /** With `throttled`, the wait that the provider asked for. */
  readonly retryAfterMs?: number | undefined;
  /** With `throttled`, the dimension that the provider named. */
  readonly throttledDimension?: string | undefined;
}

export interface Released {
  /** The cluster's word, or `ungated` if the call will be reported, or `dropped` if no node took the release. */
  readonly status: "applied" | "already" | "expired" | "unknown" | "ungated" | "dropped" | (string & {});
  /** What the ledger has booked, as a decimal number, if the target has prices. */
  readonly priceUsd?: string | undefined;
  /** Only if a response was passed on. */
  readonly verdict?: Verdict | undefined;
  /** The wait that the provider asks for in that response. */
  readonly retryInMs?: number | undefined;
  /** Why the release was dropped, or what the cluster found wrong in it. */
  readonly error?: WeirError | undefined;
}

/** A checked result, or what the provider answered. */
export interface Ending extends Result {
  readonly actual?: Readonly<Record<string, number>> | undefined;
  readonly response?: ProviderResponse | undefined;
}

export function endingOf(result: Result): Ending {
  check.fields("the result", result, ["actual", "outcome", "retryAfterMs", "throttledDimension"]);
  const ending = {
    actual: check.optional("actual", result.actual, check.units),
    outcome: check.optional("outcome", result.outcome, check.oneOf<Outcome>("ok", "failed", "throttled", "not_sent")),
    retryAfterMs: check.optional("retryAfterMs", result.retryAfterMs, check.range(0, DURATION_MAX_MS)),
    throttledDimension: check.optional("throttledDimension", result.throttledDimension, check.name),
  };
  for (const field of ["retryAfterMs", "throttledDimension"] as const) {
    if (ending[field] !== undefined && ending.outcome !== "throttled")
      throw invalid(field, 'needs outcome: "throttled"');
  }
  if (ending.outcome === "not_sent" && ending.actual)
    throw invalid("actual", "cannot go with a call that was not sent");
  return ending;
}

/** Never rejects, since few callers wait for it. */
export async function release(
  parts: Parts,
  grant: string,
  ending: Ending,
  lateMs: number | undefined,
): Promise<Released> {
  const { outbox, context } = parts;
  const send = (body: Json): Promise<Json | WeirError> =>
    outbox.deliver({ path: "/v1/release", body, isAnswer: hasStatus });
  const { actual, outcome, response } = ending;
  const bare = { grant, outcome, sent_late_ms: outcome === "not_sent" ? undefined : lateMs };
  const throttle = { retry_after_ms: ending.retryAfterMs, throttled_dimension: ending.throttledDimension };
  let answer = outbox.isFull()
    ? new WeirError("overloaded", "too many releases are under way")
    : await send({ ...bare, ...throttle, actual, response });
  const error = answer instanceof WeirError ? answer : undefined;
  if (answer instanceof InvalidError) {
    context.warn("result", `a call keeps its estimate, because its result was refused: ${answer.message}`);
    // Its slots must be freed all the same.
    answer = await send(bare);
  }
  const obvious = response && obviousVerdict(response);
  if (answer instanceof WeirError) {
    context.stats.releasesDropped++;
    context.warn("release", `a call keeps its estimate, because it could not be released: ${answer.message}`);
    return { status: "dropped", ...obvious, error: answer };
  }
  context.stats.released++;
  const verdict = textOf(answer.verdict);
  return {
    status: textOf(answer.status) ?? "unknown",
    priceUsd:
      textOf(answer.price_usd) ??
      numberOf(answer.price_usd)
        ?.toFixed(12)
        .replace(/\.?0+$/, ""),
    ...(verdict === undefined ? obvious : { verdict, retryInMs: numberOf(answer.retry_in_ms) }),
    error,
  };
}
