/** One intention to send a call. However often it asks, and at whichever nodes, it is charged once. */

import { invalid, RejectedError, UnavailableError, type WeirError } from "../errors.js";
import * as limits from "../limits.js";
import type { Ungated } from "../outage/index.js";
import { isSame } from "../outage/target.js";
import { remainingOf, type Remaining } from "../quota.js";
import { backoff } from "../transport/index.js";
import type { AskTurn } from "../transport/pacer.js";
import { isMissed, type Reply } from "../transport/reply.js";
import { numberOf, objectOf, textOf, type Json } from "../util/index.js";
import { abortable, jittered, now, sleep, stopwatch } from "../util/time.js";
import type { Checked, Deferred, Named } from "./index.js";
import type { Parts } from "./parts.js";
import { cannotRoute, pinned, routedReply } from "./routing.js";
import { ticketText, type Ticket } from "./ticket.js";
import { Trail, type Asked } from "./trail.js";

/** A grant of the cluster. */
export interface Granted {
  readonly grant: string;
  readonly upstream: string | undefined;
  readonly charged: Readonly<Record<string, number>>;
  readonly sendWithinMs: number;
  readonly extendEveryMs: number | undefined;
  readonly confirmAfterMs: number | undefined;
  readonly wouldHold: string | undefined;
  readonly remaining: readonly Remaining[];
  /** How late the call would be if it were sent now. */
  readonly lateMs: () => number;
}

export type Terms = Granted | Ungated;

/** Why the call cannot go yet. */
export type Wait = Pick<Deferred, "cause" | "retryInMs"> & Partial<Pick<Deferred, "earliestInMs" | "place" | "limit">>;

const isGrant = (body: Json): boolean => typeof body.grant === "string" && typeof body.send_within_ms === "number";

export class Attempt {
  readonly call: Named;
  readonly #parts: Parts;
  readonly #deadlineAt: number;
  readonly #trail: Trail;
  #heldUntil: number;
  #lateGrant: string | undefined;
  /** The time of the ask that got the first grant since the last deferral. One that replaces it shows no new room. */
  #grantedAt: number | undefined;
  #windowMs = 0;
  /** True once the cluster has deferred the call. */
  #isPlaced = false;
  /** Counts since the cluster last deferred the call. */
  #inARow = { failures: 0, untrusted: 0, lates: 0, stales: 0 };

  /** `mayHavePlace`: an earlier attempt may have asked under the call's id. */
  constructor(parts: Parts, call: Checked, ticket: Ticket | undefined, mayHavePlace = false) {
    if (
      ticket &&
      (ticket.target !== call.target || ticket.tenant !== call.tenant || (call.id ?? ticket.id) !== ticket.id)
    ) {
      throw invalid("ticket", "belongs to a call with another target, tenant or id; pass the call that was deferred");
    }
    this.#parts = parts;
    this.call = { ...call, id: call.id ?? ticket?.id ?? crypto.randomUUID() };
    this.#deadlineAt = now() + (call.deadlineMs ?? Infinity);
    const latest = ticket?.asked.at(-1)?.attempt ?? "";
    this.#trail = new Trail(ticket?.asked ?? [], parts.unanswered.get(latest), mayHavePlace || ticket !== undefined);
    parts.unanswered.delete(latest);
    this.#heldUntil = ticket?.heldUntil ?? 0;
  }

