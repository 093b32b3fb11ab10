/**
 * What the adapters of engines share. `Engine` runs a task behind its gate, or with a `TaskSlot` for the gated `fetch`
 * that it may call, and says what became of it. The adapter turns that into its engine's way to sleep or to fail.
 */

import { AsyncLocalStorage } from "node:async_hooks";
import { endingOfError } from "../call/failure.js";
import type { Grant } from "../call/grant.js";
import { checked, type Call, type Units } from "../call/index.js";
import { endingOf, type Ending, type Verdict } from "../call/release.js";
import { hasOther, ROUTING_FIELDS } from "../call/routing.js";
import { Weir } from "../client.js";
import { invalid, InvalidError, WeirError } from "../errors.js";
import { slots } from "../fetch/index.js";
import { layersOf, ownRefusalOf } from "../fetch/refusal.js";
import * as limits from "../limits.js";
import { obviousVerdict } from "../provider/obvious.js";
import { MISSING, responseOfAnswer } from "../provider/response.js";
import * as check from "../util/check.js";
import { Recent } from "../util/index.js";
import { within } from "../util/time.js";
import { TaskSlot, type Sleep, type Task } from "./task-slot.js";

/** The call that a task makes. Its id comes from the task. */
export type Gate = Omit<Call, "id" | "deadlineMs">;

export interface EngineOptions {
  /** The longest wait for which a task keeps its slot. Default: 1000. */
  readonly waitInPlaceMs?: number | undefined;
  /** How long tasks go on sleeping while the mode refuses them. Default: 60,000. */
  readonly outageMaxMs?: number | undefined;
  /** The units that a gated task used, from its result. Default: the cluster reads the result's `usage`. */
  readonly usage?: ((result: never) => Units | undefined) | undefined;
}

/** `tooLarge` is what the task threw when its call was too large for all its upstreams. No retry helps. */
export type Fate<T> =
  { readonly value: T } | { readonly sleep: Sleep } | { readonly refused: WeirError } | { readonly tooLarge: unknown };

/** No upstream has this name. A call that avoids any name is never the probe of an upstream that is down. */
const NO_PROBE = "(retry)";

const current = new AsyncLocalStorage<TaskSlot>();

/** The grant of the gated task that calls this, for its `upstream`, or for `settle`, `notSent` or `renew`. */
export function currentGrant(): Grant {
  const grant = current.getStore()?.grant;
  if (!grant) throw invalid("currentGrant", "may only be called in a task that has a gate");
  return grant;
}

export class Engine {
  readonly weir: Weir;
  readonly waitInPlaceMs: number;
  readonly #outageMaxMs: number;
  readonly #usage: EngineOptions["usage"];
  /** The 429s of each task that this process has seen. */
  readonly #throttles = new Recent<number>(limits.SPENT_MAX);
  /** The upstreams that have not served each task in this process, which its next run avoids. */
  readonly #failed = new Recent<readonly string[]>(limits.SPENT_MAX);
  /** Those among them for which the task's call is too large. */
  readonly #tooSmall = new Recent<readonly string[]>(limits.SPENT_MAX);

