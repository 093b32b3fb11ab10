//! The entries of a policy's prices: what they say beyond a price for each dimension, and which one a call gets.
//!
//! The rules reserve and estimate by the *plain* prices. The details are for the leader, which prices a call before the log.

use super::stored::{KeySink, KeySource, Stored};
use super::table::{PolicyKey, Table};
use crate::limits::{
    DIMENSIONS_MAX, PRICE_EXTRAS_MAX, PRICE_MAX, PRICE_ROWS_MAX, PRICED_VALUES_MAX,
    PRICED_VALUES_V4_MAX, UNITS_MAX,
};
use crate::planted::Bug;
use crate::types::pattern::{best_match, shared_start, undated};
use crate::{DimensionName, LabelName, LabelValue, Labels, Policy, Prices, Rules, Upstream};
use std::collections::BTreeMap;
use std::ops::Bound;

/// The price of one unit in pico-USD, by dimension or by kind of use.
pub type UnitPrices = BTreeMap<DimensionName, u64>;

/// What an entry of a policy's prices says beyond its plain prices.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PriceDetails {
    /// True if the prices are a guess, so that calls are booked as estimated.
    pub estimated: bool,
    /// The prices of kinds of use that are no dimensions, such as searches: at most [`PRICE_EXTRAS_MAX`].
    pub extra: UnitPrices,
    /// At most [`PRICE_ROWS_MAX`] rows. Each whose conditions all hold replaces the prices that it names, in this order.
    pub when: Vec<PriceRow>,
}

/// Prices that hold under at least one condition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PriceRow {
    /// The service tier that has served the call.
    pub service_tier: Option<LabelValue>,
    /// The call has more tokens of input than this, cached ones included.
    pub above_input_tokens: Option<u64>,
    /// The call has started on this day or later, in days since the Unix epoch, in UTC.
    pub from_day: Option<u32>,
    /// Prices of dimensions and of other kinds of use.
    pub prices: UnitPrices,
}

/// The prices of the calls with one value of the priced label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PriceEntry<'a> {
    /// The entry's name in the policy.
    pub name: &'a LabelValue,
    /// The name or pattern that has matched, which differs if it is an alias.
    pub matched: &'a LabelValue,
    /// The price of each dimension.
    pub plain: &'a UnitPrices,
    /// What else the entry says, if anything.
    pub details: Option<&'a PriceDetails>,
}

impl PriceEntry<'_> {
    /// True for the entry `*`, which stands for all values without one of their own.
    pub fn is_default(&self) -> bool {
        self.name.as_str() == LabelValue::OTHERS
    }

    /// True if only `*` has matched, be it an alias.
    fn is_by_default(&self) -> bool {
        self.matched.as_str() == LabelValue::OTHERS
    }

    /// True if all its prices are 0.
    pub fn is_free(&self) -> bool {
        self.prices().all(|(_, price)| *price == 0)
    }

    /// Each price in pico-USD, with the name of its dimension or kind: plain, extra and conditional prices.
    pub fn prices(&self) -> impl Iterator<Item = (&DimensionName, &u64)> {
        let others = self.details.into_iter().flat_map(PriceDetails::prices);
        self.plain.iter().chain(others)
    }
}

impl PriceDetails {
    fn prices(&self) -> impl Iterator<Item = (&DimensionName, &u64)> {
        let conditional = self.when.iter().flat_map(|row| &row.prices);
        self.extra.iter().chain(conditional)
    }
}

/// The three keys that make up the prices of a target or of an upstream.
#[derive(Clone, Copy)]
pub(crate) struct PriceTable<'a> {
    pub(crate) prices: &'a Prices,
    details: &'a BTreeMap<LabelValue, PriceDetails>,
    aliases: &'a BTreeMap<LabelValue, LabelValue>,
}

/// A table of a policy that has prices.
pub(super) trait Priced {
    fn price_table(&self) -> PriceTable<'_>;
}

macro_rules! priced {
    ($($table:ty),+) => {$(
        impl Priced for $table {
            fn price_table(&self) -> PriceTable<'_> {
                PriceTable {
                    prices: &self.prices,
                    details: &self.price_details,
                    aliases: &self.price_aliases,
                }
            }
        }
    )+};
}

priced!(Policy, Upstream);

