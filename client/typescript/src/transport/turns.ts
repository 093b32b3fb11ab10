/** A bound on the requests under way, with a queue for the others. */

import { TURN_CHECK_MS } from "../limits.js";
import { after, now, onAbort } from "../util/time.js";

/** The right to send one request. */
export interface Turn {
  readonly expiresAt: number;
}

export interface Waiting {
  /** The time at which to give up. */
  readonly until: number;
  readonly signal?: AbortSignal | undefined;
  /** True if the wait need not keep the process alive. */
  readonly isBackground?: boolean;
}

export class Turns {
  /** How many may be taken at a time. */
  width: number;
  /** No turn begins before this time. */
  notBefore = -Infinity;
  readonly #lastsMs: number;
  readonly #taken = new Set<Turn>();
  readonly #waiters = new Set<(turn: Turn | undefined) => void>();
  #stopTimer: (() => void) | undefined;

  /** A turn expires after `lastsMs`, because an edge runtime drops what a request left unfinished. */
  constructor(width: number, lastsMs: number) {
    [this.width, this.#lastsMs] = [width, lastsMs];
  }

  /** `undefined` if the wait is given up or dismissed. It does not throw, so look at the signal afterwards. */
  take({ until, signal, isBackground }: Waiting): Promise<Turn | undefined> | Turn | undefined {
    this.serve();
    if (this.#waiters.size === 0 && this.#hasRoom()) return this.#begin();
    if (signal?.aborted || until <= Math.max(now(), this.notBefore)) return undefined;
    return new Promise((resolve) => {
      const end = (turn?: Turn): void => {
        this.#waiters.delete(end);
        stopTimer();
        stopListening();
        resolve(turn);
      };
      const check = (): void => {
        stopTimer = after(Math.min(until - now(), TURN_CHECK_MS), check, isBackground);
        if (now() >= until) end();
        else this.serve();
      };
      const stopListening = onAbort(signal, end);
      let stopTimer = (): void => undefined;
      this.#waiters.add(end);
      check();
    });
  }

  /** True if the turn still counts against the width. */
  has(turn: Turn): boolean {
    return this.#taken.has(turn);
  }

  end(turn: Turn): void {
    this.#taken.delete(turn);
    this.serve();
  }

  /** Goes on with one turn at a time. Those under way no longer count. */
  restart(): void {
    this.width = 1;
    this.#taken.clear();
  }

  /** Ends all waits without a turn. */
  dismiss(): void {
    for (const waiter of this.#waiters) waiter(undefined);
  }

  /** Gives turns to those who have waited longest. */
  serve(): void {
    for (const waiter of this.#waiters) {
      if (!this.#hasRoom()) break;
      waiter(this.#begin());
    }
    this.#stopTimer?.();
    const isPaused = this.#waiters.size > 0 && this.notBefore > -Infinity;
    this.#stopTimer = isPaused ? after(this.notBefore - now(), () => this.serve(), true) : undefined;
  }

  #hasRoom(): boolean {
    const at = now();
    if (at < this.notBefore) return false;
    this.notBefore = -Infinity;
    for (const turn of this.#taken) {
      if (turn.expiresAt > at) break;
      this.#taken.delete(turn);
    }
    return this.#taken.size < this.width;
  }

  #begin(): Turn {
    const turn = { expiresAt: now() + this.#lastsMs };
    this.#taken.add(turn);
    return turn;
  }
}
