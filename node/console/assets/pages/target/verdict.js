// Says in a sentence what holds a target's calls back.

import { isCalm } from "../../components/condition.js";
import { AT_CAP, name, names } from "../../components/text.js";
import { MONEY, count, duration, figure, percent, period, plural } from "../../lib/format.js";
import { foremost, foremostOf, isSharedCredit, limitsOf, partOf, waitingIn } from "./limits.js";

/** @import { FollowedLimit, HoldCause, ProviderAccount, Target } from "../../../types/api.js" */
/** @import { State } from "../../components/condition.js" */
/** @import { Child } from "../../lib/dom.js" */
/** @import { Row } from "./limits.js" */
/** @typedef {{ condition: State, title: Child, text: Child }} Verdict */

const MODELS_SHOWN = 3;
const REPORTERS_SHOWN = 3;

/** @type {Record<HoldCause, string>} */
export const HOLD_REASONS = {
  HOLD_CAUSE_UNSPECIFIED: "",
  HOLD_CAUSE_RETRY_AFTER: "after a Retry-After",
  HOLD_CAUSE_EXHAUSTED: "since a quota for a day or longer is used up",
  HOLD_CAUSE_UNPAID: "since the provider's billing refuses calls",
};

/** @param {string} text */
const quoted = (text) => ["“", name(text), "”"];
/** @param {number} calls */
const wait = (calls) => (calls === 0 ? "No call waits" : `${plural(calls, "call")} ${calls === 1 ? "waits" : "wait"}`);
/** @param {number} value @param {string} dimension */
export const units = (value, dimension) => [figure(value, dimension), dimension !== MONEY && [" ", name(dimension)]];

/** The models of a provider account. @param {ProviderAccount} account */
export function modelsOf({ models }) {
  if (models.length === 0) return "calls without a model";
  return names(models, MODELS_SHOWN);
}

/** The same within a sentence, with its upstream if it has one. @param {ProviderAccount} account @param {Target} target */
function subjectOf(account, { upstreams }) {
  return [
    account.models.length === 1 ? ["the model ", quoted(account.models[0] ?? "")] : modelsOf(account),
    upstreams.some((it) => it.name === account.provider) && [" at ", quoted(account.provider)],
  ];
}

/** "1,180 of 1,200 requests per minute". @param {Row | FollowedLimit} limit */
export function usage(limit) {
  return [figure(limit.used ?? 0, limit.dimension), " of ", units(limit.cap, limit.dimension), ` ${period(limit)}`];
}

/** Where the pace of a provider's limit comes from. @param {FollowedLimit} limit @param {ProviderAccount} account @param {number} share */
function source({ reported, bound, outside }, account, share) {
  const reports = reported === undefined ? "no limit has been reported" : `the provider reports ${count(reported)}`;
  switch (bound) {
    case "BOUND_POLICY":
      return `the policy sets that, and ${reports}`;
    case "BOUND_OUTSIDE":
      return `${reports}, and others use about ${count(outside)} of it`;
    case "BOUND_SEARCH":
      return `${reports}, and the search has got this far`;
    case "BOUND_BACKOFF":
      return `${reports}, and backoff leaves ${account.pace_percent}% of the pace`;
    default:
      return share > 0 && share < 100 ? `${reports}, of which the policy's share is ${share}%` : reports;
  }
}

/** @param {Target} target @returns {Verdict | undefined} */
function hold(target) {
  const condition = "CONDITION_HELD";
  const reporters = [...new Set(target.waits.map((it) => it.principal))];
  const waiting = [
    reporters.length > 0 && ["Waits were reported by ", names(reporters, REPORTERS_SHOWN), ". "],
    `${wait(waitingIn(target))}.`,
  ];
  if (target.held_for_us > 0) {
    return {
      condition,
      title: `The target is held for another ${duration(target.held_for_us)} after a Retry-After`,
      text: waiting,
    };
  }
  const holds = [
    ...target.provider_accounts.map((it) => ({
      us: it.held_for_us,
      subject: ["The account for ", subjectOf(it, target)],
      reason: HOLD_REASONS[it.hold],
    })),
    ...(target.accounts?.limits ?? []).map((it) => ({
      us: it.held_for_us,
      subject: ["The limit ", quoted(it.name)],
      reason: HOLD_REASONS.HOLD_CAUSE_RETRY_AFTER,
    })),
  ];
  const [longest, ...others] = holds.filter((it) => it.us > 0).sort((a, b) => b.us - a.us);
  if (!longest) return undefined;
  const more =
    others.length > 0 && `There ${others.length === 1 ? "is" : "are"} ${plural(others.length, "more hold")}. `;
  return {
    condition,
    title: [longest.subject, ` is held for another ${duration(longest.us)} ${longest.reason}`],
    text: [more, waiting],
  };
}

