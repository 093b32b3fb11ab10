//! Prices for a policy from the open tables of pydantic/genai-prices and LiteLLM.
//!
//! `table.rs` reads either table into a list of models, each with its rates by *kind*, such as `input` or `cache_read`.
//! [`import`] then picks the models that were asked for (`select.rs`) and gives each kind its dimension. A table can say
//! more than a policy, which has one price for each value and dimension. Whatever is lost on the way is in a [`Note`].

mod select;
mod table;

use self::table::{Model, Rate};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::limits::{DIMENSIONS_MAX, PRICED_VALUES_MAX};
use weir_admission::{DimensionName, LabelValue};
use weir_proto::v1 as wire;

/// The kinds that are imported unless the options say otherwise, each as the dimension of its name.
const USUAL_KINDS: [&str; 5] = ["input", "output", "cache_read", "cache_write", "requests"];
/// The kinds that have other dimensions under a policy with a provider.
const PROVIDER_KINDS: [(&str, &str); 2] = [
    ("input", DimensionName::INPUT_TOKENS),
    ("output", DimensionName::OUTPUT_TOKENS),
];
/// Tokens of these kinds cost as much as other input where a model has no price for them.
pub(crate) const CACHE_KINDS: [&str; 2] = ["cache_read", "cache_write"];

/// Which prices to import from a table, and how to name them.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The providers; all if there is none.
    pub providers: Vec<String>,
    /// Names of models, in which `*` stands for any text; all if there is none.
    pub models: Vec<String>,
    /// Kinds of price, each with its dimension. An empty dimension leaves the kind out.
    pub dimensions: Vec<(String, String)>,
    /// Name the dimensions as a target with a provider does: `input_tokens` and `output_tokens`.
    pub for_provider: bool,
    /// Also price the other names that the table lists for a model.
    pub aliases: bool,
    /// Name each model `provider/model`.
    pub qualify: bool,
    /// Where a price rises with the size of the prompt, take the highest instead of the first.
    pub highest: bool,
    /// The date whose prices count, as `2026-11-30`.
    pub date: String,
}

/// The prices from a table.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Import {
    /// The prices by model, for 1 to [`PRICED_VALUES_MAX`] models.
    pub prices: wire::LabelPrices,
    /// Notes on what was left out or simplified.
    pub notes: Vec<Note>,
}

/// Something that a policy does not say as the table does.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Note {
    /// What was done, and what else could be.
    pub what: String,
    /// The models that the note concerns, in order of name.
    pub models: Vec<String>,
}

/// The models that each note concerns.
type Notes = BTreeMap<String, BTreeSet<String>>;

/// Reads a table, and converts the prices that the options select.
///
/// # Errors
/// The text is neither of the two tables, an option names what the table lacks, providers disagree about a model, or the
/// result is empty or too large for a policy. The message names the flag of `weir ctl prices import` that helps.
pub fn import(text: &str, options: &Options) -> Result<Import, String> {
    let table = table::read(text, &options.date)?;
    let selected = select::models(&table, options)?;
    let offered = selected.iter().flat_map(|(_, model)| model.rates.keys());
    let mapping = Mapping::new(offered.map(String::as_str).collect(), options)?;
    let mut notes = Notes::new();
    let mut values = BTreeMap::new();
    for (name, model) in selected {
        let (prices, said) = match mapping.prices(&name, model) {
            Ok((prices, said)) => (Some(prices), said),
            Err(why) => (None, vec![format!("left out: {why}")]),
        };
        for what in said {
            notes.entry(what).or_default().insert(name.clone());
        }
        let Some(pico_usd) = prices else {
            continue;
        };
        let (first, known) = values
            .entry(name.clone())
            .or_insert((&model.provider, pico_usd.clone()));
        if *known != pico_usd {
            return Err(format!(
                "{name:?} has different prices at {first:?} and {:?}; choose with --provider, or keep both with --qualify",
                model.provider
            ));
        }
    }
    let notes = Vec::from_iter(notes.into_iter().map(|(what, models)| Note {
        what,
        models: Vec::from_iter(models),
    }));
    let values = values.into_iter();
    let values = values.map(|(name, (_, pico_usd))| (name, wire::UnitPrices { pico_usd }));
    let values = BTreeMap::from_iter(values);
    check_size(&values, &notes)?;
    let prices = wire::LabelPrices { values };
    Ok(Import { prices, notes })
}

