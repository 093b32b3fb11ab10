//! Checks the list of keys against the schema and the rules.

use super::*;
use crate::key::TIME;
use crate::prices::Tables;
use crate::{FileTarget, parse, parse_with};
use weir_proto::v1 as wire;

const FOR_PRICES: [&str; 4] = [
    "cap_usd",
    "price_details",
    "price_aliases",
    "use_stated_cost",
];
const FOR_PROVIDERS: [&str; 5] = ["share", "slow_after", "start_cap", "min_cap", "window"];
const MONTHLY: &str = "each = 'tenant'\nkind = 'fixed'\nper = 'month'\n";

/// True for the keys that need an upstream.
fn is_routed(table: &str, name: &str) -> bool {
    table.starts_with("[[target.upstream") || name == "affinity_wait"
}

/// A policy file in which one value replaces the usual one or is added.
fn file_with(table: &str, name: &str, value: &str) -> String {
    let sections: [(&str, &[(&str, &str)]); 5] = [
        ("[[target]]", &[("name", "\"a/x\"")]),
        (
            "[[target.limit]]",
            &[
                ("dimension", "\"requests\""),
                ("cap", "600"),
                ("per", "\"60s\""),
            ],
        ),
        (
            "[[target.priority]]",
            &[("name", "\"p1\""), ("weight", "1")],
        ),
        ("[[target.upstream]]", &[("name", "\"u\"")]),
        (
            "[[target.upstream.limit]]",
            &[
                ("dimension", "\"tokens\""),
                ("cap", "600"),
                ("per", "\"60s\""),
            ],
        ),
    ];
    let routed = is_routed(table, name);
    // What a key needs beside it, and the usual key that it replaces.
    let (needs, replaced) = match name {
        "cap_usd" => ("", ["dimension", "cap"].as_slice()),
        "ttl" => ("kind = 'slots'\n", ["per"].as_slice()),
        "strict" if value == "true" => ("", ["weight"].as_slice()),
        "starvation_limit" => ("strict = true\n", ["weight"].as_slice()),
        "reserve_max" => ("estimate = 'reserve'\n", [].as_slice()),
        "inherits" | "refuse_with" => ("each = 'tenant'\n", [].as_slice()),
        "starts" | "notify_at" if value != "[]" => (MONTHLY, ["per"].as_slice()),
        "overdraft" if value == "true" => (MONTHLY, ["per"].as_slice()),
        "notify_below" => ("kind = 'fixed'\nper = 'never'\n", ["per"].as_slice()),
        _ => ("", [].as_slice()),
    };
    let mut text = String::new();
    for (section, given) in sections {
        if is_routed(section, "") && !routed {
            break;
        }
        text += &format!("{section}\n");
        for (key, usual) in given {
            if (section, *key) != (table, name) && !replaced.contains(key) {
                text += &format!("{key} = {usual}\n");
            }
        }
        let (has_prices, has_provider) =
            (FOR_PRICES.contains(&name), FOR_PROVIDERS.contains(&name));
        text += match section {
            "[[target]]" if routed => "provider = 'any'\n",
            "[[target]]" if has_prices => "prices.model.large.input = 1\n",
            "[[target]]" if has_provider => "provider = 'http'\n",
            "[[target.upstream]]" if has_prices => "prices.model.large.input_tokens = 1\n",
            _ => "",
        };
        if section == table {
            text += &format!("{needs}{name} = {value}\n");
        }
    }
    text
}

/// The policy if `apply` accepts a file with this value.
fn accepts(key: &Description, value: &str) -> Result<wire::Policy, String> {
    let table = r#"{"m": {"litellm_provider": "p", "input_cost_per_token": 1e-6}}"#;
    let mut tables = Tables::new(0, |_| Ok(table.to_owned()));
    let targets = parse_with(&file_with(key.table, key.name, value), &mut tables)?;
    let [target] = targets.try_into().unwrap();
    target.spelt_out().ok_or_else(|| said(&target).join("; "))
}

fn said(target: &FileTarget) -> Vec<String> {
    Vec::from_iter(target.mistakes().into_iter().map(|it| it.message))
}

