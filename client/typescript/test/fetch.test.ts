/** The gated `fetch`, under the SDKs of OpenAI and Anthropic. */

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import type { ServerResponse } from "node:http";
import { text } from "node:stream/consumers";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import Anthropic from "@anthropic-ai/sdk";
import OpenAI from "openai";
import { refusalOf, type FetchFields } from "weir-client";
import { Context } from "../dist/context.js";
import type { Seen } from "../dist/fetch/request.js";
import { Timeouts } from "../dist/fetch/wait.js";
import { settingsOf } from "../dist/options.js";
import { freePort, limit, ONE, Probe, serve, SLOT, target, until, used } from "./support/index.ts";

const MOCK = process.env.MOCK_PROVIDER ?? "";
const CHAT = { model: "gpt-5", messages: [{ role: "user" as const, content: "a secret prompt" }], max_tokens: 50 };
const TOKENS = 'dimension = "tokens", cap = 100000, per = "1h", burst = "1h", initial_use = "empty"';
const llm = (): Promise<string> => target([TOKENS, limit(1000, "1h")], 'provider = "any"');

function json(response: ServerResponse, status: number, body: object, headers = {}): void {
  response.writeHead(status, { "content-type": "application/json", ...headers }).end(JSON.stringify(body));
}

test("answers and streams of both SDKs are charged their usage", async (t) => {
  const [probe, name] = [new Probe(t), await llm()];
  const options = { apiKey: "none", fetch: probe.weir.fetch({ target: name }) };
  const [openai, anthropic] = [
    new OpenAI({ ...options, baseURL: `${MOCK}/v1` }),
    new Anthropic({ ...options, baseURL: MOCK }),
  ];
  let tokens = (await openai.chat.completions.create(CHAT)).usage?.total_tokens ?? NaN;
  const stream = await openai.chat.completions.create({
    ...CHAT,
    stream: true,
    stream_options: { include_usage: true },
  });
  for await (const chunk of stream) tokens += chunk.usage?.total_tokens ?? 0;
  const { usage } = await anthropic.messages.stream({ ...CHAT, model: "claude" }).finalMessage();
  await until(() => probe.weir.stats().released === 3, "the releases");
  assert.equal((await used(probe.weir, name))[0], tokens + usage.input_tokens + usage.output_tokens);
  assert.deepEqual(probe.bodies("admit")[0]?.labels, { provider: new URL(MOCK).host, model: "gpt-5" });
  assert.doesNotMatch(JSON.stringify(probe.sent), /secret/);
});

test("a 429 goes through the queue three more times, and the SDK adds no try", async (t) => {
  const [probe, name] = [new Probe(t), await target([limit(1000, "1h")])];
  const bodies: string[] = [];
  let throttles = 2;
  const baseURL = await serve(t, (request, response) => {
    void text(request).then((body) => {
      bodies.push(body);
      if (throttles-- > 0)
        json(response, 429, { error: { message: "slow down, sk-12345678" } }, { "retry-after-ms": "20" });
      else json(response, 200, { id: "served" });
    });
  });
  const openai = new OpenAI({ apiKey: "none", baseURL, fetch: probe.weir.fetch({ target: name, cost: ONE }) });
  assert.equal((await openai.chat.completions.create(CHAT)).id, "served");
  throttles = Infinity;
  await assert.rejects(
    openai.chat.completions.create(CHAT),
    (error) => error instanceof OpenAI.RateLimitError && !refusalOf(error) && error.message.includes("slow down"),
  );
  assert.deepEqual([bodies.length, new Set(bodies).size, probe.weir.stats().admitted], [7, 1, 7]);
  assert.doesNotMatch(JSON.stringify(probe.sent), /sk-1234/);
});

