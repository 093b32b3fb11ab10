// The keys with which callers use a gateway: their list, and the dialogs that make and revoke one.

import { card } from "../../components/card.js";
import { button, searchBox } from "../../components/controls.js";
import { Form } from "../../components/form.js";
import { empty, loaded } from "../../components/notice.js";
import { pager, table } from "../../components/table.js";
import { badge, name, names, tenantLink, twoLines } from "../../components/text.js";
import { post, remove } from "../../lib/api.js";
import { component, h } from "../../lib/dom.js";
import { dateTime } from "../../lib/format.js";
import { session } from "../../lib/session.js";
import { namesIn, secret, warningsOf } from "./dialogs.js";
import { drawToken } from "./token.js";

/** @import { Key, ListKeysResponse } from "../../../types/api.js" */
/** @import { Child } from "../../lib/dom.js" */
/** @import { Page } from "../../lib/page.js" */
/** @import { Poll } from "../../lib/poll.js" */
/** @import { KeyProps, Opens } from "./dialogs.js" */

export const ROWS = 25;
export const NAMES_SHOWN = 5;

const keyDialog = component(() => {
  const [form, { token, sha256 }] = [new Form(), drawToken()];
  return (/** @type {KeyProps} */ { onchanged, onclose }) => {
    const send = async () => {
      const answer = await post("v1/keys", {
        name: form.required("name"),
        tenant: form.text("tenant") || undefined,
        models: namesIn(form, "models")?.names,
        priorities: namesIn(form, "priorities")?.names,
        targets: namesIn(form, "targets")?.names,
        expires: form.text("expires") || undefined,
        budget: form.text("budget") || undefined,
        sha256,
      });
      await onchanged();
      // The tenant is no link here, since leaving the page would lose the key.
      const { key } = answer;
      const rights = key && h("div", null, reach(key, name), h("div", null, "Expires: ", expiry(key)));
      return { warnings: warningsOf(answer), note: [rights, secret({ token, kind: "Key" })] };
    };
    const patterns = "With commas between them. A * may end a name.";
    return form.dialog(
      {
        title: form.outcome ? ["The key of ", name(form.text("name"))] : "New key",
        action: "Make the key",
        send,
        onclose,
      },
      !form.outcome && [
        form.input({
          name: "name",
          label: "Name",
          hint: "Of a customer or a program. A further key for a name has the rights of the first.",
        }),
        form.input({
          name: "tenant",
          label: "Tenant",
          placeholder: session.boundTenant || "The same as the name",
          hint: "All its calls count for this tenant.",
        }),
        form.input({
          name: "budget",
          label: "Budget",
          placeholder: "That of every tenant",
          hint: "Of its tenant, such as $50/month.",
        }),
        form.input({ name: "models", label: "Models", placeholder: "All", hint: patterns }),
        form.input({
          name: "priorities",
          label: "Priorities",
          placeholder: "All of yours",
          hint: "With commas between them. The first is its default.",
        }),
        form.input({ name: "targets", label: "Targets", placeholder: "All of yours", hint: patterns }),
        form.input({
          name: "expires",
          label: "Expiry",
          placeholder: "Never",
          hint: "A time from now such as 30d, or a date in UTC such as 2027-01-31.",
        }),
      ],
    );
  };
});

const revocationDialog = component(() => {
  const form = new Form();
  return (/** @type {KeyProps & { revoked: Key }} */ { revoked, onchanged, onclose }) => {
    const send = async () => {
      const warnings = warningsOf(await remove("v1/keys", { id: revoked.id }));
      await onchanged();
      return { warnings };
    };
    return form.dialog(
      { title: `Revoke the key ${revoked.id}?`, action: "Revoke", danger: true, send, onclose },
      h("p", null, "Gateways refuse this key of ", name(revoked.name), " within five seconds. This cannot be undone."),
    );
  };
});

/** @param {Key} key @param {(tenant: string) => Child} showTenant */
function reach({ tenant, tenants, targets, models, priorities }, showTenant) {
  /** @param {string} what @param {string[]} all */
  const line = (what, all) => h("div", null, `${what}: `, names(all, NAMES_SHOWN));
  return [
    tenant ? h("div", null, "Tenant: ", showTenant(tenant)) : line("Tenants", tenants),
    models.length > 0 ? line("Models", models) : h("div", null, "All models"),
    priorities.length > 0 && line("Priorities", priorities),
    !targets.includes("*") && line("Targets", targets),
  ];
}

/** @param {Key} key */
function expiry({ expires_unix_s: at, expired }) {
  if (at === 0) return "Never";
  return [dateTime(at), expired && [" ", badge({ tone: "warn" }, "Expired")]];
}

/** @param {Key[]} rows @param {Opens} opens */
function keyTable(rows, opens) {
  /** @param {Key} revoked */
  const revoke = (revoked) =>
    button(
      {
        kind: "quiet",
        label: `Revoke the key ${revoked.id}`,
        onclick: opens((props) => revocationDialog({ ...props, revoked })),
      },
      "Revoke",
    );
  return table({
    label: "Keys for the gateway",
    rows,
    key: (it) => it.id,
    columns: [
      { title: "Key", width: "24%", cell: (it) => twoLines(name(it.name), h("code", null, it.id)) },
      { title: "Reach", width: "28%", wide: true, cell: (it) => reach(it, tenantLink) },
      { title: "Made", cell: (it) => dateTime(it.added_unix_s) },
      { title: "Expires", cell: expiry },
      { title: "Change", wide: true, cell: revoke },
    ],
  });
}

/** @param {Page} page @param {Poll<ListKeysResponse>} poll @param {Opens} opens */
export function callersCard(page, poll, opens) {
  const search = page.param("key");
  const wanted = search.trim().toLowerCase();
  /** @param {Key} key */
  const matches = (key) =>
    [key.name, key.id, key.tenant, ...key.tenants].some((it) => it.toLowerCase().includes(wanted));
  const found = poll.data?.keys.filter(matches) ?? [];
  const offset = page.number("key_offset") < found.length ? page.number("key_offset") : 0;
  const onsearch = (/** @type {string} */ key) => page.set({ key, key_offset: "" }, { replace: true });
  const none = search
    ? empty({ title: "No key matches" }, "The search finds any part of a name, of a tenant or of an id.")
    : empty({ title: "There are no keys yet", icon: "keys" }, "Make one for each customer or program.");
  return card(
    {
      title: "Keys for the gateway",
      about: "A caller sends one as its API key. It permits nothing else.",
      actions: [
        searchBox({ label: "Search keys", value: search, onsearch }),
        button({ kind: "primary", icon: "plus", onclick: opens(keyDialog) }, "New key"),
      ],
      footer: pager({ offset, size: ROWS, total: found.length, onchange: (it) => page.set({ key_offset: it || "" }) }),
    },
    loaded(poll, () => (found.length > 0 ? keyTable(found.slice(offset, offset + ROWS), opens) : none)),
  );
}
