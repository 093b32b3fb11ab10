/** Ungated calls, from when they go out until the cluster has charged them. */

import type { Named } from "../call/index.js";
import type { Context } from "../context.js";
import { UnavailableError, WeirError } from "../errors.js";
import {
  DURATION_MAX_MS,
  REPORT_BYTES_MAX,
  REPORT_CALLS_MAX,
  REPORT_EVERY_MS,
  REPORT_PAUSE_MS,
  UNGATED_MAX,
} from "../limits.js";
import type { Outbox } from "../transport/outbox.js";
import { byteLength, listOf, type Json } from "../util/index.js";
import { after, jittered, now } from "../util/time.js";
import type { Ungated } from "./index.js";

interface Ended {
  readonly fields: Json;
  readonly sentAt: number;
}

interface Backlog {
  readonly calls: Set<Ended>;
  /** The time after which another sender may take over. An edge runtime may have dropped this one. */
  busyUntil: number;
  stopTimer?: () => void;
}

export class Reports {
  readonly #context: Context;
  readonly #outbox: Outbox;
  readonly #mustWait: (target: string) => boolean;
  /** By target, since one shard may be back before another. */
  readonly #backlogs = new Map<string, Backlog>();
  #count = 0;
  #isStopped = false;

  constructor(context: Context, outbox: Outbox, mustWait: (target: string) => boolean) {
    [this.#context, this.#outbox, this.#mustWait] = [context, outbox, mustWait];
  }

  /** Notes that a call goes out now. Returns what takes its use when it ends. */
  begin({ target, tenant, priority, labels, id }: Named, attempt: string): Ungated["end"] {
    const sentAt = now();
    return (actual) => {
      if (!actual) return;
      if (this.#count >= UNGATED_MAX) {
        this.#drop(1, `${UNGATED_MAX} of them are waiting for the cluster already`);
        return;
      }
      const backlog = this.#backlogs.get(target) ?? { calls: new Set(), busyUntil: 0 };
      this.#backlogs.set(target, backlog);
      backlog.calls.add({ fields: { target, tenant, priority, labels, id, attempt, actual }, sentAt });
      this.#count++;
      if (!this.#isStopped) this.#later(target, backlog, REPORT_PAUSE_MS);
      // A closed client starts no timer, but still reports a call that was running.
      else if (now() >= backlog.busyUntil) void this.#outbox.track(this.#drain(target, backlog, 0));
    };
  }

  /** True if calls have ended that the cluster has not been told of. */
  hasEnded(): boolean {
    return this.#count > 0;
  }

  /** Reports a target's calls soon, since its outage has ended. */
  resume(target: string): void {
    const backlog = this.#backlogs.get(target);
    if (!backlog) return;
    backlog.stopTimer?.();
    backlog.stopTimer = undefined;
    this.#later(target, backlog, REPORT_PAUSE_MS);
  }

  /** Tries to report all calls for this long, outage or not. One that is reported twice is charged once. */
  sendAll(forMs: number): void {
    for (const [target, backlog] of this.#backlogs) void this.#outbox.track(this.#drain(target, backlog, forMs));
  }

  stop(): void {
    this.#isStopped = true;
    for (const backlog of this.#backlogs.values()) backlog.stopTimer?.();
  }

  #later(target: string, backlog: Backlog, longestMs: number): void {
    if (backlog.stopTimer || this.#isStopped) return;
    const again = (): void => {
      backlog.stopTimer = undefined;
      if (this.#mustWait(target) || now() < backlog.busyUntil) this.#later(target, backlog, 1.3 * REPORT_EVERY_MS);
      else void this.#outbox.track(this.#drain(target, backlog));
    };
    // While the cluster is there, a program that simply ends still reports its calls.
    backlog.stopTimer = after(jittered(longestMs), again, longestMs > REPORT_PAUSE_MS);
  }

  /** Sends one report, or with `forMs` all of them. */
  async #drain(target: string, backlog: Backlog, forMs?: number): Promise<void> {
    let isAnswered = true;
    while (isAnswered && backlog.calls.size > 0) {
      backlog.busyUntil = now() + 2 * REPORT_EVERY_MS;
      isAnswered = await this.#report(backlog, batchOf(backlog.calls), forMs ?? 0);
      if (forMs === undefined) break;
    }
    backlog.busyUntil = 0;
    if (backlog.calls.size > 0) this.#later(target, backlog, isAnswered ? REPORT_PAUSE_MS : 1.3 * REPORT_EVERY_MS);
    else if (this.#backlogs.get(target) === backlog) this.#backlogs.delete(target);
  }

  /** False if the calls have to be reported again. */
  async #report(backlog: Backlog, batch: Ended[], forMs: number): Promise<boolean> {
    const calls = batch.map((it) => ({
      ...it.fields,
      age_ms: Math.min(Math.floor(now() - it.sentAt), DURATION_MAX_MS),
    }));
    const request = { path: "/v1/report", body: { calls }, isAnswer: (body: Json) => Array.isArray(body.statuses) };
    const answer = await this.#outbox.deliver(request, { forMs, isBackground: true });
    const isRefused = answer instanceof WeirError;
    if (isRefused && (answer instanceof UnavailableError || answer.reason === "overloaded")) return false;
    if (isRefused && batch.length > 1) {
      // One wrong call must not keep the others from being charged.
      const half = batch.length >> 1;
      return (
        (await this.#report(backlog, batch.slice(0, half), forMs)) && this.#report(backlog, batch.slice(half), forMs)
      );
    }
    batch.forEach((call, index) => {
      if (!backlog.calls.delete(call)) return;
      this.#count--;
      if (isRefused) this.#drop(1, answer.message);
      else if (listOf(answer.statuses)[index] === "dropped") this.#drop(1, "the cluster has dropped their report");
      else this.#context.stats.reported++;
    });
    return true;
  }

  #drop(calls: number, why: string): void {
    this.#context.stats.reportsDropped += calls;
    this.#context.warn("report", `ungated calls will never be charged: ${why}`);
  }
}

function batchOf(calls: Set<Ended>): Ended[] {
  const batch: Ended[] = [];
  let bytes = 0;
  for (const call of calls) {
    bytes += byteLength(JSON.stringify(call.fields));
    if (batch.length === REPORT_CALLS_MAX || bytes > REPORT_BYTES_MAX) break;
    batch.push(call);
  }
  return batch;
}
