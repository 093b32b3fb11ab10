// The gateways: where programs send their calls, and which of those are refused.

import { card, pageHeader } from "../../components/card.js";
import { EVERY_MS, refusalsCard } from "../../components/gateways.js";
import { empty, loaded } from "../../components/notice.js";
import { table } from "../../components/table.js";
import { badge, name, names, targetLink } from "../../components/text.js";
import { h } from "../../lib/dom.js";
import { ago } from "../../lib/format.js";

/** @import { Gateway } from "../../../types/api.js" */
/** @import { Page } from "../../lib/page.js" */

/** Three missed reports. */
const SILENT_US = 30_000_000;
const UPSTREAMS_SHOWN = 5;

/** @param {Page} page */
export default function gateways(page) {
  const poll = page.read("v1/gateways", () => ({}), EVERY_MS);
  const none = empty(
    { title: "No gateway has reported", icon: "gateways" },
    "One appears within seconds of its start.",
  );
  return () => [
    pageHeader({ title: "Gateways", about: "Where programs send their calls, and which calls are refused there." }),
    loaded(poll, (it) => (it.gateways.length > 0 ? [it.gateways.map(routesCard), refusalsCard(it)] : card({}, none))),
  ];
}

/** @param {Gateway} gateway */
function routesCard({ name: title, version, routes, silent_for_us: silentFor }) {
  const state =
    silentFor < SILENT_US
      ? badge({ tone: "good" }, "Running")
      : badge({ tone: "warn" }, `Last heard from ${ago(silentFor)}`);
  return card(
    { title: name(title), about: ["Version ", name(version)], actions: state },
    table({
      label: `Routes of ${title}`,
      rows: routes,
      key: (it) => it.base_url,
      columns: [
        { title: "Base URL", width: "40%", cell: (it) => h("code", null, name(it.base_url)) },
        { title: "API", cell: (it) => name(it.api) },
        { title: "Target", cell: (it) => targetLink(it.target) },
        { title: "Upstreams", wide: true, cell: (it) => names(it.upstreams, UPSTREAMS_SHOWN) },
      ],
    }),
  );
}
