/** Ungated calls, from when they go out until the cluster has charged them. */

import type { UngatedCall } from "../call/handle.js";
import { upperBounds, type Named } from "../call/index.js";
import type { Ending } from "../call/release.js";
import type { Context } from "../context.js";
import { InvalidError, WeirError } from "../errors.js";
import * as limits from "../limits.js";
import { obviousUse } from "../provider/obvious.js";
import { forReport, type ProviderResponse } from "../provider/response.js";
import { namesUnknownField, type FeatureLevel } from "../transport/level.js";
import { isTransient, type Outbox, type Persistence } from "../transport/outbox.js";
import { byteLength, listOf, textsOf, type Json } from "../util/index.js";
import { after, jittered, now } from "../util/time.js";
import type { Ungated } from "./index.js";

/** What a report says of one call, in the forms for a cluster from feature level 5 and for an older one. */
class ReportedCall {
  readonly target: string;
  /** True once a report has left that says that the call runs. The cluster may then have booked its estimate. */
  mayBeBooked = false;
  /** True once it counts among the reported calls. */
  isCounted = false;
  /** The memory that its response takes. */
  responseBytes = 0;
  readonly #call: Named;
  readonly #attempt: string;
  readonly #sentAt: number;
  #ending: Pick<Ending, "outcome" | "actual" | "response"> | undefined;
  /** The client's own reading of the use, for a cluster that takes no response in a report. */
  #obviousUse: Json | undefined;

