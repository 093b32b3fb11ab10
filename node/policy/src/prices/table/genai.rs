//! Reads `data.json` of pydantic/genai-prices.

use super::rule::Rule;
use super::{BY_TIME_OF_DAY, Case, Clause, Effect, Model, Object, Rate, Table, rate};
use crate::prices::day;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use weir_admission::lean::Tree as _;
use weir_proto::money;

/// The ends of keys. Each has the scale at which its dollars are pico-USD, and the number by which that is still divided.
const UNITS: [(&str, u32, u64); 6] = [
    ("_mtok", money::PICO - 6, 1),
    ("_mchars", money::PICO - 6, 1),
    ("_kcount", money::PICO - 3, 1),
    ("_kpages", money::PICO - 3, 1),
    ("_gpixels", money::PICO - 9, 1),
    ("_hours", money::PICO, 3_600),
];

/// The keys that have a kind. Of several for one kind, the first counts.
const KINDS: [(&str, &str); 19] = [
    ("input", "input"),
    ("output", "output"),
    ("cache_read", "cache_read"),
    ("cache_write", "cache_write"),
    ("cache_write_5m", "cache_write"),
    ("requests", "requests"),
    ("cache_write_1h", "cache_write_1h"),
    ("input_audio", "input_audio"),
    ("input_image", "input_image"),
    ("input_video", "input_video"),
    ("cache_audio_read", "cache_read_audio"),
    ("cache_image_read", "cache_read_image"),
    ("output_audio", "output_audio"),
    ("output_image", "output_image"),
    ("output_reasoning", "reasoning"),
    ("web_searches", "web_searches"),
    ("input_document_kpages", "pages"),
    ("input_audio_hours", "seconds"),
    ("audio_hours", "seconds"),
];

const UNKNOWN_CONDITION: &str = "its prices depend on an unknown condition";
const UNKNOWN_FORM: &str = "its prices have an unknown form";

#[derive(Deserialize)]
pub(super) struct Provider<'a> {
    id: String,
    fallback_model_providers: Option<Vec<String>>,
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
    price_variants: Option<&'a RawValue>,
}

/// Prices that apply from a date, at some times of day, with some options of a request, or else always.
#[derive(Deserialize)]
struct Conditional<'a> {
    constraint: Option<BTreeMap<String, String>>,
    #[serde(default)]
    when: BTreeMap<String, serde_json::Value>,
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
    start: u64,
    #[serde(borrow)]
    price: &'a RawValue,
}

pub(super) fn table(providers: Vec<Provider<'_>>) -> Table {
    let (mut models, mut fallbacks) = (Vec::new(), BTreeMap::new());
    for provider in providers {
        for entry in provider.models {
            let mut model = Model {
                provider: provider.id.clone(),
                company: provider.id.clone(),
                name: entry.id.clone(),
                id: entry.id,
                rule: entry.rule,
                ..Model::default()
            };
            model.fault = add_all(entry.prices, entry.price_variants, &mut model).err();
            assign_kinds(&mut model);
            if model.company == "perplexity" && weir_usage::always_searches(&model.name) {
                model.guess = Some(
                    "the fee for a request depends on its options, and the table has only one",
                );
            }
            model.check_fee();
            models.push(model);
        }
        fallbacks.extend(
            provider
                .fallback_model_providers
                .map(|it| (provider.id, it)),
        );
    }
    Table { models, fallbacks }
}

