/** The text with which any process can release a call: the cluster's grant, or all that the report of an ungated call needs. */

import { invalid } from "../errors.js";
import { shown } from "../util/check.js";
import { decoded, encoded, listOf, numberOf, textOf } from "../util/index.js";
import { checked, type Call, type Named } from "./index.js";

export interface UngatedCall {
  readonly call: Named;
  readonly attempt: string;
  /** In milliseconds since 1970. */
  readonly sentAt: number;
}

const PREFIX = "js1u.";
/** Some 36 names of 128 bytes in which every byte is escaped, in base64. A node's grants are shorter. */
const CHARS_MAX = 16_384;

export function handleText({ call, attempt, sentAt }: UngatedCall): string {
  return PREFIX + encoded([{ ...call, deadlineMs: undefined }, attempt, sentAt]);
}

/** Returns the cluster's grant as it is, since only nodes can read it. */
export function readHandle(field: string, text: unknown): UngatedCall | string {
  const wrong = (): Error => invalid(field, `must be the handle of a grant, not ${shown(text)}`);
  if (typeof text !== "string" || text.length > CHARS_MAX || !/^[!-~]+$/.test(text)) throw wrong();
  if (!text.startsWith(PREFIX)) return text;
  const [given, givenAttempt, givenTime] = listOf(decoded(text.slice(PREFIX.length)));
  const [attempt, sentAt] = [textOf(givenAttempt), numberOf(givenTime)];
  if (attempt === undefined || sentAt === undefined) throw wrong();
  const call = checked(given as Call);
  if (call.id === undefined) throw wrong();
  return { call: { ...call, id: call.id }, attempt, sentAt };
}
