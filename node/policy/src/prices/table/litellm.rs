//! Reads `model_prices_and_context_window.json` of LiteLLM. Its keys have their conditions at the end, as in
//! `input_cost_per_token_above_200k_tokens_flex`.

use super::rule::Rule;
use super::{BY_TIME_OF_DAY, Case, Clause, Effect, Model, Object, Rate, Table, member, rate};
use crate::prices::day;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::{LeanSort as _, Tree as _};
use weir_admission::limits::PRICE_ROWS_MAX;
use weir_proto::money;
use weir_usage::Tier;

/// The keys that `--dimension` knows by their kinds alone.
const RENAMED: [(&str, &str); 5] = [
    ("input_cost_per_token", "input"),
    ("output_cost_per_token", "output"),
    ("cache_read_input_token_cost", "cache_read"),
    ("cache_creation_input_token_cost", "cache_write"),
    ("input_cost_per_request", "requests"),
];

/// The other keys that have a kind. Of several for one kind, the first with a price counts.
const KINDS: [(&str, &str); 17] = [
    ("input_cost_per_token_cache_hit", "cache_read"),
    (
        "cache_creation_input_token_cost_above_1hr",
        "cache_write_1h",
    ),
    (
        "cache_creation_input_token_cost_above_12hr",
        "cache_write_1h",
    ),
    ("input_cost_per_audio_token", "input_audio"),
    ("input_cost_per_image_token", "input_image"),
    ("input_cost_per_video_token", "input_video"),
    ("cache_read_input_audio_token_cost", "cache_read_audio"),
    ("cache_read_input_image_token_cost", "cache_read_image"),
    ("output_cost_per_audio_token", "output_audio"),
    ("output_cost_per_image_token", "output_image"),
    ("output_cost_per_reasoning_token", "reasoning"),
    (SEARCH, "web_searches"),
    (GROUNDING, "grounded_prompts"),
    ("ocr_cost_per_page", "pages"),
    ("input_cost_per_character", "characters"),
    ("input_cost_per_second", "seconds"),
    ("output_cost_per_second", "seconds"),
];

/// Its value has a price for each size of a search's context.
const SEARCH: &str = "search_context_cost_per_query";
/// The name for that price if it is paid once for a prompt, however many searches that has run.
const GROUNDING: &str = "grounded_prompts";

/// The ends of keys that name a service tier, each with the tier as a release names it.
const SERVICE_TIERS: [(&str, &str); 7] = [
    ("_batches", "batch"),
    ("_flex", "flex"),
    ("_priority", "priority"),
    ("_balanced", "balanced"),
    ("_fast", "fast"),
    ("_ultrafast", "ultrafast"),
    ("_decisions", Tier::DECISIONS),
];

/// The rates of an entry by their conditions.
type Rates = BTreeMap<Case, BTreeMap<String, Option<Rate>>>;

pub(super) fn table(entries: Object<'_>) -> Table {
    // These two are no models: one documents the others, and one has rules for routing.
    let is_model = |id: &str| !["sample_spec", "fallback_generalizations"].contains(&id);
    let (mut models, mut aliases) = (Vec::new(), Vec::new());
    for (id, entry) in entries.into_iter().filter(|(id, _)| is_model(id)) {
        let fields: Object<'_> = serde_json::from_str(entry.get()).unwrap_or_default();
        let model = model(id, &fields);
        let other = member::<String>(&fields, "alias_of").filter(|_| model.clauses.is_empty());
        aliases.extend(other.map(|other| (models.len(), other)));
        models.push(model);
    }
    // The models are in order of their ids.
    let index = |id: &String| models.binary_search_by(|it| it.id.cmp(id)).ok();
    let links = aliases
        .iter()
        .filter_map(|(at, other)| Some((*at, index(other)?)));
    let links = BTreeMap::of(links);
    for at in links.keys() {
        let chain = std::iter::successors(links.get(at), |it| links.get(it));
        let end = chain.take(links.len()).last().copied();
        let original = end.and_then(|end| models.get(end)).cloned();
        if let (Some(original), Some(alias)) = (original, models.get_mut(*at)) {
            *alias = Model {
                name: without_prefix(&alias.id, &original.company).to_owned(),
                id: alias.id.clone(),
                alias_of: end,
                ..original
            };
        }
    }
    let fallbacks = BTreeMap::new();
    Table { models, fallbacks }
}

