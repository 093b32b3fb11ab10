// A tenant's members in one target: what each has left, and the caps that are set for single ones.

import { card } from "../../components/card.js";
import { button, searchBox } from "../../components/controls.js";
import { loaded, notice } from "../../components/notice.js";
import { cursorPager, pager, table } from "../../components/table.js";
import { badge, meter, name, twoLines } from "../../components/text.js";
import { get } from "../../lib/api.js";
import { Cursor, filledPage } from "../../lib/cursor.js";
import { h } from "../../lib/dom.js";
import { amount, figure, sentence } from "../../lib/format.js";
import { session } from "../../lib/session.js";
import { isUsedUp, leftOf, limitsIn, memberLabel } from "./limits.js";
import { reset } from "./quota.js";

/** @import { LimitLeft, TenantInTarget, ValueCap } from "../../../types/api.js" */
/** @import { Page } from "../../lib/page.js" */
/** @import { Member } from "./terms.js" */
/** @typedef {(member?: Member) => unknown} Edit */

const ROWS = 25;
const CAPS_SHOWN = 10;
/** The first page comes with all caps, of which there may be 10,000. */
const EVERY_MS = 15_000;

/** @param {TenantInTarget | undefined} within */
const labelsIn = (within) => [...new Set(within?.quota?.limits.map(memberLabel))].filter(Boolean);

const none = () => h("p", { class: "muted" }, "No member has use that counts now.");

/** @param {Page} page @param {string} tenant @param {() => TenantInTarget | undefined} chosen */
export function members(page, tenant, chosen) {
  const cursor = new Cursor();
  let capsOffset = 0;
  const target = () => chosen()?.target ?? "";
  /** @param {AbortSignal} signal */
  const read = async (signal) => {
    const [whose, member, token, labels] = [
      { target: target(), tenant },
      page.param("member"),
      cursor.token(target()),
      labelsIn(chosen()),
    ];
    const list = (/** @type {string} */ page_token) =>
      get("v1/tenant/members", { ...whose, page_token, page_size: ROWS }, signal);
    const first = await list("");
    const caps = first.value_caps;
    if (!member)
      return {
        ...(await filledPage(
          token,
          async (it) => (it ? list(it) : first),
          (it) => it.accounts,
        )),
        caps,
      };
    // The list has no order to search in, but a quota tells of any one member.
    const { limits } = await get(
      "v1/quota",
      { ...whose, labels: Object.fromEntries(labels.map((it) => [it, member])) },
      signal,
    );
    return { accounts: limits.filter(memberLabel), next_page_token: "", caps, warnings: [] };
  };
  const key = () =>
    labelsIn(chosen()).length > 0 ? JSON.stringify([target(), page.param("member"), cursor.token(target())]) : null;
  const poll = page.poll({ read, key, subject: target, everyMs: EVERY_MS });
  const onsearch = (/** @type {string} */ member) => page.set({ member }, { replace: true });
  /** @param {TenantInTarget} within @param {Edit} edit */
  const view = (within, edit) => {
    if (!poll.isLive) return undefined;
    const { caps = [], next_page_token = "" } = poll.data ?? {};
    const offset = capsOffset < caps.length ? capsOffset : 0;
    return [
      card(
        {
          title: "Members",
          about: ["In ", name(within.target)],
          actions: [
            searchBox({ label: "A member's whole name", value: page.param("member"), onsearch }),
            session.can("tenant-admin") && button({ icon: "plus", onclick: () => edit() }, "Set a member's cap"),
          ],
          footer: !page.param("member") && cursorPager(cursor, next_page_token, poll.isLoading),
        },
        loaded(poll, (it) => [
          it.warnings.map((text) => notice({ tone: "warn" }, sentence(text))),
          it.accounts.length > 0 ? accounts(within, it, poll.at, edit) : it.warnings.length === 0 && none(),
        ]),
      ),
      caps.length > 0 &&
        card(
          {
            title: "Members with their own caps",
            footer: pager({ offset, size: CAPS_SHOWN, total: caps.length, onchange: (it) => (capsOffset = it) }),
          },
          ownCaps(within, caps.slice(offset, offset + CAPS_SHOWN), edit),
        ),
    ];
  };
  return { poll, view };
}

/** @param {Member} member @param {Edit} edit */
function editButton(member, edit) {
  const label = `Change cap of ${member.value} in ${member.limit}`;
  return button({ kind: "quiet", label, onclick: () => edit(member) }, "Change cap");
}

/** @param {TenantInTarget} within @param {{ accounts: LimitLeft[], caps: ValueCap[] }} read @param {number} at @param {Edit} edit */
function accounts(within, { accounts, caps }, at, edit) {
  const ownCap = (/** @type {LimitLeft} */ it) =>
    caps.find(({ limit, value }) => limit === it.name && value === it.value)?.cap;
  return table({
    label: "Members",
    rows: accounts.toSorted((a, b) => a.value.localeCompare(b.value)),
    key: (it) => JSON.stringify([it.name, it.value]),
    columns: [
      {
        title: "Member",
        width: "26%",
        cell: (it) =>
          twoLines(
            [it.value ? name(it.value) : "Calls without one", ownCap(it) !== undefined && [" ", badge({}, "Own cap")]],
            name(it.name),
          ),
      },
      {
        title: "Used",
        width: "32%",
        cell: (it) =>
          twoLines(
            meter({ used: it.used, cap: it.cap, label: `Use of ${it.name}`, tone: isUsedUp(it) ? "bad" : undefined }),
            `${figure(it.used, it.dimension)} of ${amount(it.cap, it.dimension)}`,
          ),
      },
      { title: "Left", cell: (it) => leftOf(it, within.quota?.terms) },
      { title: "Resets", cell: (it) => reset(it, at) },
      session.can("tenant-admin") && {
        title: "Change",
        numeric: true,
        cell: (it) => it.value && editButton({ limit: it.name, value: it.value, cap: ownCap(it) }, edit),
      },
    ],
  });
}

/** @param {TenantInTarget} within @param {ValueCap[]} rows @param {Edit} edit */
function ownCaps(within, rows, edit) {
  /** @param {ValueCap} it */
  const cap = (it) => {
    const { dimension = "", per = "" } = limitsIn(within).find((limit) => limit.name === it.limit) ?? {};
    return `${amount(it.cap ?? 0, dimension)} ${per}`;
  };
  return table({
    label: "Own caps of members",
    rows,
    key: (it) => JSON.stringify([it.limit, it.value]),
    columns: [
      { title: "Member", width: "26%", cell: (it) => name(it.value) },
      { title: "Limit", width: "32%", cell: (it) => name(it.limit) },
      { title: "Own cap", cell: (it) => name(cap(it)) },
      session.can("tenant-admin") && { title: "Change", numeric: true, cell: (it) => editButton(it, edit) },
    ],
  });
}