test("Weir's refusals are final errors of the SDK", async (t) => {
  const [probe, name] = [new Probe(t), await target([limit(1, "1h")])];
  const openai = (fields: FetchFields) =>
    new OpenAI({ apiKey: "none", baseURL: `${MOCK}/v1`, fetch: probe.weir.fetch({ target: name, ...fields }) });
  await assert.rejects(openai({}).chat.completions.create(CHAT), { status: 400, message: /Add provider = "any"/ });
  await openai({ cost: ONE }).chat.completions.create(CHAT);
  const error: unknown = await openai({ cost: ONE })
    .chat.completions.create(CHAT, { timeout: 30_000 })
    .catch((it: unknown) => it);
  assert.ok(error instanceof OpenAI.RateLimitError);
  assert.deepEqual(
    [error.code, refusalOf(error)?.name, probe.weir.stats().rejected],
    ["weir_deadline", "RejectedError", 1],
  );
});

test("chunks pass as they come, and a cancel or an abort frees the slot", async (t) => {
  const [probe, name] = [new Probe(t), await target([SLOT])];
  let closed = 0;
  const url = await serve(t, (_, response) => response.on("close", () => closed++).write("data: {}\n\n"));
  const [gated, controller] = [probe.weir.fetch({ target: name }), new AbortController()];
  const response = await gated(url, { method: "POST" });
  const reader = response.body?.getReader();
  assert.deepEqual(
    [Buffer.from((await reader?.read())?.value as Uint8Array).toString(), response.url],
    ["data: {}\n\n", `${url}/`],
  );
  await reader?.cancel();
  await gated(new Request(url, { method: "POST", signal: controller.signal }));
  controller.abort();
  await until(() => closed === 2, "the provider to see both ends");
  assert.deepEqual(
    (await probe.releases()).map((it) => (it.response as { partial: boolean }).partial),
    [true, true],
  );
  assert.deepEqual(await used(probe.weir, name), [0]);
});

test("a call that cannot connect is refunded, and one without a body is released", async (t) => {
  const [{ weir }, name] = [new Probe(t), await target([limit(9, "1h"), SLOT])];
  const gated = weir.fetch({ target: name });
  await assert.rejects(gated(`http://127.0.0.1:${await freePort()}`), TypeError);
  assert.equal((await gated(await serve(t, (_, response) => response.writeHead(204).end()))).status, 204);
  assert.deepEqual(await used(weir, name), [1, 0]);
});

test("a context wins over the options, and a Request is estimated", async (t) => {
  const [probe, name, storage] = [new Probe(t), await llm(), new AsyncLocalStorage<FetchFields>()];
  const gated = probe.weir.fetch({
    target: name,
    tenant: "outer",
    labels: { a: "1" },
    provider: "openai",
    context: () => storage.getStore(),
  });
  const init = { method: "POST", body: JSON.stringify(CHAT), headers: { "content-type": "application/json" } };
  const response = await storage.run({ tenant: "inner", labels: { b: "2" }, costMax: { tokens: 5 } }, () =>
    gated(new Request(`${MOCK}/v1/chat/completions`, init)),
  );
  assert.ok("usage" in ((await response.json()) as object));
  const { tenant, labels, cost_max } = probe.bodies("admit")[0] ?? {};
  assert.deepEqual([tenant, labels], ["inner", { provider: "openai", model: "gpt-5", a: "1", b: "2" }]);
  assert.deepEqual(cost_max, { tokens: 5, input_tokens: Math.ceil(init.body.length / 4), output_tokens: 50 });
});

test("an upload is not sent twice, and a large error arrives whole", async (t) => {
  const [{ weir }, name] = [new Probe(t), await target([limit(9, "1h")])];
  const url = await serve(t, (request, response) =>
    response.writeHead(429).end(request.url === "/large" ? "x".repeat(500_000) : ""),
  );
  const gated = weir.fetch({ target: name });
  const upload = await gated(url, { method: "POST", body: new Blob(["file"]).stream(), duplex: "half" });
  assert.deepEqual([upload.status, upload.headers.get("x-should-retry")], [429, null]);
  assert.equal((await (await gated(`${url}/large`)).text()).length, 500_000);
  assert.equal(weir.stats().admitted, 2);
});