impl<'a> PriceTable<'a> {
    /// See [`Policy::price_entry`].
    #[inline]
    fn find(self, value: Option<&str>) -> Option<PriceEntry<'a>> {
        let (by_value, aliases) = (self.prices.values().next()?, self.aliases);
        let find = |name: &str| {
            let aliased = || {
                let (alias, name) = aliases.get_key_value(name)?;
                Some((alias, by_value.get_key_value(name)?))
            };
            let own = by_value.get_key_value(name);
            own.map(|it| (it.0, it)).or_else(aliased)
        };
        let value = value.unwrap_or_default();
        let shared = || longest_shared(by_value, value).max(longest_shared(aliases, value));
        let (by, (name, plain)) = best_match(value, shared, find)?;
        Some(PriceEntry {
            name,
            matched: by,
            plain,
            details: self.details.get(name),
        })
    }

    fn has_other_snapshot(self, entry: &PriceEntry<'_>) -> bool {
        let stem = format!("{}-", entry.matched);
        let from = (Bound::Included(stem.as_str()), Bound::Unbounded);
        let after = self.prices.values().flat_map(|it| it.range::<str, _>(from));
        let mut endings =
            after.map_while(|(it, plain)| Some((it.as_str().strip_prefix(&stem)?, plain)));
        // A date may lack its year, as in `-0613`.
        let is_date =
            |it: &str| it.len() >= 4 && it.bytes().all(|it| it.is_ascii_digit() || it == b'-');
        endings.any(|(ending, plain)| is_date(ending) && plain != entry.plain)
    }

    /// The plain prices of the entry with exactly this name.
    fn plain(self, name: &LabelValue) -> Option<&'a UnitPrices> {
        self.prices.values().next()?.get(name)
    }
}

impl Policy {
    /// The prices of the target, and then those of each upstream.
    pub(crate) fn price_tables(&self) -> impl Iterator<Item = PriceTable<'_>> {
        let of_upstreams = self.upstreams.iter().map(Priced::price_table);
        std::iter::once(self.price_table()).chain(of_upstreams)
    }

    /// True if the target or any of its upstreams has prices.
    #[inline]
    pub fn has_prices(&self) -> bool {
        !self.prices.is_empty() || self.upstreams.iter().any(|it| !it.prices.is_empty())
    }

    /// The label that prices depend on, also those of upstreams; `None` without prices.
    #[inline]
    pub fn priced_label(&self) -> Option<&LabelName> {
        let of_upstreams = || self.upstreams.iter().find_map(|it| it.prices.keys().next());
        self.prices.keys().next().or_else(of_upstreams)
    }

    /// The target's entry for this value of the priced label: that of its name, or else of its name without a date, or else of
    /// the longest pattern that matches. Aliases are followed. A call without the label gets the entry `*`.
    pub fn price_entry(&self, value: Option<&str>) -> Option<PriceEntry<'_>> {
        self.price_table().find(value)
    }

    /// The same for a call to an `upstream`, whose own entries come before all of the target's. Unless the upstream has an
    /// entry other than `*` for it, an alias of the target costs there what the name that it stands for does.
    #[inline]
    pub fn price_entry_at<'a>(
        &'a self,
        upstream: Option<&'a Upstream>,
        value: Option<&str>,
    ) -> Option<PriceEntry<'a>> {
        let upstream = upstream.filter(|_| !Bug::UpstreamPriceIgnored.is_planted());
        let at_upstream = |value: Option<&str>| upstream?.price_table().find(value);
        let own = at_upstream(value);
        if let Some(own) = own.filter(|it| !it.is_by_default()) {
            return Some(own);
        }
        let of_target = self.price_table().find(value);
        // If both have a `*`, the upstream's comes first, even if the target's is an alias.
        let alias =
            of_target.filter(|it| it.matched != it.name && !(it.is_by_default() && own.is_some()));
        let aliased = alias.and_then(|it| at_upstream(Some(it.name.as_str())));
        aliased.or(own).or(of_target)
    }

    /// True if the prices that `value` gets by this `entry` may be those of another model. So they are by a pattern that stands
    /// for more than the value, and by its name without a date if another date has other prices. A target's only entry holds for all.
    pub fn is_price_doubtful(&self, entry: &PriceEntry<'_>, value: &str) -> bool {
        let Some(prefix) = entry.matched.pattern_prefix() else {
            return entry.matched.as_str() != value && self.has_other_snapshot(entry);
        };
        let entries = self.price_tables().flat_map(|it| it.prices.values());
        let is_only = prefix.is_empty() && entries.map(BTreeMap::len).sum::<usize>() == 1;
        let name = undated(value)
            .or(value.strip_suffix("-latest"))
            .unwrap_or(value);
        !is_only && (name.is_empty() || name != prefix.trim_end_matches('-'))
    }

    /// True if the name that has matched an `entry` has other plain prices with some date.
    pub fn has_other_snapshot(&self, entry: &PriceEntry<'_>) -> bool {
        self.price_table().has_other_snapshot(entry)
    }

    /// True for a call that says that it generates nothing, such as an upload or a poll, unless requests have a price. It has
    /// no bill, and needs no entry if it names no model.
    pub fn is_free_call(&self, labels: &Labels) -> bool {
        self.is_free_at(self.upstream_of(labels), labels)
    }

    fn is_free_at(&self, upstream: Option<&Upstream>, labels: &Labels) -> bool {
        let says_so =
            (labels.named(LabelName::GENERATES)).is_some_and(|it| it.as_str() == "nothing");
        let Some(label) = says_so.then(|| self.priced_label()).flatten() else {
            return false;
        };
        let value = labels.get(label).map(LabelValue::as_str);
        match self.price_entry_at(upstream, value) {
            Some(entry) => (entry.prices())
                .all(|(kind, price)| kind.as_str() != DimensionName::REQUESTS || *price == 0),
            None => value.is_none() && label.as_str() == LabelName::MODEL,
        }
    }

    /// True if a call with these labels has a price at an upstream, or needs none.
    pub fn can_bill_at(&self, upstream: &Upstream, labels: &Labels) -> bool {
        self.priced_label().is_none_or(|label| {
            let value = match label.as_str() {
                LabelName::PROVIDER => Some(&upstream.name),
                _ => labels.get(label),
            };
            let entry = self.price_entry_at(Some(upstream), value.map(LabelValue::as_str));
            entry.is_some() || self.is_free_at(Some(upstream), labels)
        })
    }

    /// The most bytes that the upstreams take in a log entry.
    pub(super) fn upstream_bytes(&self) -> usize {
        let mut counter = ByteCounter(0);
        for upstream in &self.upstreams {
            Table::write(upstream, &mut counter, Rules::NEWEST);
        }
        counter.0
    }

    /// True if the policy has more entries than older programs accept.
    pub(super) fn has_many_prices(&self) -> bool {
        (self.prices.values()).any(|by_value| by_value.len() > PRICED_VALUES_V4_MAX)
    }

    /// The most bytes that the details and the aliases take in a log entry.
    pub(super) fn price_detail_bytes(&self) -> usize {
        let mut counter = ByteCounter(0);
        for (name, details) in &self.price_details {
            name.write(&mut counter, Rules::NEWEST);
            details.write(&mut counter, Rules::NEWEST);
        }
        for (name, other) in &self.price_aliases {
            name.write(&mut counter, Rules::NEWEST);
            other.write(&mut counter, Rules::NEWEST);
        }
        counter.0
    }
}

