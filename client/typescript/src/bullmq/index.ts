/**
 * Weir for BullMQ: a job that has to wait long is moved to the delayed set. It frees its slot, keeps its place in Weir's
 * queue, and spends none of its attempts.
 *
 * @module
 */

import { DelayedError, UnrecoverableError, type Job } from "bullmq";
import type { Weir } from "../client.js";
import { checkGate, Engine, type EngineOptions, type Gate } from "../engine/index.js";
import * as check from "../util/check.js";

export { currentGrant, type Gate } from "../engine/index.js";

export type Processor<J, R> = (job: J, token?: string, signal?: AbortSignal) => Promise<R>;

export interface GatedOptions<J> extends EngineOptions {
  /** The call that a job makes. Leave it out, or return `undefined`, for jobs that call a gated `fetch` or nothing. */
  readonly gate?: Gate | ((job: J) => Gate | undefined | Promise<Gate | undefined>) | undefined;
}

/**
 * Wraps the processor of a `Worker`. A job whose call is refused fails with an `UnrecoverableError`, whose `cause` is the
 * `WeirError`. So does one whose call is too large for all its upstreams, with the provider's error as the `cause`.
 *
 * @throws InvalidError if an option is unknown or wrong.
 */
export function gated<J extends Job, R>(
  weir: Weir,
  options: GatedOptions<J>,
  processor: Processor<J, R>,
): Processor<J, R> {
  const engine = new Engine(weir, options, ["gate"]);
  const { gate } = options;
  check.callable("the processor", processor);
  if (gate !== undefined && typeof gate !== "function") checkGate(gate);
  // BullMQ passes a signal only to a function that declares three parameters.
  return async (job, token, signal) => {
    // An id is used again once its job is removed, but not with the same time.
    const key = `${job.queueQualifiedName}/${job.id ?? ""}/${job.timestamp}`;
    const task = { key, signal, waitMs: engine.waitInPlaceMs, isFirstRun: job.attemptsStarted <= 1 };
    const fate = await engine.run(task, typeof gate === "function" ? await gate(job) : gate, () =>
      processor(job, token, signal),
    );
    if ("value" in fate) return fate.value;
    if ("tooLarge" in fate)
      throw Object.assign(new UnrecoverableError(String(fate.tooLarge)), { cause: fate.tooLarge });
    if ("refused" in fate) {
      const error = new UnrecoverableError(`Weir did not admit the call: ${fate.refused.message}`);
      throw Object.assign(error, { cause: fate.refused });
    }
    await job.moveToDelayed(Date.now() + Math.ceil(fate.sleep.ms), token ?? job.token);
    throw new DelayedError(fate.sleep.why);
  };
}
