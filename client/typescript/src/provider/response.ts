/** A provider's response, reduced to what concerns limits. */

import { RESPONSE_MAX } from "../limits.js";
import { byteLength, isObject, numberOf, objectOf, utf8 } from "../util/index.js";
import { isAboutLimits, withoutKeys } from "./redact.js";
import { Scanner, type Found } from "./scanner.js";

/** Exactly what a release carries. */
export interface ProviderResponse extends Found {
  /** 0 if no response came. */
  readonly status: number;
  readonly headers?: Readonly<Record<string, string>>;
  readonly headers_after_ms?: number;
}

/** For a call that may have been sent, and got no response. It counts for at least its estimate. */
export const MISSING: ProviderResponse = { status: 0, partial: true };

/** The date and the headers about limits. One that is too long goes as a whole, since a part could mean something else. */
export function headersOf(all: Iterable<[string, unknown]>): Record<string, string> {
  const kept: [string, string][] = [];
  for (const [given, value] of all) {
    const name = given.toLowerCase();
    if (typeof value !== "string" || (name !== "date" && !isAboutLimits(name))) continue;
    if (name.length <= RESPONSE_MAX.headerName && byteLength(value) <= RESPONSE_MAX.headerValue) {
      kept.push([name, withoutKeys(value.trim())]);
    }
  }
  // The last by name go, so that `date` and `retry-after` outlast those that begin with `x-`.
  return Object.fromEntries(kept.sort(([a], [b]) => (a < b ? -1 : 1)).slice(0, RESPONSE_MAX.headers));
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

/** The response behind an SDK's error, if that is a 429. Other statuses may be those of something else than the provider. */
export function responseOfError(error: unknown): ProviderResponse | undefined {
  const { status, statusCode, headers, responseHeaders, error: body } = objectOf(error);
  if (numberOf(status ?? statusCode) !== 429) return undefined;
  const given = objectOf(headers ?? responseHeaders);
  // Weir's own refusals say nothing about the provider.
  const entries = Symbol.iterator in given ? [...(given as unknown as Headers)] : Object.entries(given);
  if (entries.some(([name]) => name === "x-weir-reason")) return undefined;
  return {
    status: 429,
    headers: headersOf(entries),
    ...scanned(429, "error" in objectOf(body) ? body : { error: body }),
  };
}

/** The response behind an SDK's answer, or behind the list of a stream's events, if it tells the usage. */
export function responseOfAnswer(answer: unknown): ProviderResponse | undefined {
  const usageOf = (it: unknown): unknown => objectOf(it).usage ?? objectOf(it).usageMetadata;
  const parts = (Array.isArray(answer) ? answer : [answer]).flatMap((it: unknown) => [
    objectOf(it).message,
    objectOf(it).response,
    it,
  ]);
  const usages = parts.map(usageOf).filter(isObject);
  const found =
    usages.length > 0
      ? scanned(
          200,
          usages.map((usage) => ({ usage })),
        )
      : undefined;
  return found?.usage === undefined ? undefined : { status: 200, ...found };
}