/// The most bytes at the start of `value` that any name has too.
fn longest_shared<V>(names: &BTreeMap<LabelValue, V>, value: &str) -> usize {
    let mut before = names.range::<str, _>((Bound::Unbounded, Bound::Included(value)));
    let mut after = names.range::<str, _>((Bound::Excluded(value), Bound::Unbounded));
    let neighbours = [before.next_back(), after.next()];
    shared_start(value, neighbours.map(|it| Some(it?.0)))
}

/// Adds up the bytes of values in the encoding of batches, whose integers take 1, 3, 5 or 9.
struct ByteCounter(usize);

impl KeySink for ByteCounter {
    fn u32(&mut self, value: u32) {
        self.u64(value.into());
    }
    fn u64(&mut self, value: u64) {
        self.0 = self.0.saturating_add(match value {
            0..=250 => 1,
            251..=0xffff => 3,
            0x1_0000..=0xffff_ffff => 5,
            _ => 9,
        });
    }
    fn bool(&mut self, _: bool) {
        self.u64(0);
    }
    fn choice(&mut self, number: u8) {
        self.u64(number.into());
    }
    fn entries(&mut self, count: usize) {
        self.u64(count as u64);
    }
    fn name(&mut self, text: &str) {
        self.entries(text.len());
        self.0 = self.0.saturating_add(text.len());
    }
}

impl Stored for PriceDetails {
    fn write(&self, out: &mut impl KeySink, format: Rules) {
        self.estimated.write(out, format);
        self.extra.write(out, format);
        out.entries(self.when.len());
        for row in &self.when {
            row.service_tier.write(out, format);
            row.above_input_tokens.write(out, format);
            row.from_day.write(out, format);
            row.prices.write(out, format);
        }
    }

    fn read<S: KeySource>(from: &mut S, key: &PolicyKey, format: Rules) -> Result<Self, S::Error> {
        let estimated = Stored::read(from, key, format)?;
        let extra = Stored::read(from, key, format)?;
        let mut when = Vec::new();
        for _ in 0..from.entries(key)? {
            when.push(PriceRow {
                service_tier: Stored::read(from, key, format)?,
                above_input_tokens: Stored::read(from, key, format)?,
                from_day: Stored::read(from, key, format)?,
                prices: Stored::read(from, key, format)?,
            });
        }
        Ok(PriceDetails {
            estimated,
            extra,
            when,
        })
    }
}

