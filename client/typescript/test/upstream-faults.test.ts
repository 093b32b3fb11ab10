/** Which ends of a routed call count against its upstream. */

import assert from "node:assert/strict";
import { test } from "node:test";
import OpenAI from "openai";
import type { Grant } from "weir-client";
import { currentGrant, Engine } from "../dist/engine/index.js";
import { ONE, Probe, serve, target } from "./support/index.ts";

const upstreams = ["first", "second"];
const RATE = 'limit = [{ dimension = "requests", per = "1s", start_cap = 1000 }]';
const POLICY = `provider = "any"
upstream = [{ name = "first", ${RATE} }, { name = "second", spill_after = "1h", ${RATE} }]`;

test("a stream that its upstream breaks off has failed, and is billed like one that its reader closes", async (t) => {
  const { weir } = new Probe(t);
  const found: unknown[][] = [];
  for (const isBroken of [true, false]) {
    let breakOff = (): unknown => undefined;
    const url = await serve(t, (request, response) => {
      response.writeHead(200).write('data: {"choices":[{"delta":{"content":"12345678"}}]}\n\n');
      breakOff = () => request.socket.destroy();
    });
    const name = await target([], `${POLICY}\nprices.model."*" = { input_tokens = "1", output_tokens = "10" }`);
    const call = { target: name, labels: { model: "m" }, cost: { input_tokens: 8, output_tokens: 1 }, upstreams };
    const grant = await weir.admit(call);
    const reader = (await weir.fetchFor(grant)(url, { method: "POST", body: "{}" })).body?.getReader();
    assert.ok(reader && (await reader.read()).value);
    if (isBroken) breakOff();
    await (isBroken ? assert.rejects(reader.read()) : reader.cancel());
    const { verdict, priceUsd } = await grant.release();
    found.push([verdict, priceUsd, grant.failover(call)]);
  }
  const price = found[1]?.[1];
  assert.ok(Number(price) > 0);
  assert.deepEqual(found, [
    ["failed", price, undefined],
    ["ok", price, undefined],
  ]);
});

test("a body that is not scanned has failed too if its upstream breaks it off", async (t) => {
  const { weir } = new Probe(t);
  for (const isBroken of [true, false]) {
    let breakOff = (): unknown => undefined;
    const url = await serve(t, (request, response) => {
      response.writeHead(200).write('{"id":');
      breakOff = () => request.socket.destroy();
    });
    const grant = await weir.admit({ target: await target([], POLICY), cost: ONE, upstreams });
    const response = await weir.fetchFor(grant)(new URL("/v1/responses/r1/cancel", url), { method: "POST" });
    if (isBroken) breakOff();
    await (isBroken ? assert.rejects(response.text()) : response.body?.cancel());
    assert.equal((await grant.release()).verdict, isBroken ? "failed" : "ok");
  }
});

test("an SDK's timeout counts against an upstream, and its caller's abort does not", async (t) => {
  const { weir } = new Probe(t);
  for (const isLeft of [true, false]) {
    const call = { target: await target([], POLICY), cost: ONE, upstreams };
    for (let sent = 0; sent < 5; sent++) {
      const caller = new AbortController();
      const baseURL = await serve(t, () => (isLeft ? caller.abort() : undefined));
      const options = { apiKey: "none", maxRetries: 0, baseURL, timeout: isLeft ? 60_000 : 300 };
      const send = (grant: Grant): Promise<unknown> =>
        new OpenAI({ ...options, fetch: weir.fetchFor(grant) }).chat.completions.create(
          { model: "m", messages: [] },
          { signal: caller.signal },
        );
      await assert.rejects(weir.run({ ...call, upstreams: ["first"] }, send));
    }
    assert.ok(await weir.flush(30_000));
    assert.equal(await weir.run(call, (it) => it.upstream), isLeft ? "first" : "second");
  }
});

test("a task's next run avoids the upstream at which an earlier one still hangs", async (t) => {
  const engine = new Engine(new Probe(t).weir, {}, []);
  const gate = { target: await target([], POLICY), cost: ONE, upstreams };
  const task = { key: "hanging", signal: undefined, waitMs: 10_000, isFirstRun: false };
  const next = (): Promise<unknown> => engine.run(task, gate, () => Promise.resolve(currentGrant().upstream));
  assert.deepEqual(await engine.run({ ...task, isFirstRun: true }, gate, next), { value: { value: "second" } });
  assert.deepEqual(await next(), { value: "first" });
});

test("a task is final after a second request on its grant, or once it is too large for each upstream", async (t) => {
  const { weir } = new Probe(t);
  const engine = new Engine(weir, {}, []);
  const message = "Request too large for m on tokens per min (TPM): Limit 30000, Requested 90000.";
  for (const [status, expected] of [
    [200, ["first refused"]],
    [429, ["first sleep", "second tooLarge"]],
  ] as const) {
    const body = JSON.stringify(status === 200 ? {} : { error: { message, code: "rate_limit_exceeded" } });
    const baseURL = await serve(t, (_, response) =>
      response.writeHead(status, { "content-type": "application/json" }).end(body),
    );
    const gate = { target: await target([], POLICY), cost: ONE, upstreams };
    for (const [run, end] of expected.entries()) {
      let went: string | undefined;
      const task = { key: `final-${status}`, signal: undefined, waitMs: 10_000, isFirstRun: run === 0 };
      const fate = await engine.run(task, gate, async () => {
        went = currentGrant().upstream;
        const sdk = new OpenAI({ apiKey: "none", maxRetries: 0, baseURL, fetch: weir.fetchFor(currentGrant()) });
        for (let sent = 0; sent < 2; sent++) await sdk.chat.completions.create({ model: "m", messages: [] });
      });
      assert.equal([went, ...Object.keys(fate)].join(" "), end);
    }
  }
});

test("the answer to a release adds causes for a failover, and takes none away", async (t) => {
  const [probe, call] = [new Probe(t), { target: await target([], POLICY), cost: ONE, upstreams }];
  for (const [status, told] of [
    [400, true],
    [502, false],
  ] as const) {
    const grant = await probe.weir.admit(call);
    probe.fault = () => Promise.resolve(Response.json({ status: "applied", verdict: "failed", fail_over: told }));
    const released = grant.release({ status });
    assert.equal(grant.failover(call) !== undefined, !told);
    await released;
    assert.notEqual(grant.failover(call), undefined);
    probe.fault = undefined;
  }
});
