/** What an error that leaves the scope of a grant says about its call. */

import { WeirError } from "../errors.js";
import { errorInStream, MISSING, type ProviderResponse, responseOfError } from "../provider/response.js";
import { causesOf } from "../transport/reply.js";
import type { Ending } from "./release.js";

/** Failures of the network that leave a request without an answer. */
const UNANSWERED =
  /^(ECONN\w+|ConnectionRefused|ENOTFOUND|EAI_AGAIN|ETIMEDOUT|EHOSTUNREACH|UND_ERR_(\w+_TIMEOUT|SOCKET))$/;

/** Many providers give these causes the status of a bad request, or send them in a stream. All clients have to agree. */
const PHRASES = [
  // Billing.
  "credit balance",
  "usage limits",
  "insufficient_quota",
  "insufficient balance",
  "insufficient credit",
  "billing_hard_limit",
  "billing_not_active",
  "billing_error",
  "enable billing",
  "budget_exceeded",
  "spend_limit",
  "arrearage",
  // The key or the account.
  "api key",
  "api_key_invalid",
  "invalid_api_key",
  "has been disabled",
  "deactivated",
  "suspended",
  "location is not supported",
  // Overload.
  "overloaded",
  "rate_limit_error",
  "rate_limit_exceeded",
  "throttlingexception",
  "capacity_exceeded",
  // The model.
  "model_not_found",
  "model not found",
  "model not exist",
  "model_not_available",
  "model_decommissioned",
  "invalid model",
  "unknown model",
  "unknown_model",
  "not a valid model",
  "model identifier is invalid",
];

const namesOwnCause = (error = ""): boolean => PHRASES.some((it) => error.toLowerCase().includes(it));

/** True for the responses after which another upstream may do better. The status 0 stands for a missing answer. */
const isUpstreams = ({ status, error }: ProviderResponse): boolean =>
  [0, 401, 402, 403, 404, 429].includes(status) || status >= 500 || namesOwnCause(error);

/** A routed call also passes on what the circuit breaker of its upstream counts. */
export function endingOfError(error: unknown, isRouted: boolean): Ending {
  const response = responseOfError(error, () => isRouted);
  if (response && isUpstreams(response)) return { response };
  if (isRouted && namesOwnCause(errorInStream(error))) return { outcome: "failed", isRefused: true };
  // The request that failed may be a later one than the call, so it is not refunded as one that was not sent.
  return isRouted && isUnanswered(error) ? { response: MISSING } : { outcome: "failed" };
}

function isUnanswered(error: unknown): boolean {
  if (!(error instanceof Error) || error instanceof WeirError) return false;
  // The SDKs of OpenAI and Anthropic name a timeout only by its class.
  const isTimeout = [error.name, error.constructor.name].some((it) => it.endsWith("TimeoutError"));
  return isTimeout || causesOf(error).some((it) => UNANSWERED.test(it));
}

/** True if a further attempt of a call that has ended like this should avoid its upstream. */
export function blamesUpstream({ connectionFailed, isRefused, outcome, response }: Ending): boolean {
  if (connectionFailed === true || isRefused === true) return true;
  return outcome === "throttled" || (response ? isUpstreams(response) : false);
}
