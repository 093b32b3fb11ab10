/** Releases in an outage that outlasts their first tries. The node and the clock are imitated. */

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Weir, type Grant, type Released } from "weir-client";
import type { Parts } from "../dist/call/parts.js";
import type { Ending } from "../dist/call/release.js";
import { KEPT_BYTES_MAX, KEPT_MAX } from "../dist/limits.js";
import { ONE, PACKAGE, run } from "./support/index.ts";

type Body = Record<string, unknown>;
/** As a transport sees a grant. */
type Inner = Grant & { end(ending: Ending): Promise<Released> };

class Rig {
  readonly weir: Weir;
  readonly warnings: string[] = [];
  /** The releases that were answered, by grant. */
  readonly released = new Map<string, Body>();
  /** The targets whose releases get no answer. */
  readonly dead = new Set(["a", "b"]);
  tries = 0;
  #now = 0;
  #grants = 0;
  readonly #t: TestContext;

  constructor(t: TestContext, level = 5) {
    this.#t = t;
    t.mock.timers.enable({ apis: ["setTimeout"] });
    t.mock.method(performance, "now", () => this.#now);
    const node: typeof fetch = (url, init) => {
      const body = JSON.parse(init?.body as string) as Body;
      if (new URL(url).pathname === "/v1/admit") {
        const grant = `${body.target as string}${++this.#grants}`;
        return Promise.resolve(Response.json({ grant, send_within_ms: 60_000, feature_level: level }));
      }
      this.tries++;
      if (this.dead.has((body.grant as string).charAt(0))) return Promise.reject(new TypeError("fetch failed"));
      this.released.set(body.grant as string, body);
      return Promise.resolve(Response.json({ status: "applied" }));
    };
    this.weir = new Weir({ servers: "127.0.0.1:1", fetch: node, onWarning: (it) => this.warnings.push(it) });
  }

  admit(target = "a"): Promise<Inner> {
    return this.weir.admit({ target, cost: ONE }) as Promise<Inner>;
  }

  async pass(seconds: number, stepMs = 100): Promise<void> {
    for (let ms = 0; ms < 1000 * seconds; ms += stepMs) {
      this.#now += stepMs;
      this.#t.mock.timers.tick(stepMs);
      await setImmediate();
    }
  }
}

test("releases outlast an outage, without waits that have passed", async (t) => {
  const rig = new Rig(t);
  const headers = { "retry-after": "20", "x-ratelimit-remaining": "0" };
  const usage = '{"total_tokens":7}';
  const ends = [
    (await rig.admit()).end({ response: { status: 200, partial: false, headers, usage } }),
    (await rig.admit()).end({ response: { status: 429, partial: false, headers, error: "try again in 20s" } }),
    (await rig.admit()).release({ outcome: "throttled", retryAfterMs: 3_600_000 }),
    (await rig.admit("b")).release({ outcome: "not_sent" }),
  ];
  const statuses: string[] = [];
  for (const end of ends) void end.then((it) => statuses.push(it.status));
  await rig.pass(10.2);
  assert.deepEqual(statuses, Array<string>(4).fill("pending"));
  assert.equal(await rig.weir.flush(), false);

  rig.dead.delete("b");
  await rig.pass(3);
  assert.deepEqual([...rig.released.keys()], ["b4"]);
  const before = rig.tries;
  await rig.pass(60);
  assert.ok(rig.tries - before >= 25 && rig.tries - before <= 60, `${rig.tries - before} tries in a minute`);

  rig.dead.clear();
  await rig.pass(3);
  assert.deepEqual(rig.released.get("a1")?.response, { status: 200, partial: false, usage });
  const refused = rig.released.get("a2");
  assert.deepEqual([refused?.outcome, refused?.retry_after_ms, refused?.response], ["throttled", undefined, undefined]);
  const waitMs = rig.released.get("a3")?.retry_after_ms as number;
  assert.ok(waitMs > 3_520_000 && waitMs < 3_530_000, String(waitMs));
  assert.deepEqual([rig.weir.stats().released, rig.weir.stats().releasesDropped, rig.warnings], [4, 0, []]);
});

test("a cancel outlasts an election on the slowest disks", async (t) => {
  const rig = new Rig(t);
  const [leaving, cancels] = [new AbortController(), [] as number[]];
  const node: typeof fetch = (url) => {
    if (new URL(url).pathname === "/v1/admit") {
      // The answer never comes, so the call may have a grant.
      leaving.abort();
      return new Promise(() => undefined);
    }
    if (performance.now() < 18_000) return Promise.resolve(Response.json({ reason: "NO_QUORUM" }, { status: 503 }));
    cancels.push(performance.now());
    return Promise.resolve(Response.json({ status: "nothing" }));
  };
  const weir = new Weir({ servers: "127.0.0.1:1", fetch: node, onWarning: () => undefined });
  await assert.rejects(weir.admit({ target: "a", cost: ONE }, { signal: leaving.signal }));
  await rig.pass(40);
  assert.equal(cancels.length, 1);
});

test("a flush sends kept releases once their target has answered", async (t) => {
  const rig = new Rig(t);
  (await rig.admit()).settle(ONE);
  await rig.pass(11);
  rig.dead.clear();
  await rig.pass(0.001, 1);
  (await rig.admit()).settle(ONE);
  assert.equal(await rig.weir.flush(), true);
  assert.equal(rig.released.size, 2);
});

test("a release is given up after a day, or after ten seconds before feature level 5", async (t) => {
  for (const [level, dropped] of [
    [4, [1, 1]],
    [5, [0, 1]],
  ] as const) {
    await t.test(`level ${level}`, async (inner) => {
      const rig = new Rig(inner, level);
      (await rig.admit()).settle(ONE);
      await rig.pass(11);
      await rig.pass(23 * 3600, 3_600_000);
      const early = rig.weir.stats().releasesDropped;
      await rig.pass(2 * 3600, 3_600_000);
      assert.deepEqual([early, rig.weir.stats().releasesDropped], dropped);
      assert.match(rig.warnings.join(), /keeps its estimate/);
    });
  }
});

test("kept releases are bounded in number and size, and closing counts them", async (t) => {
  for (const bytes of [10, 8000]) {
    await t.test(`of ${bytes} bytes`, async (inner) => {
      const rig = new Rig(inner);
      (await rig.admit("c")).settle();
      const ending = { response: { status: 200, partial: false, usage: "x".repeat(bytes) } };
      let count = 0;
      const { kept } = (rig.weir as Weir & { parts: Parts }).parts;
      while (kept.keep("a", { grant: "a" }, ending, 0)) count++;
      const most = Math.min(KEPT_MAX, KEPT_BYTES_MAX / bytes);
      assert.ok(count <= most && count > 0.98 * most, String(count));
      inner.mock.timers.reset();
      assert.deepEqual([await rig.weir.close(), rig.weir.stats().releasesDropped], [false, count]);
    });
  }
});

test("kept releases do not keep a process alive", async () => {
  const program = `import { Weir } from "weir-client";
    const { parts } = new Weir({ servers: "127.0.0.1:1", fetch: () => new Promise(() => {}) });
    parts.nodes.level.note("/v1/admit", { feature_level: 5 });
    console.log(["a", "b"].every((it) => parts.kept.keep(it, { grant: it }, {}, performance.now())));`;
  const options = { cwd: PACKAGE, timeout: 30_000 };
  const { stdout } = await run(process.execPath, ["--input-type=module", "-e", program], options);
  assert.match(stdout, /true/);
});
