/** Nodes that are slow or overloaded, and a process that stands still. The nodes are imitated. */

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setImmediate, setTimeout as sleep } from "node:timers/promises";
import { DeniedError, type Options, type Weir } from "weir-client";
import { Context } from "../dist/context.js";
import { Breaker } from "../dist/outage/breaker.js";
import { settingsOf } from "../dist/options.js";
import { Nodes } from "../dist/transport/index.js";
import { Pacer, type AskTurn } from "../dist/transport/pacer.js";
import { ONE, PACKAGE, Probe, run, serve, until } from "./support/index.ts";

const CALL = { target: "t", cost: ONE };
const NO_QUORUM = { status: 503, reason: "NO_QUORUM" };
const FIVE = [1, 2, 3, 4, 5].map((port) => `127.0.0.1:${port}`);
const GRANT = { grant: "g", send_within_ms: 60_000 };
const UNKNOWN = { status: 404, reason: "PATH_UNKNOWN" };

/** A client of a node that answers each path as given, and all others with `NO_QUORUM`. */
function imitated(t: TestContext, answers: Record<string, Record<string, unknown>>, options: Options = {}): Probe {
  const probe = new Probe(t, { servers: "127.0.0.1:1", ...options });
  probe.fault = ({ path }) => {
    const body: Record<string, unknown> = answers[path.slice(4)] ?? NO_QUORUM;
    return Promise.resolve(Response.json(body, { status: typeof body.status === "number" ? body.status : 200 }));
  };
  return probe;
}

/** How many of so many calls go out within a time. */
async function crowd(weir: Weir, calls: number, ms: number): Promise<number> {
  const signal = AbortSignal.timeout(ms);
  const all = await Promise.allSettled(Array.from({ length: calls }, () => weir.run(CALL, () => 0, { signal })));
  return all.filter((it) => it.status === "fulfilled").length;
}

test("only a missing quorum is an outage, also with nodes of release 1.0", async (t) => {
  const cases = [
    [{ liveness: { quorum_age_ms: 20 } }, 0],
    [{ liveness: { quorum_age_ms: 60_000 } }, 1],
    [{ liveness: {} }, 1],
    [{ liveness: UNKNOWN, cancel: { status: "nothing" } }, 0],
    [{ liveness: UNKNOWN }, 1],
  ] as const;
  const runs = cases.map(([answers, sent]) =>
    crowd(imitated(t, answers, { ungatedAfterMs: 200 }).weir, 1, sent ? 30_000 : 1500),
  );
  assert.deepEqual(
    await Promise.all(runs),
    cases.map(([, sent]) => sent),
  );
});

test("two frozen nodes of five are no outage, whichever are probed first", async (t) => {
  // No ask is decided. The nodes that are up have no evidence in an election, which ends within the silence.
  const runs = [
    [1, 2],
    [2, 3],
  ].map(async (frozen) => {
    const probed: string[] = [];
    let evidence = 0;
    const imitation: typeof fetch = (url) => {
      const { port, pathname } = new URL(url);
      if (pathname !== "/v1/liveness") return Promise.resolve(Response.json(NO_QUORUM, NO_QUORUM));
      const isElected = probed.push(port) > 1;
      if (frozen.includes([...new Set(probed)].indexOf(port) + 1)) return new Promise(() => undefined);
      evidence += Number(isElected);
      return Promise.resolve(Response.json(isElected ? { quorum_age_ms: 20 } : {}));
    };
    const { weir } = new Probe(t, { servers: FIVE, ungatedAfterMs: 900, tryTimeoutMs: 300, fetch: imitation });
    void weir.admit(CALL).catch(() => undefined);
    await until(() => evidence + weir.stats().outages > 0, "evidence or an outage");
    return weir.stats().outages;
  });
  assert.deepEqual(await Promise.all(runs), [0, 0]);
});

