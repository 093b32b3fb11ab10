// The ways to a tenant: its name, the list of a target's tenants, and those that spend most.

import { card, pageHeader } from "../../components/card.js";
import { field } from "../../components/controls.js";
import * as gateways from "../../components/gateways.js";
import { empty, loaded } from "../../components/notice.js";
import { targetPicker } from "../../components/picker.js";
import { tenantLink } from "../../components/text.js";
import { get } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { link } from "../../lib/link.js";
import { session } from "../../lib/session.js";
import { daysOf } from "../spend/days.js";
import { among, missingNodes, readSpend, splitTable } from "../spend/parts.js";
import { tenantList } from "./list.js";

/** @import { Page } from "../../lib/page.js" */

const SHOWN = 15;
const SUGGESTED = 500;

/** Seven days, since a month has no spend yet when it begins. @param {number} page_size */
function topSpenders(page_size) {
  const { from, to } = daysOf("week");
  return /** @type {const} */ ({ from_day: from, to_day: to, by: "SPEND_BY_TENANT", page_size });
}

/** Makes a field that leads to another tenant. It asks for its suggestions when they are first wanted. */
export function tenantPicker() {
  /** @type {string[] | undefined} */
  let spenders;
  const named = () => session.principal?.tenants.filter((it) => !it.endsWith("*")) ?? [];
  const known = among(() => [...new Set([...(spenders ?? []), ...named()])]);
  /** @param {string} text @param {AbortSignal} signal */
  const find = async (text, signal) => {
    if (session.can("observer"))
      spenders ??= (await get("v1/spend", topSpenders(SUGGESTED), signal)).rows.map((it) => it.tenant);
    return known(text);
  };
  /** @param {string} name */
  const onchange = (name) => name && location.assign(link("tenant", { name }));
  return (/** @type {{ label?: string, placeholder: string }} */ props) =>
    targetPicker({ ...props, value: "", find, onchange });
}

/** @param {Page} page */
export function choose(page) {
  const picker = tenantPicker();
  const list = session.can("observer") ? tenantList(page) : undefined;
  const poll = readSpend(
    page,
    () => (session.can("observer") ? topSpenders(SHOWN) : null),
    () => ({ top: {} }),
  );
  const refused = page.read("v1/gateways", () => (session.can("observer") ? {} : null), gateways.EVERY_MS);
  const none = empty(
    { title: "No tenant has spent anything lately", icon: "tenant" },
    "Type a tenant's name above. It need not have made a call yet.",
  );
  return () => [
    pageHeader({ title: "Tenants", about: "Who is refused and why, and what each tenant has left." }),
    card(
      {},
      h(
        "div",
        { class: "fields finder" },
        field(
          { label: "Go to a tenant", hint: "Type its whole name, and press Enter." },
          picker({ placeholder: "Name of a tenant" }),
        ),
        list?.filters(),
      ),
    ),
    list?.view(),
    gateways.refusalsCard(refused.data),
    missingNodes(poll.data),
    session.can("observer") &&
      card(
        { title: "Top spenders", about: "In all targets, in the last 7 days (UTC)" },
        loaded(poll, ({ top }) => (top.matching > 0 ? splitTable(top, "tenant", (it) => tenantLink(it)) : none)),
      ),
  ];
}
