// Shows differences: those of keys, which the node finds, and those of lines.

import { notice } from "../../components/notice.js";
import { badge, name } from "../../components/text.js";
import { classes, h } from "../../lib/dom.js";
import { count, plural, sentence } from "../../lib/format.js";

/** @import { AppliedPolicy, PolicyChange } from "../../../types/api.js" */
/** @import { Line } from "./diff.js" */

/** Nobody reads more, and the rest is counted. */
const CHANGES_MAX = 100;
const LINES_MAX = 400;
const TARGETS_MAX = 20;
const VALUE_MAX = 300;

/** A target that exists is changed by any key, even by a new one that has its default. @param {AppliedPolicy} plan */
export function hasEffect({ version, changes }) {
  return version === 0 || changes.length > 0;
}

/** @param {string} text */
function cut(text) {
  return text.length > VALUE_MAX
    ? `${text.slice(0, VALUE_MAX)}… (${count(text.length - VALUE_MAX)} more characters)`
    : text;
}

/** @param {PolicyChange} change */
function change({ key, before, after }) {
  return h(
    "li",
    null,
    h("span", { class: "change-key" }, name(key)),
    h(
      "span",
      { class: "change-values" },
      before !== undefined && h("del", null, h("span", { class: "hidden" }, "from "), name(cut(before))),
      before !== undefined && h("span", { "aria-hidden": true }, "→"),
      after === undefined
        ? h("span", { class: "muted" }, "removed")
        : h("ins", null, h("span", { class: "hidden" }, "to "), name(cut(after))),
      before === undefined && h("span", { class: "muted" }, "new"),
    ),
  );
}

/** @param {AppliedPolicy} plan @param {boolean} isNamed */
function planView(plan, isNamed) {
  const changes = plan.changes.filter((it) => !it.is_default);
  const [more, defaults] = [changes.length - CHANGES_MAX, plan.changes.length - changes.length];
  const kind = plan.version === 0 ? "New target" : hasEffect(plan) ? `Replaces version ${plan.version}` : "No change";
  return h(
    "div",
    { class: "plan", key: plan.target },
    isNamed && h("h3", { class: "row" }, name(plan.target), badge({}, kind)),
    plan.warnings.slice(0, CHANGES_MAX).map((it) => notice({ tone: "warn" }, sentence(it))),
    changes.length > 0 &&
      h(
        "ul",
        { class: "changes", tabindex: 0, "aria-label": `Changes of ${plan.target}` },
        changes.slice(0, CHANGES_MAX).map(change),
      ),
    more > 0 && h("p", { class: "note" }, `And ${plural(more, "more change")}.`),
    plan.warnings.length > CHANGES_MAX &&
      h("p", { class: "note" }, `And ${plural(plan.warnings.length - CHANGES_MAX, "more warning")}.`),
    defaults > 0 &&
      h("p", { class: "note" }, `${plural(defaults, "other key gets its default", "other keys get their defaults")}.`),
  );
}

/** What a file would do. Its targets are named, unless it has only the expected one. @param {AppliedPolicy[]} plans @param {string} expected */
export function plansView(plans, expected) {
  const isNamed = plans.length > 1 || plans[0]?.target !== expected;
  const shown = plans.toSorted((a, b) => Number(hasEffect(b)) - Number(hasEffect(a)));
  const rest = shown.splice(TARGETS_MAX);
  return [
    shown.map((it) => planView(it, isNamed)),
    rest.length > 0 &&
      h(
        "p",
        { class: "note" },
        `And ${plural(rest.length, "more target")}, of which ${count(rest.filter(hasEffect).length)} would change.`,
      ),
  ];
}

/** @param {(Line | null)[]} lines @param {string} label */
export function linesView(lines, label) {
  if (lines.every((it) => it === null)) return h("p", { class: "muted" }, "The two versions have the same text.");
  const rows = lines
    .slice(0, LINES_MAX)
    .map((it) =>
      h(
        "div",
        { class: classes(it?.sign === "+" && "good", it?.sign === "−" && "bad", !it && "skipped") },
        it ? `${it.sign} ${cut(it.text)}` : "  ⋯",
      ),
    );
  const more = lines.slice(LINES_MAX).filter((it) => it && it.sign !== " ").length;
  return [
    h("div", { class: "diff", role: "group", tabindex: 0, "aria-label": label }, rows),
    more > 0 && h("p", { class: "note" }, `And ${plural(more, "more changed line")}.`),
  ];
}
