/**
 * Measures the console on a large cluster, and prints Markdown: `bash .ci/console scale`. Needs Linux.
 *
 * It fills three servers (`fill.ts`), opens each page with an empty cache, and then measures what open consoles cost a
 * leader (`cost.ts`). A page that transfers too much is an error. Times depend on the machine, and are only printed.
 */

import { setTimeout as sleep } from "node:timers/promises";
import type { Browser } from "playwright-core";
import { launch, pagesOf, Servers, Tab, visit } from "../support/index.ts";
import type { Visit } from "../support/pages.ts";
import type { Scope } from "../support/process.ts";
import { measureCost, median, type Asked } from "./cost.ts";
import { BUSY, fill } from "./fill.ts";

const BYTES_MAX = 500_000;

function setting(name: string, usual: number): number {
  const value = Number(process.env[name] ?? usual);
  if (!Number.isInteger(value) || value < 1) throw new Error(`${name} must be a whole number from 1`);
  return value;
}

const [TARGETS, TENANTS] = [setting("SCALE_TARGETS", 10_000), setting("SCALE_TENANTS", 100_000)];
const [ROUNDS, ROUND_S] = [setting("SCALE_ROUNDS", 5), setting("SCALE_ROUND_S", 20)];
/** The slowest page asks every 30 s. */
const RECORD_S = setting("SCALE_RECORD_S", 35);

async function within<T>(work: (scope: Scope) => Promise<T>): Promise<T> {
  const ends: (() => unknown)[] = [];
  try {
    return await work({ after: (end) => ends.unshift(end) });
  } finally {
    for (const end of ends) await end();
  }
}

/** The time until the data shows, and the bytes until every first request has its answer. */
function openCold(browser: Browser, url: string, page: Visit): Promise<{ ms: number; bytes: number }> {
  return within(async (scope) => {
    const tab = await Tab.open(scope, browser, url);
    // The page notes the moment itself, since the test would notice it late.
    await tab.page.addInitScript((selector) => {
      new MutationObserver((_, observer) => {
        if (!document.querySelector(selector)) return;
        observer.disconnect();
        requestAnimationFrame(() => performance.mark("data"));
      }).observe(document, { childList: true, subtree: true });
    }, page.data);
    await visit(tab, page);
    await tab.page.waitForLoadState("networkidle");
    return tab.page.evaluate(() => {
      const loads = ["navigation", "resource"].flatMap(
        (it) => performance.getEntriesByType(it) as PerformanceResourceTiming[],
      );
      return {
        ms: performance.getEntriesByName("data")[0]?.startTime ?? NaN,
        bytes: loads.reduce((sum, it) => sum + it.transferSize, 0),
      };
    });
  });
}

/** What a page asks of the API while it stays open. */
async function record(scope: Scope, browser: Browser, url: string, page: Visit): Promise<Asked[]> {
  const tab = await Tab.open(scope, browser, url);
  await visit(tab, page);
  await tab.page.waitForLoadState("networkidle");
  const asked: Asked[] = [];
  const began = Date.now();
  tab.page.on("request", (it) => asked.push({ url: it.url(), afterMs: Date.now() - began, at: Date.now() }));
  await sleep(RECORD_S * 1000);
  return [...asked];
}

await within(async (scope) => {
  const servers = await Servers.start(scope, { shards: 16 });
  const began = performance.now();
  await fill(servers.api(1), TARGETS, TENANTS);
  console.log(
    `${TARGETS} targets and ${TENANTS} tenants, made in ${((performance.now() - began) / 1000).toFixed(0)} s.\n`,
  );

  const pages = pagesOf(BUSY, "tenant-0");
  const recordings = await within(async (inner) => {
    const browser = await launch(inner);
    console.log("| page | first time, ms | median of 5, ms | kB |\n|---|--:|--:|--:|");
    for (const page of pages) {
      const loads = [];
      for (let load = 0; load < 5; load++) loads.push(await openCold(browser, servers.api(1).url, page));
      const [times, bytes] = [loads.map((it) => it.ms), Math.max(...loads.map((it) => it.bytes))];
      console.log(
        `| ${page.name} | ${(times[0] ?? NaN).toFixed(0)} | ${median(times).toFixed(0)} | ${(bytes / 1000).toFixed(0)} |`,
      );
      if (bytes > BYTES_MAX) process.exitCode = 1;
    }
    return Promise.all(pages.map((it) => record(inner, browser, servers.api(1).url, it)));
  });
  // Each page once, and the two that operators keep open again.
  const consoles = [0, 1, 2, 3, 4, 5, 6, 0, 0, 1].map((it) => recordings[it] ?? []);
  await measureCost(servers, consoles, { rounds: ROUNDS, seconds: ROUND_S, recordedS: RECORD_S, tenants: TENANTS });
});
