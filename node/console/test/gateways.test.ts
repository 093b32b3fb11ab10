/** What an operator sees of a gateway, and of the calls that it refuses. */

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { Api, directory, launch, link, serve, signIn, Tab, until, WEIR_BIN } from "./support/index.ts";
import { Running, somePorts } from "./support/process.ts";

const browser = await launch({ after });
const PRICES = { m: { litellm_provider: "openai", mode: "chat", input_cost_per_token: 1, output_cost_per_token: 1 } };

test("a key gets its budget in the form, and each kind of refusal shows with its tenant and remedy", async (t) => {
  const [data, port, table] = [directory(), somePorts(), join(directory(), "prices.json")];
  writeFileSync(table, JSON.stringify(PRICES));
  const upstream = await serve(t, (_, response) => response.writeHead(401).end("{}"));
  const ports = ["--node-port", String(port), "--listen", String(port + 3)];
  const money = ["--budget", "$20/month", "--prices", table];
  const running = new Running(WEIR_BIN, ["gateway", "--data", data, "--upstream", upstream, ...ports, ...money]);
  t.after(() => running.kill());
  await until(() => running.output.includes("Stop with Ctrl-C"), "weir gateway");
  const token = readFileSync(join(data, "admin.token"), "utf8").trim();
  const admin = new Api(`http://127.0.0.1:${port}/`, token);
  const tab = await Tab.open(t, browser, admin.url);
  const { page } = tab;
  await tab.go(link("keys"));
  await signIn(tab, token);
  await page.getByRole("button", { name: "New key" }).click();
  await page.getByLabel("Name", { exact: true }).fill("<b>ann</b>");
  await page.getByLabel("Budget").fill("50000/mo");
  await page.getByRole("button", { name: "Make the key" }).click();
  const ann = await page.getByLabel("Key", { exact: true }).inputValue();
  await page.getByRole("button", { name: "Close" }).click();
  await tab.go(link("tenant", { name: "<b>ann</b>" }));
  await tab.sees("$50,000");

  const base = `http://127.0.0.1:${port + 3}/openai/v1`;
  const { secret: bob } = await admin.post<{ secret: string }>("keys", { name: "bob", budget: "0" });
  const prompt = JSON.stringify({ model: "m", max_tokens: 1, messages: [{ role: "user", content: "a secret" }] });
  const cases = [
    { key: ann, path: "/batches", status: 403, remedy: "allow" },
    { key: ann, path: "/../chat/completions", status: 404, remedy: "base URL" },
    { key: ann, body: "{a secret", status: 400, remedy: "correct its request" },
    { key: ann, headers: { "content-encoding": "lzma" }, status: 415, remedy: "correct its request" },
    { key: ann, status: 502, remedy: "Replace the provider's key" },
    { key: bob, tenant: "bob", status: 402, remedy: "Raise the tenant's cap" },
    { key: "wrong", tenant: "Unknown", status: 401, remedy: "Make a key" },
  ];
  await tab.go(link("gateways"));
  await tab.sees(base);
  for (const { key, path = "/chat/completions", body = prompt, headers, status } of cases) {
    const sent = { method: "POST", body, headers: { authorization: `Bearer ${key}`, ...headers } };
    assert.equal((await fetch(base + path, sent)).status, status, path);
  }
  for (const { tenant = "<b>ann</b>", status, remedy } of cases) {
    const rows = page.getByRole("row").filter({ hasText: tenant }).filter({ hasText: remedy });
    await rows.filter({ has: page.locator("code", { hasText: String(status) }) }).waitFor();
  }
  assert.ok(!(await page.content()).includes("a secret"));
  await tab.checkAccessibility();
  await tab.checkPhoneWidth();

  await tab.go(link("tenant", { name: "bob" }));
  await tab.sees("$0.00 of $0.00 is used");
  const observer = await admin.principal("of-bob", { roles: ["observer"], tenants: ["bob"] });
  const seen = await new Api(admin.url, observer).send("GET", "gateways");
  assert.ok(seen.includes("bob") && !seen.includes("ann") && !seen.includes("key_unknown"), seen);
});
