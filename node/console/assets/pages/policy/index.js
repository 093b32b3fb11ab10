// The policies of targets. `draft.js` keeps the text and the version that it began from, `check.js` has the node judge it, and
// `workbench.js` arranges the editor, the review, the replay and the versions around them.

import { card, pageHeader } from "../../components/card.js";
import { searchBox } from "../../components/controls.js";
import { icon } from "../../components/icon.js";
import { empty, loaded, notice } from "../../components/notice.js";
import { pager, table } from "../../components/table.js";
import { name } from "../../components/text.js";
import { h } from "../../lib/dom.js";
import { NONE, amount, period } from "../../lib/format.js";
import { link } from "../../lib/link.js";
import { session } from "../../lib/session.js";
import { TEMPLATES } from "./templates.js";
import { existing, fresh } from "./workbench.js";

/** @import { TargetSummary } from "../../../types/api.js" */
/** @import { Page } from "../../lib/page.js" */

export const stylesheet = new URL("style.css", import.meta.url);

const ROWS = 25;
const EVERY_MS = 10_000;

/** @param {Page} page */
export default function policy(page) {
  if (page.param("name")) return existing(page);
  const template = TEMPLATES.find((it) => it.id === page.param("new"));
  if (template && session.can("policy-admin")) return fresh(page, template);
  return chooser(page);
}

/** @param {Page} page */
function chooser(page) {
  const query = () =>
    /** @type {const} */ ({
      search: page.param("search"),
      order: "OVERVIEW_ORDER_NAME",
      offset: page.number("offset"),
      page_size: ROWS,
    });
  const overview = page.read("v1/overview", query, EVERY_MS);
  /** @param {string} search */
  const onsearch = (search) => page.set({ search, offset: "" }, { replace: true });
  return () => {
    const { search, offset } = query();
    const mayEdit = session.can("policy-admin");
    const none = search
      ? empty({ title: "No target matches" }, "No target has that text in its name.")
      : empty(
          { title: "There are no targets yet", icon: "policy" },
          mayEdit ? "Create the first from a template." : "A policy admin can create one.",
        );
    const total = overview.data?.matching ?? 0;
    return [
      pageHeader({ title: "Policy", about: "A policy sets the limits of a target, and how callers share them." }),
      page.param("new") &&
        notice(
          { tone: "info" },
          mayEdit ? "The link names a template that does not exist." : "Only a policy admin may create a target.",
        ),
      h(
        "div",
        { class: mayEdit ? "sides" : "stack" },
        card(
          {
            title: "Targets",
            actions: searchBox({ label: "Search targets", value: search, onsearch }),
            footer:
              overview.data && pager({ offset, size: ROWS, total, onchange: (it) => page.set({ offset: it || "" }) }),
          },
          loaded(overview, (it) => (total > 0 ? targets(it.targets, overview.isLoading) : none)),
        ),
        mayEdit &&
          card(
            { title: "New target", about: "Begin with a template, and change it before you apply it." },
            templates(),
          ),
      ),
    ];
  };
}

/** @param {TargetSummary[]} rows @param {boolean} busy */
function targets(rows, busy) {
  return table({
    label: "Targets",
    rows,
    busy,
    key: (it) => it.name,
    columns: [
      { title: "Target", cell: (it) => h("a", { href: link("policy", { name: it.name }) }, name(it.name)) },
      {
        title: "Fullest shared limit",
        wide: true,
        cell: ({ fullest: it }) => (it ? name(`${amount(it.cap, it.dimension)} ${period(it)}`) : NONE),
      },
      { title: "Prices", cell: (it) => (it.is_priced ? "Yes" : h("span", { class: "muted" }, "No")) },
    ],
  });
}

function templates() {
  const items = TEMPLATES.map(({ id, title, about }) =>
    h(
      "li",
      null,
      h(
        "a",
        { href: link("policy", { new: id }) },
        h("span", null, h("strong", null, title), h("span", { class: "note" }, about)),
        icon("right"),
      ),
    ),
  );
  return h("ul", { class: "templates" }, items);
}
