//! The cluster names fields of the wire; whoever wrote a file knows its keys and lines.

use crate::key::{TIME, Table as _};
use crate::keys::{Origins, Target};
use crate::limit::{FileLimit, TIER};
use crate::place::FilePlace;
use crate::upstream::FileUpstream;
use crate::write_span;
use weir_admission::Violation;
use weir_admission::limits::{LIMITS_MAX, SCOPED_LIMITS_MAX};

/// A rule that a target breaks, in the terms of its file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mistake {
    /// The line of the key or the entry, from 1; that of its table if the key is missing.
    pub line: usize,
    /// The key and the rule: `limit[0].per: must be 1s to 31d`.
    pub message: String,
}

/// Translates a violation of the target that stands at `target`.
pub(crate) fn in_file_terms(
    violation: &Violation,
    target: &FilePlace,
    origins: &Origins,
) -> Mistake {
    let field = violation.field.strip_prefix("policy.");
    let field = field.unwrap_or(&violation.field);
    let description = &violation.description;
    let Some(("upstreams", index, rest)) = indexed(field) else {
        return within(target, Some(origins), field, description);
    };
    let upstream = target.get("upstream").and_then(|it| it.nth(index));
    let mut mistake = within(upstream.unwrap_or(target), None, rest, description);
    mistake.message = format!("upstream[{index}].{}", mistake.message);
    mistake
}

/// Translates a violation of a `field` of the target or the upstream that stands at `owner`. An upstream has no `origins`,
/// since its limits are one list in a policy too.
fn within(owner: &FilePlace, origins: Option<&Origins>, field: &str, description: &str) -> Mistake {
    let (table, rest) = table_of(field, origins).unzip();
    let rest = rest.unwrap_or(field);
    let (field, entries) = rest.split_at(rest.find(['[', '.']).unwrap_or(rest.len()));
    let (key, entries) = match field {
        "target" => ("name", String::new()),
        "limits" | "scoped_limits" | "provider_limits" => ("limit", String::new()),
        "priorities" => ("priority", String::new()),
        "upstreams" => ("upstream", String::new()),
        "price_details" | "price_aliases" => ("prices", quoted_parts(entries)),
        "calendar" => ("per", String::new()),
        "follows_billing_day" => ("starts", String::new()),
        "tier_caps" => ("caps", entries.replacen("[\"", &format!("[\"{TIER}"), 1)),
        _ => (field.trim_end_matches("_us"), quoted_parts(entries)),
    };
    let rule = rule_of(key, field, description, origins.is_none());

    let in_table = table.and_then(|(list, i)| owner.get(list)?.get(&i.to_string()));
    let in_table = in_table.unwrap_or(owner);
    let is_named = |name: &str| {
        let is_quoted = |name: &str| rule.contains(&format!("{name:?}"));
        is_quoted(name) || name.strip_prefix(TIER).is_some_and(is_quoted)
    };
    // Details and aliases may stand apart from the entries, and all three may come from a table.
    let keys = if key == "prices" {
        vec![field, key, "prices_from"]
    } else {
        vec![key]
    };
    let place = keys
        .into_iter()
        .find_map(|it| in_table.get(it))
        .map_or(in_table, |place| {
            let named = place.last_named(&|name| entries.ends_with(&format!("[{name:?}]")));
            let named = named.or_else(|| place.last_named(&is_named).filter(|_| key != "limit"));
            let place = named.unwrap_or(place);
            let index = rest.rsplit_once(".names[").map(|(_, end)| end);
            let index = index.or(rest.strip_prefix("models["));
            let index = index.and_then(|end| end.strip_suffix(']')?.parse().ok());
            index.and_then(|index| place.nth(index)).unwrap_or(place)
        });
    let table = table.map(|(list, i)| format!("{list}[{i}]."));
    Mistake {
        line: place.line,
        message: format!("{}{key}{entries}: {rule}", table.unwrap_or_default()),
    }
}

