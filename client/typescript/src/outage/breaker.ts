/** One silence of the cluster about one target. It reads no clock. */

import { DeniedError } from "../errors.js";
import { IDLE_MS, PROBE_EVERY_MS, REFUSAL_STANDS_MS } from "../limits.js";
import type { Settings } from "../options.js";

type Times = Pick<Settings, "ungatedAfterMs" | "tryTimeoutMs">;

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
  readonly #times: Times;
  #missedAt: number;
  #refused: { readonly at: number; readonly error: DeniedError } | undefined;

  constructor(since: number, times: Times) {
    this.since = this.neededAt = this.#missedAt = since;
    this.#times = times;
  }

  missed(at: number, error: Error): void {
    [this.#missedAt, this.error] = [at, error];
    if (error instanceof DeniedError) this.#refused = { at, error };
    this.hasBegun ||= at - this.since >= this.#times.ungatedAfterMs;
  }

  /** An outage needs fresh evidence. Where probes cannot run, as between the requests of an edge runtime, calls ask. */
  isOut(at: number): boolean {
    return this.hasBegun && at - this.#missedAt < this.#times.tryTimeoutMs + 3 * PROBE_EVERY_MS;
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
