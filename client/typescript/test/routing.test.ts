/** Calls whose upstream the cluster chooses, or the client in an outage. The conformance suite has the common cases. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import Anthropic from "@anthropic-ai/sdk";
import OpenAI, { APIConnectionError, APIError } from "openai";
import type { Call, Grant, Weir } from "weir-client";
import { blamesUpstream, endingOfError } from "../dist/call/failure.js";
import { checked } from "../dist/call/index.js";
import { endingOf } from "../dist/call/release.js";
import { hashOf } from "../dist/call/routing.js";
import { currentGrant, Engine } from "../dist/engine/index.js";
import { candidatesOf, drawn, ordered } from "../dist/outage/draw.js";
import { LocalShare } from "../dist/outage/local-share.js";
import { chargeOf, type Target } from "../dist/outage/target.js";
import { freePort, ledger, ONE, Probe, serve, target, touchy, until, waiting } from "./support/index.ts";

const upstreams = ["first", "second"];
const RATE = 'limit = [{ dimension = "requests", per = "1s", start_cap = 1000 }]';
const POLICY = `provider = "any"
upstream = [{ name = "first", ${RATE} }, { name = "second", spill_after = "1h", ${RATE} }]`;

const named = (fields: Partial<Call>) => ({ ...checked({ target: "t", cost: ONE, ...fields }), id: "1" });
const namesOf = (calls: readonly { labels?: Call["labels"] }[]): string =>
  calls.map((it) => it.labels?.provider).join("");
const readPolicy = (weir: Weir, name: string): Promise<void> =>
  (
    weir as unknown as { parts: { outages: { policies: { read(it: string): Promise<void> } } } }
  ).parts.outages.policies.read(name);

test("wrong fields of routing name the field, and any text is an affinity", () => {
  const many = (count: number): string[] => Array.from({ length: count }, (_, at) => `n${at}`);
  const cases: [object, string][] = [
    [{ upstreams: [] }, "upstreams"],
    [{ upstreams: "first" }, "upstreams"],
    [{ upstreams: many(17) }, "upstreams"],
    [{ upstreams, avoid: ["a", undefined] }, "avoid[1]"],
    [{ upstreams, affinity: 7 }, "affinity"],
    [{ avoid: ["a"] }, "avoid"],
    [{ affinity: "chat" }, "affinity"],
    [{ upstreams, labels: { provider: "first" } }, "labels"],
    [{ upstreams, labels: Object.fromEntries(many(8).map((it) => [it, "x"])) }, "labels"],
  ];
  for (const [fields, field] of cases) assert.throws(() => named(fields), { name: "InvalidError", field });
  assert.equal(named({ avoid: [], affinity: "" }).upstreams, undefined);
  assert.deepEqual(named({ upstreams, avoid: new Array<string>(20).fill("first") }).avoid, ["first"]);
  assert.equal(named({ upstreams, affinity: "😀😀".slice(0, 3) }).affinity, "😀\ufffd");
  assert.match(named({ upstreams, affinity: "prompt ".repeat(50_000) }).affinity ?? "", /^[\da-f]{1,16}$/);
  // The published test vectors of FNV-1a.
  assert.deepEqual(["", "a", "foobar"].map(hashOf), [0xcbf29ce484222325n, 0xaf63dc4c8601ec8cn, 0x85944171f73967e8n]);
});

test("an outage has the candidates that the cluster would have", () => {
  const policy: Target["policy"] = {
    priorities: [{ name: "high" }, { name: "low" }],
    upstreams: [
      { name: "a", models: ["gpt", "mini-*"] },
      { name: "b", spill_after_us: 5, only: { priority: { names: ["high"] } } },
      { name: "c", spill_after_us: 9 },
      { name: "d" },
    ],
  };
  const cases: [Partial<Call>, string[]][] = [
    [{ priority: "high" }, ["ad", "b", "c"]],
    [{ labels: { model: "gpt-2025-08-07" } }, ["ad", "c"]],
    [{ labels: { model: "mini-2" }, avoid: ["d"] }, ["a", "c"]],
    [{ labels: { model: "gpt-4" }, avoid: ["d"] }, ["c"]],
    [{ avoid: ["a", "c", "d"] }, ["ad", "c"]],
    [{ upstreams: ["b", "unknown"] }, []],
  ];
  for (const [fields, groups] of cases) {
    const call = named({ upstreams: ["d", "c", "b", "a"], ...fields });
    assert.deepEqual(candidatesOf(call, { policy }).map(namesOf), groups, JSON.stringify(fields));
  }
  assert.deepEqual(candidatesOf(named({ upstreams: ["x", "y", "z"], avoid: ["y"] }), undefined).map(namesOf), ["xz"]);
});

test("the draw follows the node's weights, and homes follow its caps or the slots", () => {
  const policy = { provider: "any", upstreams: [{ name: "a" }, { name: "b" }] };
  const rows = (cap: number | null, model = "other") => [
    { upstream: "a", model: "*", weight: 3, weight_without_tokens: 0, tokens_cap: cap },
    { upstream: "b", model: "*", weight: 1, weight_without_tokens: 1, tokens_cap: cap },
    { upstream: "b", model, weight: 27 },
  ];
  const slots = Object.entries({ a: 1, b: 4 }).map(([name, count]) => ({ name, slots: count }));
  const cases: [Target | undefined, number, number?][] = [
    [undefined, 500],
    [{ policy }, 500],
    [{ policy, weights: rows(null) }, 750, 500],
    [{ policy, weights: rows(500), upstreams: slots }, 750, 500],
    [{ policy, weights: rows(null), upstreams: slots }, 750, 200],
    [{ policy, weights: rows(null, "") }, 100, 500],
  ];
  const [withoutTokens = []] = candidatesOf(named({ upstreams: ["a", "b"] }), { policy });
  assert.equal(namesOf(drawn(withoutTokens, { policy, weights: rows(null) }, 0)), "ba");
  const [ofFamily = []] = candidatesOf(
    named({ upstreams: ["a", "b"], cost: { tokens: 1 }, labels: { model: "gpt-5" } }),
    { policy },
  );
  assert.equal(namesOf(drawn(ofFamily, { policy, weights: rows(null, "gpt-*") }, 0.5)), "ba");
  const call = named({ upstreams: ["a", "b"], cost: { tokens: 1 } });
  for (const [known, expected, expectedHomes = expected] of cases) {
    const [group = []] = candidatesOf(call, known);
    const orders = Array.from({ length: 1000 }, (_, at) => namesOf(drawn(group, known, (at + 0.5) / 1000)));
    assert.equal(orders.filter((it) => it === "ab").length, expected);
    const homes = orders.map((_, at) => namesOf(ordered({ ...call, affinity: `chat ${at}` }, group, known)));
    assert.ok(Math.abs(homes.filter((it) => it === "ab").length - expectedHomes) < 50);
  }
});

test("a conversation has the cluster's home, also while another upstream is avoided", () => {
  const lines = readFileSync(new URL("../../conformance/homes.txt", import.meta.url), "utf8");
  for (const line of lines.trim().split("\n")) {
    const [affinity = "", listed = "", home] = line.split("|");
    const all = listed.split(" ").map((it) => {
      const [name = "", cap, slots] = it.split(":");
      const row = { upstream: name, model: "*", tokens_cap: cap === "-" ? null : Number(cap) };
      return { name, ...row, slots: slots === "-" ? null : Number(slots) };
    });
    const [known, names] = [{ policy: { upstreams: all }, upstreams: all, weights: all }, all.map((it) => it.name)];
    for (const avoid of [[], ...names.filter((it) => it !== home).map((it) => [it])]) {
      const call = named({ upstreams: names, avoid, affinity });
      const [group = []] = candidatesOf(call, known);
      assert.equal(namesOf(ordered(call, group, known).slice(0, 1)), home, line);
    }
  }
});

test("the local mode has a share of each upstream, at that upstream's prices", () => {
  const prices = (pico: number) => ({ model: { values: { "gpt*": { pico_usd: { requests: pico } } } } });
  const rate = (cap: number) => [{ dimension: "requests", start_cap: cap, per_us: 1e6 }];
  const policy = {
    ...{ provider: "any", prices: prices(5e6), provider_limits: rate(32) },
    upstreams: [{ name: "a", prices: prices(2e6), provider_limits: rate(160) }, { name: "b" }, { name: "c" }],
  };
  const share = new LocalShare({ policy }, 0.25);
  const found = ["a", "b", "c"].map((provider) => {
    const call = named({ labels: { provider, model: "gpt-5" } });
    const taken = Array.from({ length: 20 }, () => share.take(call, 0, 60_000));
    return [taken.filter((it) => typeof it === "object").length, chargeOf(call, policy).micro_usd];
  });
  // A full bucket has a sixteenth of the cap.
  assert.deepEqual(found.flat(), [10, 2, 2, 5, 2, 5]);
});

test("an alias of the target leads to an upstream's own price", () => {
  const at = (micro: number) => ({ pico_usd: { requests: micro * 1e6 } });
  const policy: Parameters<typeof chargeOf>[1] = {
    ...{ price_aliases: { fast: "m" }, prices: { model: { values: { m: at(5) } } } },
    upstreams: [
      { name: "a", prices: { model: { values: { m: at(2), "*": at(9) } } } },
      { name: "b", prices: { model: { values: { m: at(2), fast: at(3) } } } },
      { name: "c" },
    ],
  };
  const priceAt = (provider: string) => chargeOf(named({ labels: { provider, model: "fast" } }), policy).micro_usd;
  assert.deepEqual(["a", "b", "c"].map(priceAt), [2, 3, 5]);
});

test("a cluster that refuses or ignores the upstreams lets no call through", async (t) => {
  const call = { target: "t", cost: ONE, upstreams };
  for (const answer of [
    { status: 400, reason: "MALFORMED", detail: "upstreams is no field of this message; use one of target" },
    { status: 501, reason: "RULES_TOO_OLD", detail: "needs feature level 5" },
    { status: 200, grant: "unrouted", send_within_ms: 10_000 },
  ]) {
    const probe = touchy(t);
    probe.fault = ({ path }) =>
      Promise.resolve(path === "/v1/admit" ? Response.json(answer, answer) : Response.json({ status: "applied" }));
    await assert.rejects(probe.weir.admit(call), { name: "InvalidError", field: "upstreams", message: /level 5/ });
    assert.deepEqual(await probe.releases(), answer.grant ? [{ grant: "unrouted", outcome: "not_sent" }] : []);
  }
});

test("a release tells the circuit breaker what has failed", async (t) => {
  const [probe, name] = [new Probe(t), await target([], POLICY)];
  const thrower = (fields: object) => () => Promise.reject(Object.assign(new Error("planted"), fields));
  const cause = Object.assign(new Error("planted"), { code: "ECONNREFUSED" });
  const ofSdk = new APIConnectionError({ cause });
  const cases: [(grant: Grant) => unknown, unknown[]][] = [
    [(grant) => grant.connectionFailed(), ["not_sent", true, undefined]],
    [(grant) => grant.release({ connectionFailed: true }), ["not_sent", true, undefined]],
    [(grant) => grant.release({ status: 502 }), [undefined, undefined, 502]],
    [(grant) => grant.release({ unanswered: true }), [undefined, undefined, 0]],
    [() => Promise.reject(new APIError(500, {}, "", new Headers())), [undefined, undefined, 500]],
    [thrower({ status: 500, headers: new Headers() }), ["failed", undefined, undefined]],
    [() => Promise.reject(ofSdk), ["not_sent", true, undefined]],
    [thrower({ cause: ofSdk }), ["not_sent", true, undefined]],
    [thrower({ url: "http://replica:8000/v1/chat/completions", cause }), ["not_sent", true, undefined]],
    [thrower({ url: "https://own.example/survey/responses", cause }), [undefined, undefined, 0]],
    [thrower({ config: { url: "https://api.github.com/graphql" }, cause }), [undefined, undefined, 0]],
    [thrower({ cause }), [undefined, undefined, 0]],
    [(grant) => grant.release({ actual: ONE }).then(() => Promise.reject(ofSdk)), [undefined, undefined, undefined]],
    [thrower({ cause: { code: "ECONNRESET" } }), [undefined, undefined, 0]],
    [thrower({ code: "ECONNREFUSED", syscall: "connect" }), [undefined, undefined, 0]],
    [thrower({ name: "TimeoutError" }), [undefined, undefined, 0]],
    [thrower({ name: "AbortError" }), ["failed", undefined, undefined]],
    [thrower({ status: 500 }), ["failed", undefined, undefined]],
  ];
  for (const [send, expected] of cases) {
    await probe.weir.run({ target: name, cost: ONE, upstreams }, send).catch(() => undefined);
    const body = (await probe.releases()).at(-1) ?? {};
    const response = body.response as { status: number } | undefined;
    assert.deepEqual([body.outcome, body.connection_failed, response?.status], expected);
  }
  await using grant = await probe.weir.admit({ target: name, cost: ONE, upstreams });
  for (const wrong of [{ connectionFailed: true, outcome: "ok" }, { status: 200 }, { status: 500, unanswered: true }]) {
    assert.throws(() => grant.release(wrong as never), { name: "InvalidError" });
  }
  assert.deepEqual(probe.warnings, []);
});

test("an outage avoids an upstream whose limit is spent, and a handle keeps the drawn one", async (t) => {
  const cap = 'name = "own", only = { provider = "first" }, enforced_by = "us", dimension = "requests", cap = 1';
  const [probe, other, name] = [
    touchy(t),
    new Probe(t),
    await target([`${cap}, kind = "fixed", per = "month"`], POLICY),
  ];
  const call = { target: name, cost: ONE, upstreams };
  assert.equal(await probe.weir.run(call, (grant) => grant.upstream), "first");
  await probe.weir.flush();
  await readPolicy(probe.weir, name);
  await assert.rejects(probe.weir.admit({ ...call, upstreams: ["first"], deadlineMs: 5000 }), { limit: "own" });
  probe.cut();
  await using grant = await probe.weir.admit(call);
  assert.deepEqual([grant.ungated, grant.upstream], [true, "second"]);
  const pinned = await probe.weir.tryAdmit({ ...call, upstreams: ["first"] });
  assert.equal(pinned.admitted || pinned.cause, "held");
  await assert.rejects(probe.weir.admit({ ...call, upstreams: ["unknown"] }), { name: "UnavailableError" });
  await other.weir.release(grant.handle, { actual: ONE });
  assert.ok(await other.weir.flush(30_000));
  const [reported] = other.bodies("report").flatMap((it) => it.calls as Call[]);
  assert.deepEqual([reported?.labels, reported?.upstreams], [{ provider: "second" }, undefined]);
});

test("a task keeps its place while it sleeps, learns its upstream, and leaves one that has throttled it", async (t) => {
  const slot = 'name = "slot", dimension = "requests", cap = 1, kind = "slots", ttl = "10s"';
  const [probe, name] = [new Probe(t), await target([slot], POLICY)];
  const [gate, engine, tried] = [
    { target: name, cost: ONE, upstreams },
    new Engine(probe.weir, {}, []),
    new Array<unknown>(),
  ];
  const work = (): Promise<void> => {
    const throttled = Object.assign(new Error(), { status: 429, headers: { "retry-after": "30" } });
    return tried.push(currentGrant().upstream) === 1 ? Promise.reject(throttled) : Promise.resolve();
  };
  let runs = 0;
  const run = (given = gate) =>
    engine.run({ key: "job", signal: undefined, waitMs: 0, isFirstRun: ++runs === 1 }, given, work);
  const blocker = await probe.weir.admit(gate);
  assert.ok("sleep" in (await run()) && "sleep" in (await run({ ...gate, upstreams: ["first"] })));
  assert.equal(new Set(probe.bodies("admit").map((it) => it.id)).size, 2);
  assert.equal(await waiting(name), 1);
  await blocker.release();
  await until(async () => {
    const fate = await run();
    if (tried.length === 1) assert.ok("sleep" in fate && fate.sleep.ms < 30_000);
    return "value" in fate;
  }, "the task");
  assert.deepEqual(tried, ["first", "second"]);
});

test("a call fails over after a refusal, never after a timeout, and is sent three times at most", async (t) => {
  const [probe, name] = [new Probe(t), await target([], POLICY)];
  const call = { target: name, cost: ONE, upstreams: [...upstreams, "gone"] };
  for (const result of [{}, { unanswered: true }, { status: 400 }, { status: 504 }]) {
    const grant = await probe.weir.admit(call);
    await grant.release(result);
    assert.equal(grant.failover(call), undefined);
  }
  const went: unknown[] = [];
  for (let next: Call | undefined = call; next;) {
    const grant: Grant = await probe.weir.admit(next);
    await grant.release(went.push(grant.upstream) === 1 ? { status: 502 } : { connectionFailed: true });
    next = grant.failover(next);
  }
  assert.deepEqual([went.slice(0, 2), went.length], [upstreams, 3]);
  const timed = { ...call, deadlineMs: 600_000 };
  const grant = await probe.weir.admit(timed);
  await grant.release({ status: 502 });
  const leftMs = grant.failover(timed)?.deadlineMs ?? 0;
  assert.ok(leftMs > 500_000 && leftMs < 600_000, String(leftMs));
});

test("an upstream is blamed for its own errors, whether they are thrown or reported", () => {
  const lines = readFileSync(new URL("../../conformance/failover.txt", import.meta.url), "utf8");
  const headers = new Headers();
  for (const line of lines.trim().split("\n")) {
    const [status, errorBody] = [Number(line.split(" ")[1]), line.slice(line.indexOf("{"))];
    // After a proxy's timeout, a call does not fail over, but an engine's next run avoids the upstream.
    const isBlamed = line.startsWith("yes") || status > 500;
    const thrown = endingOfError(new APIError(status, JSON.parse(errorBody) as object, "", headers), true);
    assert.equal(thrown.response?.status, status, line);
    assert.deepEqual([thrown, endingOf({ status, errorBody })].map(blamesUpstream), [isBlamed, isBlamed], line);
  }
  const blames = (type: string): boolean =>
    blamesUpstream(endingOfError(new APIError(undefined, { type }, "", headers), true));
  assert.deepEqual(["overloaded_error", "api_error", "invalid_request_error"].map(blames), [true, true, false]);
});

test("the error of an HTTP library counts only if it names a provider", () => {
  const [baseURL, url] = ["http://replica:8000/v1/", "/chat/completions"];
  const [code, answer] = ["ECONNREFUSED", { headers: {}, data: { error: { message: "Invalid model" } } }];
  // The outcome, the status, and whether the upstream is blamed.
  const cases: [object, unknown[]][] = [
    [{ code, config: { baseURL, url } }, ["not_sent", undefined, true]],
    [{ code, options: { url: new URL("http://replica/v1/images/generations") } }, ["not_sent", undefined, true]],
    [{ cause: { code: "ENOTFOUND", hostname: "api.openai.com" } }, ["not_sent", undefined, true]],
    [{ code: "DEPTH_ZERO_SELF_SIGNED_CERT", config: { baseURL, url } }, ["not_sent", undefined, true]],
    [{ code: "EMFILE", config: { baseURL, url } }, ["not_sent", undefined, false]],
    [{ code: "ECONNRESET", config: { baseURL, url } }, [undefined, 0, true]],
    [{ code, config: { baseURL, url: "https://own.example/hook" } }, [undefined, 0, true]],
    [{ config: { baseURL, url }, response: { status: 400, ...answer } }, [undefined, 400, true]],
    [{ config: { baseURL, url }, response: { status: 400, headers: {} } }, [undefined, 400, false]],
    [{ config: { url: "https://own.example/hook" }, response: { status: 503 } }, ["failed", undefined, false]],
    // A payment has failed after the call was served.
    [{ statusCode: 402, headers: {}, requestId: "1" }, ["failed", undefined, false]],
  ];
  for (const [error, expected] of cases) {
    const ending = endingOfError(Object.assign(new Error("planted"), error), true);
    assert.deepEqual(
      [ending.outcome, ending.response?.status, blamesUpstream(ending)],
      expected,
      JSON.stringify(error),
    );
  }
});

test("the fetch for a grant bills and fails over by what it has seen", async (t) => {
  type Send = (baseURL: string, through: typeof fetch) => Promise<unknown>;
  const [options, chat] = [
    { apiKey: "none", maxRetries: 0 },
    { model: "m", max_tokens: 9, messages: [], stream: true as const },
  ];
  const drained = async (events: AsyncIterable<unknown>): Promise<void> => {
    for await (const event of events) assert.ok(event);
  };
  const openai: Send = async (baseURL, fetch) =>
    drained(await new OpenAI({ ...options, baseURL, fetch }).chat.completions.create(chat));
  const anthropic: Send = async (baseURL, fetch) =>
    drained(await new Anthropic({ ...options, baseURL, fetch }).messages.create(chat));
  const plain: Send = async (url, through) => {
    throw new Error(await (await through(url, { method: "POST", body: "{}" })).text());
  };
  const text = 'data: {"choices":[{"delta":{"content":"12345678"}}]}\n\n';
  const event = (type: string): string => `event: error\ndata: {"type":"error","error":{"type":"${type}"}}\n\n`;
  // The status -1 refuses the connection, and 0 hangs up. The last two say if the call is billed, and if it goes on.
  const cases: [Send, number, string, boolean, boolean][] = [
    [openai, 200, event("server_error"), false, true],
    [anthropic, 200, event("overloaded_error"), false, true],
    [openai, 200, event("invalid_request_error"), false, false],
    [openai, 200, text + event("server_error"), true, false],
    [plain, 200, '{"error":{"code":502,"message":"No."}}', false, true],
    [plain, 503, "{}", false, true],
    [plain, 400, "{}", false, false],
    [plain, -1, "", false, true],
    [plain, 0, "", true, false],
  ];
  const { weir } = new Probe(t);
  const priced = `${POLICY}\nprices.model."*" = { input_tokens = "1", output_tokens = "10" }`;
  for (const [send, status, body, isBilled, goesOn] of cases) {
    const served = await serve(t, (request, response) =>
      status > 0
        ? response.writeHead(status, { "content-type": "text/event-stream" }).end(body)
        : request.socket.destroy(),
    );
    const url = status < 0 ? `http://127.0.0.1:${await freePort()}` : served;
    const name = await target(
      ['name = "budget", each = "tenant", kind = "fixed", per = "month", cap = "$100"'],
      priced,
    );
    const call = { target: name, labels: { model: "m" }, cost: { input_tokens: 8, output_tokens: 1 }, upstreams };
    const grants: Grant[] = [];
    await assert.rejects(
      weir.run(call, (grant) => {
        grants.push(grant);
        return send(url, weir.fetchFor(grant));
      }),
    );
    const [grant] = grants;
    assert.ok(grant && (await weir.flush(30_000)));
    const found = [Object.keys(await ledger(name)).length > 0, grant.failover(call) !== undefined];
    assert.deepEqual(found, [isBilled, goesOn], `${status} ${body}`);
    await assert.rejects(weir.fetchFor(grant)(url), { name: "InvalidError", field: "grant" });
  }
  assert.throws(() => weir.fetchFor({} as never), { name: "InvalidError", field: "grant" });
});

test("a dated name gets its model's price only if the cluster has patterns", () => {
  const values = { gpt: { pico_usd: { requests: 1e6 } }, "*": { pico_usd: { requests: 3e6 } } };
  const call = named({ labels: { model: "gpt-2025-08-07" } });
  const priceOf = (lacksPatterns: boolean) =>
    chargeOf(call, { prices: { model: { values } }, lacksPatterns }).micro_usd;
  assert.deepEqual([priceOf(false), priceOf(true)], [1, 3]);
});
