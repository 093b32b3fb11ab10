/** What each role is shown and allowed. Any request that a page makes beyond its role fails the test. */

import assert from "node:assert/strict";
import { after, test, type TestContext } from "node:test";
import type { Rights } from "./support/api.ts";
import { dev, launch, link, pagesOf, priced, signIn, Tab, visit } from "./support/index.ts";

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

for (const role of ["observer", "tenant-admin", "policy-admin", "cluster-admin"] as const) {
  test(`the role ${role} has its pages, and only its own controls`, async (t) => {
    const tab = await as(t, { roles: [role] });
    const has = async (name: string) => (await tab.page.getByRole("button", { name }).count()) > 0;
    const isAdmin = role !== "observer";
    const editsPolicies = isAdmin && role !== "tenant-admin";
    const pages = ["Overview", "Tenants", "Spend", "Ledger", "Explain", "Policy", "Gateways", "Cluster"];
    assert.deepEqual(await navigation(tab), isAdmin ? [...pages, "Keys"] : pages);
    for (const page of PAGES) {
      await visit(tab, page);
      if (page.name === "tenant")
        for (const name of ["Change terms", "Refund", "Delete"]) assert.equal(await has(name), isAdmin, name);
      if (page.name === "target") assert.equal(await has("Reset budget"), isAdmin);
      if (page.name === "cluster") assert.equal(await has("Older"), role === "cluster-admin");
      if (page.name === "policy") {
        assert.equal(await tab.page.getByLabel("Policy file").isEditable(), editsPolicies);
        assert.equal(await has("Apply…"), editsPolicies);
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
  assert.deepEqual(await navigation(tab), ["Tenants", "Explain"]);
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
  for (const page of PAGES.filter((it) => (it.route ?? it.name) !== "tenant")) {
    await tab.go(page.link);
    await tab.page.locator(`.page-${page.name}`).getByText("Your role does not include this page").waitFor();
  }
});

test("a confined observer learns nothing of other tenants and targets", async (t) => {
  const tab = await as(t, { roles: ["observer"], bound_tenant: "ours", targets: ["shop/*"] });
  const all = disclosed(tab);
  const own = PAGES.find((it) => it.name === "tenant");
  assert.ok(own);
  for (const page of PAGES) {
    // One who is bound to a tenant gets its page in place of the list of all.
    await visit(tab, page.name === "tenants" ? { ...page, data: own.data } : page);
    assert.doesNotMatch(await all(), /rival|secret\/|\b[79]770000\b|\$[79]\.77/, page.name);
  }
});

test("a bound observer's spend is never shown as another tenant's", async (t) => {
  const tab = await as(
    t,
    { roles: ["observer"], bound_tenant: "ours" },
    link("spend", { range: "week", tenant: "rival" }),
  );
  await tab.sees("$2.00");
  await tab.sees(/only the tenant ours.*The link names another one/);
  assert.equal(await tab.page.getByRole("combobox", { name: "Tenant" }).count(), 0);
});

/** Makes the page poll now. */
const poke = (tab: Tab) => tab.page.evaluate(() => dispatchEvent(new Event("online")));

test("unsaved text waits for its author, and ends with signing out", async (t) => {
  const author = `${crypto.randomUUID()} of ops`;
  const tab = await Tab.open(t, browser, root.url);
  const area = tab.page.getByLabel("Policy file");
  const asked: string[] = [];
  let agrees = false;
  tab.page.on("dialog", (it) => {
    asked.push(it.message());
    void (agrees ? it.accept() : it.dismiss());
  });
  const enter = async (name: string, role: Rights["roles"][number]) => {
    await signIn(tab, await root.principal(name, { roles: [role] }));
    return area.inputValue();
  };
  const revoke = async (name: string) => {
    await root.post("access", { remove_principal: name });
    await poke(tab);
  };
  const signOut = () => tab.page.getByRole("button", { name: "Sign out" }).click();
  tab.expectFailures(/^40[13] /);
  await tab.go(link("policy", { name: TARGET }));
  await area.fill(`${await enter(author, "policy-admin")}# not saved`);
  await revoke(author);
  assert.doesNotMatch(await enter("another admin", "policy-admin"), /not saved/);
  await revoke("another admin");
  assert.match(await enter(author, "policy-admin"), /# not saved$/);

  // One who loses the role cannot stay, and so is not asked.
  await root.post("access", { set_principal: { name: author, roles: ["ROLE_CLIENT"] } });
  await tab.page.evaluate(() => (location.hash += "&version=1"));
  await tab.sees("Your role does not include this page");
  await revoke(author);
  await tab.page.reload();
  assert.match(await enter(author, "policy-admin"), /# not saved$/);

  await signOut();
  assert.match(await area.inputValue(), /# not saved$/);
  agrees = true;
  await signOut();
  await tab.sees("Sign in to Weir");
  assert.equal(await tab.page.evaluate(() => sessionStorage.length), 0);
  assert.doesNotMatch(await enter(author, "policy-admin"), /not saved/);
  assert.deepEqual(asked, Array(2).fill("Sign out and discard your changes?"));
});

test("Back does not undo signing out", async (t) => {
  const tab = await as(t, { roles: ["observer"] });
  await tab.sees(TARGET);
  // A later document of the tab has signed out, and this one returns from the cache, which an automated browser lacks.
  await tab.page.evaluate(() => {
    sessionStorage.clear();
    dispatchEvent(new PageTransitionEvent("pageshow", { persisted: true }));
  });
  await tab.sees("Sign in to Weir");
});
