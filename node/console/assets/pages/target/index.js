// One target: which limit binds, and its use, waits and shares over time.

import { card, pageHeader, stat, stats } from "../../components/card.js";
import { CONDITIONS, conditionBadge } from "../../components/condition.js";
import { button, searchBox, segments } from "../../components/controls.js";
import { confirmDialog } from "../../components/dialog.js";
import { icon } from "../../components/icon.js";
import { empty, loaded, notice } from "../../components/notice.js";
import { targetPicker } from "../../components/picker.js";
import { name } from "../../components/text.js";
import { post } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { MONEY, NONE, compact, dateTime, dollars, list, plural } from "../../lib/format.js";
import { link } from "../../lib/link.js";
import { session } from "../../lib/session.js";
import { callsChart, cappedOf, hasSpend, spendChart, useChart, waitsChart } from "./charts.js";
import { waitingIn } from "./limits.js";
import { clockKey, readPast, readShares } from "./past.js";
import { RANGES, usedBy } from "./series.js";
import { priorityShares, tenantShares } from "./shares.js";
import { limitsCard, providerCard, regionsCard } from "./tables.js";
import { verdictOf } from "./verdict.js";

/** @import { ClusterHistory, HistoryPoint, Target } from "../../../types/api.js" */
/** @import { Page } from "../../lib/page.js" */
/** @import { Past } from "./past.js" */
/** @import { Verdict } from "./verdict.js" */

export const stylesheet = new URL("style.css", import.meta.url);

const EVERY_MS = 2000;
const LATELY_S = 60;
/** A policy may have more than a hundred limits. */
const CHARTS_AT_FIRST = 4;
const RANGE_NAMES = /** @type {(keyof typeof RANGES)[]} */ (Object.keys(RANGES));

/** The history of a single tenant has no steps below a minute. */
const rangeNames = () => RANGE_NAMES.filter((it) => session.hasAllTenants || RANGES[it].stepS >= 60);
/** @param {Page} page */
const rangeName = (page) => page.choice("range", rangeNames(), session.hasAllTenants ? "5m" : "1h");

/** The tenant whose history is shown to a principal that may not see all. @param {Page} page */
function tenantOf(page) {
  if (session.hasAllTenants) return "";
  return session.boundTenant || page.param("tenant") || session.usualTenant;
}

/** @param {Page} page */
function pollsOf(page) {
  const target = page.param("name");
  const subject = () => ({ target, tenant: tenantOf(page), range: RANGES[rangeName(page)] });
  const present = page.read("v1/target", () => ({ target, brief: true }), EVERY_MS);
  const mayRead = () => session.can("observer") && (present.error?.isOutage ?? true);
  /** Often enough to see each step grow. @param {number} leastMs */
  const pace = (leastMs) => () => Math.min(Math.max(subject().range.stepS * 100, leastMs), 60_000);
  const past = page.poll({
    read: (signal) => readPast(subject(), signal),
    key: () => (mayRead() && (session.hasAllTenants || tenantOf(page)) ? JSON.stringify(subject()) : null),
    subject: () => tenantOf(page),
    everyMs: pace(2500),
  });
  const shares = page.poll({
    read: (signal) => readShares(subject(), signal),
    key: () => (mayRead() && session.hasAllTenants ? `${rangeName(page)} ${clockKey()}` : null),
    everyMs: pace(5000),
  });
  return { present, past, shares };
}

/** @param {Page} page */
export default function targetPage(page) {
  const subject = page.param("name");
  if (!subject) return () => [pageHeader({ title: "Target" }), choose(page, "Choose a target", "")];
  const { present, past, shares } = pollsOf(page);
  const throttled = throttleWatch();
  let isResuming = false;
  const resume = () =>
    confirmDialog({
      title: ["Resume ", name(subject), "?"],
      text: "This ends all of its holds now. If the provider still refuses calls, it will be held again.",
      action: "Resume",
      onconfirm: () => post("v1/target/resume", { target: subject }).then(() => present.refresh()),
      onclose: () => (isResuming = false),
    });

  return () => {
    const target = present.data?.target;
    const verdict = target && verdictOf(target, throttled(target, present.at, past.data));
    /** @param {Target} target @param {Verdict} verdict */
    const content = (target, { condition, title, text }) => {
      const canResume = condition === "CONDITION_HELD" && session.can("policy-admin");
      const action = canResume && button({ icon: "play", onclick: () => (isResuming = true) }, "Resume");
      return [
        notice({ ...CONDITIONS[condition], title, action }, text),
        figures(target, past.data),
        session.can("observer") && !session.hasAllTenants && confinement(page),
        past.isLive && loaded(past, (data) => [incomplete(data.history), charts(page, target, data)]),
        shares.isLive && h("div", { class: "columns division" }, priorityShares(target, shares), tenantShares(shares)),
        providerCard(target),
        limitsCard(target),
        regionsCard(target, past.data?.timeline, past.data?.range.words ?? ""),
      ];
    };
    return [
      header(page, target, verdict),
      present.error?.reason === "TARGET_UNKNOWN"
        ? choose(page, "There is no such target", "It may have been deleted. This page will show it once it exists.")
        : loaded(present, () => target && verdict && content(target, verdict)),
      isResuming && resume(),
    ];
  };
}

/** @param {Page} page @param {string} title @param {string} text */
function choose(page, title, text) {
  const action = targetPicker({ label: "Target", value: "", onchange: (name) => page.set({ name }) });
  return card({}, empty({ title, icon: "target", action }, text));
}

