/** Numbers a call's requests, so that one which is delayed changes nothing, and knows what a cancel has to name. */

import { SEQUENCE_MAX } from "../limits.js";

/** The last request of an attempt. */
export interface Asked {
  readonly attempt: string;
  readonly sequence: number;
}

export class Trail {
  /** The name of the present attempt. */
  attempt: string;
  /** `unanswered` and `granted` mean that the attempt may have a grant. */
  last: "none" | "unanswered" | "granted" | "declined";
  #sequence: number;
  /** The attempts that may have the call's place: the last one that was answered, and the latest after it. */
  asked: readonly Asked[];

  /** `resumed` is an attempt that got no answer, and goes on. */
  constructor(asked: readonly Asked[], resumed: Asked | undefined, mayHavePlace: boolean) {
    this.asked = asked;
    this.attempt = resumed?.attempt ?? crypto.randomUUID();
    this.last = resumed ? "unanswered" : "none";
    // A branch may start the request with the number 1 by itself, past a place at the leader.
    this.#sequence = resumed?.sequence ?? (mayHavePlace ? 1 : 0);
  }

  /** The last request of the present attempt, in a list that is empty if there was none. */
  get own(): readonly Asked[] {
    return this.asked.filter((it) => it.attempt === this.attempt);
  }

  /** Names the next request. */
  next(): Asked {
    // A new attempt would not take back a grant of the old one, so it begins early, when there is none.
    if (this.#sequence >= (this.last === "declined" ? SEQUENCE_MAX / 2 : SEQUENCE_MAX)) {
      [this.attempt, this.#sequence] = [crypto.randomUUID(), 1];
    }
    const next = { attempt: this.attempt, sequence: ++this.#sequence };
    this.asked = [...this.asked.filter((it) => it.attempt !== this.attempt).slice(0, 1), next];
    this.last = "unanswered";
    return next;
  }

  /** Notes that the cluster has decided the last request, which took over from all earlier ones. */
  decided(how: "granted" | "declined"): void {
    [this.last, this.asked] = [how, this.own];
  }
}