test("a label that is undefined keeps what the request says, and an empty one counts as missing", async (t) => {
  const [probe, name] = [new Probe(t), await llm()];
  const gated = probe.weir.fetch({ target: name, provider: "openai", labels: { model: undefined, user: "" } });
  const response = await gated(`${MOCK}/v1/chat/completions`, { method: "POST", body: JSON.stringify(CHAT) });
  assert.ok("usage" in ((await response.json()) as object));
  assert.deepEqual(probe.bodies("admit")[0]?.labels, { provider: "openai", model: "gpt-5", user: "" });
});

test("a request without a deadline is sent again after a 429, however long it has taken", async (t) => {
  const [{ weir }, name] = [new Probe(t), await target([limit(9, "1h")])];
  const clock = performance.now.bind(performance);
  let tries = 0;
  const url = await serve(t, (_, response) => {
    if (++tries === 1) t.mock.method(performance, "now", () => clock() + 3_600_000);
    json(response, tries === 1 ? 429 : 200, {}, { "retry-after-ms": "20" });
  });
  const response = await weir.fetch({ target: name })(url);
  assert.deepEqual([response.status, await response.json(), tries], [200, {}, 2]);
});

test("an upload is one call, although the SDKs first fetch a data URL", async (t) => {
  const [{ weir }, name] = [new Probe(t), await target([limit(9, "1h"), SLOT])];
  const baseURL = await serve(t, (request, response) => void text(request).then(() => json(response, 200, {})));
  const options = () => ({ apiKey: "none", baseURL, fetch: weir.fetch({ target: name }) });
  const file = new File(["text"], "a.txt");
  await new OpenAI(options()).files.create({ file, purpose: "batch" });
  await new Anthropic(options()).beta.files.upload({ file });
  assert.equal(weir.stats().admitted, 2);
});

test("a request waits for half of the timeout that it tells, unless deadlineMs is given", async (t) => {
  const [probe, name] = [new Probe(t), await target([limit(9, "1h")])];
  const baseURL = await serve(t, (_, response) => json(response, 200, {}));
  const gated = (deadlineMs?: number) => probe.weir.fetch({ target: name, cost: ONE, deadlineMs });
  const minutes = async (request: Promise<unknown>): Promise<number> => {
    await request;
    return Math.round(Number(probe.bodies("admit").at(-1)?.deadline_ms) / 60_000);
  };
  const options = { apiKey: "none", baseURL };
  const openai = new OpenAI({ ...options, fetch: gated() });
  const head = (headers: Record<string, string>) => gated()(baseURL, { method: "HEAD", headers });
  assert.equal(await minutes(openai.chat.completions.create(CHAT, { timeout: 360_000 })), 3);
  assert.equal(await minutes(new Anthropic({ ...options, fetch: gated() }).messages.create(CHAT)), 5);
  assert.equal(await minutes(new Anthropic({ ...options, fetch: gated(480_000) }).messages.create(CHAT)), 8);
  assert.equal(await minutes(head({ "x-server-timeout": "240" })), 2);
  assert.equal(await minutes(head({ authorization: "AWS4-HMAC-SHA256 Credential=a" })), 4);
});

test("a timeout is inferred from aborts at the same age, and from nothing else", (t) => {
  let clock = 0;
  t.mock.method(performance, "now", () => clock);
  // Each request has its beginning and its end. A star says that it was aborted.
  for (const [requests, waitMs] of Object.entries({
    "0 6000 *": Infinity,
    "0 6000 *, 500 6500 *": 3000,
    "0 6000 *, 10 6000 *, 500 6000 *": Infinity,
    "0 6000, 500 6500": Infinity,
    "0 60000, 60000 66000 *, 60500 66500 *": Infinity,
    "0 6000 *, 500 6500 *, 0 9000": Infinity,
  })) {
    const timeouts = new Timeouts(new Context(settingsOf({ onWarning: () => undefined })), "t");
    const request = (aborted: boolean) => ({ headers: new Headers(), signal: { aborted } }) as Seen;
    for (const [began, ended, star] of requests.split(", ").map((it) => it.split(" "))) {
      clock = Number(ended);
      timeouts.ended(request(star === "*"), Number(began));
    }
    assert.equal(timeouts.waitMs(request(false), undefined), waitMs, requests);
  }
});

