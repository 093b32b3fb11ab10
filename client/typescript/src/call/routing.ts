/** The fields of a routed call, for which the cluster chooses one of the target's upstreams. */

import { invalid, InvalidError } from "../errors.js";
import { AFFINITY_BYTES_MAX, LABELS_MAX, UPSTREAMS_MAX } from "../limits.js";
import { namesUnknownField } from "../transport/level.js";
import type { Reply } from "../transport/reply.js";
import * as check from "../util/check.js";
import { byteLength, own, utf8 } from "../util/index.js";
import type { Call, Checked, Named } from "./index.js";

/** All are missing unless the call is routed. */
type Routing = Pick<Call, "upstreams" | "avoid" | "affinity">;

/** The label whose value is a call's upstream. */
export const PROVIDER = "provider";

export const ROUTING_FIELDS = ["upstreams", "avoid", "affinity"];

/** Checks the fields, and that they agree with the call's labels. */
export function routingOf(call: Call, labels: Checked["labels"]): Routing {
  const upstreams = check.optional("upstreams", call.upstreams, checkNames);
  const failed = check.optional("avoid", call.avoid, checkNames);
  const avoid = failed?.length ? failed : undefined;
  const affinity = check.optional("affinity", call.affinity, checkAffinity) || undefined;
  if (!upstreams) {
    if (!avoid && !affinity) return {};
    throw invalid(avoid ? "avoid" : "affinity", "needs upstreams; list those that the call can reach");
  }
  if (upstreams.length === 0) throw invalid("upstreams", "is empty; list at least one, or leave the field out");
  if (own(labels, PROVIDER)) {
    throw invalid("labels", "must not have provider together with upstreams; list only that upstream to pin the call");
  }
  if (Object.values(labels ?? {}).filter(Boolean).length >= LABELS_MAX) {
    throw invalid("labels", `must be at most ${LABELS_MAX - 1} with upstreams, since the chosen one becomes a label`);
  }
  return { upstreams, avoid, affinity };
}

function checkNames(field: string, value: unknown): string[] {
  if (!Array.isArray(value)) throw invalid(field, `must be an array of names, not ${check.shown(value)}`);
  const names = new Set(Array.from(value as unknown[], (it, at) => check.name(`${field}[${at}]`, it)));
  if (names.size > UPSTREAMS_MAX) throw invalid(field, `may have at most ${UPSTREAMS_MAX} names, not ${names.size}`);
  return [...names];
}

function checkAffinity(field: string, value: unknown): string {
  if (typeof value !== "string") {
    throw invalid(field, `must be text, such as the id of a conversation, not ${check.shown(value)}`);
  }
  // A slice of a prompt may end in half of a character, which a node would refuse.
  const text = value.replace(/\p{Cs}/gu, "\ufffd");
  return byteLength(text) > AFFINITY_BYTES_MAX ? hashOf(text).toString(16) : text;
}

/** FNV-1a of 64 bits, with which nodes hash an affinity. It is computed in halves, since a `bigint` is slow. */
export function hashOf(text: string): bigint {
  let [high, low] = [0xcbf29ce4, 0x84222325];
  for (const byte of utf8(text)) {
    low = (low ^ byte) >>> 0;
    // The prime is 2^40 + 0x1b3.
    const product = low * 0x1b3;
    high = (Math.imul(high, 0x1b3) + (low << 8) + Math.floor(product / 2 ** 32)) >>> 0;
    low = product >>> 0;
  }
  return (BigInt(high) << 32n) | BigInt(low);
}

/** The call as the limits see it at an upstream: it has that as a label, and is not routed any more. */
export function pinned(call: Named, upstream: string): Named {
  const labels = Object.fromEntries(Object.entries(call.labels ?? {}).filter(([, value]) => value !== ""));
  const unrouted = { upstreams: undefined, avoid: undefined, affinity: undefined };
  return { ...call, ...unrouted, labels: { ...labels, [PROVIDER]: upstream } };
}

/** True if a call that went to this upstream may find another. If it has come back to an avoided one, none can serve it. */
export function hasOther({ upstreams = [], avoid = [] }: Routing, upstream: string | undefined): boolean {
  const untried = new Set(upstreams.filter((it) => !avoid.includes(it)));
  return untried.size > 1 && untried.has(upstream ?? "");
}

export function cannotRoute(): InvalidError {
  const remedy = "upgrade all nodes and run `weir ctl upgrade`, or give the label provider instead";
  return invalid("upstreams", `need a cluster at feature level 5; ${remedy}`);
}

/**
 * The reply to a routed ask, with one error for all the ways in which a cluster says that it is too old. One of them has
 * the status 501, and would pass for silence and let the call out ungated.
 */
export function routedReply(reply: Reply): Reply {
  const isTooOld =
    reply.kind === "silence"
      ? reply.reason === "rules_too_old"
      : reply.kind === "problem" && (reply.error.reason === "rules_too_old" || namesUnknownField(reply.error));
  return isTooOld ? { kind: "problem", body: {}, error: cannotRoute() } : reply;
}
