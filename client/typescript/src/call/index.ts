/**
 * One call. It is checked here, and an `attempt` asks for it until it has the terms of a `grant` or gives the caller a
 * `ticket`. `trail` numbers its requests, `running` keeps its grant alive, and `release` says how it ended. `window`
 * learns how long answers take, `routing` has what concerns upstreams, and `failure` reads errors.
 * With its `handle`, another process can release it.
 */

import { invalid } from "../errors.js";
import { DIMENSIONS_MAX, DURATION_MAX_MS, LABELS_MAX } from "../limits.js";
import * as check from "../util/check.js";
import { own } from "../util/index.js";
import { ROUTING_FIELDS, routingOf } from "./routing.js";

/** Whole units by dimension, such as `{ requests: 1, tokens: 800 }`. */
export type Units = Readonly<Record<string, number | undefined>>;

export interface Call {
  readonly target: string;
  /** The estimate, or its lower bound where `costMax` has the dimension too. */
  readonly cost: Units;
  /** Upper bounds. */
  readonly costMax?: Units | undefined;
  /** Who is charged. Default: `default`. */
  readonly tenant?: string | undefined;
  /** One of the policy's priorities. */
  readonly priority?: string | undefined;
  /** Up to 8 facts that limits and prices can depend on, such as `{ model: "gpt-5" }`. */
  readonly labels?: Readonly<Record<string, string | undefined>> | undefined;
  /** Calls with the same id share one place in the queue, in any process. Default: a random one. */
  readonly id?: string | undefined;
  /** The call is rejected as soon as it cannot start within this time, counted from when you ask. */
  readonly deadlineMs?: number | undefined;
  /**
   * Lets the cluster choose where the call goes: up to 16 upstreams of the policy that you can reach. Send the call to the
   * grant's `upstream`. It then has at most 7 labels, none of them `provider`. Needs feature level 5.
   */
  readonly upstreams?: readonly string[] | undefined;
  /** With `upstreams`, those that have failed this call. It goes to one of them only if no other can serve it. */
  readonly avoid?: readonly string[] | undefined;
  /** With `upstreams`, any text that names the call's conversation. Calls with the same text prefer the same upstream. */
  readonly affinity?: string | undefined;
}

/** The call may not be sent yet. */
export interface Deferred {
  readonly admitted: false;
  /** Continues or cancels the call, in any process. */
  readonly ticket: string;
  /** When to ask again. */
  readonly retryInMs: number;
  /** The estimated time until the start. */
  readonly earliestInMs: number | undefined;
  /** The number of calls ahead. */
  readonly place: number | undefined;
  /** The limit that has no room. */
  readonly limit: string | undefined;
  /** `limit` if the cluster said so. The others are the client's own. */
  readonly cause: "limit" | "overloaded" | "late" | "unanswered" | "held" | "local_share";
}

/** A checked copy of a call. */
export interface Checked extends Call {
  readonly tenant: string;
  readonly cost: Readonly<Record<string, number>>;
  readonly costMax: Readonly<Record<string, number>> | undefined;
  readonly labels: Readonly<Record<string, string>> | undefined;
}

/** A call that has its id. */
export type Named = Checked & { readonly id: string };

const KNOWN = ["target", "cost", "costMax", "tenant", "priority", "labels", "id", "deadlineMs", ...ROUTING_FIELDS];

/** To the cluster, an empty value counts as missing. */
export const checkLabels = check.map(LABELS_MAX, (field, value) => (value === "" ? value : check.name(field, value)));

export function checked(call: Call): Checked {
  check.fields("the call", call, KNOWN);
  const target = check.name("target", call.target);
  const [cost, costMax] = [check.units("cost", call.cost), check.optional("costMax", call.costMax, check.units)];
  const dimensions = Object.keys({ ...cost, ...costMax }).length;
  if (dimensions === 0 || dimensions > DIMENSIONS_MAX) {
    throw invalid("cost", `must name 1 to ${DIMENSIONS_MAX} dimensions, as in { requests: 1 }`);
  }
  if (!Object.values(cost).some(Boolean)) throw invalid("cost", "must have at least one unit in some dimension");
  for (const [dimension, most] of Object.entries(costMax ?? {})) {
    if (most < (own(cost, dimension) ?? 0)) throw invalid(`costMax.${dimension}`, `must be at least cost.${dimension}`);
  }
  const labels = check.optional("labels", call.labels, checkLabels);
  return {
    ...routingOf(call, labels),
    target,
    tenant: check.optional("tenant", call.tenant, check.name) ?? "default",
    priority: check.optional("priority", call.priority, check.name),
    cost,
    costMax,
    labels,
    id: check.optional("id", call.id, check.name),
    deadlineMs: check.optional("deadlineMs", call.deadlineMs, check.range(0, DURATION_MAX_MS)),
  };
}

/** What a call counts for while no node has estimated it. */
export const upperBounds = (call: Checked): Record<string, number> => ({ ...call.cost, ...call.costMax });
