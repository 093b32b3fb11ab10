/** How a call ended, and the delivery of that to the cluster. */

import { invalid, InvalidError, WeirError } from "../errors.js";
import { DURATION_MAX_MS } from "../limits.js";
import { obviousVerdict } from "../provider/obvious.js";
import { errorOf, forOlderCluster, foundInUsage, MISSING, type ProviderResponse } from "../provider/response.js";
import type { Found } from "../provider/scanner.js";
import { namesUnknownField } from "../transport/level.js";
import { isTransient } from "../transport/outbox.js";
import * as check from "../util/check.js";
import { numberOf, textOf, textsOf, type Json } from "../util/index.js";
import { now } from "../util/time.js";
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
  /** The provider's usage object as it came, for the cluster to read. `actual` wins over it. */
  readonly usage?: object | undefined;
  /** The model that has answered. Its price applies if the call's label has none of its own. */
  readonly model?: string | undefined;
  /** The service tier that the provider bills, such as `batch` or `flex`. */
  readonly serviceTier?: string | undefined;
  /** True if the call has started work that ends later. Its estimate is booked until `Weir.release` corrects it. */
  readonly background?: boolean | undefined;
  /**
   * The status of the provider's error, from 400 to 599. The circuit breaker of an upstream counts 401, 500, 502, 503,
   * 504 and 524.
   */
  readonly status?: number | undefined;
  /** With `status`, the error's body, as text or parsed. It tells a billing error or a refused key from a bad request. */
  readonly errorBody?: string | object | undefined;
  /** True if the call was sent and got no answer, as after a timeout. The circuit breaker counts that too. */
  readonly unanswered?: boolean | undefined;
  /** True if the call was not sent because it could not connect, which is counted too. The outcome is then `not_sent`. */
  readonly connectionFailed?: boolean | undefined;
}

export interface Released {
  /**
   * The cluster's word, or `ungated` if the call will be reported. Without an answer it is `pending` if the client keeps the
   * release until the cluster is back, and `dropped` otherwise.
   */
  readonly status: "applied" | "already" | "expired" | "unknown" | "ungated" | "pending" | "dropped" | (string & {});
  /** What the ledger has booked, as a decimal number, if the target has prices. */
  readonly priceUsd?: string | undefined;
  /** Why that price is an estimate, such as `no_usage` or `partial`. It is missing if the price is settled. */
  readonly estimated?: string | undefined;
  /** The names in `actual` that no limit counts and no price concerns, if there are any. */
  readonly ignored?: readonly string[] | undefined;
  /** Only if a response was passed on. */
  readonly verdict?: Verdict | undefined;
  /** The wait that the provider asks for in that response. */
  readonly retryInMs?: number | undefined;
  /** @internal The node's word on whether a routed call fails over. */
  readonly failOver?: boolean | undefined;
  /** Why the release is pending or was dropped, or what the cluster found wrong in it. */
  readonly error?: WeirError | undefined;
}

/** A checked result, or what the provider answered. */
export interface Ending extends Pick<Result, "outcome" | "retryAfterMs" | "throttledDimension" | "connectionFailed"> {
  readonly actual?: Readonly<Record<string, number>> | undefined;
  readonly response?: ProviderResponse | undefined;
  /** True if an error in a stream has named a cause of the upstream's own. The cluster is not told. */
  readonly isRefused?: boolean | undefined;
}

const OF_RESPONSE = ["usage", "model", "serviceTier", "background", "status", "errorBody", "unanswered"];
const KNOWN = ["actual", "outcome", "retryAfterMs", "throttledDimension", "connectionFailed", ...OF_RESPONSE];

const checkOutcome = check.oneOf<Outcome>("ok", "failed", "throttled", "not_sent");

export function endingOf(result: Result): Ending {
  check.fields("the result", result, KNOWN);
  const connectionFailed = check.optional("connectionFailed", result.connectionFailed, check.flag) || undefined;
  const ending = {
    actual: check.optional("actual", result.actual, check.units),
    outcome: check.optional("outcome", result.outcome, checkOutcome) ?? (connectionFailed && ("not_sent" as const)),
    connectionFailed,
    retryAfterMs: check.optional("retryAfterMs", result.retryAfterMs, check.range(0, DURATION_MAX_MS)),
    throttledDimension: check.optional("throttledDimension", result.throttledDimension, check.name),
    response: responseOf(result),
  };
  for (const field of ["retryAfterMs", "throttledDimension"] as const) {
    if (ending[field] !== undefined && ending.outcome !== "throttled")
      throw invalid(field, 'needs outcome: "throttled"');
  }
  if (connectionFailed && ending.outcome !== "not_sent") throw invalid("connectionFailed", 'needs outcome: "not_sent"');
  if (ending.outcome === "ok" && ending.response && ending.response.status !== 200) {
    throw invalid("outcome", "must be failed, or be left out, for a call with status or unanswered");
  }
  if (ending.outcome === "not_sent" && ending.actual)
    throw invalid("actual", "cannot go with a call that was not sent");
  if (ending.response && (ending.outcome === "not_sent" || ending.outcome === "throttled")) {
    throw invalid("outcome", `must be ok or failed for a call with any of ${OF_RESPONSE.join(", ")}`);
  }
  return ending;
}

