// The present state of a target's limits, provider accounts and regions.

import { card } from "../../components/card.js";
import { button } from "../../components/controls.js";
import { empty } from "../../components/notice.js";
import { table } from "../../components/table.js";
import { badge, meter, name, names, tenantLink, twoLines } from "../../components/text.js";
import { h } from "../../lib/dom.js";
import { NONE, ago, count, duration, figure, percent, period, plural } from "../../lib/format.js";
import { isResettable, isSharedCredit, limitsOf } from "./limits.js";
import { healthBadge } from "./upstreams.js";
import { HOLD_REASONS, modelsOf, units, usage } from "./verdict.js";

/** @import { Bound, FollowedLimit, Loan, ProviderAccount, Target } from "../../../types/api.js" */
/** @import { Child } from "../../lib/dom.js" */
/** @import { Row } from "./limits.js" */
/** @import { Timeline } from "./series.js" */

const NAMES_SHOWN = 3;
const KINDS = new Map([
  ["sliding", "Sliding window"],
  ["bucket", "Bucket"],
  ["fixed", "Fixed window"],
  ["slots", "Slots"],
]);
/** @type {Record<Bound, string>} */
const BOUNDS = {
  BOUND_UNSPECIFIED: "",
  BOUND_POLICY: "set by the policy",
  BOUND_REPORTED: "as reported",
  BOUND_OUTSIDE: "after outside use",
  BOUND_SEARCH: "found by search",
  BOUND_BACKOFF: "after backoff",
};

/** @param {Child[]} text */
const note = (...text) => h("div", { class: "note" }, text);

/** Which calls it counts together. @param {Row} row */
function scopeOf({ scope }) {
  const only = Object.entries(scope?.only ?? {}).map(([label, { names: values }]) =>
    note("only ", name(label), " ", names(values, NAMES_SHOWN)),
  );
  if (scope?.each === undefined) return ["Shared", only];
  return [scope.each === "tenant" ? "Each tenant" : ["Each tenant and ", name(scope.each)], only];
}

/** @param {Row} row */
function useOf(row) {
  if (row.used !== undefined) {
    const lent = row.lent > 0 && `, of which ${figure(row.lent, row.dimension)} are lent`;
    return [meter({ used: row.used, cap: row.cap, label: `Use of ${row.name}` }), note(usage(row), lent)];
  }
  const tiers = Object.entries(row.scope?.tier_caps ?? {});
  const others = tiers
    .slice(0, NAMES_SHOWN)
    .map(([tier, cap], index) => [index > 0 && ", ", name(tier), ` ${figure(cap, row.dimension)}`]);
  return [
    h("div", null, units(row.cap, row.dimension), ` ${period(row)}`),
    tiers.length > 0 &&
      note("Tiers: ", others, tiers.length > NAMES_SHOWN && ` and ${count(tiers.length - NAMES_SHOWN)} more`),
  ];
}

/** @param {Row} row */
function effectOf({ scope, seen }) {
  if (!seen) return h("span", { class: "muted" }, NONE);
  if (scope?.enforce !== false) return h("span", { class: seen.held ? "" : "muted" }, plural(seen.held, "ask"));
  return `would be ${plural(seen.would_hold, "call")}`;
}

/** @param {Row} row */
function limitName({ name: text, kind, calendar, scope, seen }) {
  const resets = seen?.resets_in_us !== undefined && `, resets in ${duration(seen.resets_in_us)}`;
  const tenants = seen?.would_hold_tenants.slice(0, NAMES_SHOWN) ?? [];
  return [
    h(
      "div",
      { class: "row" },
      name(text),
      scope?.enforce === false && badge({}, "Not enforced"),
      seen && seen.held_for_us > 0 && badge({ tone: "bad", icon: "pause" }, `Held, ${duration(seen.held_for_us)} left`),
    ),
    calendar === "CALENDAR_UNIT_NEVER"
      ? note("Credit, which never resets")
      : note(KINDS.get(kind), scope?.follows_billing_day ? ", resets on each tenant's billing day" : resets),
    tenants.length > 0 &&
      note(
        "Would lately have held ",
        tenants.map((it, index) => [index > 0 && ", ", tenantLink(it.tenant)]),
      ),
  ];
}

/** @typedef {{ onreset: (limit: Row) => unknown, ontopup: (limit: Row) => unknown }} LimitChanges */

