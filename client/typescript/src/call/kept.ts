/**
 * Releases that no node has answered in time. From feature level 5 they correct the estimates of grants that have expired, so
 * they wait for the cluster. The client does not know the shards, so each target has a queue of its own.
 */

import type { Context } from "../context.js";
import { InvalidError } from "../errors.js";
import * as limits from "../limits.js";
import { obviousVerdict } from "../provider/obvious.js";
import { forReport } from "../provider/response.js";
import type { Nodes } from "../transport/index.js";
import { byteLength, textsOf, type Json } from "../util/index.js";
import { after, jittered, now } from "../util/time.js";
import type { Ending } from "./release.js";

interface Kept {
  /** The fields that a node takes in any case. */
  readonly bare: Json;
  /** Missing once a node has refused it. */
  ending: Ending | undefined;
  readonly endedAt: number;
  readonly bytes: number;
}

interface Queue {
  readonly target: string;
  readonly releases: Set<Kept>;
  failedAt: number;
  /** Its sender, which counts as gone after `until`. An edge runtime drops what a request left unfinished. */
  sender?: { readonly done: Promise<void>; until: number } | undefined;
}

/**
 * The call is billed the same, but what the provider said of its limits is out of date, and must not start a hold. A refusal
 * goes without its response, because a node would find the wait in the error's text too.
 */
function lasting(ending: Ending): Ending {
  if (!ending.response) return ending;
  const { verdict, retryInMs } = obviousVerdict(ending.response);
  return verdict === "throttled" || verdict === "exhausted"
    ? { actual: ending.actual, outcome: "throttled", retryAfterMs: retryInMs }
    : { ...ending, response: forReport(ending.response) };
}

function bodyOf({ bare, ending, endedAt }: Kept): Json {
  if (!ending) return bare;
  const { outcome, actual, response, retryAfterMs = 0, throttledDimension } = ending;
  const leftMs = Math.floor(retryAfterMs - (now() - endedAt));
  const refusal = { retry_after_ms: leftMs > 0 ? leftMs : undefined, throttled_dimension: throttledDimension };
  return { ...bare, outcome, actual, response, ...refusal };
}

export class KeptReleases {
  readonly #context: Context;
  readonly #nodes: Nodes;
  /** Those that were tried longest ago come first. */
  readonly #queues = new Map<string, Queue>();
  #count = 0;
  #bytes = 0;
  /** An overloaded node has asked for a pause until then. */
  #notBefore = -Infinity;
  /** When the next round of tries will have ended, unless the runtime has dropped it. */
  #roundUntil = -Infinity;
  #stopTimer: (() => void) | undefined;

