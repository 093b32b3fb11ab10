/** The driver for the conformance suite, on which the soak relies to send its calls in time. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { Worker } from "node:worker_threads";
import { callProvider, connectedAgent } from "../conformance/provider.ts";

/** It counts its requests in shared memory, on a thread that goes on while the test's own is blocked. */
const PROVIDER = `
  const { parentPort, workerData: arrivals } = process.getBuiltinModule("worker_threads");
  const server = process.getBuiltinModule("http").createServer({ keepAliveTimeout: 0 }, (_, response) => {
    Atomics.add(arrivals, 0, 1);
    Atomics.notify(arrivals, 0);
    response.end("yes");
  });
  server.listen(0, "127.0.0.1", () => parentPort.postMessage(server.address().port));
`;

test("each call of a worker leaves before the event loop turns", async (t) => {
  const arrivals = new Int32Array(new SharedArrayBuffer(4));
  const provider = new Worker(PROVIDER, { eval: true, workerData: arrivals });
  t.after(() => provider.terminate());
  const [port] = (await once(provider, "message")) as [number];
  const url = `http://127.0.0.1:${port}/a`;
  using agent = await connectedAgent(url);
  for (const earlier of [0, 1, 2]) {
    const calling = callProvider(url, agent);
    await new Promise((resolve) => process.nextTick(resolve));
    assert.notEqual(Atomics.wait(arrivals, 0, earlier, 20_000), "timed-out");
    assert.equal(await calling, "yes");
  }
});
