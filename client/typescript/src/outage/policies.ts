/** The last known policies of the targets in use. */

import type { Context } from "../context.js";
import { WeirError } from "../errors.js";
import { POLICIES_MAX, POLICY_FRESH_MS, POLICY_TRY_MS } from "../limits.js";
import type { FeatureLevel } from "../transport/level.js";
import type { Outbox } from "../transport/outbox.js";
import { isObject, objectOf, Recent, type Json } from "../util/index.js";
import { now } from "../util/time.js";
import { LocalShare } from "./local-share.js";
import type { Policy, Target } from "./target.js";

interface Known {
  readAgainAt: number;
  reading?: Promise<void>;
  /** Ends that read. */
  controller?: AbortController;
  target?: Target;
  share?: LocalShare;
}

export class Policies {
  readonly #context: Context;
  readonly #outbox: Outbox;
  readonly #level: FeatureLevel;
  readonly #known = new Recent<Known>(POLICIES_MAX);

  constructor(context: Context, outbox: Outbox, level: FeatureLevel) {
    [this.#context, this.#outbox, this.#level] = [context, outbox, level];
  }

  policyOf(target: string): Policy | undefined {
    return this.targetOf(target)?.policy;
  }

  /** The policy together with the caps that were in force. */
  targetOf(target: string): Target | undefined {
    return this.#known.get(target)?.target;
  }

  shareOf(target: string): LocalShare | undefined {
    return this.#known.get(target)?.share;
  }

  /** Reads the policy unless it is fresh. Never rejects. */
  async read(target: string): Promise<void> {
    const known = this.#known.get(target) ?? { readAgainAt: -Infinity };
    if (now() >= known.readAgainAt) {
      known.readAgainAt = now() + POLICY_TRY_MS;
      this.#known.set(target, known);
      known.reading = this.#fetch(target, known);
    }
    await known.reading;
  }

  /** Gives up the reads that are under way. */
  stop(): void {
    for (const known of this.#known.values()) known.controller?.abort();
  }

  async #fetch(target: string, known: Known): Promise<void> {
    const path = `/v1/target?target=${encodeURIComponent(target)}`;
    const isAnswer = (body: Json): boolean => isObject(objectOf(body.target).policy);
    // A read that is still under way shares it, so that `stop` ends both.
    const { signal } = (known.controller ??= new AbortController());
    const answer = await this.#outbox.deliver({ path, isAnswer, signal }, { forMs: 0 }).catch(() => undefined);
    if (!answer) return;
    if (answer instanceof WeirError) {
      this.#context.warn("policy", `the policy of ${JSON.stringify(target)} could not be read: ${answer.message}`);
      return;
    }
    const [told, { mode, localShare }] = [answer.target as Target, this.#context.settings];
    const read = { ...told, policy: { ...told.policy, lacksPatterns: this.#level.isKnown && !this.#level.isAtLeast5 } };
    known.readAgainAt = now() + POLICY_FRESH_MS;
    known.target = read;
    if (mode === "local") known.share = new LocalShare(read, localShare, known.share);
  }
}
