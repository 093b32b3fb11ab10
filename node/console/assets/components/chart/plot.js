// Draws the picture of a chart.

import { h } from "../../lib/dom.js";
import { clock, date } from "../../lib/format.js";
import { runs, stack, timeTicks, valueTicks } from "./scale.js";

/** @import { ChartProps, Series } from "./index.js" */
/** @typedef {ReturnType<typeof measure>} Frame */

const TOP = 10;
const BOTTOM = 24;
const RIGHT = 6;
/** About the width of a digit on an axis, and the room for a time. */
const DIGIT = 7;
const TIME_LABEL = 84;
/** A time that is nearer to the right edge than this would be cut off. */
const HALF_LABEL = 20;
const HALF_LABEL_WITH_SECONDS = 28;
const BAR_MAX = 40;

/** @param {number} value */
const px = (value) => Math.round(value * 10) / 10;

/** The class that gives a series its colour. @param {Series} series @param {number} index */
export function colorOf(series, index) {
  return `color-${series.color ?? (index % 6) + 1}`;
}

/** Where times and values go. @param {ChartProps} props @param {number} width */
export function measure(props, width) {
  const { series, from, step, kind, caps = [], height = 190 } = props;
  const values = series.map((it) => it.values);
  const spans = kind === "line" ? values.flatMap((it) => stack([it])) : stack(values);
  const ends = spans.flatMap((it) => it.map((span) => span?.[1] ?? 0)).concat(caps.map((it) => it.value * 1.05));
  const [low, high] = [ends.reduce((a, b) => Math.min(a, b), 0), ends.reduce((a, b) => Math.max(a, b), 0)];
  const ticks = valueTicks(low, high, props.isDuration).map((value) => ({
    value,
    label: (props.axis ?? props.format)(value),
  }));
  const [least, most] = [ticks[0]?.value ?? 0, ticks.at(-1)?.value ?? 1];
  const left = Math.max(Math.max(...ticks.map((it) => it.label.length)) * DIGIT + 10, 44);
  const [right, bottom] = [Math.max(width - RIGHT, left + 1), height - BOTTOM];
  const length = Math.max(...values.map((it) => it.length), 1);
  const slot = (right - left) / length;
  return {
    ...{ width, height, left, right, bottom, length, slot, spans, ticks },
    /** @param {number} unixS */
    x: (unixS) => px(left + Math.min(Math.max((unixS - from) / step, 0), length) * slot),
    /** @param {number} index */
    middle: (index) => px(left + (index + 0.5) * slot),
    /** @param {number} value */
    y: (value) => px(bottom - ((value - least) / (most - least)) * (bottom - TOP)),
  };
}

/** @param {ChartProps} props @param {Frame} frame */
function axes({ from, step, days = false }, { left, right, bottom, length, ticks, x, y, width }) {
  /** @param {number} unixS */
  const offsetAt = (unixS) => (days ? 0 : -60 * new Date(unixS * 1000).getTimezoneOffset());
  const times = timeTicks(from, from + length * step, (right - left) / TIME_LABEL, step, offsetAt);
  /** @param {number} time */
  const label = (time) => {
    const isMidnight = times.step >= 3600 && (time + offsetAt(time)) % 86_400 === 0;
    return isMidnight ? date(time, { utc: days }) : clock(time, { seconds: times.step < 60 });
  };
  const places = times.ticks
    .map((time) => ({ time, at: x(days ? time + step / 2 : time) }))
    .filter(({ at }) => at < width - (times.step < 60 ? HALF_LABEL_WITH_SECONDS : HALF_LABEL));
  return [
    ticks.map(({ value, label }) => [
      h("line", { class: value === 0 ? "axis" : "grid-line", x1: left, x2: right, y1: y(value), y2: y(value) }),
      h("text", { x: left - 8, y: y(value) + 4, "text-anchor": "end" }, label),
    ]),
    places.map(({ time, at }) => [
      h("line", { class: "axis", x1: at, x2: at, y1: bottom, y2: bottom + 4 }),
      h("text", { x: at, y: bottom + 18, "text-anchor": "middle" }, label(time)),
    ]),
  ];
}

