// The dialog in which a policy admin changes a tenant's tier and its own caps in one target.

import { field, select } from "../../components/controls.js";
import { confirmDialog } from "../../components/dialog.js";
import { name } from "../../components/text.js";
import { ApiError, entry, post } from "../../lib/api.js";
import { component, h } from "../../lib/dom.js";
import { MONEY, amount, period } from "../../lib/format.js";
import { capText, parseCap } from "./caps.js";

/** @import { LimitLeft, TenantInTarget } from "../../../types/api.js" */
/** @typedef {{ tenant: string, within: TenantInTarget, onchanged: () => Promise<void>, onclose: () => unknown }} TermsProps */

/** Each with its period in words. @param {TenantInTarget} within */
export function limitsIn({ quota, periods }) {
  return (quota?.limits ?? []).map((it, index) => ({ ...it, per: period(periods[index] ?? {}) }));
}

/** The limits in which a tenant can have a cap of its own. @param {TenantInTarget} within */
export function ownLimits(within) {
  return limitsIn(within).filter((it) => it.extent?.each);
}

/** @param {LimitLeft} limit @param {string | undefined} text */
function faultOf({ dimension }, text = "") {
  if (text.trim() === "" || parseCap(text, dimension) !== undefined) return undefined;
  return dimension === MONEY ? "Write an amount in dollars, such as 49.99." : "Write a whole number, such as 5000.";
}

/**
 * Only what the user has touched is sent, so that another admin's change of the rest stays.
 * @param {TenantInTarget} within @param {Map<string, string>} typed By the name of a limit.
 */
function changedCaps(within, typed) {
  const touched = ownLimits(within).filter((it) => typed.has(it.name));
  if (touched.some((it) => faultOf(it, typed.get(it.name))))
    throw new ApiError(400, { detail: "Correct the marked caps first." });
  const caps = touched.map((it) => ({ name: it.name, cap: parseCap(typed.get(it.name) ?? "", it.dimension) }));
  return {
    caps: Object.fromEntries(caps.flatMap(({ name, cap }) => (cap === undefined ? [] : [[name, cap]]))),
    remove_caps: caps.filter((it) => it.cap === undefined).map((it) => it.name),
  };
}

export const termsDialog = component(() => {
  /** @type {string | undefined} */
  let tier;
  /** @type {Map<string, string>} */
  const typed = new Map();
  let wasSent = false;
  return (/** @type {TermsProps} */ { tenant, within, onchanged, onclose }) => {
    const terms = within.quota?.terms;
    const onconfirm = async () => {
      wasSent = true;
      if (tier === undefined && typed.size === 0) return;
      await post("v1/tenant", { target: within.target, tenant, tier, ...changedCaps(within, typed) });
      await onchanged();
    };
    const caps = ownLimits(within).map((it) => {
      const own = entry(terms?.caps ?? {}, it.name);
      const unit = it.dimension === MONEY ? "US dollars" : it.dimension;
      return field(
        {
          key: it.name,
          label: `Own cap in ${it.name}`,
          hint: `In ${unit} ${it.per}. Now ${amount(it.cap, it.dimension)}.`,
          error: wasSent ? faultOf(it, typed.get(it.name)) : undefined,
        },
        h("input", {
          inputmode: "decimal",
          placeholder: "As the tier or the policy says",
          value: typed.get(it.name) ?? (own === undefined ? "" : capText(own, it.dimension)),
          oninput: (event) => typed.set(it.name, event.currentTarget.value),
        }),
      );
    });
    // A tier that the policy has lost since is still the tenant's.
    const tiers = [...new Set(["", ...within.tiers, terms?.tier ?? ""])];
    const options = tiers.map((value) => ({ value, label: value || "As the policy says" }));
    const text = h(
      "div",
      { class: "stack" },
      h(
        "p",
        { class: "muted" },
        "They take effect at once in ",
        name(within.target),
        ", and leave its policy as it is.",
      ),
      tiers.length > 1 &&
        field({ label: "Tier" }, select({ value: tier ?? terms?.tier ?? "", options, onchange: (it) => (tier = it) })),
      caps,
    );
    return confirmDialog({ title: ["Terms of ", name(tenant)], text, action: "Save", onconfirm, onclose });
  };
});
