//! Prices from the open tables.

use crate::{file, policy, target};
use weir_policy::diff::changes;
use weir_policy::prices::{Import, Options, Table, Tables};
use weir_policy::{parse, parse_with, write, write_prices};
use weir_proto::v1 as wire;

const PROVIDERS: &str = include_str!("providers.json");
const LITELLM: &str = include_str!("litellm.json");
const SEARCHES: &str = include_str!("searches.json");
const ROUTED: &str = r#"[{"id": "openai", "models": [{"id": "g", "match": {"starts_with": "g-"}, "prices": {"input_mtok": 1}}]},
    {"id": "openrouter", "models": [{"id": "openai/g", "prices": {"input_mtok": 2}}]},
    {"id": "perplexity", "models": [{"id": "sonar", "prices": {"input_mtok": 1, "requests_kcount": 12}}]}]"#;
const SPEECH: &str = r#"{"voice": {"litellm_provider": "acme", "mode": "audio_speech", "input_cost_per_token": 6e-07,
    "output_cost_per_token": 1e-05, "output_cost_per_audio_token": 1.2e-05}}"#;
const ROUTER: &str = r#"{"a-router": {"litellm_provider": "acme", "mode": "chat", "input_cost_per_token": 1e-07,
    "output_cost_per_token": 0}}"#;
/// 1 March 2025.
const TODAY: u32 = 20_148;
const LIMIT: &str = "limit = [{ cap = '$1', per = '1h' }]";

/// Imports with flags as on the command line. `on` takes days from today.
fn with(table: &str, flags: &str) -> Result<Import, String> {
    let mut options = Options::default();
    options.day = TODAY;
    for flag in flags.split_whitespace() {
        let (flag, value) = flag.split_once(':').unwrap_or((flag, ""));
        match (flag, value.split_once('=')) {
            ("provider", _) => options.providers.push(value.into()),
            ("model", _) => options.models.push(value.into()),
            ("dimension", Some((kind, name))) => {
                options.dimensions.push((kind.into(), name.into()))
            }
            ("on", _) => options.day = TODAY.strict_add_signed(value.parse().unwrap()),
            ("for-provider", _) => options.for_provider = true,
            ("aliases", _) => options.aliases = true,
            ("qualify", _) => options.qualify = true,
            ("highest", _) => options.highest = true,
            ("plain", _) => options.plain = true,
            _ => panic!("{flag}"),
        }
    }
    Table::read(table)?.import(&options)
}