fn model(id: String, fields: &Object<'_>) -> Model {
    let provider: String = member(fields, "litellm_provider").unwrap_or_default();
    let company = company(&provider).to_owned();
    let mut model = Model {
        name: without_prefix(&id, &company).to_owned(),
        has_unique_id: true,
        id,
        provider,
        company,
        ..Model::default()
    };
    // A fine-tuned model's name goes on with its owner and its id.
    let is_tuned = model.name.starts_with("ft:");
    model.rule = is_tuned.then(|| Rule::starting_with(format!("{}:", model.name)));
    let mut rates = Rates::new();
    add(fields, &Case::default(), &mut rates, &mut model);
    for change in member::<Vec<Object<'_>>>(fields, "scheduled_pricing").unwrap_or_default() {
        let start = member::<String>(&change, "effective_at");
        let from = start.and_then(|it| day::parse(it.get(.."2027-01-01".len())?));
        if from.is_none() {
            model.fault = Some("its prices depend on an unknown condition");
        }
        let case = Case {
            from,
            ..Case::default()
        };
        add(&change, &case, &mut rates, &mut model);
    }
    // A price for long prompts replaces that of a tier, unless there is one for both.
    let mut rates = Vec::from_iter(rates);
    rates.lean_sort_by_key(|(it, _)| (it.above, it.service_tier.is_some(), it.from));
    let effect = Effect::Replace;
    model.clauses = Vec::from_iter(rates.into_iter().map(|(case, rates)| Clause {
        case,
        effect,
        rates,
    }));
    add_factors(fields, &mut model);
    add_surcharge(fields, &mut model);
    if bills_prompts(fields, &model) {
        for clause in &mut model.clauses {
            let rate = clause.rates.remove(SEARCH);
            clause
                .rates
                .extend(rate.map(|it| (GROUNDING.to_owned(), it)));
        }
    }
    assign_kinds(&mut model, member(fields, "mode").unwrap_or_default());
    model.check_fee();
    model
}

/// True if the searches of one prompt are billed as one. The table assumes that for Gemini unless an entry says otherwise.
fn bills_prompts(fields: &Object<'_>, model: &Model) -> bool {
    let is_gemini = model.company == "gemini"
        || (model.company == "vertex_ai" && model.name.contains("gemini"));
    member::<&str>(fields, "web_search_billing_unit").map_or(is_gemini, |it| it == "per_prompt")
}

/// Reads Anthropic's factors for its fast mode and for regions, such as `us`. Other settings stand beside them.
fn add_factors(fields: &Object<'_>, model: &mut Model) {
    let settings = member::<Object<'_>>(fields, "provider_specific_entry").unwrap_or_default();
    for (key, value) in settings.into_iter().filter(|(_, it)| it.get() != "null") {
        let has_prices = |it: &Clause| it.case.service_tier.as_ref() == Some(&key);
        let factors = match key.as_str() {
            "fast" if !model.clauses.iter().any(has_prices) => &mut model.tier_factors,
            code if code.len() == "us".len() => &mut model.region_factors,
            _ => continue,
        };
        match rate(value, money::MICRO).filter(|it| it.pico_usd > 0) {
            Some(factor) => _ = factors.insert(key, factor.pico_usd),
            None => model.fault = Some("its prices have an unknown form"),
        }
    }
}

/// Reads the highest factor for regional endpoints. It doubles an entry's rows, so it is left out where those might not fit.
fn add_surcharge(fields: &Object<'_>, model: &mut Model) {
    let listed = fields
        .iter()
        .filter(|(key, _)| key.starts_with("regional_") && key.contains("_uplift_multiplier"));
    let factors = listed.filter_map(|(_, it)| Some(rate(it, money::MICRO)?.pico_usd));
    let Some(factor) = factors.max().filter(|it| *it > 0) else {
        return;
    };
    let days = BTreeSet::of(model.clauses.iter().map(|it| it.case.from)).len();
    let lengths = BTreeSet::of(model.clauses.iter().map(|it| it.case.above)).len();
    let region = Tier::REGIONAL;
    model.region_factors.insert(region.to_owned(), factor);
    let cases = (days.saturating_mul(lengths)).saturating_mul(model.service_tiers().len());
    // The first case is that of the plain prices, which needs no row.
    if cases > PRICE_ROWS_MAX + 1 {
        model.region_factors.remove(region);
        model.remarks.push(
            "the surcharge for regional endpoints needs too many rows, so calls to those are booked as estimated",
        );
    }
}

/// The provider without the part that names one of its APIs.
fn company(provider: &str) -> &str {
    let provider = provider
        .strip_prefix("text-completion-")
        .unwrap_or(provider);
    let first = provider
        .split_once('-')
        .filter(|_| provider.ends_with("models"));
    let provider = first.map_or(provider, |(first, _)| first);
    let mut apis = ["_converse", "_chat", "_text"].into_iter();
    apis.find_map(|api| provider.strip_suffix(api))
        .unwrap_or(provider)
}

fn without_prefix<'a>(id: &'a str, provider: &str) -> &'a str {
    let is_provider =
        |prefix: &str| company(prefix).replace('-', "_") == provider.replace('-', "_");
    let parts = id.split_once('/').filter(|(prefix, _)| is_provider(prefix));
    parts.map_or(id, |(_, name)| name)
}

