/** Finds a conversation's home as the cluster does, by weighted rendezvous hashing in integers. */

import type { Named } from "../call/index.js";
import { hashOf, PROVIDER } from "../call/routing.js";
import { isSame, labelOf, rowFor, type Target } from "./target.js";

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
export function homeIn(group: readonly Named[], peers: readonly Named[], target: Target, affinity: string): number {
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
