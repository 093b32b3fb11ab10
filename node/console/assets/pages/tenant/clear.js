// The dialogs that reset a tenant's use in one target, and that delete it there.

import { field, select } from "../../components/controls.js";
import { CreditLoss, STAY, confirmDialog } from "../../components/dialog.js";
import { Form } from "../../components/form.js";
import { notice } from "../../components/notice.js";
import { name } from "../../components/text.js";
import { post, remove } from "../../lib/api.js";
import { component, h } from "../../lib/dom.js";
import { figure, sentence } from "../../lib/format.js";
import { isSuspended, memberLabel, ownLimits } from "./limits.js";

/** @import { TenantInTarget } from "../../../types/api.js" */
/** @import { ChangeProps } from "./terms.js" */

/** Slots are freed when their calls end, and credit changes only by adjustments. @param {TenantInTarget} within */
export function resettable(within) {
  return ownLimits(within).filter((it) => it.kind !== "SCOPED_KIND_SLOTS" && !it.credit);
}

export const resetDialog = component(() => {
  const form = new Form();
  /** Empty for all of them. @type {string | undefined} */
  let chosen;
  return (/** @type {ChangeProps} */ { tenant, within, onchanged, onclose }) => {
    const limits = resettable(within);
    const value = chosen ?? limits[0]?.name ?? "";
    const limit = limits.find((it) => it.name === value);
    const label = limit ? memberLabel(limit) : "";
    const send = async () => {
      const member = label && form.text(`labels.${label}`);
      const answer = await post("v1/tenant", {
        target: within.target,
        tenant,
        ...(limit ? { reset: [limit.name] } : { reset_all: true }),
        ...(member ? { labels: { [label]: member } } : { all_values: (limit ? [limit] : limits).some(memberLabel) }),
      });
      await onchanged();
      return answer;
    };
    const options = limits.map((it) => ({ value: it.name, label: it.name }));
    if (limits.length > 1) options.push({ value: "", label: "All of these, for all members" });
    return form.dialog(
      { title: ["Reset the use of ", name(tenant)], action: "Reset", danger: true, send, onclose },
      h(
        "p",
        { class: "muted" },
        "This forgets what it has used of a limit in ",
        name(within.target),
        ". Its credit and the ledger stay as they are.",
      ),
      field({ label: "Limit" }, select({ value, options, onchange: (it) => (chosen = it) })),
      label && form.input({ name: `labels.${label}`, label: "Member", placeholder: "All members" }),
    );
  };
});

/** The tenant's own credit and debts in words. @param {TenantInTarget} within */
function balances(within) {
  const known = ownLimits(within).filter(
    (it) => it.credit && it.cap !== it.used && !memberLabel(it) && !isSuspended(it, within.quota?.terms),
  );
  if (known.length === 0) return "It or one of its members has credit or a debt. ";
  return known.map(({ name: limit, cap, used, dimension }) => [
    `It ${cap > used ? "has" : "owes"} ${figure(Math.abs(cap - used), dimension)} in `,
    name(limit),
    ". ",
  ]);
}

export const deleteDialog = component(() => {
  const loss = new CreditLoss();
  /** What the node has said about the deletion. The dialog stays to show it. @type {string[]} */
  let warnings = [];
  return (/** @type {ChangeProps} */ { tenant, within, onchanged, onclose }) => {
    const change = async () => {
      ({ warnings } = await remove("v1/tenant", { target: within.target, tenant, drop_credit: loss.isAccepted }));
      return warnings.length > 0 ? STAY : onchanged();
    };
    const text = h(
      "div",
      { class: "stack" },
      h(
        "p",
        null,
        "This removes its terms and all its accounts in ",
        name(within.target),
        ". Its rows in the ledger stay until they are taken.",
      ),
      h("p", null, "The name can call again as a new tenant, so have its keys revoked."),
      warnings.length === 0 && loss.view(balances(within), "Nothing was deleted yet."),
      warnings.map((it) => notice({ tone: "warn", title: "The tenant is deleted", role: "status" }, sentence(it))),
    );
    const onconfirm = () => loss.attempt(change);
    return confirmDialog({
      title: ["Delete ", name(tenant), "?"],
      text,
      action: "Delete",
      danger: true,
      disabled: loss.isPending,
      isDone: warnings.length > 0,
      onconfirm,
      onclose: () => {
        onclose();
        return warnings.length > 0 && onchanged();
      },
    });
  };
});
