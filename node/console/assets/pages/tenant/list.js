// The tenants of one target, with the refused ones first.

import { card } from "../../components/card.js";
import { button, field } from "../../components/controls.js";
import { empty, loaded, notice } from "../../components/notice.js";
import { targetPicker } from "../../components/picker.js";
import { byUrgency, causeOf, denials, isCurrent, readTenants } from "../../components/refusal.js";
import { cursorPager, table } from "../../components/table.js";
import { badge, name, tenantLink, twoLines } from "../../components/text.js";
import { Cursor } from "../../lib/cursor.js";
import { h } from "../../lib/dom.js";
import { NONE, ago, amount, count, plural, sentence } from "../../lib/format.js";
import { lackOf } from "./limits.js";

/** @import { ReadOverviewResponse, TenantSummary } from "../../../types/api.js" */
/** @import { Page } from "../../lib/page.js" */

const ROWS = 25;
/** The node lists by name, so the page reads many of the refused to find the urgent ones among them. */
const REFUSED_READ = 200;
const REFUSED_SHOWN = 10;
const TARGETS_READ = 20;
const BALANCES_SHOWN = 4;
const EVERY_MS = 5000;

/** @param {Page} page @param {() => string} target @param {boolean} refused */
function listed(page, target, refused) {
  const cursor = new Cursor();
  const query = () => {
    const which = { target: target(), prefix: page.param("prefix"), refused };
    return { ...which, page_size: refused ? REFUSED_READ : ROWS, page_token: cursor.token(JSON.stringify(which)) };
  };
  const poll = page.poll({
    read: (signal) => readTenants(query(), signal),
    key: () => (target() ? JSON.stringify(query()) : null),
    subject: target,
    everyMs: EVERY_MS,
  });
  return { poll, pager: () => cursorPager(cursor, poll.data?.next_page_token ?? "", poll.isLoading) };
}

/** @param {Page} page */
export function tenantList(page) {
  const overview = page.read(
    "v1/overview",
    () => /** @type {const} */ ({ order: "OVERVIEW_ORDER_REFUSED", page_size: TARGETS_READ }),
    EVERY_MS,
  );
  /** It is chosen once, so that the list does not change to another target while somebody reads it. @type {string | undefined} */
  let usual;
  const target = () => {
    const all = overview.data?.targets ?? [];
    usual ??= (all.find((it) => it.refused_tenants > 0) ?? all.find((it) => it.is_priced) ?? all[0])?.name;
    return page.param("target") || (usual ?? "");
  };
  const [refused, all] = [listed(page, target, true), listed(page, target, false)];
  const filters = () => [
    field(
      { label: "List those of the target" },
      targetPicker({ value: target(), onchange: (it) => page.set({ target: it }) }),
    ),
    field(
      { label: "Whose names begin with" },
      h("input", {
        value: page.param("prefix"),
        maxlength: 128,
        autocapitalize: "off",
        spellcheck: "false",
        oninput: (event) => page.set({ target: target(), prefix: event.currentTarget.value }, { replace: true }),
      }),
    ),
  ];
  const view = () => {
    if (all.poll.error?.reason === "TARGET_UNKNOWN")
      return card({}, empty({ title: "There is no such target", icon: "target" }, "Check the spelling of its name."));
    if (!target()) return overview.error && loaded(overview, () => undefined);
    const none = page.param("prefix")
      ? empty({ title: "No tenant's name begins like this" }, "The search minds the case of letters.")
      : empty(
          { title: "No tenant has terms or accounts here", icon: "tenant" },
          "A tenant gets an account when a limit with each counts its calls.",
        );
    return [
      overview.data && elsewhere(page, target(), overview.data),
      refusedCard(page, target(), refused),
      card(
        {
          title: "All tenants",
          about: ["Those with terms or accounts in ", name(target()), ", by name"],
          footer: all.pager(),
        },
        loaded(all.poll, (it) => [
          it.warnings.map((text) => notice({ tone: "warn" }, sentence(text))),
          it.tenants.length > 0 ? tenants("All tenants", target(), it.tenants) : it.warnings.length === 0 && none,
        ]),
      ),
    ];
  };
  return { filters, view };
}

/** The refusals that a target's list does not have. @param {Page} page @param {string} target @param {ReadOverviewResponse} overview */
function elsewhere(page, target, { targets, totals }) {
  const links = targets
    .filter((it) => it.name !== target && it.refused_tenants > 0)
    .map((it, index) => [
      index > 0 && ", ",
      h("a", { href: page.link({ target: it.name, prefix: "" }) }, name(it.name)),
      ` (${count(it.refused_tenants)})`,
    ]);
  const { title, text } = denials(totals?.denied ?? 0);
  return [
    Boolean(totals?.denied) && notice({ tone: "bad", icon: "lock", title }, text),
    links.length > 0 && notice({ tone: "warn", title: "Other targets reject the calls of tenants" }, links),
  ];
}

/** @param {Page} page @param {string} target @param {ReturnType<typeof listed>} list */
function refusedCard(page, target, { poll, pager }) {
  const isLong = page.choice("refused", ["", "all"], "") === "all";
  const rows = byUrgency(poll.data?.tenants ?? []);
  const toggle = () => page.set({ target, refused: isLong ? "" : "all" }, { replace: true });
  const more =
    rows.length > REFUSED_SHOWN &&
    button({ onclick: toggle }, isLong ? "Show fewer" : `Show all ${count(rows.length)}`);
  const pages = pager();
  const none = h(
    "p",
    { class: "muted" },
    "The leader remembers no rejected call",
    page.param("prefix") && " of such a tenant",
    ".",
  );
  return card(
    {
      title: "Refused",
      about: ["The last rejection of each tenant in ", name(target), ". A change of leader forgets them."],
      footer: (pages ?? more) && h("div", { class: "row apart" }, h("span", null, more), pages),
    },
    loaded(poll, () =>
      rows.length > 0 ? tenants("Refused tenants", target, isLong ? rows : rows.slice(0, REFUSED_SHOWN)) : none,
    ),
  );
}

/** @param {TenantSummary} tenant */
function balances({ limits, terms }) {
  if (limits.length === 0) return h("span", { class: "muted" }, NONE);
  const items = limits
    .slice(0, BALANCES_SHOWN)
    .map((it) =>
      h(
        "li",
        null,
        h("span", { class: "muted" }, name(it.name), ": "),
        lackOf(it, terms) ?? name(amount(it.remaining, it.dimension)),
      ),
    );
  const more = limits.length - items.length;
  return h(
    "ul",
    { class: "balances" },
    items,
    more > 0 && h("li", { class: "note" }, `and ${plural(more, "more limit")}`),
  );
}

/** @param {TenantSummary} tenant */
function lastRefusal({ last_refusal: it }) {
  if (!it) return h("span", { class: "muted" }, NONE);
  return twoLines(
    [isCurrent(it) && [badge({ tone: "bad" }, "Refused"), " "], causeOf(it)],
    [`${ago(it.age_us)}, ${plural(it.count, "rejection")} in all`, it.admitted_since && ", admitted since"],
  );
}

/** @param {string} label @param {string} target @param {TenantSummary[]} rows */
function tenants(label, target, rows) {
  return table({
    label,
    rows,
    key: (it) => it.name,
    columns: [
      {
        title: "Tenant",
        width: "26%",
        cell: (it) => twoLines(tenantLink(it.name, target), it.tier && ["Tier: ", name(it.tier)]),
      },
      { title: "Left", width: "30%", wide: true, cell: balances },
      { title: "Last rejection", wide: true, cell: lastRefusal },
    ],
  });
}
