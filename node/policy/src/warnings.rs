//! What is valid in a policy, but has no effect or is probably a slip.

#[cfg(test)]
mod tests;

mod combinations;
mod credit;
mod dropped;
mod estimates;
mod names;
mod prices;
mod provider;
mod upstreams;

pub(crate) use self::dropped::of as of_dropped_prices;
pub use self::names::literal_tenant;
use crate::key::span;
use crate::limit::{TIER, is_ours, limits_of};
use crate::priority::FilePriority;
use crate::setting::{exceptions, is_budget};
use crate::upstream::{followed_limits, has_prices, priced_dimensions, priced_label};
use std::collections::BTreeSet;
use weir_admission::lean::Tree as _;
use weir_admission::{DimensionName, LabelName, Micros, provider_margin};
use weir_proto::money;
use weir_proto::v1 as wire;

/// Warnings about one target. A generated file may repeat one slip thousands of times.
const WARNINGS_MAX: usize = 20;
const DAY: Micros = 86_400_000_000;
/// Words that people use for the dimension of money if they do not know `micro_usd`.
const WORDS_FOR_MONEY: [&str; 7] = ["usd", "dollar", "cost", "spend", "budget", "price", "money"];

/// A sentence for each such key or name of a policy as it was written, in the terms of a file. `slips` are those
/// that reading the file has found.
pub(crate) fn of(target: &str, policy: &wire::Policy, slips: &[String]) -> Vec<String> {
    let mut limits = limits_of(policy);
    let mut warnings = without_effect(policy, &limits);
    warnings.extend(combinations::of(policy, &limits));
    warnings.extend_from_slice(slips);
    warnings.extend(estimates::of(policy, &limits));
    warnings.extend(prices::of(policy, &dimensions(policy, &limits)));
    warnings.extend(provider::of(policy, &limits));
    warnings.extend(upstreams::of(policy, &dimensions(policy, &limits)));
    // The other warnings about limits that follow the provider concern only their names.
    let capped = limits.len();
    let of_target = capped + policy.provider_limits.len();
    limits.extend(followed_limits(policy).map(with_names_of));
    for (i, limit) in limits.iter().enumerate().take(of_target) {
        let money = money_of(limit, policy).filter(|_| i < capped);
        let of_limit = keys_of(limit)
            .into_iter()
            .chain(money)
            .chain(period_of(limit))
            .chain(depth_of(limit, policy))
            .chain(credit::of(limit, policy));
        let of_limit = of_limit.chain(names_of(limit, policy));
        let of_limit = of_limit.chain(names::of_limit(limit, i >= capped, policy));
        let of_limit = of_limit.chain(upstreams::unknown_providers(limit, policy));
        warnings.extend(of_limit.map(|warning| format!("limit {:?}: {warning}", limit.name)));
    }
    warnings.extend(names::of_policy(policy));
    warnings.extend(unused_tiers(policy));
    warnings.extend(padded_names(target, policy, &limits));
    warnings.extend(twin_names(policy, &limits));
    let more = warnings.len().saturating_sub(WARNINGS_MAX);
    warnings.truncate(WARNINGS_MAX);
    warnings.extend((more > 0).then(|| format!("{more} more warnings are not shown")));
    warnings
}

/// A sentence for each mistake in prices that only people make. The policy must not have the entries of `prices_from` yet.
pub(crate) fn of_typed_prices(policy: &wire::Policy) -> Vec<String> {
    [prices::of_typed(policy), upstreams::of_typed_prices(policy)].concat()
}

/// A limit that has the names in one that follows the provider, and nothing else.
fn with_names_of(limit: &wire::ProviderLimit) -> wire::ScopedLimit {
    wire::ScopedLimit {
        name: limit.name.clone(),
        dimension: limit.dimension.clone(),
        only: limit.only.clone(),
        ..wire::ScopedLimit::default()
    }
}

fn that_hold<const N: usize>(warnings: [(bool, &str); N]) -> Vec<String> {
    let that_hold = warnings.into_iter().filter(|(holds, _)| *holds);
    that_hold.map(|(_, warning)| warning.to_owned()).collect()
}

fn without_effect(policy: &wire::Policy, limits: &[wire::ScopedLimit]) -> Vec<String> {
    let (lowest, is_single) = (
        FilePriority::all_of(policy).last(),
        policy.priorities.len() == 1,
    );
    that_hold([
        (
            policy.send_spread_us.is_some()
                && policy.provider.is_none()
                && limits.iter().all(is_ours),
            "send_spread has no effect, since every limit has enforced_by = \"us\"",
        ),
        (
            policy.headroom() == wire::Headroom::On && is_single,
            "headroom = \"on\" has no effect with a single priority",
        ),
        (
            policy.when_full() == wire::WhenFull::ShedLowest && is_single,
            "when_full = \"shed_lowest\" sheds nothing with a single priority; \"drop_oldest\" does",
        ),
        (
            is_single && lowest.as_ref().is_some_and(|it| it.strict),
            "strict has no effect with a single priority",
        ),
        (
            !is_single && lowest.is_some_and(|it| it.starvation_limit.is_some()),
            "starvation_limit has no effect on the lowest priority; set it on the one that would starve it",
        ),
    ])
}

