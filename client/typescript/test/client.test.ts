/** The client against real nodes. The conformance suite also kills and freezes them. */

import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { limit, ONE, PACKAGE, Probe, run, SLOT, target, until, used, waiting } from "./support/index.ts";

const TOKENS = 'dimension = "tokens", cap = 10000, per = "1h", burst = "1h", initial_use = "empty"';

test("every way out of a scope releases once", async (t) => {
  const [{ weir }, name] = [new Probe(t), await target([TOKENS, SLOT])];
  const call = { target: name, cost: { requests: 1, tokens: 100 } };
  assert.equal(await weir.run(call, (grant) => grant.charged.tokens), 100);
  await weir.run(call, (grant) => grant.settle({ tokens: 7 }));
  await weir.run(call, (grant) => grant.notSent());
  await assert.rejects(
    weir.run(call, () => Promise.reject(new RangeError())),
    RangeError,
  );
  {
    await using grant = await weir.admit(call);
    assert.throws(() => grant.settle({ tokens: 0.5 }), { field: "actual.tokens" });
  }
  assert.deepEqual(await used(weir, name), [307, 0]);
  assert.deepEqual([weir.stats().admitted, weir.stats().released], [5, 5]);
});

test("a release tells the price, and frees the slot even if its result is refused", async (t) => {
  const probe = new Probe(t);
  const name = await target([TOKENS, SLOT], 'prices.model."*" = { tokens = "2.5" }');
  const call = { target: name, cost: { requests: 1, tokens: 100 }, labels: { model: "m" } };
  const priced = await (await probe.weir.admit(call)).release({ actual: { tokens: 1000 } });
  assert.deepEqual([priced.status, Number(priced.priceUsd)], ["applied", 0.0025]);
  const grant = await probe.weir.admit(call);
  const refusal = { status: 400, reason: "MALFORMED", detail: "actual is wrong" };
  probe.fault = ({ body }, pass) => (body.actual ? Promise.resolve(Response.json(refusal, refusal)) : pass());
  assert.equal((await grant.release({ actual: { tokens: 1 } })).error?.name, "InvalidError");
  assert.deepEqual(await used(probe.weir, name), [1100, 0]);
});

test("labels select a member's quota", async (t) => {
  const [{ weir }, name] = [new Probe(t), await target([limit(5, "1h", ', each = "user"')])];
  const labels = { user: "ann & bob=é" };
  await weir.run({ target: name, cost: ONE, labels }, () => undefined);
  const usedBy = async (user: string) => (await weir.quota(name, undefined, { labels: { user } })).limits[0]?.used;
  assert.deepEqual([await usedBy(labels.user), await usedBy("ann")], [1, 0]);
});

test("the cluster's refusals are typed", async (t) => {
  const [{ weir }, name] = [new Probe(t), await target([limit(1, "1h", ', name = "hourly"')])];
  const call = { target: name, cost: ONE };
  await assert.rejects(weir.admit({ ...call, target: "none" }), { name: "TargetUnknownError" });
  await assert.rejects(weir.quota("none"), { name: "TargetUnknownError" });
  await assert.rejects(weir.admit({ ...call, priority: "x" }), { name: "InvalidError", field: "priority" });
  await assert.rejects(weir.admit({ ...call, cost: { requests: 2 } }), {
    name: "RejectedError",
    reason: "never_fits",
    limit: "hourly",
  });
  await weir.run(call, () => undefined);
  await assert.rejects(weir.admit({ ...call, deadlineMs: 30_000 }), { name: "RejectedError", reason: "deadline" });
});

test("a ticket keeps the place in another client, and cancels it", async (t) => {
  const [first, second, name] = [new Probe(t), new Probe(t), await target([limit(1, "1h")])];
  const call = { target: name, cost: ONE };
  await first.weir.run(call, () => undefined);
  const [ahead, behind] = [await first.weir.tryAdmit(call), await first.weir.tryAdmit(call)];
  assert.ok(!ahead.admitted && !behind.admitted);
  const again = await second.weir.tryAdmit(call, { ticket: ahead.ticket, waitMs: 60_000 });
  assert.ok(!again.admitted);
  assert.deepEqual([ahead.place, behind.place, again.place], [0, 1, 0]);
  assert.equal(second.bodies("admit")[0]?.sequence, 2);
  // An attempt that the cluster never sees must not make the ticket useless.
  second.cut();
  const unseen = await second.weir.tryAdmit(call, { ticket: again.ticket });
  assert.ok(!unseen.admitted);
  assert.equal(await first.weir.cancel(unseen.ticket), true);
  assert.equal(await waiting(name), 1);
});

