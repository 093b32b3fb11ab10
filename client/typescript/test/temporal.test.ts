/** The plugin on a real Temporal server. The worker has one slot, so an activity that waited in it would block all others. */

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { Client, Connection, type WorkflowHandle } from "@temporalio/client";
import { bundleWorkflowCode, DefaultLogger, NativeConnection, Runtime, Worker } from "@temporalio/worker";
import OpenAI from "openai";
import { Weir } from "weir-client";
import { currentGrant, weirPlugin } from "weir-client/temporal";
import { programs, project, runProgram } from "./support/guide.ts";
import { limit, ONE, SLOT, startServer, target, tooSmall, until, UPSTREAMS, used, waiting } from "./support/index.ts";
import type { call, Work } from "./support/workflows.ts";

// A server that stalls while it hands a task straight to a worker loses that task. These send all through the backlog.
const settings = [
  "matching.useNewMatcher=false",
  'matching.backlogNegligibleAge="-1s"',
  "matching.numTaskqueueReadPartitions=1",
  "matching.numTaskqueueWritePartitions=1",
].map((it) => `--dynamic-config-value=${it}`);
const temporalAt = (port: string) => [
  "server",
  "start-dev",
  "--headless",
  "--ip=127.0.0.1",
  `--port=${port}`,
  ...settings,
];
const { server, port } = await startServer("temporal", temporalAt, "Server:");
const address = `127.0.0.1:${port}`;
const logger = new DefaultLogger("ERROR");
Runtime.install({ logger });

const weir = new Weir({ ungatedAfterMs: 60_000, tryTimeoutMs: 10_000 });
const ran: string[] = [];
const gate = (work: Work) => ({
  target: work.target,
  cost: { requests: work.requests ?? 1 },
  upstreams: work.upstreams,
});
const plugins = [weirPlugin(weir, { activities: { gated: gate }, waitInPlaceMs: 100 })];
const workflowBundle = await bundleWorkflowCode({
  workflowsPath: join(import.meta.dirname, "support/workflows.ts"),
  plugins,
  logger,
});

function activity(work: Work): Promise<string> {
  if (work.url)
    return new OpenAI({ apiKey: "none", baseURL: work.url, maxRetries: 0 }).post(`/${currentGrant().upstream ?? ""}`);
  ran.push(work.name);
  return work.fails ? Promise.reject(new Error("a real failure")) : Promise.resolve(work.name);
}

const client = new Client({ connection: await Connection.connect({ address }) });
const connection = await NativeConnection.connect({ address });
const activities = { gated: activity, free: activity };
const worker = await Worker.create({
  connection,
  taskQueue: "q",
  workflowBundle,
  activities,
  plugins,
  maxConcurrentActivityTaskExecutions: 1,
});
const running = worker.run();
after(async () => {
  worker.shutdown();
  await running;
  await Promise.all([connection.close(), client.connection.close(), weir.close()]);
  await server.kill();
});

const begin = (args: Parameters<typeof call>, priority = {}): Promise<WorkflowHandle<typeof call>> =>
  client.workflow.start<typeof call>("call", { taskQueue: "q", workflowId: crypto.randomUUID(), args, priority });

const typeOf = (error: unknown): unknown => (error as { cause: { cause: { type: string } } }).cause.cause.type;

test("activities that wait free the slot, keep their places, spend no attempt and replay", async () => {
  const name = await target([SLOT]);
  const blocker = await weir.admit({ target: name, cost: ONE });
  const kinds = {
    limited: { retry: { maximumAttempts: 1 }, scheduleToCloseTimeout: 600_000 },
    unlimited: {},
    local: { isLocal: true },
  };
  const handles: WorkflowHandle<typeof call>[] = [];
  for (const [kind, options] of Object.entries(kinds)) {
    handles.push(await begin(["gated", { name: kind, target: name }, options]));
    await until(async () => (await waiting(name)) === handles.length, `the place of ${kind}`);
  }
  await (await begin(["free", { name: "free", target: name }, {}])).result();
  const timers = async (it: WorkflowHandle) =>
    (await it.fetchHistory()).events?.filter((event) => event.timerStartedEventAttributes).length ?? 0;
  await until(async () => (await Promise.all(handles.map(timers))).filter((it) => it > 0).length === 2, "two timers");
  blocker.settle();
  assert.deepEqual(await Promise.all(handles.map((it) => it.result())), Object.keys(kinds));
  assert.deepEqual([ran.splice(0).sort(), await waiting(name)], [["free", "limited", "local", "unlimited"], 0]);
  const histories = await Promise.all(
    handles.map(async (it) => ({ workflowId: it.workflowId, history: await it.fetchHistory() })),
  );
  for await (const { error } of Worker.runReplayHistories({ workflowBundle, plugins }, histories))
    assert.ifError(error);
});

