/** Processes, directories, servers and waiting. The console's tests use this file too, so it imports only from Node. */

import { execFile, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

export const ROOT = resolve(import.meta.dirname, "../../../..");
export const WEIR_BIN = process.env.WEIR_BIN ?? join(ROOT, "target/debug/weir");

/** How long a test waits for anything. Only a failure takes that long. */
export const PATIENCE_MS = 60_000;

/** What ends things afterwards: a test's context, or `{ after }` of `node:test` for a whole file. */
export interface Scope {
  after(end: () => unknown): void;
}

export const run = promisify(execFile);

const children = new Set<ChildProcess>();
const directories: string[] = [];
process.once("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  for (const path of directories) rmSync(path, { recursive: true, force: true, maxRetries: 5 });
});

/** A process that does not outlive this one. */
export class Running {
  readonly #child: ChildProcess;
  /** The end of what it has printed. */
  output = "";

  constructor(command: string, args: string[], env: Record<string, string> = {}) {
    this.#child = spawn(command, args, { stdio: ["ignore", "pipe", "pipe"], env: { ...process.env, ...env } });
    children.add(this.#child);
    for (const stream of [this.#child.stdout, this.#child.stderr]) {
      stream?.on("data", (it) => (this.output = (this.output + String(it)).slice(-100_000)));
    }
  }

  get pid(): number | undefined {
    return this.#child.pid;
  }

  get hasEnded(): boolean {
    return this.#child.exitCode !== null || this.#child.signalCode !== null;
  }

  async kill(): Promise<void> {
    if (!this.hasEnded && this.#child.kill("SIGKILL")) await once(this.#child, "exit");
  }
}

/** Asks until the answer is truthy, and returns it. */
export async function until<T>(ask: () => T | Promise<T>, what: string): Promise<NonNullable<T>> {
  const began = performance.now();
  for (;;) {
    const answer = await ask();
    if (answer) return answer;
    if (performance.now() - began > PATIENCE_MS) throw new Error(`waited a minute for ${what}`);
    await sleep(25);
  }
}

export function directory(): string {
  const path = mkdtempSync(join(tmpdir(), "weir-ts-"));
  directories.push(path);
  return path;
}

/** Serves on loopback, and returns the origin. */
export async function serve(scope: Scope, listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, "127.0.0.1");
  await once(server, "listening");
  scope.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}
