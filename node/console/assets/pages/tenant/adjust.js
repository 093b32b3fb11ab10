// The dialogs that top up, refund and charge. Each draws its id when it opens, so that the node applies it once however often
// it is sent.

import { Form, refusal } from "../../components/form.js";
import { notice } from "../../components/notice.js";
import { name } from "../../components/text.js";
import { ApiError, asApiError, post } from "../../lib/api.js";
import { component, h } from "../../lib/dom.js";
import { MONEY } from "../../lib/format.js";
import { allPrices } from "../../lib/policy.js";
import { randomHex } from "../../lib/random.js";
import { memberLabel, ownLimits } from "./limits.js";
import { amountIn, limitField, unitOf } from "./terms.js";

/** @import { TenantInTarget } from "../../../types/api.js" */
/** @import { AdjustTenant, Fields } from "../../../types/routes.js" */
/** @import { ChangeProps } from "./terms.js" */

/** Enough that no two ids of a target are ever the same. */
const ID_BYTES = 10;

/** The limits to which an amount can be added, credit first. @param {TenantInTarget} within */
export function adjustable(within) {
  const rank = (/** @type {ReturnType<typeof ownLimits>[number]} */ it) =>
    Number(!it.credit) + (memberLabel(it) ? 2 : 0);
  return ownLimits(within)
    .filter((it) => it.kind === "SCOPED_KIND_FIXED")
    .toSorted((a, b) => rank(a) - rank(b));
}

class AdjustmentForm extends Form {
  #id = `console-${randomHex(ID_BYTES)}`;

  idInput() {
    const hint = "An adjustment is applied once for each id. If there is a payment or a ticket, use its id instead.";
    return this.input({ name: "id", label: "Id", usual: this.#id, hint });
  }

  /** What is added to a limit. @param {{ name: string, dimension: string }} limit */
  amountInput({ name, dimension }) {
    const hint = `In ${unitOf(dimension)}, such as ${dimension === MONEY ? "$20" : "5000"}. A minus sign takes it away.`;
    return this.input({ name: `add.${name}`, label: "Amount", hint, mention: "" });
  }

  /** The request's `add`. @param {{ name: string, dimension: string }} limit */
  added({ name, dimension }) {
    return { [name]: amountIn(this, `add.${name}`, dimension) };
  }

  /** @param {{ tenant: string, within: { target: string }, onchanged: () => Promise<unknown> }} props @param {Fields<AdjustTenant>} fields */
  async send({ tenant, within, onchanged }, fields) {
    const request = { ...fields, target: within.target, tenant, id: this.required("id") };
    const { status, warnings } = await post("v1/tenant/adjust", request).catch(reworded);
    await onchanged();
    const note = notice(
      { tone: "info", role: "status" },
      "This adjustment had been applied before, and was not applied again.",
    );
    return status === "already" ? { note } : { warnings };
  }
}

/** @param {unknown} thrown @returns {never} */
function reworded(thrown) {
  const error = asApiError(thrown);
  if (error.reason === "ID_CONFLICT")
    throw refusal(
      "id",
      "belongs to an adjustment that was applied with other contents. Look at the list before you make another",
    );
  if (error.status !== 0 && error.status !== 504) throw error;
  const detail =
    "It is not known whether this was applied. Send it again from this form: with the same id it applies only once.";
  throw new ApiError(error.status, { reason: error.reason, detail });
}

export const topUpDialog = component(() => {
  const form = new AdjustmentForm();
  /** @type {string | undefined} */
  let chosen;
  return (/** @type {ChangeProps} */ props) => {
    const { tenant, within, onclose } = props;
    const limits = adjustable(within);
    const limit = limits.find((it) => it.name === chosen) ?? limits[0];
    if (!limit) return h("div");
    const label = memberLabel(limit);
    const send = () =>
      form.send(props, {
        labels: label ? { [label]: form.required(`labels.${label}`) } : {},
        add: form.added(limit),
      });
    const effect = limit.credit ? "this adds to its balance." : "this raises its cap until the next reset.";
    return form.dialog(
      { title: ["Top up ", name(tenant)], action: "Top up", send, onclose },
      h("p", { class: "muted" }, "In ", name(within.target), `, ${effect} The ledger does not change.`),
      limitField(limits, limit, (it) => (chosen = it)),
      label &&
        form.input({
          name: `labels.${label}`,
          label: "Member",
          hint: ["The value of the label ", name(label), " in its calls."],
        }),
      form.amountInput(limit),
      form.idInput(),
    );
  };
});

/**
 * @typedef {{ target: string, limit: { name: string, dimension: string }, onchanged: () => Promise<unknown>,
 *   onclose: () => unknown }} SharedProps
 */

/** Tops up credit that all tenants of a target share. The node keeps every adjustment under a tenant, so this asks for one. */
export const sharedTopUpDialog = component(() => {
  const form = new AdjustmentForm();
  return (/** @type {SharedProps} */ { target, limit, onchanged, onclose }) => {
    const send = () =>
      form.send({ tenant: form.required("tenant"), within: { target }, onchanged }, { add: form.added(limit) });
    return form.dialog(
      { title: ["Top up ", name(limit.name)], action: "Top up", send, onclose },
      h("p", { class: "muted" }, "All tenants of ", name(target), " share this credit. The ledger does not change."),
      form.amountInput(limit),
      form.input({
        name: "tenant",
        label: "Tenant",
        hint: "Who has paid. The top-up is listed among its adjustments, but its own limits do not change.",
      }),
      form.idInput(),
    );
  };
});

const TRANSFERS = {
  refund: {
    action: "Refund",
    effect: "The ledger takes this off its bill, and every budget that counts such a call gets it back.",
  },
  charge: {
    action: "Charge",
    effect: "The ledger adds this to its bill, and every budget that counts such a call counts it.",
  },
};

/** The labels that select a row of the ledger or an account. @param {ChangeProps} props */
function labelsOf({ policy }) {
  const budgets = policy?.scoped_limits.filter((it) => it.kind === "SCOPED_KIND_FIXED" && it.dimension === MONEY) ?? [];
  const ofBudgets = budgets.flatMap((it) => [it.each, ...Object.keys(it.only)]);
  const all = [...allPrices(policy).map(([label]) => label), policy?.ledger_label, ...ofBudgets];
  return [...new Set(all)].flatMap((it) => (it === undefined || it === "tenant" || it === "priority" ? [] : [it]));
}

export const transferDialog = component(() => {
  const form = new AdjustmentForm();
  return (/** @type {ChangeProps & { kind: keyof typeof TRANSFERS }} */ props) => {
    const { tenant, within, kind, onclose } = props;
    const { action, effect } = TRANSFERS[kind];
    const labels = labelsOf(props);
    const send = () => {
      const given = labels
        .map((it) => /** @type {const} */ ([it, form.text(`labels.${it}`)]))
        .filter(([, value]) => value);
      return form.send(props, { [kind]: amountIn(form, kind, MONEY), labels: Object.fromEntries(given) });
    };
    return form.dialog(
      { title: [`${action} `, name(tenant)], action, send, onclose },
      h("p", { class: "muted" }, "In ", name(within.target), ". ", effect),
      form.input({ name: kind, label: "Amount", hint: "In US dollars, such as $0.40.", mention: "" }),
      labels.map((it) =>
        form.input({ name: `labels.${it}`, label: `Label ${it}`, placeholder: "As in the call, if it had one" }),
      ),
      form.idInput(),
    );
  };
});
