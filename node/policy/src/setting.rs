//! The values of a policy by key, for showing them.

use crate::key::{Key, TIME, Table};
use crate::keys::Target;
use crate::span::write_span;
use serde_json::{Value, json};
use weir_admission::{KeyRange, Policy};
use weir_proto::convert::policy::Field;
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
    // They are shown in the order of the wire, from which that of the reference departs.
    all.sort_by_key(|setting| Policy::KEYS.iter().position(|key| key.name == setting.key));
    all
}

/// The settings of a limit besides its name.
pub fn limit_settings(limit: &wire::Limit) -> Vec<Setting> {
    settings_of(limit.clone())
}

fn settings_of<T: Table>(mut table: T) -> Vec<Setting> {
    let keys = T::keys().iter().filter(|key| key.name != "name");
    keys.filter_map(|key| setting(key, table.field(key.row.name)?))
        .collect()
}

fn setting(key: &Key, field: Field<'_>) -> Option<Setting> {
    let shown = |it: u64| {
        if key.kind == TIME {
            write_span(it)
        } else {
            it.to_string()
        }
    };
    let number = |it: Option<u64>| (it.map(shown), json!(it));
    let text = |it: &str| (Some(it.to_owned()), json!(it));
    let word = |number: i32| {
        // A node that is older than a key leaves it unset.
        let is_default = |word| number == 0 && key.default.as_deref() == Some(word);
        let mut choices = key.choices.iter().copied();
        let found = choices.find(|&(word, its)| its == number || is_default(word));
        found.map_or("unspecified", |(word, _)| word)
    };
    let (text, json) = match field {
        Field::Text(it) => text(it),
        Field::OptionalText(it) => (it.clone(), json!(it)),
        Field::U32(it) => number(Some(u64::from(*it))),
        Field::OptionalU32(it) => number(it.map(u64::from)),
        Field::U64(it) => number(Some(*it)),
        Field::OptionalU64(it) => number(*it),
        Field::Enum(it) if key.row.range == KeyRange::Flag => {
            let on = word(*it) == "true";
            (Some(on.to_string()), json!(if on { "yes" } else { "no" }))
        }
        Field::Enum(it) => text(word(*it)),
        Field::Weights(_)
        | Field::Limits(_)
        | Field::Priorities(_)
        | Field::Bool(_)
        | Field::OptionalBool(_)
        | Field::NameLists(_)
        | Field::Caps(_)
        | Field::Prices(_)
        | Field::ScopedLimits(_) => return None,
    };
    Some(Setting {
        key: key.name,
        field: key.row.field.to_owned(),
        text: text.unwrap_or_else(|| "default".into()),
        json,
    })
}
