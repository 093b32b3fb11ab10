// One target: which limit binds, and its use, waits and shares over time.

import { card, pageHeader, stat, stats } from "../../components/card.js";
import { CONDITIONS, conditionBadge } from "../../components/condition.js";
import { button, searchBox } from "../../components/controls.js";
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
import { sharedTopUpDialog } from "../tenant/adjust.js";
import { callsChart, cappedOf, hasSpend, spendChart, useChart, waitsChart } from "./charts.js";
import { waitingIn } from "./limits.js";
import { clockKey, readPast, readShares } from "./past.js";
import { rangeFields, rangeOf, rangeSwitch } from "./range.js";
import { readRefusals, refusalVerdicts } from "./refusals.js";
import { usedBy } from "./series.js";
import { priorityShares, tenantShares } from "./shares.js";
import { limitsCard, providerCard, regionsCard, waitsCard } from "./tables.js";
import { downNotice, upstreamsCard } from "./upstreams.js";
import { verdictsOf } from "./verdict.js";

/** @import { ClusterHistory, HistoryPoint, Target } from "../../../types/api.js" */
/** @import { Page } from "../../lib/page.js" */
/** @import { Row } from "./limits.js" */
/** @import { Past } from "./past.js" */
/** @import { Verdict } from "./verdict.js" */

export const stylesheet = new URL("style.css", import.meta.url);

const EVERY_MS = 2000;
const REFUSALS_EVERY_MS = 3000;
const LATELY_S = 60;
/** A policy may have more than a hundred limits. */
const CHARTS_AT_FIRST = 4;

/** The tenant whose history is shown to a principal that may not see all. @param {Page} page */
function tenantOf(page) {
  if (session.hasAllTenants) return "";
  return session.boundTenant || page.param("tenant") || session.usualTenant;
}

/** @param {Page} page */
function pollsOf(page) {
  const target = page.param("name");
  const subject = () => ({ target, tenant: tenantOf(page), range: rangeOf(page) });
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
    key: () => (mayRead() && session.hasAllTenants ? JSON.stringify([rangeOf(page), clockKey()]) : null),
    everyMs: pace(5000),
  });
  const refusals = page.poll({
    read: (signal) => readRefusals(target, signal),
    key: () => (mayRead() ? "" : null),
    everyMs: REFUSALS_EVERY_MS,
  });
  return { present, past, shares, refusals };
}

/** @param {Page} page */
export default function targetPage(page) {
  const subject = page.param("name");
  if (!subject) return () => [pageHeader({ title: "Target" }), choose(page, "Choose a target", "")];
  const { present, past, shares, refusals } = pollsOf(page);
  const [throttled, rejected] = [watch("throttled"), watch("rejected")];
  const { resumeButton, ofLimits, dialogs } = changes(subject, () => present.refresh());
  /** @param {Target} target @param {Verdict[]} verdicts */
  const content = (target, verdicts) => [
    downNotice(target),
    verdicts.map(({ condition, title, text }) =>
      notice({ ...CONDITIONS[condition], title, action: condition === "CONDITION_HELD" && resumeButton() }, text),
    ),
    waitsCard(target),
    past.isLive && rangeFields(page),
    figures(target, past.data),
    session.can("observer") && !session.hasAllTenants && confinement(page),
    past.isLive && loaded(past, (data) => [incomplete(data.history), charts(page, target, data)]),
    shares.isLive && h("div", { class: "columns division" }, priorityShares(target, shares), tenantShares(shares)),
    upstreamsCard(target),
    providerCard(target),
    limitsCard(target, session.can("tenant-admin") && session.hasAllTenants ? ofLimits : undefined),
    regionsCard(target, past.data?.timeline, past.data?.range.words ?? ""),
  ];
  return () => {
    const target = present.data?.target;
    const refused = target ? refusalVerdicts(subject, refusals, rejected(target, present.at, past.data)) : [];
    const verdicts = target ? verdictsOf(target, throttled(target, present.at, past.data), refused) : [];
    return [
      header(page, target, verdicts[0]),
      present.error?.reason === "TARGET_UNKNOWN"
        ? choose(page, "There is no such target", "It may have been deleted. This page will show it once it exists.")
        : loaded(present, () => target && content(target, verdicts)),
      dialogs(),
    ];
  };
}