test("real failures spend attempts, also across sleeps", async () => {
  const work = { name: "fails", target: await target([limit(1, "1s")]), fails: true };
  const handle = await begin(["gated", work, { retry: { maximumAttempts: 3, initialInterval: 10 } }]);
  await assert.rejects(handle.result(), (error) => typeOf(error) === "Error");
  assert.deepEqual(ran.splice(0), ["fails", "fails", "fails"]);
});

test("Temporal's keys give the tenant and the priority", async () => {
  const priorities = 'priority = [{ name = "high", weight = 5 }, { name = "low", weight = 1 }]';
  const name = await target([limit(9, "1h", ', each = "tenant", only = { priority = ["high"] }')], priorities);
  for (const priorityKey of [1, 4])
    await (await begin(["gated", { name: "", target: name }, {}], { priorityKey, fairnessKey: "acme" })).result();
  assert.deepEqual([await used(weir, name, "acme"), ran.splice(0).length], [[1], 2]);
});

test("refusals are not retried, and a cancel gives up the place", async () => {
  const work = { name: "never", target: await target([limit(1, "1h")]) };
  await weir.run(gate(work), () => undefined);
  const cases: [Work, object, string][] = [
    [{ ...work, requests: 2 }, {}, "WeirRejected"],
    [{ ...work, requests: 0.5 }, {}, "WeirInvalid"],
    [{ ...work, target: "none" }, {}, "WeirTargetUnknown"],
    [work, { scheduleToCloseTimeout: 60_000 }, "WeirRejected"],
  ];
  for (const [given, options, type] of cases) {
    assert.equal(await (await begin(["gated", given, options])).result().catch(typeOf), type);
  }
  const handle = await begin(["gated", work, { retry: { maximumAttempts: 1 } }]);
  await until(
    async () => (await handle.fetchHistory()).events?.some((it) => it.timerStartedEventAttributes) ?? false,
    "the timer",
  );
  await handle.cancel();
  await assert.rejects(handle.result());
  await weir.flush(30_000);
  assert.deepEqual([await waiting(work.target), ran], [0, []]);
});

test("an activity that is too large tries each upstream once, and is not retried", async (t) => {
  const { name, url, paths } = await tooSmall(t);
  const work = { name: "large", target: name, upstreams: UPSTREAMS, url };
  const handle = await begin(["gated", work, { retry: { maximumAttempts: 3, initialInterval: 10 } }]);
  const failure = await handle.result().catch((error: unknown) => error);
  assert.deepEqual([paths.sort(), typeOf(failure)], [["/east", "/west"], "RateLimitError"]);
  assert.match((failure as { cause: { cause: Error } }).cause.cause.message, /^429 Request too large/);
});

test("the guide's program runs", async () => {
  const [cwd, [workflows = "", main = ""]] = [project(), programs("Temporal")];
  writeFileSync(join(cwd, "workflows.ts"), workflows);
  assert.match(await runProgram(cwd, main, { 7233: port }), /^Hello!$/m);
});

test("the guide's recipe for deployments runs", async () => {
  const [cwd, [workflows = "", main = ""], [recipe = ""]] = [
    project(),
    programs("Temporal"),
    programs("Several deployments"),
  ];
  const name = await target(
    [],
    'provider = "any"\nupstream = [{ name = "east", profile = "openai" }, { name = "west", profile = "openai" }]',
  );
  const program = main
    .replace(/^const gate = .*$/m, () => recipe.replace('"deployments"', JSON.stringify(name)))
    .replace(/^ {2}activities: .*$/m, "  activities: { callLlm },")
    .replace("agent-1", "agent-2");
  writeFileSync(join(cwd, "workflows.ts"), workflows);
  assert.match(await runProgram(cwd, program, { 7233: port }), /^(east|west): \w/m);
});
