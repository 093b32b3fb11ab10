// Who runs out of budget before the reset.

import { card } from "../../components/card.js";
import { button } from "../../components/controls.js";
import { loaded, notice } from "../../components/notice.js";
import { table } from "../../components/table.js";
import { badge, meter, name, targetLink, tenantLink, twoLines } from "../../components/text.js";
import { h } from "../../lib/dom.js";
import { ageOf, count, dollars, duration, plural } from "../../lib/format.js";

/** @import { BudgetForecast, ReadBudgetsResponse } from "../../../types/api.js" */
/** @import { Page } from "../../lib/page.js" */

const FEW = 5;
/** The most that a node lists. */
const MANY = 200;
const EVERY_MS = 5000;

/** @param {Page} page */
export function budgets(page) {
  const isLong = () => page.choice("budgets", ["all"], /** @type {string} */ ("")) === "all";
  const poll = page.read(
    "v1/budgets",
    () => ({ target: page.param("target"), page_size: isLong() ? MANY : FEW }),
    EVERY_MS,
    () => page.param("target"),
  );
  /** @param {ReadBudgetsResponse} answer */
  const footer = ({ budgets, at_risk }) =>
    at_risk > FEW &&
    h(
      "div",
      { class: "row apart" },
      `The first ${count(budgets.length)} of ${count(at_risk)}`,
      button({ onclick: () => page.set({ budgets: isLong() ? "" : "all" }) }, isLong() ? "Show fewer" : "Show more"),
    );
  const view = () =>
    card(
      {
        title: "Budgets that run out before their reset",
        class: "budgets",
        about: [
          "A forecast from each budget's average pace so far. Of the filters, only the target applies here.",
          ageOf(poll.coverage),
        ],
        footer: poll.data && footer(poll.data),
      },
      loaded(poll, (it) => (it.budgets.length > 0 ? forecasts(it.budgets) : none(it.in_use))),
    );
  return { poll, view };
}

/** @param {number} inUse */
function none(inUse) {
  if (inUse === 0)
    return h("p", { class: "muted" }, "No budget is in use. A budget is a fixed window with a cap in dollars.");
  return notice({ tone: "good" }, `None of ${plural(inUse, "budget")} in use will run out at the present pace.`);
}

/** @param {BudgetForecast} budget */
function end({ runs_out_in_us, enforce }) {
  const when =
    runs_out_in_us === 0
      ? badge({ tone: "bad" }, "Used up")
      : badge({ tone: "warn" }, `In ${duration(runs_out_in_us)}`);
  return enforce ? when : twoLines(when, "Not enforced");
}

/** @param {readonly BudgetForecast[]} rows */
function forecasts(rows) {
  return table({
    label: "Budgets that run out",
    rows,
    key: (it) => JSON.stringify([it.target, it.limit, it.tenant, it.value]),
    columns: [
      {
        title: "Tenant",
        cell: (it) => [
          it.tenant ? tenantLink(it.tenant) : "All tenants",
          it.value && h("div", { class: "note" }, name(it.value)),
        ],
      },
      { title: "Budget", wide: true, cell: (it) => twoLines(name(it.limit), targetLink(it.target)) },
      {
        title: "Used",
        width: "24%",
        cell: ({ used_micro_usd: used, cap_micro_usd: cap, runs_out_in_us }) =>
          twoLines(
            meter({ used, cap, label: "Part of the budget used", tone: runs_out_in_us === 0 ? "bad" : "warn" }),
            `${dollars(used)} of ${dollars(cap)}`,
          ),
      },
      { title: "Runs out", cell: end },
      { title: "Resets in", numeric: true, cell: (it) => duration(it.resets_in_us) },
      { title: "Needs in all", numeric: true, cell: (it) => dollars(it.forecast_micro_usd) },
    ],
  });
}
