//! The cluster names fields of the wire; whoever wrote a file knows its keys.

use crate::key::{Description, TIME, Table as _};
use crate::keys::Target;
use crate::span::write_span;
use weir_admission::Violation;
use weir_proto::v1 as wire;

/// A violation, worded with the keys and units of a policy file.
pub fn in_file_terms(violation: &Violation) -> String {
    let path = violation.field.strip_prefix("policy.");
    let path = path.unwrap_or(&violation.field);
    let lists = [
        ("target", "name"),
        ("limits", "limit"),
        ("priorities", "priority"),
    ];
    let renamed = lists.iter().find_map(|(list, table)| {
        let rest = path.strip_prefix(list)?;
        Some(format!("{table}{rest}"))
    });
    let words = renamed.unwrap_or_else(|| path.to_owned());
    let words = words.strip_suffix("_us").unwrap_or(&words);
    let is_relative = ["must be at least", "needs"]
        .iter()
        .any(|start| violation.description.starts_with(start));
    match time_key(words) {
        // A rule that depends on other keys.
        Some(_) if is_relative => {
            format!("{words}: {}", with_units(&violation.description))
        }
        // The original description gives the range in microseconds.
        Some(key) => format!("{words}: must be {}", key.range),
        None => format!("{words}: {}", violation.description),
    }
}

/// A text with each `N microseconds` written as in a policy file.
fn with_units(text: &str) -> String {
    const UNIT: &str = " microseconds";
    let rewritten = |part: &str| {
        let (words, number) = part.strip_suffix(UNIT)?.rsplit_once(' ')?;
        Some(format!("{words} {}", write_span(number.parse().ok()?)))
    };
    text.split_inclusive(UNIT)
        .map(|part| rewritten(part).unwrap_or_else(|| part.to_owned()))
        .collect()
}

/// The key at a path such as `limit[1].per`, if it is a duration.
fn time_key(path: &str) -> Option<Description> {
    let key = match path.rsplit_once("].") {
        Some((_, name)) => wire::Limit::described().find(|key| key.name == name),
        None => Target::described().find(|key| key.name == path),
    };
    key.filter(|key| key.kind == TIME)
}
