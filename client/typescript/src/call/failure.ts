/** What an error that leaves the scope of a grant says about its call. */

import { WeirError } from "../errors.js";
import { OWN_CAUSES, OWN_STATUSES, PROXY_TIMEOUTS } from "../limits.js";
import { servesModels } from "../provider/endpoint.js";
import { errorInStream, LEFT, MISSING, type ProviderResponse, responseOfError } from "../provider/response.js";
import { causesOf } from "../transport/reply.js";
import { isObject, objectOf, textOf, type Json } from "../util/index.js";
import type { Ending } from "./release.js";

/** The codes, or a message, of failures that come before any byte of the request has left. */
const NOT_CONNECTED = [
  /^(ECONNREFUSED|ConnectionRefused|ENOTFOUND|EAI_(AGAIN|FAIL)|UND_ERR_CONNECT_TIMEOUT)$/,
  /^connect E(TIMEDOUT|HOSTUNREACH|NETUNREACH) /,
  /^(\w*CERT_\w+|DEPTH_ZERO_SELF_SIGNED_CERT|UNABLE_TO_(GET_ISSUER_CERT|VERIFY_LEAF_SIGNATURE))$/,
  /^Client network socket disconnected before secure TLS connection was established$/,
];

/** The base classes of the errors of providers' SDKs. The SDKs of other services have errors of the same shape. */
const SDK_ERROR =
  /^(OpenAI|Anthropic|Groq|Together|Cerebras|Fireworks|Perplexity|Writer|LlamaAPIClient|SambaNova)Error$/;

/** Errors looked at in one chain of causes, which may be circular. A framework over an SDK makes about three. */
const CAUSES_MAX = 8;

/** Failures of the network that leave a request without an answer. */
const UNANSWERED =
  /^(ECONN\w+|ConnectionRefused|ENOTFOUND|EAI_AGAIN|ETIMEDOUT|EHOSTUNREACH|UND_ERR_(\w+_TIMEOUT|SOCKET))$/;

/** The types that Anthropic and OpenAI give an error in a stream which would otherwise have the status 500. */
const SERVER_ERROR = /"(api|server)_error"/;

/** Gemini and OpenRouter give such an error its status as the code. */
const CODE = /"code":([45]\d\d)\b/;

/** The status of a missing answer, and those with which a proxy gives up on a call that may go on behind it. */
const TIMEOUTS = [0, ...PROXY_TIMEOUTS];

const namesOwnCause = (error = ""): boolean => OWN_CAUSES.some((it) => error.toLowerCase().includes(it));

/** True for the errors after which another upstream may do better. The status 0 stands for a missing answer. */
const isUpstreams = (status: number, error: string | undefined): boolean =>
  [0, ...OWN_STATUSES].includes(status) || status >= 500 || (status >= 400 && namesOwnCause(error));

/** True if, beyond that, the upstream has certainly given the call up. */
const isRefusal = (status: number, error: string | undefined): boolean =>
  isUpstreams(status, error) && !TIMEOUTS.includes(status);

/** The status that an error within a success stands for. */
const statusOfEvent = (error: string): number =>
  Number(CODE.exec(error)?.[1] ?? (SERVER_ERROR.test(error) ? 500 : 400));

/** The status of a response, or that of an error which has come in a success before any output. */
function statusOf({ status, error, output_bytes, usage }: ProviderResponse): number {
  // Only a stream's output is measured. Any other answer shows its output by its usage.
  const hasOutput = output_bytes === undefined ? Boolean(usage) : output_bytes > 0;
  return status >= 200 && status < 300 && error && !hasOutput ? statusOfEvent(error) : status;
}

/** A routed call also passes on what the circuit breaker of its upstream counts. */
export function endingOfError(error: unknown, isRouted: boolean): Ending {
  const ofProvider = isRouted ? providerErrorIn(error) : undefined;
  const response = responseOfError(ofProvider ?? error, ofProvider !== undefined);
  if (response) return { response };
  const event = errorInStream(ofProvider);
  // The SDK does not tell whether output has come before the event, so the estimate stays.
  if (event) return { outcome: "failed", isRefused: isRefusal(statusOfEvent(event), event) };
  return unsentOf(ofProvider) ?? (isRouted && isUnanswered(error) ? { response: MISSING } : { outcome: "failed" });
}