/// Adds the prices among some `fields`, which all hold under the conditions of a `case`.
fn add(fields: &Object<'_>, case: &Case, rates: &mut Rates, model: &mut Model) {
    for (key, value) in fields.iter().filter(|(_, it)| it.get() != "null") {
        match key.as_str() {
            "off_peak_pricing" => model.guess = Some(BY_TIME_OF_DAY),
            "scheduled_pricing" | "tiered_pricing" if value.get().starts_with('[') => {}
            // Databricks lists each price in its own currency too.
            _ if key.contains("_dbu_") => {}
            _ if key.contains("cost") || key.contains("pricing") => {
                let (key, case) = with_conditions(key, case);
                let (key, rate) = price(key, value, model);
                rates.entry(case).or_default().insert(key.to_owned(), rate);
            }
            _ => {}
        }
    }
    for tier in member::<Vec<Object<'_>>>(fields, "tiered_pricing").unwrap_or_default() {
        // JSON that is not read yet has no bound on its depth, so following it could overflow the stack.
        if tier.contains_key("tiered_pricing") {
            model.fault = Some("its prices have an unknown form");
            continue;
        }
        // Other tiers, such as those by the number of results, count as their last and highest.
        let start = member::<Vec<&RawValue>>(&tier, "range");
        let start = start.and_then(|it| money::parse(it.first()?.get(), 0).ok());
        let case = Case {
            above: start.filter(|it| *it > 0),
            ..case.clone()
        };
        add(&tier, &case, rates, model);
    }
}

/// A key without the conditions at its end, and those together with the `outer` ones.
fn with_conditions<'a>(key: &'a str, outer: &Case) -> (&'a str, Case) {
    let mut tiers = SERVICE_TIERS.iter();
    let (key, tier) = match tiers.find_map(|(end, tier)| Some((key.strip_suffix(end)?, tier))) {
        Some((key, tier)) => (key, Some((*tier).to_owned())),
        None => (key, None),
    };
    let long = key.strip_suffix("_tokens").and_then(|it| {
        let (key, tokens) = it.rsplit_once("_above_")?;
        Some((key, tokens.replace('k', "000").parse::<u64>().ok()?))
    });
    let case = Case {
        from: outer.from,
        service_tier: tier,
        above: long.map(|(_, tokens)| tokens).or(outer.above),
    };
    (long.map_or(key, |(key, _)| key), case)
}

/// The name and the rate of one price.
fn price<'a>(key: &'a str, value: &RawValue, model: &mut Model) -> (&'a str, Option<Rate>) {
    let renamed = RENAMED.iter().find(|(known, _)| *known == key);
    let name = match key {
        SEARCH if weir_usage::always_searches(&model.name) => "requests",
        _ => renamed.map_or(key, |(_, kind)| kind),
    };
    if let (SEARCH, Ok(sizes)) = (key, serde_json::from_str::<Object<'_>>(value.get())) {
        let of = |size| {
            rate(
                sizes.get(&format!("search_context_size_{size}"))?,
                money::PICO,
            )
        };
        if weir_usage::always_searches(&model.name) && of("low") != of("high") {
            model.guess =
                Some("the fee for a request depends on its options, and the default's is imported");
        }
        // Unless a request names a size, Perplexity searches with a small context, and OpenAI with a medium one.
        let small = of("low").filter(|_| model.name.contains("sonar"));
        let usual = small.or_else(|| ["medium", "high", "low"].into_iter().find_map(of));
        return (name, usual);
    }
    let scale = money::PICO - if key.contains("_per_1k_") { 3 } else { 0 };
    (name, rate(value, scale))
}

fn assign_kinds(model: &mut Model, mode: &str) {
    // All output of a speech model is audio, although its usage does not say so.
    for clause in model.clauses.iter_mut().filter(|_| mode == "audio_speech") {
        if let Some(audio) = clause.rates.remove("output_cost_per_audio_token") {
            clause.rates.insert("output".to_owned(), audio);
        }
    }
    // Only plain prices are reserved, so an image would otherwise hold none of a budget while it is made.
    for clause in model
        .clauses
        .iter_mut()
        .filter(|_| mode == "image_generation")
    {
        if let Some(image) = clause.rates.get("output_cost_per_image_token").copied() {
            clause.rates.entry("output".to_owned()).or_insert(image);
        }
    }
    let rates = || model.clauses.iter().flat_map(|it| &it.rates);
    let is_paid =
        |key: &str| rates().any(|(its, rate)| its == key && rate.is_none_or(|it| it.pico_usd > 0));
    let has_tokens = ["input", "output", "input_cost_per_audio_token"]
        .into_iter()
        .any(is_paid);
    // Responses count the seconds of the audio that was sent. Other seconds are those of a video or of rented capacity, or
    // say once more what the tokens cost.
    let counts_seconds = |key: &str| match mode {
        "audio_transcription" | "realtime" => !has_tokens,
        "chat" => has_tokens && key.starts_with("input"),
        _ => false,
    };
    let all = RENAMED
        .map(|(_, kind)| (kind, kind))
        .into_iter()
        .chain(KINDS);
    let all = all.filter(|(key, kind)| match *kind {
        "seconds" => counts_seconds(key),
        "characters" => mode == "audio_speech" && !has_tokens,
        _ => true,
    });
    let mut given = Vec::from_iter(all.filter(|(key, _)| rates().any(|(its, _)| its == key)));
    given.lean_sort_by_key(|(key, _)| !is_paid(key));
    for (key, kind) in given {
        if model.kinds.values().any(|it| *it == kind) {
            for clause in &mut model.clauses {
                clause.rates.remove(key);
            }
        } else {
            model.kinds.insert(key.to_owned(), kind);
        }
    }
}
