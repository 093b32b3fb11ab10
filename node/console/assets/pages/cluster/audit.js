// The audit trail, newest first. The link names a record and not a page, so it shows the same records later.

import { card } from "../../components/card.js";
import { button } from "../../components/controls.js";
import { empty, loaded } from "../../components/notice.js";
import { table } from "../../components/table.js";
import { badge, name, twoLines } from "../../components/text.js";
import { h } from "../../lib/dom.js";
import { count, dateTime } from "../../lib/format.js";
import { session } from "../../lib/session.js";

/** @import { AuditRecord } from "../../../types/api.js" */
/** @import { Page } from "../../lib/page.js" */

/** A record may have 32 KiB. */
const RECORDS = 10;
const EVERY_MS = 10_000;

const STEPS = new Map([
  ["begin", badge({}, "Begun")],
  ["done", badge({ tone: "good" }, "Done")],
  ["failed", badge({ tone: "bad" }, "Failed")],
  ["unknown", badge({ tone: "warn" }, "Outcome unknown")],
]);

/** @param {AuditRecord} record */
function operation({ what, before, after }) {
  const [first = ""] = what.split(" ", 1);
  const step = STEPS.get(first);
  /** @param {string} text @param {string} sign @param {string} tone */
  const side = (text, sign, tone) => text && h("pre", { class: tone }, text.replace(/^/gm, `${sign} `));
  const title = [step && [step, " "], name(step ? what.slice(first.length + 1) : what)];
  return before || after
    ? h("details", null, h("summary", null, title), side(before, "−", "bad"), side(after, "+", "good"))
    : h("div", { class: "bare" }, title);
}

/** @param {AuditRecord[]} rows @param {boolean} busy */
function records(rows, busy) {
  return table({
    label: "Audit trail",
    rows,
    busy,
    key: (it) => it.number,
    columns: [
      {
        title: "When",
        width: "24%",
        cell: (it) =>
          twoLines(
            dateTime(it.at_unix_us / 1e6, { seconds: true }),
            `Record ${count(it.number)}, by node ${it.node_id}`,
          ),
      },
      { title: "Who", width: "16%", wide: true, cell: (it) => name(it.who) },
      { title: "What", wide: true, cell: operation },
    ],
  });
}

/** @param {Page} page */
export function audit(page) {
  const before = () => page.number("before");
  const query = () => (session.can("cluster-admin") ? { before: before() || undefined, page_size: RECORDS } : null);
  const poll = page.read("v1/audit", query, EVERY_MS);
  /** @param {number} number */
  const show = (number) => () => page.set({ before: number || "" });
  return () => {
    const title = "Audit trail";
    if (!session.can("cluster-admin"))
      return card({ title }, h("p", { class: "muted" }, "Only a cluster admin may read who changed what."));
    const rows = poll.data?.records ?? [];
    const oldest = rows.at(-1)?.number ?? 0;
    // Numbers have no gaps, so a first record further down than asked for is the newest of all.
    const isNewest = before() === 0 || (rows[0]?.number ?? Infinity) < before() - 1;
    const footer = h(
      "div",
      { class: "pager" },
      button({ disabled: before() === 0, onclick: show(0) }, "Newest"),
      button({ disabled: isNewest, onclick: show(before() + RECORDS) }, "Newer"),
      button({ disabled: oldest <= 1, onclick: show(oldest) }, "Older"),
    );
    const none = empty(
      { title: "No records", icon: "clock" },
      before()
        ? "The trail keeps none that are older."
        : "Changes of policies, tenants, members and access appear here.",
    );
    return card(
      { title, about: "Who changed what, newest first", footer },
      loaded(poll, () => (rows.length > 0 ? records(rows, poll.isLoading) : none)),
    );
  };
}
