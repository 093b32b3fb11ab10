/** Signing in and out, and what a target's page shows to whom. */

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { after, test, type TestContext } from "node:test";
import type { ClusterHistory } from "../types/api.js";
import { launch, Servers, Tab, until } from "./support/index.ts";

const browser = await launch({ after });
const root = await (await Servers.start({ after }, { nodes: 1, shards: 1 })).api(1).secured();
const target = "signed/chat";
await root.apply(`[[target]]
name = "${target}"
priority = [{ name = "normal", weight = 1 }]
limit = [{ name = "rpm", dimension = "requests", cap = 600, per = "1m", initial_use = "empty" }]`);
const admit = (tenant: string) =>
  root.post<{ grant: string }>("admit", { target, tenant, cost: { requests: 1 }, wait_ms: 30_000 });
await admit("acme");
await admit("globex");
await root.post("release", { grant: (await admit("globex")).grant, outcome: "throttled", retry_after_ms: 3_000_000 });

async function open(t: TestContext, link: string): Promise<Tab> {
  const tab = await Tab.open(t, browser, root.url);
  tab.expectFailures(/^401 v1\//);
  await tab.go(link);
  return tab;
}

async function signIn({ page }: Tab, token: string): Promise<void> {
  await page.getByLabel("Token").fill(token);
  await page.getByLabel("Token").press("Enter");
}

test("a link outlives signing in and a revoked token, and the token is in no address", async (t) => {
  const link = `#/target?name=${target}&range=1h`;
  const token = await root.principal("olivia", { roles: ["observer"] });
  const tab = await open(t, link);
  const { page } = tab;
  const addresses: string[] = [];
  page.on("request", (it) => addresses.push(it.url()));
  await signIn(tab, "tökén");
  await tab.sees("A token has only ASCII");
  await signIn(tab, "wrong");
  await tab.sees("The cluster does not know this token");
  await tab.checkAccessibility();
  await signIn(tab, ` ${token} `);
  await tab.sees("The target is held");
  assert.equal(await page.getByRole("button", { name: "Resume" }).count(), 0);
  await page.reload();
  await tab.sees("Admitted in 1 h");

  await root.post("access", { revoke_token: createHash("sha256").update(token).digest("hex").slice(0, 12) });
  await tab.sees("It may have been revoked");
  assert.ok(!(await page.locator("body").innerText()).includes(target));
  await signIn(tab, root.token);
  await page.getByRole("button", { name: "Resume" }).waitFor();
  assert.equal(page.url(), root.url + link);

  await page.getByRole("button", { name: "Sign out" }).click();
  await tab.sees("Sign in to Weir");
  assert.deepEqual(await page.evaluate(() => [sessionStorage.length, localStorage.length, document.cookie]), [
    0,
    0,
    "",
  ]);
  assert.deepEqual(
    addresses.filter((it) => it.includes(token) || it.includes(root.token)),
    [],
  );
});

test("a principal that is bound to a tenant sees only its history, and as a client only its page", async (t) => {
  const tab = await open(t, `#/target?name=${target}`);
  await signIn(tab, await root.principal("acme's own", { roles: ["observer"], bound_tenant: "acme" }));
  await tab.sees("count only the tenant acme");
  // A grant that came too late counts again, so the node has to say how many there were.
  const to = (Math.floor(Date.now() / 60_000) + 1) * 60;
  const query = { target, tenant: "acme", from_unix_s: to - 3600, to_unix_s: to, step_s: 3600 };
  const own = await until(
    async () => (await root.get<ClusterHistory>("history", query)).points[0]?.admitted,
    "acme's call",
  );
  await tab.sees(new RegExp(`^Admitted in 1 h\\s*${own} calls?$`));
  assert.ok(!(await tab.page.locator("body").innerText()).includes("globex"));

  // The page learns of the change from the refusal of any of its polls.
  tab.expectFailures(/^403 v1\/(history|overview)/);
  await root.post("access", { set_principal: { name: "acme's own", roles: ["ROLE_CLIENT"] } });
  // This hastens the next poll. A click could come too late, after the page has gone.
  await tab.page.evaluate(() => dispatchEvent(new Event("online")));
  await tab.page.getByRole("navigation").getByRole("link", { name: "Overview" }).waitFor({ state: "detached" });
  await tab.sees("Your role does not include this page");
  await tab.page.getByRole("link", { name: "Go to the first page" }).click();
  await tab.page.getByRole("heading", { level: 1, name: "acme" }).waitFor();
});
