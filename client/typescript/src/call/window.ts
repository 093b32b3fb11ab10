/** How much time to ask for between a node's answer and the sending of the call. */

import { WINDOW_MAX_MS, WINDOW_MIN_MS, WINDOW_SAMPLES } from "../limits.js";

export class ReplyWindow {
  readonly #latesMs: number[] = [];

  note(lateMs: number): void {
    if (this.#latesMs.push(lateMs) > WINDOW_SAMPLES) this.#latesMs.shift();
  }

  /** The slowest answer is ignored: replacing a rare late grant costs less than a long window for all. */
  get ms(): number {
    const usualMs = this.#latesMs.toSorted((a, b) => b - a)[1] ?? 0;
    return Math.min(Math.max(2 * usualMs, WINDOW_MIN_MS), WINDOW_MAX_MS);
  }
}
