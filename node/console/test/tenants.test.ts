/** The jobs of support staff: finding tenants, adjusting and deleting them, and reading the ledger. */

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { after, test, type TestContext } from "node:test";
import type { GetQuotaResponse } from "../types/api.js";
import { launch, link, prepaid, run, shared, Tab, until, WEIR_BIN } from "./support/index.ts";

const browser = await launch({ after });
const api = shared();
/** Markup, a formula and the signs of a link. */
const tenant = '=1+1 <b>x</b> "#?&%';
const row = (tab: Tab, table: string, text: string) =>
  tab.page.getByRole("table", { name: table }).getByRole("row").filter({ hasText: text });
const press = (tab: Tab, name: string) => tab.page.getByRole("button", { name, exact: true }).click();
const closed = (tab: Tab) => tab.page.getByRole("dialog").waitFor({ state: "detached" });
const confirm = (tab: Tab, name: string) =>
  tab.page.getByRole("dialog").getByRole("button", { name, exact: true }).click();

/** A target in which the tenant has bought $10, and its member ann has spent $3. The tab shows the tenant. */
async function customer(t: TestContext) {
  const target = `sold/${crypto.randomUUID().slice(0, 8)}`;
  await api.apply(prepaid(target));
  await api.post("tenant/adjust", { target, tenant, id: "first", add: { credit: "$10" } });
  await api.call({ target, tenant, labels: { model: "big", user: "ann" }, cost: { tokens: 3000 } });
  const tab = await Tab.open(t, browser, api.url);
  await tab.go(link("tenant", { name: tenant, search: target }));
  await row(tab, "Limits in", "credit").getByText("$7.00").waitFor();
  const quota = () => api.get<GetQuotaResponse>("quota", { target, tenant, "labels.user": "ann" });
  const limit = async (name: string) => (await quota()).limits.find((it) => it.name === name);
  return { target, tab, quota, limit };
}

test("a wrong amount is refused at its field, and a double click tops up once", async (t) => {
  const { tab, limit } = await customer(t);
  const amount = tab.page.getByLabel("Amount");
  tab.expectFailures(/^40[09] v1\/tenant\/adjust/);
  await press(tab, "Top up");
  for (const [text, objection] of [
    ["", "is needed"],
    ["1,50", "a point before its decimals"],
    ["20 €", "must be in US dollars"],
  ] as const) {
    await amount.fill(text);
    await confirm(tab, "Top up");
    await tab.page.locator(".field", { has: amount }).getByText(objection).waitFor();
  }
  await tab.checkAccessibility();
  await amount.fill("5");
  await tab.page.getByLabel("Id", { exact: true }).fill("first");
  await confirm(tab, "Top up");
  await tab.sees("Id belongs to an adjustment that was applied with other contents");
  await press(tab, "Cancel");

  await press(tab, "Top up");
  await amount.fill("5");
  await tab.page
    .getByRole("dialog")
    .getByRole("button", { name: "Top up" })
    .evaluate((it: HTMLElement) => {
      it.click();
      it.click();
    });
  await closed(tab);
  assert.equal((await limit("credit"))?.remaining, 12_000_000);

  await press(tab, "Top up");
  await amount.fill("-14");
  await confirm(tab, "Top up");
  await row(tab, "Limits in", "credit").getByText("Owes $2.00").waitFor();
  await row(tab, "Adjustments", "Took $14.00 from credit").waitFor();
  await closed(tab);
  await tab.checkAccessibility();
  await tab.checkPhoneWidth();
});

