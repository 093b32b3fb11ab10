/**
 * The gated `fetch`. `request` turns a request into a call, which queues here, or waits in the `Slot` of an engine's
 * task. `wait` says for how long, and `write` checks the grant once more at the socket. `body` releases the grant when the
 * response ends. A call that Weir does not admit gets a `refusal`. The `fetch` for a grant only sends and releases.
 */

import { isUnanswered, unsentOf } from "../call/failure.js";
import type { Grant } from "../call/grant.js";
import type { Call } from "../call/index.js";
import type { Weir } from "../client.js";
import type { Context } from "../context.js";
import { RejectedError, WeirError } from "../errors.js";
import * as limits from "../limits.js";
import { estimate } from "../provider/index.js";
import { MISSING } from "../provider/response.js";
import { abortable, jittered, now, sleep } from "../util/time.js";
import { Body, type Reading } from "./body.js";
import { refusal } from "./refusal.js";
import { callOf, checkOptions, seen, urlOf, type FetchOptions, type Seen } from "./request.js";
import { Timeouts } from "./wait.js";
import { checked, wasStopped } from "./write.js";

export type { FetchFields, FetchOptions, SeenRequest } from "./request.js";

/** How a gated `fetch` finds the task that it runs in. Engines fill this in, since that takes a module of Node. */
export interface Slot {
  /** As `Weir.admit`, but throws an error with the reason `deferred` if the task is to sleep instead. */
  admit(weir: Weir, call: Call, signal: AbortSignal | undefined): Promise<Grant>;
  /** Notes that the provider did not serve the last call. True if the task sleeps out the pause. */
  sleepsAfterThrottle(pauseMs: number): boolean;
}

export const slots: { current: () => Slot | undefined } = { current: () => undefined };

/** No provider is behind other schemes. SDKs fetch `data:,` before their first upload. */
const isHttp = ({ protocol }: URL): boolean => protocol === "http:" || protocol === "https:";

/** Sends the one request of a call that has been admitted. */
export function grantedFetch(context: Context, grant: Grant, inner: typeof fetch): typeof fetch {
  return async (input, init) => {
    const url = urlOf(input);
    if (!isHttp(url)) return inner(input, init);
    grant.beginRequest();
    const request = await seen(url, input, init, inner).catch((error: unknown) => {
      grant.notSent();
      throw error;
    });
    const { answers } = estimate(url.host, url.pathname + url.search, request.form ?? request.body, request.method);
    const body = await sent(grant, { request, answers, context });
    if (body.status >= 400) await abortable(body.readError(), request.signal);
    return body.response(body.status >= 400);
  };
}

export function gatedFetch(weir: Weir, given: FetchOptions): typeof fetch {
  const options = checkOptions(given);
  const inner = options.fetch ?? fetch;
  const timeouts = new Timeouts(weir.parts.context, options.target);
  return async (input, init) => {
    const began = now();
    const url = urlOf(input);
    if (!isHttp(url)) return inner(input, init);
    const request = await seen(url, input, init, inner);
    let isEstimated = false;
    try {
      const found = callOf(request, options);
      isEstimated = found.isEstimated;
      const [{ call }, reading] = [found, { request, answers: found.answers, context: weir.parts.context }];
      const deadlineAt = (): number => began + timeouts.waitMs(request, call.deadlineMs);
      const response = exchange(weir, call, reading, deadlineAt);
      return await (call.deadlineMs === undefined ? response.finally(() => timeouts.ended(request, began)) : response);
    } catch (error) {
      if (error instanceof WeirError && error !== request.signal?.reason)
        return refusal(options.target, error, isEstimated);
      throw error;
    }
  };
}

