//! Reads the two open tables of prices. Numbers stay text until they are integers, so none passes through a float.

use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use weir_admission::limits::PRICE_MAX;
use weir_proto::money::{self, MoneyError};

/// The ends of the keys of genai-prices, each with the scale at which its dollars are pico-USD for one unit.
const UNITS: [(&str, u32); 2] = [("_mtok", money::PICO - 6), ("_kcount", money::PICO - 3)];

/// The keys of LiteLLM that have a kind in genai-prices. Each other one is a kind of its own.
const LITELLM_KINDS: [(&str, &str); 5] = [
    ("input_cost_per_token", "input"),
    ("output_cost_per_token", "output"),
    ("cache_read_input_token_cost", "cache_read"),
    ("cache_creation_input_token_cost", "cache_write"),
    ("input_cost_per_request", "requests"),
];

/// The rates of a model by kind. One that cannot be read has the reason instead.
type Rates = BTreeMap<String, Result<Rate, String>>;
/// An object whose values are not read yet.
type Object<'a> = BTreeMap<String, &'a RawValue>;

/// An entry of a table.
pub(super) struct Model {
    pub(super) provider: String,
    pub(super) id: String,
    /// The rule that gives the model's other names.
    pub(super) rule: Option<Rule>,
    pub(super) rates: Rates,
    /// Remarks on what the rates leave out, or why the entry cannot be used.
    pub(super) remarks: Result<Vec<String>, String>,
}

/// A price in pico-USD for each unit.
#[derive(Clone, Copy)]
pub(super) struct Rate {
    /// The price for short prompts.
    pub(super) first: u64,
    /// The highest price for a prompt of any size.
    pub(super) highest: u64,
    pub(super) is_rounded: bool,
}

/// How genai-prices recognises the names of a model, whatever their case. Its regular expressions are not followed.
#[derive(Deserialize)]
pub(super) struct Rule {
    equals: Option<String>,
    starts_with: Option<String>,
    ends_with: Option<String>,
    contains: Option<String>,
    #[serde(default)]
    or: Vec<Rule>,
    #[serde(default)]
    and: Vec<Rule>,
}

impl Rule {
    /// `name` is in lower case.
    pub(super) fn accepts(&self, name: &str) -> bool {
        let lower = |text: &Option<String>| text.as_ref().map(|it| it.to_lowercase());
        lower(&self.equals).is_some_and(|it| name == it)
            || lower(&self.starts_with).is_some_and(|it| name.starts_with(&it))
            || lower(&self.ends_with).is_some_and(|it| name.ends_with(&it))
            || lower(&self.contains).is_some_and(|it| name.contains(&it))
            || self.or.iter().any(|rule| rule.accepts(name))
            || (!self.and.is_empty() && self.and.iter().all(|rule| rule.accepts(name)))
    }

    /// The names that the rule lists in full.
    pub(super) fn names(&self) -> Vec<&str> {
        let others = self.or.iter().flat_map(Rule::names);
        self.equals.as_deref().into_iter().chain(others).collect()
    }
}

#[derive(Deserialize)]
struct Provider<'a> {
    id: String,
    #[serde(borrow)]
    models: Vec<Entry<'a>>,
}

#[derive(Deserialize)]
struct Entry<'a> {
    id: String,
    #[serde(rename = "match")]
    rule: Option<Rule>,
    #[serde(borrow)]
    prices: Option<&'a RawValue>,
}

/// Prices that apply from a date, at some times of day, or else always.
#[derive(Deserialize)]
struct Conditional<'a> {
    constraint: Option<BTreeMap<String, String>>,
    #[serde(borrow)]
    prices: Object<'a>,
}

#[derive(Deserialize)]
struct Tiered<'a> {
    #[serde(borrow)]
    base: &'a RawValue,
    tiers: Vec<Tier<'a>>,
}

#[derive(Deserialize)]
struct Tier<'a> {
    #[serde(borrow)]
    price: &'a RawValue,
}

/// The models of either table, with their prices on `date`.
pub(super) fn read(text: &str, date: &str) -> Result<Vec<Model>, String> {
    const EXPECTED: &str = "expected data.json of pydantic/genai-prices or model_prices_and_context_window.json of LiteLLM";
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let models = match text.trim_start().chars().next() {
        Some('[') => serde_json::from_str(text).map(|all| of_providers(all, date)),
        Some('{') => serde_json::from_str(text).map(of_litellm),
        Some('<') => return Err(format!("this is a web page; get the raw file; {EXPECTED}")),
        _ => return Err(format!("this is no table in JSON; {EXPECTED}")),
    };
    let models = models.map_err(|error| format!("{error}; {EXPECTED}"))?;
    if models.iter().all(|model| model.rates.is_empty()) {
        return Err(format!("no prices found; {EXPECTED}"));
    }
    Ok(models)
}

fn of_providers(providers: Vec<Provider<'_>>, date: &str) -> Vec<Model> {
    let mut models = Vec::new();
    for provider in providers {
        models.extend(provider.models.into_iter().map(|entry| {
            let mut rates = Rates::new();
            let prices = entry.prices.map_or("{}", RawValue::get);
            Model {
                provider: provider.id.clone(),
                id: entry.id,
                rule: entry.rule,
                remarks: read_rates(prices, date, &mut rates),
                rates,
            }
        }));
    }
    models
}

