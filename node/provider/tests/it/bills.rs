//! Calls and their bills: the cases of `bills.txt`, and the responses that all clients are tested with.

use crate::Sample;
use crate::responses::{amounts, cases_of, label};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt::Write;
use toml::Table;
use weir_admission::{Amounts, DimensionName, LabelValue, PriceDetails, PriceRow, UnitPrices};
use weir_provider::Profiles;
use weir_usage::{Billed, Ended, Pricing};

/// The day on which all calls start. Rows name theirs as such a number.
const TODAY: u32 = 20_000;

pub(crate) fn name(text: &str) -> DimensionName {
    DimensionName::new(text).unwrap()
}

/// An entry of a policy's prices.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    pub(crate) plain: UnitPrices,
    pub(crate) details: PriceDetails,
    pub(crate) use_stated_cost: bool,
}

impl Entry {
    /// Reads an inline table whose prices are dollars for a million units.
    pub(crate) fn of(text: &str) -> Entry {
        let file: Table = toml::from_str(&format!("entry = {text}")).unwrap();
        let entry = file["entry"].as_table().unwrap();
        let row = |row: &toml::Value| {
            let number = |key| row.get(key).map(|it| it.as_integer().unwrap());
            let tier = row.get("service_tier").map(|it| it.as_str().unwrap());
            PriceRow {
                service_tier: tier.map(|it| LabelValue::new(it).unwrap()),
                above_input_tokens: number("above_input_tokens").map(|it| it as u64),
                from_day: number("from").map(|it| it as u32),
                prices: prices(row.as_table()),
            }
        };
        let rows = entry.get("when").and_then(|it| it.as_array());
        Entry {
            plain: prices(Some(entry)),
            details: PriceDetails {
                estimated: entry.contains_key("estimated"),
                extra: prices(entry.get("extra").and_then(|it| it.as_table())),
                when: rows.into_iter().flatten().map(row).collect(),
            },
            use_stated_cost: false,
        }
    }

    /// Bills a call under a policy that has these dimensions and the priced ones.
    pub(crate) fn bill(&self, ended: Option<&Ended>, stated: &Amounts, others: &[&str]) -> Billed {
        let all = self.plain.keys().cloned();
        let all = BTreeSet::from_iter(all.chain(others.iter().copied().map(name)));
        let pricing = Pricing {
            plain: &self.plain,
            details: Some(&self.details),
            use_stated_cost: self.use_stated_cost,
            day: TODAY,
            is_doubtful: false,
            usage: "",
        };
        let has_prices = !self.plain.is_empty() || self.details != PriceDetails::default();
        let pricing = has_prices.then_some(&pricing);
        weir_usage::bill(ended, stated, &Vec::from_iter(all), pricing)
    }
}

fn prices(table: Option<&Table>) -> UnitPrices {
    let all = table.into_iter().flatten();
    let each = all
        .filter(|it| it.0 != "service_tier")
        .filter_map(|(key, price)| {
            let price = price.as_str()?;
            let (whole, fraction) = price.split_once('.').unwrap_or((price, ""));
            Some((name(key), format!("{whole}{fraction:0<6}").parse().unwrap()))
        });
    each.collect()
}

fn show(billed: &Billed) -> String {
    let mut text = amounts(&billed.actual);
    let billing = billed.billing;
    if let Some(pico) = billing.price {
        let micro = format!("{}.{:06}", pico / 1_000_000, pico % 1_000_000);
        let micro = micro.trim_end_matches('0').trim_end_matches('.');
        write!(text, ", price {micro}").unwrap();
    }
    text.extend(billing.is_whole.then_some(", whole"));
    text.extend(billing.output.map(|it| format!(", output {it}")));
    text.extend(billing.estimated.map(|it| format!(", {}", it.as_str())));
    text.extend(billed.ignored.iter().map(|it| format!(", ignored {it}")));
    text.trim_start_matches([',', ' ']).to_owned()
}

#[test]
fn calls_are_billed_as_their_cases_say() {
    let profiles = Profiles::built_in();
    let wrong = cases_of(include_str!("bills.txt")).filter_map(|(case, call, expected)| {
        let line = |key: &str| call.lines().find_map(|it| it.strip_prefix(key));
        let words = |key| line(key).unwrap_or_default().split_whitespace();
        let mut entry = line("prices ").map(Entry::of).unwrap_or_default();
        entry.use_stated_cost = line("use_stated_cost").is_some();
        let stated = words("actual ").map(|it| it.split_once('=').unwrap());
        let stated = stated.map(|(key, units)| (name(key), units.parse().unwrap()));
        let stated = Amounts::new(stated.collect()).unwrap();
        let profile = profiles.for_label(label(call));
        let ended = line("status ").map(|_| Sample::of(call).parse(profile).ended);
        let others = Vec::from_iter(words("dimensions "));
        let found = show(&entry.bill(ended.as_ref(), &stated, &others));
        (found != expected).then(|| format!("{case}:\n{found}\nis not\n{expected}\n"))
    });
    let wrong = String::from_iter(wrong);
    assert!(wrong.is_empty(), "{wrong}");
}

