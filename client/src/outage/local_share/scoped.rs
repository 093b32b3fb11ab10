//! What the local mode has to know of scoped limits and prices: which calls a limit counts, for how much, and slots.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use weir_admission::{LabelName, LabelValue, PriceEntry, UnitPrices};
use weir_proto::spelling::{Spellings, composed};
use weir_proto::v1::{AdmitRequest, Names, Policy, ScopedLimit, Upstream};

/// A policy as the rules read it, of which only the prices are used here.
pub(super) type Prices = weir_admission::Policy;

const PICO_PER_MICRO: u128 = 1_000_000;

/// The value under a name, in whichever spelling the map has it.
pub(super) fn spelt<'a, T>(map: &'a BTreeMap<String, T>, name: &str) -> Option<&'a T> {
    let respelt = || Spellings::of(name)?.iter().find_map(|it| map.get(it));
    map.get(name).or_else(respelt)
}

fn lists(names: &Names, name: &str) -> bool {
    let has = |name: &str| names.names.iter().any(|it| it == name);
    has(name) || Spellings::of(name).is_some_and(|all| all.iter().any(has))
}

/// True if a label's value matches a name in a policy: as it is, without its date, or by a pattern.
pub(super) fn matches(name: &str, value: &str) -> bool {
    LabelValue::new(&composed(name)).is_ok_and(|it| it.matches(&composed(value)))
}

pub(super) fn label<'a>(call: &'a AdmitRequest, name: &str) -> &'a str {
    spelt(&call.labels, name).map_or("", String::as_str)
}

/// The upstream that a call's label `provider` names, if any.
pub(super) fn upstream_of<'a>(call: &AdmitRequest, policy: &'a Policy) -> Option<&'a Upstream> {
    let provider = label(call, LabelName::PROVIDER);
    policy.upstreams.iter().find(|it| it.name == provider)
}

/// True if a limit or an upstream with this `only` is for the call. Unless the cluster `has_patterns`, only equal names match.
pub(super) fn selects(
    only: &BTreeMap<String, Names>,
    call: &AdmitRequest,
    policy: &Policy,
    has_patterns: bool,
) -> bool {
    only.iter().all(|(name, values)| {
        let value = match (name.as_str(), policy.priorities.last()) {
            // As in the call's report.
            (LabelName::PRIORITY, Some(lowest)) if call.priority.is_empty() => &lowest.name,
            (LabelName::PRIORITY, _) => &call.priority,
            _ => label(call, name),
        };
        let may_match = has_patterns && name != LabelName::PRIORITY && !value.is_empty();
        lists(values, value) || (may_match && values.names.iter().any(|it| matches(it, value)))
    })
}

/// The cap of a call's account in a limit with `each`, by the policy. A tenant's terms are unknown here.
pub(super) fn cap_of(limit: &ScopedLimit, call: &AdmitRequest, policy: &Policy) -> u64 {
    let key = match limit.each.as_deref() {
        None | Some(LabelName::TENANT) => &call.tenant,
        Some(name) => label(call, name),
    };
    let is_in = |tier: &String| (policy.tiers.get(tier)).is_some_and(|it| lists(it, &call.tenant));
    let of_tier = || Some(limit.tier_caps.iter().find(|it| is_in(it.0))?.1);
    (spelt(&limit.caps, key).or_else(of_tier)).map_or(limit.cap, |it| *it)
}

/// The call's prices, as the cluster finds them in the policy. Unless it `has_patterns`, only an equal name and `*` match.
pub(super) fn prices_of<'a>(
    call: &AdmitRequest,
    policy: &'a Prices,
    has_patterns: bool,
) -> Option<&'a UnitPrices> {
    let value = label(call, policy.priced_label()?.as_str());
    let entry = |value| policy.price_entry_at(priced_upstream(call, policy), value);
    let spellings = Spellings::of(value);
    let spellings = spellings.iter().flat_map(Spellings::iter).chain([value]);
    let entries = spellings.filter_map(|value| {
        let is_equal = |it: &PriceEntry<'_>| it.matched.as_str() == value;
        entry(Some(value)).filter(|it| has_patterns || is_equal(it))
    });
    // The name without a date comes before the longest pattern.
    let rank = |name: &str| (!name.ends_with('*'), name.chars().count());
    let best = entries.max_by_key(|it| rank(it.matched.as_str()));
    best.or_else(|| entry(None)).map(|it| it.plain)
}

fn priced_upstream<'a>(
    call: &AdmitRequest,
    of: &'a Prices,
) -> Option<&'a weir_admission::Upstream> {
    of.upstream(&LabelValue::new(label(call, LabelName::PROVIDER)).ok()?)
}

/// The price of `units` in millionths of a dollar, rounded up; `None` without prices. A value without a price counts as the
/// dearest, as in the call's report.
pub(super) fn micro_usd(
    units: &BTreeMap<String, u64>,
    call: &AdmitRequest,
    policy: &Prices,
    has_patterns: bool,
) -> Option<u64> {
    let of_upstream = priced_upstream(call, policy).and_then(|it| it.prices.values().next());
    let tables = of_upstream.into_iter().chain(policy.prices.values());
    let price_by = |prices: &UnitPrices| {
        let parts = prices.iter().map(|(dimension, price)| {
            u128::from(*price) * u128::from(spelt(units, dimension.as_str()).copied().unwrap_or(0))
        });
        parts.fold(0, u128::saturating_add)
    };
    let all = tables.flat_map(BTreeMap::values);
    let pico = match prices_of(call, policy, has_patterns) {
        Some(own) => price_by(own),
        None => all.map(price_by).max()?,
    };
    Some(u64::try_from(pico.div_ceil(PICO_PER_MICRO)).unwrap_or(u64::MAX))
}

/// The units that ungated calls of this client hold in one limit of slots.
#[derive(Clone, Debug, Default)]
pub(super) struct Occupied(Arc<AtomicU64>);

impl Occupied {
    /// True if `units` fit into the share, which is at least one slot. A larger call runs alone.
    pub(super) fn has_room(&self, cap: u64, share_ppm: u32, units: u64) -> bool {
        let share = u128::from(cap) * u128::from(share_ppm) / 1_000_000;
        let held = self.0.load(Ordering::Relaxed);
        held == 0 || u128::from(held) + u128::from(units) <= share
    }
}

/// The local slots of one ungated call. Dropping this frees them.
#[derive(Debug, Default)]
pub(crate) struct LocalSlots(Vec<(Occupied, u64)>);

impl LocalSlots {
    pub(super) fn take(&mut self, of: &Occupied, units: u64) {
        of.0.fetch_add(units, Ordering::Relaxed);
        self.0.push((of.clone(), units));
    }
}

impl Drop for LocalSlots {
    fn drop(&mut self) {
        for (of, units) in &self.0 {
            of.0.fetch_sub(*units, Ordering::Relaxed);
        }
    }
}
