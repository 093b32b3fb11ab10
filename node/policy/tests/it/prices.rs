//! Prices from the open tables.

use crate::policy;
use weir_policy::prices::{Import, Options, import};
use weir_policy::write_prices;

const PROVIDERS: &str = include_str!("providers.json");
const LITELLM: &str = r#"{
  "sample_spec": {"input_cost_per_token": 0.0, "litellm_provider": "one of the providers"},
  "large": {"litellm_provider": "acme", "max_tokens": 8192, "input_cost_per_token": 1.25e-06,
            "input_cost_per_token_above_200k_tokens": 2e-06, "input_cost_per_token_above_272000_tokens": 2.5e-06,
            "output_cost_per_token": 0.00001,
            "cache_creation_input_token_cost": 7.5e-08},
  "painter": {"litellm_provider": "acme", "output_cost_per_image": 0.04, "cost_per_1k_calls": 2.5}
}"#;

/// Imports with flags as on the command line.
fn with(table: &str, flags: &str) -> Result<Import, String> {
    let mut options = Options::default();
    options.date = "2025-03-01".into();
    for flag in flags.split_whitespace() {
        let (flag, value) = flag.split_once(':').unwrap_or((flag, ""));
        match (flag, value.split_once('=')) {
            ("provider", _) => options.providers.push(value.into()),
            ("model", _) => options.models.push(value.into()),
            ("dimension", Some((kind, name))) => {
                options.dimensions.push((kind.into(), name.into()))
            }
            ("on", _) => options.date = value.into(),
            ("for-provider", _) => options.for_provider = true,
            ("aliases", _) => options.aliases = true,
            ("qualify", _) => options.qualify = true,
            ("highest", _) => options.highest = true,
            _ => panic!("{flag}"),
        }
    }
    import(table, &options)
}

/// A table, the flags, and the prices as a policy file gives them after `prices.m.`.
#[rustfmt::skip]
const IMPORTS: &[(&str, &str, &[&str])] = &[
    (PROVIDERS, "model:large", &["large = { input = 1.25, output = 10, cache_read = 0.083333 }"]),
    (PROVIDERS, "model:l*r*e highest dimension:cache_read=", &["large = { input = 2.5, output = 10 }"]),
    (PROVIDERS, "model:large-20250101 dimension:cache_read= dimension:input=in dimension:web_searches=s", &["large-20250101 = { in = 1.25, output = 10, s = 14000 }"]),
    (PROVIDERS, "model:large aliases dimension:input=t dimension:output=t dimension:cache_read=t", &["large.t = 10", "large-latest.t = 10"]),
    (PROVIDERS, "model:large model:v2*", &["large = { input = 1.25, output = 10, cache_read = 0.083333 }", "'v2.1' = { input = 2, cache_read = 2 }"]),
    (PROVIDERS, "model:v2.1 on:2025-02-28", &["'v2.1' = { input = 4, output = 8 }"]),
    (PROVIDERS, "model:nightly", &["nightly = { input = 0.5, output = 5 }"]),
    (PROVIDERS, "provider:globex", &["small = { input = 0.08, requests = 5000 }"]),
    (PROVIDERS, "model:small qualify", &["'acme/small' = { input = 0.075, output = 0.3 }", "'globex/small' = { input = 0.08, requests = 5000 }"]),
    (LITELLM, "model:painter dimension:cost_per_1k_calls=calls", &["painter.calls = 2500"]),
    (LITELLM, "", &["large = { input = 1.25, output = 10, cache_write = 0.075 }"]),
    (LITELLM, "for-provider", &["large = { input_tokens = 1.25, output_tokens = 10, cache_write = 0.075 }"]),
    (LITELLM, "for-provider dimension:output=", &["large = { input_tokens = 1.25, cache_write = 0.075 }"]),
    (LITELLM, "highest dimension:cache_write= dimension:output_cost_per_image=images", &["large = { input = 2.5, output = 10 }", "painter.images = 40000"]),
];

#[test]
fn prices_are_converted_exactly() {
    let read =
        |lines: &str| policy(&format!("{lines}limit = [{{ cap = '$1', per = '1h' }}]")).prices;
    for (table, flags, lines) in IMPORTS {
        let imported = [("m".into(), with(table, flags).unwrap().prices)].into();
        let expected = String::from_iter(lines.iter().map(|line| format!("prices.m.{line}\n")));
        assert_eq!(imported, read(&expected), "{flags}");
        assert_eq!(imported, read(&write_prices(&imported)), "{flags}");
    }
}

#[test]
fn all_that_is_lost_is_noted() {
    let notes = with(PROVIDERS, "provider:acme on:2025-01-01")
        .unwrap()
        .notes;
    let expected = [
        ("cache_read has no price of its own", "nightly small v2.1"),
        ("left out: its prices depend on an unknown condition", "odd"),
        ("left out: the price of \"input\" is no amount", "refund"),
        ("left out: the table has no price", "unpriced"),
        ("long prompts cost more", "large"),
        ("prices change on \"2025-03-01\"", "v2.1"),
        ("prices depend on the time of day", "nightly"),
        ("rounded to 6 decimals", "large"),
        ("the price of \"web_searches\" is not imported", "large"),
    ];
    assert_eq!(notes.len(), expected.len(), "{notes:?}");
    for (note, (start, models)) in notes.iter().zip(expected) {
        let is_right = note.what.starts_with(start) && note.models.join(" ") == models;
        assert!(is_right, "{note:?}");
    }
}

#[test]
fn what_cannot_be_imported_is_refused_with_a_remedy() {
    let entry = |i| {
        format!(
            "\"m{i}\": {{\"input_cost_per_token\": 1, \"cost{}\": 1}},",
            i % 7
        )
    };
    let many = format!("{{{} \"z\": 1}}", String::from_iter((0..4097).map(entry)));
    let wide = String::from_iter((0..7).map(|i| format!("model:m{i} dimension:cost{i}=d{i} ")));
    #[rustfmt::skip]
    let cases = [
        (PROVIDERS, "", "\"small\" has different prices at \"acme\" and \"globex\"; choose with --provider"),
        (PROVIDERS, "provider:acne", "which has {\"acme\", \"globex\"}"),
        (PROVIDERS, "provider:globex model:large", "--model \"large\" matches no model"),
        (PROVIDERS, "model:unpriced", "no selected model has a usable price (left out"),
        (PROVIDERS, "model:nightly dimension:prompt=x", "they have {\"input\", \"output\"}"),
        (PROVIDERS, "dimension:input=micro_usd", "is the sum of the prices"),
        (PROVIDERS, "dimension:input=a dimension:input=b", "is given twice"),
        (&many, "", "4097 models are selected"),
        (&many, &wide, "8 dimensions have prices"),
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
