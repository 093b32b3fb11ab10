/**
 * Requests to the cluster. `Nodes` sends one to the node that seems best, `reply` says what came of it, and `Outbox`
 * repeats those that must arrive. The `Pacer` holds asks back while the cluster is in trouble. Both wait for `Turns`.
 * `level` remembers which fields the cluster takes.
 */

import type { Context } from "../context.js";
import * as limits from "../limits.js";
import type { Json } from "../util/index.js";
import { after, jittered, now, onAbort } from "../util/time.js";
import { FeatureLevel } from "./level.js";
import { failureOf, isMissed, replyOf, type Reply } from "./reply.js";

export interface NodeRequest {
  /** With its query. */
  readonly path: string;
  /** Without one, the method is GET. */
  readonly body?: Json;
  /** Tells Weir's success from that of another server. By default, a status does. */
  readonly isAnswer?: (body: Json) => boolean;
  /** How long the node may hold the request, beyond the timeout. */
  readonly waitMs?: number;
  /** How many asks the client has under way, with this one. An overloaded node gives a client with few a time to return. */
  readonly asks?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  /** Brings the timeout forward to when it aborts. */
  readonly interruption?: AbortSignal | undefined;
  /** Gets a reply that comes after the timeout. */
  readonly onLate?: (reply: Reply) => void;
  /** True if it is closed at its timeout. A series of requests that stay open would keep the process alive. */
  readonly closesAtTimeout?: boolean;
  /** True if a proxy need not pass the path on. Its refusal then counts as an empty answer. */
  readonly isOptional?: boolean;
}

/** The pause after so many failures in a row. It stays short for as long as an election may take. */
export function backoff(failures: number): number {
  const longest = Math.min(limits.BACKOFF_MAX_MS * 2 ** Math.max(failures - 16, 0), limits.BACKOFF_LONG_MS);
  return jittered(Math.min(limits.BACKOFF_MIN_MS * 2 ** (failures - 1), longest));
}

interface Node {
  readonly url: string;
  /** When it last failed, unless it has answered since. */
  failedAt: number;
  /** It is asked only if all others are suspect too, until then. */
  suspectUntil: number;
  /** Requests that are still open after their timeout. */
  readonly lingering: Set<AbortController>;
}

export class Nodes {
  readonly level = new FeatureLevel();
  readonly #context: Context;
  readonly #nodes: Node[];
  /** The time that a request gets because an answer has taken longer than the usual timeout. */
  #slowMs = 0;
  /** Until then, quicker answers do not shorten it. They may be those of a read or of another shard. */
  #slowUntil = -Infinity;

