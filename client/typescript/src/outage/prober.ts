/** Finds out whether the quorum of a silent target lives, with one probe at a time, for as long as the silence lasts. */

import type { Named } from "../call/index.js";
import type { Parts } from "../call/parts.js";
import * as limits from "../limits.js";
import type { NodeRequest } from "../transport/index.js";
import { isMissed, type Reply } from "../transport/reply.js";
import { numberOf } from "../util/index.js";
import { jittered, now, sleep } from "../util/time.js";
import type { Breaker } from "./breaker.js";

/** A node has answered a request, or knows when a quorum last worked, or neither. */
type Finding =
  | { readonly kind: "answer" }
  | { readonly kind: "evidence"; readonly at: number }
  | { readonly kind: "nothing"; readonly error: Error };

export class Prober {
  /** When it will next have done something, unless the runtime has dropped it. */
  dueAt = Infinity;
  readonly #call: Pick<Named, "target" | "tenant">;
  readonly #breaker: Breaker;
  readonly #parts: Parts;
  /** It is probed for as long as it knows of a quorum. */
  #url: string | undefined;

  constructor(parts: Parts, { target, tenant }: Named, breaker: Breaker) {
    [this.#parts, this.#call, this.#breaker] = [parts, { target, tenant }, breaker];
  }

  async run(): Promise<void> {
    this.#breaker.prober = this;
    await this.#watchSilence();
    await this.#watchOutage();
    this.dueAt = -Infinity;
    // No call needs the target and nobody watches it any more, so the next miss begins a new silence.
    if (this.#isInCharge()) this.#parts.outages.breakers.delete(this.#call.target);
  }

  /** False once the silence has ended, or another prober has taken over. */
  #isInCharge(): boolean {
    return this.#parts.outages.breakers.get(this.#call.target) === this.#breaker && this.#breaker.prober === this;
  }

  #isWanted(): boolean {
    return this.#isInCharge() && !this.#breaker.isIdle(now());
  }