test("an outage does not wait for an ask that hangs", async (t) => {
  const probe = imitated(t, { liveness: {} }, { ungatedAfterMs: 200 });
  const { fault } = probe;
  probe.fault = (request, pass) =>
    request.body.sequence === 2 || !fault ? new Promise(() => undefined) : fault(request, pass);
  assert.equal(await crowd(probe.weir, 1, 5000), 1);
});

test("the answer to an ask that an outage has overtaken ends the outage", async (t) => {
  const probe = imitated(t, { liveness: {} }, { ungatedAfterMs: 200 });
  const { fault } = probe;
  let answer = (): void => undefined;
  const late = new Promise<Response>((resolve) => (answer = () => resolve(Response.json(GRANT))));
  probe.fault = (request, pass) => {
    if (request.path !== "/v1/admit" && fault) return fault(request, pass);
    const asks = probe.bodies("admit").length;
    return asks === 2 ? late : Promise.resolve(asks > 2 ? Response.json(GRANT) : Response.json(NO_QUORUM, NO_QUORUM));
  };
  const isUngated = () => probe.weir.run(CALL, (grant) => grant.ungated);
  assert.ok(await isUngated());
  answer();
  await until(async () => !(await isUngated()), "the end of the outage");
});

test("a grant that replaces a late one reopens no spent limit", async (t) => {
  const full = { status: 429, reason: "QUEUE_FULL", limit: "own", earliest_in_ms: 3_600_000, own_limit: {} };
  const probe = imitated(t, { release: { status: "applied" } }, { ungatedAfterMs: 200 });
  const { fault } = probe;
  const isRejected = () => assert.rejects(probe.weir.admit(CALL), { reason: "queue_full", limit: "own" });
  probe.fault = async (request, pass) => {
    const asks = probe.bodies("admit").length;
    if ((request.path !== "/v1/admit" || asks > 3) && fault) return fault(request, pass);
    if (asks > 1) return asks === 2 ? Response.json(full, full) : Response.json(GRANT);
    await isRejected();
    await sleep(5);
    return Response.json({ ...GRANT, send_within_ms: 1 });
  };
  await probe.weir.run(CALL, () => undefined);
  assert.equal(probe.weir.stats().late, 1);
  await isRejected();
});

test("what an outage needs", () => {
  // Each event has a node or a time, and then its own time in seconds. A star says that the outage has begun.
  // A probe that is "old" was answered without recent evidence.
  const cases = {
    "missed asks alone begin none": "miss 0 0, miss 1 0, miss 2 0, miss 0 60",
    "time and three failed probes": "fail 0 1, fail 1 2.9, fail 2 3 *",
    "one failed probe is too few for one node": "fail 0 9, fail 0 9 *",
    "three nodes must be silent": "miss 0 0, fail 0 4, fail 1 5, fail 1 6, fail 2 7 *",
    "a missed ask makes no node silent": "miss 2 0, fail 0 4, fail 1 5, fail 2 6 *",
    "a node that is up counts at the end": "old 2 1, fail 0 2, fail 1 3, old 2 3.1 *",
    "a refusal counts at the end": "fail 0 1, fail 1 2, refused 2 2.5, fail 0 3.1, refused 2 3.2 *",
    "recent evidence begins anew": "fail 2 1, lived 1.9 2, fail 0 5, fail 1 5, fail 2 5 *",
    "old evidence moves the start": "fail 1 1, fail 2 2, lived 1 2.5, fail 0 3.9, fail 0 4 *",
    "a stall of the process is cut": "fail 0 1, fail 2 1, stall 10 11.5, fail 1 12.9, fail 2 13 *",
  };
  for (const [claim, events] of Object.entries(cases)) {
    const breaker = new Breaker(0, settingsOf({ servers: claim.endsWith("one node") ? "a:1" : FIVE }));
    for (const event of events.split(", ")) {
      const [kind, value = "", seconds] = event.split(" ");
      const [ms, at] = [1000 * Number(value), 1000 * Number(seconds)];
      if (kind === "miss") breaker.missed(at, new Error());
      else if (kind === "fail") breaker.probeFailed(at, value, new Error());
      else if (kind === "refused") breaker.probeFailed(at, value, new Error(), true);
      else if (kind === "old") breaker.probeFailed(at, value, undefined);
      else if (kind === "lived") breaker.lived(ms, at);
      else breaker.stalled(ms, at);
      assert.equal(breaker.hasBegun, event.endsWith("*"), `${claim}: ${event}`);
    }
  }
});

