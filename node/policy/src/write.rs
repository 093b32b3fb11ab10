//! Writes a policy as a file. Keys that have their defaults are left out, as people leave them out.

use crate::key::{FileKey, TIME, Table};
use crate::keys::Target;
use crate::limit::period::minutes_like_months;
use crate::limit::short::ShortForms;
use crate::limit::{DAY, FileLimit, limits_of};
use crate::prices::write::{Layout, lines};
use crate::priority::FilePriority;
use crate::setting::{
    Setting, cap_text, exceptions, file_limit_settings, priority_settings, provider_limit_settings,
    settings, upstream_settings,
};
use crate::upstream::{FileUpstream, upstream_prices};
use std::collections::BTreeMap;
use weir_proto::v1 as wire;

/// The longest value that stays in the line of its key. Longer lists and tables get a line for each entry.
const INLINE_BYTES_MAX: usize = 90;

/// The text of a `[[target]]` that [`parse`](crate::parse) reads as this policy.
///
/// A scoped limit that uses nothing of its own, which only a program can put, is read back as a plain one. A limit of
/// the target that follows the provider with nothing but a cap gets that as its `start_cap`, which means the same.
pub fn write(name: &str, policy: &wire::Policy) -> String {
    let mut text = format!("{}\nname = {}\n", Target::HEADER, quoted(name));
    text += &scalars(Target::keys(), settings(policy));
    let mut limits = limits_of(policy);
    text += &ShortForms::take_from(&mut limits, |it| limit_keys(it, policy));
    let weights = policy.tenant_weights.iter();
    let weights = weights.map(|(tenant, weight)| (tenant.clone(), weight.to_string()));
    text += &table("tenant_weights", weights);
    text += &table("tiers", lists(&policy.tiers));
    text += &lines(policy, Layout::Together);
    for limit in limits {
        text += &format!("\n{}\n", FileLimit::HEADER);
        text += &limit_keys(&limit, policy);
    }
    for limit in &policy.provider_limits {
        text += &format!("\n{}\n", FileLimit::HEADER);
        let mut limit = limit.clone();
        if limit.min_cap.is_none() && limit.window() == wire::ProviderWindow::Unspecified {
            limit.start_cap = limit.start_cap.or(limit.cap);
        }
        text += &provider_limit_keys(&limit);
    }
    let is_implied = policy.provider.is_some()
        && policy.priorities == [FilePriority::implied()]
        && policy.strict_priorities.is_empty();
    for priority in FilePriority::all_of(policy).filter(|_| !is_implied) {
        let (header, name) = (FilePriority::HEADER, quoted(&priority.keys.name));
        text += &format!("\n{header}\nname = {name}\n");
        text += &scalars(FilePriority::keys(), priority_settings(&priority));
    }
    text.extend(policy.upstreams.iter().map(upstream_table));
    text
}

fn upstream_table(upstream: &wire::Upstream) -> String {
    let (header, name) = (FileUpstream::HEADER, quoted(&upstream.name));
    let mut text = format!("\n{header}\nname = {name}\n");
    text += &scalars(FileUpstream::keys(), upstream_settings(upstream));
    if !upstream.models.is_empty() {
        text += &format!("models = {}\n", list(&upstream.models));
    }
    text += &table("only", lists(&upstream.only));
    text += &lines(&upstream_prices(upstream), Layout::Together);
    for limit in &upstream.provider_limits {
        text += &format!("\n{}\n", wire::ProviderLimit::HEADER);
        text += &provider_limit_keys(limit);
    }
    text
}

/// The lines of a `[[target]]` that give a policy's prices: one in `prices` for each entry, with only its plain prices, and then
/// the details and the aliases.
pub fn write_prices(policy: &wire::Policy) -> String {
    lines(policy, Layout::Apart)
}

