/** What a caller is told of its credit. The answers are planted here, and the conformance suite has those of real nodes. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import Anthropic from "@anthropic-ai/sdk";
import OpenAI from "openai";
import { DeniedError, refusalOf, RejectedError, UnavailableError, type WeirError } from "weir-client";
import { checked } from "../dist/call/index.js";
import type { Parts } from "../dist/call/parts.js";
import { LocalShare } from "../dist/outage/local-share.js";
import { ONE, target, touchy, type Probe } from "./support/index.ts";

const CALL = { target: "llm", cost: ONE };
const CHAT = { model: "m", messages: [], max_tokens: 5 };
const URL = "http://127.0.0.1:1/v1";
const LIMIT = "crédit 100%";
const OWN = { each: "tenant", dimension: "requests", room_in_ms: 3_600_000, credit: true };
const WAITS = { status: 429, detail: "no credit", limit: LIMIT, earliest_in_ms: 3_600_000, spent: true };
const SPENT = { ...WAITS, reason: "QUEUE_FULL", cause: "queue_max", own_limit: OWN, refuse_with: 402 };
const GRANT = { grant: "g", send_within_ms: 60_000, charged: ONE };

function plant(probe: Probe, answer: Record<string, unknown>): void {
  const status = typeof answer.status === "number" ? answer.status : 200;
  probe.fault = ({ path }) =>
    Promise.resolve(
      /admit|quota/.test(path) ? Response.json(answer, { status }) : Response.json({ status: "applied" }),
    );
}

const shown = (error: WeirError | undefined): unknown[] => [error?.name, error?.limit, error?.refuseWith];
const caught = (error: unknown): unknown => error;

test("a grant and a quota tell what is left", async (t) => {
  const probe = touchy(t);
  const left = { limit: "plan", dimension: "micro_usd", cap: 200, remaining: 41 };
  plant(probe, { ...GRANT, remaining: [{ ...left, resets_in_ms: 1500 }] });
  assert.deepEqual(await probe.weir.run(CALL, (grant) => grant.remaining), [{ ...left, resetsInMs: 1500 }]);
  plant(probe, GRANT);
  assert.deepEqual(await probe.weir.run(CALL, (grant) => grant.remaining), []);
  plant(probe, { policy_version: 1, limits: [{ added: -5, credit: true }, { restored: true }] });
  const limits = (await probe.weir.quota("llm")).limits.map((it) => [it.added, it.credit, it.restored]);
  assert.deepEqual(limits, [
    [-5, true, false],
    [0, false, true],
  ]);
});

test("both SDKs show a 402 after one ask, and only a limit that asks for it gives one", async (t) => {
  const probe = touchy(t);
  const options = { apiKey: "none", baseURL: URL, fetch: probe.weir.fetch(CALL) };
  plant(probe, SPENT);
  for (const error of [
    await new OpenAI(options).chat.completions.create(CHAT).catch(caught),
    await new Anthropic(options).messages.create(CHAT).catch(caught),
  ]) {
    assert.match(String(error), /402 .*Weir did not admit the call to llm: no credit/);
    assert.deepEqual([...shown(refusalOf(error)), refusalOf(error)?.credit], ["RejectedError", LIMIT, 402, true]);
  }
  assert.equal(probe.bodies("admit").length, 2);
  plant(probe, { ...SPENT, refuse_with: undefined });
  const { status, headers } = await options.fetch(URL);
  assert.deepEqual([status, headers.get("retry-after")], [429, "3600"]);
});

test("a refusal is found in whatever a framework keeps of it", async (t) => {
  const probe = touchy(t);
  plant(probe, SPENT);
  const response = await probe.weir.fetch(CALL)(URL);
  const responseBody = await response.text();
  const { error } = JSON.parse(responseBody) as { error: object };
  const ofProxy = { "X-Weir-Reason": "queue_full", "x-weir-limit": response.headers.get("x-weir-limit") ?? "" };
  const circle = new Error("circle");
  circle.cause = { cause: circle, response };
  for (const kept of [
    circle,
    new Response(null, { status: 402, headers: ofProxy }),
    { statusCode: 402, responseHeaders: ofProxy },
    { responseBody },
    { error },
  ]) {
    const wrapped = new Error("agent", { cause: new AggregateError([new Error("other"), { lastError: kept }]) });
    for (const it of [kept, wrapped]) assert.deepEqual(shown(refusalOf(it)), ["RejectedError", LIMIT, 402]);
  }
  assert.match(refusalOf({ responseBody })?.message ?? "", /no credit$/);
  assert.ok(refusalOf({ code: "weir_unavailable" }) instanceof UnavailableError);
  assert.ok(refusalOf({ code: "weir_forbidden", type: "permission_error" }) instanceof DeniedError);
  const ofProvider = { statusCode: 402, responseBody: '{"error": {"code": "insufficient_quota"}}' };
  for (const it of [undefined, "weir_deadline", ofProvider, { errors: [response, ofProvider], lastError: ofProvider }])
    assert.equal(refusalOf(it), undefined);
});

test("an outage repeats a 402, unless a call has been admitted since", async (t) => {
  const probe = touchy(t);
  plant(probe, SPENT);
  for (const tenant of ["paid", "unpaid"])
    await assert.rejects(probe.weir.admit({ ...CALL, tenant, id: "job" }), RejectedError);
  plant(probe, { ...WAITS, reason: "DEFERRED", own_limit: { ...OWN, refuse_with: 402 } });
  assert.equal((await probe.weir.tryAdmit({ ...CALL, tenant: "waiting" })).admitted, false);
  plant(probe, GRANT);
  await probe.weir.run({ ...CALL, tenant: "paid" }, () => undefined);
  probe.cut();
  assert.ok(await probe.weir.run({ ...CALL, tenant: "paid", id: "job" }, (grant) => grant.ungated));
  for (const tenant of ["unpaid", "waiting"]) {
    const response = await probe.weir.fetch({ ...CALL, tenant, deadlineMs: 60_000 })(URL);
    assert.deepEqual([response.status, response.headers.get("retry-after")], [402, null]);
    assert.deepEqual([...shown(refusalOf(response)), refusalOf(response)?.credit], ["RejectedError", LIMIT, 402, true]);
  }
});

test("a grant that waited for its start does not end a refusal from that time", async (t) => {
  const probe = touchy(t);
  probe.fault = async () => {
    const askedAt = performance.now();
    plant(probe, SPENT);
    await assert.rejects(probe.weir.admit(CALL), RejectedError);
    await sleep(100);
    return Response.json({ ...GRANT, waited_ms: performance.now() - askedAt });
  };
  assert.equal(await probe.weir.run(CALL, (grant) => grant.ungated), false);
  probe.cut();
  await assert.rejects(probe.weir.admit(CALL), { refuseWith: 402 });
});

test("credit that is only reserved needs no top-up", async (t) => {
  const probe = touchy(t);
  plant(probe, { ...SPENT, spent: false, refuse_with: undefined });
  await assert.rejects(probe.weir.tryAdmit(CALL), { spent: false, credit: false });
});

test("an outage names a suspension before spent credit", async (t) => {
  const probe = touchy(t);
  plant(probe, SPENT);
  await assert.rejects(probe.weir.admit(CALL), { refuseWith: 402 });
  const closed = { reason: "NEVER_FITS", limit: "plan", earliest_in_ms: 60_000, own_limit: { each: "tenant" } };
  plant(probe, { ...WAITS, ...closed, status: 422 });
  await assert.rejects(probe.weir.admit(CALL), { limit: "plan" });
  probe.cut();
  await assert.rejects(probe.weir.admit(CALL), { reason: "never_fits", limit: "plan", refuseWith: undefined });
});

test("a spent limit counts before what a routed call avoids or lists", async (t) => {
  const policy = 'provider = "any"\nupstream = [{ name = "first" }, { name = "second" }]';
  const [probe, call] = [touchy(t), { target: await target([], policy), cost: ONE, upstreams: ["first"] }];
  await (probe.weir as unknown as { parts: Parts }).parts.outages.policies.read(call.target);
  for (const [tenant, only] of Object.entries({ acme: "provider", globex: "" })) {
    plant(probe, { ...SPENT, limit: tenant, own_limit: { ...OWN, only } });
    await assert.rejects(probe.weir.admit({ ...call, tenant }), { limit: tenant });
  }
  probe.cut();
  const avoiding = { ...call, tenant: "acme", upstreams: ["first", "second"], avoid: ["second"] };
  assert.equal(await probe.weir.run(avoiding, (grant) => grant.upstream), "second");
  await assert.rejects(probe.weir.admit({ ...call, tenant: "globex", upstreams: ["unknown"] }), { limit: "globex" });
});

test("a local share ignores credit, and spreads a cap over its unit of the calendar", () => {
  const waitMs = (calendar: string, cap: number): unknown => {
    const limit = { dimension: "requests", cap, calendar: `CALENDAR_UNIT_${calendar}` };
    return new LocalShare({ policy: { scoped_limits: [limit] } }, 1).take(checked(CALL), 0, 0);
  };
  assert.equal(typeof waitMs("NEVER", 0), "object");
  // Three quarters of the cap accrue in a period.
  const hours = ["DAY", "WEEK", "MONTH", "QUARTER", "YEAR"].map((it) =>
    Math.round((Number(waitMs(it, 4)) * 3) / 3.6e6),
  );
  assert.deepEqual(hours, [25, 169, 744, 2208, 8784]);
});
