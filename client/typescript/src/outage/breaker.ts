/** One silence of the cluster about one target. It reads no clock. */

import { DeniedError } from "../errors.js";
import {
  CALM_MS,
  IDLE_MS,
  PROBE_EVERY_MS,
  PROBES_TO_BEGIN,
  RECENT_MS,
  REFUSAL_STANDS_MS,
  SILENCE_PARTS,
  SILENT_NODES_MIN,
} from "../limits.js";
import type { Settings } from "../options.js";

export class Breaker {
  /** When the silence began. Evidence of a quorum moves that forward, and so does a stall of this process. */
  since: number;
  /** When a call last needed the target. */
  neededAt: number;
  /** Why the last request failed. */
  error: Error | undefined;
  /** True once the silence has become an outage. */
  hasBegun = false;
  /** The loop that sends the probes, and the time after which another takes over. An edge runtime may drop it. */
  prober: { dueAt: number } | undefined;
  readonly #settings: Settings;
  readonly #silentNodes = new Set<string>();
  #failedProbes = 0;
  #missedAt: number;
  #refused: { readonly at: number; readonly error: DeniedError } | undefined;

  constructor(since: number, settings: Settings) {
    this.since = this.neededAt = this.#missedAt = since;
    this.#settings = settings;
  }

  /** The time from which the silence can be an outage. */
  get dueAt(): number {
    return this.since + this.#settings.ungatedAfterMs;
  }

  /** Notes a request without an answer. That alone begins no outage, since the nodes may only be slow. */
  missed(at: number, error: Error, nodes: readonly string[]): void {
    for (const node of nodes) this.#silentNodes.add(node);
    [this.#missedAt, this.error] = [at, error];
    if (error instanceof DeniedError) this.#refused = { at, error };
  }

  /** Notes that a quorum worked at `evidenceAt`. True if that is so recent that the silence begins anew. */
  lived(evidenceAt: number, at: number): boolean {
    this.since = Math.max(this.since, evidenceAt);
    if (at - evidenceAt >= Math.max(this.#settings.ungatedAfterMs / SILENCE_PARTS, RECENT_MS)) return false;
    this.#silentNodes.clear();
    this.#failedProbes = 0;
    return true;
  }

  /** Notes that this process stood still, which says nothing about the cluster. */
  stalled(forMs: number, at: number): void {
    if (!this.hasBegun) this.since = Math.min(this.since + forMs, at);
  }

  /** Notes a probe that has failed, or has shown no recent evidence of a quorum. True if that begins the outage. */
  probeFailed(at: number, node: string, error: Error | undefined): boolean {
    this.missed(at, error ?? this.error ?? new Error(`${node} knows of no quorum`), [node]);
    // One node that hangs can use up all of the time, while the others would answer.
    const areEnough = this.#silentNodes.size >= Math.min(SILENT_NODES_MIN, this.#settings.servers.length);
    if (++this.#failedProbes < PROBES_TO_BEGIN || !areEnough || at < this.dueAt || this.hasBegun) return false;
    return (this.hasBegun = true);
  }

  /** An outage needs fresh evidence. Where probes cannot run, as between the requests of an edge runtime, calls ask. */
  isOut(at: number): boolean {
    return this.hasBegun && at - this.#missedAt < 2 * this.#settings.tryTimeoutMs + 3 * PROBE_EVERY_MS;
  }

  /** True if nothing has failed for so long that no call can be asking any more. */
  isCalm(at: number): boolean {
    return at - this.#missedAt >= CALM_MS;
  }

  isIdle(at: number): boolean {
    return at - this.neededAt >= IDLE_MS;
  }

  /** Misses that are far apart are separate silences. */
  isForgotten(at: number): boolean {
    return at - this.#missedAt >= IDLE_MS && at >= (this.prober?.dueAt ?? at);
  }

  /** The refusal that keeps this silence from letting calls through. */
  refusal(at: number): DeniedError | undefined {
    return this.#refused && at - this.#refused.at < REFUSAL_STANDS_MS ? this.#refused.error : undefined;
  }
}
