/**
 * The share of a target's caps that one client may use on its own. It reads no clock.
 *
 * Each limit gets a bucket that holds a quarter of the share, is empty when the outage begins, and refills with three
 * quarters of it in a period. So no period has more than the share, unless a call takes over a quarter of it. Such a
 * call may go when the bucket is full, and leaves it in debt. Limits with `each` are left to the reports, and
 * so is credit, of which the policy shows only the opening balance.
 */

import type { Checked } from "../call/index.js";
import { own } from "../util/index.js";
import { accountOf, capOf, chargeOf, providerLimitsOf, selects, spelt, upstreamOf } from "./target.js";
import type { Limit, Policy, ProviderAccount, Target, Upstream } from "./target.js";

const HOUR_US = 3_600_000_000;
/** The longest of each unit of the calendar, in hours. Any other counts as a month. */
const CALENDAR_HOURS = { day: 25, week: 7 * 24 + 1, quarter: 92 * 24, year: 366 * 24 };
const MONTH_HOURS = 31 * 24;

interface Bucket {
  readonly limit: Limit;
  /** The provider account whose calls it counts, unless it counts all. */
  readonly account: string | undefined;
  readonly depth: number;
  readonly unitsPerMs: number;
  /** Shared with the bucket that takes its place when the policy is read again. */
  readonly state: { level: number; at: number };
}

const isSlots = (limit: Limit): boolean => /slots$/i.test(limit.kind ?? "");
const unitOf = (limit: Limit): string => limit.calendar?.toLowerCase().split("_").at(-1) ?? "";
const keyOf = (account: ProviderAccount): string => JSON.stringify([account.provider, account.models]);
/** Stands for the provider accounts that were unknown when the target was read: those of an upstream, or all others. */
const othersOf = (upstream: Upstream | undefined): string => `others ${upstream?.name ?? ""}`;

export class LocalShare {
  readonly #target: Target;
  readonly #share: number;
  readonly #scoped: readonly Limit[];
  readonly #buckets = new Map<string, Bucket>();
  /** The slots that ungated calls hold, by limit. */
  readonly #held: Map<string | undefined, number>;

  constructor(target: Target, share: number, before?: LocalShare) {
    [this.#target, this.#share] = [target, share];
    this.#scoped = target.policy.scoped_limits?.filter((it) => it.enforce !== false && unitOf(it) !== "never") ?? [];
    this.#held = before ? before.#held : new Map<string | undefined, number>();
    const add = (limit: Limit, cap: number, perUs: number, account?: string): void => {
      const key = JSON.stringify([limit.name, limit.dimension, account]);
      const state = (before && before.#buckets.get(key)?.state) ?? { level: 0, at: -Infinity };
      const unitsPerMs = (0.75 * cap * share) / Math.max(perUs / 1000, 1);
      this.#buckets.set(key, { limit, account, depth: (cap * share) / 4, unitsPerMs, state });
    };
    const shared = [...(target.policy.limits ?? []), ...this.#scoped.filter((it) => !it.each && !isSlots(it))];
    for (const limit of shared) {
      const perUs = limit.per_us || HOUR_US * (own(CALENDAR_HOURS, unitOf(limit)) ?? MONTH_HOURS);
      add(limit, limit.cap ?? 0, perUs + (target.limits?.find((it) => it.name === limit.name)?.guard_us ?? 0));
    }
    for (const upstream of [undefined, ...(target.policy.upstreams ?? [])]) {
      const starting = startingLimits(target.policy, upstream);
      for (const limit of starting) add(limit, limit.cap ?? 0, limit.per_us ?? 0, othersOf(upstream));
    }
    for (const account of target.provider_accounts ?? []) {
      for (const limit of account.limits ?? []) add(limit, limit.pace || 1, limit.per_us ?? 0, keyOf(account));
    }
  }

  /**
   * Charges a call to all limits or to none, in an outage that began at `since`. Returns what frees its slots, or the
   * milliseconds to wait, which are 0 for a slot, or `undefined` if it never fits.
   */
  take(call: Checked, since: number, at: number): { free: () => void } | number | undefined {
    const { policy } = this.#target;
    const charge = chargeOf(call, policy);
    const unitsIn = (limit: Limit): number =>
      selects(limit.only, call, policy) ? (spelt(charge, limit.dimension) ?? 0) : 0;
    const scoped = this.#scoped.filter((it) => unitsIn(it) > 0);
    const known = accountOf(call, this.#target);
    const account = known ? keyOf(known) : othersOf(upstreamOf(call, policy));
    const buckets = [...this.#buckets.values()].filter(
      (it) => (it.account ?? account) === account && unitsIn(it.limit) > 0,
    );
    if (scoped.some((it) => capOf(it, call, policy) === 0) || buckets.some((it) => it.depth === 0)) return undefined;
    const waitMs = Math.max(0, ...buckets.map((it) => waitFor(it, unitsIn(it.limit), since, at)));
    const slots = scoped.filter((it) => isSlots(it) && !it.each);
    const isTaken = (limit: Limit): boolean => {
      const held = this.#held.get(limit.name) ?? 0;
      return held > 0 && held + unitsIn(limit) > (limit.cap ?? 0) * this.#share;
    };
    if (waitMs > 0 || slots.some(isTaken)) return waitMs;
    for (const bucket of buckets) bucket.state.level -= unitsIn(bucket.limit);
    const hold = (sign: number): void => {
      for (const limit of slots) this.#held.set(limit.name, (this.#held.get(limit.name) ?? 0) + sign * unitsIn(limit));
    };
    hold(1);
    return { free: () => hold(-1) };
  }
}

function waitFor({ state, depth, unitsPerMs }: Bucket, units: number, since: number, at: number): number {
  // Credit from before the outage is void, since the cluster has granted that capacity. Debt is not.
  if (state.at < since) [state.level, state.at] = [Math.min(state.level + (since - state.at) * unitsPerMs, 0), since];
  [state.level, state.at] = [Math.min(state.level + (at - state.at) * unitsPerMs, depth), at];
  return (Math.min(units, depth) - state.level) / unitsPerMs;
}

/** The limits with which a new provider account starts. */
function startingLimits(policy: Policy, upstream: Upstream | undefined): Limit[] {
  const usual = (dimension: string, perUs: number): number =>
    (dimension === "requests" ? 1 : 1000) * Math.ceil(perUs / 1e6);
  const declared = providerLimitsOf(policy, upstream).map((it) => ({
    ...it,
    cap: it.start_cap ?? it.cap ?? usual(it.dimension, it.per_us ?? 0),
  }));
  const general = [...declared, ...(policy.limits ?? [])].filter((it) => Object.keys(it.only ?? {}).length === 0);
  const open = ["requests", "tokens"].filter(
    (it) => policy.provider && !general.some((limit) => limit.dimension === it),
  );
  return [...declared, ...open.map((dimension) => ({ dimension, cap: usual(dimension, 1e6), per_us: 1e6 }))];
}
