/** The client that programs use. */

import { Attempt, type Terms } from "./call/attempt.js";
import { endingOfError } from "./call/failure.js";
import { Grant } from "./call/grant.js";
import { readHandle } from "./call/handle.js";
import { checked, checkLabels, type Call, type Deferred } from "./call/index.js";
import { Parts } from "./call/parts.js";
import { endingOf, release, warnOfUnused, type Released, type Result } from "./call/release.js";
import { Running } from "./call/running.js";
import { readTicket } from "./call/ticket.js";
import type { Stats } from "./context.js";
import { ClosedError, invalid, WeirError } from "./errors.js";
import { gatedFetch, grantedFetch, type FetchOptions } from "./fetch/index.js";
import { CORRECTS_FOR_MS, DURATION_MAX_MS, FLUSH_MS, RETRY_MAX_MS, TIMER_MAX_MS, UNGATED_AFTER_MS } from "./limits.js";
import { settingsOf, type Options } from "./options.js";
import { quotaOf, type Quota } from "./quota.js";
import * as check from "./util/check.js";
import type { Json } from "./util/index.js";
import { onAbort } from "./util/time.js";

export interface AdmitOptions {
  /** Ends the wait with the signal's reason, and gives up the call's place. It has no effect on a call that runs. */
  readonly signal?: AbortSignal | undefined;
  /** Continues a call that was deferred. */
  readonly ticket?: string | undefined;
}

export interface TryOptions extends AdmitOptions {
  /** Waits for up to this long, if the call is expected to start by then. Default: 0. */
  readonly waitMs?: number | undefined;
}

/** A client of one cluster. A process needs only one, for any number of concurrent calls. */
export class Weir implements AsyncDisposable {
  /** @internal */
  readonly parts: Parts;
  readonly #waiting = new Set<AbortController>();
  #isClosed = false;

  /**
   * Connects to nothing yet.
   *
   * @throws InvalidError if an option is unknown or wrong.
   */
  constructor(options: Options = {}) {
    this.parts = new Parts(settingsOf(options));
  }

  /** Waits until the call is admitted, runs `send`, and releases the grant however that ends. Throws as `admit` does. */
  async run<T>(call: Call, send: (grant: Grant) => T | PromiseLike<T>, options: AdmitOptions = {}): Promise<T> {
    check.callable("the second argument of run", send);
    const grant = await this.admit(call, options);
    try {
      const result = await send(grant);
      void grant.end({});
      return result;
    } catch (error) {
      void grant.end(endingOfError(error, grant.upstream !== undefined));
      throw error;
    }
  }

  /**
   * Waits until the call may be sent. Release the grant afterwards, best by `await using`.
   *
   * @throws RejectedError, InvalidError, TargetUnknownError, DeniedError, UnavailableError or ClosedError.
   */
  async admit(call: Call, options: AdmitOptions = {}): Promise<Grant> {
    check.fields("the options of admit", options, ["signal", "ticket"]);
    // A wait without end is never deferred.
    return (await this.ask(call, options, Infinity)) as Grant;
  }

  /** Asks once. A call that is deferred keeps its place, so return with its ticket or cancel it. Throws as `admit` does. */
  async tryAdmit(call: Call, options: TryOptions = {}): Promise<Grant | Deferred> {
    check.fields("the options of tryAdmit", options, ["signal", "ticket", "waitMs"]);
    return this.ask(call, options, check.optional("waitMs", options.waitMs, check.range(0, DURATION_MAX_MS)) ?? 0);
  }

  /**
   * Gives up the place of a deferred call. False if it had none, or has been continued since.
   *
   * @throws UnavailableError if no node answers for ten seconds. The place then expires by itself.
   */
  async cancel(ticket: string): Promise<boolean> {
    const { target, tenant, id, asked } = readTicket("ticket", ticket);
    const { outbox, unanswered } = this.parts;
    const cancels = asked.map(async (it) => {
      unanswered.delete(it.attempt);
      const request = { path: "/v1/cancel", body: { target, tenant, id, ...it } };
      const answer = await outbox.track(outbox.deliver(request));
      if (answer instanceof WeirError) throw answer;
      return answer.status === "place_dropped" || answer.status === "grant_refunded";
    });
    return (await Promise.all(cancels)).includes(true);
  }

  /**
   * Releases a call by the `handle` of its grant, in any process. For 48 hours, this corrects the estimate of a call that
   * has started background work or has expired. An ungated call is reported, which `flush` waits for.
   *
   * @throws InvalidError if the handle or the result is malformed, and UnavailableError if no node answers for ten
   *   seconds. It is safe to try again.
   */
  async release(handle: string, result: Result = {}): Promise<Released> {
    const [held, ending] = [readHandle("handle", handle), endingOf(result)];
    const { outbox, outages, context, nodes } = this.parts;
    const isUngated = typeof held !== "string";
    if (isUngated && Date.now() - held.sentAt >= CORRECTS_FOR_MS - RETRY_MAX_MS) {
      context.warn("too late", "a release has changed nothing, because its call is 48 hours old");
      return { status: "expired" };
    }
    // For an ungated call it asks again, since the cluster may have been upgraded.
    if (isUngated ? !nodes.level.isAtLeast5 : ending.response && !nodes.level.isKnown) {
      // A grant does not show its target. Any name will do, since the level is that of the whole cluster.
      const unanswered = await outbox.track(outbox.learnLevel(isUngated ? held.call.target : "default"));
      if (unanswered) throw unanswered;
    }
    // An older cluster takes one report of a call, and would charge this one as another call.
    if (isUngated && nodes.level.isKnown && !nodes.level.isAtLeast5) return { status: "already" };
    warnOfUnused(this.parts, result);
    if (isUngated) {
      outages.reports.correct(held, ending);
      return { status: "ungated" };
    }
    const released = await outbox.track(release(this.parts, { grant: held }, ending));
    if (released.error) throw released.error;
    if (released.status === "expired" || released.status === "unknown") {
      context.warn("too late", `a release has changed nothing, because its grant is ${released.status}`);
    }
    return released;
  }