fn limit_keys(limit: &wire::ScopedLimit, policy: &wire::Policy) -> String {
    let mut text = String::new();
    if limit.name != limit.dimension {
        text += &format!("name = {}\n", quoted(&limit.name));
    }
    let mut settings = file_limit_settings(limit, policy);
    // The defaults of `enforced_by` and `initial_use` depend on other keys. Shared credit names its enforcer, and so draws no
    // warning.
    let enforcer = limit.each.as_ref().map_or("provider", |_| "us");
    let is_ours = limit.enforced_by() == wire::EnforcedBy::Us;
    let initial_use = if is_ours { "empty" } else { "full" };
    settings.retain(|it| match it.key {
        "enforced_by" => it.text != enforcer,
        "initial_use" => it.text != initial_use,
        _ => true,
    });
    // Written in minutes, such a period would draw a warning.
    let per = settings.iter_mut().find(|it| it.key == "per");
    if let Some((per, minutes)) = per.zip(minutes_like_months(limit)) {
        per.text = format!("{}s", minutes * 60);
    }
    text += &scalars(FileLimit::keys(), settings);
    text += &table("only", lists(&limit.only));
    let caps = exceptions(limit).map(|(name, cap)| (name, amount(cap_text(cap, limit, policy))));
    text + &table("caps", caps)
}

fn provider_limit_keys(limit: &wire::ProviderLimit) -> String {
    let mut text = String::new();
    if limit.name != limit.dimension {
        text += &format!("name = {}\n", quoted(&limit.name));
    }
    // None of these keys has a default that could be written out.
    for setting in provider_limit_settings(limit) {
        let value = match setting.key {
            _ if setting.json.is_null() => continue,
            "cap" | "start_cap" | "min_cap" => setting.text,
            _ => quoted(&setting.text),
        };
        text += &format!("{} = {value}\n", setting.key);
    }
    text + &table("only", lists(&limit.only))
}

/// A line for each setting that is set and does not have its default.
fn scalars(keys: &[FileKey], settings: Vec<Setting>) -> String {
    let line = |setting: Setting| {
        let key = keys.iter().find(|key| key.name == setting.key)?;
        let is_text = key.kind == "text";
        let is_default = !is_text && key.default.as_ref() == Some(&setting.text);
        let is_unset = setting.json.is_null() || (!is_text && setting.text == "unspecified");
        let value = match key.kind {
            DAY if setting.text.parse::<u32>().is_err() => quoted(&setting.text),
            _ if setting.json.is_boolean() => setting.text,
            "text" | "choice" | TIME => quoted(&setting.text),
            _ => amount(setting.text),
        };
        (!is_unset && !is_default).then(|| format!("{} = {value}\n", key.name))
    };
    settings.into_iter().filter_map(line).collect()
}

/// Dollars are text in a file; numbers and flags are not.
fn amount(text: String) -> String {
    if text.starts_with('$') {
        quoted(&text)
    } else {
        text
    }
}

fn lists(lists: &BTreeMap<String, wire::Names>) -> impl Iterator<Item = (String, String)> {
    lists
        .iter()
        .map(|(name, it)| (name.clone(), list(&it.names)))
}

fn list(names: &[String]) -> String {
    let names = Vec::from_iter(names.iter().map(|name| quoted(name)));
    let inline = names.join(", ");
    if inline.len() <= INLINE_BYTES_MAX {
        return format!("[{inline}]");
    }
    format!("[\n  {},\n]", names.join(",\n  "))
}

/// A table of names and values that are already written; nothing if it is empty.
fn table(name: &str, entries: impl Iterator<Item = (String, String)>) -> String {
    let entries = Vec::from_iter(entries.map(|(name, value)| format!("{} = {value}", key(&name))));
    match entries.join(", ") {
        inline if inline.is_empty() => inline,
        inline if inline.len() <= INLINE_BYTES_MAX => format!("{name} = {{ {inline} }}\n"),
        _ => String::from_iter(entries.iter().map(|entry| format!("{name}.{entry}\n"))),
    }
}

/// A name as a key, in quotes only if it needs them.
pub(crate) fn key(name: &str) -> String {
    let is_bare = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    if !name.is_empty() && name.bytes().all(is_bare) {
        name.to_owned()
    } else {
        quoted(name)
    }
}

/// JSON's strings are a part of TOML's. The `toml` crate may choose triple quotes, which no key can have.
pub(crate) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