  async #watchSilence(): Promise<void> {
    const [breaker, { ungatedAfterMs, tryTimeoutMs }] = [this.#breaker, this.#parts.context.settings];
    const partMs = ungatedAfterMs / limits.SILENCE_PARTS;
    for (let [probedAt, notBefore, hasFailed] = [breaker.since, 0, false]; !breaker.hasBegun && this.#isWanted();) {
      // After a failure the pause is shorter, since another node may know of a quorum, also behind the same address.
      const pauseMs = jittered(partMs) + (hasFailed ? 0 : partMs / 2);
      const nextAt = Math.min(probedAt + pauseMs, breaker.dueAt + jittered(partMs / 5), breaker.probeBy);
      await this.#pause(Math.max(nextAt, notBefore) - now());
      if (!this.#isWanted()) return;
      probedAt = now();
      // The last probe must not put the outage off by a whole timeout. Its answer counts even if it is late.
      const timeoutMs = Math.min(Math.max(breaker.dueAt - probedAt, tryTimeoutMs / 2), tryTimeoutMs);
      const [url, found] = await this.#probe(timeoutMs, false);
      if (!this.#isWanted()) return;
      const isRefused = now() - probedAt < Math.min(limits.REFUSED_WITHIN_MS, timeoutMs / 2);
      if (found.kind === "answer") {
        this.#parts.outages.answered(this.#call.target);
      } else if (found.kind === "evidence" && breaker.lived(found.at, now())) {
        if (breaker.isCalm(now())) this.#parts.outages.answered(this.#call.target, found.at);
        notBefore = probedAt + limits.RECENT_MS;
      } else if (!this.#wasStalled(probedAt + timeoutMs) && this.#failed(url, found, isRefused)) {
        this.#parts.outages.began(this.#call.target, breaker);
      }
      hasFailed = this.#url === undefined;
    }
  }

  async #watchOutage(): Promise<void> {
    const { tryTimeoutMs } = this.#parts.context.settings;
    for (let [answers, probes] = [0, 1]; answers < limits.PROBES_TO_END; probes++) {
      if (!this.#isWanted()) return;
      await this.#pause(jittered(answers > 0 ? limits.PROBE_EVERY_MS / 4 : 1.3 * limits.PROBE_EVERY_MS));
      if (!this.#isWanted()) return;
      const [url, found] = await this.#probe(tryTimeoutMs, answers > 0 || probes % limits.LOG_PROBE_EVERY === 0);
      const lives = found.kind === "answer" || (found.kind === "evidence" && this.#endsOutage(found.at));
      if (!lives) this.#failed(url, found);
      answers = lives ? answers + 1 : 0;
    }
    if (this.#isWanted()) this.#parts.outages.answered(this.#call.target);
  }

  #endsOutage(evidenceAt: number): boolean {
    return now() - evidenceAt < Math.max(this.#parts.context.settings.ungatedAfterMs, limits.RECENT_MS);
  }

  async #pause(ms: number): Promise<void> {
    const until = now() + Math.max(ms, 0);
    this.dueAt = until + 2 * this.#parts.context.settings.tryTimeoutMs + limits.PROBE_EVERY_MS;
    await sleep(ms, undefined, true);
    this.#wasStalled(until);
  }

  /** True if this process has overslept a time, which is then left out of the silence. */
  #wasStalled(dueAt: number): boolean {
    const lateMs = now() - dueAt;
    if (lateMs > limits.STALL_MS) this.#breaker.stalled(lateMs, now());
    return lateMs > limits.STALL_MS;
  }

  /** Moves on to the next node. True if the outage begins. */
  #failed(url: string, found: Finding, isRefused = false): boolean {
    this.#url = undefined;
    return this.#breaker.probeFailed(now(), url, found.kind === "nothing" ? found.error : undefined, isRefused);
  }

  /** With `usesLog`, a node that has no recent evidence is also asked for a decision. */
  async #probe(timeoutMs: number, usesLog: boolean): Promise<[string, Finding]> {
    const url = (this.#url ??= this.#breaker.nextProbed(this.#parts.nodes.ranked, now()));
    const [until, closesAtTimeout] = [now() + timeoutMs, this.#breaker.hasBegun];
    const reply = await this.#parts.nodes.probe(url, { ...this.#liveness(), closesAtTimeout }, timeoutMs);
    if (reply.kind === "busy") return [url, { kind: "answer" }];
    if (reply.kind === "success") {
      const at = evidenceOf(reply);
      if (!usesLog || this.#endsOutage(at)) return [url, { kind: "evidence", at }];
    } else if (reply.kind === "silence" && (reply.status ?? 500) >= 500) {
      return [url, { kind: "nothing", error: reply.error }];
    }
    // A node of release 1.0 has no liveness probe. Cancelling a call that never was changes nothing, and takes a leader.
    const body = { ...this.#call, id: crypto.randomUUID(), attempt: "probe" };
    const request = { path: "/v1/cancel", body, closesAtTimeout };
    const cancel = await this.#parts.nodes.probe(url, request, until - now());
    return [url, isMissed(cancel) ? { kind: "nothing", error: cancel.error } : { kind: "answer" }];
  }

  #liveness(): NodeRequest {
    const onLate = (reply: Reply): void => {
      if (reply.kind === "success" && !this.#breaker.hasBegun) this.#breaker.lived(evidenceOf(reply), now());
    };
    return { path: `/v1/liveness?target=${encodeURIComponent(this.#call.target)}`, isAnswer: () => true, onLate };
  }
}

/** When a quorum last worked, by an answer to a liveness probe that has just arrived. */
function evidenceOf(reply: Extract<Reply, { kind: "success" }>): number {
  return now() - (numberOf(reply.body.quorum_age_ms) ?? Infinity);
}
