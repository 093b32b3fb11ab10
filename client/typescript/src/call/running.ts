/** A call from its admission to its release, with the timers that keep its grant alive. */

import { WeirError } from "../errors.js";
import { EXTEND_EVERY_MS, RETRY_MAX_MS, SEND_SPREAD_USUAL_MS, WINDOW_MIN_MS } from "../limits.js";
import { obviousVerdict } from "../provider/obvious.js";
import { LEFT } from "../provider/response.js";
import { after } from "../util/time.js";
import type { Attempt, Granted, Terms } from "./attempt.js";
import type { Parts } from "./parts.js";
import { endingOf, release, warnOfUnused, type Ending, type Released, type Result } from "./release.js";

/** Timers refer to this and not to the `Grant`, so that one which its user has forgotten can be collected. */
export class Running {
  readonly attempt: Attempt;
  terms: Terms;
  released: Promise<Released> | undefined;
  /** How the call has ended, once it is released. */
  ending: Ending | undefined;
  /** Whether the call fails over, once a node has said so. */
  failOver: boolean | undefined;
  readonly #parts: Parts;
  /** From when the call last had the chance to be sent; `undefined` if that was too late. */
  #departure: Departure | undefined;
  #isLeft = false;
  #stopBeat: (() => void) | undefined;
  #stopConfirmation: (() => void) | undefined;

  constructor(parts: Parts, attempt: Attempt, terms: Terms) {
    [this.#parts, this.attempt, this.terms] = [parts, attempt, terms];
    if ("grant" in terms) parts.context.stats.admitted++;
    this.begin(terms);
  }

  /** False if the call was released meanwhile. The terms are then given back. */
  begin(terms: Terms): boolean {
    if (this.released) {
      if (!("grant" in terms)) terms.end({ outcome: "not_sent" });
      this.attempt.giveUp();
      return false;
    }
    this.terms = terms;
    if (!("grant" in terms)) return true;
    this.isCurrent();
    this.#beat(terms);
    if (terms.confirmAfterMs !== undefined) {
      // Not while `renew` could still let the call go later than it is said to have gone.
      const dueMs = Math.max(terms.confirmAfterMs, terms.sendWithinMs + 2);
      this.#stopConfirmation = after(dueMs, () => void this.#extend(terms, this.#departure?.lateMs()), true);
    }
    return true;
  }

  isCurrent(): boolean {
    if (this.released) return false;
    if (!("grant" in this.terms)) return true;
    this.#departure?.cancel();
    const isInTime = this.terms.lateMs() <= this.terms.sendWithinMs;
    this.#departure = isInTime ? new Departure(this.#parts, this.terms) : undefined;
    return isInTime;
  }

  stopTimers(): void {
    this.#stopBeat?.();
    this.#stopConfirmation?.();
    this.#stopBeat = undefined;
  }

  /** Ends the call as its program says. Throws if the result is malformed. */
  release(result: Result): Promise<Released> {
    const ending = endingOf(result);
    if (!this.released) warnOfUnused(this.#parts, result);
    else if (ending.actual ?? ending.response) {
      const remedy = "for background work, use weir.release(grant.handle, result)";
      this.#parts.context.warnOnce(`the use in a grant's second release is ignored; ${remedy}`);
    }
    return this.end(ending);
  }

  /**
   * Ends a call whose request was aborted before its response. An SDK aborts in the same way at its own timeout, which
   * counts against the upstream. Only its error tells that, so this gives the error the time to end the call first.
   */
  leave(): void {
    this.#isLeft = true;
    after(0, () => void this.end({ response: LEFT }));
  }

  /** Only the first ending counts. */
  end(given: Ending): Promise<Released> {
    if (this.released) return this.released;
    const ending = this.#isLeft && !given.response ? { response: LEFT } : given;
    this.ending = ending;
    this.stopTimers();
    const { terms } = this;
    if ("grant" in terms) {
      if (ending.outcome === "not_sent") this.#departure?.cancel();
      const held = { grant: terms.grant, target: this.attempt.call.target, lateMs: this.#departure?.lateMs() };
      this.released = this.#parts.outbox.track(release(this.#parts, held, ending));
      void this.released.then((it) => (this.failOver = it.failOver));
      return this.released;
    }
    terms.end(ending);
    if (ending.outcome === "not_sent") this.attempt.giveUp();
    return (this.released = Promise.resolve({
      status: "ungated",
      ...(ending.response && obviousVerdict(ending.response)),
    }));
  }

  /** For a grant that was collected. Nothing is known of when its call was sent. */
  abandon(): void {
    if (this.released) return;
    this.#parts.context.warn(
      "abandoned",
      "a grant was never released; use run or `await using`, and read or cancel every body",
    );
    this.#departure = undefined;
    void this.end({ outcome: "failed" });
  }

  #beat(terms: Granted): void {
    const beat = (): void => {
      this.#beat(terms);
      void this.#extend(terms, undefined);
    };
    this.#stopBeat = after(terms.extendEveryMs ?? EXTEND_EVERY_MS, beat, true);
  }

  async #extend(terms: Granted, lateMs: number | undefined): Promise<void> {
    const { outbox, context } = this.#parts;
    const request = { path: "/v1/extend", body: { grant: terms.grant, sent_late_ms: lateMs } };
    const forMs = Math.min(terms.extendEveryMs ?? Infinity, RETRY_MAX_MS);
    const answer = await outbox.deliver(request, { forMs, isBackground: true });
    if (!this.#stopBeat || this.terms !== terms) return;
    const call = `a running call to ${JSON.stringify(this.attempt.call.target)}`;
    if (answer instanceof WeirError) {
      context.warn("extend", `the grant of ${call} could not be extended: ${answer.message}`);
    } else if (answer.status !== "extended") {
      this.stopTimers();
      context.warn("ended", `the grant of ${call} has ended, and others may have its slots`);
    }
  }
}

/**
 * How late a call leaves this process. Code that sends at once only queues its request: the event loop has to turn once
 * to connect, and again to write. On a busy loop that takes far longer than the node's answer.
 */
class Departure {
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
