/** One run of a task. Its first call may end the run and keep its place; later ones wait, so that none is paid twice. */

import { createHash } from "node:crypto";
import type { Grant } from "../call/grant.js";
import { checked, type Call, type Checked, type Deferred } from "../call/index.js";
import { readTicket } from "../call/ticket.js";
import type { Weir } from "../client.js";
import { ClosedError, RejectedError, UnavailableError, WeirError } from "../errors.js";
import type { Slot } from "../fetch/index.js";
import { QUEUE_FULL_PAUSE_MS, RETURN_EARLY_MS, SLEEP_MIN_MS, TASK_PAUSE_MS, THROTTLES_MAX } from "../limits.js";
import { abortable, jittered, now } from "../util/time.js";

export interface Task {
  /** The same for all runs of the task, on any worker, and for no other task. */
  readonly key: string;
  readonly signal: AbortSignal | undefined;
  /** The longest wait in place. */
  readonly waitMs: number;
  readonly isFirstRun: boolean;
  /** True once the engine has cancelled the run because of its timeout. */
  readonly hasTimedOut?: () => boolean;
  readonly ticket?: string | undefined;
  /** The time left of the engine's timeout for all runs. */
  readonly deadlineMs?: number | undefined;
  /** Adds the tenant and the priority that the engine knows. */
  readonly complete?: (weir: Weir, call: Call) => Promise<Call>;
}

/** The task is to free its slot, and to run again after a time. */
export interface Sleep {
  readonly ms: number;
  readonly why: string;
  readonly ticket?: string | undefined;
}

export class TaskSlot implements Slot {
  sleep: Sleep | undefined;
  /** That of the task's gate. */
  grant: Grant | undefined;
  readonly task: Task;
  readonly #began = now();
  readonly #outageMaxMs: number;
  readonly #throttles: Map<string, number>;
  #sent = 0;
  #hasEnded = false;
  #first: Promise<unknown> | undefined;

  constructor(task: Task, outageMaxMs: number, throttles: Map<string, number>) {
    [this.task, this.#outageMaxMs, this.#throttles] = [task, outageMaxMs, throttles];
  }

  async admit(weir: Weir, given: Call, signal: AbortSignal | undefined): Promise<Grant> {
    if (this.grant)
      weir.parts.context.warn("twice", "a task with a gate calls a gated fetch, and is charged twice; remove one");
    const call = (await this.task.complete?.(weir, given)) ?? given;
    // Calls that start together wait for the first of them.
    while (this.#first) await abortable(this.#first, signal);
    if (this.sleep) throw this.#deferral(this.sleep);
    const isFirst = this.#sent++ === 0 && !this.#hasEnded;
    if (!isFirst) return weir.admit(call, { signal });
    const asking = this.#askFirst(weir, call, signal);
    const settle = (): void => (this.#first = undefined);
    this.#first = asking.then(settle, settle);
    return asking;
  }

  sleepsAfterThrottle(pauseMs: number): boolean {
    return --this.#sent === 0 && !this.#hasEnded && pauseMs > this.task.waitMs && this.sleepAfterThrottle(pauseMs);
  }

  /** False if the task was throttled too often for that. */
  sleepAfterThrottle(ms: number): boolean {
    const throttles = (this.#throttles.get(this.task.key) ?? 0) + 1;
    this.#throttles.set(this.task.key, throttles);
    if (throttles <= THROTTLES_MAX && ms < this.#leftMs())
      this.sleep = { ms, why: "the provider has throttled the call" };
    return this.sleep !== undefined;
  }

  /** Work that the task has left behind cannot put it to sleep. */
  end(): void {
    [this.#hasEnded, this.sleep] = [true, undefined];
  }

  #leftMs(): number {
    return Math.max(this.#began + (this.task.deadlineMs ?? Infinity) - now(), 0);
  }

  async #askFirst(weir: Weir, given: Call, signal: AbortSignal | undefined): Promise<Grant> {
    const { key, waitMs, isFirstRun, deadlineMs } = this.task;
    const id = idOf(key, checked(given));
    // A run may ask for something else than the one before, whose place then expires.
    const ticket = this.task.ticket && readTicket("ticket", this.task.ticket).id === id ? this.task.ticket : undefined;
    const call = { ...given, id, deadlineMs: deadlineMs === undefined ? undefined : this.#leftMs() };
    try {
      const answer = await weir.ask(call, { signal, ticket }, waitMs, !isFirstRun);
      if (answer.admitted) return answer;
      this.sleep = sleepOf(call.target, id, answer, waitMs);
    } catch (error) {
      const ms = this.#pauseAfter(error);
      if (ms === undefined) throw error;
      this.sleep = { ms, why: (error as Error).message, ticket };
    }
    throw this.#deferral(this.sleep);
  }

  /** `undefined` if sleeping does not help. */
  #pauseAfter(error: unknown): number | undefined {
    if (error instanceof ClosedError) return TASK_PAUSE_MS;
    if (error instanceof UnavailableError) return error.silentForMs < this.#outageMaxMs ? TASK_PAUSE_MS : undefined;
    if (!(error instanceof RejectedError)) return undefined;
    // An earlier run that the engine has given up on may still have been asking.
    if (error.reason === "stale") return TASK_PAUSE_MS;
    // Only the reservations of running calls are in the way.
    if (error.spent === false && this.#leftMs() > TASK_PAUSE_MS) return TASK_PAUSE_MS;
    const isCrowded = error.reason.endsWith("queue_full") && (error.fullCause ?? "accounts_full") === "accounts_full";
    return isCrowded ? jittered(QUEUE_FULL_PAUSE_MS) : undefined;
  }

  #deferral({ why, ms }: Sleep): WeirError {
    return new WeirError("deferred", `${why}; the task will run again`, { retryInMs: ms });
  }
}

/** The cluster would reject another call under the same id. Its upstreams may change while it keeps its place. */
function idOf(key: string, { target, tenant, priority, cost, costMax, labels }: Checked): string {
  const maps = [cost, costMax, labels].map((it) => Object.entries(it ?? {}).sort(([a], [b]) => (a < b ? -1 : 1)));
  const digest = createHash("sha256").update(JSON.stringify([key, target, tenant, priority, maps]));
  return `${key.replace(/[^!-~]/g, "_").slice(0, 96)}/${digest.digest("hex").slice(0, 24)}`;
}

function sleepOf(target: string, id: string, deferred: Deferred, waitMs: number): Sleep {
  const { retryInMs, earliestInMs = Infinity, limit, cause, ticket } = deferred;
  const ms = Math.min(retryInMs, earliestInMs - Math.min(RETURN_EARLY_MS, waitMs / 2));
  const reason = limit ? `the limit ${JSON.stringify(limit)}` : cause;
  return {
    ms: Math.max(Math.ceil(ms), SLEEP_MIN_MS),
    why: `the call ${id} to ${JSON.stringify(target)} waits (${reason})`,
    ticket,
  };
}
