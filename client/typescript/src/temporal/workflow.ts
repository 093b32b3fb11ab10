/**
 * The interceptor inside workflows, for activities whose deferral cannot be a retry. It sleeps on a timer and schedules
 * them again. All of its commands follow from the history, so it may be added while workflows run.
 *
 * @module
 */

import {
  ActivityCancellationType,
  ActivityFailure,
  ApplicationFailure,
  defaultPayloadConverter,
  proxySinks,
  scheduleActivity,
  scheduleLocalActivity,
  sleep,
  type ActivityInput,
  type LocalActivityInput,
  type Sinks,
  type WorkflowInterceptorsFactory,
} from "@temporalio/workflow";
import { DEFERRED, HEADER, type Asleep, type Header } from "./messages.js";

type Input = ActivityInput | LocalActivityInput;

/** Marks the options of an activity that this module schedules again, since that passes the interceptors once more. */
const AGAIN = Symbol("weir");

interface WeirSinks extends Sinks {
  weir: { cancel(ticket: string): void };
}

/** Temporal finds this by its name. */
export const interceptors: WorkflowInterceptorsFactory = () => ({
  outbound: [
    {
      scheduleActivity(input, next) {
        const { retry, cancellationType } = input.options;
        // A retry would spend an attempt, or end the activity as failed if it crossed a cancel.
        const needsTimer =
          isLimited(retry?.maximumAttempts) ||
          cancellationType === ActivityCancellationType.WAIT_CANCELLATION_COMPLETED;
        return needsTimer ? untilServed(input, next, scheduleActivity) : next(input);
      },
      // A retry would keep the workflow's task open.
      scheduleLocalActivity: (input, next) => untilServed(input, next, scheduleLocalActivity),
    },
  ],
});

const isLimited = (attempts = 0): boolean => attempts > 0 && attempts < Infinity;

async function untilServed<I extends Input>(
  input: I,
  next: (input: I) => Promise<unknown>,
  schedule: (type: string, args: unknown[], options: I["options"], typeInfo: I["typeInfo"]) => Promise<unknown>,
): Promise<unknown> {
  const again = (input.options as { [AGAIN]?: Header })[AGAIN];
  let running = next({
    ...input,
    headers: { ...input.headers, [HEADER]: defaultPayloadConverter.toPayload(again ?? {}) },
  });
  if (again) return running;
  // The workflow may change its objects while the call sleeps.
  const args = input.args.map((it) => copyOf(it));
  let options: I["options"] = input.options;
  for (;;) {
    let asleep: Asleep | undefined;
    try {
      return await running;
    } catch (error) {
      if (!(asleep = asleepOf(error))) throw error;
    }
    await sleepFor(asleep);
    const attempts = options.retry?.maximumAttempts ?? 0;
    if (isLimited(attempts))
      options = { ...options, retry: { ...options.retry, maximumAttempts: Math.max(attempts - asleep.failures, 1) } };
    const header: Header = { key: asleep.key, ticket: asleep.ticket };
    // The timeout covers all waits. Zero would mean that there is none.
    const timeout =
      asleep.leftMs === undefined ? {} : { scheduleToCloseTimeout: Math.max(asleep.leftMs - asleep.sleepMs, 1) };
    running = schedule(input.activityType, args, { ...options, ...timeout, [AGAIN]: header }, input.typeInfo);
  }
}

async function sleepFor({ sleepMs, ticket }: Asleep): Promise<void> {
  try {
    await sleep(sleepMs, { summary: "Waiting for Weir" });
  } catch (error) {
    if (ticket !== undefined) proxySinks<WeirSinks>().weir.cancel(ticket);
    throw error;
  }
}

function asleepOf(error: unknown): Asleep | undefined {
  const failure = error instanceof ActivityFailure ? error.cause : error;
  if (!(failure instanceof ApplicationFailure) || failure.type !== DEFERRED) return undefined;
  return failure.details?.[0] as Asleep | undefined;
}

/** Copies arrays and plain objects. The sandbox has no `structuredClone`. */
function copyOf(value: unknown, depth = 0): unknown {
  if (typeof value !== "object" || value === null || depth > 32) return value;
  if (Array.isArray(value)) return value.map((it) => copyOf(it, depth + 1));
  if (Object.getPrototypeOf(value) !== Object.prototype) return value;
  return Object.fromEntries(Object.entries(value).map(([key, it]) => [key, copyOf(it, depth + 1)]));
}
