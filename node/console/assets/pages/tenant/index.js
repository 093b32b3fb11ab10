// One tenant across all targets: its balances, what holds or rejects its calls, its members, its bill and its spend.

import { card, pageHeader, stat, stats } from "../../components/card.js";
import { button, searchBox } from "../../components/controls.js";
import * as gateways from "../../components/gateways.js";
import { empty, loaded, notice } from "../../components/notice.js";
import { isCurrent } from "../../components/refusal.js";
import { pager } from "../../components/table.js";
import { OTHER, name } from "../../components/text.js";
import { h } from "../../lib/dom.js";
import { MONEY, NONE, count, dollars, plural } from "../../lib/format.js";
import { link } from "../../lib/link.js";
import { session } from "../../lib/session.js";
import { daysOf, describe } from "../spend/days.js";
import { BY_DAY, dayChart, incompleteness, readSpend, splitTable } from "../spend/parts.js";
import { changes } from "./changes.js";
import { choose, tenantPicker } from "./choose.js";
import { isUsedUp, ownLimits } from "./limits.js";
import { members } from "./members.js";
import { money } from "./money.js";
import { isRejecting, quotaCard } from "./quota.js";

/** @import { ReadTenantResponse, TenantInTarget, TenantQueue } from "../../../types/api.js" */
/** @import { Child } from "../../lib/dom.js" */
/** @import { Page } from "../../lib/page.js" */
/** @import { Poll } from "../../lib/poll.js" */

export const stylesheet = new URL("style.css", import.meta.url);

const TARGETS = 10;
const MODELS = 5;
const EVERY_MS = 3000;

/** @param {Page} page */
export default function tenantPage(page) {
  const [named, bound] = [page.param("name"), session.boundTenant];
  const tenant = bound || named;
  if (!tenant) return choose(page);
  const query = () => ({ tenant, search: page.param("search"), offset: page.number("offset"), page_size: TARGETS });
  const poll = page.read("v1/tenant", query, EVERY_MS);
  // The record adds up a tenant of that name with others.
  const spend = session.can("observer") && tenant !== OTHER ? spending(page, tenant) : undefined;
  const refused = page.read("v1/gateways", () => (session.can("observer") ? { tenant } : null), gateways.EVERY_MS);
  let isWanted = bound !== "";
  const isRefused = () => refused.data?.gateways.some((it) => it.refusals.length > 0);
  const isHidden = () => !isWanted && !isRefused() && poll.data !== undefined && isUnknown(page, poll.data);
  const quotas = targets(page, tenant, poll, isHidden);
  const picker = tenantPicker();
  return () => [
    pageHeader({
      // If the principal was bound anew since it signed in, the node answers for that tenant.
      title: name(poll.data?.tenant ?? tenant),
      about: "What this tenant may use, what it has left, and why its calls wait or are turned away.",
      back: bound ? undefined : { href: link("tenant"), label: "Tenants" },
      actions: !bound && picker({ label: "Go to another tenant", placeholder: "Go to another tenant" }),
    }),
    named !== "" &&
      named !== tenant &&
      notice({ tone: "info" }, "The link names another tenant, but your credential is bound to this one."),
    gateways.refusalsCard(refused.data),
    isHidden()
      ? unknown(page, () => (isWanted = true))
      : loaded(poll, (answer) => [figures(answer, page.param("search") !== "", spend?.figure()), quotas.view(answer)]),
    poll.data && spend?.cards(),
    quotas.dialog(),
  ];
}

/** True if the targets in an answer would only show what any name gets. Those that know a tenant come first. @param {Page} page @param {ReadTenantResponse} answer */
function isUnknown(page, { targets }) {
  // A leader may need some seconds to notice a new tenant, while its quota is current.
  const hasTrace = (/** @type {TenantInTarget} */ it) =>
    it.is_known || it.last_refusal !== undefined || ownLimits(it).some(({ used, added }) => used > 0 || added !== 0);
  return page.number("offset") === 0 && targets.length > 0 && !targets.some(hasTrace);
}

/** @param {Page} page @param {() => unknown} onclick */
function unknown(page, onclick) {
  const search = page.param("search");
  const action = h(
    "div",
    { class: "row" },
    search && h("a", { class: "button", href: page.link({ search: "" }) }, "Look in all targets"),
    button({ onclick }, session.can("tenant-admin") ? "Set it up as a new tenant" : "Show what a new tenant gets"),
  );
  const title = search
    ? ["No target with “", name(search), "” in its name knows this tenant"]
    : "No target knows this tenant";
  return card(
    {},
    empty(
      { title, icon: "tenant", action },
      "It has no recent calls, use, credit or terms. Check the spelling of its name, and its case.",
    ),
  );
}