/// A table, the flags, and the prices as a policy file gives them after `prices.m.`.
#[rustfmt::skip]
const IMPORTS: &[(&str, &str, &[&str])] = &[
    (PROVIDERS, "model:large", &[
        "large = { input = 1.25, output = 10, cache_read = 0.083333, extra.web_searches = 14000, when = [{ above_input_tokens = 200000, input = 2.5 }] }",
        "large-latest = 'large'", "'Large-20*' = 'large'", "small = 'large'",
    ]),
    (PROVIDERS, "model:large-20250101 highest dimension:cache_read= dimension:input=in dimension:web_searches=s", &["large-20250101 = { in = 2.5, output = 10, s = 14000 }"]),
    (PROVIDERS, "model:l*r*e plain dimension:input=t dimension:output=t dimension:cache_read=t", &["large.t = 10", "large-latest.t = 10", "small.t = 10"]),
    (PROVIDERS, "model:large-2025 model:v2* plain", &["large-2025 = { input = 1.25, output = 10, cache_read = 0.083333 }", "'v2.1' = { input = 2, cache_read = 2 }"]),
    (PROVIDERS, "model:v2.1", &["'v2.1'.input = 2"]),
    (PROVIDERS, "model:v2.1 on:-1", &["'v2.1' = { input = 4, output = 8, when = [{ from = '2025-03-01', input = 2, output = 0 }] }"]),
    (PROVIDERS, "model:nightly", &["nightly = { input = 0.5, output = 5, estimated = true }"]),
    (PROVIDERS, "model:tiers", &[
        "tiers = { input = 2, output = 8, when = [{ service_tier = 'batch', output = 4 }, { service_tier = 'flex', input = 1 }, { service_tier = 'flex', from = '2025-06-01', input = 1.5 }] }",
        "'tiers-v*' = 'tiers'",
    ]),
    (PROVIDERS, "model:e*s", &["ears.extra.seconds = 100", "eyes.extra.pages = 2000"]),
    (PROVIDERS, "provider:globex model:small model:v2.1", &["small = { input = 0.08, requests = 5000 }", "'v2.1'.input = 2"]),
    (PROVIDERS, "model:small", &["'acme/small' = { input = 0.075, output = 0.3 }", "'globex/small' = { input = 0.08, requests = 5000 }"]),
    (PROVIDERS, "model:small qualify", &["'acme/small' = { input = 0.075, output = 0.3 }", "'globex/small' = { input = 0.08, requests = 5000 }"]),
    (LITELLM, "model:large for-provider", &["large = { input_tokens = 1.25, output_tokens = 10, cache_write = 0.075, when = [{ above_input_tokens = 200000, input_tokens = 2 }, { above_input_tokens = 272000, input_tokens = 2.5 }] }"]),
    (LITELLM, "model:large model:painter highest dimension:cache_write= dimension:output_cost_per_image=images dimension:cost_per_1k_calls=calls", &["large = { input = 2.5, output = 10 }", "painter = { input = 1, images = 40000, calls = 2500 }"]),
    (SPEECH, "model:voice", &["voice = { input = 0.6, output = 12 }"]),
    (LITELLM, "model:thinker", &[
        "thinker = { input = 2, output = 8, extra = { cache_write_1h = 4, web_searches = 10000 }, when = [{ above_input_tokens = 128000, output = 16 }, { service_tier = 'flex', output = 4 }, { service_tier = 'flex', above_input_tokens = 128000, output = 8 }] }",
        "thinker-latest = 'thinker'", "'acme/thinker' = 'thinker'", "'acme/thinker-latest' = 'thinker'",
    ]),
    (LITELLM, "model:thinker qualify plain", &["'acme/thinker' = { input = 2, output = 8 }", "'acme/thinker-latest' = { input = 2, output = 8 }"]),
    (LITELLM, "model:*er model:films plain provider:acme model:e*s qualify dimension:input=", &["'acme/thinker'.output = 8", "'acme/thinker-latest'.output = 8", "'acme/sketcher'.output = 40"]),
    (LITELLM, "model:sketcher model:painter model:ranker model:films", &["sketcher = { input = 5, output = 40 }"]),
    (LITELLM, "model:e*s", &["ears.extra.seconds = 100", "eyes = { extra.pages = 4000, when = [{ service_tier = 'batch', pages = 2000 }] }"]),
    (LITELLM, "model:preview", &["preview = { input = 0, when = [{ from = '2025-06-01', input = 1 }] }"]),
    (LITELLM, "model:preview on:92", &["preview.input = 1"]),
    (LITELLM, "model:stepped", &["stepped = { input = 1, when = [{ above_input_tokens = 32000, input = 3 }] }"]),
    (LITELLM, "model:stepped-2025-01-01 highest", &["stepped-2025-01-01.input = 3"]),
    (LITELLM, "model:shared provider:gratis provider:initech provider:globex", &["shared.input = 2", "'initech/shared' = 'shared'", "'globex/shared'.input = 1", "'gratis/shared'.input = 0"]),
    (LITELLM, "provider:globex aliases", &["shared.input = 1", "'globex/shared'.input = 1"]),
    (LITELLM, "model:shared", &["'initech/shared'.input = 2", "'globex/shared'.input = 1", "'gratis/shared'.input = 0"]),
    (LITELLM, "model:swift", &[
        "swift = { input = 5, cache_read = 0.5, extra.web_searches = 10000, when = [{ service_tier = 'batch', input = 2.5 }, \
         { service_tier = 'fast', input = 10, cache_read = 1 }, { service_tier = 'us', input = 5.5, cache_read = 0.55 }, \
         { service_tier = 'batch+us', input = 2.75 }, { service_tier = 'fast+us', input = 11, cache_read = 1.1 }] }",
    ]),
    (r#"{"g": {"litellm_provider": "acme", "input_cost_per_token": 1e-06, "output_cost_per_token": 2e-06,
               "output_cost_per_token_decisions": 0.0, "regional_processing_uplift_multiplier_eu": 1.1}}"#, "", &[
        "g = { input = 1, output = 2, when = [{ service_tier = 'decisions', output = 0 }, \
         { service_tier = 'regional', input = 1.1, output = 2.2 }, { service_tier = 'decisions+regional', output = 0 }] }",
    ]),
    (LITELLM, "model:keeps", &["keeps = { input = 5, cache_write = 6.25, extra.cache_write_1h = 12.5, when = [{ above_input_tokens = 272000, cache_write_1h = 25 }] }"]),
    (LITELLM, "model:ft:*", &["'ft:base'.input = 0.3", "'ft:base:*' = 'ft:base'", "'ft:base-2'.input = 0.4", "'ft:base-2:*' = 'ft:base-2'"]),
    (LITELLM, "model:ft:base-2:acme::a1", &["'ft:base-2:acme::a1'.input = 0.4"]),
    (r#"{"gemini/g": {"litellm_provider": "gemini", "input_cost_per_token": 1e-06}}"#, "", &["g.input = 1", "'gemini/g' = 'g'", "'google/g' = 'g'"]),
    (r#"{"gemini/g": {"litellm_provider": "gemini", "input_cost_per_token": 1e-06}}"#, "plain", &["g.input = 1", "'gemini/g'.input = 1"]),
    (LITELLM, "model:flagship", &["flagship.input = 3", "'openai/flagship' = 'flagship'", "'initech/flagship'.input = 4"]),
    (ROUTED, "provider:openai", &["g.input = 1", "'g-*' = 'g'", "'openai/g' = 'g'", "'openai/g-*' = 'g'"]),
    (ROUTED, "provider:openai provider:openrouter", &["g.input = 1", "'g-*' = 'g'", "'openai/g'.input = 2", "'openai/g-*' = 'g'"]),
    (r#"{"g": {"litellm_provider": "openai", "input_cost_per_token": 0}}"#, "", &["g.input = 0"]),
    (ROUTED, "provider:openai plain", &["g.input = 1"]),
    (ROUTER, "", &["a-router = { input = 0.1, output = 0, estimated = true }"]),
    (ROUTED, "provider:perplexity qualify", &["'perplexity/sonar' = { input = 1, requests = 12000, estimated = true }"]),
    (SEARCHES, "provider:gemini qualify", &["'gemini/old' = { input = 1, extra.grounded_prompts = 35000 }", "'gemini/new' = { input = 1, extra.web_searches = 14000 }"]),
    (SEARCHES, "provider:vertex_ai", &[
        "gemini-hosted = { input = 1, extra.grounded_prompts = 35000 }", "claude = { input = 1, extra.web_searches = 10000 }",
        "'vertex_ai/gemini-hosted' = 'gemini-hosted'", "'vertex_ai/claude' = 'claude'",
    ]),
    (SEARCHES, "provider:acme", &[
        "a-search-api = { input = 1, requests = 10000 }", "b-search-preview = { input = 1, requests = 35000, estimated = true }",
        "c-search-preview = { input = 1, estimated = true }", "sonar = { input = 1, requests = 5000, estimated = true }",
        "sonar-deep-research = { input = 1, extra.web_searches = 5000 }",
    ]),
];

#[test]
fn prices_are_converted_exactly() {
    let read = |lines: &str| policy(&format!("{lines}{LIMIT}"));
    for (table, flags, lines) in IMPORTS {
        let expected = String::from_iter(lines.iter().map(|line| format!("prices.m.{line}\n")));
        let expected = read(&expected);
        let mut imported = expected.clone();
        with(table, flags).unwrap().prices.put("m", &mut imported);
        assert_eq!(write("a", &imported), write("a", &expected), "{flags}");
        assert_eq!(imported, read(&write_prices(&imported)), "{flags}");
    }
}

#[test]
fn all_that_is_lost_is_noted_once_for_each_cause() {
    type Notes = &'static [(&'static str, &'static str)];
    #[rustfmt::skip]
    let cases: [(&str, &str, Notes); 3] = [
        (PROVIDERS, "provider:acme", &[
            ("left out: a price is no amount", "refund"),
            ("left out: its prices depend on an unknown condition", "odd"),
            ("left out: the table has no price", "unpriced"),
            ("prices depend on the time of day", "nightly"),
            ("prices for other options", "tiers"),
            ("rounded to 6 decimals", "large"),
            ("seconds have no estimate", "ears"),
            ("some prices are not imported", "eyes"),
        ]),
        (LITELLM, "", &[
            ("left out: it would be free", "films painter ranker"),
            ("providers have different prices for this name, so only", "shared"),
            ("providers have different prices for this name, which gets", "flagship"),
            ("seconds have no estimate", "ears"),
            ("some prices are not imported", "thinker"),
        ]),
        (LITELLM, "plain model:stepped model:preview model:ears", &[
            ("left out: without feature level 5 it would be free", "ears preview"),
            ("only the plain prices are imported", "stepped"),
        ]),
    ];
    for (table, flags, expected) in cases {
        let notes = with(table, flags).unwrap().notes;
        assert_eq!(notes.len(), expected.len(), "{notes:?}");
        for (note, (start, models)) in notes.iter().zip(expected) {
            let is_right = note.what.starts_with(start) && note.models.join(" ") == *models;
            assert!(is_right, "{note:?}");
        }
    }
}

/// A table of LiteLLM with this many models, of which `m7` has a price of its own for output.
fn large_table(models: usize, seventh: f64) -> String {
    let entry = |i| {
        let output = if i == 7 { seventh } else { 2e-6 };
        let prices = format!(
            r#""input_cost_per_token": 1e-6, "output_cost_per_token": {output}, "cost{}": 1"#,
            i % 7
        );
        format!(
            r#""p/m{i}": {{"litellm_provider": "p", {prices}, "input_cost_per_token_flex": 5e-7}}"#
        )
    };
    format!("{{{}}}", Vec::from_iter((0..models).map(entry)).join(","))
}

#[test]
fn what_cannot_be_imported_is_refused_with_a_remedy() {
    let many = large_table(4097, 1.0);
    let few = large_table(7, 1.0);
    let wide = String::from_iter((0..6).map(|i| format!("dimension:cost{i}=d{i} ")));
    #[rustfmt::skip]
    let cases = [
        (PROVIDERS, "provider:acne", "which has {\"acme\", \"globex\"}"),
        (LITELLM, "provider:globex model:large", "--model \"large\" matches no model"),
        (PROVIDERS, "model:unpriced", "no selected model has a usable price (left out"),
        (PROVIDERS, "model:nightly dimension:prompt=x", "they have {\"input\", \"output\"}"),
        (PROVIDERS, "dimension:input=micro_usd", "is the sum of the prices"),
        (PROVIDERS, "dimension:input=a dimension:input=b", "is given twice"),
        (&many, "plain", "4097 names are selected, and a target can price 4096 below feature level 5"),
        (&few, &wide, "8 dimensions have prices"),
        (&PROVIDERS[..300], "", "at line 4 column"),
        ("<!DOCTYPE html>", "", "this is a web page"),
        ("{\"type\": \"array\"}", "", "no prices found"),
        ("", "", "this is no table in JSON"),
    ];
    for (table, flags, part) in cases {
        let error = with(table, flags).unwrap_err();
        assert!(error.contains(part), "{flags}: {error}");
    }
}

/// The policy of a file with these keys, in which `t.json` is this table.
fn from_table(keys: &str, table: &str) -> Result<wire::Policy, String> {
    let load = |name: &str| {
        (name == "t.json")
            .then(|| table.to_owned())
            .ok_or("not found".into())
    };
    let targets = parse_with(
        &file(&format!("{keys}\n{LIMIT}")),
        &mut Tables::new(TODAY, load),
    )?;
    targets[0]
        .spelt_out()
        .ok_or_else(|| format!("{:?}", targets[0].mistakes()))
}

#[test]
fn the_entries_of_a_file_win_over_those_of_its_table() {
    let from = "prices_from = { file = 't.json', providers = ['acme'], models = ['thinker'] }";
    #[rustfmt::skip]
    let cases = [
        ("prices.m.thinker.input = 7\nprices.m.bot = 'thinker-latest'",
         "prices.m = { thinker.input = 7, bot = 'thinker', thinker-latest = 'thinker', 'acme/thinker' = 'thinker', 'acme/thinker-latest' = 'thinker' }"),
        ("prices.m.own.input = 7\nprices.m.thinker = 'own'",
         "prices.m = { own.input = 7, thinker = 'own', thinker-latest = 'own', 'acme/thinker' = 'own', 'acme/thinker-latest' = 'own' }"),
    ];
    for (own, expected) in cases {
        let found = from_table(&format!("{own}\n{from}"), LITELLM);
        assert_eq!(found, Ok(policy(&format!("{expected}\n{LIMIT}"))), "{own}");
    }
    let followed = from_table(&format!("{from}\nprovider = 'any'"), LITELLM).unwrap();
    assert!(
        followed.prices["model"].values["thinker"]
            .pico_usd
            .contains_key("input_tokens")
    );
}

#[test]
fn an_entry_that_drops_prices_of_the_table_draws_a_warning() {
    #[rustfmt::skip]
    let cases: [(&str, &[&str]); 9] = [
        ("", &[]),
        ("prices.m.swift.input = 4", &["drops the prices of cache_read, web_searches and the rows for batch, fast, us;"]),
        ("prices.m.stepped.input = 4\nprices.m.stepped-2025-01-01.input = 4", &["prints (and likewise in 1 more)"]),
        ("prices.m.stepped.input = 4\nprices.m.'acme/thinker' = { input = 1, output = 4 }", &[
            "drops the prices of cache_write_1h, web_searches and the rows for flex and the rows for long prompts;",
            "drops the rows for long prompts;",
        ]),
        ("price_details.keeps.estimated = true", &["drops the prices of cache_write_1h and the rows for long prompts;"]),
        ("prices.m.stepped = { input = 4, when = [{ above_input_tokens = 64_000, input = 5 }] }", &[]),
        ("prices.m.sketcher = { input = 4, output = 30 }\nprices.m.own.input = 1", &[]),
        ("prices.m.swift.input = 0", &[]),
        ("prices.m.swift = 'stepped'", &[]),
    ];
    for (own, expected) in cases {
        let text = file(&format!("{own}\nprices_from = 't.json'\n{LIMIT}"));
        let mut tables = Tables::new(TODAY, |_| Ok(LITELLM.to_owned()));
        let mut found = parse_with(&text, &mut tables).unwrap()[0].warnings();
        found.retain(|it| it.starts_with("prices of"));
        let is_right = found
            .iter()
            .zip(expected)
            .all(|(it, part)| it.contains(part));
        assert!(
            is_right && found.len() == expected.len(),
            "{own}: {found:?}"
        );
    }
}

#[test]
fn the_prices_of_a_table_are_not_taken_for_slips() {
    let table = r#"{"odd": {"input_cost_per_token": 9e-06, "output_cost_per_token": 1e-06, "cache_read_input_token_cost": 2e-05,
        "cache_creation_input_token_cost": 1e-06}}"#;
    let text = file(&format!("prices_from = 't.json'\n{LIMIT}"));
    let mut tables = Tables::new(TODAY, |_| Ok(table.to_owned()));
    let found = parse_with(&text, &mut tables).unwrap()[0].warnings();
    assert!(
        found.iter().all(|it| !it.starts_with("prices of")),
        "{found:?}"
    );
}

