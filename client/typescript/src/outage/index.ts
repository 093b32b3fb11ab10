/**
 * What happens while no node answers. A `Breaker` for each target tells silence from an outage, by what its `Prober`
 * learns of the quorum. In an outage, `Spent` holds the calls that our own limits held, and the mode decides the others:
 * in the local mode by `LocalShare`, which needs the `Policies`. `Reports` charges afterwards what went out.
 * A routed call gets its upstream by a `draw`, which needs the policies too.
 */

import type { Wait } from "../call/attempt.js";
import type { UngatedCall } from "../call/handle.js";
import { upperBounds, type Named } from "../call/index.js";
import type { Parts } from "../call/parts.js";
import type { Ending } from "../call/release.js";
import { PROVIDER } from "../call/routing.js";
import type { Trail } from "../call/trail.js";
import { DeniedError, RejectedError, UnavailableError } from "../errors.js";
import { BACKOFF_MAX_MS, HELD_RETRY_MS, TARGETS_MAX } from "../limits.js";
import { Recent } from "../util/index.js";
import { jittered, now } from "../util/time.js";
import { Breaker } from "./breaker.js";
import { candidatesOf, ordered } from "./draw.js";
import { Policies } from "./policies.js";
import { Prober } from "./prober.js";
import { Reports } from "./reports.js";
import { Spent, type Hold } from "./spent.js";
import { labelOf, selects } from "./target.js";

/** A call that goes out without a decision. */
export interface Ungated extends UngatedCall {
  /** The one that was drawn for a routed call. `call` has it as its label `provider`. */
  readonly upstream: string | undefined;
  readonly charged: Readonly<Record<string, number>>;
  readonly end: (ending: Ending) => void;
}

const CONSEQUENCES = {
  open: "calls go out ungated",
  local: "calls go out within this client's share",
  closed: "calls fail",
};

export class Outages {
  readonly spent = new Spent();
  readonly reports: Reports;
  readonly policies: Policies;
  /** Only targets whose last request went unanswered have one. The client does not know which of them share a shard. */
  readonly breakers = new Recent<Breaker>(TARGETS_MAX);
  readonly #parts: Parts;
  /** When the cluster was last known to be there for each target. */
  readonly #heardAt = new Recent<number>(TARGETS_MAX);

  constructor(parts: Parts) {
    const { context, nodes, outbox, pacer } = parts;
    this.#parts = parts;
    this.policies = new Policies(parts);
    const mustWait = (target: string): boolean =>
      pacer.pauseMs > 0 || (this.breakers.get(target)?.isOut(now()) ?? false);
    this.reports = new Reports(context, outbox, nodes.level, mustWait);
  }

  /** True if the mode decides this call, without asking. */
  isOut(call: Named): boolean {
    const breaker = this.breakers.get(call.target);
    if (breaker) breaker.neededAt = now();
    return breaker?.isOut(now()) ?? false;
  }