/// The list, the index and the rest of a field such as `scoped_limits[0].cap`.
fn indexed(field: &str) -> Option<(&str, usize, &str)> {
    let (list, rest) = field.split_once('[')?;
    let (index, rest) = rest.split_once("].")?;
    Some((list, index.parse().ok()?, rest))
}

/// For such a field: the file's list with the index in it, and the rest of the field.
fn table_of<'a>(
    field: &'a str,
    origins: Option<&Origins>,
) -> Option<((&'static str, usize), &'a str)> {
    let (list, index, rest) = indexed(field)?;
    let table = match list {
        "limits" => ("limit", *origins?.limits.get(index)?),
        "scoped_limits" => ("limit", *origins?.scoped_limits.get(index)?),
        "provider_limits" if origins.is_none() => ("limit", index),
        "provider_limits" => ("limit", *origins?.provider_limits.get(index)?),
        "priorities" => ("priority", index),
        _ => return None,
    };
    Some((table, rest))
}

/// The user's names in a path such as `["model"].values["large"]`, without the fields and indexes of messages.
fn quoted_parts(path: &str) -> String {
    let (mut kept, mut is_quoted, mut is_escaped) = (String::new(), false, false);
    for character in path.chars() {
        match (is_quoted, character) {
            (false, '"') => kept.push_str("[\""),
            (false, _) => continue,
            (true, '"') if !is_escaped => kept.push_str("\"]"),
            (true, _) => kept.push(character),
        }
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
    }
    kept
}

/// A rule with the units of a file, and with a remedy where the one for a file is not evident.
fn rule_of(key: &str, field: &str, rule: &str, is_in_upstream: bool) -> String {
    let keys = Target::keys().iter().chain(FileLimit::keys());
    let mut keys = keys.chain(FileUpstream::keys());
    if let Some(time) = keys.find(|it| it.name == key && it.kind == TIME) {
        let bound = rule.strip_prefix("must be ").unwrap_or_default();
        let is_range = bound.starts_with("at most") || bound.starts_with(char::is_numeric);
        return match rule {
            _ if is_range && key == "per" && !is_in_upstream => format!(
                "must be {}; a fixed window may also have \"quarter\", \"year\" or \"never\"",
                time.range
            ),
            _ if is_range => format!("must be {}", time.range),
            _ if rule.contains("of the calendar") => {
                format!("{rule}; add that, or write a length such as \"1d\" for a sliding window")
            }
            "needs upstreams" => {
                format!("{rule}; add a [[target.upstream]] for each, or remove it")
            }
            _ => with_units(rule),
        };
    }
    let count = rule.split_once("limits, has ").map(|(_, count)| count);
    match (field, count) {
        ("limits", Some("0")) => {
            "must have at least one; add a [[target.limit]], or provider = \"any\" to learn the limits from responses".into()
        }
        ("limits", Some(count)) => format!(
            "must have at most {LIMITS_MAX} sliding limits and buckets that count all calls, has {count}"
        ),
        ("scoped_limits", Some(count)) => {
            format!("must have at most {SCOPED_LIMITS_MAX} scoped limits, has {count}")
        }
        ("provider_limits", Some(count)) => {
            format!("must have at most {SCOPED_LIMITS_MAX} limits that follow the provider, has {count}")
        }
        ("only", _) if is_in_upstream && rule.starts_with("must list values of model") => {
            "must list values of model, since providers count by model; for another label, give the target a limit".into()
        }
        ("upstreams", _) if rule.starts_with("must have") => {
            format!("{rule}; keys that share a quota are one upstream, and other models can have a target of their own")
        }
        ("cap", _) if rule.starts_with("must be 1 to") => {
            format!("{rule} in a limit that follows the provider")
        }
        ("prices", _) if rule.ends_with("under a provider") => {
            format!("{rule}; `weir ctl prices import --for-provider` writes them so")
        }
        ("limits", None) if rule.contains("dimensions") => {
            format!("{rule}; those with prices count too, and so do micro_usd and the four of a provider")
        }
        ("name", _) if rule.ends_with("the dimension)") => {
            format!("{rule}; give the limits different names")
        }
        _ => rule.to_owned(),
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
