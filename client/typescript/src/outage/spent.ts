/**
 * What answers have shown to be spent, so that an outage does not reopen it. An answer that names a limit of our own
 * holds its call, the tenant's other calls in that account, and, more briefly, other tenants' if they share it.
 */

import type { Named } from "../call/index.js";
import type { Details, WeirError } from "../errors.js";
import { SPENT_LIMITS_MAX, SPENT_MAX, TARGETS_MAX } from "../limits.js";
import { isObject, numberOf, own, Recent, textOf, type Json } from "../util/index.js";
import { now } from "../util/time.js";

/** What an answer has said of its limit, which a rejection in an outage repeats. */
type Cause = Pick<Details, "limit" | "refuseWith" | "credit" | "restored">;

export interface Hold {
  readonly until: number;
  readonly cause: Cause;
  /** The reason, if the cluster would reject the call because too many wait, or because the cap is 0. */
  readonly rejection: string | undefined;
}

interface SpentAccount extends Hold {
  readonly dimension: string;
  readonly learnedAt: number;
}

/** Which calls share an account of a limit. */
interface Extent {
  readonly each: string;
  readonly only: string;
}

const keyOf = (call: Named): string => [call.target, call.tenant, call.id].join("\n");

/** The tenant's account, and then that of all tenants if the limit has one. */
function accountsOf(call: Named, limit: string, { each, only }: Extent): string[] {
  const values = [
    each === "tenant" ? "" : own(call.labels, each),
    only === "priority" ? call.priority : own(call.labels, only),
  ];
  return (each ? [call.tenant] : [call.tenant, ""]).map((tenant) => [call.target, limit, tenant, ...values].join("\n"));
}

export class Spent {
  /** The last answer of each call. It stays after its time, to show that the call is no new one. */
  readonly #calls = new Recent<Hold>(SPENT_MAX);
  readonly #accounts = new Recent<SpentAccount>(SPENT_MAX);
  /** By target and limit. */
  readonly #extents = new Recent<Recent<Extent>>(TARGETS_MAX);

  /**
   * Notes a deferral or a rejection. Returns how long it holds the call. `counted` has the call as the limit counts it:
   * a routed one once for each upstream that the answer may be about.
   */
  learn(call: Named, answer: Json, error: WeirError, counted: readonly Named[] = [call]): number {
    const { reason, limit = "", spent, credit, restored } = error;
    const shown = answer.own_limit;
    // Reservations end with their calls, and show nothing about the time of an outage.
    if (!isObject(shown) || spent === false) {
      this.#calls.delete(keyOf(call));
      return 0;
    }
    const [at, roomInMs] = [now(), numberOf(shown.room_in_ms)];
    const waitMs = Math.max(numberOf(answer.earliest_in_ms) ?? numberOf(answer.retry_in_ms) ?? 0, roomInMs ?? 0);
    const rejection = reason.endsWith("queue_full") || reason === "never_fits" ? reason : undefined;
    const cause = { limit, refuseWith: error.refuseWith ?? numberOf(shown.refuse_with), credit, restored };
    // Only its account holds a call that credit has rejected, so that any admission after a top-up frees it.
    if (credit && reason !== "deferred") this.#calls.delete(keyOf(call));
    else this.#calls.set(keyOf(call), { until: at + waitMs, cause, rejection });
    const extent = { each: textOf(shown.each) ?? "", only: textOf(shown.only) ?? "" };
    const extents = this.#extents.get(call.target) ?? new Recent(SPENT_LIMITS_MAX);
    this.#extents.set(call.target, extents.set(limit, extent));
    // The queue is fair, so other tenants would not wait for all that is ahead of this call.
    const othersMs = roomInMs !== undefined && !rejection ? roomInMs : waitMs / ((numberOf(answer.place) ?? 0) + 1);
    for (const [index, key] of counted.flatMap((it) => [...accountsOf(it, limit, extent).entries()])) {
      const known = this.#accounts.get(key);
      const standing = known && at < known.until && known.rejection !== "never_fits" ? known : undefined;
      this.#accounts.set(key, {
        until: Math.max(at + (index === 0 ? waitMs : othersMs), standing?.until ?? 0),
        cause,
        rejection: rejection ?? standing?.rejection,
        dimension: textOf(shown.dimension) ?? "",
        learnedAt: at,
      });
    }
    return waitMs;
  }

  /**
   * Notes a grant. What was learned since its ask stays, because the grant may have taken the last of it. So does what
   * it was not charged for.
   */
  admitted(call: Named, askedAt: number, charged: Readonly<Record<string, number>>): void {
    this.#calls.delete(keyOf(call));
    for (const [key, { learnedAt, dimension }] of this.#accountsOf(call)) {
      if (learnedAt < askedAt && (!dimension || own(charged, dimension))) this.#accounts.delete(key);
    }
  }

  /** What holds a call in an outage. `ticketUntil` is the time in its ticket, or 0. */
  hold(call: Named, ticketUntil: number): Hold | undefined {
    const [at, last] = [now(), this.#calls.get(keyOf(call))];
    const isQueued = last !== undefined && !last.rejection;
    const accounts = this.#accountsOf(call).map(([, it]): Hold => it);
    const holds = accounts
      .filter((it) => !isQueued || it.cause.limit !== last.cause.limit)
      .concat(last ?? [], { until: ticketUntil, cause: last?.cause ?? {}, rejection: undefined })
      .filter((it) => at < it.until);
    if (holds.length === 0) return undefined;
    // A cap of 0 comes first, so that the rejection names that limit and has its status.
    const closed = holds.find((it) => it.rejection === "never_fits");
    if (closed) return closed;
    const longest = holds.reduce((a, b) => (b.until > a.until ? b : a));
    const hasPlace = isQueued || (ticketUntil !== 0 && !last);
    return { ...longest, rejection: hasPlace ? undefined : holds.find((it) => it.rejection)?.rejection };
  }

  #accountsOf(call: Named): [string, SpentAccount][] {
    const keys = [...(this.#extents.get(call.target) ?? [])].flatMap(([limit, it]) => accountsOf(call, limit, it));
    return keys.flatMap((key): [string, SpentAccount][] => {
      const account = this.#accounts.get(key);
      return account ? [[key, account]] : [];
    });
  }
}
