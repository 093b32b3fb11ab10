/**
 * How late a call leaves this process. Code that sends at once only queues its request: the event loop has to turn once
 * to connect, and again to write. On a busy loop that takes far longer than the node's answer.
 */

import { SEND_SPREAD_USUAL_MS, WINDOW_MAX_MS, WINDOW_MIN_MS, WINDOW_SAMPLES } from "../limits.js";
import { after } from "../util/time.js";
import type { Granted } from "./attempt.js";
import type { Parts } from "./parts.js";

export class Departure {
  readonly #parts: Parts;
  readonly #terms: Granted;
  readonly #handedOutMs: number;
  #lateMs: number | undefined;
  /** Set until the loop has turned twice. */
  #stopTimer: (() => void) | undefined;

  /** For a grant that is handed to its caller now. */
  constructor(parts: Parts, terms: Granted) {
    [this.#parts, this.#terms, this.#handedOutMs] = [parts, terms, terms.lateMs()];
    this.#stopTimer = after(0, () => (this.#stopTimer = after(0, () => this.#measure(), true)), true);
  }

  /** How late the call was sent at most, if it has been by now; `undefined` if that is beyond its reply window. */
  lateMs(): number | undefined {
    if (this.#stopTimer) this.#measure();
    return this.#lateMs;
  }

  /** Says that the call was not sent. */
  cancel(): void {
    this.#stopTimer?.();
    this.#stopTimer = undefined;
  }

  #measure(): void {
    this.cancel();
    const [lateMs, { sendWithinMs }] = [this.#terms.lateMs(), this.#terms];
    const turnsMs = lateMs - this.#handedOutMs;
    // The next grants get windows with room for such turns.
    if (turnsMs > WINDOW_MIN_MS / 2) this.#parts.window.note(lateMs);
    if (lateMs <= sendWithinMs) this.#lateMs = lateMs;
    else if (lateMs > sendWithinMs + SEND_SPREAD_USUAL_MS) {
      const fault = `the event loop was busy for ${Math.round(turnsMs)} ms after a grant, which may have delayed its call`;
      this.#parts.context.warn("blocked", `${fault}; the cap holds only if the policy's send_spread covers that`);
    }
  }
}

/** How much time to ask for between a node's answer and the sending of the call. */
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
