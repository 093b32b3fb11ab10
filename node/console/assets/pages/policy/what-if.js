// The recent calls of a target, replayed under the edited policy and beside today's.

import { card } from "../../components/card.js";
import { button } from "../../components/controls.js";
import { empty, failure, notice } from "../../components/notice.js";
import { table } from "../../components/table.js";
import { badge, name, tenantLink, twoLines } from "../../components/text.js";
import { asApiError, entry, postFile } from "../../lib/api.js";
import { drawn, h } from "../../lib/dom.js";
import { MONEY, NONE, amount, count, duration, figure, fullness, percent, plural, sentence } from "../../lib/format.js";

/** @import { ReplayResponse, ReplayResult, ReplayedCalls, ReplayedLimit, ReplayedUpstream } from "../../../types/api.js" */
/** @import { ApiError } from "../../lib/api.js" */
/** @import { Child } from "../../lib/dom.js" */
/** @import { Page } from "../../lib/page.js" */
/** @import { Checked } from "./check.js" */
/** @typedef {{ title: string, of: (result: ReplayResult) => number, format: (value: number) => string, better?: 1 | 0 | -1 }} Measure */

const ID = "what-if";

/** @param {Page} page */
export function whatIf(page) {
  let busy = false;
  /** @type {{ text: string, replays: ReplayResponse[], error?: ApiError } | undefined} */
  let last;
  /** @param {string} text */
  const run = async (text) => {
    busy = true;
    try {
      last = { text, replays: (await postFile("v1/policy/what-if", {}, text, page.signal)).targets };
    } catch (error) {
      last = { text, replays: [], error: asApiError(error) };
    }
    busy = false;
    await drawn();
    // It may be below the window, but a user who has gone on typing is not to be carried off.
    if (!(document.activeElement instanceof HTMLTextAreaElement)) document.getElementById(ID)?.focus();
  };
  return {
    forget: () => (last = undefined),
    /** @param {Checked | undefined} valid */
    button: (valid) => {
      const disabled = !valid?.plans.some((it) => it.version > 0);
      return button(
        { icon: "play", busy, disabled, onclick: () => valid && run(valid.text) },
        busy ? "Replaying…" : "What if",
      );
    },
    /** @param {string} text In the editor now. @param {string} target @param {number} inForce */
    view: (text, target, inForce) => {
      if (!last) return undefined;
      const { replays, error } = last;
      /** @param {ReplayResponse} it */
      const why = (it) =>
        text !== last?.text
          ? "The text has changed"
          : it.target === target && it.version !== inForce
            ? "Another version is in force"
            : "";
      const cards = replays.map((it) => replayCard(it, it.target !== target || replays.length > 1, why(it)));
      return h(
        "div",
        { id: ID, class: "stack", tabindex: -1 },
        error && failure(error, "The calls could not be replayed"),
        cards,
      );
    },
  };
}

/** @param {ReplayResponse} replay @param {boolean} isNamed @param {string} stale Why it is out of date; empty if it is not. */
function replayCard({ target, version, calls, span_us, observed, current, proposed, notes }, isNamed, stale) {
  const title = ["What if", isNamed && [": ", name(target)]];
  const footer =
    notes.length > 0 &&
    h(
      "ul",
      { class: "notes" },
      notes.map((it) => h("li", null, sentence(it))),
    );
  const outdated =
    stale && notice({ tone: "warn", role: "status" }, `${stale} since this replay. Press “What if” again.`);
  if (!observed || !current || !proposed) {
    return card(
      { key: target, title, footer },
      outdated,
      empty({ title: "There are no calls to replay", icon: "play" }, "Try again when the target has had traffic."),
    );
  }
  const about = `${plural(calls, "recent call")} from ${duration(span_us)}, run through the real rules under version ${version} and under your text.`;
  /** @param {string} heading @param {Child} content */
  const part = (heading, content) => [h("h3", null, heading), content];
  return card(
    {
      key: target,
      title,
      about,
      footer,
      actions: stale && badge({ tone: "warn" }, "Out of date"),
      class: stale ? "replay stale" : "replay",
    },
    outdated,
    h(
      "div",
      null,
      h("p", { class: "upshot" }, upshot(current, proposed)),
      h("p", { class: "muted" }, nearness(observed, current)),
    ),
    totals(observed, current, proposed),
    part("By priority", groups("Priority", current.priorities, proposed.priorities, name)),
    proposed.tenants.length > 0 &&
      part("By tenant, the most affected first", groups("Tenant", current.tenants, proposed.tenants, tenantLink)),
    proposed.upstreams.length + current.upstreams.length > 0 &&
      part("By upstream", upstreams(current.upstreams, proposed.upstreams)),
    proposed.limits.length + current.limits.length > 0 && part("By limit", limits(current.limits, proposed.limits)),
  );
}