test("nodes that may hang are probed before the outage is due", () => {
  const breaker = new Breaker(0, settingsOf({ servers: FIVE, ungatedAfterMs: 60_000, tryTimeoutMs: 1000 }));
  const latest = FIVE.map((node) => {
    const before = breaker.probeBy;
    breaker.probeFailed(20_000, node, new Error());
    return before;
  });
  assert.deepEqual(latest, [Infinity, 58_500, 59_500, Infinity, Infinity]);
});

test("the time for which the process stands still is no part of a silence", async (t) => {
  const probe = imitated(t, { liveness: {} }, { ungatedAfterMs: 900 });
  const admitted = probe.weir.run(CALL, () => performance.now());
  await until(() => probe.weir.stats().unanswered > 0, "the silence");
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1200);
  const resumedAt = performance.now();
  assert.ok((await admitted) - resumedAt > 400);
});

test("a crowd asks one at a time while the cluster is in trouble", async (t) => {
  for (const [admit, most] of [
    [NO_QUORUM, 20],
    [{ status: 503, reason: "OVERLOADED", retry_in_ms: 400 }, 4],
  ] as const) {
    const probe = imitated(t, { admit, cancel: { status: "nothing" } });
    await probe.weir.tryAdmit(CALL);
    assert.equal(await crowd(probe.weir, 200, 1000), 0);
    assert.ok(probe.bodies("admit").length <= most, `${admit.reason}: ${probe.bodies("admit").length} asks`);
  }
});

test("the window starts at one, and doubles with each answer", async () => {
  const pacer = new Pacer(60_000);
  const answerAll = async (): Promise<number> => {
    const turns: AskTurn[] = [];
    for (let it; (it = await pacer.turn("t", { until: 0 }));) turns.push(it);
    for (const turn of turns) turn.end({ kind: "success", body: {} });
    return turns.length;
  };
  pacer.restart("t");
  assert.deepEqual([await answerAll(), await answerAll(), await answerAll(), await answerAll()], [1, 2, 8, 1024]);
});

test("one ask at a time claims a time to return", async () => {
  const pacer = new Pacer(60_000);
  const [first, second] = [await pacer.turn("t", { until: 0 }), await pacer.turn("other", { until: 0 })];
  assert.deepEqual([first?.claimReturn(), second?.claimReturn()], [2, undefined]);
  first?.end();
  assert.equal(second?.claimReturn(), 1);
});

test("a late answer keeps its connection", async (t) => {
  const wereClosed: boolean[] = [];
  const servers = await serve(t, (request, response) => {
    void sleep(200).then(() => {
      wereClosed.push(request.socket.destroyed);
      response.writeHead(503).end(JSON.stringify({ status: 503, reason: "OVERLOADED", retry_in_ms: 60_000 }));
    });
  });
  const { weir } = new Probe(t, { servers, tryTimeoutMs: 20 });
  await until(async () => {
    const answer = await weir.tryAdmit(CALL);
    return !answer.admitted && answer.retryInMs > 30_000;
  }, "the late refusal to pause the client");
  assert.equal(wereClosed[0], false);
});