// The checks of a policy. Each returns the rule that is broken.

fn check_amounts<'a>(
    mut all: impl Iterator<Item = (&'a DimensionName, &'a u64)>,
) -> Option<String> {
    let (dimension, _) = all.find(|(dimension, price)| {
        **price > PRICE_MAX || dimension.as_str() == DimensionName::MICRO_USD
    })?;
    Some(format!(
        "cannot have that price for {dimension:?}: a unit costs at most a million USD, and micro_usd has no price"
    ))
}

pub(super) fn check_prices(owner: &impl Priced) -> Option<String> {
    let table = owner.price_table();
    let (label, values) = table.prices.first_key_value()?;
    let is_label = ![LabelName::TENANT, LabelName::PRIORITY].contains(&label.as_str());
    let names = values.len().saturating_add(table.aliases.len());
    check_amounts(values.values().flatten()).or_else(|| {
        if table.prices.len() > 1 || !is_label {
            Some("must depend on one label, such as model".to_owned())
        } else if values.is_empty() || names > PRICED_VALUES_MAX {
            Some(format!(
                "must have 1 to {PRICED_VALUES_MAX} values, has {names}"
            ))
        } else {
            None
        }
    })
}

pub(super) fn check_details(owner: &impl Priced) -> Option<String> {
    let table = owner.price_table();
    table.details.iter().find_map(|(name, details)| {
        let rule = match table.plain(name) {
            Some(plain) => check_entry(plain, details)?,
            None => "must have an entry in prices".to_owned(),
        };
        Some(format!("of {name:?} {rule}"))
    })
}

fn check_entry(plain: &UnitPrices, details: &PriceDetails) -> Option<String> {
    let is_unconditional = |row: &PriceRow| {
        row.service_tier.is_none() && row.above_input_tokens.is_none() && row.from_day.is_none()
    };
    let is_sized = |row: &PriceRow| {
        (1..=PRICE_EXTRAS_MAX + DIMENSIONS_MAX).contains(&row.prices.len())
            && row.above_input_tokens.is_none_or(|it| it <= UNITS_MAX)
    };
    if *details == PriceDetails::default() {
        Some("must not be empty".to_owned())
    } else if details.extra.len() > PRICE_EXTRAS_MAX || details.when.len() > PRICE_ROWS_MAX {
        Some(format!(
            "must have at most {PRICE_EXTRAS_MAX} extra prices and {PRICE_ROWS_MAX} rows in when"
        ))
    } else if let Some(twice) = details.extra.keys().find(|it| plain.contains_key(*it)) {
        Some(format!("has {twice:?} also in extra; keep one of the two"))
    } else if details.when.iter().any(is_unconditional) {
        Some("must have service_tier, above_input_tokens or from in each row of when".to_owned())
    } else if !details.when.iter().all(is_sized) {
        Some(format!(
            "must have 1 to {} prices in each row of when, and at most {UNITS_MAX} tokens",
            PRICE_EXTRAS_MAX + DIMENSIONS_MAX
        ))
    } else {
        check_amounts(details.prices())
    }
}

pub(super) fn check_aliases(owner: &impl Priced) -> Option<String> {
    let table = owner.price_table();
    table.aliases.iter().find_map(|(alias, name)| {
        let rule = if table.plain(alias).is_some() {
            "has prices of its own; keep one of the two".to_owned()
        } else if let Some(next) = table.aliases.get(name) {
            format!("names {name:?}, which is an alias too; name {next:?} instead")
        } else if table.plain(name).is_none() {
            format!("names {name:?}, which has no entry in prices")
        } else {
            return None;
        };
        Some(format!("{alias:?} {rule}"))
    })
}

pub(super) fn check_stated_cost(policy: &Policy) -> Option<String> {
    (policy.use_stated_cost && !policy.has_prices()).then(|| {
        "needs prices, by which calls reserve and those without a stated cost are billed".to_owned()
    })
}

pub(super) fn check_ledger_label(policy: &Policy) -> Option<String> {
    let label = policy.ledger_label.as_ref()?;
    let rule = if !policy.has_prices() {
        "needs prices, without which there is no ledger"
    } else if policy.priced_label() == Some(label) || label.as_str() == crate::LabelName::TENANT {
        "must be another label: the ledger has a row for each tenant and priced value already"
    } else if label.as_str() == crate::LabelName::PRIORITY {
        "cannot be priority, which is no label; give the calls a label for it"
    } else {
        return None;
    };
    Some(rule.to_owned())
}
