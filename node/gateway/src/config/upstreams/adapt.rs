//! The keys `drop` and `set` of an upstream.

use crate::config::quote::quoted;
use crate::config::reader::{ConfigError, Table, Value};
use crate::upstream::{Adaptation, Change};
use http::HeaderName;

/// The fields by which the gateway has admitted a call and reads its answer.
const KEPT: [&str; 2] = ["model", "stream"];
/// How the names of headers end that list a provider's beta flags.
const FLAGS_END: &str = "-beta";

pub(super) fn read(table: &Table<'_>) -> Result<Adaptation, ConfigError> {
    let mut adaptation = Adaptation::default();
    for item in table.get("drop").map(Value::list).unwrap_or_default() {
        let text = item.text()?;
        let (name, flag) = text
            .split_once(':')
            .map_or((text, None), |it| (it.0.trim(), Some(it.1)));
        let flags = flag.map(|it| flags_in(&item, it)).transpose()?;
        match (header(name), flags) {
            (Some(header), Some(flags)) => adaptation.flags.push((header, flags, Vec::new())),
            (Some(_), None) => {
                return Err(item.error(format!("names no flag; write \"{name}: FLAG\"")));
            }
            (None, Some(flags)) => change_at(&mut adaptation.body, &item, name)?
                .dropped_items
                .extend(flags),
            (None, None) => change_at(&mut adaptation.body, &item, name)?.is_dropped = true,
        }
    }
    for (name, value) in table.or("set", Vec::new(), Value::members)? {
        let Some(header) = header(name) else {
            set(&mut adaptation.body, &value, name)?;
            continue;
        };
        for item in value.list() {
            adaptation
                .flags
                .push((header.clone(), Vec::new(), flags_in(&item, item.text()?)?));
        }
    }
    Ok(adaptation)
}

fn header(name: &str) -> Option<HeaderName> {
    let header = HeaderName::try_from(name).ok();
    header.filter(|it| it.as_str().ends_with(FLAGS_END))
}

fn flags_in(value: &Value<'_>, text: &str) -> Result<Vec<String>, ConfigError> {
    let flags = Vec::from_iter(text.split(',').map(|it| it.trim().to_owned()));
    let is_plain = |flag: &String| {
        !flag.is_empty() && flag.bytes().all(|it| it.is_ascii_graphic() && it != b'"')
    };
    let rule = "must name a flag in one word, as in \"anthropic-beta: context-1m-2025-08-07\"";
    flags
        .iter()
        .all(is_plain)
        .then_some(flags)
        .ok_or_else(|| value.error(rule))
}

/// A table sets its own fields, and leaves the caller's others in that object.
fn set(body: &mut Change, value: &Value<'_>, path: &str) -> Result<(), ConfigError> {
    let entries = if value.is_table() {
        value.members()?
    } else {
        Vec::new()
    };
    if entries.is_empty() {
        change_at(body, value, path)?.set = Some(value.json()?);
    }
    (entries.iter()).try_for_each(|(name, value)| set(body, value, &format!("{path}.{name}")))
}

fn change_at<'c>(
    body: &'c mut Change,
    value: &Value<'_>,
    path: &str,
) -> Result<&'c mut Change, ConfigError> {
    let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"_-$".contains(&it);
    if !path
        .split('.')
        .all(|it| !it.is_empty() && it.bytes().all(is_plain))
    {
        return Err(value.error("must name a field of the body, as in \"top_p\" or \"tools.strict\"; lists need no index"));
    }
    if KEPT.contains(&path) {
        return Err(value.error(format!(
            "cannot change {}, by which calls are billed; remove it, and rename a model in models",
            quoted(path)
        )));
    }
    let mut change = body;
    for name in path.split('.') {
        change = change.fields.entry(name.to_owned()).or_default();
        if change.is_dropped || change.set.is_some() {
            return Err(value.error(format!(
                "{} is dropped or set already; remove one of the two",
                quoted(name)
            )));
        }
    }
    Ok(change)
}
