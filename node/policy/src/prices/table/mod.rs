//! Reads the two open tables of prices into one form. Numbers stay text until they are integers, so no exact price passes
//! through a float.

mod genai;
mod litellm;
pub(super) mod rule;

use self::rule::Rule;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::Tree as _;
use weir_admission::limits::PRICE_MAX;
use weir_proto::money::{self, MoneyError};

/// An object whose values are not read yet.
type Object<'a> = BTreeMap<String, &'a RawValue>;

/// The models of an open table of prices.
pub struct Table {
    pub(super) models: Vec<Model>,
    /// For some providers, the others whose models they also serve at the same prices.
    pub(super) fallbacks: BTreeMap<String, Vec<String>>,
}

/// An entry of a table.
#[derive(Clone, Default)]
pub(super) struct Model {
    /// The provider as the table names it, such as `vertex_ai-language-models`.
    pub(super) provider: String,
    /// The provider without the part that names one of its APIs, such as `vertex_ai`.
    pub(super) company: String,
    /// The entry's key in the table, such as `gemini/gemini-2.5-pro`.
    pub(super) id: String,
    /// The name that requests have, such as `gemini-2.5-pro`.
    pub(super) name: String,
    /// True if the table's keys are unique among all providers, so that one without a prefix has a claim to its name.
    pub(super) has_unique_id: bool,
    /// The index of the model of which this is another name.
    pub(super) alias_of: Option<usize>,
    /// The rule that gives the model's other names.
    pub(super) rule: Option<Rule>,
    /// The model's rates. Each clause whose conditions hold changes those of the earlier ones.
    pub(super) clauses: Vec<Clause>,
    /// The *kind* of use that each of the table's prices is for, as `weir-usage` names it. Others are missing.
    pub(super) kinds: BTreeMap<String, &'static str>,
    /// By service tier, the factor on all prices of tokens, in millionths.
    pub(super) tier_factors: BTreeMap<String, u64>,
    /// Likewise by region. Such a factor applies in every tier.
    pub(super) region_factors: BTreeMap<String, u64>,
    /// Why the rates are only a guess, if they are.
    pub(super) guess: Option<&'static str>,
    /// Remarks on what the rates leave out.
    pub(super) remarks: Vec<&'static str>,
    /// Why the entry cannot be used, if it cannot.
    pub(super) fault: Option<&'static str>,
}

impl Model {
    /// Takes the rates for a guess if they lack the fee of a model that always searches, or are only that of a router.
    fn check_fee(&mut self) {
        let mut outputs = self
            .clauses
            .iter()
            .filter_map(|it| *it.rates.get("output")?);
        if self.name.ends_with("router") && outputs.all(|it| it.pico_usd == 0) {
            self.guess = Some("this is a router's fee, without the model that it chooses");
        }
        if weir_usage::always_searches(&self.name)
            && !self.kinds.values().any(|it| *it == "requests")
        {
            self.guess = Some("each call has a fee for its search, which the table lacks");
        }
    }

    /// Each value of [`Case::service_tier`] for which the rates may differ. Those with a region follow those without.
    pub(super) fn service_tiers(&self) -> Vec<Option<String>> {
        let listed = self.clauses.iter().flat_map(|it| &it.case.service_tier);
        let tiers = BTreeSet::of(listed.chain(self.tier_factors.keys()));
        let mut all = Vec::from_iter(tiers.iter().map(|it| (*it).clone()));
        for region in self.region_factors.keys() {
            all.push(region.clone());
            all.extend(tiers.iter().map(|tier| format!("{tier}+{region}")));
        }
        Vec::from_iter([None].into_iter().chain(all.into_iter().map(Some)))
    }

    /// The factors on the prices of tokens that hold for a call, in millionths.
    pub(super) fn factors(&self, call: &Case) -> Vec<u64> {
        let all = self.tier_factors.iter().chain(&self.region_factors);
        let that_hold = all.filter(|(name, _)| call.tiers().any(|it| it == *name));
        Vec::from_iter(that_hold.map(|(_, factor)| *factor))
    }
}

/// The conditions of a clause, or the circumstances of a call.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Case {
    /// The first day, in days since the Unix epoch.
    pub(super) from: Option<u32>,
    /// A service tier, a region, or both, as in `batch+us`.
    pub(super) service_tier: Option<String>,
    /// The prompt has more tokens than this.
    pub(super) above: Option<u64>,
}

impl Case {
    /// True if these conditions hold for a `call`.
    pub(super) fn holds_for(&self, call: &Case) -> bool {
        self.from <= call.from
            && self.above <= call.above
            && self.tiers().all(|it| call.tiers().any(|its| its == it))
    }

    /// The service tier and the region, as far as they are named.
    pub(super) fn tiers(&self) -> impl Iterator<Item = &str> {
        self.service_tier.iter().flat_map(|it| it.split('+'))
    }
}

/// Rates that hold under some conditions.
#[derive(Clone)]
pub(super) struct Clause {
    pub(super) case: Case,
    pub(super) effect: Effect,
    /// By the table's name for the price. One that is no amount is `None`.
    pub(super) rates: BTreeMap<String, Option<Rate>>,
}

/// What a clause does to the rates of earlier ones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// It replaces them all.
    Reset,
    /// It replaces those that it names.
    Replace,
    /// It replaces those that are lower.
    Raise,
}

/// A price in pico-USD for each unit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rate {
    pub(super) pico_usd: u64,
    pub(super) is_rounded: bool,
}

const BY_TIME_OF_DAY: &str = "prices depend on the time of day, and the highest are imported";

impl Table {
    /// Reads either table.
    ///
    /// # Errors
    /// The text is neither of the two, or has no prices.
    pub fn read(text: &str) -> Result<Table, String> {
        const EXPECTED: &str = "expected data.json of pydantic/genai-prices or model_prices_and_context_window.json of LiteLLM";
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let table = match text.trim_start().chars().next() {
            Some('[') => serde_json::from_str(text).map(genai::table),
            Some('{') => serde_json::from_str(text).map(litellm::table),
            Some('<') => return Err(format!("this is a web page; get the raw file; {EXPECTED}")),
            _ => return Err(format!("this is no table in JSON; {EXPECTED}")),
        };
        let table = table.map_err(|error| format!("{error}; {EXPECTED}"))?;
        let mut clauses = table.models.iter().flat_map(|model| &model.clauses);
        if clauses.all(|clause| clause.rates.is_empty()) {
            return Err(format!("no prices found; {EXPECTED}"));
        }
        Ok(table)
    }
}

/// Reads dollars, which are pico-USD for each unit at this `scale`. `None` unless that is 0 to a million USD.
fn rate(price: &RawValue, scale: u32) -> Option<Rate> {
    let text = price.get().trim_matches('"');
    let (pico_usd, is_rounded) = match money::parse(text, scale) {
        // The tables have fractions such as 0.08333333333333334, which were floats once.
        Err(MoneyError::TooManyDecimals { .. }) => {
            let (number, decimals) = (text.parse::<f64>().ok()?, usize::try_from(scale).ok()?);
            let rounded = money::parse(&format!("{number:.decimals$}"), scale).ok()?;
            // What has a price keeps one.
            (rounded.max(1), true)
        }
        amount => (amount.ok()?, false),
    };
    (pico_usd <= PRICE_MAX).then_some(Rate {
        pico_usd,
        is_rounded,
    })
}

/// The member of an object, if it has this type.
fn member<'a, T: serde::Deserialize<'a>>(object: &Object<'a>, key: &str) -> Option<T> {
    serde_json::from_str(object.get(key)?.get()).ok()
}
