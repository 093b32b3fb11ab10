/** The client's own tickets and handles, with which any process takes a call up. Unlike a node's, they serve in an outage. */

import { invalid } from "../errors.js";
import { shown } from "../util/check.js";
import { decoded, encoded, listOf, numberOf, textOf } from "../util/index.js";
import { checked, type Call, type Named } from "./index.js";
import type { Asked } from "./trail.js";

export interface Ticket {
  readonly target: string;
  readonly tenant: string;
  readonly id: string;
  /** The attempts that may have the place, which a cancel must name. There are at most two. */
  readonly asked: readonly Asked[];
  /** Until when a limit of our own holds the call, in milliseconds since 1970; or 0. */
  readonly heldUntil: number;
}

const PREFIX = "js1.";
/** Three names of 128 bytes in which every byte is escaped, and the rest, in base64. */
const CHARS_MAX = 1400;

export function ticketText({ target, tenant, id, asked, heldUntil }: Ticket): string {
  const pairs = asked.map((it) => [it.attempt, it.sequence]);
  return PREFIX + encoded([target, tenant, id, pairs, Math.ceil(heldUntil)]);
}

export function readTicket(field: string, text: unknown): Ticket {
  const isOurs = typeof text === "string" && text.startsWith(PREFIX) && text.length <= CHARS_MAX;
  const [target, tenant, id, pairs, heldUntil] = isOurs ? listOf(decoded(text.slice(PREFIX.length))) : [];
  const asked = listOf(pairs).map(askedOf);
  if (isName(target) && isName(tenant) && isName(id) && asked.length <= 2 && asked.every((it) => it !== undefined)) {
    return { target, tenant, id, asked, heldUntil: numberOf(heldUntil) ?? 0 };
  }
  throw invalid(field, `must be the ticket of a deferral by this package, not ${shown(text)}`);
}

const isName = (it: unknown): it is string => typeof it === "string" && it !== "";

function askedOf(pair: unknown): Asked | undefined {
  const [attempt, sequence] = listOf(pair);
  return isName(attempt) && typeof sequence === "number" ? { attempt, sequence } : undefined;
}

/** The handle of an ungated call has all that its report needs. That of any other call is the cluster's grant. */
export interface UngatedCall {
  readonly call: Named;
  readonly attempt: string;
  /** In milliseconds since 1970. */
  readonly sentAt: number;
}

const HANDLE_PREFIX = "js1u.";
/** Some 36 names of 128 bytes in which every byte is escaped, in base64. A node's grants are shorter. */
const HANDLE_CHARS_MAX = 16_384;

export function handleText({ call, attempt, sentAt }: UngatedCall): string {
  return HANDLE_PREFIX + encoded([{ ...call, deadlineMs: undefined }, attempt, sentAt]);
}

/** Returns the cluster's grant as it is, since only nodes can read it. */
export function readHandle(field: string, text: unknown): UngatedCall | string {
  const wrong = (): Error => invalid(field, `must be the handle of a grant, not ${shown(text)}`);
  if (typeof text !== "string" || text.length > HANDLE_CHARS_MAX || !/^[!-~]+$/.test(text)) throw wrong();
  if (!text.startsWith(HANDLE_PREFIX)) return text;
  const [given, givenAttempt, givenTime] = listOf(decoded(text.slice(HANDLE_PREFIX.length)));
  const [attempt, sentAt] = [textOf(givenAttempt), numberOf(givenTime)];
  if (attempt === undefined || sentAt === undefined) throw wrong();
  const call = checked(given as Call);
  if (call.id === undefined) throw wrong();
  return { call: { ...call, id: call.id }, attempt, sentAt };
}
