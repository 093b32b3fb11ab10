//! Turns the rates of a model into an entry of a policy.
//!
//! The tables combine their conditions in different ways. So the rates are worked out for each day, service tier and length
//! of a prompt at which any of them changes, and a row is added wherever the rows so far would give other prices.

use super::table::{Case, Effect, Model, Rate};
use super::{Entry, Options, Remark, kinds};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::DimensionName;
use weir_admission::lean::{IntoTree as _, LeanSort as _, Tree as _};
use weir_admission::limits::{PRICE_MAX, PRICE_ROWS_MAX};
use weir_proto::v1 as wire;

/// The kinds that are dimensions unless the options say otherwise, each under its own name.
const USUAL_KINDS: [&str; 5] = ["input", "output", "cache_read", "cache_write", "requests"];
/// The kinds that have other dimensions under a policy with a provider.
const PROVIDER_KINDS: [(&str, &str); 2] = [
    ("input", DimensionName::INPUT_TOKENS),
    ("output", DimensionName::OUTPUT_TOKENS),
];
/// The kinds whose price stands in for that of their parent, for a model that makes or takes nothing else.
const STAND_INS: [(&str, &str); 4] = [
    ("output", "output_image"),
    ("output", "output_audio"),
    ("input", "input_audio"),
    ("input", "input_image"),
];
/// The most cases for which the rates of one model are worked out. Real models have up to 40.
const CASES_MAX: usize = 1_024;

/// Prices in pico-USD for each unit, by kind or else by the table's name.
type Prices<'a> = BTreeMap<&'a str, u64>;

/// An entry with the remarks about it, or why the model is left out.
pub(super) type Converted = Result<(Entry, Vec<Remark>), Remark>;

/// How the rates of a model become its prices.
pub(super) struct Mapping<'a> {
    /// The dimension for a kind or for one of the table's names; empty if that price is not wanted.
    dimensions: BTreeMap<&'a str, &'a str>,
    /// The kinds and the table's names of all prices that a selected model has.
    offered: BTreeSet<&'a str>,
    options: &'a Options,
}

impl<'a> Mapping<'a> {
    pub(super) fn new(
        models: impl Iterator<Item = &'a Model>,
        options: &'a Options,
    ) -> Result<Mapping<'a>, String> {
        let mut offered = BTreeSet::new();
        for model in models {
            offered.extend(keys(model));
            offered.extend(model.kinds.values());
        }
        let mut dimensions = BTreeMap::new();
        for (kind, dimension) in &options.dimensions {
            let flag = format!("--dimension {:?}", format!("{kind}={dimension}"));
            if !offered.contains(&**kind) && !USUAL_KINDS.contains(&&**kind) {
                return Err(format!(
                    "{flag}: the selected models have no such price; they have {offered:?}"
                ));
            }
            if dimension == DimensionName::MICRO_USD {
                return Err(format!("{flag}: {dimension} is the sum of the prices"));
            }
            if let (Err(rule), false) = (DimensionName::new(dimension), dimension.is_empty()) {
                return Err(format!("{flag}: the dimension {rule}"));
            }
            if dimensions.insert(&**kind, &**dimension).is_some() {
                return Err(format!("{flag}: {kind:?} is given twice"));
            }
        }
        let renamed = PROVIDER_KINDS.into_iter().filter(|_| options.for_provider);
        for (kind, dimension) in renamed.chain(USUAL_KINDS.map(|kind| (kind, kind))) {
            dimensions.entry(kind).or_insert(dimension);
        }
        Ok(Mapping {
            dimensions,
            offered,
            options,
        })
    }

    pub(super) fn entry(&self, model: &Model) -> Converted {
        if let Some(fault) = model.fault {
            return Err(format!("left out: {fault}").into());
        }
        let conversion = Conversion {
            mapping: self,
            model,
        };
        conversion.entry()
    }
}

/// The table's names of a model's prices. One may come several times.
fn keys(model: &Model) -> impl Iterator<Item = &str> {
    let rates = model.clauses.iter().flat_map(|it| it.rates.keys());
    rates.map(String::as_str)
}

/// What a kind costs: its own price, or else its parent's.
fn price_of(prices: &Prices<'_>, kind: &str) -> u64 {
    let mut chain = std::iter::successors(Some(kind), |it| kinds::parent(it));
    chain.find_map(|it| prices.get(it)).copied().unwrap_or(0)
}