fn check_size(values: &BTreeMap<String, wire::UnitPrices>, notes: &[Note]) -> Result<(), String> {
    let dimensions = BTreeSet::from_iter(values.values().flat_map(|it| it.pico_usd.keys()));
    match (values.len(), dimensions.len()) {
        (0, _) => {
            let why = notes.first().map(|it| format!(" ({})", it.what));
            let why = why.unwrap_or_default();
            Err(format!("no selected model has a usable price{why}"))
        }
        (count, _) if count > PRICED_VALUES_MAX => Err(format!(
            "{count} models are selected, and a target can price {PRICED_VALUES_MAX}; choose with --provider or --model"
        )),
        (_, count) if count >= DIMENSIONS_MAX => Err(format!(
            "{count} dimensions have prices, and a target can have {} beside micro_usd; leave some out, as with \
             --dimension cache_write=",
            DIMENSIONS_MAX - 1
        )),
        _ => Ok(()),
    }
}

/// How the rates of a model become its prices.
struct Mapping<'a> {
    /// The dimension of each kind that a selected model has; empty if the kind is not wanted.
    dimensions: BTreeMap<&'a str, &'a str>,
    highest: bool,
}

impl<'a> Mapping<'a> {
    fn new(offered: BTreeSet<&'a str>, options: &'a Options) -> Result<Mapping<'a>, String> {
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
        dimensions.retain(|kind, _| offered.contains(kind));
        let highest = options.highest;
        Ok(Mapping {
            dimensions,
            highest,
        })
    }

    /// The prices by dimension and the notes about them, or why the model cannot be used.
    fn prices(
        &self,
        name: &str,
        model: &Model,
    ) -> Result<(BTreeMap<String, u64>, Vec<String>), String> {
        LabelValue::new(name).map_err(|rule| format!("a name {rule}"))?;
        if name == LabelValue::OTHERS {
            return Err("in a policy, this name stands for all other models".into());
        }
        let mut said = model.remarks.clone()?;
        let others = model.rates.keys();
        said.extend(
            others
                .filter(|it| !self.dimensions.contains_key(it.as_str()))
                .map(|kind| {
                    let flag = format!("{kind}=NAME");
                    format!("the price of {kind:?} is not imported; --dimension {flag:?} adds it")
                }),
        );
        let mut prices: BTreeMap<String, u64> = BTreeMap::new();
        for (kind, dimension) in self.dimensions.iter().filter(|(_, it)| !it.is_empty()) {
            let input = model.rates.get("input");
            let stand_in = input.filter(|_| CACHE_KINDS.contains(kind));
            let Some(rate) = model.rates.get(*kind).or(stand_in) else {
                continue;
            };
            let kind = if model.rates.contains_key(*kind) {
                kind
            } else {
                said.push(format!(
                    "{kind} has no price of its own, and gets that of input"
                ));
                "input"
            };
            let rate = rate.as_ref();
            let rate = rate.map_err(|why| format!("the price of {kind:?} {why}"))?;
            let price = self.price(rate, &mut said);
            let known = prices.entry((*dimension).to_owned()).or_insert(price);
            if *known != price {
                *known = price.max(*known);
                said.push(format!("{dimension:?} gets the highest of its prices"));
            }
        }
        if prices.is_empty() {
            return Err(
                "the table has no price that is imported; a free model needs a line by hand".into(),
            );
        }
        Ok((prices, said))
    }

    fn price(&self, rate: &Rate, said: &mut Vec<String>) -> u64 {
        if rate.is_rounded {
            said.push("rounded to 6 decimals".into());
        }
        if self.highest {
            return rate.highest;
        }
        if rate.highest > rate.first {
            said.push(
                "long prompts cost more than is imported; --highest takes their prices".into(),
            );
        }
        rate.first
    }
}
