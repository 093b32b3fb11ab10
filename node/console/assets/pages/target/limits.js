// A target's limits in one form, whichever part of the policy they come from, and which of them binds.

import { AT_CAP } from "../../components/text.js";
import { fullness } from "../../lib/format.js";

/** @import { CalendarUnit, ProviderAccount, ScopedLimit, ScopedUse, Target } from "../../../types/api.js" */

/**
 * @typedef {object} Row
 * @property {string} name
 * @property {string} dimension
 * @property {string} kind As in a policy file.
 * @property {number} cap
 * @property {number | undefined} used With what is lent. Unset where each tenant or value has its own account.
 * @property {number} lent
 * @property {number} per_us
 * @property {CalendarUnit} calendar
 * @property {ScopedLimit} [scope]
 * @property {ScopedUse | undefined} [seen]
 */

/** Longer limits are budgets, which are not paced: they make nobody wait until they are used up. */
const PACED_MAX_US = 3600e6;

/** The usual lengths of the calendar's periods. */
const DAYS = {
  CALENDAR_UNIT_DAY: 1,
  CALENDAR_UNIT_WEEK: 7,
  CALENDAR_UNIT_MONTH: 30,
  CALENDAR_UNIT_QUARTER: 91,
  CALENDAR_UNIT_YEAR: 365,
  CALENDAR_UNIT_NEVER: 0,
};

/** In the order of the policy. @param {Target} target @returns {Row[]} */
export function limitsOf({ policy, limits, accounts }) {
  const plain = (policy?.limits ?? []).map((limit, index) => {
    const { used = 0, lent = 0 } = limits[index] ?? {};
    const kind = limit.kind === "LIMIT_KIND_BUCKET" ? "bucket" : "sliding";
    return { ...limit, kind, used: used + lent, lent, calendar: /** @type {const} */ ("CALENDAR_UNIT_UNSPECIFIED") };
  });
  const scoped = (policy?.scoped_limits ?? []).map((scope, index) => {
    const seen = accounts?.limits[index];
    const kind = scope.kind.slice("SCOPED_KIND_".length).toLowerCase().replace("unspecified", "sliding");
    // The policy's cap lacks what adjustments have added to a shared limit.
    const cap = seen?.used === undefined ? scope.cap : seen.cap;
    return { ...scope, kind, cap, used: seen?.used, lent: 0, per_us: scope.per_us ?? 0, scope, seen };
  });
  return [...plain, ...scoped];
}

/** True if it counts all calls together, so that the target's history is its use. @param {Row} row */
export function countsAll({ scope }) {
  return !scope || (scope.each === undefined && Object.keys(scope.only).length === 0);
}

/** In seconds; 0 for slots and credit. @param {Row} row */
export function periodOf({ per_us, calendar }) {
  return calendar === "CALENDAR_UNIT_UNSPECIFIED" ? per_us / 1e6 : DAYS[calendar] * 86_400;
}

/** True for a limit that we enforce, other than slots and credit. @param {Row} row */
export function isResettable({ scope, kind, calendar }) {
  if (!scope || kind === "slots" || calendar === "CALENDAR_UNIT_NEVER") return false;
  return scope.enforced_by === "ENFORCED_BY_UNSPECIFIED"
    ? scope.each !== undefined
    : scope.enforced_by === "ENFORCED_BY_US";
}

/** True for credit that all tenants share. @param {Row} row */
export function isSharedCredit({ scope, calendar }) {
  return calendar === "CALENDAR_UNIT_NEVER" && scope?.each === undefined;
}

/** @param {{ used?: number | undefined, cap: number }} limit */
export function partOf({ used = 0, cap }) {
  return fullness(used, cap);
}

/**
 * Of the enforced limits that tenants share, the one that calls most likely wait for, or else the fullest. A cap of 0 makes
 * nobody wait, since it rejects.
 * @param {Row[]} rows @param {boolean} callsWait
 */
export function foremost(rows, callsWait) {
  const shared = rows.filter(
    (it) => it.used !== undefined && it.scope?.enforce !== false && (it.cap > 0 || !callsWait),
  );
  /** @param {Row} row */
  const canBind = (row) => partOf(row) >= AT_CAP || (row.kind !== "fixed" && row.per_us <= PACED_MAX_US);
  const candidates = callsWait && shared.some(canBind) ? shared.filter(canBind) : shared;
  return candidates.toSorted((a, b) => partOf(b) - partOf(a))[0];
}

/** The provider's limit that an account's calls wait for, or else its fullest. @param {ProviderAccount} account */
export function foremostOf({ limits, binding }) {
  return limits.find((it) => it.name === binding) ?? limits.toSorted((a, b) => partOf(b) - partOf(a))[0];
}

/** All calls that wait, in the queue or for an account. @param {Target} target */
export function waitingIn({ waiting, accounts, provider_accounts }) {
  return (
    waiting +
    Math.max(
      accounts?.blocked ?? 0,
      provider_accounts.reduce((sum, it) => sum + it.waiting, 0),
    )
  );
}
