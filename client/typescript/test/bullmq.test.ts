/** BullMQ on a real Valkey. Workers have one slot, so a job that waited in it would block all others. */

import assert from "node:assert/strict";
import { after, test, type TestContext } from "node:test";
import { Queue, Worker, type Job } from "bullmq";
import OpenAI from "openai";
import { currentGrant, gated, type Processor } from "weir-client/bullmq";
import { programs, project, runProgram } from "./support/guide.ts";
import {
  limit,
  ONE,
  Probe,
  SLOT,
  startServer,
  target,
  tooSmall,
  until,
  UPSTREAMS,
  used,
  waiting,
} from "./support/index.ts";

const valkeyAt = (port: string) => ["--bind", "127.0.0.1", "--port", port, "--save", ""];
const { server, port } = await startServer("valkey-server", valkeyAt, "Ready to accept");
const connection = { host: "127.0.0.1", port };
after(() => server.kill());

function serve(t: TestContext, processor: Processor<Job, unknown>): { queue: Queue; ended: Job[] } {
  const [queue, ended] = [new Queue(crypto.randomUUID(), { connection }), new Array<Job>()];
  const worker = new Worker(queue.name, processor, { connection });
  worker.on("completed", (job) => ended.push(job)).on("failed", (job) => job && ended.push(job));
  worker.on("error", (error) => assert.fail(error));
  t.after(() => Promise.all([worker.close(), queue.close()]));
  return { queue, ended };
}

test("jobs that wait free the slot, keep their places and spend no attempt", async (t) => {
  const [{ weir }, name] = [new Probe(t), await target([SLOT])];
  const blocker = await weir.admit({ target: name, cost: ONE });
  const gate = (job: Job) => (job.name === "other" ? undefined : { target: name, cost: ONE });
  const { queue, ended } = serve(
    t,
    gated(weir, { gate, waitInPlaceMs: 0 }, () => Promise.resolve()),
  );
  for (const it of ["a", "b", "c", "other"]) await queue.add(it, { own: 1 }, { attempts: 1 });
  await until(() => ended.length === 1, "the job without a gate");
  await until(() => weir.stats().deferred > 3, "the jobs to return");
  assert.equal(await waiting(name), 3);
  blocker.settle();
  await until(() => ended.length === 4, "all jobs");
  assert.deepEqual(
    ended.map((it) => [it.name, it.failedReason, it.attemptsMade, it.data as unknown]).sort(),
    ["a", "b", "c", "other"].map((it) => [it, undefined, 1, { own: 1 }]),
  );
  assert.equal(await waiting(name), 0);
});

test("a job that calls an SDK sleeps too, even if it catches the error", async (t) => {
  const [{ weir }, name] = [new Probe(t), await target([SLOT])];
  const blocker = await weir.admit({ target: name, cost: ONE });
  const openai = new OpenAI({
    apiKey: "none",
    baseURL: `${process.env.MOCK_PROVIDER ?? ""}/v1`,
    fetch: weir.fetch({ target: name, cost: ONE }),
  });
  const ask = () =>
    openai.responses.create({ model: "gpt-5", input: "Hi" }).then(
      () => "served",
      () => "caught",
    );
  const { queue, ended } = serve(
    t,
    gated(weir, { waitInPlaceMs: 0 }, () => Promise.all([ask(), ask()])),
  );
  await queue.add("ask", {});
  await until(async () => (await queue.getDelayedCount()) === 1, "the sleep");
  blocker.settle();
  await until(() => ended.length === 1, "the job");
  assert.deepEqual([ended[0]?.returnvalue, weir.stats().admitted], [["served", "served"], 3]);
});

test("a 429 spends no attempt, and a refusal is not retried", async (t) => {
  const [{ weir }, name] = [new Probe(t), await target([limit(50, "1h")])];
  const gate = (job: Job) => ({ target: name, cost: { requests: job.name === "huge" ? 99 : 1 } });
  const work = (job: Job): Promise<void> => {
    if (job.attemptsStarted === 1)
      throw Object.assign(new Error(), { status: 429, headers: { "retry-after-ms": "30" } });
    currentGrant().settle({ requests: 5 });
    return Promise.resolve();
  };
  const { queue, ended } = serve(t, gated(weir, { gate }, work));
  await queue.add("huge", {}, { attempts: 5 });
  await queue.add("throttled", {}, { attempts: 1 });
  await until(() => ended.length === 2, "both jobs");
  assert.match(ended[0]?.failedReason ?? "", /^Weir did not admit/);
  assert.deepEqual([ended[0]?.attemptsMade, ended[1]?.failedReason, await used(weir, name)], [1, undefined, [6]]);
});

test("a job that is too large tries each upstream once, and is not retried", async (t) => {
  const [{ weir }, { name, url, paths }] = [new Probe(t), await tooSmall(t)];
  const sdk = new OpenAI({ apiKey: "none", baseURL: url, maxRetries: 0 });
  const work = () => sdk.post(`/${currentGrant().upstream ?? ""}`);
  const { queue, ended } = serve(t, gated(weir, { gate: { target: name, cost: ONE, upstreams: UPSTREAMS } }, work));
  const job = await queue.add("large", {}, { attempts: 3 });
  await until(async () => ended.length > 0 && (await job.isFailed()), "the job's end");
  assert.deepEqual([paths.sort(), ended.map((it) => it.attemptsMade)], [["/east", "/west"], [1]]);
  assert.match(ended[0]?.failedReason ?? "", /429 Request too large/);
});

test("the guide's program runs", async () => {
  assert.equal(await runProgram(project(), programs("BullMQ")[0] ?? "", { 6379: connection.port }), "Hello!\n");
});
