/** Estimates and responses, by the cases of the Rust client. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { crc32 } from "node:zlib";
import { estimate } from "../dist/provider/index.js";
import { obviousUse, obviousVerdict } from "../dist/provider/obvious.js";
import { forOlderCluster, headersOf, responseOfAnswer } from "../dist/provider/response.js";
import { Scanner, type Found } from "../dist/provider/scanner.js";
import { parsed } from "../dist/util/index.js";
import { ROOT, seeded } from "./support/index.ts";

function cases<T>(file: string): T[] {
  const lines = readFileSync(join(ROOT, "client/tests/provider", file), "utf8").trim();
  return lines.split("\n").map((it) => JSON.parse(it) as T);
}

function scan(status: number, body: string | Buffer, size: number, hasEnded = true, answers = 1): Found {
  const [scanner, bytes] = [new Scanner(status, answers), Buffer.from(body)];
  for (let at = 0; at < bytes.length; at += size) scanner.feed(bytes.subarray(at, at + size));
  return scanner.finish(hasEnded);
}

const chat = (body: object) => estimate("host", "/v1/chat/completions", Buffer.from(JSON.stringify(body)));

test("requests have their labels and costs", () => {
  type Case = Record<"claim" | "host" | "path", string> & {
    body: unknown;
    provider?: string;
    model?: string;
    method?: string;
    generates?: string;
    answers?: number;
    output?: [number, number];
  };
  for (const it of cases<Case>("requests.jsonl")) {
    const body = Buffer.from(typeof it.body === "string" ? it.body : JSON.stringify(it.body ?? null, null, 2));
    const { labels, cost, costMax, answers, generatesNothing } = estimate(it.host, it.path, body, it.method);
    assert.equal(generatesNothing, it.generates === "nothing", it.path);
    if (it.answers) assert.equal(answers, it.answers, it.claim);
    assert.deepEqual(labels, { provider: it.provider ?? undefined, model: it.model ?? undefined }, it.claim);
    const [low, high] = [Math.ceil(body.length / 8), Math.ceil(body.length / (it.provider === "anthropic" ? 2 : 4))];
    const least = it.output && { tokens: low, input_tokens: low, output_tokens: 0 };
    const most = it.output && { tokens: high + it.output[1], input_tokens: high, output_tokens: it.output[0] };
    assert.deepEqual(
      [cost, { ...cost, ...costMax }],
      [
        { requests: 1, ...least },
        { requests: 1, ...most },
      ],
      it.claim,
    );
  }
});

test("attachments, token ids and cached text are no ordinary text", () => {
  const image = chat({ messages: [{ url: `data:image/png;base64,${"iVBOR".repeat(100_000)}` }] });
  assert.deepEqual([image.cost.input_tokens, image.costMax.input_tokens], [4, 2007]);
  assert.ok((chat({ messages: [{ content: "ACGT".repeat(2000) }] }).cost.input_tokens ?? 0) > 1000);
  assert.equal(chat({ prompt: Array.from({ length: 500 }, () => 12345) }).cost.input_tokens, 502);
  const cached = { cache_control: { type: "ephemeral" }, text: "a b ".repeat(10_000) };
  assert.equal(chat({ messages: [cached, { text: "a b ".repeat(200) }] }).cost.input_tokens, 101);
});

test("bodies give their usage and errors in chunks of any size", () => {
  type Case = {
    claim: string;
    status: number;
    body: string;
    ended: boolean;
    answers?: number;
    usage?: unknown;
    error?: unknown;
    partial: boolean;
  } & Pick<Found, "model" | "service_tier" | "output_bytes" | "background">;
  const read = (text?: string): unknown => (text === undefined ? undefined : (parsed(text) ?? text));
  for (const it of cases<Case>("bodies.jsonl")) {
    for (let size = 1; size <= it.body.length; size++) {
      const { usage, error, partial, model, service_tier, output_bytes, background } = scan(
        it.status,
        it.body,
        size,
        it.ended,
        it.answers,
      );
      assert.deepEqual(
        [read(usage), read(error), partial, model, service_tier, output_bytes, background],
        [it.usage, it.error, it.partial, it.model, it.service_tier, it.output_bytes, it.background],
        `${it.claim}, by ${size}`,
      );
    }
  }
});

test("more queries than are counted make a call partial", () => {
  for (const length of [256, 257]) {
    const groundingMetadata = { webSearchQueries: Array.from({ length }, (_, it) => String(it)) };
    const found = scan(200, JSON.stringify({ candidates: [{ groundingMetadata }], usageMetadata: { n: 1 } }), 99);
    assert.deepEqual([parsed(found.usage ?? ""), found.partial], [{ n: 1, web_search_queries: 256 }, length > 256]);
  }
});

test("an SDK's answer gives the use that it has outside its usage", () => {
  const [usage, tool_usage] = [{ n: 1 }, { image_gen: { output_tokens: 7 } }];
  const answers = [
    [{ choices: [{ usage }] }],
    { usageMetadata: usage, candidates: [{ groundingMetadata: { webSearchQueries: ["a b"] } }] },
    { usage, tool_usage, output: [{ type: "web_search_call" }] },
  ];
  assert.deepEqual(
    answers.map((it) => parsed(responseOfAnswer(it)?.usage ?? "")),
    [usage, { n: 1, web_search_queries: 1 }, { n: 1, tool_usage, server_tool_use: { web_search_requests: 1 } }],
  );
});

test("an SDK's answer shows the same extras as its body", () => {
  const shown = {
    container: [
      { container: { id: "c" } },
      { output: [{ type: "shell_call", environment: { type: "container_auto" } }] },
    ],
    guardrail: [{ trace: { guardrail: { inputAssessment: {} } } }],
    video_usage: [{ video_usage: { seconds: 3 } }, { delta: { video_usage: {} } }],
    optimized_latency: [{ performanceConfig: { latency: "optimized" } }],
  };
  for (const [name, answers] of Object.entries(shown)) {
    for (const answer of answers.map((it) => ({ ...it, usage: { n: 1 } }))) {
      const { usage = "" } = scan(200, JSON.stringify(answer), 99);
      assert.match(usage, new RegExp(`"extras":.*"${name}"`));
      assert.deepEqual(parsed(responseOfAnswer(answer)?.usage ?? ""), parsed(usage));
    }
  }
});

test("the rest of a task's result does not change its usage", () => {
  const result = { type: "error", usage: { n: 1 }, container: null, disk: { usage: { of: {} }, type: 1n }, self: {} };
  result.self = result;
  assert.equal(responseOfAnswer(result)?.usage, '{"n":1}');
});

test("a usage that is cut is partial", () => {
  const long = { iterations: Array.from({ length: 1000 }, () => ({ input_tokens: 1 })), output_tokens: 2 };
  assert.equal(scan(200, JSON.stringify({ usage: long }), 100).partial, true);
  assert.equal(scan(200, JSON.stringify({ meta: long }), 100).partial, false);
});

test("a name that is like a key stays in the worker", () => {
  const key = "sk-abcdefgh12345678";
  const { model, service_tier } = scan(200, JSON.stringify({ model: key, service_tier: key }), 100);
  assert.deepEqual([model, service_tier], [undefined, undefined]);
});

test("a long text of an error is cut by its bytes", () => {
  const [long, kept] = ["語".repeat(2000), `${"語".repeat(341)}\ufffd`];
  assert.equal(scan(400, long, 100).error, kept);
  const error = (message: string): string => JSON.stringify({ error: { message } });
  assert.equal(scan(400, error(long), 100).error, error(kept));
});

test("any body gives the same, bounded result however it is cut", () => {
  const pieces =
    '{ } [ ] , : " \\ "usage":{ "error":{ "message":" "__proto__":{ "a":1, "delta": "args":{ \\ud83d é 😀 \n \r\n data:'.split(
      " ",
    );
  const below = seeded(1);
  for (let round = 0; round < 1500; round++) {
    const body = Array.from({ length: below(60) }, () =>
      pieces[below(pieces.length)]?.repeat(below(30) ? 1 : 900),
    ).join("");
    const status = [200, 400, 429][below(3)] ?? 0;
    const whole = scan(status, body, Infinity);
    assert.deepEqual(scan(status, body, 1 + below(40)), whole, body);
    assert.ok(Buffer.byteLength(whole.error ?? "") <= 4096 && Buffer.byteLength(whole.usage ?? "") <= 8192, body);
    assert.doesNotMatch(whole.error ?? "", /\p{Cs}/u);
  }
  assert.equal("a" in {}, false);
});

/** One message of AWS's event stream, whose last checksum is not read. */
function frame(header: string, value: string, payload: string): Buffer {
  const headers = Buffer.from(
    `\x01n\x04four${String.fromCharCode(header.length)}${header}\x07\0${String.fromCharCode(value.length)}${value}`,
  );
  const prelude = Buffer.alloc(12);
  prelude.writeUInt32BE(16 + headers.length + Buffer.byteLength(payload));
  prelude.writeUInt32BE(headers.length, 4);
  prelude.writeUInt32BE(crc32(prelude.subarray(0, 8)), 8);
  return Buffer.concat([prelude, headers, Buffer.from(payload), Buffer.alloc(4)]);
}