  constructor(call: Named, attempt: string, sentAt: number) {
    [this.target, this.#call, this.#attempt, this.#sentAt] = [call.target, call, attempt, sentAt];
  }

  get isRunning(): boolean {
    return !this.#ending;
  }

  /** Of a response that is larger than `roomBytes`, only what the estimate depends on is kept. False in that case. */
  end({ outcome, actual, response }: Ending, roomBytes: number): boolean {
    const bounds = upperBounds(this.#call);
    if (outcome !== "not_sent") {
      this.#obviousUse = { ...bounds, ...(response && obviousUse(response, bounds)), ...actual };
    }
    const whole = response && forReport(response);
    const bytes = whole ? byteLength(JSON.stringify(whole)) : 0;
    const fits = bytes <= roomBytes;
    this.#ending = { outcome, actual, response: whole && (fits ? whole : outline(whole)) };
    this.responseBytes = fits ? bytes : 0;
    return fits;
  }

  /** `undefined` if an older cluster cannot be told of the call: it takes one report, and none of a call that was not sent. */
  fields(isForLevel5: boolean): Json | undefined {
    const { target, tenant, priority, labels, id, cost, costMax } = this.#call;
    const ageMs = Math.min(Math.max(Math.floor(now() - this.#sentAt), 0), limits.DURATION_MAX_MS);
    const common = { target, tenant, priority, labels, id, attempt: this.#attempt, age_ms: ageMs };
    if (isForLevel5) return { ...common, cost, cost_max: costMax, ...(this.#ending ?? { running: true }) };
    return this.#obviousUse && { ...common, actual: this.#obviousUse };
  }
}

function outline({ status, partial, output_bytes, background }: ProviderResponse): ProviderResponse {
  return { status, partial, output_bytes, background };
}

interface Backlog {
  readonly calls: Set<ReportedCall>;
  /** The time after which another sender may take over. An edge runtime may have dropped this one. */
  busyUntil: number;
  stopTimer?: () => void;
}

export class Reports {
  readonly #context: Context;
  readonly #outbox: Outbox;
  readonly #level: FeatureLevel;
  readonly #mustWait: (target: string) => boolean;
  /** By target, since one shard may be back before another. */
  readonly #backlogs = new Map<string, Backlog>();
  #count = 0;
  #responseBytes = 0;

  constructor(context: Context, outbox: Outbox, level: FeatureLevel, mustWait: (target: string) => boolean) {
    [this.#context, this.#outbox, this.#level, this.#mustWait] = [context, outbox, level, mustWait];
  }

  /** Notes that a call goes out now. Returns what takes its ending. */
  begin(named: Named, attempt: string): Ungated["end"] {
    const call = new ReportedCall(named, attempt, now());
    // A call that has ended cannot try again, so those that run get only half of the room.
    if (this.#count < limits.UNGATED_MAX / 2) this.#add(call);
    return (ending) => this.#end(call, ending);
  }

  /** Reports the final use of a call that any process has sent, and may have reported as running or as background work. */
  correct({ call: named, attempt, sentAt }: UngatedCall, ending: Ending): void {
    const call = new ReportedCall(named, attempt, now() - (Date.now() - sentAt));
    call.mayBeBooked = true;
    this.#end(call, ending);
  }

  /** Reports an attempt as not sent, which refunds a grant that it never heard of. A cancel would not outlast the outage. */
  withdraw(named: Named, attempt: string): void {
    const call = new ReportedCall(named, attempt, now());
    // It is no ungated call, so the counters leave it out.
    [call.mayBeBooked, call.isCounted] = [true, true];
    this.#end(call, { outcome: "not_sent" });
  }

  /** True if calls have ended that the cluster has not been told of. */
  hasEnded(): boolean {
    return [...this.#backlogs.values()].some(({ calls }) => [...calls].some((it) => !it.isRunning));
  }

  #end(call: ReportedCall, ending: Ending): void {
    this.#remove(call);
    if (ending.outcome === "not_sent" && !call.mayBeBooked) return;
    if (this.#count >= limits.UNGATED_MAX) {
      this.#lose(`${limits.UNGATED_MAX} of them are waiting for the cluster already`);
      return;
    }
    if (!call.end(ending, limits.UNGATED_RESPONSE_BYTES_MAX - this.#responseBytes)) {
      this.#context.warn(
        "responses",
        "too many responses are waiting for the cluster, so further ungated calls get estimates",
      );
    }
    this.#add(call);
  }

  #add(call: ReportedCall): void {
    const { target } = call;
    const backlog = this.#backlogs.get(target) ?? { calls: new Set(), busyUntil: 0 };
    this.#backlogs.set(target, backlog);
    backlog.calls.add(call);
    this.#count++;
    this.#responseBytes += call.responseBytes;
    if (!this.#context.isStopped) this.#later(target, backlog, limits.REPORT_PAUSE_MS);
    // A closed client starts no timer, but still reports a call that was running.
    else if (now() >= backlog.busyUntil) void this.#outbox.track(this.#drain(target, backlog, 0));
  }

  /** False if the call was not waiting. */
  #remove(call: ReportedCall): boolean {
    if (!this.#backlogs.get(call.target)?.calls.delete(call)) return false;
    this.#count--;
    this.#responseBytes -= call.responseBytes;
    return true;
  }

  /** Reports a target's calls soon, since its outage has ended. */
  resume(target: string): void {
    const backlog = this.#backlogs.get(target);
    if (!backlog) return;
    backlog.stopTimer?.();
    backlog.stopTimer = undefined;
    this.#later(target, backlog, limits.REPORT_PAUSE_MS);
  }

  /** Tries to report all calls for this long, outage or not. One that is reported twice is charged once. */
  sendAll(forMs: number): void {
    for (const [target, backlog] of this.#backlogs) void this.#outbox.track(this.#drain(target, backlog, forMs));
  }

  stop(): void {
    for (const backlog of this.#backlogs.values()) backlog.stopTimer?.();
  }

  #later(target: string, backlog: Backlog, longestMs: number): void {
    if (backlog.stopTimer || this.#context.isStopped) return;
    const again = (): void => {
      backlog.stopTimer = undefined;
      if (this.#mustWait(target) || now() < backlog.busyUntil)
        this.#later(target, backlog, 1.3 * limits.REPORT_EVERY_MS);
      else void this.#outbox.track(this.#drain(target, backlog));
    };
    // While the cluster is there, a program that simply ends still reports its calls.
    backlog.stopTimer = after(jittered(longestMs), again, longestMs > limits.REPORT_PAUSE_MS);
  }

  /** Sends one report, or with `forMs` all of them. */
  async #drain(target: string, backlog: Backlog, forMs?: number): Promise<void> {
    let isAnswered = true;
    while (isAnswered && backlog.calls.size > 0) {
      backlog.busyUntil = now() + 2 * limits.REPORT_EVERY_MS;
      const persistence = { forMs: forMs ?? 0, isBackground: true };
      isAnswered =
        (this.#level.isKnown || !(await this.#outbox.learnLevel(target, persistence))) &&
        (await this.#report(backlog.calls, this.#level.isAtLeast5, persistence));
      if (forMs === undefined) break;
    }
    backlog.busyUntil = 0;
    if (backlog.calls.size > 0)
      this.#later(target, backlog, isAnswered ? limits.REPORT_PAUSE_MS : 1.3 * limits.REPORT_EVERY_MS);
    else if (this.#backlogs.get(target) === backlog) this.#backlogs.delete(target);
  }

  /** Reports as many of the calls as fit a request. False if they have to be reported again. */
  async #report(calls: Iterable<ReportedCall>, isForLevel5: boolean, persistence: Persistence): Promise<boolean> {
    const batch = this.#batchOf(calls, isForLevel5);
    const [all, body] = [[...batch.keys()], { calls: [...batch.values()] }];
    if (all.length === 0) return true;
    const request = { path: "/v1/report", body, isAnswer: (it: Json) => Array.isArray(it.statuses) };
    const answer = await this.#outbox.deliver(request, persistence);
    if (isTransient(answer)) return false;
    const isRefused = answer instanceof WeirError;
    const isTooNew = isForLevel5 && namesUnknownField(answer);
    if (isTooNew) this.#level.lower();
    // A call whose new fields are refused can still be charged by the old ones.
    if (isTooNew || (isForLevel5 && all.length === 1 && answer instanceof InvalidError)) {
      return this.#report(all, false, persistence);
    }
    if (isRefused && all.length > 1) {
      // One wrong call must not keep the others from being charged.
      const [first, second] = [all.slice(0, all.length >> 1), all.slice(all.length >> 1)];
      return (await this.#report(first, isForLevel5, persistence)) && this.#report(second, isForLevel5, persistence);
    }
    if (!isRefused) this.#context.warnOfIgnored(all[0]?.target, textsOf(answer.ignored));
    all.forEach((call, index) => {
      // A call that has ended meanwhile stays for its final report.
      if ((batch.get(call)?.running && !call.isRunning) || !this.#remove(call)) return;
      if (!isRefused && listOf(answer.statuses)[index] !== "dropped") {
        if (!call.isCounted) this.#context.stats.reported++;
        call.isCounted = true;
      } else if (!call.isRunning) {
        // A call that runs is not lost, since it comes back when it ends.
        this.#lose(isRefused ? answer.message : "the cluster has dropped their report");
      }
    });
    return true;
  }

  #batchOf(calls: Iterable<ReportedCall>, isForLevel5: boolean): Map<ReportedCall, Json> {
    const batch = new Map<ReportedCall, Json>();
    let bytes = 0;
    for (const call of calls) {
      const fields = call.fields(isForLevel5);
      if (!fields) {
        // A call that runs comes back when it ends.
        this.#remove(call);
        continue;
      }
      bytes += byteLength(JSON.stringify(fields));
      if (batch.size === limits.REPORT_CALLS_MAX || bytes > limits.REPORT_BYTES_MAX) break;
      call.mayBeBooked = true;
      batch.set(call, fields);
    }
    return batch;
  }

  #lose(why: string): void {
    this.#context.stats.reportsDropped++;
    this.#context.warn("report", `ungated calls will never be charged: ${why}`);
  }
}
