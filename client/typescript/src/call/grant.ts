/** The permission to send one call. */

/// <reference lib="esnext.disposable" preserve="true" />

import { invalid } from "../errors.js";
import { SENDS_MAX } from "../limits.js";
import type { Remaining } from "../quota.js";
import * as check from "../util/check.js";
import type { Terms } from "./attempt.js";
import { blamesUpstream, mayGoOn } from "./failure.js";
import { handleText } from "./handle.js";
import type { Call, Units } from "./index.js";
import type { Ending, Released, Result } from "./release.js";
import { hasOther } from "./routing.js";
import type { Running } from "./running.js";

// Some edge runtimes have none.
const forgotten =
  typeof FinalizationRegistry === "undefined" ? undefined : new FinalizationRegistry((it: Running) => it.abandon());

/** Send the call at once, and release the grant afterwards. Until then, the client keeps it alive. */
export class Grant implements AsyncDisposable {
  readonly admitted = true;
  readonly #running: Running;
  readonly #askAgain: (signal: AbortSignal | undefined) => Promise<Terms>;
  #isRenewing = false;
  #isSent = false;

  /** @internal */
  constructor(running: Running, askAgain: (signal: AbortSignal | undefined) => Promise<Terms>) {
    [this.#running, this.#askAgain] = [running, askAgain];
    forgotten?.register(this, running, this);
  }

  /** The call's id. */
  get id(): string {
    return this.#running.attempt.call.id;
  }

  /** Text with which any process can release the call by `Weir.release`, as when its batch has ended. */
  get handle(): string {
    const { terms } = this.#running;
    return "grant" in terms ? terms.grant : handleText(terms);
  }

  /** Where to send a call that has `upstreams`, also in an outage. `renew` may change it. Other calls have none. */
  get upstream(): string | undefined {
    return this.#running.terms.upstream;
  }

  /** @internal */
  get failedUpstream(): string | undefined {
    const { ending } = this.#running;
    return ending && blamesUpstream(ending) ? this.upstream : undefined;
  }

  /** @internal True once the call has ended without being served. */
  get hasFailed(): boolean {
    const { outcome = "ok", response } = this.#running.ending ?? {};
    return outcome !== "ok" || (response !== undefined && (response.status === 0 || response.status >= 400));
  }

  /** The units that were charged. */
  get charged(): Units {
    return { ...this.#running.terms.charged };
  }

  /** True if there is an outage, and nothing has decided this call. */
  get ungated(): boolean {
    return !("grant" in this.#running.terms);
  }

  /** The limit with `enforce = false` that would have held the call. */
  get wouldHold(): string | undefined {
    return "grant" in this.#running.terms ? this.#running.terms.wouldHold : undefined;
  }

  /**
   * What is left after this call's charge, in the four fullest of its limits with `each`, fullest first. It is empty for
   * an ungated call, and if the cluster is too old to tell.
   */
  get remaining(): readonly Remaining[] {
    return "grant" in this.#running.terms ? this.#running.terms.remaining : [];
  }

  /**
   * For code that has waited since it got the grant, and has not sent the call. Returns when the call may be sent: at
   * once if the grant is still good, or else with a new one in its place. Throws as `Weir.admit` does, which ends the grant.
   */
  async renew(options: { readonly signal?: AbortSignal | undefined } = {}): Promise<void> {
    const signal = check.optional("signal", check.fields("the options", options, ["signal"]).signal, check.signal);
    const running = this.#running;
    if (running.released) throw invalid("grant", "is released; ask for a new one");
    if (this.#isRenewing) throw invalid("grant", "is being renewed already; wait for that");
    if (running.isCurrent()) return;
    running.stopTimers();
    this.#isRenewing = true;
    try {
      if (running.begin(await this.#askAgain(signal))) return;
      throw invalid("grant", "was released while it was being renewed; ask for a new one");
    } catch (error) {
      void this.end({ outcome: "not_sent" });
      throw error;
    } finally {
      this.#isRenewing = false;
    }
  }

  /**
   * Says how the call ended. Only the first release counts. You need not wait for the promise, which never rejects.
   *
   * @throws InvalidError at once, if the result is malformed.
   */
  release(result: Result = {}): Promise<Released> {
    const released = this.#running.release(result);
    forgotten?.unregister(this);
    return released;
  }

  /** Releases the grant of a call that was served, with the units that it used. */
  settle(actual?: Units): void {
    void this.release({ actual });
  }

  /** Releases the grant of a call that was certainly not sent, which refunds it. */
  notSent(): void {
    void this.end({ outcome: "not_sent" });
  }

  /** As `notSent`, for a call that could not connect. The circuit breaker of its upstream counts that. */
  connectionFailed(): void {
    void this.end({ outcome: "not_sent", connectionFailed: true });
  }

  /**
   * For the released grant of a routed call: the call to ask for at once, which also avoids this upstream. There is none
   * unless the connection has failed, or the upstream has answered with 401 to 404, 408, 429, 5xx, or an error about its
   * billing, key, account, load or model. So there is none after a timeout, a 504 or a 524, since the upstream may still
   * serve and bill the call. Nor is there if no other upstream is left, the call would avoid three, or its deadline has
   * passed. The new call has what is left of that. An error in a stream counts like its status, unless `Weir.fetchFor`
   * has seen output before it. Once `release` has resolved, so does any other error that the cluster blames on the upstream.
   */
  failover(call: Call): Call | undefined {
    const { upstream } = this;
    const { ending = {}, failOver } = this.#running;
    const isRefused = failOver === true || (blamesUpstream(ending) && !mayGoOn(ending));
    if (upstream === undefined || !isRefused) return undefined;
    const avoid = [...new Set(call.avoid), upstream];
    if (!hasOther(call, upstream) || avoid.length >= SENDS_MAX) return undefined;
    // A deadline of zero only says that the call wants no place in the queue.
    if (!call.deadlineMs) return { ...call, avoid };
    const deadlineMs = Math.min(call.deadlineMs, this.#running.attempt.leftMs);
    return deadlineMs > 0 ? { ...call, avoid, deadlineMs } : undefined;
  }

  /** Releases the grant unless that was done, and does not wait for the cluster. */
  [Symbol.asyncDispose](): Promise<void> {
    void this.end({});
    return Promise.resolve();
  }

  /** @internal Throws unless the grant is open, and no request was sent under it. */
  beginRequest(): void {
    if (this.#isSent || this.#running.released) {
      const remedy = "give each request an activity, job or grant of its own, and give an SDK maxRetries: 0";
      throw invalid("grant", `permits one request, and is used or released; ${remedy}`);
    }
    this.#isSent = true;
  }

  /** @internal True if the request may be written now. Otherwise `renew` asks for a window that allows for the delay. */
  mayWrite(): boolean {
    const { terms, attempt } = this.#running;
    const isCurrent = this.#running.isCurrent();
    if ("grant" in terms) attempt.noteWrite(terms.lateMs(), isCurrent);
    return isCurrent;
  }

  /** @internal */
  leave(): void {
    this.#running.leave();
  }

  /** @internal */
  end(ending: Ending): Promise<Released> {
    forgotten?.unregister(this);
    return this.#running.end(ending);
  }
}
