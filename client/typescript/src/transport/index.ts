/**
 * Requests to the cluster. `Nodes` sends one to the node that seems best, `reply` says what came of it, and `Outbox`
 * repeats those that must arrive.
 */

import type { Context } from "../context.js";
import {
  ANSWER_BYTES_MAX,
  BACKOFF_LONG_MS,
  BACKOFF_MAX_MS,
  BACKOFF_MIN_MS,
  RETURN_AFTER_MS,
  STALL_MS,
  SUSPECT_MS,
} from "../limits.js";
import type { Json } from "../util/index.js";
import { after, jittered, now, onAbort } from "../util/time.js";
import { failureOf, replyOf, type Reply } from "./reply.js";

export interface NodeRequest {
  /** With its query. */
  readonly path: string;
  /** Without one, the method is GET. */
  readonly body?: Json;
  /** Tells Weir's success from that of another server. */
  readonly isAnswer: (body: Json) => boolean;
  /** How long the node may hold the request, beyond the timeout. */
  readonly waitMs?: number;
  readonly signal?: AbortSignal | undefined;
}

/** The pause after so many failures in a row. It stays short for as long as an election may take. */
export function backoff(failures: number): number {
  const longest = Math.min(BACKOFF_MAX_MS * 2 ** Math.max(failures - 16, 0), BACKOFF_LONG_MS);
  return jittered(Math.min(BACKOFF_MIN_MS * 2 ** (failures - 1), longest));
}

interface Node {
  readonly url: string;
  /** When it last failed, unless it has answered since. */
  failedAt: number;
  /** It is asked only if all others are suspect too, until then. */
  suspectUntil: number;
}

export class Nodes {
  readonly #context: Context;
  readonly #nodes: Node[];

  constructor(context: Context) {
    this.#context = context;
    this.#nodes = context.settings.servers.map((url) => ({ url, failedAt: -Infinity, suspectUntil: -Infinity }));
  }

  get count(): number {
    return this.#nodes.length;
  }

  /** Those that have lately failed, and not answered since. */
  get failing(): string[] {
    return this.#nodes.filter((it) => now() - it.failedAt <= SUSPECT_MS).map((it) => it.url);
  }

  /** Sends a request once. Throws only the reason of its signal. */
  async send(request: NodeRequest): Promise<Reply> {
    const node = this.#choose();
    const controller = new AbortController();
    const stopListening = onAbort(request.signal, () => controller.abort());
    const stopTimer = timeout((request.waitMs ?? 0) + this.#context.settings.tryTimeoutMs, controller);
    let reply: Reply;
    try {
      reply = await this.#exchange(node.url, request, controller.signal);
    } catch (error) {
      request.signal?.throwIfAborted();
      reply = failureOf(node.url, error);
      // Another try costs a whole timeout at a node that hangs, and nothing at one that refuses connections.
      if (controller.signal.aborted) node.suspectUntil = now() + SUSPECT_MS;
    } finally {
      stopTimer();
      stopListening();
    }
    if (reply.kind === "silence" || reply.kind === "refusal") {
      this.#context.stats.unanswered++;
      node.failedAt = now();
    } else {
      node.failedAt = node.suspectUntil = -Infinity;
    }
    return reply;
  }

  /** The first that has not failed, or else the one whose failure is oldest. */
  #choose(): Node {
    const at = now();
    const [first] = this.#nodes;
    if (first && Number.isFinite(first.failedAt) && at - first.failedAt > RETURN_AFTER_MS) {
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
        ...(token !== undefined && { authorization: `Bearer ${token}` }),
      },
      body: request.body && JSON.stringify(request.body),
      redirect: "manual",
      signal,
    });
    return replyOf(url, response.status, await textOf(response), request.isAnswer);
  }
}

/** After a stall of this process, the answer may be waiting unread, so the node gets more time. */
function timeout(ms: number, controller: AbortController): () => void {
  const arm = (leftMs: number, extensions: number): (() => void) => {
    const due = now() + leftMs;
    return after(leftMs, () => {
      if (now() - due > STALL_MS && extensions > 0) stop = arm(STALL_MS, extensions - 1);
      else controller.abort(new Error(`no answer within ${Math.round(ms)} ms`));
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
    if ((bytes += next.value.length) > ANSWER_BYTES_MAX) {
      await reader.cancel();
      throw new Error(`the answer has more than ${ANSWER_BYTES_MAX} bytes`);
    }
    text += decoder.decode(next.value, { stream: true });
  }
  return text;
}
