// What a tenant has left in one target, what holds or rejects its calls there, and which of them wait.

import { card } from "../../components/card.js";
import { notice } from "../../components/notice.js";
import { causeOf, isCurrent } from "../../components/refusal.js";
import { table } from "../../components/table.js";
import { badge, meter, name, targetLink, twoLines } from "../../components/text.js";
import { entry } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { NONE, ago, amount, count, dateTime, duration, figure, plural, sentence } from "../../lib/format.js";
import { link } from "../../lib/link.js";
import { session } from "../../lib/session.js";
import { isSuspended, isUsedUp, leftOf, limitsIn } from "./limits.js";

/** @import { LastRefusal, LimitLeft, TenantInTarget, TenantQueue } from "../../../types/api.js" */
/** @import { Child } from "../../lib/dom.js" */

/** True if the limit has rejected the tenant's last call, which a budget does before it is used up. @param {LimitLeft} limit @param {TenantInTarget} within */
export function isRejecting(limit, { last_refusal }) {
  return isCurrent(last_refusal) && last_refusal?.limit === limit.name;
}

/** Whose calls count. @param {LimitLeft} limit */
function scope({ extent, enforce }) {
  const { each = "", only = "" } = extent ?? {};
  const who =
    each === ""
      ? "Shared by all tenants"
      : each === "tenant"
        ? "This tenant's own"
        : ["For each ", name(each), "; here for calls without one"];
  return [who, only && [", for some values of ", name(only)], !enforce && ", not enforced"];
}

/** Only a fixed window resets. In the others, use stops counting bit by bit. @param {LimitLeft} limit @param {number} at When it was read, in ms. */
export function reset({ kind, credit, resets_in_us }, at) {
  if (credit) return h("span", { class: "muted" }, "Never");
  if (resets_in_us === undefined) return h("span", { class: "muted" }, "As calls end");
  if (kind !== "SCOPED_KIND_FIXED")
    return h(
      "span",
      { class: "muted" },
      resets_in_us > 0 ? `Gradually, within ${duration(Math.max(Math.round(resets_in_us / 1e6), 1) * 1e6)}` : NONE,
    );
  // The answer took some time, which must not make midnight 23:59.
  const minute = Math.round((at / 1e3 + resets_in_us / 1e6) / 60) * 60;
  return twoLines(`In ${duration(resets_in_us)}`, dateTime(minute));
}

/** @param {ReturnType<typeof limitsIn>[number]} limit @param {TenantInTarget} within */
function use(limit, within) {
  const { used, cap, added, held, dimension, per } = limit;
  const isBad = isUsedUp(limit) || isRejecting(limit, within);
  const hasAdded = added !== 0 && !isSuspended(limit, within.quota?.terms);
  return twoLines(
    meter({
      used,
      cap,
      label: `Use of ${limit.name}`,
      tone: !limit.extent?.each ? "neutral" : isBad ? "bad" : undefined,
    }),
    [
      `${figure(used, dimension)} of ${amount(cap, dimension)} ${per}`,
      hasAdded && `, with ${figure(Math.abs(added), dimension)} ${added > 0 ? "added" : "taken away"}`,
      held &&
        `. ${held.partial ? "At least " : ""}${figure(held.units, dimension)} of the use is only held for calls ` +
          `whose end is unknown, and returns within ${duration(held.returns_in_us)}.`,
    ],
  );
}

/** @param {TenantInTarget} within @param {number} at */
function limits(within, at) {
  const [{ target, quota }, all] = [within, limitsIn(within)];
  if (all.length === 0)
    return h(
      "p",
      { class: "muted" },
      "Its policy has no limit that counts these calls. The provider's limits may still hold them.",
    );
  /** @param {LimitLeft} it */
  const hasOwnCap = (it) => entry(quota?.terms?.caps ?? {}, it.name) !== undefined;
  return table({
    label: `Limits in ${target}`,
    rows: [...all.filter((it) => it.extent?.each), ...all.filter((it) => !it.extent?.each)],
    key: (it) => it.name,
    columns: [
      {
        title: "Limit",
        width: "26%",
        cell: (it) => twoLines([name(it.name), hasOwnCap(it) && [" ", badge({}, "Own cap")]], scope(it)),
      },
      { title: "Used", width: "32%", cell: (it) => use(it, within) },
      {
        title: "Left",
        width: "20%",
        cell: (it) => [
          leftOf(it, quota?.terms),
          !isUsedUp(it) && isRejecting(it, within) && badge({ tone: "bad" }, "Rejects calls"),
        ],
      },
      { title: "Resets", cell: (it) => reset(it, at) },
    ],
  });
}

/** @param {TenantQueue} queue */
function calls({ priority, waiting, blocked, running }) {
  const parts = [
    waiting > 0 && `${plural(waiting, "call")} waiting in the queue`,
    blocked > 0 && `${plural(blocked, "call")} waiting for a quota, a slot or a model's limit`,
    running > 0 && `${count(running)} running`,
  ];
  return h("li", { key: priority }, h("strong", null, name(priority)), ": ", parts.filter(Boolean).join(", "));
}

/** @param {number} us */
function holdNotice(us) {
  return notice(
    { tone: "bad", icon: "pause", title: `The target, or one of its models, is held for another ${duration(us)}` },
    "The provider has asked for a pause or refuses calls. That holds the calls of all tenants, whatever they have left.",
  );
}

/** @param {LastRefusal} refusal */
function refusalNotice(refusal) {
  const { admitted_since, age_us, message } = refusal;
  const title = admitted_since
    ? `A call was rejected ${ago(age_us)}, and a later one admitted`
    : `Its last call was rejected ${ago(age_us)}`;
  return notice(
    { tone: isCurrent(refusal) ? "bad" : "neutral", title },
    h("div", null, causeOf(refusal), `. The leader has counted ${plural(refusal.count, "rejection")}.`),
    message && h("div", { class: "note" }, "The caller was told: ", name(sentence(message))),
  );
}

/**
 * @param {string} tenant @param {TenantInTarget} within @param {number} at When it was read, in ms.
 * @param {{ action: Child, buttons: Child }} controls One for the heading, and those that change the tenant.
 */
export function quotaCard(tenant, within, at, { action, buttons }) {
  const { target, quota, queues, held_for_us, last_refusal } = within;
  const tier = quota?.tier && badge({ tone: "info", icon: "tenant" }, "Tier: ", name(quota.tier));
  const day = quota?.terms?.billing_day;
  const quiet = within.is_known ? "None of its calls waits or runs here." : "It has not used this target lately.";
  return card(
    {
      key: target,
      class: "quota",
      title: h(
        "span",
        { class: "row" },
        session.can("unbound") ? targetLink(target) : name(target),
        tier,
        day !== undefined && badge({ icon: "clock" }, `Billing day: ${day}`),
      ),
      actions: [
        session.can("unbound") &&
          h("a", { class: "button quiet", href: link("explain", { target, tenant }) }, "Explain a call"),
        action,
      ],
      footer: queues.length > 0 ? h("ul", { class: "queues" }, queues.map(calls)) : quiet,
    },
    held_for_us > 0 && holdNotice(held_for_us),
    last_refusal && refusalNotice(last_refusal),
    buttons,
    limits(within, at),
  );
}