/// Reads a model's prices on `date` into `rates`, and returns remarks on them. Of a list of prices, the last that
/// applies counts.
fn read_rates(prices: &str, date: &str, rates: &mut Rates) -> Result<Vec<String>, String> {
    let always = |prices| {
        let constraint = None;
        vec![Conditional { constraint, prices }]
    };
    let list = serde_json::from_str(prices).map(always);
    let list = list.or_else(|_| serde_json::from_str(prices));
    let mut remarks = Vec::new();
    for Conditional { constraint, prices } in list.or(Err("its prices have an unknown form"))? {
        let constraint = constraint.unwrap_or_default();
        let is_known = |key: &String| ["start_date", "start_time", "end_time"].contains(&&**key);
        if !constraint.keys().all(is_known) {
            return Err("its prices depend on an unknown condition".into());
        }
        if let Some(start) = constraint.get("start_date").filter(|it| it.as_str() > date) {
            remarks.push(format!(
                "prices change on {start:?}; import them again then"
            ));
            continue;
        }
        if constraint.contains_key("start_time") {
            remarks.push("prices depend on the time of day, and the highest are imported".into());
        } else {
            rates.clear();
        }
        for (key, price) in prices.iter().filter(|(_, it)| it.get() != "null") {
            let mut units = UNITS.iter();
            match units.find_map(|(end, scale)| Some((key.strip_suffix(end)?, *scale))) {
                Some((kind, scale)) => raise(rates, kind, tiered(price, scale)),
                None => raise(rates, key, Err("has an unknown unit".into())),
            }
        }
    }
    Ok(remarks)
}

fn of_litellm(entries: Object<'_>) -> Vec<Model> {
    // The entry `sample_spec` is no model: it documents the others.
    let entries = entries.into_iter().filter(|(id, _)| id != "sample_spec");
    Vec::from_iter(entries.map(|(id, entry)| {
        let fields: Object<'_> = serde_json::from_str(entry.get()).unwrap_or_default();
        let provider = fields.get("litellm_provider");
        let provider = provider.and_then(|it| serde_json::from_str(it.get()).ok());
        let mut rates = Rates::new();
        let is_price = |key: &str| key.contains("cost") || key.contains("pricing");
        for (key, price) in fields
            .iter()
            .filter(|(key, it)| is_price(key) && it.get() != "null")
        {
            let is_per_thousand = key.contains("_per_1k_");
            let rate = exact(price, money::PICO - if is_per_thousand { 3 } else { 0 });
            // As in `input_cost_per_token_above_200k_tokens`.
            let above = key.strip_suffix("_tokens");
            let above = above.and_then(|it| it.rsplit_once("_above_"));
            let (key, rate) = match above {
                Some((key, _)) if fields.contains_key(key) => {
                    (key, rate.map(|it| Rate { first: 0, ..it }))
                }
                _ => (key.as_str(), rate),
            };
            let known = LITELLM_KINDS.iter().find(|(known, _)| *known == key);
            raise(&mut rates, known.map_or(key, |(_, kind)| kind), rate);
        }
        Model {
            provider: provider.unwrap_or_default(),
            id,
            rule: None,
            rates,
            remarks: Ok(Vec::new()),
        }
    }))
}

/// Adds a rate; if the kind has one already, it gets the higher of the two.
fn raise(rates: &mut Rates, kind: &str, rate: Result<Rate, String>) {
    let rate = match rates.remove(kind) {
        Some(known) => known.and_then(|known| Ok(higher(known, rate?))),
        None => rate,
    };
    rates.insert(kind.to_owned(), rate);
}

fn higher(one: Rate, other: Rate) -> Rate {
    Rate {
        first: one.first.max(other.first),
        highest: one.highest.max(other.highest),
        is_rounded: one.is_rounded || other.is_rounded,
    }
}

fn tiered(price: &RawValue, scale: u32) -> Result<Rate, String> {
    let Ok(Tiered { base, tiers }) = serde_json::from_str(price.get()) else {
        return exact(price, scale);
    };
    tiers.iter().try_fold(exact(base, scale)?, |rate, tier| {
        let tier = exact(tier.price, scale)?;
        Ok(higher(rate, Rate { first: 0, ..tier }))
    })
}

fn exact(price: &RawValue, scale: u32) -> Result<Rate, String> {
    let text = price.get().trim_matches('"');
    let (amount, is_rounded) = match money::parse(text, scale) {
        // The tables have fractions such as 0.08333333333333334, which were floats once.
        Err(MoneyError::TooManyDecimals { .. }) => (rounded(text, scale), true),
        amount => (amount.ok(), false),
    };
    let amount = amount.filter(|it| *it <= PRICE_MAX);
    let amount = amount.ok_or("is no amount from 0 to a million USD for each unit")?;
    Ok(Rate {
        first: amount,
        highest: amount,
        is_rounded,
    })
}

fn rounded(text: &str, scale: u32) -> Option<u64> {
    let (number, decimals) = (text.parse::<f64>().ok()?, usize::try_from(scale).ok()?);
    money::parse(&format!("{number:.decimals$}"), scale).ok()
}