test("releases that get no answer are repeated only 16 at a time", async (t) => {
  const probe = imitated(t, { admit: GRANT });
  const { fault } = probe;
  // Each first try fails, and each repeat hangs until the test ends.
  const ended = new Promise<Response>((resolve) => t.after(() => resolve(Response.json({ status: "applied" }))));
  const grants = await Promise.all(Array.from({ length: 40 }, () => probe.weir.admit(CALL)));
  probe.fault = (request, pass) => (probe.bodies("release").length > 40 || !fault ? ended : fault(request, pass));
  for (const grant of grants) grant.settle();
  await until(() => probe.bodies("release").length >= 40 + 16, "the repeats");
  await sleep(200);
  assert.equal(probe.bodies("release").length, 40 + 16);
});

test("a program ends by itself in an outage with nodes that hang", async (t) => {
  const options = { servers: await serve(t, () => undefined), ungatedAfterMs: 200, tryTimeoutMs: 100 };
  const program = `
    import { Weir } from "weir-client";
    const weir = new Weir(${JSON.stringify(options)});
    await weir.run(${JSON.stringify(CALL)}, () => 0);
    process.stdout.write(String(weir.stats().ungated));`;
  // Probes go on for 30 s after the last call.
  const { stdout } = await run(process.execPath, ["--input-type=module", "--eval", program], {
    cwd: PACKAGE,
    timeout: 25_000,
  });
  assert.equal(stdout, "1");
});

test("no request outlasts the closing of the client", async (t) => {
  const open: AbortSignal[] = [];
  const imitation: typeof fetch = (url, init) => {
    const { pathname } = new URL(url);
    if (pathname === "/v1/admit") {
      const isSilent = (init?.body as string).includes("silent");
      return Promise.resolve(isSilent ? Response.json(NO_QUORUM, NO_QUORUM) : Response.json(GRANT));
    }
    if (pathname === "/v1/cancel") return Promise.resolve(Response.json({ status: "nothing" }));
    if (init?.signal) open.push(init.signal);
    return new Promise((_, reject) => init?.signal?.addEventListener("abort", () => reject(new Error("aborted"))));
  };
  const unreleased: unknown[] = [];
  // With releases, some of which wait for their first turn, and without. A read of the policy and a probe hang in both.
  for (const releases of [300, 0]) {
    open.length = 0;
    const options = { mode: "local", localShare: 1, ungatedAfterMs: 600, fetch: imitation } as const;
    const { weir } = new Probe(t, { servers: "127.0.0.1:1", ...options });
    const grants = await Promise.all(Array.from({ length: releases + 1 }, () => weir.admit(CALL)));
    for (const grant of grants.slice(1)) grant.settle();
    void weir.admit({ ...CALL, target: "silent" }).catch(() => undefined);
    const sent = Math.min(releases, 256) + 2;
    await until(() => open.length === sent, "the requests");
    assert.equal(await weir.close(100), releases === 0);
    await setImmediate();
    assert.deepEqual(
      [open.length, open.filter((it) => !it.aborted).length, weir.stats().releasesDropped],
      [sent, 0, releases],
    );
    unreleased.push(grants[0]);
  }
  // Until here none must be collected, since its release would count as a request of the next client.
  assert.equal(unreleased.length, 2);
});

test("an ungated call that ends after the client is closed is reported", async (t) => {
  const { weir } = imitated(t, { liveness: {}, report: { statuses: ["charged"] } }, { ungatedAfterMs: 200 });
  const grant = await weir.admit(CALL);
  await weir.close(100);
  grant.settle();
  await until(() => weir.stats().reported === 1, "the report");
});

test("an outage that nobody has watched lets no later call through", async (t) => {
  const [answers, real] = [{ liveness: {} }, performance.now.bind(performance)];
  let skippedMs = 0;
  t.mock.method(performance, "now", () => real() + skippedMs);
  const probe = imitated(t, answers, { ungatedAfterMs: 200 });
  (await probe.weir.admit(CALL)).notSent();
  const probes = probe.bodies("liveness").length;
  skippedMs = 20_000;
  await until(() => probe.bodies("liveness").length > probes, "a probe");
  skippedMs = 31_000;
  // Longer than any pause between two probes.
  await sleep(700);
  answers.liveness = { quorum_age_ms: 20 };
  assert.equal(await crowd(probe.weir, 1, 500), 0);
});

