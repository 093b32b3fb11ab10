/**
 * How long a request may wait. By default half of its timeout is left for the provider's answer, which would otherwise
 * be paid for and abandoned.
 */

import type { Context } from "../context.js";
import { DURATION_MAX_MS, SAME_AGE_MS, SIGNED_WAIT_MAX_MS, WAIT_SHARE } from "../limits.js";
import { now } from "../util/time.js";
import type { Seen } from "./request.js";

/** The timeout that the SDKs of OpenAI, Anthropic and Google may tell, in whole seconds. */
function toldMs({ headers }: Seen): number {
  const told = ["x-stainless-timeout", "x-server-timeout"].map((it) => Number(headers.get(it)));
  return 1000 * Math.min(...told.filter((it) => it > 0));
}

/**
 * The timeout of one gated `fetch`. A signal does not tell when it will abort, and OpenAI's SDK gives nothing else for
 * the timeout of its client. So that is inferred when two requests are aborted at the same age, unless others last far longer.
 */
export class Timeouts {
  readonly #context: Context;
  readonly #target: string;
  #inferredMs = Infinity;
  /** The greatest age that a request has reached. */
  #oldestMs = 0;
  #aborted: { readonly began: number; readonly ageMs: number } | undefined;

  constructor(context: Context, target: string) {
    [this.#context, this.#target] = [context, target];
  }

  /** The longest wait of a request by what is known now, or `Infinity`. `givenMs` is the option `deadlineMs`. */
  waitMs(request: Seen, givenMs: number | undefined): number {
    const told = toldMs(request);
    const timeoutMs = request.signal && told === Infinity ? this.#inferredMs : told;
    const isSigned = request.headers.get("authorization")?.startsWith("AWS4-");
    const ms = Math.min(givenMs ?? timeoutMs * WAIT_SHARE, told, isSigned ? SIGNED_WAIT_MAX_MS : Infinity);
    return ms === Infinity ? ms : Math.min(ms, DURATION_MAX_MS);
  }

  /** Notes that a request has got its response, or has failed. */
  ended(request: Seen, began: number): void {
    if (!request.signal || toldMs(request) < Infinity) return;
    const [ageMs, last] = [now() - began, this.#aborted];
    this.#oldestMs = Math.max(this.#oldestMs, ageMs);
    if (!request.signal.aborted) {
      if (ageMs > this.#inferredMs + SAME_AGE_MS) this.#inferredMs = Infinity;
      return;
    }
    // Requests that began together may have been aborted together, by their user.
    if (last && Math.abs(last.began - began) <= 2 * SAME_AGE_MS) return;
    this.#aborted = { began, ageMs };
    const isSameAge = last && Math.abs(last.ageMs - ageMs) <= SAME_AGE_MS;
    // The timers of a busy process fire late, so a request may seem somewhat older than its timeout.
    if (!isSameAge || 2 * ageMs < this.#oldestMs || ageMs >= this.#inferredMs) return;
    this.#inferredMs = ageMs;
    const found = `requests to ${JSON.stringify(this.#target)} time out after ${Math.round(ageMs)} ms`;
    this.#context.warn("timeout", `${found}, so they now wait for half of that at most; deadlineMs sets another bound`);
  }
}