  constructor(context: Context) {
    this.#context = context;
    this.#nodes = context.settings.servers.map((url) => ({
      url,
      failedAt: -Infinity,
      suspectUntil: -Infinity,
      lingering: new Set(),
    }));
  }

  get count(): number {
    return this.#nodes.length;
  }

  /** All addresses, those first that are likeliest to answer. */
  get ranked(): string[] {
    const rank = (it: Node): number => Math.max(it.suspectUntil, it.failedAt, 0);
    return this.#nodes.toSorted((a, b) => rank(a) - rank(b)).map((it) => it.url);
  }

  /** Sends a request once. Throws only the reason of its signal. */
  async send(request: NodeRequest): Promise<Reply> {
    const node = this.#choose();
    const [sentAt, waitMs] = [now(), request.waitMs ?? 0];
    const onLate = (late: Reply): void => {
      this.#measure(now() - sentAt - waitMs);
      request.onLate?.(late);
    };
    const slowMs = sentAt < this.#slowUntil + limits.SLOW_COUNTS_FOR_MS ? this.#slowMs : 0;
    const timeoutMs = waitMs + Math.max(this.#context.settings.tryTimeoutMs, slowMs);
    const reply = await this.#try(node, { ...request, onLate }, timeoutMs);
    if (!isMissed(reply) && reply.kind !== "busy") this.#measure(now() - sentAt - waitMs);
    if (isMissed(reply)) {
      this.#context.stats.unanswered++;
      node.failedAt = now();
    } else {
      node.failedAt = node.suspectUntil = -Infinity;
    }
    return reply;
  }

  /** Notes how long an answer has taken, beyond its wait. */
  #measure(tookMs: number): void {
    const neededMs = tookMs > this.#context.settings.tryTimeoutMs ? Math.min(2 * tookMs, limits.SLOW_TRY_MAX_MS) : 0;
    if (neededMs < this.#slowMs && now() < this.#slowUntil) return;
    [this.#slowMs, this.#slowUntil] = [neededMs, now() + neededMs];
  }

  /** Sends a probe to one address. An answer does not make it the next to be asked, as it may yet decide nothing. */
  probe(url: string, request: NodeRequest, timeoutMs: number): Promise<Reply> {
    const node = this.#nodes.find((it) => it.url === url) ?? this.#choose();
    return this.#try(node, { ...request, interruption: this.#context.stopping }, timeoutMs);
  }

  /** Closes the requests that nobody waits for, so that the process can end. */
  stop(): void {
    for (const node of this.#nodes) for (const it of node.lingering) it.abort();
  }

  async #try(node: Node, request: NodeRequest, timeoutMs: number): Promise<Reply> {
    const controller = new AbortController();
    const stops = [onAbort(request.signal, () => controller.abort())];
    const exchange = this.#exchange(node.url, request, controller.signal).catch((error: unknown) =>
      failureOf(node.url, error),
    );
    const timedOut = new Promise<undefined>((resolve) => {
      const end = (): void => resolve(undefined);
      stops.push(timeout(timeoutMs, end), onAbort(request.interruption, end));
    });
    const reply = await Promise.race([exchange, timedOut]);
    for (const stop of stops) stop();
    if (controller.signal.aborted && (!reply || isMissed(reply))) request.signal?.throwIfAborted();
    if (reply) return reply;
    // Another try costs a whole timeout at a node that hangs, and nothing at one that refuses connections.
    node.suspectUntil = now() + limits.SUSPECT_MS;
    if (request.closesAtTimeout || this.#context.isStopped) controller.abort();
    else void linger(node, controller, exchange).then((late) => late && request.onLate?.(late));
    const when = request.interruption?.aborted ? "so far" : `within ${Math.round(timeoutMs)} ms`;
    return { kind: "silence", error: new Error(`${node.url}: no answer ${when}`) };
  }

  /** The first that has not failed, or else the one whose failure is oldest. */
  #choose(): Node {
    const at = now();
    const [first] = this.#nodes;
    if (first && Number.isFinite(first.failedAt) && at - first.failedAt > limits.RETURN_AFTER_MS) {
      // It is the nearest. One request finds out whether it is back.
      first.failedAt = at;
      return first;
    }
    const trusted = this.#nodes.filter((it) => it.suspectUntil <= at);
    return (trusted.length > 0 ? trusted : this.#nodes).reduce((best, it) => (it.failedAt < best.failedAt ? it : best));
  }

  async #exchange(url: string, request: NodeRequest, signal: AbortSignal): Promise<Reply> {
    // Called without a receiver, which browsers and edge runtimes insist on.
    const { fetch: send, token } = this.#context.settings;
    const response = await send(url + request.path, {
      method: request.body ? "POST" : "GET",
      headers: {
        ...(request.body && { "content-type": "application/json" }),
        ...(request.asks !== undefined && { "weir-asks": String(request.asks) }),
        ...(token !== undefined && { authorization: `Bearer ${token}` }),
      },
      body: request.body && JSON.stringify(request.body),
      redirect: "manual",
      signal,
    });
    const reply = replyOf(url, response.status, await textOf(response), request.isAnswer);
    if (reply.kind === "success") this.level.note(request.path, reply.body);
    return reply;
  }
}

/** Over HTTP/1.1, giving up a request closes its connection, and a slow node would then have to accept another. */
async function linger(node: Node, controller: AbortController, exchange: Promise<Reply>): Promise<Reply | undefined> {
  if (node.lingering.size >= limits.LINGERING_MAX) {
    controller.abort();
    return undefined;
  }
  node.lingering.add(controller);
  const stopTimer = after(limits.LINGER_MS, () => controller.abort(), true);
  const reply = await exchange;
  stopTimer();
  node.lingering.delete(controller);
  return isMissed(reply) ? undefined : reply;
}

/** After a stall of this process, the answer may be waiting unread, so the node gets more time. */
function timeout(ms: number, then: () => void): () => void {
  const arm = (leftMs: number, extensions: number): (() => void) => {
    const due = now() + leftMs;
    return after(leftMs, () => {
      if (now() - due > limits.STALL_MS && extensions > 0) stop = arm(limits.STALL_MS, extensions - 1);
      else then();
    });
  };
  let stop = arm(ms, 3);
  return () => stop();
}

async function textOf(response: Response): Promise<string> {
  const body = response.body as ReadableStream<Uint8Array> | null;
  if (typeof body?.getReader !== "function") return response.text();
  const [reader, decoder] = [body.getReader(), new TextDecoder()];
  let [text, bytes] = ["", 0];
  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    if ((bytes += next.value.length) > limits.ANSWER_BYTES_MAX) {
      await reader.cancel();
      throw new Error(`the answer has more than ${limits.ANSWER_BYTES_MAX} bytes`);
    }
    text += decoder.decode(next.value, { stream: true });
  }
  return text;
}
