// Turns the points of a history into the values of charts.

import { entry } from "../../lib/api.js";

/** @import { ClusterHistory, HistoryPoint } from "../../../types/api.js" */
/** @typedef {{ label: string, words: string, lengthS: number, stepS: number }} Range */
/** @typedef {{ from: number, to: number, step: number, lead: number }} Span The first `lead` steps only feed averages. */

/** At most 96 steps each, so that an answer for eight priorities stays small. */
export const RANGES = /** @satisfies {Record<string, Range>} */ ({
  "5m": { label: "5 min", words: "last 5 minutes", lengthS: 300, stepS: 5 },
  "15m": { label: "15 min", words: "last 15 minutes", lengthS: 900, stepS: 10 },
  "1h": { label: "1 h", words: "last hour", lengthS: 3600, stepS: 60 },
  "6h": { label: "6 h", words: "last 6 hours", lengthS: 21_600, stepS: 300 },
  "24h": { label: "24 h", words: "last 24 hours", lengthS: 86_400, stepS: 900 },
  "7d": { label: "7 d", words: "last 7 days", lengthS: 604_800, stepS: 7200 },
});

/** The most steps that an average spans: a minute in steps of 5 s. */
const WINDOW_MAX = 12;
/** A node tells the time in whole seconds, so a rate over less than this would be a guess. */
const OPEN_STEP_LEAST_S = 10;

/** Over how many steps the use of a limit is averaged: its period, if that is a few steps. @param {number} periodS @param {number} stepS */
export function windowOf(periodS, stepS) {
  const steps = periodS / stepS;
  return Number.isInteger(steps) && steps > 1 && steps <= WINDOW_MAX ? steps : 1;
}

/** What to ask for. It ends with the step that contains `now`. @param {Range} range @param {number} now @returns {Span} */
export function spanOf({ lengthS, stepS }, now) {
  const to = (Math.floor(now / stepS) + 1) * stepS;
  const lead = stepS < 3600 ? WINDOW_MAX - 1 : 0;
  return { from: to - lengthS - lead * stepS, to, step: stepS, lead };
}

/** The units that the calls of a point really used. @param {HistoryPoint} point @param {string} dimension */
export function usedBy(point, dimension) {
  return (entry(point.charged, dimension) ?? 0) + (entry(point.corrected, dimension) ?? 0);
}

/** A history laid out in steps. */
export class Timeline {
  /** The steps with their lead: each with its points, and the seconds of it that are on record. */
  #steps;
  #lead;

  /** @param {ClusterHistory} history @param {Span} span */
  constructor({ points, gaps, now_unix_s: now }, { from, to, step, lead }) {
    const begun = now - (now % step);
    const end = Math.max(
      Math.min(to, now - begun < OPEN_STEP_LEAST_S ? begun : begun + step),
      from + (lead + 1) * step,
    );
    this.#lead = lead;
    this.#steps = Array.from({ length: (end - from) / step }, (_, index) => {
      const [start, stop] = [from + index * step, Math.min(from + (index + 1) * step, now)];
      const missing = gaps.map((it) => Math.max(Math.min(it.to_unix_s, stop) - Math.max(it.from_unix_s, start), 0));
      const seconds = Math.max(
        missing.reduce((rest, it) => rest - it, stop - start),
        0,
      );
      const own = points.filter((it) => it.start_unix_s === start);
      // Use within a gap was recorded by a node that cannot vouch for the whole step.
      return { points: own, seconds: seconds === 0 && own.length > 0 ? Math.max(stop - start, 1) : seconds };
    });
    /** What a chart needs to know of the time. */
    this.axis = {
      from: from + lead * step,
      step,
      lastIsOpen: end > now,
      gaps: gaps
        .map((it) => ({ from: Math.max(it.from_unix_s, from + lead * step), to: Math.min(it.to_unix_s, end) }))
        .filter((it) => it.from < it.to),
    };
    /** Those of the range, also of a step that is too young to be drawn. */
    this.points = points.filter((it) => it.start_unix_s >= this.axis.from);
  }

  /**
   * Units for each `perS` seconds, averaged over what is on record of the last `window` steps. A step without a record is null.
   * @param {(point: HistoryPoint) => number} units @param {number} perS
   */
  rates(units, perS, window = 1) {
    const sums = this.#steps.map((it) => it.points.reduce((sum, point) => sum + units(point), 0));
    const rates = this.#steps.map(({ seconds }, index) => {
      if (seconds === 0) return null;
      const first = Math.max(index + 1 - window, 0);
      const time = this.#steps.slice(first, index + 1).reduce((sum, it) => sum + it.seconds, 0);
      // Refunds for calls of an earlier step can outweigh the use of this one.
      return (
        (Math.max(
          sums.slice(first, index + 1).reduce((sum, it) => sum + it, 0),
          0,
        ) *
          perS) /
        time
      );
    });
    return rates.slice(this.#lead);
  }

  /** A percentile of the waits of a priority; null where it had no call admitted. @param {string} priority @param {"p50_us" | "p95_us"} which */
  waits(priority, which) {
    return this.#steps
      .slice(this.#lead)
      .map((it) => it.points.find((point) => point.priority === priority)?.waits?.[which] ?? null);
  }

  /** The sum over the range. @param {(point: HistoryPoint) => number} units */
  total(units) {
    return this.points.reduce((sum, point) => sum + units(point), 0);
  }
}
