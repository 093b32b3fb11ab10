/** The interceptor around activities. */

import { ApplicationFailure, type Context, type Info } from "@temporalio/activity";
import type { ActivityExecuteInput, ActivityInterceptorsFactory } from "@temporalio/worker";
import type { Call } from "../call/index.js";
import type { Weir } from "../client.js";
import { checkGate, Engine, type EngineOptions, type Gate } from "../engine/index.js";
import type { Sleep, Task } from "../engine/task-slot.js";
import { invalid, RejectedError, type WeirError } from "../errors.js";
import { DURATION_MAX_MS, POLICY_TRY_MS, TASK_PAUSE_MS } from "../limits.js";
import * as check from "../util/check.js";
import { isObject, parsed, textOf } from "../util/index.js";
import { now, within } from "../util/time.js";
import { DEFERRED, HEADER, type Asleep, type Header } from "./messages.js";

export interface TemporalOptions extends EngineOptions {
  /** By the name of an activity, the call that it makes, or a function from its arguments to that. */
  readonly activities?: Readonly<Record<string, Gate | ((...args: never[]) => Gate)>> | undefined;
}

/** Temporal's priority key of an activity that has none. */
const PRIORITY_KEY_DEFAULT = 3;
/** The sleep if the policy could not be read in time to turn such a key into a name. */
const NO_POLICY: Sleep = { ms: TASK_PAUSE_MS, why: "the target's priorities are not known yet" };

/**
 * For `interceptors.activity` of a worker. `weirPlugin` installs it together with the interceptor for workflows.
 *
 * @throws InvalidError if an option is unknown or wrong.
 */
export function weirInterceptor(weir: Weir, options: TemporalOptions = {}): ActivityInterceptorsFactory {
  const engine = new Engine(weir, options, ["activities"]);
  check.optional("activities", options.activities, check.record);
  const gates = new Map(Object.entries(options.activities ?? {}));
  for (const gate of gates.values()) if (typeof gate !== "function") checkGate(gate);
  return (context) => ({
    inbound: {
      async execute(input, next) {
        const { info } = context;
        const header = headerOf(input);
        const task = taskOf(context, header, engine.waitInPlaceMs);
        const fate = await engine.run(task, gateOf(gates.get(info.activityType), input.args), () => next(input));
        if ("value" in fate) return fate.value;
        if ("tooLarge" in fate) throw finalFailureOf(fate.tooLarge);
        if ("sleep" in fate) throw deferral(weir, info, task, fate.sleep, header);
        if (task.lacksPriority && fate.refused.field === "priority")
          throw deferral(weir, info, task, NO_POLICY, header);
        throw failureOf(fate.refused);
      },
    },
  });
}

function headerOf({ headers }: ActivityExecuteInput): Header | undefined {
  const data = headers[HEADER]?.data;
  const header = data && parsed(new TextDecoder().decode(data));
  return isObject(header) ? { key: textOf(header.key), ticket: textOf(header.ticket) } : undefined;
}

function gateOf(gate: Gate | ((...args: never[]) => Gate) | undefined, args: unknown[]): Gate | undefined {
  try {
    return typeof gate === "function" ? checkGate(gate(...(args as never[]))) : gate;
  } catch (error) {
    throw failureOf(invalid("gate", `of the activity has failed: ${String(error)}`));
  }
}

/** True if a deferral would be a retry that spends one of a limited number of attempts. */
function spendsAttempt(info: Info, header: Header | undefined): boolean {
  const attempts = info.retryPolicy?.maximumAttempts ?? 0;
  return !header && attempts > 0 && attempts < Infinity;
}

function leftMs(info: Info): number | undefined {
  if (!(info.scheduleToCloseTimeoutMs > 0)) return undefined;
  return Math.max(info.scheduledTimestampMs + info.scheduleToCloseTimeoutMs - Date.now(), 0);
}

