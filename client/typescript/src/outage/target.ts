/** The parts of a target that the client reads, as in targets.proto, and what they mean for one call. */

import { upperBounds, type Checked } from "../call/index.js";
import { PROVIDER } from "../call/routing.js";
import { own } from "../util/index.js";

type ByName<T> = Readonly<Record<string, T>>;

export type Only = ByName<{ readonly names?: readonly string[] }>;

/** The fields of all kinds of limit. */
export interface Limit {
  readonly name?: string;
  readonly dimension: string;
  readonly cap?: number | null;
  readonly per_us?: number | null;
  readonly only?: Only;
  readonly kind?: string;
  readonly calendar?: string;
  readonly each?: string | null;
  readonly enforce?: boolean | null;
  readonly caps?: ByName<number>;
  readonly tier_caps?: ByName<number>;
  readonly start_cap?: number | null;
  readonly pace?: number;
}

type UnitPrices = { readonly pico_usd?: ByName<number> };

/** What a policy and each of its upstreams may have. */
interface Described {
  readonly provider_limits?: readonly Limit[];
  /** By the name of a label, of which there is at most one. */
  readonly prices?: ByName<{ readonly values?: ByName<UnitPrices> }>;
  readonly price_aliases?: ByName<string>;
}

export interface Upstream extends Described {
  readonly name: string;
  readonly models?: readonly string[];
  readonly spill_after_us?: number;
  readonly only?: Only;
}

export interface Policy extends Described {
  readonly limits?: readonly Limit[];
  readonly scoped_limits?: readonly Limit[];
  readonly priorities?: readonly { readonly name: string }[];
  readonly tiers?: Only;
  readonly provider?: string | null;
  readonly upstreams?: readonly Upstream[];
  readonly affinity_wait_us?: number | null;
  /** The client's own note that the cluster is before feature level 5, and so matches only equal names. */
  readonly lacksPatterns?: boolean;
}

export interface ProviderAccount {
  readonly provider?: string;
  readonly models?: readonly string[];
  readonly limits?: readonly Limit[];
}

export interface Target {
  readonly policy: Policy;
  readonly limits?: readonly { readonly name?: string; readonly guard_us?: number }[];
  readonly provider_accounts?: readonly ProviderAccount[];
  readonly upstreams?: readonly { readonly name: string; readonly slots?: number | null }[];
  readonly weights?: readonly Weight[];
}

/** An upstream's part of the calls to a model in an outage. The model `*` stands for all others. */
interface Weight {
  readonly upstream: string;
  readonly model?: string;
  readonly weight?: number;
  readonly weight_without_tokens?: number;
  readonly tokens_cap?: number | null;
}

/** True if two names differ at most in whether their accents are composed. */
export const isSame = (a: string, b: string): boolean => a === b || a.normalize() === b.normalize();

/** The value under a name, whether its accents are composed or not. */
export function spelt<T>(map: ByName<T> | undefined, name: string): T | undefined {
  return own(map, name) ?? own(map, name.normalize("NFC")) ?? own(map, name.normalize("NFD"));
}

export const labelOf = (call: Checked, name: string): string => spelt(call.labels, name) ?? "";

const lists = (list: Only[string] | undefined, name: string): boolean =>
  list?.names?.some((it) => isSame(it, name)) ?? false;

const DATE = /(-2\d{3}-\d\d-\d\d|[-@]2\d{7})$/;

/** The names in a policy that match a label's value, the best first: itself, itself without a date, and the patterns. */
function* namesFor(given: string): Generator<string> {
  const value = given.normalize();
  yield value;
  yield value.replace(DATE, "");
  for (let length = value.length; length >= 0; length--) yield `${value.slice(0, length)}*`;
}

/** True if a label's value matches one of these names. A missing label matches none. */
export function matches(names: readonly string[], value: string): boolean {
  const known = new Set(names.map((it) => it.normalize()));
  return value !== "" && [...namesFor(value)].some((it) => known.has(it));
}

/** True if a limit or an upstream with this `only` is for the call. */
export function selects(only: Only | undefined, call: Checked, policy: Policy): boolean {
  const priority = call.priority ?? policy.priorities?.at(-1)?.name ?? "";
  return Object.entries(only ?? {}).every(([name, it]) =>
    name === "priority" || policy.lacksPatterns
      ? lists(it, name === "priority" ? priority : labelOf(call, name))
      : matches(it.names ?? [], labelOf(call, name)),
  );
}

/** The upstream that the call's label names. */
export const upstreamOf = (call: Checked, policy: Policy): Upstream | undefined =>
  policy.upstreams?.find((it) => isSame(it.name, labelOf(call, PROVIDER)));