/** @param {([number, number] | null)[]} spans @param {number} open Index of the first incomplete step. @param {Frame} frame */
function bars(spans, open, { slot, middle, y }) {
  const width = px(Math.min(slot > 4 ? slot * 0.72 : slot, BAR_MAX));
  const shapes = spans.map((span, index) =>
    span && span[0] !== span[1]
      ? `M${px(middle(index) - width / 2)} ${y(span[0])}V${y(span[1])}h${width}V${y(span[0])}z`
      : "",
  );
  return [
    h("path", { class: "bars", d: shapes.slice(0, open).join("") }),
    h("path", { class: "bars open", d: shapes.slice(open).join("") }),
  ];
}

/** @param {([number, number] | null)[]} spans @param {number} open @param {Frame} frame @param {boolean} isFilled */
function lines(spans, open, { middle, y }, isFilled) {
  /** @param {[number, [number, number]][]} run @param {0 | 1} edge */
  const points = (run, edge) => run.map(([index, span]) => `${middle(index)} ${y(span[edge])}`).join("L");
  /** A run of one step becomes a dot. @param {(index: number) => boolean} includes */
  const line = (includes) =>
    runs(spans.map((it, index) => (includes(index) ? it : null)))
      .map((run) => `M${points(run, 1)}${run.length === 1 ? "h.1" : ""}`)
      .join("");
  const dots = runs(spans).filter((run) => run.length === 1);
  return [
    isFilled &&
      h("path", {
        class: "area",
        d: runs(spans)
          .map((run) => `M${points(run, 1)}L${points(run.toReversed(), 0)}z`)
          .join(""),
      }),
    h("path", { class: "line", d: line((index) => index < open) }),
    open < spans.length && h("path", { class: "line open", d: line((index) => index >= open - 1) }),
    h("path", { class: "line dots", d: dots.map((run) => `M${points(run, 1)}h.1`).join("") }),
  ];
}

/** @param {ChartProps} props @param {Frame} frame @param {string} id @param {number | undefined} reached The step whose values are shown. */
export function plot(props, frame, id, reached) {
  const { series, kind, caps = [], gaps = [] } = props;
  const { width, height, left, right, bottom, length, spans, x, y, middle } = frame;
  const open = props.lastIsOpen ? length - 1 : length;
  const hatch = { id, width: 6, height: 6, patternUnits: "userSpaceOnUse", patternTransform: "rotate(45)" };
  const markers = spans.map((it) => (reached === undefined || kind === "bars" ? null : it[reached]));
  return h(
    "svg",
    { width, height, "aria-hidden": true },
    h("defs", null, h("pattern", hatch, h("line", { class: "hatch", x1: 1, x2: 1, y1: 0, y2: 6 }))),
    axes(props, frame),
    gaps.map((it) =>
      h("rect", {
        class: "gap",
        x: x(it.from),
        width: Math.max(x(it.to) - x(it.from), 2),
        y: TOP,
        height: bottom - TOP,
        fill: `url(#${id})`,
      }),
    ),
    reached !== undefined &&
      h("line", { class: "cursor", x1: middle(reached), x2: middle(reached), y1: TOP, y2: bottom }),
    series.map((it, index) => {
      const own = spans[index] ?? [];
      const shapes = kind === "bars" ? bars(own, open, frame) : lines(own, open, frame, kind === "area");
      const marker = markers[index];
      return h(
        "g",
        { class: `series ${colorOf(it, index)}${it.dashed ? " dashed" : ""}` },
        shapes,
        marker && h("circle", { class: "marker", cx: middle(reached ?? 0), cy: y(marker[1]), r: 3.5 }),
      );
    }),
    caps.map((it) => h("line", { class: "cap", x1: left, x2: right, y1: y(it.value), y2: y(it.value) })),
  );
}
