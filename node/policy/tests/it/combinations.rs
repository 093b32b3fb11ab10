//! The table of features that go together, as the manual has it, against the refusals, the warnings and the rules.

use crate::{file, target};
use std::collections::BTreeSet;
use weir_policy::parse;
use weir_proto::convert;

const PAGE: &str = include_str!("../../../../docs/reference/policy.md");
const PRICES: &str = "prices.model.m = { input_tokens = 1, output_tokens = 4 }";
/// Every target has this limit, since one without a provider needs some.
const SLIDING: &str = "dimension = 'requests', cap = 600, per = '60s', enforced_by = 'us'";

/// The first cell of a row, the target's lines for that feature, and the keys of its limit if it needs one.
type Feature = (&'static str, &'static [&'static str], &'static str);

#[rustfmt::skip]
const FEATURES: [Feature; 13] = [
    ("sliding limits", &[], ""),
    ("buckets", &[], "dimension = 'requests', kind = 'bucket', cap = 600, per = '60s', enforced_by = 'us'"),
    ("quotas with `each`", &[], "dimension = 'requests', each = 'tenant', cap = 60, per = '60s'"),
    ("fixed windows", &[], "dimension = 'requests', kind = 'fixed', cap = 900, per = 'day', enforced_by = 'us'"),
    ("credit", &[], "dimension = 'requests', each = 'tenant', kind = 'fixed', cap = 900, per = 'never', queue_max = 0"),
    ("prices", &[PRICES], ""),
    ("budgets", &[PRICES], "each = 'tenant', kind = 'fixed', cap = '$5', per = 'month', estimate = 'learned'"),
    ("slots", &[], "dimension = 'requests', kind = 'slots', cap = 8, ttl = '30s', enforced_by = 'us'"),
    ("a `provider`", &["provider = 'any'"], ""),
    ("upstreams", &["provider = 'any'", "upstream = [{ name = 'east' }, { name = 'west' }]"], ""),
    ("a strict priority", &["priority = [{ name = 'first', strict = true }, { name = 'rest', weight = 1 }]"], ""),
    ("a `queue_max`", &["queue_max = 100"], ""),
    ("a limit's own `estimate`", &[], "dimension = 'requests', cap = 400, per = '30s', enforced_by = 'us', estimate = 'reserve'"),
];

/// The heading of each further column, and the line that asks for its feature.
const COLUMNS: [(&str, &str); 4] = [
    ("prepaid grants", "prepaid = true"),
    ("blocks", "blocks = 'on'"),
    ("`alone_for`", "alone_for = '1m'"),
    ("`home`", "home = 'us'"),
];

/// A file whose target has these features, and one more line.
fn with(features: &[Feature], line: &str) -> String {
    let lines = BTreeSet::from_iter(features.iter().flat_map(|it| it.1).copied());
    let lines = Vec::from_iter(lines).join("\n");
    let own = features.iter().map(|it| it.2).filter(|it| !it.is_empty());
    let limits = own.chain([SLIDING]).enumerate();
    let limits = String::from_iter(limits.map(|(i, keys)| format!("{{ name = 'l{i}', {keys} }},")));
    file(&format!("{line}\n{lines}\nlimit = [{limits}]"))
}

/// The cells of the manual's table, with its headings first.
fn table() -> Vec<Vec<&'static str>> {
    let (_, section) = PAGE.split_once("## Features together").unwrap();
    let lines = section.lines().skip_while(|it| !it.starts_with('|'));
    let rows = lines.take_while(|it| it.starts_with('|'));
    let rows = rows.filter(|it| !it.starts_with("|-"));
    Vec::from_iter(rows.map(|row| Vec::from_iter(row.trim_matches('|').split('|').map(str::trim))))
}

#[test]
fn any_two_features_and_all_together_are_accepted_without_a_warning() {
    let mut texts = vec![with(&FEATURES, "")];
    for (i, one) in FEATURES.into_iter().enumerate() {
        texts.extend((FEATURES.into_iter().take(i)).map(|other| with(&[one, other], "")));
    }
    for text in texts {
        assert_eq!(target(&text).warnings(), [""; 0], "{text}");
    }
}

#[test]
fn each_cell_of_the_table_is_true() {
    let table = table();
    let (headings, rows) = table.split_first().unwrap();
    assert_eq!(headings[1..], COLUMNS.map(|it| it.0));
    let names = Vec::from_iter(rows.iter().map(|row| row[0]));
    assert_eq!(names, FEATURES.map(|it| it.0));
    for (row, feature) in rows.iter().zip(FEATURES) {
        assert_eq!(row.len(), headings.len(), "{row:?}");
        for (&cell, (column, line)) in row[1..].iter().zip(COLUMNS) {
            let text = with(&[feature], line);
            let read = parse(&text).unwrap().remove(0);
            let (key, _) = line.split_once(' ').unwrap();
            let mistakes = read.mistakes();
            assert_eq!(mistakes.is_empty(), cell != "refused", "{text}");
            assert!(mistakes.iter().all(|it| it.message.starts_with(key)));
            let warnings = read.warnings();
            let is_left_out = cell == "no" || cell.starts_with("not for ");
            assert_eq!(warnings.len(), usize::from(is_left_out), "{text}");
            assert!(warnings.iter().all(|it| it.starts_with(key)));
            if column == "blocks" {
                let policy = convert::policy::read(&read.policy).ok().unwrap();
                assert_eq!(policy.lends_blocks(), cell != "no", "{text}");
            }
        }
    }
}