/** @param {Target} target @param {Row[]} rows @returns {Verdict | undefined} */
function binding(target, rows) {
  const condition = "CONDITION_AT_CAP";
  const account = target.provider_accounts.filter((it) => it.binding).sort((a, b) => b.waiting - a.waiting)[0];
  const followed = account && foremostOf(account);
  if (account && followed && account.waiting >= target.waiting) {
    const why = source(followed, account, target.policy?.share ?? 0);
    return {
      condition,
      title: ["The provider's limit on ", name(followed.dimension), " for ", subjectOf(account, target), " binds"],
      text: [
        `${wait(account.waiting)} for it. It allows `,
        units(followed.pace, followed.dimension),
        ` ${period(followed)}: ${why}.`,
      ],
    };
  }
  const waiting = waitingIn(target);
  const row = foremost(rows, waiting > 0);
  const isFull = row !== undefined && partOf(row) >= AT_CAP;
  if (!row || (target.waiting === 0 && !isFull)) return undefined;
  if (isSharedCredit(row) && (row.used ?? 0) >= row.cap) {
    return {
      condition,
      title: ["The credit ", quoted(row.name), " is used up"],
      text: "All tenants share it, and calls that it counts need a top-up.",
    };
  }
  if (row.cap === 0) {
    return {
      condition,
      title: ["The limit ", quoted(row.name), " is closed"],
      text: "Its cap is 0, so calls that it counts are rejected.",
    };
  }
  const resets = row.seen?.resets_in_us;
  return {
    condition,
    title: ["The limit ", quoted(row.name), waiting > 0 ? " binds" : " is at its cap"],
    text: [
      `${wait(waiting)}, and `,
      usage(row),
      row.lent > 0 ? " are used or lent to regions." : " are used.",
      resets !== undefined && ` It resets in ${duration(resets)}.`,
      !isFull && resets === undefined && row.kind !== "slots" && " Starts are paced evenly over the period.",
    ],
  };
}

/** @param {Target} target @param {Row[]} rows @param {boolean} isRefusing @returns {Verdict} */
function room(target, rows, isRefusing) {
  const own = foremost(rows, false);
  const followed = target.provider_accounts.flatMap((account) =>
    account.limits.map((limit) => ({ limit, subject: ["the provider's for ", subjectOf(account, target)] })),
  );
  const fullest = [...(own ? [{ limit: own, subject: quoted(own.name) }] : []), ...followed].sort(
    (a, b) => partOf(b.limit) - partOf(a.limit),
  )[0];
  const part = fullest ? partOf(fullest.limit) : 0;
  const waiting = waitingIn(target);
  const text = fullest &&
    part > 0 && ["The fullest shared limit is ", fullest.subject, `, at ${percent(part)}: `, usage(fullest.limit), "."];
  const condition = part >= AT_CAP ? "CONDITION_AT_CAP" : "CONDITION_ACTIVE";
  if (waiting > 0) return { condition, title: `${wait(waiting)} for a tenant's own limit or another scoped one`, text };
  const title = isRefusing ? "No call waits" : "No limit binds, and no call waits";
  if (text || target.grants > 0) return { condition, title, text };
  return {
    condition: "CONDITION_IDLE",
    title,
    text: "No call is running, and no shared limit has any use.",
  };
}

/**
 * What there is to say, the most urgent first. Nothing of it says that all is well while calls are refused.
 * @param {Target} target @param {number} throttled The provider's 429s in the last minute or so.
 * @param {Verdict[]} refusals What is known of rejections and denials.
 * @returns {Verdict[]}
 */
export function verdictsOf(target, throttled, refusals) {
  const rows = limitsOf(target);
  const verdict = hold(target) ?? binding(target, rows) ?? room(target, rows, refusals.length > 0);
  if (throttled > 0 && verdict.condition !== "CONDITION_HELD") {
    const title = `The provider has lately answered ${plural(throttled, "call")} with 429`;
    return [{ condition: "CONDITION_THROTTLED", title, text: [verdict.title, ". ", verdict.text] }, ...refusals];
  }
  if (!isCalm(verdict.condition) || refusals.length === 0) return [verdict, ...refusals];
  return waitingIn(target) > 0 ? [...refusals, { ...verdict, condition: "CONDITION_UNSPECIFIED" }] : refusals;
}
