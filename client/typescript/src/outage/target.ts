/** The parts of a target that the client reads, as in targets.proto, and what they mean for one call. */

import { upperBounds, type Checked } from "../call/index.js";
import { own } from "../util/index.js";

type ByName<T> = Readonly<Record<string, T>>;

export type Only = ByName<{ readonly names?: readonly string[] }>;

export interface Limit {
  readonly name?: string;
  readonly dimension: string;
  readonly cap?: number | null;
  readonly per_us?: number | null;
  readonly only?: Only;
}

export interface ScopedLimit extends Limit {
  readonly kind?: string;
  readonly calendar?: string;
  readonly each?: string | null;
  readonly enforce?: boolean | null;
  readonly caps?: ByName<number>;
  readonly tier_caps?: ByName<number>;
}

export interface Policy {
  readonly limits?: readonly Limit[];
  readonly scoped_limits?: readonly ScopedLimit[];
  readonly provider_limits?: readonly (Limit & { readonly start_cap?: number | null })[];
  readonly priorities?: readonly { readonly name: string }[];
  readonly tiers?: Only;
  readonly prices?: ByName<{ readonly values?: ByName<{ readonly pico_usd?: ByName<number> }> }>;
  readonly provider?: string | null;
}

export interface ProviderAccount {
  readonly provider?: string;
  readonly models?: readonly string[];
  readonly limits?: readonly (Limit & { readonly pace?: number })[];
}

export interface Target {
  readonly policy: Policy;
  readonly limits?: readonly { readonly name?: string; readonly guard_us?: number }[];
  readonly provider_accounts?: readonly ProviderAccount[];
}

/** The value under a name, whether its accents are composed or not. */
export function spelt<T>(map: ByName<T> | undefined, name: string): T | undefined {
  return own(map, name) ?? own(map, name.normalize("NFC")) ?? own(map, name.normalize("NFD"));
}

export const labelOf = (call: Checked, name: string): string => spelt(call.labels, name) ?? "";

const lists = (list: Only[string] | undefined, name: string): boolean =>
  list?.names?.some((it) => it.normalize() === name.normalize()) ?? false;

/** True if a limit with this `only` counts the call. */
export function selects(only: Only | undefined, call: Checked, policy: Policy): boolean {
  const priority = call.priority ?? policy.priorities?.at(-1)?.name ?? "";
  return Object.entries(only ?? {}).every(([name, it]) =>
    lists(it, name === "priority" ? priority : labelOf(call, name)),
  );
}

/** The cap of the call's account by the policy. A tenant's own terms are unknown here. */
export function capOf(limit: ScopedLimit, call: Checked, policy: Policy): number {
  const key = !limit.each || limit.each === "tenant" ? call.tenant : labelOf(call, limit.each);
  const ofTier = Object.entries(limit.tier_caps ?? {}).find(([tier]) => lists(own(policy.tiers, tier), call.tenant));
  return spelt(limit.caps, key) ?? ofTier?.[1] ?? limit.cap ?? 0;
}

/** The call's upper bounds, with their price. A value of the label that has no price counts as the dearest. */
export function chargeOf(call: Checked, policy: Policy): ByName<number> {
  const units = upperBounds(call);
  const [label, prices] = Object.entries(policy.prices ?? {})[0] ?? [];
  if (label === undefined || !prices?.values) return units;
  const found = spelt(prices.values, labelOf(call, label)) ?? own(prices.values, "*");
  const picos = (found ? [found] : Object.values(prices.values)).map((it) =>
    Object.entries(it.pico_usd ?? {}).reduce(
      (sum, [dimension, price]) => sum + price * (spelt(units, dimension) ?? 0),
      0,
    ),
  );
  return { ...units, micro_usd: Math.ceil(Math.max(0, ...picos) / 1e6) };
}