/// The rows of `usage.jsonl`, each with the response that a client passes on.
pub(crate) fn forwarded(file: &str) -> impl Iterator<Item = (Value, Sample)> {
    file.lines().map(|line| {
        let row: Value = serde_json::from_str(line).unwrap();
        let part = &row["forwarded"];
        let text = |key: &str| part[key].as_str().unwrap_or_default().to_owned();
        let sample = Sample {
            status: row["status"].as_u64().unwrap() as u32,
            headers: serde_json::from_value(row["headers"].clone()).unwrap(),
            error: text("error"),
            usage: part.get("usage").map(Value::to_string).unwrap_or_default(),
            service_tier: text("service_tier"),
            output_bytes: part["output_bytes"].as_u64(),
            is_background: part["background"] == true,
            allows_output: row["allows_output"].as_bool(),
            ..Sample::default()
        };
        (row, sample)
    })
}

pub(crate) const CONFORMANCE: &str = include_str!("../../../../client/conformance/usage.jsonl");

#[test]
fn what_clients_forward_has_the_price_that_was_computed_by_hand() {
    let profiles = Profiles::built_in();
    for (row, sample) in forwarded(CONFORMANCE) {
        let mut entry = Entry::of(row["prices"].as_str().unwrap());
        entry.use_stated_cost = row["use_stated_cost"] == true;
        let ended = sample
            .parse(profiles.for_label(row["provider"].as_str()))
            .ended;
        let billed = entry.bill(
            Some(&ended),
            &Amounts::default(),
            &DimensionName::OF_PROVIDERS,
        );
        let billing = billed.billing;
        let cause = billing.estimated.map(|it| it.as_str());
        let expected = (row["pico_usd"].as_u64(), row["estimated"].as_str());
        assert_eq!((billing.price, cause), expected, "{}", row["name"]);
        assert!(billing.is_whole || cause.is_some(), "{}", row["name"]);
    }
}

#[test]
fn no_recorded_answer_is_settled_with_an_unknown_count_tool_or_tier() {
    let (profiles, mut settled) = (Profiles::built_in(), 0);
    for (row, sample) in forwarded(CONFORMANCE) {
        let entry = Entry::of(row["prices"].as_str().unwrap());
        let bill = |sample: &Sample| {
            let ended = sample
                .parse(profiles.for_label(row["provider"].as_str()))
                .ended;
            entry.bill(
                Some(&ended),
                &Amounts::default(),
                &DimensionName::OF_PROVIDERS,
            )
        };
        let (before, usage) = (bill(&sample).billing, &row["forwarded"]["usage"]);
        if before.estimated.is_some() || before.price == Some(0) || !usage.is_object() {
            continue;
        }
        settled += 1;
        let with = |key: &str, value: Value| {
            let mut usage = usage.clone();
            usage[key] = value;
            Sample {
                usage: usage.to_string(),
                ..sample.clone()
            }
        };
        let tier = Sample {
            service_tier: "warp".into(),
            ..sample.clone()
        };
        for (changed, what) in [
            (with("smell_tokens", 5.into()), "smell_tokens"),
            (
                with("extras", serde_json::json!({"oracle_call": 1})),
                "extras.oracle_call",
            ),
            (tier, "service_tier"),
        ] {
            let billed = bill(&changed);
            assert!(
                billed.billing.estimated.is_some(),
                "{what} in {}",
                row["name"]
            );
            assert_eq!(billed.unpriced.as_deref(), Some(what), "{}", row["name"]);
        }
        assert_eq!(bill(&with("smell_tokens", 0.into())).billing, before);
    }
    assert!(settled >= 20, "{settled}");
}