const NO_ESTIMATE: &str = "seconds have no estimate, so a call whose response does not count them, such as a transcription \
    as text or subtitles, is booked at $0 as estimated; ask for JSON, or release the call with its seconds";

/// True if calls pay for seconds, and for nothing that the rules estimate.
fn lacks_estimate(entry: &Entry) -> bool {
    entry.details.extra_pico_usd.contains_key("seconds") && entry.plain.values().all(|it| *it == 0)
}

struct Conversion<'a> {
    mapping: &'a Mapping<'a>,
    model: &'a Model,
}

impl<'a> Conversion<'a> {
    fn entry(&self) -> Converted {
        let (model, options) = (self.model, self.mapping.options);
        let mut said = Vec::from_iter(model.remarks.iter().map(|it| Remark::from(*it)));
        self.check_amounts(&mut said)?;
        let cases = self
            .cases()
            .ok_or("left out: its prices have too many conditions")?;
        let first = cases.first().cloned().unwrap_or_default();
        let base = self.prices(&first);
        let mut entry = self.plain_entry(&base, &mut said);
        entry.details.when = self.rows(&base, &cases);
        entry.details.estimated = model.guess.is_some();
        let as_estimated = if options.plain {
            ""
        } else {
            "; calls are booked as estimated"
        };
        said.extend(model.guess.map(|it| format!("{it}{as_estimated}").into()));
        if options.plain {
            if entry.has_details() {
                said.push(Remark::from(
                    "only the plain prices are imported, since those for kinds of tokens, fees, service tiers, long \
                     prompts and later dates need feature level 5",
                ));
            }
            let was_free = entry.is_free();
            entry.details = wire::PriceDetails::default();
            if entry.is_free() && !was_free {
                return Err("left out: without feature level 5 it would be free".into());
            }
        }
        if entry.details.when.len() > PRICE_ROWS_MAX {
            // The rows are in order of their dates, so those of today stay if any can.
            let mut cut = entry.details.when.drain(PRICE_ROWS_MAX..);
            entry.details.estimated |= cut.any(|row| row.from_day.is_none());
            said.push(format!("only {PRICE_ROWS_MAX} conditional prices are imported, the earliest first; import them again when prices change").into());
        }
        self.check_unread(&entry, &base, &mut said)?;
        said.extend(lacks_estimate(&entry).then(|| NO_ESTIMATE.into()));
        Ok((entry, said))
    }

    /// The name under which one of the table's prices is imported; `None` if it is not.
    fn name_of(&self, key: &'a str) -> Option<&'a str> {
        let kind = self.model.kinds.get(key).copied();
        let dimensions = &self.mapping.dimensions;
        let mut parents = std::iter::successors(kind, |it| kinds::parent(it));
        let dimension = dimensions
            .get(key)
            .or_else(|| parents.find_map(|it| dimensions.get(it)));
        match dimension {
            Some(&"") => None,
            Some(_) => kind.or(Some(key)),
            None => kind,
        }
    }

    /// The dimension of a price that is imported; `None` for an extra one.
    fn dimension_of(&self, name: &str) -> Option<&'a str> {
        let mut kinds = self.model.kinds.iter();
        let key = kinds
            .find(|(_, kind)| **kind == name)
            .map(|(key, _)| key.as_str());
        let dimensions = &self.mapping.dimensions;
        let dimension = key
            .and_then(|it| dimensions.get(it))
            .or(dimensions.get(name));
        dimension.copied().filter(|it| !it.is_empty())
    }

    fn rates(&self) -> impl Iterator<Item = (&'a str, Option<Rate>)> {
        let all = self.model.clauses.iter().flat_map(|it| &it.rates);
        all.map(|(key, rate)| (key.as_str(), *rate))
    }

    fn check_amounts(&self, said: &mut Vec<Remark>) -> Result<(), Remark> {
        let mut is_rounded = false;
        for (key, rate) in self.rates().filter(|(key, _)| self.name_of(key).is_some()) {
            let rate = rate.ok_or_else(|| Remark {
                what: "left out: a price is no amount from 0 to a million USD for each unit".into(),
                kinds: vec![key.to_owned()],
            })?;
            is_rounded |= rate.is_rounded;
        }
        said.extend(is_rounded.then(|| "rounded to 6 decimals".into()));
        Ok(())
    }