/** @param {Row} row @param {LimitChanges} changes */
function changeButton(row, { onreset, ontopup }) {
  if (isSharedCredit(row))
    return button({ kind: "quiet", icon: "plus", label: `Top up ${row.name}`, onclick: () => ontopup(row) }, "Top up");
  return (
    isResettable(row) &&
    button({ kind: "quiet", icon: "undo", label: `Reset ${row.name}`, onclick: () => onreset(row) }, "Reset")
  );
}

/** @param {Target} target @param {LimitChanges | undefined} changes Unset if the user may not change what all tenants share. */
export function limitsCard(target, changes) {
  const rows = limitsOf(target);
  if (rows.length === 0) return undefined;
  const hasScoped = rows.some((it) => it.seen);
  const about = hasScoped && "A scoped limit counts the asks that it has deferred or rejected since it was added.";
  return card(
    { title: "Limits", about },
    table({
      label: "Limits",
      rows,
      key: (it) => it.name,
      columns: [
        { title: "Limit", width: "30%", cell: limitName },
        { title: "Scope", width: "18%", cell: scopeOf },
        { title: "Use and cap", width: "34%", wide: true, cell: useOf },
        hasScoped && { title: "Deferred or rejected", numeric: true, cell: effectOf },
        changes &&
          rows.some((it) => isResettable(it) || isSharedCredit(it)) && {
            title: "Change",
            numeric: true,
            cell: (it) => changeButton(it, changes),
          },
      ],
    }),
  );
}

/** @param {ProviderAccount} account */
function accountState(account) {
  const {
    held_for_us: held,
    probe_in_us: probe,
    pace_percent: pace,
    outvoted_for_us: outvoted,
    silent_for_us: silent,
  } = account;
  const nextProbe = probe > 0 ? `In ${duration(probe)} a` : "The next";
  return [
    healthBadge(account.health),
    account.failures > 0 &&
      note(
        `${plural(account.failures, "failure")} since its last success.`,
        account.health === "UPSTREAM_HEALTH_DOWN" && ` ${nextProbe} call probes whether it is back.`,
      ),
    held > 0 && [
      badge({ tone: "bad", icon: "pause" }, `Held, ${duration(held)} left`),
      note(
        `It is held ${HOLD_REASONS[account.hold]}.`,
        probe < held && ` ${nextProbe} call probes whether that is still needed.`,
      ),
    ],
    pace > 0 &&
      pace < 100 && [
        badge({ tone: "warn" }, "Overloaded"),
        note(`Calls start at ${pace}% of the pace until the provider recovers.`),
      ],
    outvoted > 0 && [
      badge({ tone: "warn" }, "Reporters disagree"),
      note(
        `One has been outvoted for ${duration(outvoted)}. Check that all workers use the same API key and endpoint.`,
      ),
    ],
    note(
      silent === undefined
        ? "No response yet"
        : `Last response ${ago(silent)}, ${plural(account.reporters, "reporter")}`,
    ),
  ];
}

/** @param {Target} target */
export function providerCard({ policy, provider_accounts: accounts }) {
  if (policy?.provider === undefined) return undefined;
  const isAny = policy.provider === "any";
  const header = {
    title: "What the provider reports",
    about: [
      "The target follows the limits of ",
      isAny ? "each call's provider" : name(policy.provider),
      " for each model.",
    ],
  };
  if (accounts.length === 0) {
    return card(
      header,
      empty(
        { title: "No model has been called lately", icon: "clock" },
        "Limits appear when workers pass on the provider's responses.",
      ),
    );
  }
  return card(header, providerTable(accounts, isAny));
}

