/** One silence of the cluster about one target. It reads no clock. */

import { DeniedError } from "../errors.js";
import * as limits from "../limits.js";
import type { Settings } from "../options.js";

interface Failure {
  readonly at: number;
  /** True if its host refused the probe at once, or the node answered without recent evidence of a quorum. */
  readonly isUp: boolean;
}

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
  /** The last failed probe of each node. A missed ask says nothing about its node, which may be waiting for another. */
  readonly #failures = new Map<string, Failure>();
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

  /** When a failed probe must be followed, so that each unprobed node has a timeout before `dueAt`, and the last half of one. */
  get probeBy(): number {
    const unprobed = this.#silentNodesMin - this.#failures.size;
    return this.#failures.size > 0 && unprobed > 0
      ? this.dueAt - (unprobed - 0.5) * this.#settings.tryTimeoutMs
      : Infinity;
  }

  get #silentNodesMin(): number {
    return Math.min(limits.SILENT_NODES_MIN, this.#settings.servers.length);
  }

  /** Notes a request without an answer. That alone begins no outage, since the nodes may only be slow. */
  missed(at: number, error: Error): void {
    [this.#missedAt, this.error] = [at, error];
    if (error instanceof DeniedError) this.#refused = { at, error };
  }

  /** Notes that a quorum worked at `evidenceAt`. True if that is so recent that the silence begins anew. */
  lived(evidenceAt: number, at: number): boolean {
    this.since = Math.max(this.since, evidenceAt);
    if (at - evidenceAt >= Math.max(this.#settings.ungatedAfterMs / limits.SILENCE_PARTS, limits.RECENT_MS))
      return false;
    this.#failures.clear();
    this.#failedProbes = 0;
    return true;
  }

  /** Notes that this process stood still, which says nothing about the cluster. */
  stalled(forMs: number, at: number): void {
    if (!this.hasBegun) this.since = Math.min(this.since + forMs, at);
  }

  /** The node to probe after a failure. They take turns, but once the outage is due, those that are up are asked again. */
  nextProbed(ranked: readonly string[], at: number): string {
    const isDue = !this.hasBegun && at >= this.dueAt;
    const rank = (node: string): number => {
      const failure = this.#failures.get(node);
      return !failure ? -1 : isDue && !this.#counts(failure) ? -2 : failure.at;
    };
    return ranked.reduce((best, it) => (rank(it) < rank(best) ? it : best));
  }

  /** A node that was up may have seen a restart or an election end since, so its word counts only if it covers the whole silence. */
  #counts(failure: Failure): boolean {
    return !failure.isUp || failure.at >= this.dueAt;
  }

  /** Notes a probe that has failed, or without an error has shown no recent evidence. True if that begins the outage. */
  probeFailed(at: number, node: string, error: Error | undefined, isRefused = false): boolean {
    this.missed(at, error ?? this.error ?? new Error(`${node} knows of no quorum`));
    this.#failures.set(node, { at, isUp: isRefused || !error });
    // One node that hangs can use up all of the time, while the others would answer.
    const silentNodes = [...this.#failures.values()].filter((it) => this.#counts(it)).length;
    const areEnough = silentNodes >= this.#silentNodesMin;
    if (++this.#failedProbes < limits.PROBES_TO_BEGIN || !areEnough || at < this.dueAt || this.hasBegun) return false;
    return (this.hasBegun = true);
  }

  /** An outage needs fresh evidence. Where probes cannot run, as between the requests of an edge runtime, calls ask. */
  isOut(at: number): boolean {
    return this.hasBegun && at - this.#missedAt < 2 * this.#settings.tryTimeoutMs + 3 * limits.PROBE_EVERY_MS;
  }

  /** True if nothing has failed for so long that no call can be asking any more. */
  isCalm(at: number): boolean {
    return at - this.#missedAt >= limits.CALM_MS;
  }

  isIdle(at: number): boolean {
    return at - this.neededAt >= limits.IDLE_MS;
  }

  /** Misses that are far apart are separate silences. */
  isForgotten(at: number): boolean {
    return at - this.#missedAt >= limits.IDLE_MS && at >= (this.prober?.dueAt ?? at);
  }

  /** The refusal that keeps this silence from letting calls through. */
  refusal(at: number): DeniedError | undefined {
    return this.#refused && at - this.#refused.at < limits.REFUSAL_STANDS_MS ? this.#refused.error : undefined;
  }
}