test("AWS's messages give their errors, and one that is too large hides no other", () => {
  const thrown = scan(200, frame(":exception-type", "throttlingException", '{"message":"Slow down"}'), 3);
  assert.deepEqual([thrown.error, thrown.output_bytes], ['{"type":"throttlingException","message":"Slow down"}', 0]);
  const begun = Buffer.concat([
    frame(":event-type", "messageStart", "{}"),
    frame(":event-type", "a", " ".repeat(2 ** 20)),
    frame(":event-type", "contentBlockDelta", '{"delta":{"text":"é\\n"}}'),
    frame(":event-type", "messageStop", '{"stopReason":"end_turn"}'),
  ]);
  const cut = scan(200, begun, 4096);
  assert.deepEqual([cut.partial, cut.output_bytes], [true, 3]);
  const whole = scan(200, Buffer.concat([begun, frame(":event-type", "metadata", '{"usage":{"n":1}}')]), 4096, false);
  assert.deepEqual([whole.partial, whole.usage], [false, '{"n":1}']);
  assert.equal(scan(200, "\0\0\0 ftypisom\0\0\x02\0", 1).partial, false);
});

test("an older cluster gets the totals of a long usage", () => {
  const found = scan(200, `{"model":"m","usage":{"list":[${"12345,".repeat(9000)}1],"total_tokens":7}}`, 999);
  assert.ok((found.usage?.length ?? 0) > 2048);
  const older = JSON.stringify(forOlderCluster({ status: 200, ...found }));
  assert.deepEqual(JSON.parse(older), { status: 200, partial: true, usage: '{"total_tokens":7}' });
});