test("one signal ends many waits, and closing ends the rest", async (t) => {
  const [{ weir }, name, controller] = [new Probe(t), await target([limit(1, "1h")]), new AbortController()];
  const [call, reason] = [{ target: name, cost: ONE }, new Error("enough")];
  await weir.run(call, () => undefined);
  const aborted = Array.from({ length: 15 }, () =>
    assert.rejects(weir.admit(call, { signal: controller.signal }), reason),
  );
  const closed = assert.rejects(weir.admit(call), { name: "ClosedError" });
  await until(async () => (await waiting(name)) === 16, "all places");
  assert.equal(getEventListeners(controller.signal, "abort").length, 1);
  controller.abort(reason);
  await Promise.all(aborted);
  assert.equal(await weir.close(30_000), true);
  await closed;
  assert.equal(await waiting(name), 0);
});

test("lost, foreign and late answers are charged once", async (t) => {
  const [probe, name] = [new Probe(t), await target([limit(100, "1h")])];
  const faults = [
    () => Promise.reject(new Error("lost")),
    () => Promise.resolve(Response.json({ ok: true })),
    (response: Response) => sleep(700, response),
  ];
  probe.fault = async (_, pass) => {
    const response = await pass();
    return response.ok ? (faults.shift()?.(response) ?? response) : response;
  };
  await probe.weir.run({ target: name, cost: ONE }, () => undefined);
  const asks = probe.bodies("admit");
  assert.ok(asks.length >= 4 && probe.weir.stats().late >= 1);
  assert.deepEqual(
    asks.map((it) => it.sequence),
    asks.map((_, index) => index + 1),
  );
  assert.deepEqual(await used(probe.weir, name), [1]);
});

test("a delayed request or cancel takes nothing back from a call that was sent", async (t) => {
  const [probe, name] = [new Probe(t), await target([limit(100, "1h")])];
  const call = { target: name, cost: ONE };
  probe.cut();
  const deferred = await probe.weir.tryAdmit(call);
  assert.ok(!deferred.admitted);
  const delayed = probe.bodies("admit").at(-1);
  probe.fault = undefined;
  await using grant = await probe.weir.admit(call, { ticket: deferred.ticket });
  assert.deepEqual(
    probe.bodies("admit").map((it) => [it.attempt, it.sequence]),
    probe.bodies("admit").map((_, index) => [delayed?.attempt, index + 1]),
  );
  const url = `http://${process.env.WEIR_SERVER?.split(",")[0] ?? ""}/v1/admit`;
  const init = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(delayed) };
  let status = 0;
  await until(async () => (status = (await fetch(url, init)).status) < 500, "a decision");
  assert.deepEqual([status, await probe.weir.cancel(deferred.ticket)], [409, false]);
  assert.equal((await grant.release()).status, "applied");
  assert.deepEqual(await used(probe.weir, name), [1]);
});

test("a stale request is repeated once, since a proxy may have sent it twice", async (t) => {
  const [probe, stale] = [new Probe(t), { status: 409, reason: "STALE" }];
  probe.fault = () => Promise.resolve(Response.json(stale, stale));
  await assert.rejects(probe.weir.admit({ target: "t", cost: ONE }), { reason: "stale" });
  assert.deepEqual(
    probe.bodies("admit").map((it) => it.sequence),
    [1, 2],
  );
});

test("a release during a renewal leaves no grant behind", async (t) => {
  const [probe, name] = [new Probe(t), await target([SLOT.replace("10s", "5m")])];
  const grant = await probe.weir.admit({ target: name, cost: ONE });
  await sleep(Number(probe.bodies("admit").at(-1)?.send_within_ms) + 50);
  probe.fault = async ({ path }, pass) => {
    const response = await pass();
    if (path === "/v1/admit" && response.ok) grant.notSent();
    return response;
  };
  await assert.rejects(grant.renew(), { field: "grant" });
  assert.deepEqual(await used(probe.weir, name), [0]);
});

test("a grant that has become too old is renewed without a second charge", async (t) => {
  const [{ weir }, name] = [new Probe(t), await target([limit(100, "1h")])];
  await using grant = await weir.admit({ target: name, cost: ONE });
  await sleep(1500);
  await grant.renew();
  grant.settle();
  assert.deepEqual(await used(weir, name), [1]);
});

