/** Starts the one cluster that all test files share. Each test has a target of its own. */

import { randomInt } from "node:crypto";
import { directory, Running, until, WEIR_BIN } from "./process.ts";

let cluster: Running | undefined;

export async function globalSetup(): Promise<void> {
  delete process.env.WEIR_TOKEN;
  // Below the ports that the system hands out. One that is taken ends the process, and another is tried.
  for (let tries = 0; tries < 5; tries++) {
    const base = Number(process.env.TESTS_FIRST_PORT ?? 22_000 + 200 * randomInt(50));
    const ports = ["--port", String(base), "--provider-port", String(base + 30)];
    const dev = new Running(WEIR_BIN, ["dev", ...ports, "--data", directory()]);
    cluster = dev;
    await until(() => dev.hasEnded || dev.output.includes("demo/chat"), "weir dev");
    process.env.WEIR_SERVER = [0, 10, 20].map((it) => `127.0.0.1:${base + it}`).join(",");
    process.env.MOCK_PROVIDER = `http://127.0.0.1:${base + 30}`;
    if (!dev.hasEnded) return;
    console.error(dev.output);
  }
  throw new Error("weir dev does not start");
}

export async function globalTeardown(): Promise<void> {
  await cluster?.kill();
}