function taskOf(
  context: Context,
  header: Header | undefined,
  waitInPlaceMs: number,
): Task & { lacksPriority: boolean } {
  const { info } = context;
  const timeoutMs = Math.min(
    info.startToCloseTimeoutMs || Infinity,
    info.heartbeatTimeoutMs || Infinity,
    DURATION_MAX_MS,
  );
  const deadlineMs = leftMs(info) ?? Infinity;
  const timesOutAt = now() + Math.min(info.startToCloseTimeoutMs || Infinity, deadlineMs);
  const task = {
    key: header?.key ?? `${info.workflowExecution?.runId ?? info.activityRunId ?? ""}/${info.activityId}`,
    signal: context.cancellationSignal,
    // The timeout was chosen for the call, so a wait gets only a part of it.
    waitMs: spendsAttempt(info, header) ? timeoutMs / 2 : Math.min(waitInPlaceMs, timeoutMs / 10),
    isFirstRun: info.attempt === 1 && header?.key === undefined,
    // The answer to a late heartbeat only says that the attempt is unknown.
    hasTimedOut: () =>
      context.cancellationSignal.aborted && (context.cancellationDetails?.timedOut === true || now() >= timesOutAt),
    ticket: header?.ticket,
    deadlineMs: deadlineMs <= DURATION_MAX_MS ? deadlineMs : undefined,
    lacksPriority: false,
    async complete(weir: Weir, call: Call): Promise<Call> {
      const priority =
        call.priority ?? (await priorityOf(weir, call.target, info.priority?.priorityKey || PRIORITY_KEY_DEFAULT));
      task.lacksPriority = priority === undefined;
      return { ...call, priority, tenant: call.tenant ?? (info.priority?.fairnessKey || undefined) };
    },
  };
  return task;
}

/** Key n means the policy's n-th priority, or its last. */
async function priorityOf(weir: Weir, target: string, key: number): Promise<string | undefined> {
  const { policies } = weir.parts.outages;
  const reading = policies.read(target);
  if (!policies.targetOf(target)) await within(POLICY_TRY_MS, reading);
  return policies.targetOf(target)?.policy.priorities?.slice(0, key).at(-1)?.name;
}

function deferral(weir: Weir, info: Info, task: Task, sleep: Sleep, header: Header | undefined): ApplicationFailure {
  const [left, sleepMs] = [leftMs(info), Math.ceil(sleep.ms)];
  if (left !== undefined && sleepMs >= left) {
    if (sleep.ticket !== undefined) weir.cancel(sleep.ticket).catch(() => undefined);
    return failureOf(new RejectedError("deadline", `${sleep.why}, beyond its scheduleToCloseTimeout`));
  }
  const failure = { type: DEFERRED, message: sleep.why, category: "BENIGN" } as const;
  if (header) {
    const asleep: Asleep = { key: task.key, ticket: sleep.ticket, sleepMs, leftMs: left, failures: info.attempt - 1 };
    return ApplicationFailure.create({ ...failure, nonRetryable: true, details: [asleep] });
  }
  if (spendsAttempt(info, header)) {
    weir.parts.context.warn(
      "attempts",
      `${info.activityType} spends attempts on waiting; give weirPlugin to the worker of its workflow`,
    );
  }
  return ApplicationFailure.create({ ...failure, nextRetryDelay: sleepMs });
}

/** Temporal would retry any other error for ever. */
function failureOf(error: WeirError): ApplicationFailure {
  const { reason, field, limit, retryInMs, message } = error;
  const type = `Weir${error.name.replace(/^Weir|Error$/g, "")}`;
  return ApplicationFailure.create({
    type,
    message,
    nonRetryable: true,
    details: [{ reason, field, limit, retryInMs }],
  });
}

/** An activity's own error as Temporal would convert it, but without a retry. */
function finalFailureOf(error: unknown): ApplicationFailure {
  const { message, type, details } = ApplicationFailure.fromError(error);
  return ApplicationFailure.nonRetryable(message, type, ...(details ?? []));
}
