/** Real clusters: `weir dev` in one process, and servers that can be killed. */

import { join } from "node:path";
import { Api } from "./api.ts";
import { directory, run, Running, somePorts, until, WEIR_BIN, type Scope } from "./process.ts";

const TRIES = 5;

/** The cluster of `weir dev --traffic` that all files share. Add targets to it, but leave its own and its access alone. */
export function shared(): Api {
  const url = process.env.CONSOLE_URL;
  if (url === undefined) throw new Error("run the tests with .ci/console, or name a cluster in CONSOLE_URL");
  return new Api(url);
}

/** Starts `weir dev` with these flags, and returns its first node. */
export async function dev(scope: Scope, ...flags: string[]): Promise<Api> {
  for (let tries = 1; ; tries++) {
    const port = somePorts();
    const args = ["dev", "--port", String(port), "--provider-port", "0", "--data", directory(), ...flags];
    const running = new Running(WEIR_BIN, args);
    scope.after(() => running.kill());
    await until(() => running.hasEnded || running.output.includes("demo/chat"), "weir dev");
    if (!running.hasEnded) return new Api(`http://127.0.0.1:${port}/`);
    if (tries === TRIES) throw new Error(`weir dev does not start: ${running.output}`);
  }
}

export interface ServerOptions {
  /** Three by default. */
  readonly nodes?: 1 | 3;
  /** Two by default, which is quicker than a real cluster's sixteen. */
  readonly shards?: number;
  /** The directory that `weir certs` has filled, for TLS. */
  readonly certs?: string;
}

/** Processes of `weir server`, with ids from 1. */
export class Servers {
  readonly ids: number[];
  readonly #options: ServerOptions;
  readonly #base = somePorts();
  readonly #data = directory();
  readonly #running = new Map<number, Running>();

  private constructor(options: ServerOptions) {
    this.#options = options;
    this.ids = [1, 2, 3].slice(0, options.nodes ?? 3);
  }

  /** Returns once every node is ready. */
  static async start(scope: Scope, options: ServerOptions = {}): Promise<Servers> {
    for (let tries = 1; ; tries++) {
      const servers = new Servers(options);
      const end = () => Promise.all(servers.ids.map((id) => servers.kill(id)));
      scope.after(end);
      try {
        await servers.restart(...servers.ids);
        return servers;
      } catch (error) {
        await end();
        if (tries === TRIES) throw error;
      }
    }
  }

  /** The client address of a node. */
  address(id: number): string {
    return this.#address(id, 0);
  }

  api(id: number): Api {
    return new Api(`${this.#options.certs === undefined ? "http" : "https"}://${this.address(id)}/`);
  }

  pid(id: number): number | undefined {
    return this.#running.get(id)?.pid;
  }

  /** Runs `weir ctl`, under TLS with the certificate `admin`, and returns what it prints. */
  async ctl(...args: string[]): Promise<string> {
    const { certs } = this.#options;
    const env = {
      ...process.env,
      WEIR_SERVER: this.ids.map((id) => this.address(id)).join(","),
      ...(certs !== undefined && {
        WEIR_CA: join(certs, "ca.crt"),
        WEIR_CERT: join(certs, "admin.crt"),
        WEIR_KEY: join(certs, "admin.key"),
      }),
    };
    return (await run(WEIR_BIN, ["ctl", ...args], { env })).stdout;
  }

  /** Ends a node as a crash would. */
  async kill(id: number): Promise<void> {
    await this.#running.get(id)?.kill();
    this.#running.delete(id);
  }

  /** Starts nodes on their data, and waits until they are ready, which takes a quorum. */
  async restart(...ids: number[]): Promise<void> {
    for (const id of ids) this.#running.set(id, new Running(WEIR_BIN, ["server"], this.#settings(id)));
    for (const id of ids) {
      await until(async () => {
        const ended = [...this.#running.values()].find((it) => it.hasEnded);
        if (ended) throw new Error(`a server has ended: ${ended.output}`);
        // Until the node has said so, the port may be somebody else's.
        if (!this.#running.get(id)?.output.includes(this.address(id))) return false;
        return (await fetch(`http://${this.#address(id, 2)}/readyz`).catch(() => undefined))?.ok;
      }, `node ${id}`);
    }
  }

  #address(id: number, offset: number): string {
    return `127.0.0.1:${this.#base + 10 * (id - 1) + offset}`;
  }

  #settings(id: number): Record<string, string> {
    const { certs, shards = 2 } = this.#options;
    const members = this.ids.map(
      (it) =>
        `{ id = ${it}, client = "${this.#address(it, 0)}", peer = "${this.#address(it, 1)}", admin = "${this.#address(it, 2)}" }`,
    );
    return {
      WEIR__NODE__ID: String(id),
      WEIR__NODE__DATA_DIR: join(this.#data, String(id)),
      // Longer than the stalls of a busy machine, so that only a test ends a leadership.
      WEIR__RAFT__ELECTION_MIN_MS: "1500",
      WEIR__RAFT__ELECTION_MAX_MS: "2000",
      WEIR__CLUSTER__SHARDS: String(shards),
      WEIR__CLUSTER__MEMBER: `[${members.join(", ")}]`,
      ...(certs !== undefined && {
        WEIR__TLS__CA: join(certs, "ca.crt"),
        WEIR__TLS__CERT: join(certs, `node-${id}.crt`),
        WEIR__TLS__KEY: join(certs, `node-${id}.key`),
      }),
    };
  }
}
