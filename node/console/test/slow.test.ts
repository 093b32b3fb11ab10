/** What the pages show while the node is slow, or answers what they do not expect. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { launch, link, priced, shared, Tab, until } from "./support/index.ts";

const browser = await launch({ after });
const api = shared();
const target = `slow/${crypto.randomUUID().slice(0, 8)}`;
await api.apply(priced(target));
await api.call({ target, tenant: "north", cost: { tokens: 19_500 } });
await api.call({ target, tenant: "south", cost: { tokens: 1000 } });
await api.hasSpent(target, 20_500_000);

/** Keeps requests from the node until the function that it returns is called. */
async function delay({ page }: Tab, pattern: RegExp): Promise<() => void> {
  let release: () => void = () => undefined;
  const released = new Promise<void>((resolve) => (release = resolve));
  await page.route(pattern, (route) => released.then(() => route.continue()));
  return release;
}

test("one tenant's answer does not stay on the screen as another's", async (t) => {
  const tab = await Tab.open(t, browser, api.url);
  for (const [page, params, north, south] of [
    ["spend", { range: "week" }, "$19.50", "$1.00"],
    ["explain", {}, "This call would wait", "This call would be admitted"],
  ] as const) {
    await tab.go(link(page, { ...params, target, tenant: "north" }));
    await tab.sees(north);
    const release = await delay(tab, new RegExp(`v1/${page}.*tenant=south`));
    await tab.go(link(page, { ...params, target, tenant: "south" }));
    // A request that times out would remove it too, but not leave a placeholder.
    await tab.page.locator(".loading").first().waitFor();
    await until(async () => (await tab.page.getByText(north).count()) === 0, "the old answer to go");
    release();
    await tab.sees(south);
  }
});

test("the total of spend changes only together with the tables below it", async (t) => {
  const target = `together/${crypto.randomUUID().slice(0, 8)}`;
  await api.apply(priced(target));
  await api.call({ target, tenant: "north", cost: { tokens: 1250 } });
  await api.hasSpent(target, 1_250_000);
  const tab = await Tab.open(t, browser, api.url);
  await tab.go(link("spend", { range: "week", target }));
  await tab.page.getByRole("table", { name: "Spend by model" }).getByText("$1.25").waitFor();
  const release = await delay(tab, /by=SPEND_BY_MODEL/);
  await api.call({ target, tenant: "north", cost: { tokens: 2000 } });
  await api.hasSpent(target, 3_250_000);
  // A page reads at once when the network is back.
  const answer = tab.page.waitForResponse(/by=SPEND_BY_DAY/);
  await tab.page.evaluate(() => dispatchEvent(new Event("online")));
  await (await answer).finished();
  await tab.page.evaluate(async () => {
    for (let frame = 0; frame < 2; frame++) await new Promise(requestAnimationFrame);
  });
  assert.equal(await tab.page.getByText("$3.25").count(), 0);
  release();
  await tab.page.locator(".stat", { hasText: "Total spend" }).getByText("$3.25").waitFor();
});

test("figures tell their age after a sleep, before any request has failed", async (t) => {
  const tab = await Tab.open(t, browser, api.url);
  await tab.go(link("overview", { search: target }));
  await tab.page.getByRole("link", { name: target }).waitFor();
  const release = await delay(tab, /v1\/overview/);
  await tab.page.waitForRequest(/v1\/overview/);
  await tab.page.clock.setSystemTime(Date.now() + 3 * 3_600_000);
  await tab.sees(/Waiting for this node\s*The figures shown are 3\sh.* old/);
  release();
  await tab.page.getByText("Live", { exact: true }).waitFor();
});

test("a page that cannot show an answer says so in place of its old figures", async () => {
  let end: () => unknown = () => undefined;
  const tab = await Tab.open({ after: (it) => (end = it) }, browser, api.url);
  const row = tab.page.getByRole("link", { name: target });
  await tab.go(link("overview", { search: target }));
  await row.waitFor();
  await tab.page.route(/v1\/overview/, (route) => route.fulfill({ json: {} }));
  await tab.sees("This page cannot show the answer");
  assert.equal(await row.count(), 0);
  await tab.page.unroute(/v1\/overview/);
  await row.waitFor();
  await assert.rejects(Promise.resolve(end()), /TypeError/);
});

test("Escape does not hide how a change ends", async (t) => {
  const tab = await Tab.open(t, browser, api.url);
  tab.expectFailures(/^409 v1\/policy/);
  await tab.go(link("policy", { name: target }));
  await tab.page.getByLabel("Policy file").fill(priced(target, "queue_max = 9"));
  await tab.page.getByRole("button", { name: "Apply…" }).click();
  const release = await delay(tab, /expected_version/);
  await tab.page.getByRole("button", { name: "Apply", exact: true }).click();
  for (let press = 0; press < 3; press++) await tab.page.keyboard.press("Escape");
  await api.apply(priced(target, "queue_max = 8"));
  release();
  await tab.sees("nothing was applied");
});

test("an emptied field shows the cost that is explained", async (t) => {
  const tab = await Tab.open(t, browser, api.url);
  await tab.go(link("explain", { target: "demo/search" }));
  const field = tab.page.getByLabel("requests", { exact: true }).first();
  await field.fill("");
  await field.press("Enter");
  assert.equal(await field.inputValue(), "1");
});
