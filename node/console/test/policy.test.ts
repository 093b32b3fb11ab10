/** Editing, previewing, applying and rolling back policies. */

import assert from "node:assert/strict";
import { after, test, type TestContext } from "node:test";
import { TEMPLATES } from "../assets/pages/policy/templates.js";
import { launch, link, priced, shared, Tab, until } from "./support/index.ts";

const browser = await launch({ after });
const api = shared();
const unique = () => `policy/${crypto.randomUUID().slice(0, 8)}`;

/** The page of a new target. */
async function open(t: TestContext, more = "") {
  const target = unique();
  await api.apply(priced(target, more));
  const tab = await Tab.open(t, browser, api.url);
  await tab.go(link("policy", { name: target }));
  const area = tab.page.getByLabel("Policy file");
  const press = (name: string) => tab.page.getByRole("button", { name, exact: true }).click();
  return {
    target,
    tab,
    area,
    press,
    replace: async (old: string, text: string) => area.fill((await area.inputValue()).replace(old, text)),
    shows: (text: string) => until(async () => (await area.inputValue()).includes(text), `${text} in the editor`),
    exported: (name = target) => api.send("GET", "policy", { target: name }),
    apply: async () => {
      await press("Apply…");
      await press("Apply");
    },
  };
}

test("discarding loses no text that was set aside before", async (t) => {
  const { tab, press, replace, shows } = await open(t);
  for (const cap of ["cap = 111", "cap = 222"]) {
    await shows("cap = 6000");
    await replace("cap = 6000", cap);
    await press("Discard");
  }
  await tab.sees("Behind it: 1 more text.");
  for (const cap of ["cap = 222", "cap = 111", "cap = 222"]) {
    await press("Bring it back");
    await shows(cap);
  }
});

test("a policy is edited, previewed, applied and rolled back", async (t) => {
  const { target, tab, area, press, replace, shows, exported, apply } = await open(t);
  const original = await exported();
  for (let call = 0; call < 8; call++) await api.call({ target, tenant: "north", cost: { requests: 1, tokens: 10 } });

  tab.expectFailures(/^400 v1\/policy\?dry_run/);
  await replace("cap = 6000", '# 🦫\ncap = "lots"');
  const line = (await area.inputValue()).split("\n").indexOf('cap = "lots"') + 1;
  await tab.page.getByRole("button", { name: new RegExp(`^Line ${line}`) }).click();
  const caretLine = await area.evaluate(
    (it: HTMLTextAreaElement) =>
      it === document.activeElement && it.value.slice(0, it.selectionStart).split("\n").length,
  );
  assert.equal(caretLine, line);
  assert.equal(await tab.page.locator(".wrong .code-number").innerText(), String(line));
  assert.ok(await tab.page.getByRole("button", { name: "Apply…" }).isDisabled());
  await tab.checkAccessibility();
  await tab.page.keyboard.press("Tab");
  assert.ok(await area.evaluate((it) => it !== document.activeElement), "the keyboard is not trapped");

  await replace('"lots"', "3");
  await tab.sees(/from 6000\s*→\s*to 3$/);
  await press("What if");
  await tab.sees(/would have admitted 5\sfewer calls/);
  await tab.sees(/the unchanged policy admits 8\scalls against 8 observed/);
  await tab.page
    .getByRole("table", { name: "Calls by tenant" })
    .getByRole("row", { name: /north.*8 → 3.*rate/ })
    .waitFor();
  await tab.checkAccessibility();
  await tab.checkPhoneWidth();
  assert.equal(await exported(), original);
  await replace("cap = 3", "cap = 4");
  await tab.sees("The text has changed since this replay");

  await press("Apply…");
  await tab.sees("The comments in your text are not stored.");
  await press("Apply");
  await tab.sees("Applied as version 2.");
  assert.equal(await exported(), original.replace("cap = 6000", "cap = 4"));
  await until(async () => (await area.inputValue()) === (await exported()), "the text as it is stored");

  await press("Changes of version 2");
  await tab.sees("− cap = 6000");
  await tab.sees("+ cap = 4");
  await press("Roll back to version 1");
  await press("Roll back");
  await tab.sees("Applied as version 3.");
  await shows("cap = 6000");
  assert.equal(await exported(), original);
  await replace("cap = 6000", "cap = 5");
  await apply();
  await tab.sees("Applied as version 4.");
});

