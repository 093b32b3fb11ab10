//! Explains values of a wrong type in the words of the reference, `deploy/policy.md`. The parser would name its own
//! types.

use super::line_at;
use crate::keys::{Key, TARGET, TIME};
use std::iter::successors;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// The first value of a wrong type: its line, its key, what belongs there and what was found.
pub(super) fn first_mistake(text: &str) -> Option<String> {
    let document = DeTable::parse(text).ok()?;
    let targets = document.get_ref().get("target")?;
    let mut mistakes = Vec::new();
    check_tables(TARGET, "target", targets, &mut mistakes);
    let first = mistakes
        .into_iter()
        .min_by_key(|one| one.value.span().start)?;
    let span = first.value.span();
    let line = line_at(text, span.start);
    let found = text.get(span)?.lines().next().unwrap_or_default();
    let Mistake {
        key,
        expected,
        value,
    } = first;
    if key == "tenant_weights"
        && let Some((offset, tenant)) = dotted_key(value.get_ref())
    {
        let (line, quoted) = (line_at(text, offset), toml::Value::from(tenant));
        return Some(format!(
            "line {line}: {key}: a name with a dot needs quotes, as in {quoted}"
        ));
    }
    Some(format!(
        "line {line}: {key} must be {expected}, not {found}"
    ))
}

/// A key such as `acme.eu` in a table, with its byte offset. TOML reads it as a table `acme` with the key `eu`.
fn dotted_key(table: &DeValue<'_>) -> Option<(usize, String)> {
    table.as_table()?.iter().find_map(|entry| {
        let nested = successors(Some(entry), |(_, value)| {
            value.get_ref().as_table()?.iter().next()
        });
        let parts: Vec<&str> = nested.map(|(key, _)| &**key.get_ref()).collect();
        (parts.len() > 1).then(|| (entry.0.span().start, parts.join(".")))
    })
}

struct Mistake<'a> {
    value: &'a Spanned<DeValue<'a>>,
    key: &'a str,
    expected: String,
}

/// Checks the tables under a header such as `[[target.limit]]`, which are the value of `key`.
fn check_tables<'a>(
    header: &str,
    key: &'a str,
    value: &'a Spanned<DeValue<'a>>,
    mistakes: &mut Vec<Mistake<'a>>,
) {
    let tables = value.get_ref().as_array().and_then(|tables| {
        let tables = tables.iter().map(|table| table.get_ref().as_table());
        tables.collect::<Option<Vec<_>>>()
    });
    let Some(tables) = tables else {
        let expected = format!("written as {header} with two brackets");
        mistakes.push(Mistake {
            value,
            key,
            expected,
        });
        return;
    };
    for (name, value) in tables.into_iter().flatten() {
        // The parser reports unknown keys, together with those that it knows.
        let Some(key) = Key::find(header, name.get_ref()) else {
            continue;
        };
        if key.kind == "tables" {
            let header = format!("[[target.{}]]", key.name);
            check_tables(&header, key.name, value, mistakes);
        } else if !fits(key, value.get_ref()) {
            mistakes.push(Mistake {
                value,
                key: key.name,
                expected: expected(key),
            });
        }
    }
}

fn fits(key: &Key, value: &DeValue<'_>) -> bool {
    match value {
        DeValue::String(_) => matches!(key.kind, "text" | "choice" | TIME),
        DeValue::Integer(number) => {
            key.kind.starts_with("number") && !number.as_str().starts_with('-')
        }
        DeValue::Boolean(_) => key.kind == "flag",
        DeValue::Table(weights) => {
            key.kind.starts_with("table") && weights.values().all(|one| one.get_ref().is_integer())
        }
        DeValue::Float(_) | DeValue::Datetime(_) | DeValue::Array(_) => false,
    }
}

fn expected(key: &Key) -> String {
    let Key { kind, range, .. } = key;
    match *kind {
        TIME => "a time in quotes, such as \"60s\"".to_owned(),
        "text" | "choice" => format!("text in quotes ({range})"),
        "flag" => "true or false without quotes".to_owned(),
        _ => format!("a {kind} ({range}) without quotes"),
    }
}
