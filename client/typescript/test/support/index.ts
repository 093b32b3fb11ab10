/** Processes, targets and a network that can fail, for the tests. */

import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join, resolve } from "node:path";
import type { TestContext } from "node:test";
import { Weir, type Options } from "weir-client";
import { directory, run, Running, serve, until, WEIR_BIN } from "./process.ts";

export * from "./process.ts";

export const PACKAGE = resolve(import.meta.dirname, "../..");
export const ONE = { requests: 1 };

export async function freePort(): Promise<number> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await once(server.close(), "close");
  return port;
}

/** Starts another's server, and waits until it prints `ready`. If it ends instead, its port may have been taken meanwhile. */
export async function startServer(
  command: string,
  argsFor: (port: string) => string[],
  ready: string,
): Promise<{ server: Running; port: number }> {
  for (let tries = 0; tries < 3; tries++) {
    const port = await freePort();
    const server = new Running(command, argsFor(String(port)));
    await until(() => server.hasEnded || server.output.includes(ready), command);
    if (!server.hasEnded) return { server, port };
    console.error(server.output);
  }
  throw new Error(`${command} does not start`);
}

/** The keys of a limit that starts empty, and may be used at once. */
export function limit(cap: number, per: string, more = ""): string {
  // Limits with `each` are not paced.
  const burst = more.includes("each") ? "" : `, burst = "${per}"`;
  return `dimension = "requests", cap = ${cap}, per = "${per}"${burst}, initial_use = "empty"${more}`;
}

export const SLOT = 'name = "slot", dimension = "requests", cap = 1, kind = "slots", ttl = "10s"';

let policies: string | undefined;

/** Creates a target with these limits and further keys, and returns its name. */
export async function target(limits: string[], more = ""): Promise<string> {
  const name = `test/${randomUUID()}`;
  const file = join((policies ??= directory()), `${name.slice(5)}.toml`);
  const list = limits.length > 0 ? `limit = [${limits.map((it) => `{ ${it} }`).join(", ")}]` : "";
  const priority = more.includes("priority") ? "" : 'priority = [{ name = "normal", weight = 1 }]';
  writeFileSync(file, `[[target]]\nname = "${name}"\n${list}\n${priority}\n${more}\n`);
  await run(WEIR_BIN, ["ctl", "apply", "-f", file]);
  return name;
}

export const UPSTREAMS = ["east", "west"];

/** A target with `UPSTREAMS`, and the URL of a provider for both that finds every call too large and notes its path. */
export async function tooSmall(t: TestContext): Promise<{ name: string; url: string; paths: string[] }> {
  const message = "Request too large for m on tokens per min (TPM): Limit 30000, Requested 90000.";
  const paths: string[] = [];
  const url = await serve(t, (request, response) => {
    paths.push(request.url ?? "");
    response.writeHead(429, { "content-type": "application/json" });
    response.end(JSON.stringify({ error: { message, code: "rate_limit_exceeded" } }));
  });
  const rate = 'limit = [{ dimension = "requests", per = "1s", start_cap = 1000 }]';
  const upstreams = UPSTREAMS.map((it) => `{ name = "${it}", ${rate} }`).join(", ");
  return { name: await target([], `provider = "any"\nupstream = [${upstreams}]`), url, paths };
}

export async function waiting(name: string): Promise<number> {
  const response = await fetch(`http://${process.env.WEIR_SERVER?.split(",")[0] ?? ""}/v1/target?target=${name}`);
  const { target } = (await response.json()) as { target: { waiting: number; accounts?: { blocked: number } | null } };
  return target.waiting + (target.accounts?.blocked ?? 0);
}

export async function used(weir: Weir, name: string, tenant?: string): Promise<number[]> {
  await weir.flush(30_000);
  return (await weir.quota(name, tenant)).limits.map((it) => it.used);
}

/** The amounts in 10^-12 USD of the tenants that have any. */
export async function ledger(name: string): Promise<Record<string, { settled: number; estimated: number }>> {
  type Row = Record<"tenant" | "settled_pico_usd" | "estimated_pico_usd", string>;
  const response = await fetch(`http://${process.env.WEIR_SERVER?.split(",")[0] ?? ""}/v1/ledger?target=${name}`);
  const sums: Awaited<ReturnType<typeof ledger>> = {};
  for (const row of ((await response.json()) as { rows: Row[] }).rows) {
    const [settled, estimated] = [Number(row.settled_pico_usd), Number(row.estimated_pico_usd)];
    const before = sums[row.tenant] ?? { settled: 0, estimated: 0 };
    if (settled + estimated > 0)
      sums[row.tenant] = { settled: before.settled + settled, estimated: before.estimated + estimated };
  }
  return sums;
}

export interface Sent {
  readonly path: string;
  readonly body: Record<string, unknown>;
}

/** A client of the shared cluster, whose requests are recorded and can be made to fail. */
export class Probe {
  readonly weir: Weir;
  readonly sent: Sent[] = [];
  readonly warnings: string[] = [];
  /** Stands between the client and the nodes. */
  fault: ((request: Sent, pass: () => Promise<Response>) => Promise<Response>) | undefined;

  constructor(t: TestContext, options: Options = {}) {
    this.weir = new Weir({
      // A busy machine must not cause an outage.
      ungatedAfterMs: 60_000,
      tryTimeoutMs: 10_000,
      onWarning: (it) => this.warnings.push(it),
      fetch: (url, init) => {
        const body = JSON.parse((init?.body as string | undefined) ?? "{}") as Sent["body"];
        const request = { path: new URL(url).pathname, body };
        this.sent.push(request);
        return this.fault ? this.fault(request, () => fetch(url, init)) : fetch(url, init);
      },
      ...options,
    });
    t.after(() => this.weir.close(100));
  }

  bodies(path: string): Sent["body"][] {
    return this.sent.filter((it) => it.path === `/v1/${path}`).map((it) => it.body);
  }

  /** The releases of calls that were handed out. */
  async releases(): Promise<Sent["body"][]> {
    await this.weir.flush(30_000);
    return [...new Map(this.bodies("release").map((it) => [it.grant, it])).values()];
  }

  cut(code = "ECONNREFUSED"): void {
    this.fault = () =>
      Promise.reject(new TypeError("fetch failed", { cause: Object.assign(new Error(code), { code }) }));
  }
}

/** The first request that fails begins an outage. So that only a cut does, a node's own 503 is repeated. */
export function touchy(t: TestContext, options: Options = {}): Probe & { mend: () => void } {
  const probe = new Probe(t, { servers: process.env.WEIR_SERVER?.split(",")[0], ungatedAfterMs: 0, ...options });
  const patient = async (_: unknown, pass: () => Promise<Response>): Promise<Response> => {
    const response = await pass();
    return response.status >= 500 ? patient(_, pass) : response;
  };
  probe.fault = patient;
  return Object.assign(probe, { mend: () => void (probe.fault = patient) });
}

/** Numbers below a bound that are the same in every run. */
export function seeded(seed: number): (bound: number) => number {
  return (bound) => Math.floor(((seed = (Math.imul(seed, 1_664_525) + 1_013_904_223) >>> 0) / 2 ** 32) * bound);
}