/** @param {ProviderAccount[]} accounts @param {boolean} isAny Each call names its provider. */
function providerTable(accounts, isAny) {
  /** @typedef {{ account: ProviderAccount, limit: FollowedLimit | undefined, isFirst: boolean }} Line */
  const rows = accounts.flatMap((account) =>
    (account.limits.length > 0 ? account.limits : [undefined]).map((limit, index) => ({
      account,
      limit,
      isFirst: index === 0,
    })),
  );
  /** @param {(limit: FollowedLimit, account: ProviderAccount) => Child} view */
  const ofLimit =
    (view) =>
    (/** @type {Line} */ { limit, account }) =>
      limit ? view(limit, account) : NONE;
  /** @param {Line} line */
  const subject = ({ account, isFirst }) => [
    h(
      "div",
      { class: isFirst ? "" : "repeated" },
      modelsOf(account),
      isAny && account.provider && [" at ", name(account.provider)],
    ),
    isFirst && accountState(account),
  ];
  /** @param {FollowedLimit} limit @param {ProviderAccount} account */
  const use = (limit, account) => [
    meter({ used: limit.used, cap: limit.cap, label: `Use of ${limit.name}` }),
    note(
      usage(limit),
      " ",
      limit.name === account.binding &&
        badge({ tone: "warn", icon: "cap" }, `Binds ${plural(account.waiting, "call")}`),
    ),
  ];
  return table({
    label: "The provider's limits",
    rows,
    key: ({ account, limit }) => JSON.stringify([account.provider, account.models[0], limit?.name]),
    columns: [
      { title: "Model", width: "24%", cell: subject },
      { title: "Use and cap", width: "32%", wide: true, cell: ofLimit(use) },
      {
        title: "Reported",
        numeric: true,
        cell: ofLimit((it) => (it.reported === undefined ? "Nothing" : twoLines(count(it.reported), period(it)))),
      },
      { title: "Outside use", numeric: true, cell: ofLimit((it) => twoLines(count(it.outside), period(it))) },
      { title: "Pace", numeric: true, cell: ofLimit((it) => twoLines(count(it.pace), BOUNDS[it.bound])) },
    ],
  });
}

/** How the calls of other regions started. @param {Timeline | undefined} timeline @param {string} words */
function startsOf(timeline, words) {
  const [block = 0, home = 0, alone = 0] = /** @type {const} */ (["block", "home", "alone"]).map((source) =>
    timeline?.total((it) => it.starts?.[source] ?? 0),
  );
  const all = block + home + alone;
  if (all === 0) return undefined;
  const cutOff = alone > 0 ? `, and ${percent(alone / all)} started while their region was cut off` : "";
  return `Of ${plural(all, "call")} from other regions in the ${words}, ${percent(block / all)} started at once on a block, ${percent(home / all)} waited for the leader${cutOff}.`;
}

/** @param {Target} target @param {Timeline | undefined} timeline @param {string} words The range. */
export function regionsCard(target, timeline, words) {
  const footer = startsOf(timeline, words);
  if (target.loans.length === 0 && !footer) return undefined;
  /** @param {Loan} loan */
  const block = ({ size }) => {
    const parts = Object.entries(size).map(([dimension, value]) => h("div", null, units(value, dimension)));
    return parts.length > 0 ? parts : h("span", { class: "muted" }, "Run out");
  };
  /** @param {Loan} loan */
  const counts = (loan) => {
    const parts = target.limits
      .map((it, index) => ({ ...it, own: loan.counts[index] ?? 0 }))
      .filter((it) => it.own > 0 && it.cap > 0);
    return parts.length > 0
      ? parts.map((it) => h("div", null, `${percent(it.own / it.cap)} of `, name(it.name)))
      : NONE;
  };
  /** @param {Loan} loan */
  const contact = (loan) =>
    twoLines(
      loan.alone ? badge({ tone: "warn" }, "May be alone") : `Renewed ${ago(loan.silent_for_us)}`,
      `Otherwise forgotten in ${duration(loan.ends_in_us)}`,
    );
  const home = target.policy?.home;
  return card(
    {
      title: "Regions",
      about: [
        "A region may start the units of its block before the leader has granted them.",
        home && [" The home is ", name(home), "."],
      ],
      footer,
    },
    target.loans.length === 0
      ? empty({ title: "No region has a block now", icon: "cluster" })
      : table({
          label: "Regions",
          rows: target.loans,
          key: (it) => `${it.node_id} ${it.start}`,
          columns: [
            { title: "Region", cell: (it) => twoLines(name(it.region), `Node ${it.node_id}`) },
            { title: "Block", cell: block },
            { title: "Lent", cell: counts },
            { title: "Loan", wide: true, cell: contact },
          ],
        }),
  );
}

/** Who has passed on the waits that may hold the target. @param {Target} target */
export function waitsCard({ waits }) {
  if (waits.length === 0) return undefined;
  return card(
    {
      title: "Reported waits",
      about:
        "Who has passed on a Retry-After, a spent quota or a billing error that has not run out. A hold may be shorter.",
    },
    table({
      label: "Reported waits",
      rows: waits,
      key: (_, index) => index,
      columns: [
        { title: "Principal", width: "30%", cell: (it) => name(it.principal) },
        { title: "Model", width: "30%", cell: (it) => (it.model ? name(it.model) : NONE) },
        { title: "Wait", numeric: true, cell: (it) => duration(it.wait_us) },
        { title: "Reported", numeric: true, cell: (it) => ago(it.age_us) },
      ],
    }),
  );
}