  constructor(context: Context, nodes: Nodes) {
    [this.#context, this.#nodes] = [context, nodes];
  }

  get isEmpty(): boolean {
    return this.#count === 0;
  }

  /** False if there is no room, the client is closed, or the cluster corrects no estimates. */
  keep(target: string, bare: Json, given: Ending | undefined, endedAt: number): boolean {
    if (this.#context.isStopped || !this.#nodes.level.isAtLeast5) return false;
    const ending = given && lasting(given);
    const bytes = byteLength(JSON.stringify([bare, ending]));
    if (this.#count >= limits.KEPT_MAX || this.#bytes + bytes > limits.KEPT_BYTES_MAX) return false;
    const queue = this.#queues.get(target) ?? { target, releases: new Set(), failedAt: now() };
    this.#queues.set(target, queue);
    queue.releases.add({ bare, ending, endedAt, bytes });
    this.#count++;
    this.#bytes += bytes;
    if (now() >= this.#roundUntil) this.#schedule();
    return true;
  }

  /** Sends the releases of the targets that were heard of since their last failure. It ends at once if there are none. */
  async flush(heardAt: (target: string) => number): Promise<void> {
    const live = [...this.#queues.values()].filter((it) => it.sender ?? heardAt(it.target) > it.failedAt);
    await Promise.all(live.map((it) => this.#drain(it)));
  }

  /** Gives up all releases. */
  stop(): void {
    this.#stopTimer?.();
    for (const queue of this.#queues.values()) {
      for (const release of queue.releases) this.#drop(queue, release, "the client was closed");
    }
  }

  #schedule(): void {
    const pauseMs = Math.max(this.#notBefore - now(), 0) + jittered(limits.KEPT_EVERY_MS);
    this.#roundUntil = now() + pauseMs + 2 * limits.RETRY_MAX_MS;
    this.#stopTimer?.();
    this.#stopTimer = after(pauseMs, () => void this.#round(), true);
  }

  /** Tries one release of each target. They share one pause, in which nothing keeps the process alive. */
  async #round(): Promise<void> {
    const stalled = [...this.#queues.values()].filter((it) => now() >= (it.sender?.until ?? -Infinity));
    const tries = stalled.slice(0, limits.FIRST_TRIES_MAX).map(async (queue) => {
      this.#queues.delete(queue.target);
      this.#queues.set(queue.target, queue);
      if (await this.#sendSome(queue, 1)) void this.#drain(queue);
    });
    await Promise.all(tries);
    this.#roundUntil = -Infinity;
    if (!this.isEmpty) this.#schedule();
  }

  /** Sends until a release gets no answer, and doubles their number with each round trip. */
  #drain(queue: Queue): Promise<void> {
    if (queue.sender && now() < queue.sender.until) return queue.sender.done;
    const send = async (): Promise<void> => {
      for (let width = 1; await this.#sendSome(queue, width); width = Math.min(2 * width, limits.REPEATS_MAX)) {
        sender.until = now() + 2 * limits.RETRY_MAX_MS;
      }
      if (queue.sender === sender) queue.sender = undefined;
    };
    const sender = { done: send(), until: now() + 2 * limits.RETRY_MAX_MS };
    queue.sender = sender;
    return sender.done;
  }

  /** True if it has sent any, and all were answered. */
  async #sendSome(queue: Queue, width: number): Promise<boolean> {
    const tries: Promise<boolean>[] = [];
    for (const release of queue.releases) {
      if (tries.length === width || now() < this.#notBefore) break;
      if (now() - release.endedAt < limits.KEPT_FOR_MS) tries.push(this.#send(queue, release));
      else this.#drop(queue, release, "no node has answered for 24 hours");
    }
    return tries.length > 0 && (await Promise.all(tries)).every(Boolean);
  }

  async #send(queue: Queue, release: Kept): Promise<boolean> {
    const signal = this.#context.stopping;
    const request = { path: "/v1/release", body: bodyOf(release), closesAtTimeout: true, signal };
    // It throws only when the client is closed.
    const reply = await this.#nodes.send(request).catch(() => undefined);
    if (reply?.kind === "success") {
      if (this.#remove(queue, release)) this.#context.stats.released++;
      this.#context.warnOfIgnored(queue.target, textsOf(reply.body.ignored));
      return true;
    }
    if (reply?.kind === "problem") {
      if (reply.error instanceof InvalidError && release.ending) {
        const why = reply.error.message;
        this.#context.warn("result", `a call keeps its estimate, because its result was refused: ${why}`);
        release.ending = undefined;
      } else this.#drop(queue, release, reply.error.message);
      return true;
    }
    if (reply?.kind === "busy") this.#notBefore = now() + Math.min(reply.retryInMs, limits.PAUSE_MAX_MS);
    queue.failedAt = now();
    // One that no node takes must not hold up the others.
    if (queue.releases.delete(release)) queue.releases.add(release);
    return false;
  }

  /** False if it was not waiting any more. */
  #remove(queue: Queue, release: Kept): boolean {
    if (!queue.releases.delete(release)) return false;
    this.#count--;
    this.#bytes -= release.bytes;
    if (queue.releases.size === 0) this.#queues.delete(queue.target);
    return true;
  }

  #drop(queue: Queue, release: Kept, why: string): void {
    if (!this.#remove(queue, release)) return;
    this.#context.stats.releasesDropped++;
    this.#context.warn("release", `a call keeps its estimate, because it could not be released: ${why}`);
  }
}