    /// All cases in which the rates may differ, beginning with that of the plain prices. The conditions of one hold only for
    /// cases that come after it. `None` if there are too many.
    fn cases(&self) -> Option<Vec<Case>> {
        let options = self.mapping.options;
        let all = || self.model.clauses.iter().map(|it| &it.case);
        let today = Some(options.day);
        let days = BTreeSet::of(all().map(|it| it.from.max(today)).chain([today]));
        let tiers = self.model.service_tiers();
        let lengths = all().map(|it| it.above).filter(|_| !options.highest);
        let lengths = BTreeSet::of(lengths.chain([None]));
        if days
            .len()
            .saturating_mul(tiers.len())
            .saturating_mul(lengths.len())
            > CASES_MAX
        {
            return None;
        }
        let mut cases = Vec::new();
        for (from, tier) in days
            .iter()
            .flat_map(|day| tiers.iter().map(move |it| (*day, it)))
        {
            cases.extend(lengths.iter().map(|above| Case {
                from,
                service_tier: tier.clone(),
                above: *above,
            }));
        }
        Some(cases)
    }

    /// The prices that are imported, for one case.
    fn prices(&self, case: &Case) -> Prices<'a> {
        let mut prices = self.listed(case);
        let lengths = self.model.clauses.iter().map(|it| it.case.above);
        for above in lengths.filter(|it| it.is_some() && self.mapping.options.highest) {
            let long = self.listed(&Case {
                above,
                ..case.clone()
            });
            let names = Vec::from_iter(long.keys().chain(prices.keys()).copied());
            let higher = |it| (it, price_of(&prices, it).max(price_of(&long, it)));
            prices = names.into_iter().map(higher).into_tree();
        }
        prices
    }

    /// The prices that the table has for one case.
    fn listed(&self, case: &Case) -> Prices<'a> {
        let mut prices = Prices::new();
        for clause in self
            .model
            .clauses
            .iter()
            .filter(|it| it.case.holds_for(case))
        {
            if clause.effect == Effect::Reset {
                prices.clear();
            }
            for (key, rate) in &clause.rates {
                if let (Some(name), Some(Rate { pico_usd, .. })) = (self.name_of(key), rate) {
                    let least = prices.get(name).filter(|_| clause.effect == Effect::Raise);
                    prices.insert(name, *pico_usd.max(least.unwrap_or(&0)));
                }
            }
            // A kind that costs as much as its parent follows that into tiers for which it has no price of its own.
            if clause.case == Case::default() {
                let all = prices.clone();
                let is_own = |kind: &str, price: u64| {
                    let parent = kinds::parent(kind).filter(|_| self.dimension_of(kind).is_none());
                    parent.is_none_or(|it| price_of(&all, it) != price)
                };
                prices.retain(|kind, price| is_own(kind, *price));
            }
        }
        for (parent, kind) in STAND_INS {
            if let (0, Some(price @ 1..)) = (price_of(&prices, parent), prices.get(kind).copied()) {
                prices.insert(parent, price);
            }
        }
        for factor in self.model.factors(case) {
            for (_, price) in prices.iter_mut().filter(|(it, _)| kinds::is_tokens(it)) {
                let scaled = (u128::from(*price) * u128::from(factor)).div_ceil(1_000_000);
                *price = u64::try_from(scaled).map_or(PRICE_MAX, |it| it.min(PRICE_MAX));
            }
        }
        prices
    }

    /// An entry with the plain and the extra prices.
    fn plain_entry(&self, base: &Prices<'a>, said: &mut Vec<Remark>) -> Entry {
        let mut entry = Entry::default();
        let mut base = base.clone();
        // Before version 5 of the rules, the tokens of a dimension are free for a model without a price for it.
        let cached = ["cache_read", "cache_write"].into_iter();
        let cached =
            cached.filter(|it| self.mapping.options.plain && self.mapping.offered.contains(it));
        for kind in cached.filter(|it| self.dimension_of(it).is_some()) {
            if let (None, Some(input)) = (base.get(kind), base.get("input").copied()) {
                base.insert(kind, input);
                said.push(format!("{kind} has no price of its own, and gets that of input").into());
            }
        }
        for (name, price) in &base {
            let Some(dimension) = self.dimension_of(name) else {
                if kinds::parent(name).map_or(0, |it| price_of(&base, it)) != *price {
                    entry
                        .details
                        .extra_pico_usd
                        .insert((*name).to_owned(), *price);
                }
                continue;
            };
            let known = entry.plain.entry(dimension.to_owned()).or_insert(*price);
            if known != price {
                *known = (*price).max(*known);
                said.push(format!("{dimension:?} gets the highest of its prices").into());
            }
        }
        entry
    }

    /// The fewest rows that give the table's prices in all `cases`.
    fn rows(&self, base: &Prices<'a>, cases: &[Case]) -> Vec<wire::PriceRow> {
        let mut kept = base.clone();
        kept.retain(|name, price| {
            let inherited = kinds::parent(name).map_or(0, |it| price_of(base, it));
            self.dimension_of(name).is_some() || inherited != *price
        });
        let mut rows: Vec<(&Case, Prices<'a>)> = Vec::new();
        for case in cases.iter().skip(1) {
            let (wanted, mut so_far, mut row) = (self.prices(case), kept.clone(), Prices::new());
            for (_, prices) in rows.iter().filter(|(its, _)| its.holds_for(case)) {
                so_far.extend(prices);
            }
            let mut names = Vec::from_iter(wanted.keys().chain(so_far.keys()).copied());
            names.lean_sort_by_key(|it| {
                std::iter::successors(Some(*it), |it| kinds::parent(it)).count()
            });
            for name in names {
                let price = price_of(&wanted, name);
                if price_of(&so_far, name) != price {
                    so_far.insert(name, price);
                    row.insert(name, price);
                }
            }
            if !row.is_empty() {
                rows.push((case, row));
            }
        }
        Vec::from_iter(rows.iter().map(|(case, prices)| self.row(case, prices)))
    }

    fn row(&self, case: &Case, changed: &Prices<'a>) -> wire::PriceRow {
        let all = self.prices(case);
        let mut pico_usd = BTreeMap::new();
        for (name, price) in changed {
            let dimension = self.dimension_of(name);
            let shared = all
                .iter()
                .filter(|(it, _)| dimension.is_some() && self.dimension_of(it) == dimension);
            let highest = shared.map(|(_, price)| *price).fold(*price, u64::max);
            pico_usd.insert(dimension.unwrap_or(name).to_owned(), highest);
        }
        wire::PriceRow {
            service_tier: case.service_tier.clone(),
            above_input_tokens: case.above,
            from_day: case.from.filter(|day| *day > self.mapping.options.day),
            pico_usd,
        }
    }

    /// Notes the prices that have no kind, and refuses a model that would be free without them, or whose output would.
    fn check_unread(
        &self,
        entry: &Entry,
        base: &Prices<'a>,
        said: &mut Vec<Remark>,
    ) -> Result<(), Remark> {
        let paid = self
            .rates()
            .filter(|(_, rate)| rate.is_none_or(|it| it.pico_usd > 0));
        let unread = BTreeSet::of(
            paid.map(|(key, _)| key)
                .filter(|it| self.name_of(it).is_none()),
        );
        let is_unwanted = |key: &&str| {
            self.mapping.dimensions.contains_key(key) || self.model.kinds.contains_key(*key)
        };
        let missed = Vec::from_iter(unread.iter().copied().filter(|it| !is_unwanted(it)));
        let kinds = Vec::from_iter(missed.iter().map(|it| (*it).to_owned()));
        let remedy = self.mapping.options.named(
            "--dimension KIND=NAME imports one for calls that name it",
            "an entry in prices can add them for calls that name them",
        );
        let is_paid = |side: &str| {
            base.iter()
                .any(|(name, price)| name.starts_with(side) && *price > 0)
        };
        let lacks_output = missed.iter().any(|it| it.starts_with("output")) && !is_paid("output");
        // A search is no part of every call, so its price alone leaves a model free.
        let is_free = entry
            .prices()
            .all(|(name, price)| *price == 0 || kinds::is_of_tool(name));
        if lacks_output || (is_free && !unread.is_empty()) {
            let what = format!(
                "left out: it would be free, or its output would, since Weir reads no units for its prices from responses; {remedy}"
            );
            return Err(Remark { what, kinds });
        }
        if is_free && entry.plain.is_empty() {
            return Err(
                "left out: the table has no price for it; a free model needs a line by hand".into(),
            );
        }
        if !kinds.is_empty() {
            let what = format!(
                "some prices are not imported, since Weir does not read their units from responses; {remedy}"
            );
            said.push(Remark { what, kinds });
        }
        Ok(())
    }
}
