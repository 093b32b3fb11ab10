/** What an error that leaves the scope of a grant says about its call. */

import { WeirError } from "../errors.js";
import { servesModels } from "../provider/endpoint.js";
import { errorInStream, MISSING, type ProviderResponse, responseOfError } from "../provider/response.js";
import { causesOf } from "../transport/reply.js";
import { isObject, objectOf, textOf } from "../util/index.js";
import type { Ending } from "./release.js";

/** The codes, or a message, of failures that come before any byte of the request has left. */
const NOT_CONNECTED =
  /^(ECONNREFUSED|ConnectionRefused|ENOTFOUND|EAI_(AGAIN|FAIL)|UND_ERR_CONNECT_TIMEOUT|\w*CERT_\w+|connect E(TIMEDOUT|HOSTUNREACH|NETUNREACH) .*)$/;

/** The base classes of the errors of providers' SDKs. The SDKs of other services have an `APIConnectionError` too. */
const SDK_ERROR =
  /^(OpenAI|Anthropic|Groq|Together|Cerebras|Fireworks|Perplexity|Writer|LlamaAPIClient|SambaNova)Error$/;

/** Errors looked at in one chain of causes, which may be circular. A framework over an SDK makes about three. */
const CAUSES_MAX = 8;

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

/** The types that Anthropic and OpenAI give an error in a stream which would otherwise have the status 500. */
const SERVER_ERROR = /"(api|server)_error"/;

const namesOwnCause = (error = ""): boolean => PHRASES.some((it) => error.toLowerCase().includes(it));

/** True for the responses after which another upstream may do better. The status 0 stands for a missing answer. */
const isUpstreams = ({ status, error }: ProviderResponse): boolean =>
  [0, 401, 402, 403, 404, 408, 429].includes(status) || status >= 500 || namesOwnCause(error);

/** A routed call also passes on what the circuit breaker of its upstream counts. */
export function endingOfError(error: unknown, isRouted: boolean): Ending {
  const response = responseOfError(error, () => isRouted);
  if (response && isUpstreams(response)) return { response };
  const event = isRouted ? (errorInStream(error) ?? "") : "";
  if (namesOwnCause(event) || SERVER_ERROR.test(event)) return { outcome: "failed", isRefused: true };
  if (isRouted && isUnconnected(error)) return { outcome: "not_sent", connectionFailed: true };
  return isRouted && isUnanswered(error) ? { response: MISSING } : { outcome: "failed" };
}

/** True if a request has failed before any byte of it has left. */
export const hasNotConnected = (error: unknown): boolean => causesOf(error).some((it) => NOT_CONNECTED.test(it));

/** Only a provider's request counts. Any other may be to a database or a webhook, after the call was served. */
function isUnconnected(error: unknown, depth = 0): boolean {
  if (!isObject(error) || error instanceof WeirError || depth >= CAUSES_MAX) return false;
  return isOfProvider(error) ? hasNotConnected(error) : isUnconnected(error.cause, depth + 1);
}

function classesOf(value: object): unknown[] {
  const parent: unknown = Object.getPrototypeOf(value);
  return isObject(parent) ? [(parent.constructor as { name?: unknown } | undefined)?.name, ...classesOf(parent)] : [];
}

/** True for the connection error of a provider's SDK, and for an error with a provider's URL, as the AI SDK and axios give it. */
function isOfProvider(error: object): boolean {
  const classes = classesOf(error);
  if (classes.includes("APIConnectionError") && classes.some((it) => SDK_ERROR.test(String(it)))) return true;
  const { url, config } = objectOf(error);
  try {
    const { hostname, pathname } = new URL(textOf(url ?? objectOf(config).url) ?? "");
    return servesModels(hostname, pathname);
  } catch {
    return false;
  }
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