  /**
   * What a tenant has used and has left of each limit.
   * `labels` select a member's accounts, as `{ user: "ann" }` does. Limits that count only other values are left out.
   *
   * @throws UnavailableError if no node answers for three seconds, in every mode.
   */
  async quota(
    target: string,
    tenant = "default",
    options: { readonly signal?: AbortSignal | undefined; readonly labels?: Call["labels"] } = {},
  ): Promise<Quota> {
    const given = check.fields("the options", options, ["signal", "labels"]);
    const signal = check.optional("signal", given.signal, check.signal);
    const labels = Object.entries(check.optional("labels", given.labels, checkLabels) ?? {});
    const query: [string, string][] = [
      ["target", check.name("target", target)],
      ["tenant", check.name("tenant", tenant)],
      ...labels.map(([name, value]): [string, string] => [`labels[${name}]`, value]),
    ];
    const path = `/v1/quota?${query.map((pair) => pair.map(encodeURIComponent).join("=")).join("&")}`;
    const isAnswer = (body: Json): boolean => "policy_version" in body;
    const answer = await this.parts.outbox.deliver({ path, isAnswer, signal }, { forMs: UNGATED_AFTER_MS });
    if (answer instanceof WeirError) throw answer;
    return quotaOf(answer);
  }

  /** A `fetch` whose requests are all gated, for an SDK: `new OpenAI({ fetch: weir.fetch({ target: "llm" }) })`. */
  fetch(options: FetchOptions): typeof fetch {
    return gatedFetch(this, options);
  }

  /**
   * A `fetch` that sends the grant's one request with `inner`. It releases the grant as a gated `fetch` does: with a failed
   * connection, or with what the response says when its body ends. So `failover` knows how the call has ended, at any URL.
   * Read the body before `run` or the grant's block ends, or the estimate stays.
   *
   * It repeats nothing. A second request, or one after the release, rejects with `InvalidError`, so turn off an SDK's retries.
   *
   * @throws InvalidError if an argument is of the wrong kind.
   */
  fetchFor(grant: Grant, inner: typeof fetch = fetch): typeof fetch {
    if (!(grant instanceof Grant)) throw invalid("grant", `must be a Grant, not ${check.shown(grant)}`);
    check.callable("the second argument of fetchFor", inner);
    return grantedFetch(this.parts.context, grant, inner);
  }

  /** A copy of the counters. */
  stats(): Stats {
    return Object.assign({}, this.parts.context.stats);
  }

  /**
   * Waits for pending releases, cancels and reports. False if some were not delivered in time. It does not wait for a
   * release that has been tried for ten seconds, while its target still does not answer.
   */
  async flush(timeoutMs: number = FLUSH_MS): Promise<boolean> {
    check.range(0, TIMER_MAX_MS)("timeoutMs", timeoutMs);
    const { outbox, kept, outages, context } = this.parts;
    const dropped = (): number => context.stats.releasesDropped + context.stats.reportsDropped;
    const before = dropped();
    outages.reports.sendAll(timeoutMs);
    void outbox.track(kept.flush((target) => outages.heardAt(target)));
    return (await outbox.flush(timeoutMs)) && kept.isEmpty && !outages.reports.hasEnded() && dropped() === before;
  }

  /**
   * Ends all waits with a `ClosedError`, refuses new calls, and flushes. What is not delivered in time is given up.
   * Calls that run can still be released.
   */
  async close(timeoutMs: number = FLUSH_MS): Promise<boolean> {
    check.range(0, TIMER_MAX_MS)("timeoutMs", timeoutMs);
    this.#isClosed = true;
    for (const waiting of this.#waiting) waiting.abort(new ClosedError());
    // The calls that were woken hand in their cancels first.
    await new Promise((resolve) => setTimeout(resolve));
    const isDelivered = await this.flush(timeoutMs);
    this.parts.context.stop();
    this.parts.outages.stop();
    this.parts.kept.stop();
    this.parts.nodes.stop();
    if (!isDelivered) {
      this.parts.outbox.stop();
      this.parts.context.warn("close", "the client was closed before all releases and reports were delivered");
    }
    return isDelivered;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /** @internal */
  async ask(call: Call, options: AdmitOptions, waitMs: number, mayHavePlace = false): Promise<Grant | Deferred> {
    const signal = check.optional("signal", options.signal, check.signal);
    const ticket = check.optional("ticket", options.ticket, readTicket);
    const attempt = new Attempt(this.parts, checked(call), ticket, mayHavePlace);
    for (const [name, units] of Object.entries(call.cost)) {
      if (typeof units !== "number") this.parts.context.warnOnce(`cost.${name} is ${String(units)}, so it counts as 0`);
    }
    const answer = await this.#wait(attempt, waitMs, signal);
    if ("ticket" in answer) return answer;
    const askAgain = (again?: AbortSignal): Promise<Terms> => this.#wait(attempt, Infinity, again) as Promise<Terms>;
    return new Grant(new Running(this.parts, attempt, answer), askAgain);
  }

  async #wait(attempt: Attempt, waitMs: number, signal: AbortSignal | undefined): Promise<Terms | Deferred> {
    if (this.#isClosed) throw new ClosedError();
    const controller = new AbortController();
    const stopListening = onAbort(signal, () => controller.abort(signal?.reason));
    this.#waiting.add(controller);
    try {
      return await attempt.run(waitMs, controller.signal);
    } finally {
      this.#waiting.delete(controller);
      stopListening();
    }
  }
}
