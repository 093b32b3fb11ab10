/** What each role is shown and allowed. Any request that a page makes beyond its role fails the test. */

import assert from "node:assert/strict";
import { after, test, type TestContext } from "node:test";
import type { Rights } from "./support/api.ts";
import { dev, launch, link, pagesOf, priced, signIn, Tab, until, visit } from "./support/index.ts";

const browser = await launch({ after });
const root = await (await dev({ after }, "--nodes", "1")).secured();
const TARGET = "shop/chat";
await root.apply(priced(TARGET, "tenant_weights = { ours = 200, rival = 300 }") + priced("secret/chat"));
await root.call({ target: TARGET, tenant: "ours", cost: { tokens: 2000 } });
await root.call({ target: TARGET, tenant: "rival", cost: { tokens: 7770 } });
await root.call({ target: "secret/chat", tenant: "rival", cost: { tokens: 1000 } });
const PAGES = pagesOf(TARGET, "ours");

async function as(t: TestContext, rights: Rights, first = ""): Promise<Tab> {
  const tab = await Tab.open(t, browser, root.url);
  await tab.go(first);
  await signIn(tab, await root.principal(crypto.randomUUID(), rights));
  return tab;
}

const navigation = (tab: Tab) => tab.page.getByRole("navigation").getByRole("link").allInnerTexts();

for (const role of ["observer", "policy-admin", "cluster-admin"] as const) {
  test(`the role ${role} has every page, and only its own controls`, async (t) => {
    const tab = await as(t, { roles: [role] });
    const has = async (name: string) => (await tab.page.getByRole("button", { name }).count()) > 0;
    const isAdmin = role !== "observer";
    assert.deepEqual(await navigation(tab), ["Overview", "Tenant", "Spend", "Explain", "Policy", "Cluster"]);
    for (const page of PAGES) {
      await visit(tab, page);
      if (page.name === "tenant") assert.equal(await has("Change terms"), isAdmin);
      if (page.name === "cluster") assert.equal(await has("Older"), role === "cluster-admin");
      if (page.name === "policy") {
        assert.equal(await tab.page.getByLabel("Policy file").isEditable(), isAdmin);
        assert.equal(await has("Apply…"), isAdmin);
      }
      if (page.name === "spend" && !isAdmin) {
        const download = tab.page.waitForEvent("download");
        await tab.page.getByRole("button", { name: "Download CSV" }).click();
        assert.equal(await (await download).failure(), null);
      }
    }
  });
}

test("a client reads a tenant and explains its calls", async (t) => {
  const tab = await as(t, { roles: ["client"] });
  assert.deepEqual(await navigation(tab), ["Tenant", "Explain"]);
  for (const page of PAGES.filter((it) => ["tenant", "explain"].includes(it.name))) await visit(tab, page);
  await tab.go(link("spend"));
  await tab.sees("Your role does not include this page");
});

/** Collects what the node sends to the tab and what that shows, since hiding a secret is not enough. */
function disclosed(tab: Tab): () => Promise<string> {
  const bodies: Promise<string>[] = [];
  tab.page.on("response", (it) => it.url().includes("/v1/") && bodies.push(it.text().catch(() => "")));
  return async () => [...(await Promise.all(bodies)), await tab.page.locator("body").innerText()].join("\n");
}

test("a client that is bound to a tenant has one page, with only that tenant", async (t) => {
  const tab = await as(t, { roles: ["client"], bound_tenant: "ours" });
  const all = disclosed(tab);
  assert.deepEqual(await navigation(tab), ["Tenant"]);
  await tab.sees("$18.00");
  await tab.go(link("tenant", { name: "rival" }));
  await tab.sees("your credential is bound to this one");
  await tab.sees("$18.00");
  assert.doesNotMatch(await all(), /rival|7770000|7\.77/);
  assert.equal(await tab.page.locator("main a").count(), 0);
  for (const page of PAGES.filter((it) => it.name !== "tenant")) {
    await tab.go(page.link);
    await tab.page.locator(`.page-${page.name}`).getByText("Your role does not include this page").waitFor();
  }
});

test("a confined observer learns nothing of other tenants and targets", async (t) => {
  const tab = await as(t, { roles: ["observer"], bound_tenant: "ours", targets: ["shop/*"] });
  const all = disclosed(tab);
  for (const page of PAGES) {
    await visit(tab, page);
    assert.doesNotMatch(await all(), /rival|secret\/|\b[79]770000\b|\$[79]\.77/, page.name);
  }
});

test("unsaved text waits through a sign-in for one who may apply it", async (t) => {
  const name = crypto.randomUUID();
  const tab = await Tab.open(t, browser, root.url);
  const area = tab.page.getByLabel("Policy file");
  await tab.go(link("policy", { name: TARGET }));
  await signIn(tab, await root.principal(name, { roles: ["policy-admin"] }));
  tab.expectFailures(/^401 /);
  await area.waitFor();
  await root.post("access", { remove_principal: name });
  await area.fill(`${await area.inputValue()}# not saved`);
  await signIn(tab, await root.principal(crypto.randomUUID(), { roles: ["observer"] }));
  assert.doesNotMatch(await area.inputValue(), /not saved/);
  await tab.page.getByRole("button", { name: "Sign out" }).click();
  await signIn(tab, root.token);
  await until(async () => (await area.inputValue()).endsWith("# not saved"), "the text");
});
