//! The names of variables, and what a wrong one was probably meant to be.

use super::{ENV_PREFIX, all_keys};

/// The warning for a variable without the prefix that spells a key or a section in another way.
///
/// Nothing that is merely similar draws one: `WEIR_NODE_IP` is somebody's own, and Kubernetes sets `WEIR_HTTP_PORT`.
pub(super) fn near_miss(variable: &str) -> Option<String> {
    let (variable, meant) = (printable(variable), meant(variable)?);
    Some(format!("the variable {variable} is not read; {meant}"))
}

/// Why a variable that has the prefix but names no `section.key` is refused.
pub(super) fn misnamed(variable: &str) -> String {
    let remedy = meant(variable);
    let remedy = remedy.unwrap_or_else(|| "two underscores stand before the key too".into());
    format!("must be named WEIR__SECTION__KEY; {remedy}")
}

/// Each `section.key` of a section.
pub(super) fn keys_of(section: &str) -> Vec<String> {
    let mut keys = all_keys();
    keys.retain(|key| section_of(key) == section);
    keys
}

/// The text as it was typed, but on one line and without commands for a terminal.
pub(super) fn printable(text: &str) -> String {
    if text.contains(char::is_control) {
        format!("{text:?}")
    } else {
        text.to_owned()
    }
}

/// Names the variable of the key that this one spells, or those of the section.
fn meant(variable: &str) -> Option<String> {
    let given = letters(variable);
    let given = given.strip_prefix(&letters(ENV_PREFIX))?;
    let keys = all_keys();
    if let Some(key) = keys.iter().find(|key| letters(key) == given) {
        return Some(format!("for {key}, set {}", variable_of(key)));
    }
    let mut sections = keys.iter().map(|key| section_of(key));
    let section = sections.find(|section| letters(section) == given)?;
    let variables = Vec::from_iter(keys_of(section).iter().map(|key| variable_of(key)));
    Some(format!(
        "for the keys of [{section}], set {}",
        variables.join(", ")
    ))
}

fn section_of(key: &str) -> &str {
    key.split_once('.').map_or(key, |(section, _)| section)
}

fn variable_of(key: &str) -> String {
    format!("{ENV_PREFIX}{}", key.replace('.', "__").to_uppercase())
}

/// A name without its case, its separators and the plurals of its words.
fn letters(name: &str) -> String {
    let name = name.to_lowercase();
    let words = name.split(['_', '.', '-']);
    words.map(|it| it.strip_suffix('s').unwrap_or(it)).collect()
}