/** @param {ReplayResult} current @param {ReplayResult} proposed */
function upshot({ all: before }, { all: after }) {
  if (!before || !after) return "";
  const more = after.admitted - before.admitted;
  const admitted =
    more === 0 ? "the same number of calls" : plural(Math.abs(more), more > 0 ? "more call" : "fewer call");
  const [was, is] = [duration(before.wait_p95_us), duration(after.wait_p95_us)];
  return `Your policy would have admitted ${admitted}, and 95% of the calls would have waited at most ${is}, ${was === is ? "as now" : `instead of ${was}`}.`;
}

/** How far the replay can be trusted. @param {ReplayResult} observed @param {ReplayResult} current */
function nearness({ all: real }, { all: replayed }) {
  if (!real || !replayed) return "";
  const off =
    real.admitted > 0 && real.admitted !== replayed.admitted
      ? `, which is ${percent(Math.abs(replayed.admitted / real.admitted - 1))} off`
      : "";
  return (
    `As a check, the replay of the unchanged policy admits ${plural(replayed.admitted, "call")} against ${count(real.admitted)} observed${off}. ` +
    `Its p95 is ${duration(replayed.wait_p95_us)} against ${duration(real.wait_p95_us)}. Read the differences with that error in mind.`
  );
}

/** @param {ReplayResult} observed @param {ReplayResult} current @param {ReplayResult} proposed */
function totals(observed, current, proposed) {
  /** @type {(title: string, field: Exclude<keyof ReplayedCalls, "name" | "limit">, better: 1 | -1) => Measure} */
  const measure = (title, field, better) => ({
    title,
    better,
    of: (it) => it.all?.[field] ?? 0,
    format: field.endsWith("_us") ? duration : count,
  });
  const dimensions = [...new Set([current, proposed].flatMap((it) => Object.keys(it.used)))];
  dimensions.sort((a, b) => Number(a === MONEY) - Number(b === MONEY));
  /** @type {Measure[]} */
  const rows = [
    measure("Calls admitted", "admitted", 1),
    measure("Calls that had to wait", "deferred", -1),
    measure("Calls rejected", "rejected", -1),
    measure("Calls given up", "given_up", -1),
    measure("Calls still waiting", "waiting", -1),
    measure("Wait, p50", "wait_p50_us", -1),
    measure("Wait, p95", "wait_p95_us", -1),
    ...dimensions.map((it) => ({
      title: it === MONEY ? "Spend" : `Use of ${it}`,
      of: (/** @type {ReplayResult} */ { used }) => entry(used, it) ?? 0,
      format: (/** @type {number} */ value) => figure(value, it),
    })),
  ];
  /** @param {Measure} it */
  const difference = ({ of, format, better = 0 }) => {
    const by = of(proposed) - of(current);
    if (by === 0) return h("span", { class: "muted" }, NONE);
    return badge(
      { tone: better === 0 ? "neutral" : by * better > 0 ? "good" : "warn", icon: by > 0 ? "up" : "down" },
      `${by > 0 ? "+" : "−"}${format(Math.abs(by))}`,
    );
  };
  return table({
    label: "All calls",
    rows,
    key: (it) => it.title,
    columns: [
      { title: "All calls", cell: (it) => name(it.title) },
      { title: "Observed", numeric: true, cell: (it) => h("span", { class: "muted" }, it.format(it.of(observed))) },
      { title: "Today's policy", numeric: true, cell: (it) => it.format(it.of(current)) },
      { title: "Your policy", numeric: true, cell: (it) => h("strong", null, it.format(it.of(proposed))) },
      { title: "Difference", numeric: true, cell: difference },
    ],
  });
}

