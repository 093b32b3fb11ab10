//! Says what a value of the wrong type should be, in the terms of a file instead of those of Rust.

use super::names;
use crate::DEFAULT_CONFIG;
use std::ops::Range;
use toml::de::{DeTable, DeValue, Error};

/// What the key that an error of `document` points at must be. `None` if the error is not about the type of its value.
pub(super) fn explain(document: &str, error: &Error) -> Option<String> {
    let table = |text| Some(DeValue::Table(DeTable::parse(text).ok()?.into_inner()));
    within(
        "",
        &table(document)?,
        &table(DEFAULT_CONFIG)?,
        &error.span()?,
    )
}

/// Looks for the value `at` a place among the parts of `given`. The `default` has the types of those parts.
fn within(
    path: &str,
    given: &DeValue<'_>,
    default: &DeValue<'_>,
    at: &Range<usize>,
) -> Option<String> {
    match (given, default) {
        (DeValue::Array(items), DeValue::Array(defaults)) => {
            let default = defaults.first()?.get_ref();
            let mut items = items.iter();
            items.find_map(|item| within(path, item.get_ref(), default, at))
        }
        (DeValue::Table(table), DeValue::Table(defaults)) => {
            table.iter().find_map(|(key, value)| {
                let default = defaults.get(key)?.get_ref();
                let path = format!("{path}.{}", key.get_ref());
                let path = path.trim_start_matches('.');
                let own = (value.span() == *at).then(|| rule(path, value.get_ref(), default));
                let own = own.flatten();
                own.or_else(|| within(path, value.get_ref(), default, at))
            })
        }
        _ => None,
    }
}

fn rule(key: &str, given: &DeValue<'_>, default: &DeValue<'_>) -> Option<String> {
    let rule = match (default, given) {
        (DeValue::Table(_), DeValue::Table(_)) | (DeValue::String(_), DeValue::String(_)) => {
            return None;
        }
        (DeValue::Table(_), _) => {
            let keys = names::keys_of(key).join(", ");
            return Some(format!("{key} is a section, so set its keys: {keys}"));
        }
        (DeValue::Integer(_), DeValue::Integer(it)) if it.as_str().starts_with('-') => {
            "a whole number that is not negative"
        }
        (DeValue::Integer(_), DeValue::Integer(_)) => "a smaller number",
        (DeValue::Integer(_), _) => "a whole number without quotes",
        (DeValue::Boolean(_), _) => "true or false, in lower case and without quotes",
        (DeValue::String(_), _) => "text in quotes",
        (DeValue::Array(_) | DeValue::Float(_) | DeValue::Datetime(_), _) => return None,
    };
    Some(format!("{key} must be {rule}"))
}
