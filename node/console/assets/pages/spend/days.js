// Ranges of days. Spend is recorded by days in UTC, so the browser's time zone has no part in them.

/** @typedef {{ from: string, to: string }} Days The first and the last, written as 2026-03-31. */
/** @typedef {(typeof PRESETS)[number]["value"]} Preset */

export const DAY_S = 86_400;
/** The most that a node reads at once. */
export const DAYS_MAX = 400;

export const PRESETS = /** @type {const} */ ([
  { value: "today", label: "Today" },
  { value: "week", label: "7 days" },
  { value: "month", label: "This month" },
  { value: "last-month", label: "Last month" },
]);

const LONG = new Intl.DateTimeFormat("en-US", { year: "numeric", month: "short", day: "numeric", timeZone: "UTC" });

/** @param {number} unixS */
export function dayOf(unixS) {
  return new Date(unixS * 1000).toISOString().slice(0, 10);
}

/** In Unix time. @param {string} day */
export function startOf(day) {
  return Date.parse(`${day}T00:00:00Z`) / 1000;
}

export function today() {
  return dayOf(Date.now() / 1000);
}

/** False also for a day that its month lacks. @param {string} text */
export function isDay(text) {
  return /^\d{4}-\d\d-\d\d$/.test(text) && startOf(text) >= 0 && dayOf(startOf(text)) === text;
}

/** @param {Days} days */
export function lengthOf({ from, to }) {
  return (startOf(to) - startOf(from)) / DAY_S + 1;
}

/** @param {Preset} preset @param {string} to Today. @returns {Days} */
export function daysOf(preset, to = today()) {
  /** @type {(day: string, days: number) => string} */
  const before = (day, days) => dayOf(startOf(day) - days * DAY_S);
  /** @param {string} day */
  const month = (day) => ({ from: `${day.slice(0, 8)}01`, to: day });
  switch (preset) {
    case "today":
      return { from: to, to };
    case "week":
      return { from: before(to, 6), to };
    case "month":
      return month(to);
    case "last-month":
      return month(before(month(to).from, 1));
  }
}

/** Why these days cannot be read; empty if they can. @param {Days} days */
export function faultOf(days) {
  if (!isDay(days.from) || !isDay(days.to)) return "Choose a first and a last day.";
  if (days.from > days.to) return "The first day is after the last one.";
  return lengthOf(days) > DAYS_MAX ? `Choose at most ${DAYS_MAX} days.` : "";
}

/** "Mar 1 – 31, 2026". @param {Days} days */
export function describe({ from, to }) {
  return LONG.formatRange(startOf(from) * 1000, startOf(to) * 1000);
}
