/** What came of one request. Only `silence` can become an outage. */

import { classOf, DeniedError, type WeirError } from "../errors.js";
import { BACKOFF_MAX_MS } from "../limits.js";
import { isObject, listOf, numberOf, objectOf, parsed, textOf, type Json } from "../util/index.js";

export type Reply =
  | { readonly kind: "success"; readonly body: Json }
  /** The cluster's last word, or a deferral. */
  | { readonly kind: "problem"; readonly body: Json; readonly error: WeirError }
  /** The node, or this process, has too much to do. */
  | { readonly kind: "busy"; readonly retryInMs: number; readonly error: Error }
  /** A denial about which another node may know better. */
  | { readonly kind: "refusal"; readonly error: DeniedError }
  /** `status` is that of a response, if there was one, and `reason` is the node's. */
  | { readonly kind: "silence"; readonly error: Error; readonly status?: number; readonly reason?: string };

/** True if the reply is no answer of the cluster. */
export const isMissed = (reply: Reply): reply is Extract<Reply, { kind: "silence" | "refusal" }> =>
  reply.kind === "silence" || reply.kind === "refusal";

/** A later release may know more statuses, but `ok` is what health checks and catch-all handlers say. */
const hasStatus = (body: Json): boolean => typeof body.status === "string" && body.status !== "ok";

export function replyOf(url: string, status: number, text: string, isAnswer = hasStatus): Reply {
  const body = parsed(text);
  if (status === 200 && isObject(body) && isAnswer(body)) return { kind: "success", body };
  if (!isObject(body) || typeof body.reason !== "string" || body.status !== status || status < 400) {
    const message = `${url} answered ${status}, but not as Weir does`;
    return status === 401 || status === 403
      ? { kind: "refusal", error: new DeniedError("forbidden", message) }
      : { kind: "silence", error: new Error(message), status };
  }
  const [reason, detail] = [body.reason.toLowerCase(), textOf(body.detail) ?? body.reason];
  if (reason === "overloaded") {
    return { kind: "busy", retryInMs: numberOf(body.retry_in_ms) ?? BACKOFF_MAX_MS, error: new Error(detail) };
  }
  if (body.refusal === true) return { kind: "refusal", error: new DeniedError("unauthenticated", detail) };
  if (status >= 500) return { kind: "silence", error: new Error(`${url}: ${detail}`), status, reason };
  // The body was slow to leave this process, and another try may do.
  if (status === 408) return { kind: "busy", retryInMs: BACKOFF_MAX_MS, error: new Error(detail) };
  const error = new (classOf(status, reason))(reason, detail, {
    field: textOf(objectOf(listOf(body.errors)[0]).field)?.replace(/^[a-z]+(_[a-z]+)+/, camelCase),
    limit: textOf(body.limit),
    retryInMs: numberOf(body.retry_in_ms) ?? numberOf(body.earliest_in_ms),
    fullCause: textOf(body.cause),
    spent: typeof body.spent === "boolean" ? body.spent : undefined,
    refuseWith: numberOf(body.refuse_with),
    credit: objectOf(body.own_limit).credit === true && body.spent !== false,
    restored: objectOf(body.own_limit).restored === true,
  });
  return { kind: "problem", body, error };
}

const camelCase = (name: string): string => name.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase());

/** The codes and messages of an error and its causes, in which runtimes hide why `fetch` failed. */
export function causesOf(error: unknown, depth = 0): string[] {
  if (!isObject(error) || depth > 4) return [];
  const inner = [error.cause, ...listOf(error.errors)].flatMap((it) => causesOf(it, depth + 1));
  return [textOf(error.code), textOf(error.message), ...inner].filter((it): it is string => Boolean(it));
}

const UNTRUSTED =
  /^(\w*CERT_\w+|\w*SELF_SIGNED\w*|UNABLE_TO_(GET|VERIFY)\w+|ERR_SSL_\w*ALERT\w*|INVALID_(CA|PURPOSE))$/;
const SHORTAGE = /^(EMFILE|ENFILE|ENOBUFS|ENOMEM)$/;

/** Says so if the failure shows that only one side uses TLS. */
function tlsMismatchOf(error: unknown): string | undefined {
  const { code, data } = objectOf(objectOf(error).cause);
  // The parser of HTTP has met a TLS alert.
  if (textOf(data)?.startsWith("\x15\x03")) return "the node uses TLS, so write its address with https://";
  const isPlain = code === "ERR_SSL_WRONG_VERSION_NUMBER" || code === "ERR_SSL_PACKET_LENGTH_TOO_LONG";
  return isPlain ? "the node does not use TLS, so write its address without https://" : undefined;
}

export function failureOf(url: string, cause: unknown): Reply {
  const mismatch = tlsMismatchOf(cause);
  if (mismatch) return { kind: "refusal", error: new DeniedError("untrusted", `${url}: ${mismatch}`, { cause }) };
  const causes = causesOf(cause);
  const message = `${url}: ${causes.at(-1) ?? "the request failed"}`;
  if (causes.some((it) => UNTRUSTED.test(it) || it.includes("peer certificate"))) {
    const remedy = "check the certificates, and name a private authority in NODE_EXTRA_CA_CERTS";
    return { kind: "refusal", error: new DeniedError("untrusted", `${message}; ${remedy}`, { cause }) };
  }
  const error = new Error(message, { cause });
  if (causes.some((it) => SHORTAGE.test(it))) return { kind: "busy", retryInMs: BACKOFF_MAX_MS, error };
  return { kind: "silence", error };
}