  /** `others` are the adapter's own options. */
  constructor(weir: Weir, options: EngineOptions, others: readonly string[]) {
    if (!(weir instanceof Weir)) throw invalid("weir", `must be a Weir, not ${check.shown(weir)}`);
    check.fields("the options", options, [...others, "waitInPlaceMs", "outageMaxMs", "usage"]);
    check.optional("usage", options.usage, check.callable);
    const duration = check.range(0, limits.DURATION_MAX_MS);
    [this.weir, this.#usage] = [weir, options.usage];
    this.waitInPlaceMs = check.optional("waitInPlaceMs", options.waitInPlaceMs, duration) ?? limits.WAIT_IN_PLACE_MS;
    this.#outageMaxMs = check.optional("outageMaxMs", options.outageMaxMs, duration) ?? limits.OUTAGE_MAX_MS;
    slots.current = () => current.getStore();
  }

  /** Throws what the work throws, unless that is Weir's doing. */
  async run<T>(task: Task, gate: Gate | undefined, work: () => Promise<T>): Promise<Fate<T>> {
    const slot = new TaskSlot(task, this.#outageMaxMs, this.#throttles);
    let call: Gate | undefined;
    try {
      call = gate === undefined ? undefined : this.#avoiding(checkGate(gate), task);
      if (call) slot.grant = await slot.admit(this.weir, call, task.signal);
    } catch (error) {
      if (slot.sleep) return { sleep: slot.sleep };
      if (error instanceof WeirError) return { refused: error };
      throw error;
    }
    // Before the call, because an engine starts the next run after a timeout even if this one still hangs.
    this.#noteUpstream(task.key, slot.grant?.upstream);
    try {
      const value = await current.run(slot, work);
      void slot.grant?.end(this.#endingOf(value));
      if (slot.grant?.failedUpstream === undefined)
        for (const it of [this.#failed, this.#tooSmall]) it.delete(task.key);
      // The task has caught the error of a deferral, and has not made its call.
      return slot.sleep ? { sleep: slot.sleep } : { value };
    } catch (error) {
      // After a failed request, the second is an SDK's retry, which a new grant may get through.
      const misuse = slot.grant?.hasFailed ? undefined : grantMisuseIn(error);
      if (slot.grant && call && (await failed(slot, call, slot.grant, error)) === "too_large") {
        if (!this.#movesOn(task.key, call, slot.grant.upstream)) return { tooLarge: error };
        slot.sleepAfterThrottle(limits.SLEEP_MIN_MS);
      }
      if (slot.sleep) return { sleep: slot.sleep };
      const refused = ownRefusalOf(error) ?? misuse;
      if (refused) return { refused };
      throw error;
    } finally {
      this.#noteUpstream(task.key, slot.grant?.failedUpstream);
      slot.end();
    }
  }

  #avoiding(gate: Gate, { key, isFirstRun }: Task): Gate {
    const [call, tooSmall] = [avoiding(gate, this.#failed.get(key), isFirstRun), this.#tooSmall.get(key)];
    // An upstream that has failed otherwise may still serve the call.
    return tooSmall && gate.upstreams?.every((it) => call.avoid?.includes(it)) ? { ...gate, avoid: tooSmall } : call;
  }

  /** Notes that a task's call is too large for this upstream. True if it lists another that has not said so. */
  #movesOn(key: string, { upstreams }: Gate, upstream: string | undefined): boolean {
    const avoid = this.#tooSmall.get(key) ?? [];
    this.#tooSmall.delete(key);
    if (upstream === undefined || !hasOther({ upstreams, avoid }, upstream)) return false;
    this.#tooSmall.set(key, [...avoid, upstream]);
    return true;
  }

  #noteUpstream(key: string, upstream: string | undefined): void {
    if (upstream === undefined) return;
    const others = this.#failed.get(key)?.filter((it) => it !== upstream) ?? [];
    this.#failed.set(key, [...others, upstream].slice(-limits.UPSTREAMS_MAX));
  }

  #endingOf(result: unknown): Ending {
    try {
      return this.#usage ? endingOf({ actual: this.#usage(result as never) }) : { response: responseOfAnswer(result) };
    } catch (error) {
      // The call is paid for, so its result must not be lost.
      this.weir.parts.context.warn("usage", `a call keeps its estimate, because usage has failed: ${String(error)}`);
      return {};
    }
  }
}

export function checkGate(gate: Gate): Gate {
  check.fields("the gate", gate, ["target", "cost", "costMax", "tenant", "priority", "labels", ...ROUTING_FIELDS]);
  checked(gate);
  return gate;
}

/**
 * The gate, which also avoids these upstreams. That leaves its id, and so its place in the queue, as it is. A later run may
 * be the task's last, so it is no probe even if the earlier ones were in other processes.
 */
function avoiding(gate: Gate, names: readonly string[] | undefined, isFirstRun: boolean): Gate {
  if (!gate.upstreams || (!names && isFirstRun)) return gate;
  const avoid = gate.upstreams.filter((it) => names?.includes(it) === true || gate.avoid?.includes(it));
  return { ...gate, avoid: avoid.length > 0 ? avoid : [NO_PROBE] };
}

/** The error of `fetchFor` about a second request, which an SDK reports as a failed connection. */
function grantMisuseIn(error: unknown): InvalidError | undefined {
  const layers: unknown[] = layersOf(error);
  return layers.filter((it) => it instanceof InvalidError).find((it) => it.field === "grant");
}

/** Releases the grant, and lets a throttled task sleep. Returns the verdict, if the error has a response. */
async function failed(slot: TaskSlot, call: Gate, grant: Grant, error: unknown): Promise<Verdict | undefined> {
  const { upstream } = grant;
  const told = endingOfError(error, upstream !== undefined);
  const isUnanswered = upstream !== undefined && told.outcome === "failed" && slot.task.hasTimedOut?.() === true;
  const ending = isUnanswered ? { response: MISSING } : told;
  const released = grant.end(ending);
  if (!ending.response) return undefined;
  const { verdict, retryInMs } = (await within(limits.VERDICT_MS, released)) ?? obviousVerdict(ending.response);
  if (verdict !== "throttled") return verdict;
  // The provider's wait concerns one upstream.
  slot.sleepAfterThrottle(hasOther(call, upstream) ? limits.SLEEP_MIN_MS : retryInMs || limits.TASK_PAUSE_MS);
  return verdict;
}