test("a stall of the event loop is no outage", async (t) => {
  const [probe, name] = [new Probe(t, { tryTimeoutMs: 1000, ungatedAfterMs: 5000 }), await target([limit(9, "1h")])];
  probe.fault = () => {
    probe.fault = undefined;
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5100);
    return Promise.reject(new Error("the connection was closed meanwhile"));
  };
  assert.equal(await probe.weir.run({ target: name, cost: ONE }, (grant) => grant.ungated), false);
});

test("a process ends by itself, after its releases and in spite of its heartbeats", async (t) => {
  const [{ weir }, name] = [new Probe(t), await target([TOKENS, SLOT.replace("cap = 1", "cap = 5")])];
  const program = `
    const { Weir } = require("weir-client");
    let failures = 5;
    const flaky = (url, init) => url.endsWith("release") && failures-- > 0 ? Promise.reject(new Error()) : fetch(url, init);
    const [weir, call] = [new Weir({ fetch: flaky, mode: "closed", ungatedAfterMs: 60000 }), { target: "${name}", cost: { requests: 1, tokens: 100 } }];
    weir.admit(call).then((kept) => (globalThis.kept = kept, weir.run(call, (grant) => grant.settle({ tokens: 1 }))));`;
  await run(process.execPath, ["--input-type=commonjs", "--eval", program], { cwd: PACKAGE, timeout: 60_000 });
  assert.equal((await used(weir, name))[0], 101);
});

test("a grant that is forgotten is released", async () => {
  const program = `
    import { Weir } from "weir-client";
    const [weir, call] = [new Weir({ ungatedAfterMs: 60000 }), { target: "${await target([SLOT])}", cost: { requests: 1 } }];
    await weir.admit(call).then(() => undefined);
    setInterval(gc, 50).unref();
    await weir.run(call, () => undefined);`;
  const { stderr } = await run(process.execPath, ["--expose-gc", "--input-type=module", "--eval", program], {
    cwd: PACKAGE,
    timeout: 60_000,
  });
  assert.match(stderr, /never released/);
});

test("a running call is confirmed once, and extended until its release", async (t) => {
  const [probe, name] = [new Probe(t), await target([SLOT])];
  probe.fault = async ({ path }, pass) => {
    const response = await pass();
    if (path !== "/v1/admit" || !response.ok) return response;
    // A call that leaves after its window confirms without a time.
    const terms = { send_within_ms: 5000, confirm_after_ms: 1, extend_every_ms: 100 };
    return Response.json({ ...((await response.json()) as object), ...terms });
  };
  const confirmations = () => probe.bodies("extend").filter((it) => "sent_late_ms" in it);
  const confirmedAt = () => probe.bodies("extend").findIndex((it) => "sent_late_ms" in it);
  await probe.weir.run({ target: name, cost: ONE }, async () => {
    await until(() => confirmations().length > 0, "the confirmation");
    await until(() => probe.bodies("extend").length > confirmedAt() + 3, "further heartbeats");
  });
  const [release] = await probe.releases();
  const extensions = probe.bodies("extend").length;
  await sleep(300);
  assert.deepEqual(
    [confirmations().map((it) => it.sent_late_ms), probe.bodies("extend").length],
    [[release?.sent_late_ms], extensions],
  );
  assert.deepEqual(
    probe.warnings.filter((it) => it.includes("grant of")),
    [],
  );
});

test("a call that a busy event loop holds up is said to be that late, and later calls ask for more time", async (t) => {
  const [probe, name] = [new Probe(t), await target([SLOT])];
  const block = (ms: number) => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
  let windowMs = 0;
  probe.fault = async ({ path }, pass) => {
    const response = await pass();
    if (path !== "/v1/admit" || !response.ok) return response;
    return Response.json({ ...((await response.json()) as object), send_within_ms: windowMs });
  };
  // Other work takes this long in the turn of the loop in which the request would connect.
  const call = (busyMs: number) =>
    probe.weir.run({ target: name, cost: ONE }, async () => {
      setImmediate(block, busyMs);
      await sleep(busyMs + 20);
    });
  const stalls = () => probe.warnings.filter((it) => it.includes("send_spread")).length;
  windowMs = 10_000;
  await call(400);
  await call(400);
  assert.equal(stalls(), 0);
  windowMs = 1000;
  await call(1200);
  const lates = (await probe.releases()).map((it) => it.sent_late_ms as number | undefined);
  assert.deepEqual(
    lates.map((it) => it && it >= 400),
    [true, true, undefined],
  );
  assert.ok((probe.bodies("admit").at(-1)?.send_within_ms as number) >= 800);
  assert.equal(stalls(), 1);
});