test("a crowd that meets a wrong certificate is denied at once", async (t) => {
  const probe = imitated(t, {});
  probe.cut("CERT_HAS_EXPIRED");
  const signal = AbortSignal.timeout(10_000);
  const admit = () => probe.weir.admit(CALL, { signal }).catch((error: unknown) => error instanceof DeniedError);
  await admit();
  assert.deepEqual(await Promise.all(Array.from({ length: 100 }, admit)), Array(100).fill(true));
});

test("a call with a place does not sit out a long pause, and a new one does", async (t) => {
  const problems = [
    { status: 429, reason: "DEFERRED" },
    { status: 503, reason: "OVERLOADED", retry_in_ms: 60_000 },
  ];
  const counted: (string | null)[] = [];
  const imitation: typeof fetch = (_, init) => {
    counted.push(new Headers(init?.headers).get("weir-asks"));
    const problem = problems.shift();
    return Promise.resolve(Response.json(problem ?? { ...GRANT, status: "applied" }, problem));
  };
  const { weir } = new Probe(t, { servers: "127.0.0.1:1", fetch: imitation });
  assert.equal(await crowd(weir, 1, 30_000), 1);
  assert.deepEqual(counted.slice(0, 2), ["1", null]);
  assert.equal(await crowd(weir, 1, 2400), 0);
});

test("a late answer gives later asks more time", async (t) => {
  const imitation: typeof fetch = async (url) => {
    if (new URL(url).pathname === "/v1/admit") await sleep(600);
    return Response.json({ ...GRANT, status: "applied", quorum_age_ms: 1 });
  };
  const options = { servers: "127.0.0.1:1", tryTimeoutMs: 120, ungatedAfterMs: 3_600_000, fetch: imitation };
  assert.equal(await crowd(new Probe(t, options).weir, 1, 30_000), 1);
});

test("slow commits serve every call, though other answers are quick", async (t) => {
  // An election, and then commits that each wait for the one before: three syncs of 1.5 s.
  const electedAt = performance.now() + 4000;
  const imitation: typeof fetch = async (url, init) => {
    if (new URL(url).pathname === "/v1/admit" && (init?.body as string).includes('"target":"t"')) {
      if (performance.now() < electedAt) return Response.json(NO_QUORUM, NO_QUORUM);
      await sleep(4500, undefined, { signal: init?.signal ?? undefined });
    }
    return Response.json({ ...GRANT, status: "applied", quorum_age_ms: 1 });
  };
  const defaults = { tryTimeoutMs: undefined, ungatedAfterMs: undefined };
  const { weir } = new Probe(t, { ...defaults, servers: FIVE.slice(0, 3), fetch: imitation });
  const quick = setInterval(() => void weir.run({ target: "quick", cost: ONE }, () => 0).catch(() => 0), 100);
  const sent = await crowd(weir, 1, 30_000);
  clearInterval(quick);
  assert.deepEqual([sent, weir.stats().ungated], [1, 0]);
});

test("once answers are quick again, a node that hangs gets the usual timeout", async (t) => {
  let takesMs = 400;
  const imitation: typeof fetch = async () => {
    await (takesMs === Infinity ? new Promise(() => undefined) : sleep(takesMs));
    return Response.json({ status: "applied" });
  };
  const nodes = new Nodes(new Context(settingsOf({ servers: "127.0.0.1:1", tryTimeoutMs: 100, fetch: imitation })));
  t.after(() => nodes.stop());
  const request = { path: "/v1/release", isAnswer: () => true };
  await new Promise((onLate) => void nodes.send({ ...request, onLate }));
  await until(async () => {
    takesMs = 0;
    await nodes.send(request);
    takesMs = Infinity;
    const reply = await nodes.send(request);
    return reply.kind === "silence" && reply.error.message.endsWith("within 100 ms");
  }, "the usual timeout");
});
