/** What the host and the path of a request say: the provider, perhaps the model, and the kind of work. */

import { AZURE_HOSTS, HOSTS, NAME_BYTES_MAX } from "../limits.js";
import { byteLength } from "../util/index.js";

function fits(host: string, pattern: string): boolean {
  return pattern.startsWith("*") ? host.toLowerCase().endsWith(pattern.slice(1)) : host.toLowerCase() === pattern;
}

export const profileOf = (host: string): string | undefined => HOSTS.find(([pattern]) => fits(host, pattern))?.[1];

/** True if the provider's limits count what a call may use. Without a maximum in the request, they reserve no output. */
export function countsReservations(provider: string): boolean {
  return provider === "azure" || AZURE_HOSTS.some((it) => fits(provider, it));
}

/** Whether a model is to write an answer, only to read, or only to count tokens, which other limits govern. */
export function workOf(path: string): "generates" | "reads" | "counts" | undefined {
  // Vertex AI counts for Anthropic's models as if that were a model.
  if (/\/count-tokens:rawPredict\/*$/.test(path)) return "counts";
  const last = path.split(/[/:]/).findLast(Boolean) ?? "";
  if (/^(completions|responses)$/.test(last)) return "generates";
  if (/^(embed(dings|Content)?|batchEmbedContents|moderations|ocr|rerank|speech|generations)$/.test(last))
    return "reads";
  return /^(count([_-]t|T)okens|input_tokens|tokenize)$/.test(last) ? "counts" : undefined;
}

/** The paths whose last segment follows the root of a model's API. Any service may have a path `/responses`. */
const UNDER_API = /\/(v1(\/audio|\/images)?|chat|openai)\/[^/]+\/*$/;

/** True if a host or a path is recognizably that of a provider of models. */
export function servesModels(host: string, path: string): boolean {
  const profile = profileOf(host);
  if (profile !== undefined && profile !== "github") return true;
  return modelOf(path, "") !== undefined || (workOf(path) !== undefined && UNDER_API.test(path));
}

/** True if a path cancels, polls or changes an earlier call, whose usage its response repeats. */
export function isAboutStoredAnswer(path: string): boolean {
  return /([/:](cancel|fetchPredictOperation)|\/chat\/completions\/[^/]+)\/*$/.test(path);
}

/** The paths that only store or change something. */
const STORES =
  /\/(files|uploads|file_batches|vector_stores|containers|assistants|threads(\/.*\/messages)?)\/*$|\/uploads\//;
/** The paths at which a `GET` opens a WebSocket to a model. */
const SESSIONS = /\/(realtime|responses)\/*$|\/ws\//;

/** True if a request that names no model only fetches, stores, deletes, cancels or counts. */
export function generatesNothing(method: string, path: string): boolean {
  if (SESSIONS.test(path)) return false;
  const fetches = /^(GET|HEAD|DELETE)$/i.test(method);
  return fetches || STORES.test(path) || isAboutStoredAnswer(path) || workOf(path) === "counts";
}

/** True if a path of Gemini, Vertex AI or Bedrock starts work that ends later. Other providers say so in their answers. */
export function startsJob(path: string): boolean {
  return /[/:](batchGenerateContent|asyncBatchEmbedContent|predictLongRunning|batchPredictionJobs|model-invocation-job|async-invoke)\/*$/.test(
    path,
  );
}

const REGIONAL_OPENAI = /^(?!mtls\.api\.).*\.api\.openai\.com$/i;
const REGIONAL_VERTEX = /(-aiplatform|^aiplatform\..*\.rep)\.googleapis\.com$/i;

/**
 * A response's service tier with what its endpoint adds. The Decisions API has prices of its own, and so have the regional
 * endpoints of OpenAI and Vertex AI, except for Gemini 2.
 */
export function tierAt(host: string, path: string, named: string | undefined): string | undefined {
  const tier = /\/decisions\/*$/.test(path) ? "decisions" : named;
  const isRegional = REGIONAL_OPENAI.test(host) || (REGIONAL_VERTEX.test(host) && !path.includes("/models/gemini-2."));
  const both = `${tier ?? "standard"}+regional`;
  return isRegional && byteLength(both) <= NAME_BYTES_MAX ? both : tier;
}

/** True if a path takes sound or images for a model, which come in a form. Other forms may be uploads of any size. */
export const takesMedia = (path: string): boolean => /\/(audio\/|images\/|videos|speech-to-text)/.test(path);

const MODELS = [
  /\/openai\/deployments\/([^/]*)\//,
  /^.*\/(?:models|tunedModels)\/(.*):[^:]*(?:Contents?|[Pp]redict[^:]*)$/,
  /\/model\/(.*)\/(?:converse|invoke)[^/]*$/,
  /\/ai\/run\/(.*)/,
];

/** The model in a path of Azure, Gemini, Bedrock or Cloudflare, or in the query of a path that is known to name it there. */
export function modelOf(path: string, query: string): string | undefined {
  if (path.endsWith(":fetchPredictOperation")) return undefined;
  const inQuery =
    takesMedia(path) || /\/(listen|speak)$/.test(path) ? /(?:^|&)model=([^&]*)/.exec(query)?.[1] : undefined;
  const model = MODELS.map((it) => it.exec(path)?.[1]).find((it) => it !== undefined) ?? inQuery;
  return model?.replace(/(%[\da-f]{2})+/gi, (run) =>
    new TextDecoder().decode(Uint8Array.from(run.slice(1).split("%"), (it) => parseInt(it, 16))),
  );
}

/** The resource of GitHub that a path belongs to, unless that is the core one. Each has its own limit, as models do. */
export function githubResourceOf(path: string): string | undefined {
  // GitHub Enterprise Server has its API under a prefix.
  const plain = path.replace(/^\/api(\/v3)?/, "").replace(/\/$/, "");
  if (plain === "/graphql") return "graphql";
  if (plain === "/search/code") return "code_search";
  return plain.startsWith("/search/") ? "search" : undefined;
}
