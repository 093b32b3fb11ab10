/**
 * What Weir needs to know of an HTTP call to a provider. The rules are those of the Rust client, whose cases the tests share.
 *
 * This file estimates a request, by its URL (`endpoint`) and its body (`request-body`). `response` filters the
 * headers and feeds `scanner`, which finds the JSON in a body, with `frames` for AWS. `lexer` cuts that into tokens, from
 * which `finder` picks `usage`, `output` and errors; `excerpt` and `redact` decide what is kept of them. `obvious` gives a
 * verdict when no node answers, and reads usage for the reports to a cluster before feature level 5.
 */

import { ATTACHMENT_TOKENS, ESTIMATE_TOKENS_MAX, NAME_BYTES_MAX, OUTPUT_TOKENS_DEFAULT } from "../limits.js";
import { cut } from "../util/index.js";
import * as endpoint from "./endpoint.js";
import { readBody, readForm, type RequestBody } from "./request-body.js";

export interface Estimate {
  readonly labels: { readonly provider: string | undefined; readonly model: string | undefined };
  readonly cost: Record<string, number>;
  readonly costMax: Record<string, number>;
  /** How many alternative answers the request asks for. */
  readonly answers: number;
  /** True if the request only fetches, stores, deletes, cancels or counts, so that prices for tokens do not concern it. */
  readonly generatesNothing: boolean;
}

/** `host` has its port unless that is the scheme's default. A profile's name may take its place. */
export function estimate(
  host: string,
  pathAndQuery: string,
  content: Uint8Array | FormData,
  method = "POST",
): Estimate {
  const [provider, [path = "", query = ""]] = [endpoint.profileOf(host) ?? host, pathAndQuery.split("?")];
  const bare = (model?: string): Estimate => ({
    labels: { provider: label(provider), model: label(model) },
    cost: { requests: 1 },
    costMax: {},
    answers: 1,
    generatesNothing: !model && provider !== "github" && endpoint.generatesNothing(method, path),
  });
  if (provider === "github") return bare(endpoint.githubResourceOf(path));
  if (endpoint.workOf(path) === "counts") return bare();
  const inPath = endpoint.modelOf(path, query);
  const body =
    ("getAll" in content ? undefined : readBody(content)) ??
    (endpoint.takesMedia(path) ? readForm(content) : undefined);
  // Other APIs have fields named `model` too, and each value would get an account.
  const isForModel =
    inPath !== undefined || (body?.hasPrompt && (body.model !== undefined || endpoint.workOf(path) === "generates"));
  if (!body || !isForModel) return bare(inPath);
  const model = inPath ?? (provider === "gemini" ? body.model?.replace(/^models\//, "") : body.model);
  const found = { ...bare(model), answers: body.answers ?? 1, generatesNothing: false };
  for (const [dimension, [least, most]] of Object.entries(tokensOf(body, path, provider, model ?? ""))) {
    found.cost[dimension] = least;
    if (most > least) found.costMax[dimension] = most;
  }
  return found;
}

function tokensOf(body: RequestBody, path: string, provider: string, model: string): Record<string, [number, number]> {
  // Recorded medians are 5.2 bytes a token at OpenAI and 2.0 at Anthropic, which adds prompts of its own for tools.
  const textMax = Math.ceil(body.textBytes / (provider === "anthropic" || model.includes("claude") ? 2 : 4));
  const inputMax = Math.min(textMax + body.tokenIds + body.attachments * ATTACHMENT_TOKENS, ESTIMATE_TOKENS_MAX);
  const asked = (body.outputMax ?? OUTPUT_TOKENS_DEFAULT) * (body.answers ?? 1);
  const outputMax =
    endpoint.workOf(path) === "reads" || model.includes("embed") ? 0 : Math.min(asked, ESTIMATE_TOKENS_MAX);
  // No usage will correct such a stream, so without its output it would be nearly free under a tenant's quota.
  const keepsEstimate = body.isStream && !body.includesUsage && path.endsWith("/completions");
  const isUnreserved = body.outputMax === undefined && endpoint.countsReservations(provider) && !keepsEstimate;
  // Cached tokens may count for nothing, so that a prompt can be larger than the limit.
  const least = body.isCached
    ? Math.max(Math.floor(body.uncachedBytes / 8), 1)
    : Math.ceil(body.textBytes / 8) + body.tokenIds;
  const input = Math.min(least, inputMax);
  return {
    tokens: [input, inputMax + (isUnreserved ? 0 : outputMax)],
    input_tokens: [input, inputMax],
    output_tokens: [0, outputMax],
  };
}

function label(text = ""): string | undefined {
  return cut(text, NAME_BYTES_MAX).replace(/[\p{Cc}\p{Cs}]/gu, "_") || undefined;
}
