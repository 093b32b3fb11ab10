// The arithmetic of axes and shapes.

/** @typedef {readonly (number | null)[]} Values One for each step; null where it is not known. */

/** Steps of time that people read easily, in seconds. */
const TIME_STEPS = [5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200, 86_400];
const DAY_S = 86_400;

/** The least of 1, 2, 2.5 and 5 times a power of ten that is at least `least`. @param {number} least */
function roundStep(least) {
  const power = 10 ** Math.floor(Math.log10(least));
  const factor = [1, 2, 2.5, 5].find((it) => it * power >= least && (it !== 2.5 || power >= 10));
  return (factor ?? 10) * power;
}

/**
 * Round values that include 0 and span `low` and `high`, in about five steps of at least 1.
 * @param {number} low @param {number} high @param {boolean} [isDuration] Microseconds get steps such as 30 s and 5 min.
 */
export function valueTicks(low, high, isDuration = false) {
  const [bottom, top] = [Math.min(low, 0), Math.max(high, isDuration ? 1000 : 1)];
  const least = Math.max((top - bottom) / 5, 1);
  const timeStep = isDuration && least > 5e6 ? TIME_STEPS.find((it) => it * 1e6 >= least) : undefined;
  const step = timeStep ? timeStep * 1e6 : roundStep(least);
  const first = Math.floor(bottom / step);
  return Array.from({ length: Math.ceil(top / step) - first + 1 }, (_, index) => (first + index) * step);
}

/**
 * At most about `most` round times from `from` up to `to`, in Unix time.
 * @param {number} from @param {number} to @param {number} most @param {number} leastStep
 * @param {(unixS: number) => number} offsetAt How many seconds the zone is ahead of UTC.
 */
export function timeTicks(from, to, most, leastStep, offsetAt) {
  const least = Math.max((to - from) / Math.max(most, 1), leastStep);
  const step = TIME_STEPS.find((it) => it >= least) ?? Math.ceil(least / DAY_S) * DAY_S;
  const ticks = [];
  for (let local = Math.ceil((from + offsetAt(from)) / step) * step; local < to + offsetAt(to); local += step) {
    ticks.push(local - offsetAt(local - offsetAt(from)));
  }
  return { step, ticks: [...new Set(ticks)].filter((it) => it >= from && it < to) };
}

/**
 * Piles series up: each value gets the span from the sum of those before it. Negative values hang below 0.
 * @param {readonly Values[]} series
 * @returns {([number, number] | null)[][]}
 */
export function stack(series) {
  /** @type {[number[], number[]]} */
  const [above, below] = [[], []];
  return series.map((values) =>
    values.map((value, index) => {
      if (value === null) return null;
      const sums = value < 0 ? below : above;
      const base = sums[index] ?? 0;
      sums[index] = base + value;
      return [base, base + value];
    }),
  );
}

/**
 * The runs of known items with their indices. A line is drawn through each, and never across what is missing.
 * @template T
 * @param {readonly (T | null)[]} items
 */
export function runs(items) {
  /** @type {[number, T][][]} */
  const found = [];
  items.forEach((item, index) => {
    if (item === null) return;
    if (index === 0 || items[index - 1] === null) found.push([]);
    found.at(-1)?.push([index, item]);
  });
  return found;
}