/** The ending of a request that has failed before any byte of it has left, and otherwise `undefined`. */
export function unsentOf(error: unknown): Ending | undefined {
  const causes = causesOf(error);
  // A lack of file descriptors says nothing about the provider.
  if (causes.some((it) => it === "EMFILE" || it === "ENFILE")) return { outcome: "not_sent" };
  const hasFailed = causes.some((cause) => NOT_CONNECTED.some((it) => it.test(cause)));
  return hasFailed ? { outcome: "not_sent", connectionFailed: true } : undefined;
}

/** Only a provider's request counts. Any other may be to a database or a webhook, after the call was served. */
function providerErrorIn(error: unknown, depth = 0): Json | undefined {
  if (!isObject(error) || error instanceof WeirError || depth >= CAUSES_MAX) return undefined;
  return isOfProvider(error) ? error : providerErrorIn(error.cause, depth + 1);
}

function classesOf(value: object): unknown[] {
  const parent: unknown = Object.getPrototypeOf(value);
  return isObject(parent) ? [(parent.constructor as { name?: unknown } | undefined)?.name, ...classesOf(parent)] : [];
}

/** True for an error of a provider's SDK, and for one with a provider's URL or host. */
function isOfProvider(error: Json): boolean {
  // A bundler may rename the classes, but not this field, which the SDKs of OpenAI and Anthropic give their errors.
  if (("requestID" in error && "error" in error) || classesOf(error).some((it) => SDK_ERROR.test(String(it))))
    return true;
  const url = urlOf(error);
  // Plain `fetch` and undici name only a host that was not found.
  return servesModels(url?.hostname ?? textOf(error.hostname) ?? "", url?.pathname ?? "");
}

/** The URL in an error of axios, the AI SDK, got or Mistral's SDK. */
function urlOf({ url, config, options, rawResponse }: Json): URL | undefined {
  const [path, base] = [textOf(objectOf(config).url) ?? "", textOf(objectOf(config).baseURL) ?? ""];
  // axios appends a relative URL to its base, and does not resolve it.
  const ofAxios = URL.canParse(path) ? path : `${base.replace(/\/+$/, "")}/${path.replace(/^\/+/, "")}`;
  const given = url ?? objectOf(options).url ?? objectOf(rawResponse).url ?? ofAxios;
  if (given instanceof URL) return given;
  return typeof given === "string" && URL.canParse(given) ? new URL(given) : undefined;
}

/** True for a timeout or a failure of the network. */
export function isUnanswered(error: unknown): boolean {
  if (!(error instanceof Error) || error instanceof WeirError) return false;
  // The SDKs of OpenAI and Anthropic name a timeout only by its class.
  const isTimeout = [error.name, error.constructor.name].some((it) => it.endsWith("TimeoutError"));
  return isTimeout || causesOf(error).some((it) => UNANSWERED.test(it));
}

/** True for an answer that its upstream has broken off. */
const isBroken = ({ outcome, response }: Ending): boolean =>
  outcome === "failed" && response?.partial === true && response.headers_after_ms !== undefined;

/** True if a further attempt of a call that has ended like this should avoid its upstream. */
export function blamesUpstream({ connectionFailed, isRefused, outcome, response }: Ending): boolean {
  if (connectionFailed === true || isRefused === true || isBroken({ outcome, response })) return true;
  if (response === LEFT) return false;
  return outcome === "throttled" || (response ? isUpstreams(statusOf(response), response.error) : false);
}

/** True if the upstream may still serve and bill a call that has ended like this. */
export const mayGoOn = (ending: Ending): boolean =>
  isBroken(ending) || (ending.response !== undefined && TIMEOUTS.includes(statusOf(ending.response)));