test("a form costs the same as an object and as bytes", async () => {
  const form = new FormData();
  for (const name of ["a.png", "b.png"]) form.append("image[]", new File(['\r\n--\r\nname="model"\r\n\r\nx'], name));
  for (const [name, value] of Object.entries({ prompt: "é".repeat(40), n: "2", model: "m" })) form.append(name, value);
  for (const content of [form, await new Response(form).bytes()]) {
    const { labels, cost, costMax } = estimate("host", "/v1/images/edits", content);
    assert.deepEqual(
      [labels.model, cost.input_tokens, costMax.input_tokens, costMax.output_tokens],
      ["m", 10, 4020, 8192],
    );
    assert.equal(estimate("host", "/v1/files", content).labels.model, undefined);
  }
});

test("only headers about limits are kept, without keys", () => {
  const all = {
    date: "d",
    authorization: "Bearer x",
    "x-ratelimit-key": "sk-secret123",
    "x-ratelimit-long": "9".repeat(513),
  };
  assert.deepEqual(headersOf(new Headers(all)), { date: "d", "x-ratelimit-key": "..." });
});

test("without a node, a response has its obvious meaning", () => {
  const throttled = { status: 429, headers: { "retry-after": "2" }, partial: false };
  assert.deepEqual(obviousVerdict(throttled), { verdict: "throttled", retryInMs: 2000 });
  assert.equal(obviousVerdict({ ...throttled, error: "insufficient_quota" }).verdict, "exhausted");
  const served = { status: 200, usage: '{"prompt_tokens":5,"completion_tokens":2}' };
  assert.deepEqual(obviousUse({ ...served, partial: false }, { tokens: 90 }), {
    tokens: 7,
    input_tokens: 5,
    output_tokens: 2,
  });
  assert.equal(obviousUse({ ...served, partial: true }, { tokens: 90 }).tokens, 90);
});