test("at twice the cap, the calls that the provider answers reach their callers", { concurrency: 2 }, async (t) => {
  const overload = async (Sdk: typeof OpenAI | typeof Anthropic, t: TestContext): Promise<void> => {
    const [probe, name] = [new Probe(t), await target(['dimension = "requests", cap = 20, per = "20s"'])];
    const counts = { answered: 0, received: 0 };
    const provider: typeof fetch = async (_, init) => {
      // OpenAI's SDK does not tell the timeout of its client, so the first calls that meet it are lost.
      const isCounted = Sdk === Anthropic || probe.warnings.join().includes("time out after");
      counts.answered += Number(isCounted);
      await sleep(1000, undefined, { signal: init?.signal ?? undefined });
      return Response.json({ isCounted });
    };
    const gated = probe.weir.fetch({ target: name, cost: ONE, fetch: provider });
    const sdk = new Sdk({ apiKey: "none", baseURL: MOCK, fetch: gated, timeout: 6000 });
    const call = async (_: unknown, number: number): Promise<void> => {
      await sleep(500 * number);
      const { isCounted } = await sdk.post<{ isCounted: boolean }>("/chat", { body: CHAT });
      counts.received += Number(isCounted);
    };
    await Promise.allSettled(Array.from({ length: 40 }, call));
    assert.ok(counts.answered >= 3 && counts.received >= 0.95 * counts.answered, JSON.stringify(counts));
  };
  await Promise.all([OpenAI, Anthropic].map((Sdk) => t.test(Sdk.name, (t) => overload(Sdk, t))));
});

test("a grant that is late at the write is replaced, and its request is sent once", async (t) => {
  const [probe, name] = [new Probe(t), await target([limit(1, "1h")])];
  const arrivals: string[] = [];
  let [asks, stalls] = [0, 0];
  const url = await serve(t, (request, response) => {
    void text(request).then((body) => {
      arrivals.push(`${body} after ${probe.bodies("admit").length > asks ? "a new" : "the first"} grant`);
      json(response, 200, {});
    });
  });
  const stalling: typeof fetch = async (input, init) => {
    if (stalls++ === 0) {
      asks = probe.bodies("admit").length;
      await sleep((probe.bodies("admit").at(-1)?.send_within_ms as number) + 1000);
    }
    return fetch(input, init);
  };
  const gated = probe.weir.fetch({ target: name, cost: ONE, fetch: stalling });
  assert.deepEqual(await (await gated(url, { method: "POST", body: "prompt" })).json(), {});
  assert.deepEqual([arrivals, await used(probe.weir, name)], [["prompt after a new grant"], [1]]);
  assert.ok((probe.bodies("admit").at(-1)?.send_within_ms as number) >= 2000);
});

test("a call whose every connection outlasts the reply window is sent in the end, with a warning", async (t) => {
  const [probe, name] = [new Probe(t), await target([limit(1, "1h")])];
  probe.fault = async ({ path }, pass) => {
    const response = await pass();
    if (path !== "/v1/admit" || !response.ok) return response;
    return Response.json({ ...((await response.json()) as object), send_within_ms: 300 });
  };
  let arrivals = 0;
  const url = await serve(t, (_, response) => json(response, 200, { arrivals: ++arrivals }));
  const slow: typeof fetch = (input, init) => sleep(350).then(() => fetch(input, init));
  const response = await probe.weir.fetch({ target: name, cost: ONE, fetch: slow })(url);
  assert.deepEqual([await response.json(), await used(probe.weir, name)], [{ arrivals: 1 }, [1]]);
  assert.match(probe.warnings.join(), /outlasts every reply window/);
});