test("credit that all tenants share is topped up once on the page of its target", async (t) => {
  const [target, pool] = [`pool/${crypto.randomUUID().slice(0, 8)}`, "<b>pool</b>"];
  const limit = `{ name = "${pool}", kind = "fixed", per = "never", cap = "$0", queue_max = 0, enforced_by = "us" }`;
  await api.apply(prepaid(target).replace("limit = [", `limit = [${limit},`));
  await api.post("tenant/adjust", { target, tenant, id: "own", add: { credit: "$1" } });
  const tab = await Tab.open(t, browser, api.url);
  await tab.go(link("target", { name: target }));
  await tab.sees(`The credit “${pool}” is used up`);
  assert.equal(await tab.page.getByRole("button", { name: "Top up" }).count(), 1);
  tab.expectFailures(/^400 v1\/tenant\/adjust/);
  const amount = tab.page.getByLabel("Amount");
  const fill = async (text: string) => {
    await press(tab, `Top up ${pool}`);
    await amount.fill(text);
    await tab.page.getByRole("dialog").getByLabel("Tenant").fill(tenant);
    await tab.page.getByLabel("Id", { exact: true }).fill("payment");
  };
  await fill("20 €");
  await confirm(tab, "Top up");
  await tab.page.locator(".field", { has: amount }).getByText("must be in US dollars").waitFor();
  assert.equal(await tab.page.locator("b").count(), 0);
  await tab.checkAccessibility();
  await amount.fill("20");
  await confirm(tab, "Top up");
  await closed(tab);
  await row(tab, "Limits", pool).getByText("of $20.00").waitFor();
  await tab.checkPhoneWidth();

  await fill("20");
  await confirm(tab, "Top up");
  await tab.sees("was not applied again");
  for (const who of [tenant, "another"]) {
    const { limits } = await api.get<GetQuotaResponse>("quota", { target, tenant: who });
    const left = [pool, "credit"].map((name) => limits.find((it) => it.name === name)?.remaining);
    assert.deepEqual(left, [20_000_000, who === tenant ? 1_000_000 : 0]);
  }
  await tab.go(link("tenant", { name: tenant, search: target }));
  await row(tab, "Adjustments", `Added $20.00 to ${pool}`).waitFor();
});

test("a refund and a charge reach the bill and the member", async (t) => {
  const { tab, limit } = await customer(t);
  for (const [action, amount] of [
    ["Charge", "$2"],
    ["Refund", "0.40"],
  ] as const) {
    await press(tab, action);
    await tab.page.getByLabel("Amount").fill(amount);
    await tab.page.getByLabel("Label model").fill("big");
    await tab.page.getByLabel("Label user").fill("ann");
    await confirm(tab, action);
    await closed(tab);
  }
  await tab.sees("$4.60, of which nothing is estimated");
  await row(tab, "Adjustments", "Refunded $0.40").getByText("ann", { exact: true }).waitFor();
  assert.equal((await limit("member"))?.used, 4_600_000);
});

test("a member gets its own cap, a tenant its billing day, and their use is reset", async (t) => {
  const { target, tab, quota, limit } = await customer(t);
  const setCap = async (text: string) => {
    await row(tab, "Members", "ann").first().getByRole("button").click();
    await tab.page.getByLabel("Own cap", { exact: true }).fill(text);
    await confirm(tab, "Save");
    await closed(tab);
    return (await limit("member"))?.cap;
  };
  assert.equal(await setCap("50"), 50_000_000);
  await row(tab, "Own caps of members", "ann").getByText("$50.00 per year").waitFor();
  assert.equal(await setCap(""), 30_000_000);

  await press(tab, "Change terms");
  await tab.page.getByLabel("Billing day").selectOption("17");
  await confirm(tab, "Save");
  await tab.sees("Billing day: 17");
  assert.equal((await quota()).terms?.billing_day, 17);

  await press(tab, "Reset use");
  await tab.page.getByLabel("Limit", { exact: true }).selectOption("member");
  await confirm(tab, "Reset");
  await closed(tab);
  assert.deepEqual([(await limit("member"))?.used, (await limit("plan"))?.used], [0, 3_000_000]);

  await tab.go(link("target", { name: target }));
  await press(tab, "Reset plan");
  await confirm(tab, "Reset");
  await closed(tab);
  assert.deepEqual([(await limit("plan"))?.used, (await limit("credit"))?.used], [0, 3_000_000]);
  assert.equal(await tab.page.getByRole("button", { name: "Reset credit" }).count(), 0);
});