/** The weights for the call's model at its upstream. */
export function rowFor(call: Checked, { weights = [] }: Target): Weight | undefined {
  const rows = weights.filter((it) => isSame(it.upstream, labelOf(call, PROVIDER)));
  const asked = labelOf(call, "model");
  const own = rows.find(({ model = "" }) => isSame(model, asked));
  return own ?? rows.filter(({ model = "" }) => model === "*" || matches([model], asked)).at(-1);
}

/** The provider account that counts the call, if it was known when the target was read. */
export function accountOf(call: Checked, { policy, provider_accounts }: Target): ProviderAccount | undefined {
  const model = labelOf(call, "model");
  return provider_accounts?.find(
    ({ provider = "", models = [] }) =>
      (policy.provider !== "any" || isSame(provider, labelOf(call, PROVIDER))) &&
      (models.includes(model) || (models.length === 0 && model === "")),
  );
}

/** What is declared of a provider's limits. An upstream's limit for all models says where to start, and the lower cap holds. */
export function providerLimitsOf(policy: Policy, upstream: Upstream | undefined): Limit[] {
  const ofUpstream = upstream?.provider_limits ?? [];
  const general = ofUpstream.filter((it) => Object.keys(it.only ?? {}).length === 0);
  const isReplaced = ({ dimension, per_us }: Limit): boolean =>
    general.some((it) => it.dimension === dimension && it.per_us === per_us);
  const ofTarget = (policy.provider_limits ?? []).flatMap((it): Limit[] => {
    if (!isReplaced(it)) return [it];
    // Its name may be that of the upstream's limit, and names tell buckets apart.
    return it.cap ? [{ ...it, name: `${it.name ?? ""} of the target`, start_cap: null }] : [];
  });
  return [...ofUpstream, ...ofTarget];
}

/** The cap of the call's account by the policy. A tenant's own terms are unknown here. */
export function capOf(limit: Limit, call: Checked, policy: Policy): number {
  const key = !limit.each || limit.each === "tenant" ? call.tenant : labelOf(call, limit.each);
  const ofTier = Object.entries(limit.tier_caps ?? {}).find(([tier]) => lists(own(policy.tiers, tier), call.tenant));
  return spelt(limit.caps, key) ?? ofTier?.[1] ?? limit.cap ?? 0;
}

/** An entry of prices, with its name and the name that has led to it, which differs for an alias. */
type Found = { readonly prices: UnitPrices; readonly name: string; readonly by: string };

/** The entry for a value of the priced label, among the prices of a policy or an upstream. */
function entryOf(value: string, table: Described | undefined, { lacksPatterns }: Policy): Found | undefined {
  const values = Object.values(table?.prices ?? {})[0]?.values;
  if (!values) return undefined;
  for (const by of lacksPatterns ? [value, "*"] : namesFor(value)) {
    const name = spelt(table?.price_aliases, by) ?? by;
    const prices = spelt(values, name);
    if (prices) return { prices, name, by };
  }
  return undefined;
}

/** Unless the upstream has an entry other than `*` for it, an alias of the policy costs there what its name does. */
export function priceOf(call: Checked, policy: Policy): UnitPrices | undefined {
  const upstream = upstreamOf(call, policy);
  const [label] = Object.keys({ ...upstream?.prices, ...policy.prices });
  if (label === undefined) return undefined;
  const [direct, ofTarget] = [upstream, policy].map((it) => entryOf(labelOf(call, label), it, policy));
  // If both have a `*`, the upstream's comes first, even if the policy's is an alias.
  const follows = ofTarget && ofTarget.by !== ofTarget.name && (!direct || (direct.by === "*" && ofTarget.by !== "*"));
  return ((follows ? entryOf(ofTarget.name, upstream, policy) : direct) ?? ofTarget)?.prices;
}

/** The call's upper bounds, with their price. A value of the label that has no price counts as the dearest. */
export function chargeOf(call: Checked, policy: Policy): ByName<number> {
  const [units, found] = [upperBounds(call), priceOf(call, policy)];
  const tables = [upstreamOf(call, policy), policy].flatMap((it) => Object.values(it?.prices ?? {}));
  if (tables.length === 0) return units;
  const picos = (found ? [found] : tables.flatMap((it) => Object.values(it.values ?? {}))).map((it) =>
    Object.entries(it.pico_usd ?? {}).reduce(
      (sum, [dimension, price]) => sum + price * (spelt(units, dimension) ?? 0),
      0,
    ),
  );
  return { ...units, micro_usd: Math.ceil(Math.max(0, ...picos) / 1e6) };
}
