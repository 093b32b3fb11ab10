/** Outages, made by cutting the client off from real nodes. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type AddressInfo } from "node:net";
import { test } from "node:test";
import { checked } from "../dist/call/index.js";
import { UNGATED_MAX } from "../dist/limits.js";
import { LocalShare } from "../dist/outage/local-share.js";
import { Reports } from "../dist/outage/reports.js";
import { limit, ONE, Probe, seeded, serve, SLOT, target, touchy, until, used } from "./support/index.ts";

test("ungated calls are charged afterwards, and a wrong one spoils no others", async (t) => {
  const [probe, name] = [touchy(t), await target([limit(1000, "1h")])];
  const call = { target: name, cost: ONE };
  probe.cut();
  for (let count = 0; count < 300; count++) assert.ok(await probe.weir.run(call, (grant) => grant.ungated));
  await probe.weir.run(call, (grant) => grant.notSent());
  await probe.weir.run({ ...call, tenant: "forbidden" }, () => undefined);
  assert.ok(probe.bodies("admit").length < 5);
  assert.match(probe.warnings.join(), /calls go out ungated: .*ECONNREFUSED/);
  const refusal = { status: 403, reason: "FORBIDDEN", detail: "not this tenant" };
  probe.fault = ({ body }, pass) =>
    JSON.stringify(body).includes("forbidden") ? Promise.resolve(Response.json(refusal, refusal)) : pass();
  await until(() => probe.weir.stats().reportsDropped === 1, "the reports");
  assert.deepEqual(await used(probe.weir, name), [300]);
});

test("the closed mode fails, and recovers", async (t) => {
  const [probe, name] = [touchy(t, { mode: "closed" }), await target([limit(9, "1h")])];
  const tried = () => probe.weir.run({ target: name, cost: ONE }, () => true);
  probe.cut();
  await assert.rejects(tried(), { name: "UnavailableError" });
  probe.mend();
  await until(() => tried().catch(() => false), "the end of the outage");
});

test("refusals, overload and a lack of files let no call through", async (t) => {
  const call = { target: "t", cost: ONE };
  const answering = (body: { status: number; reason?: string; refusal?: boolean }): Probe =>
    Object.assign(touchy(t), { fault: () => Promise.resolve(Response.json(body, body)) });
  const failing = (code: string): Probe => {
    const probe = touchy(t);
    probe.cut(code);
    return probe;
  };
  const denied = [
    { status: 401, reason: "UNAUTHENTICATED" },
    { status: 403 },
    { status: 503, reason: "NO_QUORUM", refusal: true },
  ];
  for (const { weir } of [...denied.map(answering), failing("DEPTH_ZERO_SELF_SIGNED_CERT")]) {
    for (let count = 0; count < 2; count++) await assert.rejects(weir.admit(call), { name: "DeniedError" });
  }
  for (const { weir } of [answering({ status: 503, reason: "OVERLOADED" }), failing("EMFILE")]) {
    const answer = await weir.tryAdmit(call);
    assert.equal(answer.admitted || answer.cause, "overloaded");
  }
});

test("one node that fails is no outage", async (t) => {
  const [probe, name] = [touchy(t, { servers: process.env.WEIR_SERVER }), await target([limit(9, "1h")])];
  probe.fault = () => {
    probe.mend();
    return Promise.reject(new Error("no answer"));
  };
  assert.equal(await probe.weir.run({ target: name, cost: ONE }, (grant) => grant.ungated), false);
});

test("TLS on only one side is no outage", async (t) => {
  const alert = Uint8Array.of(0x15, 3, 3, 0, 2, 2, 50);
  const secure = createServer((socket) => socket.once("data", () => socket.end(alert))).listen(0, "127.0.0.1");
  await once(secure, "listening");
  t.after(() => secure.close());
  const plain = await serve(t, (_, response) => response.end());
  for (const servers of [`127.0.0.1:${(secure.address() as AddressInfo).port}`, plain.replace("http", "https")]) {
    const { weir } = touchy(t, { servers });
    await assert.rejects(weir.admit({ target: "t", cost: ONE }), { name: "DeniedError", message: /TLS/ });
  }
});

test("a spent limit holds its tenant in an outage, and its call in any process", async (t) => {
  const [probe, other, name] = [touchy(t), touchy(t), await target([limit(1, "1h", ', each = "tenant"')])];
  const call = { target: name, tenant: "spent", cost: ONE };
  await probe.weir.run(call, () => undefined);
  const deferred = await probe.weir.tryAdmit(call);
  assert.ok(!deferred.admitted);
  for (const it of [probe, other]) it.cut();
  for (const answer of [
    await probe.weir.tryAdmit(call),
    await other.weir.tryAdmit(call, { ticket: deferred.ticket }),
  ]) {
    assert.equal(answer.admitted || answer.cause, "held");
  }
  await assert.rejects(probe.weir.admit({ ...call, deadlineMs: 1000 }), { reason: "deadline" });
  assert.ok(await probe.weir.run({ ...call, tenant: "fresh" }, (grant) => grant.ungated));
});

test("the local mode keeps to its share of the slots", async (t) => {
  const [probe, name] = [
    touchy(t, { mode: "local", localShare: 0.5 }),
    await target([SLOT.replace("cap = 1", "cap = 4")]),
  ];
  const call = { target: name, cost: ONE };
  await probe.weir.run(call, () => undefined);
  await (
    probe.weir as unknown as { parts: { outages: { policies: { read(it: string): Promise<void> } } } }
  ).parts.outages.policies.read(name);
  probe.cut();
  const [first, second] = [await probe.weir.admit(call), await probe.weir.admit(call)];
  const third = await probe.weir.tryAdmit(call);
  assert.equal(third.admitted || third.cause, "local_share");
  first.settle();
  assert.ok(await probe.weir.run(call, (grant) => grant.ungated));
  second.settle();
  await assert.rejects(probe.weir.admit({ ...call, target: "never/read" }), { name: "UnavailableError" });
});

test("no period has more than the local share, and most of it is used", () => {
  const below = seeded(2);
  for (let round = 0; round < 20; round++) {
    const cap = 400 + below(4000);
    const share = new LocalShare({ policy: { limits: [{ dimension: "tokens", cap, per_us: 1e6 }] } }, 0.25);
    const sent: { at: number; tokens: number }[] = [];
    for (let at = 0; at < 10_000; at += below(20) + (below(400) ? 0 : 900)) {
      const tokens = 1 + below(cap / 16 - 1);
      if (typeof share.take(checked({ target: "t", cost: { tokens } }), 0, at) === "object") sent.push({ at, tokens });
    }
    const sums = sent.map(({ at }) =>
      sent.filter((it) => it.at >= at && it.at < at + 1000).reduce((sum, it) => sum + it.tokens, 0),
    );
    assert.ok(Math.max(...sums) <= cap / 4 && Math.max(...sums) > cap / 6, `cap ${cap}`);
  }
});

test("requests that a runtime has dropped block no later calls", async (t) => {
  const [probe, name] = [new Probe(t, { tryTimeoutMs: 2000 }), await target([limit(500, "1h")])];
  probe.fault = ({ path }, pass) => (path === "/v1/release" ? new Promise(() => undefined) : pass());
  const call = () => probe.weir.run({ target: name, cost: ONE }, () => undefined);
  await Promise.all(Array.from({ length: 20 }, call));
  probe.fault = undefined;
  assert.equal((await (await probe.weir.admit({ target: name, cost: ONE })).release()).status, "applied");
  assert.equal(await probe.weir.flush(10), false);
});

test("calls that still run leave room for the reports of those that have ended, and a lost one is counted", () => {
  const context = { stats: { reportsDropped: 0 }, warn: () => undefined };
  const reports = new Reports(context as never, {} as never, {} as never, () => true);
  const begin = () => reports.begin({ ...checked({ target: "t", cost: ONE }), id: "1" }, "attempt");
  for (let count = 0; count < UNGATED_MAX; count++) begin();
  for (let count = 0; count <= UNGATED_MAX / 2; count++) begin()({});
  reports.stop();
  assert.equal(context.stats.reportsDropped, 1);
});
