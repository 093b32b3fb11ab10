/** A chart stays open while its leader moves, is killed, and the quorum is lost. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { RoutesResponse } from "../types/api.js";
import { launch, Servers, Tab, until, type Api } from "./support/index.ts";

const browser = await launch({ after });
const target = "outage/chat";
const STEP_MS = 5000;
const POLICY = `[[target]]
name = "${target}"
priority = [{ name = "normal", weight = 1 }]
limit = [{ name = "rpm", dimension = "requests", cap = 60000, per = "1m", initial_use = "empty" }]`;

/** That of the only shard. */
const route = async (api: Api) => (await api.get<RoutesResponse>("routes")).routes[0];

/** Returns the new leader's term. */
function lead(api: Api, to: number): Promise<number> {
  return until(async () => {
    await api.post("transfer", { shard: 0, to }).catch(() => undefined);
    const now = await route(api);
    return now?.leader === to ? now.term : undefined;
  }, `node ${to} to lead`);
}

/** Begins anew if an election comes in between. */
async function leadForAWholeStep(api: Api, node: number): Promise<void> {
  await until(async () => {
    const term = await lead(api, node);
    const wholeStepEnds = (Math.floor(Date.now() / STEP_MS) + 2) * STEP_MS;
    await until(() => Date.now() > wholeStepEnds, "the end of a whole step");
    return (await route(api))?.term === term;
  }, `node ${node} to lead for a whole step`);
}

test("a chart goes on across leaders and marks what is missing, and old figures tell their age", async (t) => {
  const servers = await Servers.start(t, { shards: 1 });
  const api = servers.api(1);
  await api.apply(POLICY);
  await lead(api, 2);
  const traffic = new AbortController();
  t.after(() => traffic.abort());
  void (async () => {
    while (!traffic.signal.aborted)
      await Promise.all([api.post("admit", { target, cost: { requests: 1 } }).catch(() => undefined), sleep(200)]);
  })();

  const tab = await Tab.open(t, browser, api.url);
  const { page } = tab;
  tab.expectFailures(/^(50[34]|net::ERR_\w+) v1\//);
  await tab.go(`#/target?name=${target}`);
  await page.getByRole("button", { name: "Values of: Calls per minute" }).click();
  const rows = page.getByRole("table", { name: "Values of: Calls per minute" }).getByRole("row");
  const withCalls = rows.filter({ hasText: /[1-9][\d,.]* per minute/ });
  const newest = async () => (await withCalls.first().innerText()).split("UTC")[0] ?? "";
  /** Waits for a step with calls that ends after now, and returns its time. */
  const nextStep = async () => {
    const before = await newest();
    return until(async () => ((await newest()) === before ? undefined : newest()), "another step with calls");
  };
  const ledByTwo = await newest();
  // A shorter gap may not be reported.
  await leadForAWholeStep(api, 3);
  await nextStep();
  assert.equal(await withCalls.filter({ hasText: ledByTwo }).count(), 1, "the first leader's step is still there");

  await servers.kill(3);
  await tab.sees("Node 3 does not answer");
  await until(async () => {
    const all = await rows.allInnerTexts();
    const first = all.findIndex((it) => it.startsWith(ledByTwo));
    const gap = all.findIndex((it) => /not recorded/i.test(it));
    return gap > 0 && gap < first && all.slice(0, gap).some((it) => /[1-9][\d,.]* per minute/.test(it));
  }, "a gap, and calls after it").catch(async (cause: unknown) => {
    throw new Error(`since ${ledByTwo}:\n${(await rows.allInnerTexts()).join("\n")}`, { cause });
  });
  assert.ok((await page.locator("rect.gap").count()) > 0);

  const overview = await Tab.open(t, browser, api.url);
  overview.expectFailures(/^(50[34]|net::ERR_\w+) v1\//);
  await overview.go("#/overview");
  await overview.sees(target);
  await servers.kill(2);
  for (const it of [tab, overview]) {
    await it.sees("The cluster has no quorum");
    await it.sees(/The figures shown are \d.* old, from \d\d:\d\d:\d\d UTC/);
  }
  await tab.sees("Use of rpm");
  await overview.sees(target);
  await overview.checkAccessibility();

  await servers.kill(1);
  await overview.sees("This node does not answer");
  await servers.restart(1, 2, 3);
  for (const it of [tab, overview]) await it.page.locator(".banner .notice").waitFor({ state: "detached" });
  assert.ok(await rows.first().isVisible(), "the page was not loaded again");
});
