/** The obvious meaning of a response, for calls whose release no node answers. Only nodes have the profiles. */

import type { Verdict } from "../call/release.js";
import { DIMENSIONS_MAX, DURATION_MAX_MS, UNITS_MAX } from "../limits.js";
import { objectOf, parsed } from "../util/index.js";
import type { ProviderResponse } from "./response.js";

export function obviousVerdict(response: ProviderResponse): { verdict: Verdict; retryInMs?: number | undefined } {
  const { status, error } = response;
  const retryInMs = retryAfterMs(response.headers ?? {});
  if (status >= 200 && status < 400 && !error) return { verdict: "ok" };
  if (status === 402 || (status === 429 && error?.includes("insufficient_quota")))
    return { verdict: "exhausted", retryInMs };
  if (status === 429 || (status === 403 && retryInMs !== undefined)) return { verdict: "throttled", retryInMs };
  if (status === 413) return { verdict: "too_large" };
  return status === 503 || status === 529 ? { verdict: "overloaded", retryInMs } : { verdict: "failed" };
}

function retryAfterMs(headers: Readonly<Record<string, string>>): number | undefined {
  const [after = "", afterMs = "", date = ""] = [headers["retry-after"], headers["retry-after-ms"], headers.date];
  const waits = [Number(afterMs || NaN), Number(after || NaN) * 1000, Date.parse(after) - Date.parse(date)];
  const ms = waits.find((it) => it >= 0);
  return ms === undefined ? undefined : Math.min(ms, DURATION_MAX_MS);
}

/** For a cluster before feature level 5: the response's usage, within the dimensions that a report can have beside the charged ones. */
export function obviousUse(
  response: ProviderResponse,
  charged: Readonly<Record<string, number>>,
): Record<string, number> {
  const isRefused = response.status >= 400 && response.status < 500;
  const used = usageOf(response.usage ?? "") ?? (isRefused ? { tokens: 0, input_tokens: 0, output_tokens: 0 } : {});
  const actual: Record<string, number> = {};
  for (const [name, units] of Object.entries(used)) {
    const charge = charged[name];
    if (charge !== undefined || (units > 0 && Object.keys({ ...charged, ...actual }).length < DIMENSIONS_MAX)) {
      actual[name] = Math.min(Math.max(units, response.partial ? (charge ?? 0) : 0), UNITS_MAX);
    }
  }
  return actual;
}

/** By the names of OpenAI, Anthropic, Gemini and Bedrock. */
function usageOf(text: string): Record<string, number> | undefined {
  const usage = parsed(text);
  const first = (...paths: string[]): number | undefined =>
    paths
      .map((path) => path.split(".").reduce((it, name) => objectOf(it)[name], usage))
      .find((it): it is number => Number.isInteger(it) && (it as number) >= 0);
  const prompt = first("prompt_tokens", "input_tokens", "inputTokens", "promptTokenCount");
  if (prompt === undefined) return undefined;
  const answer = first("completion_tokens", "output_tokens", "outputTokens", "candidatesTokenCount") ?? 0;
  const output = answer + (first("thoughtsTokenCount") ?? 0);
  const cached =
    first("prompt_tokens_details.cached_tokens", "input_tokens_details.cached_tokens", "cachedContentTokenCount") ?? 0;
  const read = cached + (first("cache_read_input_tokens", "cacheReadInputTokens") ?? 0);
  const written = first("cache_creation_input_tokens", "cacheWriteInputTokens") ?? 0;
  const input = Math.max(prompt - cached, 0);
  return {
    tokens: input + output + read + written,
    input_tokens: input,
    output_tokens: output,
    cache_read: read,
    cache_write: written,
  };
}