#[test]
fn choices_are_numbered_as_in_the_schema() {
    let schema = include_str!("../../../../proto/schema/weir/v1/targets.proto").to_lowercase();
    for key in reference().iter().filter(|key| key.kind == "choice") {
        let words = Vec::from_iter(key.range.split(", "));
        let name = key
            .name
            .replace("kind", "scoped_kind")
            .replace("window", "provider_window");
        for (word, number) in words.iter().zip(1..) {
            let value = format!("{name}_{word} = {number};");
            assert!(schema.contains(&value), "{value}");
        }
        let (_, values) = schema
            .split_once(&format!("{name}_unspecified = 0;"))
            .unwrap();
        let values = values.lines().take_while(|line| *line != "}");
        let values = values.filter(|line| line.contains(" = "));
        assert_eq!(values.count(), words.len(), "{key:?}");
    }
}

/// Keys with a bounded range: values just inside it, and just outside.
#[rustfmt::skip]
const EDGES: &[(&str, &str, &[&str], &[&str])] = &[
    ("[[target]]", "default_tenant_weight", &["1", "10000"], &["10001"]),
    ("[[target]]", "tenant_weights", &["{}", "{ a = 1, b = 10000 }"], &["{ a = 0 }", "{ a = 10001 }"]),
    ("[[target]]", "reply_window", &["\"0s\"", "\"10s\""], &["\"10001ms\""]),
    ("[[target]]", "send_spread", &["\"0s\"", "\"10s\""], &["\"10001ms\""]),
    ("[[target]]", "hold_max", &["\"0s\"", "\"31d\""], &["\"2678401s\""]),
    ("[[target]]", "alone_for", &["\"0s\"", "\"1h\""], &["\"3601s\""]),
    ("[[target]]", "horizon", &["\"1ms\"", "\"1s\""], &["\"999us\"", "\"1001ms\""]),
    ("[[target]]", "estimate_sigmas_milli", &["0", "10000"], &["10001"]),
    ("[[target]]", "rejected_counts", &["true", "false"], &["\"yes\"", "1"]),
    ("[[target.limit]]", "cap", &["0", "70368744177664"], &["70368744177665", "-1"]),
    ("[[target.limit]]", "per", &["\"1s\"", "\"31d\""], &["\"999ms\"", "\"2678401s\""]),
    ("[[target.limit]]", "burst", &["\"0s\"", "\"60s\""], &["\"61s\""]),
    ("[[target]]", "queue_max", &["0", "100000"], &["100001"]),
    ("[[target]]", "tiers", &["{}", "{ a = [] }"], &["{ a = 'x', b = 'x' }"]),
    ("[[target]]", "prices", &["{}", "{ m.v.d = 1e12 }"], &["{ m = {} }", "{ m.v.d = 1000000000000.000001 }"]),
    ("[[target]]", "price_details", &["{}", "{ large.extra.pages = 1e12 }"], &["{ large.extra.pages = 1000000000000.000001 }"]),
    ("[[target]]", "price_aliases", &["{}", "{ bot = 'large' }"], &["{ bot = 1 }"]),
    ("[[target]]", "use_stated_cost", &["true", "false"], &["1"]),
    ("[[target]]", "prices_from", &["'t.json'", "{ file = 't.json', providers = 'p', models = ['m*'], qualify = true, highest = false }"], &["{}", "{ file = 't.json', provider = 'p' }", "{ file = 't.json', providers = [] }"]),
    ("[[target.limit]]", "reserve_max", &["1", "70368744177664"], &["0", "70368744177665"]),
    ("[[target.limit]]", "ttl", &["\"10s\"", "\"5m\""], &["\"9s\"", "\"301s\""]),
    ("[[target.limit]]", "queue_max", &["0", "50000"], &["50001"]),
    ("[[target.limit]]", "enforce", &["true", "false"], &["1"]),
    ("[[target.limit]]", "only", &["{ m = 'v' }"], &["{}", "{ m = 'v', n = 'v' }"]),
    ("[[target.limit]]", "caps", &["{}"], &["{ a = -1 }"]),
    ("[[target.limit]]", "cap_usd", &["0", "70368744.177664"], &["70368744.177665"]),
    ("[[target.limit]]", "starts", &["1", "31", "'billing_day'"], &["0", "32", "'monday'"]),
    ("[[target.limit]]", "refuse_with", &["402", "429"], &["0", "403"]),
    ("[[target.limit]]", "notify_at", &["[]", "[1, 2, 3, 100]"], &["[0]", "[101]", "[1, 2, 3, 4, 5]", "[80, 80]"]),
    ("[[target.limit]]", "notify_below", &["1", "70368744177664"], &["0", "70368744177665"]),
    ("[[target.limit]]", "overdraft", &["true", "false"], &["1"]),
    ("[[target]]", "prepaid", &["true", "false"], &["\"no\"", "0"]),
    ("[[target]]", "share", &["1", "100"], &["0", "101"]),
    ("[[target]]", "slow_after", &["\"1ms\"", "\"10m\""], &["\"999us\"", "\"601s\""]),
    ("[[target.limit]]", "start_cap", &["1", "600"], &["0", "601"]),
    ("[[target.limit]]", "min_cap", &["1", "600"], &["0", "601"]),
    ("[[target]]", "affinity_wait", &["'0s'", "'1d'"], &["'86401s'"]),
    ("[[target.upstream]]", "spill_after", &["'0s'", "'1d'"], &["'86401s'"]),
    ("[[target.upstream]]", "models", &["'a'", "['a', 'b*']"], &["[]", "['']", "['a', 'a']"]),
    ("[[target.upstream]]", "only", &["{ m = 'v' }", "{ priority = 'p1' }"], &["{}", "{ m = 'v', n = 'v' }"]),
    ("[[target.upstream]]", "prices", &["{}", "{ m.v.d = 1e12 }"], &["{ m = {} }", "{ m.v.d = 1000000000000.000001 }"]),
    ("[[target.upstream]]", "price_details", &["{}", "{ large.extra.pages = 1e12 }"], &["{ large.extra.pages = 1000000000000.000001 }"]),
    ("[[target.upstream]]", "price_aliases", &["{}", "{ bot = 'large' }"], &["{ bot = 1 }"]),
    ("[[target.upstream]]", "prices_from", &["'t.json'"], &["{}"]),
    ("[[target.upstream.limit]]", "per", &["'1s'", "'31d'"], &["'999ms'", "'2678401s'"]),
    ("[[target.upstream.limit]]", "cap", &["1", "70368744177664"], &["0", "70368744177665"]),
    ("[[target.upstream.limit]]", "start_cap", &["1", "600"], &["0", "601"]),
    ("[[target.upstream.limit]]", "min_cap", &["1", "600"], &["0", "601"]),
    ("[[target.upstream.limit]]", "only", &["{ model = 'v' }"], &["{}", "{ m = 'v' }"]),
    ("[[target.priority]]", "strict", &["true", "false"], &["1"]),
    ("[[target.priority]]", "starvation_limit", &["1", "10000"], &["0", "10001"]),
    ("[[target.priority]]", "weight", &["1", "10000"], &["0", "10001"]),
];

