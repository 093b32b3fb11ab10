//! What draws a warning among the keys of scopes and money, and what does not.

use crate::{file, target};

/// The keys of a target, those of its limit beside `per`, and a part of the one warning, if there is one.
#[rustfmt::skip]
const CASES: &[(&str, &str, Option<&str>)] = &[
    ("PRICES", "cap = '$5', each = 'tenant'", Some("can overshoot this budget; set estimate = \"reserve\"")),
    ("PRICES\nestimate = 'reserve'", "cap = '$5', each = 'tenant'", None),
    ("PRICES\nestimate = 'learned'", "cap = '$5', each = 'tenant'", None),
    ("PRICES", "cap = '$5', enforce = false", None),
    ("PRICES\nestimate = 'reserve'", "cap = '$5'", Some("this budget counts as the provider's")),
    ("PRICES\nestimate = 'reserve'", "cap = '$5', enforced_by = 'us'", None),
    ("", "dimension = 'micro_usd', cap = 5", None),
    ("PRICES\nestimate = 'reserve'", "dimension = 'micro_usd', cap = 500", Some("only $0.0005; for dollars, write cap = \"$500\"")),
    ("PRICES\nestimate = 'reserve'", "dimension = 'micro_usd', cap = 50000, each = 'tenant', caps.a = 50", Some("for dollars, write caps.\"a\" = \"$50\"")),
    ("PRICES", "dimension = 'USD', cap = 500", Some("prices are not charged in \"USD\"")),
    ("PRICES", "UNITS, only.model = ['large', 'huge']", Some("model \"huge\" has no price")),
    ("PRICES\nprices.model.'*'.input = 1", "UNITS, only.model = 'huge'", None),
    ("PRICES", "UNITS, only.models = 'large'", Some("\"model\" and \"models\" are different labels")),
    ("PRICES", "dimension = 'inputs', cap = 1", Some("\"input\" and \"inputs\" are different dimensions")),
    ("", "UNITS, each = 'user', initial_use = 'full'", Some("initial_use has no effect")),
    ("", "UNITS, kind = 'fixed', initial_use = 'empty'", Some("initial_use has no effect")),
    ("", "UNITS, only.model = 'm', initial_use = 'empty'", None),
    ("", "UNITS, enforce = false, queue_max = 0", Some("queue_max has no effect")),
    ("", "UNITS, each = 'Tenants'", Some("for tenants, write each = \"tenant\"")),
    ("", "UNITS, each = 'tennant'", Some("for tenants, write each = \"tenant\"")),
    ("", "UNITS, only.model = 'm '", Some("value \"m \" begins or ends with a space")),
    ("tiers.gold = []", "UNITS, each = 'tenant'", Some("tier \"gold\" has no effect")),
    ("tiers.gold = []", "UNITS, each = 'tenant', caps.'tier:gold' = 2", None),
    ("tiers.gold = []", "UNITS, each = 'tenant', caps = { gold = 2, 'tier:gold' = 2 }", Some("for the tier, write \"tier:gold\"")),
    ("send_spread = '1s'", "UNITS, each = 'tenant'", Some("send_spread has no effect")),
    ("send_spread = '1s'", "UNITS, kind = 'fixed'", None),
    ("queue_max = 1\nwhen_full = 'shed_lowest'", "UNITS", Some("sheds nothing")),
    ("priority = [{ name = 'p', strict = true }]", "UNITS", Some("strict has no effect")),
    ("priority = [{ name = 'p', strict = true }, { name = 'q', strict = true, starvation_limit = 1 }]", "UNITS", Some("starvation_limit has no effect")),
];

fn warnings(keys: &str, limit: &str) -> Vec<String> {
    let limit = limit.replace("UNITS", "dimension = 'd', cap = 1");
    target(&file(&format!(
        "{keys}\nlimit = [{{ per = '1m', {limit} }}]"
    )))
    .warnings()
}

#[test]
fn each_slip_draws_one_warning() {
    for (keys, limit, expected) in CASES {
        let found = warnings(keys, limit);
        let is_right = found.len() == usize::from(expected.is_some())
            && expected.is_none_or(|part| found[0].contains(part));
        assert!(is_right, "{keys} {limit}: {found:?}");
    }
}

#[test]
fn a_repeated_slip_does_not_fill_the_screen() {
    let tenants = String::from_iter((0..500).map(|i| format!("'t{i} ',")));
    let limit = "UNITS, each = 'tenant', caps.'tier:gold' = 2";
    let found = warnings(&format!("tiers.gold = [{tenants}]"), limit);
    assert_eq!(found[20..], ["480 more warnings are not shown"]);
}
