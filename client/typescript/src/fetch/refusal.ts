/** Weir's own errors as responses. An SDK would call an exception a connection error, and try again. */

import { classOf, InvalidError, kindOf, UnavailableError, type WeirError } from "../errors.js";
import { LAYERS_MAX, REFUSALS_MAX } from "../limits.js";
import { isObject, listOf, numberOf, objectOf, parsed, Recent, textOf, type Json } from "../util/index.js";

/** By the headers of the response, which are what SDKs keep of it in their errors. */
const refusals = new WeakMap<object, WeirError>();
/** By the value of a header, for SDKs that keep a copy of the headers, as the Vercel AI SDK does. */
const recent = new Recent<WeirError>(REFUSALS_MAX);
const ID_HEADER = "x-weir-refusal";

/**
 * The error behind a refusal by Weir, from a response, an SDK's error, or a framework's error around that; `undefined`
 * if the provider answered. If a proxy has refused the call, or only the refusal's body is left, the error has just
 * what the headers or the body show.
 */
export function refusalOf(errorOrResponse: unknown): WeirError | undefined {
  return ownRefusalOf(errorOrResponse) ?? layersOf(errorOrResponse).map(errorShownBy).find(Boolean);
}

/** Only a refusal by a gated `fetch` of this process. That of a proxy may be a deferral, which an engine should retry. */
export function ownRefusalOf(errorOrResponse: unknown): WeirError | undefined {
  return layersOf(errorOrResponse)
    .map((it) => refusals.get(it.headers as object) ?? recent.get(headerOf(it, ID_HEADER) ?? ""))
    .find(Boolean);
}

/** A response whose body has the fields of both OpenAI's and Anthropic's errors. */
export function refusal(target: string, error: WeirError, isEstimated: boolean): Response {
  const [[status, type], { limit, retryInMs }] = [kindOf(error), error];
  const lacksProvider = isEstimated && error instanceof InvalidError && error.field?.startsWith("cost");
  const remedy = lacksProvider
    ? '. Add provider = "any" to the policy of the target, or give the option cost in its dimensions'
    : "";
  const message = `Weir did not admit the call to ${target}: ${error.message}${remedy}`;
  const headers = {
    [ID_HEADER]: crypto.randomUUID(),
    "x-should-retry": "false",
    "x-weir-reason": error.reason.replace(/\W/g, "_"),
    ...(limit ? { "x-weir-limit": encodeURIComponent(limit) } : {}),
    // A 402 asks for a payment, and frameworks sleep wherever they find a wait.
    ...(retryInMs && status !== 402 ? { "retry-after": String(Math.ceil(retryInMs / 1000)) } : {}),
  };
  const body = { type: "error", error: { type, code: `weir_${error.reason}`, message, param: null, limit } };
  const response = Response.json(body, { status, headers });
  refusals.set(response.headers, error);
  recent.set(headers[ID_HEADER], error);
  return response;
}

/** The status that goes with each `type` in the body of a refusal. */
const STATUSES = new Map([
  ["invalid_request_error", 400],
  ["billing_error", 402],
  ["permission_error", 403],
  ["rate_limit_error", 429],
  ["api_error", 503],
]);

/** An error, and the errors, responses and bodies inside it, the outermost first. */
export function layersOf(outermost: unknown): Json[] {
  const layers = new Set([outermost].filter(isObject));
  // The loop also visits what it adds.
  for (const { cause, lastError, errors, response, error, body, responseBody } of layers) {
    // Of a series of tries, only the last says why the call has failed.
    const tries = lastError ? [lastError] : listOf(errors);
    const bodies = [error, body, responseBody].map((it) => (typeof it === "string" ? parsed(it) : it));
    for (const inner of [cause, response, ...bodies, ...tries]) {
      if (isObject(inner) && layers.size < LAYERS_MAX) layers.add(inner);
    }
  }
  return [...layers];
}

/** A header of a response or of an error, which may keep the headers as a plain object. `name` is in lower case. */
function headerOf(layer: Json, name: string): string | undefined {
  const headers = objectOf(layer.headers ?? layer.responseHeaders);
  if (typeof headers.get === "function") return textOf((headers as unknown as Headers).get(name));
  return textOf(Object.entries(headers).find(([key]) => key.toLowerCase() === name)?.[1]);
}

/** The error that a layer shows by the header `x-weir-reason`, or by a `code` that begins with `weir_`. */
function errorShownBy(layer: Json): WeirError | undefined {
  const reason = headerOf(layer, "x-weir-reason") ?? /^weir_(\w+)$/.exec(textOf(layer.code) ?? "")?.[1];
  if (!reason) return undefined;
  // The body is inside the error, and its message lacks what the SDK has put in front.
  const innermostFirst = layersOf(layer).reverse();
  const text = (field: string): string | undefined => innermostFirst.map((it) => textOf(it[field])).find(Boolean);
  const message = text("message") ?? `Weir did not admit the call: ${reason}`;
  if (reason === "unavailable") return new UnavailableError(message, 0);
  const status = numberOf(layer.status ?? layer.statusCode) ?? STATUSES.get(text("type") ?? "") ?? 429;
  return new (classOf(status, reason))(reason, message, {
    limit: unescaped(headerOf(layer, "x-weir-limit")) ?? text("limit"),
    retryInMs: 1000 * Number(headerOf(layer, "retry-after")) || undefined,
    ...(status === 402 && { spent: true, refuseWith: 402 }),
  });
}

function unescaped(header: string | undefined): string | undefined {
  try {
    return header && decodeURIComponent(header);
  } catch {
    return header;
  }
}