#[test]
fn a_table_that_cannot_be_used_is_refused_with_its_line() {
    for (value, part) in [
        ("'u.json'", "line 3: prices_from: \"u.json\": not found"),
        (
            "{ file = 't.json', providers = 'acne' }",
            "providers: \"acne\" is not in the table",
        ),
        (
            "{ file = 't.json', models = 'x*' }",
            "models: \"x*\" matches no model",
        ),
    ] {
        let error = from_table(&format!("prices_from = {value}"), LITELLM).unwrap_err();
        assert!(error.contains(part), "{error}");
    }
    let at_a_node = parse(&file("prices_from = 't.json'")).unwrap_err();
    assert!(at_a_node.starts_with("line 3: prices_from") && at_a_node.contains("`weir ctl apply`"));
}

#[test]
fn more_models_fit_a_target_than_before_feature_level_5() {
    let policy = from_table("prices_from = 't.json'", &large_table(4_097, 1e-6)).unwrap();
    assert_eq!(policy.price_details.len(), 4_097);
}

#[test]
fn names_with_a_prefix_are_kept_if_they_fit_and_noted_if_not() {
    for (models, names, noted) in [(2_048, 4_096, 0), (2_049, 2_049, 2_049)] {
        let import = with(&large_table(models, 1e-6), "plain").unwrap();
        let notes = import.notes.iter().filter(|it| it.what.contains("no room"));
        let found: usize = notes.map(|it| it.models.len()).sum();
        assert_eq!((import.prices.names().count(), found), (names, noted));
    }
}

#[test]
fn a_table_survives_an_export_and_its_next_version_changes_one_line() {
    let of = |seventh| from_table("prices_from = 't.json'", &large_table(200, seventh)).unwrap();
    let (old, new) = (of(2e-6), of(3e-6));
    assert_eq!(target(&write("a", &old)).spelt_out().as_ref(), Some(&old));
    let changed = Vec::from_iter(changes(Some(&old), &new).into_iter().map(|it| it.key));
    assert_eq!(changed, ["prices[\"model\"][\"m7\"]"]);
}