fn keys_of(limit: &wire::ScopedLimit) -> Vec<String> {
    let begins_empty = limit.each.is_some()
        || [wire::ScopedKind::Fixed, wire::ScopedKind::Slots].contains(&limit.kind());
    that_hold([
        (
            begins_empty && limit.initial_use() != wire::InitialUse::Unspecified,
            "initial_use has no effect on fixed windows, slots and limits with each; remove it",
        ),
        (
            limit.enforce == Some(false) && limit.queue_max.is_some(),
            "queue_max has no effect while enforce = false",
        ),
    ])
}

/// A fixed window of several days is counted from 1970, which is neither the calendar nor the day on which it was made.
fn period_of(limit: &wire::ScopedLimit) -> Option<String> {
    let per = limit
        .per_us
        .filter(|_| limit.kind() == wire::ScopedKind::Fixed)?;
    let days = Some(per / DAY).filter(|_| per.is_multiple_of(DAY))?;
    match days {
        28.. => Some(format!(
            "a fixed window of {days} days resets on days that are counted from 1970, not on the first; for that, write per = \"month\""
        )),
        7 | 14 | 21 => Some(format!(
            "a fixed window of {days} days resets on Thursdays at 00:00 UTC, since it is counted from 1970; for a week of the calendar, write per = \"week\", and for the last {days} days, kind = \"sliding\""
        )),
        _ => None,
    }
}

/// All calls that start within a margin may reach the provider together, so they have to fit into its bucket.
fn depth_of(limit: &wire::ScopedLimit, policy: &wire::Policy) -> Option<String> {
    let is_providers_bucket = limit.kind() == wire::ScopedKind::Bucket && !is_ours(limit);
    let per = limit.per_us.filter(|_| is_providers_bucket)?;
    let burst = limit.burst_us.unwrap_or(per);
    let margin = provider_margin(per, policy.reply_window_us, policy.send_spread_us);
    (burst < margin).then(|| {
        format!(
            "calls may arrive {} closer together than they start, which is more than the burst of {}, so at most a third of the cap is used; shorten reply_window and send_spread",
            span(margin),
            span(burst)
        )
    })
}

fn money_of(limit: &wire::ScopedLimit, policy: &wire::Policy) -> Option<String> {
    if is_budget(limit, policy) {
        let others = exceptions(limit).map(|(name, cap)| (format!("caps.{name:?}"), cap));
        let mut caps = std::iter::once(("cap".to_owned(), limit.cap)).chain(others);
        let is_tiny = caps.find(|(_, cap)| money::is_below_a_cent(*cap));
        let is_tiny = is_tiny.map(|(key, cap)| {
            let dollars = money::micro_usd(cap);
            format!("the cap of {cap} micro_usd is only {dollars}; for dollars, write {key} = \"${cap}\"")
        });
        let is_provided = !is_ours(limit) && limit.enforce != Some(false);
        let reserved = limit
            .reserve_max
            .filter(|it| money::is_below_a_cent(it.saturating_mul(10)));
        let is_tiny = is_tiny.or(reserved.map(|units| {
            format!(
                "reserve_max is only {}; for dollars, write reserve_max = \"${units}\"",
                money::micro_usd(units)
            )
        }));
        return is_tiny.or(is_provided.then(|| {
            "this budget counts as the provider's, so clients do not keep to it in an outage; if it is your own, set enforced_by = \"us\"".into()
        }));
    }
    let dimension = &limit.dimension;
    let is_money = WORDS_FOR_MONEY.contains(&&*stem(dimension));
    let is_priced = || priced_dimensions(policy).any(|it| it == dimension);
    (is_money && has_prices(policy) && !is_priced()).then(|| {
        format!(
            "prices are not charged in {dimension:?}; for a budget, remove the dimension and write cap = \"${}\"",
            limit.cap
        )
    })
}

/// Names in a limit's scope and exceptions that are probably not the ones meant.
fn names_of(limit: &wire::ScopedLimit, policy: &wire::Policy) -> Vec<String> {
    let mut warnings = Vec::new();
    let each = limit.each.as_deref().unwrap_or_default();
    let is_near = strsim::damerau_levenshtein(&stem(each), LabelName::TENANT) <= 1;
    if each != LabelName::TENANT && is_near {
        warnings.push(format!(
            "each = {each:?} names a label; for tenants, write each = \"tenant\""
        ));
    }
    let tiers = policy.tiers.keys();
    warnings.extend(tiers.filter(|it| limit.caps.contains_key(*it)).map(|tier| {
        let meant = format!("{TIER}{tier}");
        format!("{tier:?} in caps is one {each}; for the tier, write {meant:?}")
    }));
    warnings
}

