//! The names, amounts and prices that all scenarios share.

use weir_admission::{
    Amounts, DimensionName, LabelName, LabelValue, Labels, Micros, Policy, Prices, TargetName,
    UnitPrices,
};

pub(crate) const MS: Micros = 1_000;
pub(crate) const SECOND: Micros = 1_000 * MS;
pub(crate) const MINUTE: Micros = 60 * SECOND;
pub(crate) const DAY: Micros = 24 * 60 * MINUTE;

/// The dimensions, in the order in which [`Units`] has them.
pub(crate) const DIMENSIONS: [&str; 4] = ["requests", "input_tokens", "output_tokens", "micro_usd"];
pub(crate) const REQUESTS: usize = 0;
pub(crate) const INPUT: usize = 1;
pub(crate) const OUTPUT: usize = 2;
pub(crate) const MONEY: usize = 3;
/// The cost of a large call. Caps are small multiples of it, so that they bind.
pub(crate) const LARGE_CALL: Units = [1, 40, 40, 120];
pub(crate) const PICO_PER_MICRO: u64 = 1_000_000;

pub(crate) const TENANTS: [&str; 3] = ["ann", "bob", "cy"];
pub(crate) const PRIORITIES: [&str; 3] = ["high", "mid", "low"];
pub(crate) const UPSTREAMS: [&str; 3] = ["east", "west", "spare"];
pub(crate) const USERS: [&str; 2] = ["u0", "u1"];
/// Two plain names, one with a date, one that may be an alias, and one that only a pattern matches.
pub(crate) const MODELS: [&str; 5] = ["m0", "m1", "m0-20250929", "m2", "m1x"];

pub(crate) type Units = [u64; 4];

/// A name of any kind, from a text that is valid.
macro_rules! name {
    ($kind:ident, $text:expr) => {
        weir_admission::$kind::new(&$text).unwrap()
    };
}
pub(crate) use name;

pub(crate) fn target() -> TargetName {
    name!(TargetName, "llm")
}

pub(crate) fn dimension(index: usize) -> DimensionName {
    name!(DimensionName, DIMENSIONS[index])
}

pub(crate) fn index_of(dimension: &DimensionName) -> usize {
    let index = DIMENSIONS.iter().position(|it| *it == dimension.as_str());
    index.expect("scenarios have no other dimension")
}

pub(crate) fn value(text: &str) -> LabelValue {
    name!(LabelValue, text)
}

pub(crate) fn labels(list: &[(&str, Option<&str>)]) -> Labels {
    let given = (list.iter()).filter_map(|(key, it)| Some((name!(LabelName, key), value((*it)?))));
    Labels::new(given.collect()).unwrap()
}

pub(crate) fn amounts(list: impl IntoIterator<Item = (usize, u64)>) -> Amounts {
    let named = list.into_iter().map(|(at, units)| (dimension(at), units));
    Amounts::new(named.collect()).unwrap()
}

/// The units of `amounts`, and those of `others` in the dimensions that it lacks.
pub(crate) fn units_or(amounts: &Amounts, mut others: Units) -> Units {
    for (dimension, units) in amounts.iter() {
        others[index_of(dimension)] = units;
    }
    others
}

/// True if a name in a policy stands for this value of a label.
pub(crate) fn stands_for(name: &LabelValue, value: &str) -> bool {
    let (name, undated) = (name.as_str(), value.trim_end_matches("-20250929"));
    name == undated || (name.strip_suffix('*')).is_some_and(|start| value.starts_with(start))
}

/// What each unit of a call costs, in pico-USD.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tariff(Units);

impl Tariff {
    /// The prices that the manual gives a call with these labels; `None` if it has none.
    pub(crate) fn of(policy: &Policy, labels: &Labels) -> Option<Tariff> {
        let model = labels.named(LabelName::MODEL).map_or("", |it| it.as_str());
        let provider = labels.named(LabelName::PROVIDER);
        let upstream = (policy.upstreams.iter()).find(|it| Some(&it.name) == provider);
        let at_upstream = |model: &str| {
            let alias = upstream?.price_aliases.get(model);
            entry(&upstream?.prices, alias.map_or(model, |it| it.as_str()))
        };
        let meant = (policy.price_aliases.get(model)).map_or(model, |it| it.as_str());
        let found = at_upstream(model).or_else(|| at_upstream(meant));
        let found = found.or_else(|| entry(&policy.prices, meant))?;
        let price = |index| found.get(&dimension(index)).copied().unwrap_or(0);
        Some(Tariff(std::array::from_fn(price)))
    }

    /// The price of some `units`, in pico-USD.
    pub(crate) fn price(self, units: Units) -> u64 {
        (0..MONEY).map(|index| self.0[index] * units[index]).sum()
    }
}

/// The entry with the most exact name for a `model`.
fn entry<'a>(prices: &'a Prices, model: &str) -> Option<&'a UnitPrices> {
    let entries = prices.values().flatten();
    let matching = entries.filter(|(name, _)| stands_for(name, model));
    let exactness = |name: &str| (!name.ends_with('*'), name.len());
    Some(matching.max_by_key(|(name, _)| exactness(name.as_str()))?.1)
}
