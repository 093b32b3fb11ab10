/**
 * Keeps a client from adding to a cluster's trouble. The asks of a target that await their answers are bounded by a
 * window. A refusal for overload or a missing answer shrinks it to one, and each answer doubles it. So however many
 * calls wait, a cluster that does not answer gets one ask at a time, with pauses, and few new connections.
 */

import { ASKS_MAX, BACKOFF_MAX_MS, PAUSE_MAX_MS, TARGETS_MAX } from "../limits.js";
import { Recent } from "../util/index.js";
import { now } from "../util/time.js";
import { backoff } from "./index.js";
import { isMissed, type Reply } from "./reply.js";
import { Turns, type Turn, type Waiting } from "./turns.js";

interface Window {
  readonly turns: Turns;
  /** Asks in a row that got no answer. */
  misses: number;
  /** Aborts when an outage begins. It is made when an ask needs it. */
  interruption?: AbortController | undefined;
}

/** The right to send one ask. */
export interface AskTurn {
  /**
   * The number of asks under way, with which this one claims a time to return from an overloaded node. `undefined` while
   * another has the claim. A client uses only one such time, and each that it takes puts off all later clients.
   */
  claimReturn(): number | undefined;
  /** Ends the turn with the ask's reply, or with none if it was not sent or was aborted. */
  end(reply?: Reply): void;
}

export class Pacer {
  readonly #windows = new Recent<Window>(TARGETS_MAX);
  readonly #turnMs: number;
  #pausedUntil = -Infinity;
  /** The turns under way, for all targets, the oldest first. */
  readonly #asks = new Set<Turn>();
  /** The one of them that may get the client's time to return. */
  #claimant: Turn | undefined;

  constructor(tryTimeoutMs: number) {
    this.#turnMs = 2 * tryTimeoutMs;
  }

  /** What is left of the pause that a node has asked for. It holds for all nodes, since they forward to one leader. */
  get pauseMs(): number {
    return Math.max(this.#pausedUntil - now(), 0);
  }

  /** Begins the pause of a refusal for overload. It is up to half as long again, so that a fleet does not ask in step. */
  pause(target: string, ms: number): void {
    const until = now() + Math.min(ms, PAUSE_MAX_MS) * (1 + Math.random() / 2);
    this.#pausedUntil = Math.max(this.#pausedUntil, until);
    this.#holdBack(this.#windowOf(target).turns);
  }

  /** Waits until an ask may be sent. `undefined` if the wait is given up, or an outage begins. */
  async turn(target: string, waiting: Waiting): Promise<AskTurn | undefined> {
    const window = this.#windowOf(target);
    for (;;) {
      if (this.pauseMs > 0) this.#holdBack(window.turns);
      const turn = await window.turns.take(waiting);
      if (!turn) return undefined;
      // An ask for another target may have been refused meanwhile.
      if (this.pauseMs > 0) continue;
      this.#asks.add(turn);
      return {
        claimReturn: () => this.#claimReturn(turn),
        end: (reply) => {
          this.#asks.delete(turn);
          // The asks that were under way when the window shrank say nothing new.
          if (reply && window.turns.has(turn)) adapt(window, reply);
          window.turns.end(turn);
        },
      };
    }
  }

  /** For the beginning and the end of an outage: waiting calls look again, and the next asks begin with one. */
  restart(target: string): void {
    const window = this.#windowOf(target);
    [window.misses, window.turns.notBefore] = [0, -Infinity];
    window.turns.restart();
    window.turns.dismiss();
  }

  /** Aborts when an outage begins, after which an ask's answer is not worth waiting for. */
  interruption(target: string): AbortSignal {
    return (this.#windowOf(target).interruption ??= new AbortController()).signal;
  }

  interrupt(target: string): void {
    const window = this.#windowOf(target);
    window.interruption?.abort();
    window.interruption = undefined;
  }

  #claimReturn(turn: Turn): number | undefined {
    for (const it of this.#asks) {
      if (it.expiresAt > now()) break;
      this.#asks.delete(it);
    }
    if (this.#claimant && this.#asks.has(this.#claimant)) return undefined;
    this.#claimant = turn;
    return Math.max(this.#asks.size, 1);
  }

  #holdBack(turns: Turns): void {
    turns.restart();
    turns.notBefore = Math.max(turns.notBefore, this.#pausedUntil);
    turns.serve();
  }

  #windowOf(target: string): Window {
    const window = this.#windows.get(target) ?? { turns: new Turns(ASKS_MAX, this.#turnMs), misses: 0 };
    this.#windows.set(target, window);
    return window;
  }
}

function adapt(window: Window, reply: Reply): void {
  const { turns } = window;
  if (isMissed(reply)) {
    turns.restart();
    turns.notBefore = now() + Math.min(backoff(++window.misses), BACKOFF_MAX_MS);
  } else {
    [window.misses, turns.width] = [0, Math.min(2 * turns.width, ASKS_MAX)];
  }
}
