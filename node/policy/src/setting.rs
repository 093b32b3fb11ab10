//! The values of a policy by key, for showing them.

use crate::key::{Field, Key, TIME, Table};
use crate::keys::Target;
use crate::span::write_span;
use serde_json::{Value, json};
use weir_proto::v1 as wire;

/// A key with its value.
#[derive(Clone, Debug, PartialEq)]
pub struct Setting {
    /// The key in a file: `per`.
    pub key: &'static str,
    /// The field on the wire: `per_us`.
    pub field: String,
    /// The value as in a file, without quotes; `default` if it is unset.
    pub text: String,
    /// The value as on the wire, with enums in lower case.
    pub json: Value,
}

/// The settings of a policy besides limits, priorities and tenants.
pub fn settings(policy: &wire::Policy) -> Vec<Setting> {
    let (name, policy) = (String::new(), policy.clone());
    let mut all = settings_of(Target { name, policy });
    // These two are shown in the order of the wire, while the reference keeps the keys of estimates together.
    let place = |key| all.iter().position(|setting| setting.key == key);
    if let (Some(one), Some(other)) = (place("estimate_sigmas_milli"), place("rejected_counts")) {
        all.swap(one, other);
    }
    all
}

/// The settings of a limit besides its name.
pub fn limit_settings(limit: &wire::Limit) -> Vec<Setting> {
    settings_of(limit.clone())
}

fn settings_of<T: Table>(mut table: T) -> Vec<Setting> {
    let keys = T::KEYS.iter().filter(|key| key.name != "name");
    keys.filter_map(|key| setting(key, &mut table)).collect()
}

fn setting<T>(key: &Key<T>, table: &mut T) -> Option<Setting> {
    let number = |it: Option<u64>| (it.map(|it| it.to_string()), json!(it));
    let time = |us: Option<u64>| (us.map(write_span), json!(us));
    let text = |it: &str| (Some(it.to_owned()), json!(it));
    let word = |number: i32| {
        // A node that is older than a key leaves it unset.
        let is_default = |word| number == 0 && key.default == Some(word);
        let found = key
            .choices()
            .find(|&(word, its)| its == number || is_default(word));
        found.map_or("unspecified", |(word, _)| word)
    };
    let (text, json) = match key.field {
        Field::Text(at) => text(at(table)),
        Field::OptionalText(at) => (at(table).clone(), json!(at(table))),
        Field::Units(at) => number(Some(*at(table))),
        Field::Number(at) => number(Some(u64::from(*at(table)))),
        Field::OptionalNumber(at) => number(at(table).map(u64::from)),
        Field::Time(at) => time(Some(*at(table))),
        Field::OptionalTime(at) => time(*at(table)),
        Field::Choice(at) => text(word(*at(table))),
        Field::Flag(at) => {
            let on = word(*at(table)) == "true";
            (Some(on.to_string()), json!(if on { "yes" } else { "no" }))
        }
        Field::Weights(_) | Field::Limits(_) | Field::Priorities(_) => return None,
    };
    let unit = if key.kind() == TIME { "_us" } else { "" };
    Some(Setting {
        key: key.name,
        field: format!("{}{unit}", key.name),
        text: text.unwrap_or_else(|| "default".into()),
        json,
    })
}