/** @param {Page} page @param {Target | undefined} target @param {Verdict | undefined} verdict */
function header(page, target, verdict) {
  const subject = page.param("name");
  const isObserver = session.can("observer");
  const options = rangeNames().map((value) => ({ value, label: RANGES[value].label }));
  return pageHeader({
    back: isObserver ? { href: link("overview"), label: "Overview" } : undefined,
    title: name(subject),
    badge: verdict && conditionBadge(verdict.condition),
    actions: target && [
      h("a", { class: "button quiet", href: link("explain", { target: subject }) }, icon("explain"), "Explain a call"),
      isObserver &&
        h(
          "a",
          { class: "button quiet", href: link("policy", { name: subject }) },
          icon("policy"),
          `Policy v${target.version}`,
        ),
      isObserver &&
        segments({ label: "Range", value: rangeName(page), options, onchange: (range) => page.set({ range }) }),
    ],
  });
}

/** Makes a function that tells the 429s of about the last minute. */
function throttleWatch() {
  /** The target's count of all 429s, by the time at which it was read. @type {Map<number, number>} */
  const counts = new Map();
  return (/** @type {Target} */ target, /** @type {number} */ at, /** @type {Past | undefined} */ past) => {
    const count = target.priorities.reduce((sum, it) => sum + it.throttled, 0);
    counts.set(at, count);
    for (const time of counts.keys()) if (time < at - LATELY_S * 1000) counts.delete(time);
    const watched = count - Math.min(...counts.values());
    // Short steps also tell of the time before the page was opened.
    if (!past || past.range.stepS > LATELY_S) return watched;
    const since = past.history.now_unix_s - LATELY_S - past.range.stepS / 2;
    return Math.max(
      watched,
      past.timeline.total((it) => (it.start_unix_s > since ? it.throttled : 0)),
    );
  };
}

/** @param {Target} target @param {Past | undefined} past */
function figures(target, past) {
  /** @param {number} value */
  const calls = (value) => ({ value: compact(value), unit: value === 1 ? "call" : "calls" });
  /** @param {(point: HistoryPoint) => number} units */
  const total = (units) => (past ? calls(past.timeline.total(units)) : { value: NONE });
  const within = past ? ` in ${past.range.label}` : "";
  return stats(
    stat({ label: "Waiting now", ...calls(waitingIn(target)) }),
    stat({ label: "Running now", ...calls(target.grants) }),
    session.can("observer") && [
      stat({ label: `Admitted${within}`, ...total((it) => it.admitted) }),
      stat({ label: `Rejected${within}`, ...total((it) => it.rejected) }),
      stat({ label: `429s${within}`, ...total((it) => it.throttled) }),
      past &&
        hasSpend(past.timeline) &&
        stat({ label: `Spend${within}`, value: dollars(past.timeline.total((it) => usedBy(it, MONEY))) }),
    ],
  );
}

/** @param {Page} page */
function confinement(page) {
  const tenant = tenantOf(page);
  const onsearch = (/** @type {string} */ tenant) => page.set({ tenant }, { replace: true });
  return notice(
    {
      tone: "info",
      action: !session.boundTenant && searchBox({ label: "Tenant", value: page.param("tenant"), onsearch }),
    },
    tenant
      ? ["The charts and the sums over time count only the tenant ", name(tenant), "."]
      : "Name one of your tenants to see its use over time.",
  );
}

/** @param {ClusterHistory} history */
function incomplete({ missing_nodes: missing, troubled_nodes: troubled }) {
  if (missing.length + troubled.length === 0) return undefined;
  const [nodes, they] =
    missing.length === 1 ? [`Node ${list(missing)} does`, "it"] : [`Nodes ${list(missing)} do`, "they"];
  return notice(
    { tone: "warn", title: "The history may be incomplete" },
    missing.length > 0 &&
      `${nodes} not answer. The times in which ${they} led this target are hatched, and missing from all sums. `,
    troubled.map((it) => `Node ${it.node_id} has only its last minutes: ${it.trouble}. `),
  );
}

/** @param {Page} page @param {Target} target @param {Past} past */
function charts(page, target, { timeline }) {
  const capped = cappedOf(target);
  const showsAll = page.choice("charts", ["", "all"], "") === "all";
  const uses = capped.slice(0, showsAll ? undefined : CHARTS_AT_FIRST).map((it) => useChart(target, timeline, it));
  const percentile = page.choice("waits", ["p50", "p95"], "p95");
  const toggle = () => page.set({ charts: showsAll ? "" : "all" });
  return [
    timeline.recordedFrom !== undefined &&
      h(
        "p",
        { class: "note" },
        `Nothing in this range is on record before ${dateTime(timeline.recordedFrom, { seconds: true })}.`,
      ),
    h(
      "div",
      { class: "columns charts" },
      uses,
      waitsChart(target, timeline, percentile, (waits) => page.set({ waits })),
      callsChart(timeline),
      hasSpend(timeline) && !capped.some((it) => it.row.dimension === MONEY) && spendChart(target, timeline),
    ),
    capped.length > CHARTS_AT_FIRST &&
      h(
        "div",
        { class: "row" },
        button(
          { onclick: toggle },
          showsAll ? "Show fewer charts" : `Show the use of all ${plural(capped.length, "limit")}`,
        ),
      ),
  ];
}