function responseOf(result: Result): ProviderResponse | undefined {
  const found = check.optional("usage", result.usage, checkUsage);
  const told = {
    usage: found?.usage,
    model: check.optional("model", result.model, check.name),
    service_tier: check.optional("serviceTier", result.serviceTier, check.name),
    background: check.optional("background", result.background, check.flag) || undefined,
  };
  const status = check.optional("status", result.status, checkStatus);
  if (result.errorBody !== undefined && !status) throw invalid("errorBody", "needs the status of the error");
  if (check.optional("unanswered", result.unanswered, check.flag)) {
    if (status) throw invalid("status", "cannot go with a call that is unanswered");
    return { ...MISSING, ...told };
  }
  if (!status && !Object.values(told).some(Boolean)) return undefined;
  const response = { status: status ?? 200, partial: found?.partial ?? false, ...told };
  return status && result.errorBody ? { ...response, error: errorOf(status, result.errorBody) } : response;
}

function checkStatus(field: string, value: unknown): number {
  if (typeof value === "number" && Number.isInteger(value) && value >= 400 && value <= 599) return value;
  throw invalid(field, `must be that of an error, from 400 to 599, or be left out, not ${check.shown(value)}`);
}

function checkUsage(field: string, value: unknown): Found {
  const found = foundInUsage(check.record(field, value));
  if (/":-?\d/.test(found.usage ?? "")) return found;
  throw invalid(field, "has no numbers; pass the usage object of the provider's answer, or leave it out");
}

/** Warns of the parts of a result that will have no effect. */
export function warnOfUnused({ context, nodes }: Parts, { actual, model, serviceTier, background }: Result): void {
  const names = Object.keys(actual ?? {});
  if (names.length > 0 && names.every((it) => typeof actual?.[it] !== "number")) {
    context.warnOnce(`actual has no number for ${names.join(" or ")}, so the call keeps its estimate`);
  }
  if ((model || serviceTier || background) && nodes.level.isKnown && !nodes.level.isAtLeast5) {
    context.warnOnce("model, serviceTier and background have no effect before feature level 5; upgrade the cluster");
  }
}

/** What is released. Another process than the call's knows only the grant. */
export interface Held {
  readonly grant: string;
  readonly target?: string;
  readonly lateMs?: number | undefined;
}

/** Never rejects, since few callers wait for it. */
export async function release(parts: Parts, { grant, target, lateMs }: Held, ending: Ending): Promise<Released> {
  const [{ outbox, kept, context }, endedAt] = [parts, now()];
  const { outcome, response } = ending;
  const bare = { grant, outcome, sent_late_ms: outcome === "not_sent" ? undefined : lateMs };
  let answer = outbox.isFull()
    ? new WeirError("overloaded", "too many releases are under way")
    : await sendWhole(parts, bare, ending);
  const error = answer instanceof WeirError ? answer : undefined;
  if (answer instanceof InvalidError) {
    context.warn("result", `a call keeps its estimate, because its result was refused: ${answer.message}`);
    // Its slots must be freed all the same. A call that has ended before stays open for a better result.
    if (target !== undefined) answer = await send(parts, bare);
  }
  const obvious = response && obviousVerdict(response);
  if (answer instanceof WeirError) {
    // Who releases by a handle gets the error, and can try again.
    const mayWait = target !== undefined && isTransient(answer);
    if (mayWait && kept.keep(target, bare, error instanceof InvalidError ? undefined : ending, endedAt)) {
      return { status: "pending", ...obvious, error: answer };
    }
    context.stats.releasesDropped++;
    context.warn("release", `a call keeps its estimate, because it could not be released: ${answer.message}`);
    return { status: "dropped", ...obvious, error: answer };
  }
  context.stats.released++;
  const [verdict, ignored] = [textOf(answer.verdict), textsOf(answer.ignored)];
  context.warnOfIgnored(target, ignored);
  return {
    status: textOf(answer.status) ?? "unknown",
    priceUsd:
      textOf(answer.price_usd) ??
      numberOf(answer.price_usd)
        ?.toFixed(12)
        .replace(/\.?0+$/, ""),
    estimated: textOf(answer.estimated) || undefined,
    ignored: ignored.length > 0 ? ignored : undefined,
    ...(verdict === undefined ? obvious : { verdict, retryInMs: numberOf(answer.retry_in_ms) }),
    ...(typeof answer.fail_over === "boolean" && { failOver: answer.fail_over }),
    error,
  };
}

function send({ outbox }: Parts, body: Json): Promise<Json | WeirError> {
  return outbox.deliver({ path: "/v1/release", body });
}

/** Sends all of the ending that the cluster takes. */
async function sendWhole(parts: Parts, bare: Json, ending: Ending): Promise<Json | WeirError> {
  const [{ level }, { actual, response, connectionFailed }] = [parts.nodes, ending];
  const body = { ...bare, actual, retry_after_ms: ending.retryAfterMs, throttled_dimension: ending.throttledDimension };
  // The level is unknown only to a process that has nothing but a handle, and may not ask for it.
  if ((response ?? connectionFailed) && (level.isAtLeast5 || !level.isKnown)) {
    const answer = await send(parts, { ...body, response, connection_failed: connectionFailed });
    if (!namesUnknownField(answer)) return answer;
    level.lower();
  }
  return send(parts, { ...body, response: response && forOlderCluster(response) });
}
