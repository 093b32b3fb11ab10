// What a tenant has left in one target, and which of its calls wait there.

import { card } from "../../components/card.js";
import { button } from "../../components/controls.js";
import { table } from "../../components/table.js";
import { badge, meter, name, targetLink, twoLines } from "../../components/text.js";
import { entry } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { MONEY, NONE, amount, count, dateTime, duration, figure, plural } from "../../lib/format.js";
import { link } from "../../lib/link.js";
import { session } from "../../lib/session.js";
import { limitsIn, ownLimits } from "./terms.js";

/** @import { LimitLeft, TenantInTarget, TenantQueue } from "../../../types/api.js" */

/** @param {LimitLeft} limit */
export function isUsedUp(limit) {
  return limit.enforce && limit.remaining === 0;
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
function reset({ kind, resets_in_us }, at) {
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
      {
        title: "Used",
        width: "32%",
        cell: (it) =>
          twoLines(
            meter({
              ...it,
              label: `Use of ${it.name}`,
              tone: !it.extent?.each ? "neutral" : isUsedUp(it) ? "bad" : undefined,
            }),
            `${figure(it.used, it.dimension)} of ${amount(it.cap, it.dimension)} ${it.per}`,
          ),
      },
      {
        title: "Left",
        width: "20%",
        cell: (it) =>
          isUsedUp(it)
            ? badge({ tone: it.extent?.each ? "bad" : "warn" }, "Used up")
            : twoLines(
                h("strong", null, figure(it.remaining, it.dimension)),
                it.dimension !== MONEY && name(it.dimension),
              ),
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

/** @param {string} tenant @param {TenantInTarget} within @param {number} at @param {() => unknown} onchange Opens the terms. */
export function quotaCard(tenant, within, at, onchange) {
  const { target, quota, tiers, queues } = within;
  const mayChange = session.can("policy-admin") && (tiers.length > 0 || ownLimits(within).length > 0);
  const tier = quota?.tier && badge({ tone: "info", icon: "tenant" }, "Tier: ", name(quota.tier));
  const quiet = within.is_known ? "None of its calls waits or runs here." : "It has not used this target lately.";
  return card(
    {
      key: target,
      class: "quota",
      title: h("span", { class: "row" }, session.can("unbound") ? targetLink(target) : name(target), tier),
      actions: [
        session.can("unbound") &&
          h("a", { class: "button quiet", href: link("explain", { target, tenant }) }, "Explain a call"),
        mayChange && button({ icon: "policy", onclick: onchange }, "Change terms"),
      ],
      footer: queues.length > 0 ? h("ul", { class: "queues" }, queues.map(calls)) : quiet,
    },
    limits(within, at),
  );
}