/** @param {ReadTenantResponse} answer @param {boolean} isSearched @param {Child} spend */
function figures({ targets, matching }, isSearched, spend) {
  const queues = targets.flatMap((it) => it.queues);
  /** @param {(queue: TenantQueue) => number} part */
  const sum = (part) => count(queues.reduce((total, it) => total + part(it), 0));
  const own = targets.flatMap(ownLimits);
  const usedUp = targets.flatMap((it) =>
    ownLimits(it).filter((limit) => isUsedUp(limit) || isRejecting(limit, it)),
  ).length;
  const refusals = targets.flatMap((it) => it.last_refusal ?? []);
  const note = `in ${isSearched || matching > targets.length ? `the ${plural(targets.length, "target")} below` : plural(targets.length, "target")}`;
  return stats(
    stat({
      label: "Own limits used up",
      value: count(usedUp),
      unit: `of ${count(own.length)}`,
      tone: usedUp > 0 ? "bad" : undefined,
      note,
    }),
    stat({
      label: "Rejected calls",
      value: count(refusals.reduce((total, it) => total + it.count, 0)),
      tone: refusals.some(isCurrent) ? "bad" : undefined,
      note: "since the last change of leader",
    }),
    stat({ label: "Waiting calls", value: sum((it) => it.waiting + it.blocked), note }),
    stat({ label: "Running calls", value: sum((it) => it.running), note }),
    spend,
  );
}

/** @param {Page} page @param {string} tenant @param {Poll<ReadTenantResponse>} poll @param {() => boolean} isHidden */
function targets(page, tenant, poll, isHidden) {
  /** The target whose members, bill and adjustments are shown. Reading those of all would take three requests for each. */
  const chosen = () => {
    const all = isHidden() ? [] : (poll.data?.targets ?? []);
    return all.find((it) => it.target === (page.param("target") || page.param("search"))) ?? all[0];
  };
  const [people, books] = [members(page, tenant, chosen), money(page, tenant, chosen)];
  const change = changes(page, tenant, () =>
    Promise.all([poll, people.poll, ...books.polls].map((it) => it.refresh())),
  );
  /** @param {string} search */
  const onsearch = (search) => page.set({ search, offset: "" }, { replace: true });
  /** @param {TenantInTarget} within */
  const section = (within) => {
    const { target, quota } = within;
    const isChosen = within === chosen();
    const action =
      !isChosen &&
      button(
        { kind: "quiet", label: `Show details in ${target}`, onclick: () => page.set({ target, member: "" }) },
        "Show details",
      );
    const lacksTransfers = session.can("tenant-admin") && !quota?.limits.some((it) => it.dimension === MONEY);
    return h(
      "div",
      { class: "stack", key: target },
      quotaCard(tenant, within, poll.at, { action, buttons: change.buttons(within) }),
      isChosen && [
        people.view(within, (member) => change.editMember(within, member)),
        books.view(within, lacksTransfers && change.transferButtons(within)),
      ],
    );
  };
  const view = (/** @type {ReadTenantResponse} */ { targets, matching }) => {
    const [search, offset] = [page.param("search"), page.number("offset")];
    const pages = pager({ offset, size: TARGETS, total: matching, onchange: (it) => page.set({ offset: it || "" }) });
    const none = search
      ? empty({ title: "No target matches" }, "None of this tenant's targets has that text in its name.")
      : empty(
          { title: "No target knows this tenant", icon: "tenant" },
          "It has no calls, use or terms, and no policy limits each tenant. Check the spelling of its name.",
        );
    return [
      (pages ?? search !== "") &&
        h("div", { class: "row apart" }, searchBox({ label: "Search its targets", value: search, onsearch }), pages),
      matching === 0 && card({}, none),
      targets.map(section),
    ];
  };
  return { view, dialog: change.dialog };
}

/** @param {Page} page @param {string} tenant */
function spending(page, tenant) {
  const month = () => ({ tenant, from_day: daysOf("month").from, to_day: daysOf("month").to });
  const poll = readSpend(page, month, () => ({ day: BY_DAY, model: { by: "SPEND_BY_MODEL", page_size: MODELS } }));
  /** @param {string} model */
  const modelLink = (model) => h("a", { href: link("spend", { tenant, model }) }, name(model));
  const all = h("a", { href: link("spend", { tenant }) }, "All its spend");
  return {
    figure: () =>
      stat({
        label: "Spend this month",
        value: poll.data ? dollars(poll.data.day.micro_usd) : NONE,
        note: `${describe(daysOf("month"))} (UTC)`,
      }),
    cards: () => [
      incompleteness(poll.data),
      poll.data?.day.matching !== 0 &&
        h(
          "div",
          { class: "columns" },
          card(
            { title: "Spend by day", about: "This month (UTC)" },
            loaded(poll, (it) => dayChart(it.day)),
          ),
          card(
            { title: "Spend by model", about: "This month (UTC)", actions: all },
            loaded(poll, (it) => splitTable(it.model, "model", modelLink)),
          ),
        ),
    ],
  };
}