async function exchange(weir: Weir, call: Call, reading: Reading, deadlineAt: () => number): Promise<Response> {
  const { request } = reading;
  const [{ signal }, slot] = [request, slots.current()];
  const leftMs = (): number | undefined => (deadlineAt() < Infinity ? Math.max(deadlineAt() - now(), 0) : undefined);
  let throttled: Body | undefined;
  for (let resends = 0; ; resends++) {
    let body: Body;
    try {
      body = await sentInTime(await admitted(weir, call, request, leftMs), reading);
    } catch (error) {
      if (throttled && error instanceof WeirError) return throttled.response(true);
      throw error;
    }
    if (body.status < 400) return body.response(false);
    const { verdict, retryInMs, isWhole } = await abortable(body.readError(), signal);
    if (verdict === "exhausted" || verdict === "too_large") return body.response(true);
    // An SDK may know how to send its upload again.
    if (verdict !== "throttled" || !request.isRepeatable || !isWhole) return body.response(false);
    // The queue alone would not do: in an outage, or on one worker's word, the cluster holds nothing.
    const pauseMs = retryInMs || jittered(limits.RESEND_PAUSE_MS * 2 ** resends);
    if (
      resends >= limits.RESENDS_MAX ||
      slot?.sleepsAfterThrottle(pauseMs) ||
      pauseMs >= (leftMs() ?? limits.RESEND_PAUSE_MAX_MS)
    )
      return body.response(true);
    throttled = body;
    await sleep(pauseMs, signal);
  }
}

/** Asks again while only the reservations of running calls are in the way, since most end for far less. */
async function admitted(weir: Weir, call: Call, { signal }: Seen, leftMs: () => number | undefined): Promise<Grant> {
  const [slot, began] = [slots.current(), now()];
  for (let refused: RejectedError | undefined; ;) {
    const timed = { ...call, deadlineMs: leftMs() };
    try {
      const grant = await (slot ? slot.admit(weir, timed, signal) : weir.admit(timed, { signal }));
      // The timeout may have been found out while the call waited.
      if (slot || timed.deadlineMs !== undefined || leftMs() !== 0) return grant;
      grant.notSent();
      throw new RejectedError("deadline", "too little of its timeout is left", { field: "deadlineMs" });
    } catch (error) {
      if (!(error instanceof RejectedError)) throw error;
      // An earlier refusal names the limit, and the client's own for the deadline does not.
      if (error.spent !== false) throw error.field === "deadlineMs" ? (refused ?? error) : error;
      refused = error;
      const pauseMs = Math.max(
        jittered(Math.min(error.retryInMs ?? Infinity, limits.RESERVED_PAUSE_MAX_MS)),
        limits.RESERVED_PAUSE_MIN_MS,
      );
      if (pauseMs >= (leftMs() ?? began + limits.RESEND_PAUSE_MAX_MS - now())) throw error;
      await sleep(pauseMs, signal);
    }
  }
}

/** Renews a grant that is late at the write. Throws as `Weir.admit` does if that fails. */
async function sentInTime(grant: Grant, reading: Reading): Promise<Body> {
  const { request, context } = reading;
  // A stream cannot be sent again.
  for (let lates = 0; request.isRepeatable && lates < limits.LATE_IN_A_ROW_MAX; lates++) {
    try {
      return await sent(grant, reading, () => checked(request.url, () => grant.mayWrite(), request.send));
    } catch (error) {
      if (!wasStopped(error)) throw error;
      await grant.renew({ signal: request.signal });
    }
  }
  if (request.isRepeatable) {
    // Each stop costs the connection, so this call would never get out.
    const fault = `connecting to ${request.url.host} outlasts every reply window, so a call is sent late`;
    context.warn("connect", `${fault}; the cap holds only if the policy's send_spread covers that`);
  }
  return sent(grant, reading);
}

async function sent(grant: Grant, reading: Reading, send = reading.request.send): Promise<Body> {
  const { request } = reading;
  if (request.signal?.aborted) grant.notSent();
  request.signal?.throwIfAborted();
  const sentAt = now();
  try {
    return new Body(await send(), grant, reading, sentAt);
  } catch (error) {
    if (wasStopped(error)) throw error;
    const unsent = unsentOf(error);
    if (!unsent && request.signal?.aborted && !isUnanswered(request.signal.reason)) grant.leave();
    else void grant.end(unsent ?? { response: MISSING });
    throw error;
  }
}