#[test]
fn listed_ranges_are_enforced() {
    for key in &reference() {
        let edges = EDGES
            .iter()
            .find(|(table, name, ..)| (*table, *name) == (key.table, key.name));
        let listed = matches!(key.kind, "text" | "tables" | "choice");
        assert_eq!(edges.is_none(), listed, "{key:?}");
        let Some((_, _, inside, outside)) = edges else {
            continue;
        };
        for value in *inside {
            accepts(key, value).unwrap_or_else(|error| panic!("{key:?} = {value}: {error}"));
        }
        for value in *outside {
            let error = accepts(key, value).map(|_| ()).unwrap_err();
            let named = error.contains(key.name) || error.contains(value);
            assert!(
                named && !error.replace("_usd", "").contains("_us"),
                "{key:?} = {value}: {error}"
            );
        }
    }
}

#[test]
fn a_bucket_must_hold_one_unit() {
    for (cap, burst, least) in [
        (10, "1s", Some("6s")),
        (10, "6s", None),
        (7, "8571428us", Some("8571429us")),
        (7, "8571429us", None),
        (0, "1s", None),
    ] {
        let keys = format!("{cap}\nkind = \"bucket\"\nburst = {burst:?}");
        let targets = parse(&file_with("[[target.limit]]", "cap", &keys)).unwrap();
        let said = said(&targets[0]).pop();
        let why = format!("with {burst} the bucket holds less than one unit");
        let rule = |least| format!("limit[0].burst: must be at least {least}: {why}");
        assert_eq!(said, least.map(rule));
    }
}