test("a conflict overwrites nothing and loses no text", async (t) => {
  const { target, tab, area, press, replace, shows, exported, apply } = await open(t);
  tab.expectFailures(/^409 v1\/policy\?expected_version=1$/);
  await replace("cap = 6000", "cap = 111");
  await press("Apply…");
  await api.apply(priced(target, "queue_max = 77"));
  await press("Apply");
  await tab.sees("nothing was applied");
  await press("Cancel");
  await tab.sees("has applied version 2 while you were editing");
  await tab.sees("+ queue_max = 77");
  await shows("cap = 111");
  assert.equal(await api.version(target), 2);

  await press("Load version 2 and set my text aside");
  await shows("queue_max = 77");
  await press("Bring it back");
  await shows("cap = 111");
  await press("Keep my text");
  await tab.sees(/from 77/);
  await apply();
  await tab.sees("Applied as version 3.");
  assert.match(await exported(), /cap = 111/);

  tab.expectFailures(/^40[49] v1\/(policy|target)/);
  await until(async () => (await area.inputValue()) === (await exported()), "the text as it is stored");
  await replace("cap = 111", "cap = 112");
  await api.send("DELETE", "target", { target });
  await tab.sees("This target was deleted while you were editing");
  await press("Keep my text");
  await apply();
  await tab.sees("In force");
  assert.match(await exported(), /cap = 112/);
});

test("unsaved text outlives a reload, and leaving asks first", async (t) => {
  const { tab, replace, shows } = await open(t);
  const asked: string[] = [];
  let agrees = false;
  tab.page.on("dialog", (it) => {
    asked.push(it.type());
    void (agrees ? it.accept() : it.dismiss());
  });
  const leave = () => tab.page.getByRole("link", { name: "Cluster" }).click();
  await replace("cap = 6000", "cap = 222");
  await leave();
  await until(() => asked.length === 1 && tab.page.url().includes("policy"), "staying");
  await shows("cap = 222");
  agrees = true;
  await tab.page.reload();
  await shows("cap = 222");
  await leave();
  await tab.sees("Shards with a leader");
  await tab.page.goBack();
  await shows("cap = 6000");
  assert.deepEqual(asked, ["confirm", "beforeunload", "confirm"]);
});

test("a file with another target, or with several, says what it does", async (t) => {
  const { target, tab, area, replace, apply, exported } = await open(t);
  const [copy, third] = [unique(), unique()];
  await replace(target, copy);
  await tab.sees(`Applying it creates ${copy}. ${target} stays as it is`);
  await apply();
  await tab.page.getByRole("heading", { name: copy, level: 1 }).waitFor();
  await tab.sees("Applied as version 1.");
  assert.equal(await api.version(target), 1);

  await area.fill(priced(copy, "queue_max = 5") + priced(third));
  await tab.sees(/This file has 2\stargets/);
  await apply();
  await tab.sees(`Applied as version 2. Also applied: ${third}.`);
  assert.match(await exported(third), /budget/);
});

test("a target is made from a template, and replaces no other unawares", async (t) => {
  for (const { text } of TEMPLATES) {
    const { targets } = await api.post<{ targets: { warnings: string[] }[] }>("policy", text, { dry_run: true });
    // A label in the ledger concerns the programs that read it, however good the policy is.
    const expected = text.includes("ledger_label") ? ["the ledger's rows are split"] : [];
    assert.deepEqual(
      targets[0]?.warnings.map((it) => it.split(" by ")[0]),
      expected,
    );
  }
  const { target, tab, replace, apply } = await open(t);
  const name = unique();
  await tab.go(link("policy"));
  await tab.page.getByRole("link", { name: "A rate limit" }).click();
  await replace("provider/model", target);
  await tab.sees("A target with this name exists");
  await replace(target, name);
  await apply();
  await tab.page.getByRole("heading", { name, level: 1 }).waitFor();
  assert.equal(await api.version(name), 1);
});

test("a policy of 10,000 tenants is loaded on request, and can be edited", async (t) => {
  const weights = Array.from({ length: 10_000 }, (_, index) => `tenant-${index} = 7`).join(", ");
  const { tab, area, press, apply, exported } = await open(t, `tenant_weights = { ${weights} }`);
  await tab.sees("This policy is large");
  await tab.sees("In force");
  const bytes = await tab.page.evaluate(() =>
    performance
      .getEntriesByType("resource")
      .reduce((sum, it) => sum + (it.name.includes("/v1/") ? (it as PerformanceResourceTiming).transferSize : 0), 0),
  );
  assert.ok(bytes > 0 && bytes < 50_000, `${bytes} bytes`);
  await press("Load the text");
  await area.evaluate((it: HTMLTextAreaElement) => {
    const at = it.value.indexOf("tenant-9999 = 7") + "tenant-9999 = 7".length;
    it.setSelectionRange(at, at);
    it.focus();
  });
  await tab.page.keyboard.type("1");
  await tab.page.locator(".code-line", { hasText: "tenant-9999 = 71" }).waitFor();
  assert.ok((await tab.page.locator(".code-line").count()) < 100);
  await apply();
  await tab.sees("Applied as version 2.");
  assert.match(await exported(), /tenant-9999 = 71/);
  await press("Changes of version 2");
  await tab.sees("+ tenant_weights.tenant-9999 = 71");
  assert.equal(await tab.page.locator(".diff > .good, .diff > .bad").count(), 2);
});
