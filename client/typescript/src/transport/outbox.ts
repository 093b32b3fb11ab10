/** Requests that are repeated until a node answers, and the means to wait for them. */

import { DeniedError, UnavailableError, WeirError } from "../errors.js";
import * as limits from "../limits.js";
import type { Json } from "../util/index.js";
import { jittered, now, onAbort, sleep, within } from "../util/time.js";
import { backoff, type NodeRequest, type Nodes } from "./index.js";
import type { Reply } from "./reply.js";
import { Turns } from "./turns.js";

export interface Persistence {
  /** How long it is repeated. Each node is tried in any case, unless one asks for a pause. */
  readonly forMs?: number;
  /** True if the pauses need not keep the process alive. */
  readonly isBackground?: boolean;
}

/** True if `deliver` has ended without the cluster's last word. */
export const isTransient = (answer: Json | WeirError): boolean =>
  answer instanceof UnavailableError || (answer instanceof WeirError && answer.reason === "overloaded");

export class Outbox {
  readonly #nodes: Nodes;
  /** With the time at which each began. */
  readonly #pending = new Map<Promise<unknown>, number>();
  /** What ends each delivery that is under way, also with the time at which it began. */
  readonly #deliveries = new Map<AbortController, number>();
  /** By path. Repeats wait apart, so that a shard that does not answer holds up no first try at another. */
  readonly #lanes = new Map<string, Turns>();
  readonly #tryTimeoutMs: number;
  #isStopped = false;

  constructor(nodes: Nodes, tryTimeoutMs: number) {
    [this.#nodes, this.#tryTimeoutMs] = [nodes, tryTimeoutMs];
  }

  /** The answer, or why there is none. Throws only the reason of the request's signal. */
  async deliver(request: NodeRequest, persistence: Persistence = {}): Promise<Json | WeirError> {
    const [controller, began] = [new AbortController(), now()];
    const stopListening = onAbort(request.signal, () => controller.abort());
    forgetDropped(this.#deliveries);
    this.#deliveries.set(controller, began);
    try {
      return await this.#repeat({ ...request, signal: controller.signal }, persistence);
    } catch (error) {
      request.signal?.throwIfAborted();
      if (!controller.signal.aborted) throw error;
      return new UnavailableError("the client was closed before a node answered", now() - began, undefined);
    } finally {
      this.#deliveries.delete(controller);
      stopListening();
    }
  }

  /** Asks for the cluster's feature level. Returns why that has to be tried again. */
  async learnLevel(target: string, persistence: Persistence = {}): Promise<WeirError | undefined> {
    const { level } = this.#nodes;
    const path = `/v1/liveness?target=${encodeURIComponent(target)}`;
    const answer = await this.deliver({ path, isAnswer: () => true, isOptional: true }, persistence);
    if (isTransient(answer)) return answer as WeirError;
    // A node of release 1.0 does not have the path. A lack of rights to the target shows nothing.
    if (!(answer instanceof DeniedError)) level.note(path, {});
    return undefined;
  }

  async #repeat(request: NodeRequest, persistence: Persistence): Promise<Json | WeirError> {
    const { forMs = limits.RETRY_MAX_MS, isBackground = false } = persistence;
    const [{ signal }, began] = [request, now()];
    let reply: Reply = {
      kind: "busy",
      retryInMs: limits.BACKOFF_MAX_MS,
      error: new Error("too many requests are under way"),
    };
    let refusal: WeirError | undefined;
    for (let tries = 1; ; tries++) {
      const turns = this.#turnsOf(request, tries);
      const turn = await turns.take({
        until: Math.max(began + forMs, now() + this.#tryTimeoutMs),
        signal,
        isBackground,
      });
      if (!turn) break;
      try {
        signal?.throwIfAborted();
        reply = await this.#nodes.send({ ...request, closesAtTimeout: isBackground && tries > 1 });
        if (reply.kind === "success") return reply.body;
        if (reply.kind === "problem") return reply.error;
        if (reply.kind === "silence" && request.isOptional && (reply.status ?? 500) < 500) return {};
        if (reply.kind === "refusal") refusal = reply.error;
        const isFirstRound = tries < this.#nodes.count && reply.kind !== "busy";
        const pauseMs = reply.kind === "busy" ? jittered(2 * reply.retryInMs) : isFirstRound ? 0 : backoff(tries);
        if (this.#isStopped || (!isFirstRound && pauseMs >= began + forMs - now())) break;
        // It keeps its turn meanwhile, which bounds the rate of all repeats together.
        if (pauseMs > 0) await sleep(pauseMs, signal, isBackground);
      } finally {
        turns.end(turn);
      }
    }
    signal?.throwIfAborted();
    if (reply.kind === "busy") return new WeirError("overloaded", reply.error.message, reply);
    return refusal ?? new UnavailableError(`no node answers: ${reply.error.message}`, now() - began, reply.error);
  }

  #turnsOf(request: NodeRequest, tries: number): Turns {
    const [kind, width] = tries === 1 ? ["first", limits.FIRST_TRIES_MAX] : ["repeat", limits.REPEATS_MAX];
    const lane = `${kind} ${request.path.replace(/\?.*/, "")}`;
    const turns = this.#lanes.get(lane) ?? new Turns(width, 2 * this.#tryTimeoutMs + limits.BACKOFF_LONG_MS);
    this.#lanes.set(lane, turns);
    return turns;
  }

  /** True if no more work should begin. */
  isFull(): boolean {
    forgetDropped(this.#pending);
    return this.#pending.size >= limits.DELIVERIES_MAX;
  }

  /** Makes `flush` wait for this. */
  track<T>(work: Promise<T>): Promise<T> {
    const forget = (): void => void this.#pending.delete(work);
    this.#pending.set(work, now());
    work.then(forget, forget);
    return work;
  }

  /** True if all that is under way now has ended in time. */
  async flush(timeoutMs: number): Promise<boolean> {
    return (await within(timeoutMs, Promise.allSettled(this.#pending.keys()))) !== undefined;
  }

  /** Gives up all that is under way, so that the process can end. A later request is tried once. */
  stop(): void {
    this.#isStopped = true;
    for (const delivery of this.#deliveries.keys()) delivery.abort();
  }
}

/** An edge runtime drops what a request left unfinished. That must not fill the outbox for ever. */
function forgetDropped(beginnings: Map<unknown, number>): void {
  for (const [work, began] of beginnings) {
    if (now() - began < 6 * limits.RETRY_MAX_MS) break;
    beginnings.delete(work);
  }
}