fn unused_tiers(policy: &wire::Policy) -> impl Iterator<Item = String> {
    let limits = &policy.scoped_limits;
    let is_unused = |tier: &&String| limits.iter().all(|it| !it.tier_caps.contains_key(*tier));
    policy.tiers.keys().filter(is_unused).map(|tier| {
        let key = format!("{TIER}{tier}");
        format!("tier {tier:?} has no effect, since no limit has {key:?} in its caps")
    })
}

fn dimensions<'a>(policy: &'a wire::Policy, limits: &'a [wire::ScopedLimit]) -> BTreeSet<&'a str> {
    let limited = limits.iter().map(|it| &it.dimension);
    let named = limited.chain(priced_dimensions(policy)).map(String::as_str);
    let usual = policy
        .provider
        .iter()
        .flat_map(|_| DimensionName::OF_PROVIDERS);
    BTreeSet::of(named.chain(usual))
}

fn labels(policy: &wire::Policy) -> BTreeSet<&str> {
    let limits = policy.scoped_limits.iter();
    let scopes = limits.flat_map(|it| it.each.iter().chain(it.only.keys()));
    let selectors = policy.upstreams.iter().flat_map(|it| it.only.keys());
    let named = scopes.chain(selectors).chain(priced_label(policy));
    let named = named.chain(&policy.ledger_label).map(String::as_str);
    let usual = policy
        .provider
        .iter()
        .flat_map(|_| [LabelName::MODEL, LabelName::PROVIDER]);
    BTreeSet::of(named.chain(usual))
}

/// Names are compared exactly, and nobody sees a space at the end of one.
fn padded_names(target: &str, policy: &wire::Policy, limits: &[wire::ScopedLimit]) -> Vec<String> {
    let mut names = BTreeSet::of([("name", target)]);
    names.extend(
        dimensions(policy, limits)
            .iter()
            .map(|it| ("dimension", *it)),
    );
    names.extend(policy.provider.iter().map(|it| ("provider", &**it)));
    names.extend(labels(policy).iter().map(|it| ("label", *it)));
    names.extend(policy.priorities.iter().map(|it| ("priority", &*it.name)));
    let in_tiers = policy.tiers.values().flat_map(|it| &it.names);
    let tenants = policy.tenant_weights.keys().chain(in_tiers);
    names.extend(tenants.map(|it| ("tenant", &**it)));
    let selected = limits.iter().flat_map(|it| it.only.values());
    let values = selected.flat_map(|it| &it.names);
    let values = values.chain(limits.iter().flat_map(|it| it.caps.keys()));
    let values = values.chain(policy.prices.values().flat_map(|it| it.values.keys()));
    let values = values.chain(policy.price_aliases.keys());
    names.extend(values.map(|it| ("value", &**it)));
    for upstream in &policy.upstreams {
        names.insert(("upstream", upstream.name.as_str()));
        let selected = upstream.only.values().flat_map(|it| &it.names);
        let priced = upstream.prices.values().flat_map(|it| it.values.keys());
        let values = selected.chain(&upstream.models).chain(priced);
        let values = values.chain(upstream.price_aliases.keys());
        names.extend(values.map(|it| ("value", &**it)));
    }
    let padded = names.into_iter().filter(|(_, name)| name.trim() != *name);
    Vec::from_iter(padded.map(|(key, name)| {
        format!(
            "{key} {name:?} begins or ends with a space, and matches only calls that have it too"
        )
    }))
}

fn stem(name: &str) -> String {
    name.trim().to_lowercase().trim_end_matches('s').to_owned()
}

/// A limit on `token` beside one on `tokens` restricts nothing, since no call names it.
fn twin_names(policy: &wire::Policy, limits: &[wire::ScopedLimit]) -> Vec<String> {
    let mut warnings = Vec::new();
    let all = [
        ("dimensions", dimensions(policy, limits)),
        ("labels", labels(policy)),
    ];
    for (what, names) in all {
        let mut names = Vec::from_iter(names.into_iter().map(|name| (stem(name), name)));
        names.sort();
        for ((one_stem, one), (other_stem, other)) in names.iter().zip(names.iter().skip(1)) {
            warnings.extend((one_stem == other_stem).then(|| {
                format!("{one:?} and {other:?} are different {what}; a limit counts only calls that name its own")
            }));
        }
    }
    warnings
}
