/** Hostile names, other origins, proxies and TLS. */

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { request } from "node:http";
import { join } from "node:path";
import { after, test } from "node:test";
import {
  dev,
  directory,
  launch,
  link,
  pagesOf,
  priced,
  run,
  serve,
  Servers,
  signIn,
  Tab,
  until,
  visit,
  WEIR_BIN,
} from "./support/index.ts";
import { PATIENCE_MS } from "./support/process.ts";

const browser = await launch({ after });
const api = await dev({ after }, "--nodes", "1");
await api.apply(priced("plain"));
await api.call({ target: "plain", tenant: "north", cost: { tokens: 1000 } });

const HOSTILE = ["<script>alert(1)</script>", "=1+1", "__proto__", "#?&%+/"];

/** The name is also that of a limit, a priority, a tier, a dimension and a model. */
function policyOf(name: string): string {
  const it = JSON.stringify(name);
  return `[[target]]
name = ${it}
estimate = "reserve"
tiers = { ${it} = [${it}] }
prices.model.${it} = { ${it} = "1000" }
priority = [{ name = ${it}, weight = 1 }]
limit = [{ name = ${it}, each = "tenant", dimension = ${it}, cap = 5000, per = "1h" }]
`;
}

test("hostile names stay text on every page, in links and in the CSV", async (t) => {
  // One name fills every role, and is as long and unbroken as a name can be.
  const names = [...HOSTILE, HOSTILE.join("").padEnd(128, "W")];
  for (const name of names) {
    await api.apply(policyOf(name));
    await api.call({ target: name, tenant: name, labels: { model: name }, cost: Object.fromEntries([[name, 1000]]) });
  }
  const tab = await Tab.open(t, browser, api.url);
  tab.page.on("dialog", () => assert.fail("a script has run"));
  for (const name of names) {
    const isLast = name === names.at(-1);
    // The pages that list all names need only one visit.
    for (const page of pagesOf(name, name).filter((it) => isLast || it.link.includes(link("", { name }).slice(7)))) {
      await visit(tab, page);
      const shown = page.name === "overview" || page.name === "spend" ? names : [name];
      for (const it of shown)
        await tab.page.locator("main .name", { hasText: it }).filter({ visible: true }).first().waitFor();
      assert.equal(await tab.page.locator("#app script").count(), 0);
      if (isLast) await tab.checkPhoneWidth();
    }
  }

  for (const name of ["__proto__", "#?&%+/"]) {
    await tab.go(link("spend", { range: "week" }));
    await tab.page.getByRole("link", { name: `Open the tenant ${name}`, exact: true }).click();
    const card = tab.page.locator(".card", {
      has: tab.page.getByRole("table", { name: `Limits in ${name}`, exact: true }),
    });
    await card.getByRole("button", { name: "Change terms" }).click();
    await tab.page.getByLabel(`Own cap in ${name}`).fill("1234");
    await tab.page.getByRole("button", { name: "Save" }).click();
    await card.getByText("1,000 of 1,234").waitFor();
  }

  await tab.go(link("spend", { range: "week" }));
  const download = tab.page.waitForEvent("download");
  await tab.page.getByRole("button", { name: "Download CSV" }).click();
  const csv = await readFile(await (await download).path(), "utf8");
  for (const name of names) assert.ok(csv.includes(name), name);
  assert.doesNotMatch(csv, /(^|,)"?=/m);
});

test("a page of another origin can neither change anything nor frame the console, but can link to it", async (t) => {
  const origin = await serve(t, (_, response) => {
    response.setHeader("content-type", "text/html");
    // As plain text, the form sends its field's name, an equals sign and the value, which makes a policy file.
    response.end(`<iframe name="framed" src="${api.url}"></iframe><iframe name="answer"></iframe>
      <form method="post" enctype="text/plain" target="answer" action="${api.url}v1/policy">
        <textarea name="#">\n\n${priced("planted")}</textarea><button>Send</button></form>
      <a href="${api.url}${link("cluster")}">Open</a>`);
  });
  // Another port is the same site, and another name is not.
  for (const other of [origin, origin.replace("127.0.0.1", "localhost")]) {
    const context = await browser.newContext();
    context.setDefaultTimeout(PATIENCE_MS);
    t.after(() => context.close());
    const page = await context.newPage();
    const logged: string[] = [];
    page.on("console", (it) => logged.push(it.text()));
    await page.goto(other);
    await until(() => logged.some((it) => it.includes("frame-ancestors")), "the refusal of the frame");
    // The browser names a frame only once its error page has come, which may be after the message.
    await until(() => page.frame("framed") !== null, "the frame's error page");
    assert.equal(await page.frame("framed")?.locator("#app").count(), 0);

    const answer = page.waitForResponse(`${api.url}v1/policy`);
    await page.getByRole("button").click();
    assert.equal((await answer).status(), 403);
    // The answer is hidden from the page, so only the cluster can tell below what has come of it.
    await page.evaluate(([url, body]) => fetch(url, { method: "POST", mode: "no-cors", body }).then(String, String), [
      `${api.url}v1/policy`,
      priced("planted"),
    ] as const);
    await assert.rejects(api.version("planted"), /TARGET_UNKNOWN/);

    await page.getByRole("link").click();
    await page.getByText("Access control is off").waitFor();
  }
});

test("the console works below a proxy's path", async (t) => {
  const { hostname, port } = new URL(api.url);
  const origin = await serve(t, (from, to) => {
    if (!from.url?.startsWith("/tools/weir/")) return void to.writeHead(404).end();
    const options = {
      hostname,
      port,
      method: from.method,
      headers: from.headers,
      path: from.url.slice("/tools/weir".length),
    };
    const passed = request(options, (answer) => answer.pipe(to.writeHead(answer.statusCode ?? 502, answer.headers)));
    from.pipe(passed.on("error", () => to.destroy()));
  });
  const tab = await Tab.open(t, browser, `${origin}/tools/weir/`);
  for (const page of pagesOf("plain", "north")) await visit(tab, page);
  await tab.go(link("policy", { name: "plain" }));
  await tab.page.getByLabel("Policy file").fill(priced("plain", "queue_max = 9"));
  await tab.page.getByRole("button", { name: "Apply…" }).click();
  await tab.page.getByRole("button", { name: "Apply", exact: true }).click();
  await tab.sees("Applied as version 2.");
});

test("under TLS a token or a certificate gets in, and a near expiry is shown", async (t) => {
  const certs = directory();
  await run(WEIR_BIN, [
    "certs",
    "--dir",
    certs,
    "--node",
    "1",
    "--client",
    "admin",
    "--host",
    "127.0.0.1",
    "--days",
    "3",
  ]);
  const servers = await Servers.start(t, { nodes: 1, shards: 1, certs });
  await servers.ctl("access", "set", "ops", "--roles", "cluster-admin", "--certificates", "admin");
  await servers.ctl("access", "set", "reader", "--roles", "observer");
  const token = (await servers.ctl("access", "token", "reader")).trim();
  await servers.ctl("access", "enable");
  const { url } = servers.api(1);

  // The browser does not know the test's authority.
  const withToken = await Tab.open(t, browser, url, { ignoreHTTPSErrors: true });
  await withToken.go(link("cluster"));
  await signIn(withToken, token);
  await withToken.sees(/A certificate expires in [23]\sd/);
  await withToken.sees("Only a cluster admin may read");

  const clientCertificates = [
    { origin: new URL(url).origin, certPath: join(certs, "admin.crt"), keyPath: join(certs, "admin.key") },
  ];
  const withCertificate = await Tab.open(t, browser, url, { ignoreHTTPSErrors: true, clientCertificates });
  await withCertificate.go(link("cluster"));
  await withCertificate.page.getByRole("table", { name: "Audit trail" }).getByText("ops").first().waitFor();
  await withCertificate.checkPhoneWidth();
});
