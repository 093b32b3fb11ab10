/** A provider's response, reduced to what concerns limits. */

import * as limits from "../limits.js";
import { byteLength, isObject, listOf, numberOf, objectOf, parsed, utf8, type Json } from "../util/index.js";
import { USAGE_FIELDS } from "./finder.js";
import { countsTokens, isAboutLimits, tierIn, withoutKeys } from "./redact.js";
import { Scanner, type Found } from "./scanner.js";
import { shrink, usageText } from "./usage.js";

/** Exactly what a release carries. */
export interface ProviderResponse extends Found {
  /** 0 if no response came. */
  readonly status: number;
  readonly headers?: Readonly<Record<string, string>> | undefined;
  readonly headers_after_ms?: number | undefined;
}

/** For a call that may have been sent, and got no response. It counts for its estimate. */
export const MISSING: ProviderResponse = { status: 0, partial: true };

/** The same for a call that its caller has given up before any timeout. It counts against no upstream. */
export const LEFT: ProviderResponse = { ...MISSING, error: "caller_left" };

/** The response as a cluster before feature level 5 takes it. */
export function forOlderCluster(response: ProviderResponse): ProviderResponse {
  const { status, headers, headers_after_ms, error, partial } = response;
  const usage = objectOf(parsed(response.usage ?? ""));
  shrink(usage, limits.OLD_USAGE_BYTES_MAX);
  return { status, headers, headers_after_ms, error, partial, usage: usageText(usage) };
}

/** What headers say of limits is out of date when a report is sent. */
export function forReport(response: ProviderResponse): ProviderResponse {
  const counts = Object.entries(response.headers ?? {}).filter(([name]) => countsTokens(name));
  const headers = counts.length > 0 ? Object.fromEntries(counts) : undefined;
  return { ...response, headers, headers_after_ms: undefined };
}

/** What may reach Weir of a usage object, and whether it had to be cut. */
export const foundInUsage = (usage: unknown): Found => scanned(200, { usage });

/** The date, and the headers about limits and tokens. One that is too long goes as a whole, since a part could mean something else. */
export function headersOf(all: Iterable<[string, unknown]>): Record<string, string> {
  const kept: [string, string][] = [];
  for (const [given, value] of all) {
    const name = given.toLowerCase();
    if (typeof value !== "string" || (name !== "date" && !isAboutLimits(name) && !countsTokens(name))) continue;
    if (name.length <= limits.HEADER_NAME_BYTES_MAX && byteLength(value) <= limits.HEADER_VALUE_BYTES_MAX) {
      kept.push([name, withoutKeys(value.trim())]);
    }
  }
  // The last by name go, so that `date` and `retry-after` outlast those that begin with `x-`.
  return Object.fromEntries(kept.sort(([a], [b]) => (a < b ? -1 : 1)).slice(0, limits.HEADERS_MAX));
}

/** The service tier that a header names, as Bedrock's `invoke` does. */
export function tierOf(headers: Iterable<[string, string]>): string | undefined {
  const named = [...headers].filter(([name]) => name.endsWith("service-tier"));
  return named.map(([, value]) => tierIn(value, limits.NAME_BYTES_MAX)).findLast(Boolean);
}

function scanned(status: number, body: unknown): Found {
  const scanner = new Scanner(status);
  try {
    scanner.feed(utf8(JSON.stringify(body)));
  } catch {
    // It has a cycle or a bigint, and so is no provider's JSON.
  }
  return scanner.finish(true);
}

/**
 * The response behind the error of an SDK or an HTTP library, if that is a 429. Other statuses count only with
 * `isOfProvider`, since they may be those of any service.
 */
export function responseOfError(error: unknown, isOfProvider: boolean): ProviderResponse | undefined {
  const thrown = objectOf(error);
  // axios and got keep the response apart.
  const response = isOfProvider ? objectOf(thrown.response) : {};
  const status = numberOf(thrown.status ?? thrown.statusCode ?? response.status ?? response.statusCode) ?? 0;
  if (status !== 429 && !(isOfProvider && Number.isInteger(status) && status >= 400 && status <= 599)) return undefined;
  const given = objectOf(thrown.headers ?? thrown.responseHeaders ?? response.headers);
  // Weir's own refusals say nothing about the provider.
  const entries = Symbol.iterator in given ? [...(given as unknown as Headers)] : Object.entries(given);
  if (entries.some(([name]) => name === "x-weir-reason")) return undefined;
  const body = thrown.error ?? [thrown.responseBody, response.data, response.body].find(isRead);
  return { status, headers: headersOf(entries), ...scannedError(status, body) };
}

/** True for text and parsed JSON, and not for a stream or a buffer. */
const isRead = (body: unknown): boolean =>
  typeof body === "string" || (isObject(body) && Object.getPrototypeOf(body) === Object.prototype);

function scannedError(status: number, given: unknown): Found {
  const body = typeof given === "string" ? (parsed(given) ?? { message: given }) : given;
  return scanned(status, "error" in objectOf(body) ? body : { error: body });
}

/** What may reach Weir of an error's body, which is JSON as text or parsed, or the field `error` of that. */
export const errorOf = (status: number, given: unknown): string | undefined => scannedError(status, given).error;

/** The error that an SDK has found among the events of a stream. It has the response's headers, but no status. */
export function errorInStream(error: unknown): string | undefined {
  const { status, headers, error: body } = objectOf(error);
  return status === undefined && isObject(headers) && isObject(body) ? errorOf(200, body) : undefined;
}

const only = (value: unknown, ...names: string[]): Json =>
  Object.fromEntries(names.map((name) => [name, objectOf(value)[name]]));

/** The objects in a value, this many levels down, without their text. The scanner knows which may have a fee. */
function outline(value: unknown, depth: number): Json {
  const fields = Object.entries(depth < 0 || ArrayBuffer.isView(value) ? {} : objectOf(value));
  const objects = fields.filter(([name, it]) => isObject(it) && !USAGE_FIELDS.includes(name));
  const words = fields.filter(([name, it]) => /^(type|latency)$/.test(name) && typeof it === "string");
  return Object.fromEntries<unknown>([...words, ...objects.map(([at, it]) => [at, outline(it, depth - 1)] as const)]);
}

/** The response behind an SDK's answer, or behind the list of a stream's events, if it tells the usage. */
export function responseOfAnswer(answer: unknown): ProviderResponse | undefined {
  const parts = (Array.isArray(answer) ? answer : [answer]).flatMap((it: unknown) =>
    [objectOf(it).message, objectOf(it).response, it].filter(isObject),
  );
  // Only these fields, since a task's result may be large, and its `type` or `status` need not be the provider's.
  const told = parts.map((it) => ({
    ...outline(it, 1),
    type: undefined,
    ...only(it, ...USAGE_FIELDS, "tool_usage", "model", "modelVersion", "service_tier"),
    meta: only(it.meta, "billed_units"),
    choices: listOf(it.choices).map((choice) => only(choice, "index", "usage")),
    candidates: listOf(it.candidates).map((candidate) => ({
      groundingMetadata: only(objectOf(candidate).groundingMetadata, "webSearchQueries", "groundingChunks"),
    })),
    output: listOf(it.output).map((item) => outline(item, 1)),
  }));
  const { usage, partial, model, service_tier } = scanned(200, told);
  return usage === undefined ? undefined : { status: 200, partial, usage, model, service_tier };
}
