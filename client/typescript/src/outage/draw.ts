/** Chooses the upstream of a routed call in an outage, by what was last read of its target. It reads no clock. */

import { upperBounds, type Named } from "../call/index.js";
import { pinned, PROVIDER } from "../call/routing.js";
import { homeIn } from "./home.js";
import { isSame, labelOf, matches, priceOf, rowFor, selects, type Target, type Upstream } from "./target.js";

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
  const priced = preferred(matching, (it) => priceOf(it.call, policy) !== undefined);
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

/** A group of candidates, beginning with the one that the point falls on. Each has a part in proportion to its weight. */
export function drawn(group: readonly Named[], target: Target | undefined, point: number): readonly Named[] {
  if (group.length < 2) return group;
  const sizes = group.map((it) => weightOf(it, target));
  let rest = point * sizes.reduce((sum, it) => sum + it, 0);
  const found = sizes.findIndex((it) => (rest -= it) < 0);
  const first = Math.max(found, 0);
  return [...group.slice(first), ...group.slice(0, first)];
}

/** An older node sends no weights, so all are equal. */
function weightOf(call: Named, target: Target | undefined): number {
  const row = target && rowFor(call, target);
  const hasTokens = ["tokens", "input_tokens"].some((it) => it in upperBounds(call));
  return row ? ((hasTokens ? row.weight : row.weight_without_tokens) ?? 0) : 1;
}
