/** The last known policies of the targets in use. */

import type { Parts } from "../call/parts.js";
import { WeirError } from "../errors.js";
import { POLICIES_MAX, POLICY_FRESH_MS, POLICY_TRY_MS } from "../limits.js";
import { isObject, objectOf, Recent, type Json } from "../util/index.js";
import { now } from "../util/time.js";
import { LocalShare } from "./local-share.js";
import type { Target } from "./target.js";

interface Known {
  readAgainAt: number;
  reading?: Promise<void>;
  target?: Target;
  share?: LocalShare;
}

export class Policies {
  readonly #parts: Parts;
  readonly #known = new Recent<Known>(POLICIES_MAX);

  constructor(parts: Parts) {
    this.#parts = parts;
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

  async #fetch(target: string, known: Known): Promise<void> {
    const { context, outbox, nodes } = this.#parts;
    const path = `/v1/target?target=${encodeURIComponent(target)}`;
    const isAnswer = (body: Json): boolean => isObject(objectOf(body.target).policy);
    const request = { path, isAnswer, signal: context.stopping };
    const answer = await outbox.deliver(request, { forMs: 0 }).catch(() => undefined);
    if (!answer) return;
    if (answer instanceof WeirError) {
      context.warn("policy", `the policy of ${JSON.stringify(target)} could not be read: ${answer.message}`);
      return;
    }
    const [told, { mode, localShare }] = [answer.target as Target, context.settings];
    const read = { ...told, policy: { ...told.policy, lacksPatterns: nodes.level.isKnown && !nodes.level.isAtLeast5 } };
    known.readAgainAt = now() + POLICY_FRESH_MS;
    known.target = read;
    if (mode === "local") known.share = new LocalShare(read, localShare, known.share);
  }
}
