// The calls that gateways have refused, which may never have reached a target.

import { h } from "../lib/dom.js";
import { ago, count, sentence } from "../lib/format.js";
import { card } from "./card.js";
import { table } from "./table.js";
import { name, tenantLink, twoLines } from "./text.js";

/** @import { ListGatewaysResponse } from "../../types/api.js" */

/** As often as gateways report. */
export const EVERY_MS = 2000;
const ROWS = 50;

/** Nothing if there are no refusals. @param {ListGatewaysResponse | undefined} answer */
export function refusalsCard(answer) {
  const all = (answer?.gateways ?? []).flatMap((gateway) =>
    gateway.refusals.map((it) => ({ ...it, gateway: gateway.name })),
  );
  const rows = all.sort((one, other) => one.ago_us - other.ago_us).slice(0, ROWS);
  const more = all.length > ROWS ? ` These are the newest ${ROWS}; a tenant's page has all of its own.` : "";
  return (
    rows.length > 0 &&
    card(
      { title: "Refused at gateways", about: `In the last day, by tenant and reason.${more}` },
      table({
        label: "Refused at gateways",
        rows,
        key: (it) => JSON.stringify([it.gateway, it.tenant, it.target, it.reason, it.status]),
        columns: [
          {
            title: "Tenant",
            width: "14%",
            cell: (it) => twoLines(it.tenant ? tenantLink(it.tenant) : "Unknown", it.model && name(it.model)),
          },
          { title: "Calls", width: "11%", cell: (it) => twoLines(count(it.count), ago(it.ago_us)) },
          {
            title: "Reason",
            width: "50%",
            wide: true,
            cell: (it) => twoLines(name(sentence(it.message)), h("code", null, `${it.status} ${it.reason}`)),
          },
          { title: "Remedy", wide: true, cell: (it) => name(it.remedy) },
        ],
      }),
    )
  );
}