/** Ending holds, resetting a limit, and topping up shared credit. @param {string} target @param {() => Promise<void>} refresh */
function changes(target, refresh) {
  let isResuming = false;
  /** @type {Row | undefined} */
  let resetting;
  /** @type {Row | undefined} */
  let toppingUp;
  const resume = () =>
    confirmDialog({
      title: ["Resume ", name(target), "?"],
      text: "This ends all of its holds now. If the provider still refuses calls, it will be held again.",
      action: "Resume",
      onconfirm: () => post("v1/target/resume", { target }).then(refresh),
      onclose: () => (isResuming = false),
    });
  /** @param {Row} limit */
  const reset = (limit) =>
    confirmDialog({
      title: ["Reset ", name(limit.name), "?"],
      text: [
        limit.scope?.each === undefined
          ? "This forgets all use of the limit in "
          : "This forgets what every tenant has used of the limit in ",
        name(target),
        ", and cannot be undone. The ledger and what was added to caps stay as they are.",
      ],
      action: "Reset",
      danger: true,
      onconfirm: () => post("v1/target/reset", { target, limit: limit.name }).then(refresh),
      onclose: () => (resetting = undefined),
    });
  return {
    resumeButton: () =>
      session.can("policy-admin") && button({ icon: "play", onclick: () => (isResuming = true) }, "Resume"),
    ofLimits: {
      onreset: (/** @type {Row} */ limit) => (resetting = limit),
      ontopup: (/** @type {Row} */ limit) => (toppingUp = limit),
    },
    dialogs: () => [
      isResuming && resume(),
      resetting && reset(resetting),
      toppingUp &&
        sharedTopUpDialog({ target, limit: toppingUp, onchanged: refresh, onclose: () => (toppingUp = undefined) }),
    ],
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
  return pageHeader({
    back: isObserver ? { href: link("overview"), label: "Overview" } : undefined,
    title: name(subject),
    badge: verdict && verdict.condition !== "CONDITION_UNSPECIFIED" && conditionBadge(verdict.condition),
    actions: target && [
      h("a", { class: "button quiet", href: link("explain", { target: subject }) }, icon("explain"), "Explain a call"),
      isObserver &&
        h("a", { class: "button quiet", href: link("tenant", { target: subject }) }, icon("tenant"), "Tenants"),
      isObserver &&
        h(
          "a",
          { class: "button quiet", href: link("policy", { name: subject }) },
          icon("policy"),
          `Policy v${target.version}`,
        ),
      isObserver && rangeSwitch(page),
    ],
  });
}

/** Makes a function that tells the 429s or the rejections of about the last minute. @param {"throttled" | "rejected"} what */
function watch(what) {
  /** The target's count of all of them, by the time at which it was read. @type {Map<number, number>} */
  const counts = new Map();
  return (/** @type {Target} */ target, /** @type {number} */ at, /** @type {Past | undefined} */ past) => {
    const count = target.priorities.reduce((sum, it) => sum + it[what], 0);
    counts.set(at, count);
    for (const time of counts.keys()) if (time < at - LATELY_S * 1000) counts.delete(time);
    const watched = count - Math.min(...counts.values());
    // Short steps also tell of the time before the page was opened.
    if (!past || past.range.stepS > LATELY_S) return watched;
    const since = past.history.now_unix_s - LATELY_S - past.range.stepS / 2;
    return Math.max(
      watched,
      past.timeline.total((it) => (it.start_unix_s > since ? it[what] : 0)),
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
  const onzoom = (/** @type {number} */ from, /** @type {number} */ to) => page.set({ from, to });
  const uses = capped
    .slice(0, showsAll ? undefined : CHARTS_AT_FIRST)
    .map((it) => useChart(target, timeline, it, onzoom));
  const percentile = page.choice("waits", ["p50", "p95"], "p95");
  const toggle = () => page.set({ charts: showsAll ? "" : "all" });
  return [
    h(
      "p",
      { class: "note" },
      timeline.recordedFrom !== undefined &&
        `Nothing in this range is on record before ${dateTime(timeline.recordedFrom, { seconds: true })}. `,
      "To zoom, drag the mouse across a chart.",
    ),
    h(
      "div",
      { class: "columns charts" },
      uses,
      waitsChart(target, timeline, percentile, (waits) => page.set({ waits }), onzoom),
      callsChart(timeline, onzoom),
      hasSpend(timeline) && !capped.some((it) => it.row.dimension === MONEY) && spendChart(target, timeline, onzoom),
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