test("neither deleting a tenant nor a policy loses credit without a second consent", async (t) => {
  const { target, tab, limit } = await customer(t);
  const consent = tab.page.getByLabel("Drop the credit");
  tab.expectFailures(/^400 v1\/(tenant|policy)/);
  await press(tab, "Delete");
  await confirm(tab, "Delete");
  await tab.sees("It has $7.00 in credit");
  assert.equal((await limit("credit"))?.remaining, 7_000_000);
  await consent.check();
  await confirm(tab, "Delete");
  await closed(tab);
  assert.equal((await limit("credit"))?.remaining, 0);

  await api.post("tenant/adjust", { target, tenant, id: "second", add: { credit: "$1" } });
  await tab.go(link("policy", { name: target }));
  await tab.page.getByLabel("Policy file").fill(prepaid(target).replace(/.*"never".*\n/, ""));
  await tab.sees("Credit would be lost");
  await press(tab, "Apply…");
  assert.ok(await tab.page.getByRole("button", { name: "Apply", exact: true }).isDisabled());
  await consent.check();
  await confirm(tab, "Apply");
  await tab.sees("Applied as version 2.");
});

test("the list pages and searches, the overview shows who is refused, and a misspelt name says so", async (t) => {
  const { target, tab } = await customer(t);
  const names = Array.from({ length: 26 }, (_, index) => `t${String(index).padStart(2, "0")}`);
  await Promise.all(
    names.map((it) => api.post("tenant/adjust", { target, tenant: it, id: it, add: { credit: "$1" } })),
  );
  await api.isRejected({ target, tenant: "(other)", cost: { tokens: 1000 } });
  const listed = async () =>
    (await tab.page.getByRole("table", { name: "All tenants" }).getByRole("link").allInnerTexts()).join();

  await tab.go(link("overview", { search: target }));
  await row(tab, "Targets", "Rejects calls")
    .getByRole("link", { name: /^1\stenant/ })
    .click();
  await row(tab, "Refused tenants", "Refused").getByRole("link", { name: "(other)" }).waitFor();
  await tab.checkPhoneWidth();
  await tab.page.getByLabel("Whose names begin with").fill("t");
  await until(async () => (await listed()) === names.slice(0, 25).join(), "the first page");
  await press(tab, "Next page");
  await until(async () => (await listed()) === "t25", "the second page");
  await tab.page.getByLabel("Whose names begin with").fill("t1");
  await until(async () => (await listed()) === names.slice(10, 20).join(), "the names with t1");

  await tab.go(link("tenant", { name: "no such tenant" }));
  await tab.sees("No target knows this tenant");
  assert.equal(await tab.page.getByRole("button", { name: "Change terms" }).count(), 0);
  await press(tab, "Set it up as a new tenant");
  await tab.page.getByRole("button", { name: "Change terms" }).first().waitFor();
});

test("the ledger's file is that of weir ctl, and the spend is split by its label", async (t) => {
  const { target, tab } = await customer(t);
  await api.call({ target, tenant, labels: { model: "big", user: "007" }, cost: { tokens: 1 } });
  await tab.go(link("ledger", { target }));
  await row(tab, "Ledger", "ann").getByRole("link", { name: tenant }).waitFor();
  const download = tab.page.waitForEvent("download");
  await press(tab, "Download CSV");
  const { stdout } = await run(WEIR_BIN, ["ctl", "--server", new URL(api.url).host, "ledger", target, "--csv"]);
  const lines = (csv: string) => csv.trim().split("\n").sort();
  assert.deepEqual(lines(await readFile(await (await download).path(), "utf8")), lines(stdout));

  await api.hasSpent(target, 3_001_000);
  await tab.go(link("spend", { target, range: "week" }));
  await press(tab, "Show spend by label");
  await row(tab, "Spend by label", "$3.00").getByRole("link", { name: "ann", exact: true }).click();
  await tab.page.locator(".stat", { hasText: "Calls" }).getByText("1", { exact: true }).waitFor();
});