#[test]
fn going_on_alone_says_what_it_needs() {
    let file = file_with("[[target]]", "alone_for", "\"2m\"");
    let limits = "alone_for: needs only sliding limits, over 10s to 10m";
    for (old, new, rule) in [
        ("60s", "9s", limits),
        ("60s", "601s", limits),
        ("cap", "kind = 'bucket'\ncap", limits),
        (
            "alone_for",
            "blocks = 'off'\nalone_for",
            "alone_for: needs blocks",
        ),
    ] {
        assert_eq!(said(&parse(&file.replace(old, new)).unwrap()[0]), [rule]);
    }
}

#[test]
fn values_of_a_wrong_type_are_explained() {
    for key in reference().iter().filter(|key| key.kind != "tables") {
        // No key is a date.
        let error = accepts(key, "1979-05-27").unwrap_err();
        let must = format!(": {} must be ", key.name);
        assert!(
            error.starts_with("line ") && error.contains(&must) && error.ends_with("1979-05-27"),
            "{key:?}: {error}"
        );
    }
}

#[test]
fn writing_out_a_default_changes_nothing() {
    let left_out = parse(&file_with("", "", "")).unwrap()[0].spelt_out();
    let mut written = Vec::new();
    for key in &reference() {
        // Required keys have no default, and some defaults are described in words.
        // A zone needs other keys.
        let is_value = |it: &&str| !it.contains(' ') && !["none", "all", "UTC"].contains(it);
        let Some(default) = key.default.filter(is_value) else {
            continue;
        };
        let value = match key.kind {
            "choice" | TIME => format!("{default:?}"),
            _ => default.to_owned(),
        };
        // Beside a cap, `min_cap` makes the limit follow the provider.
        let left_out = match key.name {
            "min_cap" => continue,
            name if is_routed(key.table, name) => {
                let text = file_with(key.table, name, "").replace(&format!("{name} = \n"), "");
                parse(&text).unwrap()[0].spelt_out()
            }
            name if name == "share" || FOR_PRICES.contains(&name) => {
                parse(&file_with("", name, "")).unwrap()[0].spelt_out()
            }
            _ => left_out.clone(),
        };
        assert_eq!(accepts(key, &value).ok(), left_out, "{key:?}");
        written.push(key.name);
    }
    assert_eq!(written.len(), 28, "{written:?}");
}

#[test]
fn required_keys_are_reported_if_missing() {
    for key in reference().iter().filter(|key| key.default.is_none()) {
        if key.kind == "tables" {
            continue;
        }
        let text = file_with(key.table, key.name, "");
        let without = text.replace(&format!("{} = \n", key.name), "");
        let error = parse(&without).map(|_| ()).unwrap_err();
        assert!(
            error.contains(&format!("missing field `{}`", key.name)),
            "{key:?}: {error}"
        );
    }
}

/// A table of the reference as Markdown.
fn as_markdown(keys: &[Description]) -> String {
    let mut text =
        "| key | kind | range | default | what it does |\n|---|---|---|---|---|\n".to_owned();
    for Description {
        name,
        kind,
        range,
        default,
        what,
        ..
    } in keys
    {
        let default = default.unwrap_or("required");
        text += &format!("| `{name}` | {kind} | {range} | {default} | {what} |\n");
    }
    text
}

/// `WEIR_GOLDEN=write cargo test --package weir-policy` rewrites the tables.
#[test]
fn the_reference_is_up_to_date() {
    let file =
        std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/policy.md");
    let mut page = std::fs::read_to_string(&file).unwrap();
    for keys in reference().chunk_by(|one, next| one.table == next.table) {
        let table = as_markdown(keys);
        let heading = format!("## `{}`\n\n", keys[0].table);
        let (before, rest) = page.split_once(&heading).unwrap();
        let (found, after) = rest.split_once("\n\n").unwrap_or((rest, ""));
        if std::env::var("WEIR_GOLDEN").is_ok_and(|mode| mode == "write") {
            page = format!("{before}{heading}{table}\n{after}");
            std::fs::write(&file, &page).unwrap();
        } else {
            assert_eq!(format!("{found}\n"), table, "{}", file.display());
        }
    }
}
