/** Chooses the upstream of a routed call in an outage, by what was last read of its target. It reads no clock. */

import { upperBounds, type Named } from "../call/index.js";
import { pinned, PROVIDER } from "../call/routing.js";
import { homeIn, TOKENS } from "./home.js";
import { accountOf, isPriced, isSame, labelOf, matches, providerLimitsOf, selects, upstreamOf } from "./target.js";
import type { Target, Upstream } from "./target.js";

/** Those that pass the test, or all if none does. */
function preferred<T>(all: readonly T[], isGood: (it: T) => boolean): readonly T[] {
  const good = all.filter(isGood);
  return good.length > 0 ? good : all;
}

/**
 * The call at each upstream that may serve it, in groups with equal `spill_after`, the least first. Without a known
 * target, all that it lists are one group. A call that is not routed is its own only candidate.
 */
export function candidatesOf(call: Named, target: Target | undefined): Named[][] {
  const { upstreams: listed, avoid = [] } = call;
  if (!listed) return [[call]];
  const [policy, model] = [target?.policy ?? {}, labelOf(call, "model")];
  const known: readonly Upstream[] = target ? (policy.upstreams ?? []) : listed.toSorted().map((name) => ({ name }));
  const matching = known.flatMap(({ name: knownName, models = [], only, spill_after_us: spillUs = 0 }) => {
    const name = listed.find((it) => isSame(it, knownName));
    const serves = (models.length === 0 || model === "" || matches(models, model)) && selects(only, call, policy);
    return name !== undefined && serves ? [{ name, spillUs, call: pinned(call, name) }] : [];
  });
  // A call that generates nothing needs no price.
  const priced = preferred(matching, (it) => isPriced(it.call, policy));
  const left = preferred(priced, ({ name }) => !avoid.some((it) => isSame(it, name)));
  const spills = [...new Set(left.map((it) => it.spillUs))].sort((a, b) => a - b);
  return spills.map((us) => left.filter((it) => it.spillUs === us).map((it) => it.call));
}

/** Some of a group of the call's candidates, beginning with its home, or with a random one if it has none. */
export function ordered(call: Named, group: readonly Named[], target: Target | undefined): readonly Named[] {
  const [first] = group;
  if (first && call.affinity !== undefined && target?.policy.affinity_wait_us !== 0) {
    const isFirst = (it: Named): boolean => labelOf(it, PROVIDER) === labelOf(first, PROVIDER);
    const peers = candidatesOf({ ...call, avoid: [] }, target).find((it) => it.some(isFirst)) ?? group;
    const home = homeIn(group, peers, target ?? { policy: {} }, call.affinity);
    if (home >= 0) return [...group.slice(home), ...group.slice(0, home)];
  }
  return drawn(group, target, Math.random());
}

/** A group of candidates, beginning with the one that the point falls on. Each has a part in proportion to its caps. */
export function drawn(group: readonly Named[], target: Target | undefined, point: number): readonly Named[] {
  if (group.length < 2) return group;
  const sizes = target ? sizesOf(group, target) : group.map(() => 1);
  let rest = point * sizes.reduce((sum, it) => sum + it, 0);
  const found = sizes.findIndex((it) => (rest -= it) < 0);
  const first = Math.max(found, 0);
  return [...group.slice(first), ...group.slice(0, first)];
}

/** Caps on tokens, or else slots, or else caps on requests. A candidate that lacks the measure gets the others' mean. */
function sizesOf(group: readonly Named[], target: Target): number[] {
  const slots = group.map((call) => target.upstreams?.find((it) => isSame(it.name, labelOf(call, PROVIDER)))?.slots);
  // The cap of an upstream that names no limits shows only how busy it has been.
  const measures = [
    group.map((it) => rateOf(it, target, TOKENS, false)),
    slots.map((it) => it ?? undefined),
    group.map((it) => rateOf(it, target, TOKENS, true)),
    group.map((it) => rateOf(it, target, ["requests"], false)),
    group.map((it) => rateOf(it, target, ["requests"], true)),
  ];
  const sizes = measures.find((it) => !it.includes(undefined)) ?? measures.find((it) => it.some(Boolean));
  const known = sizes?.filter((it) => it !== undefined) ?? [];
  const mean = known.length > 0 ? known.reduce((sum, it) => sum + it, 0) / known.length : 1;
  return group.map((_, at) => sizes?.[at] ?? mean);
}

/** The least units a microsecond that the provider's limits allow the call's model, in any of these dimensions. */
function rateOf(call: Named, target: Target, dimensions: string[], takesSearched: boolean): number | undefined {
  const counted = dimensions.filter((it) => it in upperBounds(call));
  const declared = providerLimitsOf(target.policy, upstreamOf(call, target.policy))
    .filter((it) => selects(it.only, call, target.policy))
    .map((it) => ({ ...it, cap: it.start_cap ?? it.cap }));
  const followed = accountOf(call, target)?.limits?.filter(
    ({ reported, name }) => takesSearched || Boolean(reported) || declared.some((it) => it.name === name && it.cap),
  );
  const rates = (followed ?? declared).flatMap(({ dimension, cap, per_us }) =>
    counted.includes(dimension) && cap && per_us ? [cap / per_us] : [],
  );
  return rates.length > 0 ? Math.min(...rates) : undefined;
}