  /** Asks until the call may be sent, or is not expected to start within `waitMs`. */
  async run(waitMs: number, signal: AbortSignal): Promise<Terms | Deferred> {
    const began = now();
    let pollMs = 0;
    try {
      for (let isFirst = true; ; isFirst = false) {
        signal.throwIfAborted();
        if (!isFirst && now() >= this.#deadlineAt) throw this.#deadlinePassed();
        const step = await this.#step(Math.min(pollMs, this.#deadlineAt - now()), began, waitMs, signal);
        if (!("cause" in step)) return step;
        const leftMs = began + waitMs - now();
        if (step.cause === "limit") {
          if (leftMs < 1 || (step.earliestInMs ?? step.retryInMs) > leftMs) return this.#deferred(step);
          // A node that answers long polls at once must not cause a hot loop.
          if (pollMs > 0) await sleep(Math.min(jittered(20), leftMs), signal);
          pollMs = Math.min(limits.POLL_MS, leftMs);
          continue;
        }
        const isSearching =
          (step.cause === "unanswered" && now() + step.retryInMs < began + limits.DECISION_MS) ||
          (step.cause === "late" && this.#inARow.lates < limits.LATE_IN_A_ROW_MAX);
        if (!isSearching && step.retryInMs >= leftMs) return this.#deferred(step);
        if (step.retryInMs > 0) await sleep(Math.min(step.retryInMs, this.#deadlineAt - now()), signal);
        // A short request shows soon whether the next node hangs.
        pollMs = 0;
      }
    } catch (error) {
      if (signal.aborted) this.giveUp();
      // A caller that can be deferred may return after the outage, so its place stays.
      else if (error instanceof UnavailableError && waitMs === Infinity) this.#cancel(this.#trail.own);
      throw error;
    }
  }

  /** What is left of the call's deadline. It is negative once that has passed. */
  get leftMs(): number {
    return this.#deadlineAt - now();
  }

  /** Notes how late the call was when its request was about to be written. */
  noteWrite(lateMs: number, isInTime: boolean): void {
    this.#parts.window.note(lateMs);
    if (isInTime) return;
    this.#parts.context.stats.late++;
    this.#windowMs = 2 * lateMs;
  }

  /** Frees the call's place, and refunds a grant that it was not told of. */
  giveUp(): void {
    this.#cancel(this.#trail.asked);
  }

  #cancel(attempts: readonly Asked[]): void {
    const [{ outbox }, { target, tenant, id }] = [this.#parts, this.call];
    if (outbox.isFull()) return;
    for (const asked of attempts) {
      const request = { path: "/v1/cancel", body: { target, tenant, id, ...asked } };
      void outbox.track(outbox.deliver(request, { isBackground: true, forMs: limits.CANCEL_FOR_MS }));
    }
  }

  async #step(pollMs: number, began: number, waitMs: number, signal: AbortSignal): Promise<Terms | Wait> {
    const { outages, pacer } = this.#parts;
    if (outages.isOut(this.call)) return this.#byMode();
    // A long poll follows an answer, and needs no turn. It would keep it for seconds.
    if (pollMs > 0) return this.#decide(pollMs, signal);
    if (this.#skipsPause()) return this.#decide(0, signal);
    // A deadline of zero only says that the call wants no place in the queue.
    const deadlineAt = this.call.deadlineMs === 0 ? began + limits.DECISION_MS : this.#deadlineAt;
    const until = Math.min(began + Math.max(waitMs, limits.DECISION_MS), deadlineAt);
    const isPausedTooLong = pacer.pauseMs > 0 && now() + pacer.pauseMs > began + waitMs;
    const turn = isPausedTooLong ? undefined : await pacer.turn(this.call.target, { until, signal });
    try {
      signal.throwIfAborted();
      if (outages.isOut(this.call)) return this.#byMode();
      if (turn) return await this.#decide(0, signal, turn);
      if (pacer.pauseMs > 0) return { cause: "overloaded", retryInMs: pacer.pauseMs };
      return { cause: "unanswered", retryInMs: backoff(1) };
    } finally {
      turn?.end();
    }
  }

  /** True if the call would risk its place by waiting for the end of the client's pause. */
  #skipsPause(): boolean {
    return this.#isPlaced && this.#parts.pacer.pauseMs > limits.PLACED_PAUSE_MAX_MS;
  }

  #byMode(): Ungated | Wait {
    return this.#parts.outages.decide(this.call, this.#trail, this.#heldUntil, this.#deadlineAt);
  }

  async #decide(pollMs: number, signal: AbortSignal, turn?: AskTurn): Promise<Terms | Wait> {
    const { outages, context, pacer } = this.#parts;
    const [askedAt, elapsed] = [now(), stopwatch()];
    const askedMs = Math.min(Math.max(this.#windowMs, this.#parts.window.ms), limits.WINDOW_MAX_MS);
    const received = await this.#ask(pollMs, askedMs, signal, turn);
    const reply = this.call.upstreams ? routedReply(received) : received;
    if (!isMissed(reply)) this.#heard(reply);
    const isUntrusted = reply.kind === "refusal" && reply.error.reason === "untrusted";
    // Calls that meet a wrong certificate fail after one round, and must not line up for that.
    turn?.end(isUntrusted ? undefined : reply);
    if (isMissed(reply)) {
      if (isUntrusted && ++this.#inARow.untrusted >= this.#parts.nodes.count) throw reply.error;
      // Nothing was wrong while a long poll lasted, nor does a stall of this process count.
      const silentMs = pollMs > 0 ? 0 : Math.min(now() - askedAt, context.settings.tryTimeoutMs);
      if (outages.missed(this.call, now() - silentMs, reply.error)) return this.#byMode();
      return { cause: "unanswered", retryInMs: backoff(++this.#inARow.failures) };
    }
    if (reply.kind === "busy") {
      context.warn("busy", `calls wait because of overload: ${reply.error.message}`);
      const pauseMs = this.#skipsPause() ? jittered(limits.PLACED_PAUSE_MAX_MS) : pacer.pauseMs;
      const retryInMs = Math.max(pauseMs, Math.min(backoff(++this.#inARow.failures), limits.BACKOFF_MAX_MS));
      return { cause: "overloaded", retryInMs };
    }
    this.#lateGrant = undefined;
    if (reply.kind === "problem") return this.#problem(reply.body, reply.error);
    return this.#granted(reply.body, askedAt, askedMs, elapsed);
  }

  /** Notes an answer, also one that comes too late to be used. */
  #heard(reply: Reply): void {
    this.#parts.outages.answered(this.call.target);
    if (reply.kind === "busy") this.#parts.pacer.pause(this.call.target, reply.retryInMs);
  }

  #ask(pollMs: number, windowMs: number, signal: AbortSignal, turn: AskTurn | undefined): Promise<Reply> {
    const { target, tenant, priority, cost, costMax, labels, id, deadlineMs, upstreams, avoid, affinity } = this.call;
    const waitMs = Math.max(Math.ceil(pollMs), 0);
    const body = {
      ...{ target, tenant, priority, cost, cost_max: costMax, labels, id, upstreams, avoid, affinity },
      ...this.#trail.next(),
      failover: true,
      wait_ms: waitMs || undefined,
      deadline_ms: deadlineMs === undefined ? undefined : Math.max(Math.floor(this.#deadlineAt - now()), 1),
      send_within_ms: Math.ceil(windowMs),
    };
    const onLate = this.#heard.bind(this);
    const interruption = turn && this.#parts.pacer.interruption(target);
    const request = { path: "/v1/admit", body, isAnswer: isGrant, waitMs, signal, interruption, onLate };
    // A call with a place would not wait for its time to return.
    const asks = this.#isPlaced ? undefined : turn?.claimReturn();
    return abortable(this.#parts.nodes.send({ ...request, asks }), signal);
  }

  #problem(body: Json, error: WeirError): Wait {
    const { outages, context } = this.#parts;
    // A proxy that repeats a request makes it stale. If the next number is stale too, the attempt has ended.
    if (error.reason === "stale" && this.#inARow.stales++ === 0) return { cause: "unanswered", retryInMs: 0 };
    if (error instanceof RejectedError) {
      this.#trail.decided("declined");
      const heldMs = outages.spent.learn(this.call, body, error, outages.countedIn(this.call, error.limit));
      this.#heldUntil = heldMs > 0 ? Date.now() + heldMs : 0;
      outages.decided(this.call);
    }
    if (error.reason !== "deferred") {
      if (error instanceof RejectedError) context.stats.rejected++;
      throw error;
    }
    context.stats.deferred++;
    [this.#isPlaced, this.#grantedAt] = [true, undefined];
    this.#inARow = { failures: 0, untrusted: 0, lates: 0, stales: 0 };
    const [earliestInMs, place] = [numberOf(body.earliest_in_ms), numberOf(body.place)];
    return { cause: "limit", retryInMs: error.retryInMs ?? 0, earliestInMs, place, limit: error.limit };
  }

  #granted(body: Json, askedAt: number, askedMs: number, elapsed: () => number): Granted | Wait {
    const { outages, context, window } = this.#parts;
    const waitedMs = numberOf(body.waited_ms) ?? 0;
    const [{ upstreams }, chosen] = [this.call, textOf(body.upstream) || undefined];
    const granted: Granted = {
      grant: textOf(body.grant) ?? "",
      // The caller looks the name up, so it gets its own spelling of the accents.
      upstream: chosen && (upstreams?.find((it) => isSame(it, chosen)) ?? chosen),
      charged: objectOf(body.charged) as Record<string, number>,
      sendWithinMs: numberOf(body.send_within_ms) ?? 0,
      extendEveryMs: numberOf(body.extend_every_ms),
      confirmAfterMs: numberOf(body.confirm_after_ms),
      wouldHold: textOf(body.would_hold),
      remaining: remainingOf(body.remaining),
      lateMs: () => Math.max(elapsed() - waitedMs, 0),
    };
    this.#trail.decided("granted");
    if (upstreams && !chosen) {
      // The node has ignored the upstreams, and so has charged the call to none of them.
      this.#refund(granted.grant);
      throw cannotRoute();
    }
    this.#grantedAt ??= askedAt;
    outages.spent.admitted(chosen ? pinned(this.call, chosen) : this.call, this.#grantedAt, granted.charged);
    outages.decided(this.call);
    const lateMs = granted.lateMs();
    window.note(lateMs);
    if (lateMs <= granted.sendWithinMs) return granted;
    context.stats.late++;
    [this.#lateGrant, this.#windowMs] = [granted.grant, 2 * lateMs];
    const isHopeless = ++this.#inARow.lates >= limits.LATE_IN_A_ROW_MAX;
    if (isHopeless) {
      const times = `${Math.round(lateMs)} ms, but calls must be sent within ${Math.round(granted.sendWithinMs)} ms`;
      context.warn("late", `answers take ${times}; the event loop is blocked, or the nodes are too far away`);
    }
    const mustPause = isHopeless || granted.sendWithinMs < askedMs / 2;
    return { cause: "late", retryInMs: mustPause ? backoff(this.#inARow.lates + 2) : 0 };
  }

  #refund(grant: string): void {
    const [{ outbox }, body] = [this.#parts, { grant, outcome: "not_sent" }];
    void outbox.track(outbox.deliver({ path: "/v1/release", body }));
  }

  #deferred(wait: Wait): Deferred {
    const unanswered = this.#trail.last === "unanswered" ? this.#trail.own : [];
    if (this.#lateGrant !== undefined) {
      this.#refund(this.#lateGrant);
      // That may end the attempt, so it cannot go on to take back a later grant.
      this.#cancel(unanswered);
    } else {
      for (const asked of unanswered) this.#parts.unanswered.set(asked.attempt, asked);
    }
    const { cause, retryInMs, earliestInMs, place, limit } = wait;
    const ticket = ticketText({ ...this.call, asked: this.#trail.asked, heldUntil: this.#heldUntil });
    return { admitted: false, ticket, retryInMs, earliestInMs, place, limit, cause };
  }

  #deadlinePassed(): RejectedError {
    this.giveUp();
    this.#parts.context.stats.rejected++;
    const { target, deadlineMs = 0 } = this.call;
    const message = `the call to ${JSON.stringify(target)} was not admitted within ${Math.round(deadlineMs)} ms`;
    return new RejectedError("deadline", message, { field: "deadlineMs" });
  }
}
