/** The client's own tickets. Unlike a node's, they can be made and read in an outage. */

import { invalid } from "../errors.js";
import { shown } from "../util/check.js";
import { decoded, encoded, listOf, numberOf } from "../util/index.js";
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
