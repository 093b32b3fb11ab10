/** One silence of the cluster about one target. It reads no clock. */

import { DeniedError } from "../errors.js";
import { IDLE_MS, PROBE_EVERY_MS, REFUSAL_STANDS_MS, SILENT_NODES_MIN } from "../limits.js";
import type { Settings } from "../options.js";

export class Breaker {
  /** When the first unanswered request was sent. */
  readonly since: number;
  /** When a call last needed the target. */
  neededAt: number;
  /** Why the last request failed. */
  error: Error | undefined;
  /** True once the silence has become an outage. */
  hasBegun = false;
  /** The loop that sends the probes. */
  prober: symbol | undefined;
  readonly #settings: Settings;
  readonly #silentNodes = new Set<string>();
  #missedAt: number;
  #refused: { readonly at: number; readonly error: DeniedError } | undefined;

  constructor(since: number, settings: Settings) {
    this.since = this.neededAt = this.#missedAt = since;
    this.#settings = settings;
  }

  missed(at: number, error: Error, nodes: readonly string[]): void {
    const { ungatedAfterMs, servers } = this.#settings;
    for (const node of nodes) this.#silentNodes.add(node);
    [this.#missedAt, this.error] = [at, error];
    if (error instanceof DeniedError) this.#refused = { at, error };
    // One node that hangs can use up all of the time, while the others would answer.
    const areEnough = this.#silentNodes.size >= Math.min(SILENT_NODES_MIN, servers.length);
    this.hasBegun ||= areEnough && at - this.since >= ungatedAfterMs;
  }

  /** An outage needs fresh evidence. Where probes cannot run, as between the requests of an edge runtime, calls ask. */
  isOut(at: number): boolean {
    return this.hasBegun && at - this.#missedAt < this.#settings.tryTimeoutMs + 3 * PROBE_EVERY_MS;
  }

  isIdle(at: number): boolean {
    return at - this.neededAt >= IDLE_MS;
  }

  /** Misses that are far apart are separate silences. */
  isForgotten(at: number): boolean {
    return at - this.#missedAt >= IDLE_MS;
  }

  /** The refusal that keeps this silence from letting calls through. */
  refusal(at: number): DeniedError | undefined {
    return this.#refused && at - this.#refused.at < REFUSAL_STANDS_MS ? this.#refused.error : undefined;
  }
}
