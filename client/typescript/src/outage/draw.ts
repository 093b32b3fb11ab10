/** Chooses the upstream of a routed call in an outage, by what was last read of its target. It reads no clock. */

import { upperBounds, type Named } from "../call/index.js";
import { hashOf, pinned, PROVIDER } from "../call/routing.js";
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

// A conversation's home is found as the cluster does, by weighted rendezvous hashing in integers.

/** 1 and the natural logarithm of 2 in fixed point. */
const [ONE, LN_2] = [1n << 31n, 1_488_522_236n];

function fold(state: bigint, word: bigint): bigint {
  return BigInt.asUintN(64, (((state << 29n) | (state >> 35n)) ^ word) * 0x9e3779b97f4a7c15n);
}

function finish(state: bigint): bigint {
  const mixed = BigInt.asUintN(64, (state ^ (state >> 32n)) * 0xbf58476d1ce4e5b9n);
  return mixed ^ (mixed >> 29n);
}

/** An exponentially distributed number for an upstream's name and a seed: about -ln(hash / 2^64), in fixed point. */
function distanceOf(name: string, seed: bigint): bigint {
  const bytes = new TextEncoder().encode(name);
  let state = fold(0n, BigInt(bytes.length));
  for (let at = 0; at <= bytes.length; at += 8) {
    const word = bytes.subarray(at, at + 8).reduceRight((high, byte) => (high << 8n) | BigInt(byte), 0n);
    state = fold(state, word);
  }
  const hash = finish(fold(state, seed));
  const halvings = BigInt(hash === 0n ? 64 : 64 - hash.toString(2).length);
  const m = (hash << halvings) >> 33n;
  const z = ((ONE - m) * ONE) / (ONE + m);
  return LN_2 * halvings + 2n * (z + (((z * z) / ONE) * z) / ONE / 3n);
}

/** Named caps on tokens, or slots if more upstreams have those. One without a size gets the others' mean. */
function sizesOf(peers: readonly Named[], target: Target): bigint[] {
  const whole = (size: unknown): bigint | undefined => (typeof size === "number" ? BigInt(size) : undefined);
  const caps = peers.map((it) => whole(rowFor(it, target)?.tokens_cap));
  const slots = peers.map((call) =>
    whole(target.upstreams?.find((it) => isSame(it.name, labelOf(call, PROVIDER)))?.slots),
  );
  const knownOf = (all: (bigint | undefined)[]): bigint[] => all.filter((it) => it !== undefined);
  const sizes = knownOf(slots).length > knownOf(caps).length ? slots : caps;
  const known = knownOf(sizes);
  const mean = known.reduce((sum, it) => sum + it, 0n) / BigInt(known.length || 1) || 1n;
  return sizes.map((it) => it ?? mean);
}

/**
 * The position of an affinity's home in a group, or -1 if none there has a size above 0. The peers are the group and
 * those with its `spill_after` that were ruled out. All count for the sizes, so that the others' conversations stay.
 */
function homeIn(group: readonly Named[], peers: readonly Named[], target: Target, affinity: string): number {
  const [seed, sizes] = [finish(fold(0n, hashOf(affinity))), sizesOf(peers, target)];
  let nearest = { at: -1, distance: 1n, size: 0n };
  for (const [at, call] of group.entries()) {
    const name = labelOf(call, PROVIDER);
    const size = sizes[peers.findIndex((it) => labelOf(it, PROVIDER) === name)] ?? 0n;
    const distance = distanceOf(name.normalize(), seed);
    if (distance * nearest.size < nearest.distance * size) nearest = { at, distance, size };
  }
  return nearest.at;
}