/// Of a list of prices the last that applies counts, and of the variants the first.
fn add_all(
    prices: Option<&RawValue>,
    variants: Option<&RawValue>,
    model: &mut Model,
) -> Result<(), &'static str> {
    let prices = prices.map_or("{}", RawValue::get);
    let always = |prices| {
        let (constraint, when) = (None, BTreeMap::new());
        vec![Conditional {
            constraint,
            when,
            prices,
        }]
    };
    let list = serde_json::from_str(prices).map(always);
    let list = list.or_else(|_| serde_json::from_str(prices));
    for (i, conditional) in list.or(Err(UNKNOWN_FORM))?.iter().enumerate() {
        let (mut case, effect) = constrained(conditional, Effect::Reset, model)?;
        // The first prices also hold before their date.
        case.from = case.from.filter(|_| i > 0);
        add(&conditional.prices, &case, effect, model);
    }
    let variants =
        serde_json::from_str::<Vec<Conditional<'_>>>(variants.map_or("[]", RawValue::get));
    for variant in variants.or(Err(UNKNOWN_FORM))?.iter().rev() {
        let mut options = variant.when.iter();
        let tier = match (options.next(), options.next()) {
            (Some((key, value)), None)
                if ["service_tier", "processing", "speed"].contains(&&**key) =>
            {
                value.as_str()
            }
            _ => None,
        };
        if tier.is_none() {
            model.remarks.push(
                "prices for other options of a request than its service tier are not imported",
            );
            continue;
        }
        let (mut case, effect) = constrained(variant, Effect::Replace, model)?;
        case.service_tier = tier.map(str::to_owned);
        add(&variant.prices, &case, effect, model);
    }
    Ok(())
}

/// The conditions of some prices, and their effect, which is the `usual` one unless they hold only at some times of day.
fn constrained(
    conditional: &Conditional<'_>,
    usual: Effect,
    model: &mut Model,
) -> Result<(Case, Effect), &'static str> {
    let (mut case, mut effect) = (Case::default(), usual);
    for (key, value) in conditional.constraint.iter().flatten() {
        match key.as_str() {
            "start_date" => case.from = Some(day::parse(value).ok_or(UNKNOWN_CONDITION)?),
            "start_time" | "end_time" => {
                (effect, model.guess) = (Effect::Raise, Some(BY_TIME_OF_DAY))
            }
            _ => return Err(UNKNOWN_CONDITION),
        }
    }
    Ok((case, effect))
}

/// Adds a clause for short prompts, and one for each length at which a price changes.
fn add(prices: &Object<'_>, case: &Case, effect: Effect, model: &mut Model) {
    let mut by_length = BTreeMap::of([(None, BTreeMap::new())]);
    for (key, price) in prices.iter().filter(|(_, it)| it.get() != "null") {
        let steps = match serde_json::from_str(price.get()) {
            Ok(Tiered { base, tiers }) => {
                let tiers = tiers.iter().map(|tier| (Some(tier.start), tier.price));
                Vec::from_iter([(None, base)].into_iter().chain(tiers))
            }
            Err(_) => vec![(None, *price)],
        };
        // `--dimension` knows tokens and counts without their unit.
        let name = key.strip_suffix("_mtok").or(key.strip_suffix("_kcount"));
        for (above, price) in steps {
            let rates: &mut BTreeMap<_, _> = by_length.entry(above).or_default();
            rates.insert(name.unwrap_or(key).to_owned(), per_unit(key, price));
        }
    }
    for (above, rates) in by_length {
        let effect = match effect {
            Effect::Reset if above.is_some() => Effect::Replace,
            Effect::Reset | Effect::Replace | Effect::Raise => effect,
        };
        let case = Case {
            above,
            ..case.clone()
        };
        model.clauses.push(Clause {
            case,
            effect,
            rates,
        });
    }
}

fn per_unit(key: &str, price: &RawValue) -> Option<Rate> {
    let (_, scale, divisor) = UNITS.into_iter().find(|(end, ..)| key.ends_with(end))?;
    let whole = rate(price, scale)?;
    Some(Rate {
        pico_usd: whole.pico_usd.div_ceil(divisor),
        is_rounded: whole.is_rounded || !whole.pico_usd.is_multiple_of(divisor),
    })
}

fn assign_kinds(model: &mut Model) {
    for (key, kind) in KINDS {
        if model.kinds.values().any(|it| *it == kind) {
            for clause in &mut model.clauses {
                clause.rates.remove(key);
            }
        } else if model.clauses.iter().any(|it| it.rates.contains_key(key)) {
            model.kinds.insert(key.to_owned(), kind);
        }
    }
}