  /** Notes a request that has had no answer since then. True if there is an outage. */
  missed(call: Named, since: number, error: Error): boolean {
    const { target } = call;
    const { settings } = this.#parts.context;
    const known = this.breakers.get(target);
    const breaker =
      known && !known.isForgotten(now())
        ? known
        : new Breaker(Math.max(since, this.#heardAt.get(target) ?? since), settings);
    this.breakers.set(target, breaker);
    breaker.neededAt = now();
    breaker.missed(now(), error);
    if (now() >= (breaker.prober?.dueAt ?? 0)) void new Prober(this.#parts, call, breaker).run();
    return breaker.isOut(now());
  }

  /** Notes any answer of the cluster, which ends a silence and an outage. */
  answered(target: string, at = now()): void {
    const breaker = this.breakers.get(target);
    this.#heardAt.set(target, at);
    this.breakers.delete(target);
    if (!breaker?.hasBegun) return;
    this.#parts.pacer.restart(target);
    this.reports.resume(target);
  }

  /** When the cluster was last known to be there for a target. */
  heardAt(target: string): number {
    return this.#heardAt.get(target) ?? -Infinity;
  }

  /** Notes that a silence has become an outage. */
  began(target: string, breaker: Breaker): void {
    const { settings, stats } = this.#parts.context;
    this.#parts.pacer.restart(target);
    this.#parts.pacer.interrupt(target);
    if (breaker.refusal(now())) return;
    stats.outages++;
    const [name, why] = [JSON.stringify(target), breaker.error?.message ?? ""];
    this.#parts.context.warn(
      `outage ${name}`,
      `no node decides for ${name}, so ${CONSEQUENCES[settings.mode]}: ${why}`,
    );
  }

  /** Notes a decision. The local mode and the draw of an upstream need the target's policy before the next outage. */
  decided({ target, upstreams }: Named): void {
    const { mode } = this.#parts.context.settings;
    if (mode === "local" || (mode === "open" && upstreams)) void this.policies.read(target);
  }

  /** The call at each upstream where this limit may have held it. A deferral names no upstream. */
  countedIn(call: Named, limit: string | undefined): Named[] {
    if (!call.upstreams) return [call];
    const target = this.policies.targetOf(call.target);
    const only = target?.policy.scoped_limits?.find((it) => it.name === limit)?.only;
    const counted = candidatesOf(call, target)
      .flat()
      .filter((it) => selects(only, it, target?.policy ?? {}));
    // If there is none, the policy has changed since it was read.
    return counted.length > 0 ? counted : candidatesOf(call, undefined).flat();
  }

  /** Decides a call in an outage. `heldUntil` is by the wall clock. */
  decide(call: Named, trail: Trail, heldUntil: number, deadlineAt: number): Ungated | Wait {
    const { mode } = this.#parts.context.settings;
    const [at, breaker, target] = [now(), this.breakers.get(call.target), this.policies.targetOf(call.target)];
    const refusal = breaker?.refusal(at);
    if (refusal) throw new DeniedError(refusal.reason, refusal.message, { cause: refusal.cause });
    const [since, ticketUntil] = [breaker?.since ?? at, heldUntil > 0 ? at + heldUntil - Date.now() : 0];
    // The upstreams that the call avoids come last, for when all others are ruled out.
    const groups = [call, { ...call, avoid: [] }].flatMap((it) => candidatesOf(it, target));
    const shares = mode === "local" ? this.policies.shareOf(call.target) : undefined;
    // A spent account holds its calls even if no known upstream serves them.
    const holdable = groups.length > 0 ? groups : candidatesOf(call, undefined);
    const holds = new Map(holdable.flat().map((it) => [it, this.spent.hold(it, ticketUntil)]));
    // A call spills over only if a spent limit or a cap of 0 rules out each upstream of a group.
    for (const group of groups) {
      const [free, waitsMs] = [group.filter((it) => !holds.get(it)), new Array<number>()];
      for (const candidate of ordered(call, free, target)) {
        const share = shares?.take(candidate, since, at);
        if (typeof share === "number") waitsMs.push(share || jittered(BACKOFF_MAX_MS));
        else if (share || mode === "open") return this.#ungated(call, candidate, trail, share?.free);
      }
      if (waitsMs.length > 0) return { cause: "local_share", retryInMs: Math.min(...waitsMs, HELD_RETRY_MS) };
    }
    const held = [...holds.values()].filter((it) => it !== undefined);
    const [mildest] = held.sort(
      (a, b) => Number(Boolean(a.rejection)) - Number(Boolean(b.rejection)) || a.until - b.until,
    );
    if (mildest && held.length === holds.size) return this.#held(mildest, at, deadlineAt);
    let why = mode === "local" ? ", and this client knows of no share for the call" : "";
    if (groups.length === 0) why = ", and none of the call's upstreams serves it by the last known policy";
    const message = `no node decides for ${JSON.stringify(call.target)}${why}: ${breaker?.error?.message ?? ""}`;
    throw new UnavailableError(message, at - since, breaker?.error);
  }

  /** Answers as the cluster would for a call that a limit of our own has no room for. */
  #held(hold: Hold, at: number, deadlineAt: number): Wait {
    const [earliestInMs, limit] = [hold.until - at, hold.cause.limit];
    const reason = hold.rejection ?? (hold.until > deadlineAt ? "deadline" : undefined);
    if (!reason)
      return { cause: "held", retryInMs: Math.min(jittered(HELD_RETRY_MS), earliestInMs), earliestInMs, limit };
    this.#parts.context.stats.rejected++;
    const message = `no node answers, and ${limit ? `the limit ${JSON.stringify(limit)}` : "a limit"} was spent`;
    const wait = reason === "never_fits" ? {} : { retryInMs: earliestInMs, fullCause: hold.rejection && "queue_max" };
    throw new RejectedError(reason, message, { ...hold.cause, spent: true, ...wait });
  }

  /** Lets a call out as one of its candidates. `free` gives back its local slots. */
  #ungated(asked: Named, call: Named, trail: Trail, free: (() => void) | undefined): Ungated {
    // A report settles any grant that its attempt got unheard, and that may be one at another upstream.
    const mustLeave = asked.upstreams !== undefined && (trail.last === "unanswered" || trail.last === "granted");
    if (mustLeave) this.reports.withdraw(call, trail.attempt);
    const attempt = mustLeave ? crypto.randomUUID() : trail.attempt;
    this.#parts.context.stats.ungated++;
    const report = this.reports.begin(call, attempt);
    const end: Ungated["end"] = (ending) => {
      free?.();
      report(ending);
    };
    const upstream = asked.upstreams && labelOf(call, PROVIDER);
    return { call, attempt, upstream, sentAt: Date.now(), charged: upperBounds(call), end };
  }

  /** Ends all probes and repeats. */
  stop(): void {
    this.breakers.clear();
    this.reports.stop();
  }
}