#[test]
fn a_profile_can_read_lists_and_headers_of_its_own() {
    let file = r#"
        [[usage]]
        input = "parts[side=in].counts.all"
        output = "parts[side!=in].counts.all"
        seconds = "clips[].length"
        add = "retries"
        [[usage]]
        in_headers = true
        total = "X-Acme-Token-Count"
    "#;
    let profiles = Profiles::with_files(&[("acme.toml".into(), file.into())]).unwrap();
    let used = |response: &str| {
        let ended = Sample::of(response)
            .parse(profiles.get("acme").unwrap())
            .ended;
        let dimensions = ["input", "output", "seconds", "tokens"];
        amounts(
            &Entry::default()
                .bill(Some(&ended), &Amounts::default(), &dimensions)
                .actual,
        )
    };
    let usage = serde_json::json!({
        "parts": [
            {"side": "in", "counts": {"all": 1}},
            {"side": "IN", "counts": {"all": 20}},
            {"side": "out", "counts": {"all": 300}},
            {"counts": {"all": 4000}},
        ],
        "clips": [{"length": 1.25}, {"length": 2}],
        "retries": [{"parts": [{"side": "in", "counts": {"all": 50_000}}]}],
    });
    assert_eq!(
        used(&format!("status 200\nusage {usage}")),
        " input=50021 output=4300 seconds=4 tokens=54321"
    );
    assert_eq!(used("status 200\nx-acme-token-count: 7"), " tokens=7");
}

#[test]
fn a_form_of_an_operator_adds_to_the_built_in_one() {
    let file = "free = 'latency_ms'\n[[usage]]\ninput = 'prompt_tokens'\noutput = 'completion_tokens'\noutput_image = 'svg_tokens'";
    let profiles = Profiles::with_files(&[("acme.toml".into(), file.into())]).unwrap();
    let usage = r#"{"prompt_tokens":100,"completion_tokens":20,"svg_tokens":5,"latency_ms":9,"prompt_tokens_details":{"cached_tokens":60}}"#;
    let sample = Sample {
        status: 200,
        usage: usage.into(),
        ..Sample::default()
    };
    let ended = sample.parse(profiles.get("acme").unwrap()).ended;
    let entry = Entry::of(
        r#"{ input = "10", output = "100", extra = { cache_read = "1", output_image = "1000" } }"#,
    );
    let billing = entry.bill(Some(&ended), &Amounts::default(), &[]).billing;
    assert_eq!(
        (billing.price, billing.estimated),
        (Some((400 + 60 + 1_500 + 5_000) * 1_000_000), None)
    );
}

#[test]
fn a_stated_price_is_ignored_only_where_prices_compute_it() {
    let stated = vec![(name("input_tokens"), 10), (name("micro_usd"), 999)];
    let (stated, dimensions) = (Amounts::new(stated).unwrap(), ["input_tokens", "micro_usd"]);
    let priced = Entry::of(r#"{ input_tokens = "2" }"#).bill(None, &stated, &dimensions);
    assert_eq!(priced.billing.price, Some(20_000_000));
    assert_eq!(priced.ignored, [name("micro_usd")]);
    let unpriced = Entry::default().bill(None, &stated, &dimensions);
    assert_eq!(unpriced.actual.get(&name("micro_usd")), Some(999));
    assert!(unpriced.ignored.is_empty());
}

#[test]
fn snapshots_and_folders_make_no_other_model() {
    for (asked, answered, is_same) in [
        ("gpt-4o", "gpt-4o-2024-08-06", true),
        ("claude-opus-4-5", "claude-opus-4-5-20251101", true),
        ("mistral-large-latest", "mistral-large-2411", true),
        ("gemini-2.0-flash", "models/gemini-2.0-flash-001", true),
        (
            "eu.anthropic.claude-opus-4-5-20251101-v1:0",
            "claude-opus-4-5-20251101",
            true,
        ),
        ("text-embedding-ada-002", "text-embedding-ada-002-v2", true),
        ("deepseek-v3", "deepseek-v4", false),
        ("gpt-5", "gpt-5-pro", false),
        ("claude-opus-4", "claude-opus-4-5", false),
        ("deepseek-chat", "deepseek-v4-flash", false),
        ("gpt-4o-mini", "gpt-4o-2024-08-06", false),
        ("gpt-5.1", "gpt-5", false),
        ("gpt-4o", "gpt-4-0613", false),
        ("prod-gpt-4o-2", "gpt-4o-2024-08-06", true),
        ("claude-opus-4-0", "claude-opus-4-20250514", true),
    ] {
        assert_eq!(
            weir_usage::is_same_model(asked, answered),
            is_same,
            "{asked} {answered}"
        );
    }
    assert!(weir_usage::is_named_after("gpt-5-eu", "gpt-5-2025-08-07"));
    assert!(!weir_usage::is_named_after("gpt-4o", "gpt-4o-2024-05-13"));
}