/** The rows of both replays, by name. @template {{ name: string }} T @param {T[]} current @param {T[]} proposed */
function paired(current, proposed) {
  const all = [...new Set([...proposed, ...current].map((it) => it.name))];
  return all.map((name) => ({
    name,
    before: current.find((it) => it.name === name),
    after: proposed.find((it) => it.name === name),
  }));
}

/** A cell with today's figure and the new one, or with one if they agree. @template T @param {(row: T) => string} format */
function shift(format) {
  return (/** @type {{ before: T | undefined, after: T | undefined }} */ { before, after }) => {
    const [was, is] = [before ? format(before) : NONE, after ? format(after) : NONE];
    return was === is ? is : [h("span", { class: "muted" }, `${was} → `), h("strong", null, is)];
  };
}

/** @param {string} title @param {ReplayedCalls[]} current @param {ReplayedCalls[]} proposed @param {(name: string) => Child} show */
function groups(title, current, proposed, show) {
  /** @type {(title: string, format: (row: ReplayedCalls) => string) => { title: string, numeric: true, cell: ReturnType<typeof shift<ReplayedCalls>> }} */
  const column = (title, format) => ({ title, numeric: true, cell: shift(format) });
  return table({
    label: `Calls by ${title.toLowerCase()}`,
    rows: paired(current, proposed),
    key: (it) => it.name,
    columns: [
      { title, cell: (it) => show(it.name) },
      column("Calls admitted", (it) => count(it.admitted)),
      column("Had to wait", (it) => count(it.deferred)),
      column("Rejected or given up", (it) => count(it.rejected + it.given_up)),
      column("Wait, p50", (it) => duration(it.wait_p50_us)),
      column("Wait, p95", (it) => duration(it.wait_p95_us)),
      {
        title: "Would be held by",
        cell: ({ after }) => (after?.limit ? name(after.limit) : h("span", { class: "muted" }, NONE)),
      },
    ],
  });
}

/** @param {ReplayedUpstream[]} current @param {ReplayedUpstream[]} proposed */
function upstreams(current, proposed) {
  /** @type {(title: string, format: (row: ReplayedUpstream) => string) => { title: string, numeric: true, cell: ReturnType<typeof shift<ReplayedUpstream>> }} */
  const column = (title, format) => ({ title, numeric: true, cell: shift(format) });
  const all = [...current, ...proposed];
  const dimensions = ["tokens", MONEY].filter((dimension) => all.some((it) => entry(it.used, dimension)));
  return table({
    label: "Calls by upstream",
    rows: paired(current, proposed),
    key: (it) => it.name,
    columns: [
      { title: "Upstream", cell: (it) => twoLines(name(it.name), !it.before ? "New" : !it.after && "Removed") },
      column("Calls admitted", (it) => count(it.admitted)),
      column("Wait, p50", (it) => duration(it.wait_p50_us)),
      column("Wait, p95", (it) => duration(it.wait_p95_us)),
      ...dimensions.map((dimension) =>
        column(dimension === MONEY ? "Spend" : "Tokens", (it) => figure(entry(it.used, dimension) ?? 0, dimension)),
      ),
    ],
  });
}

/** @param {ReplayedLimit[]} current @param {ReplayedLimit[]} proposed */
function limits(current, proposed) {
  /** @type {typeof shift<ReplayedLimit>} */
  const cell = shift;
  return table({
    label: "Calls by limit",
    rows: paired(current, proposed),
    key: (it) => it.name,
    columns: [
      { title: "Limit", cell: (it) => twoLines(name(it.name), !it.before ? "New" : !it.after && "Removed") },
      {
        title: "Cap",
        wide: true,
        cell: (row) => h("span", { class: "name" }, cell((it) => amount(it.cap, it.dimension))(row)),
      },
      { title: "Highest use", numeric: true, cell: cell((it) => figure(it.peak, it.dimension)) },
      { title: "Of the cap", numeric: true, cell: cell((it) => percent(fullness(it.peak, it.cap))) },
      { title: "Calls held", numeric: true, cell: cell((it) => count(it.held)) },
    ],
  });
}
