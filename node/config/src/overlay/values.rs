//! The value of each key, for telling what a reload has changed.

use super::{DEFAULTS, Overlay};
use crate::DEFAULT_CONFIG;
use std::collections::BTreeMap;
use toml::de::{DeTable, DeValue};
use weir_admission::lean::Tree as _;

/// For each `section.key`, its value in one spelling, and the source that decided it.
#[derive(Debug)]
pub struct Values(BTreeMap<String, (String, String)>);

impl Values {
    /// The values of these overlays over the defaults.
    pub fn of<'a>(overlays: impl IntoIterator<Item = &'a Overlay>) -> Values {
        let documents = overlays.into_iter().flat_map(Overlay::documents);
        let mut values = BTreeMap::new();
        for (source, document) in [(DEFAULTS, DEFAULT_CONFIG)].into_iter().chain(documents) {
            // Every document was checked when it was read.
            let sections = DeTable::parse(document).map(|it| it.into_inner());
            for (section, table) in sections.into_iter().flatten() {
                for (key, value) in table.get_ref().as_table().into_iter().flatten() {
                    let key = format!("{}.{}", section.get_ref(), key.get_ref());
                    values.insert(key, (canonical(value.get_ref()), source.to_owned()));
                }
            }
        }
        Values(values)
    }

    /// The keys that had another value `before`.
    pub fn changed_since(&self, before: &Values) -> Vec<&str> {
        let differs = |key: &str| self.value(key) != before.value(key);
        let keys = self.0.keys().map(String::as_str);
        keys.filter(|key| differs(key)).collect()
    }

    /// The file, variable or flag that has set a key; `None` if it has its default.
    pub fn source(&self, key: &str) -> Option<&str> {
        let source = self.0.get(key).map(|(_, source)| source.as_str());
        source.filter(|source| *source != DEFAULTS)
    }

    fn value(&self, key: &str) -> Option<&String> {
        self.0.get(key).map(|(value, _)| value)
    }
}

/// Writes a value so that values which differ only in quotes, layout or the order of keys get the same text.
fn canonical(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => format!("{text:?}"),
        DeValue::Integer(number) => {
            let value = i128::from_str_radix(number.as_str(), number.radix());
            value.map_or_else(|_| number.to_string(), |value| value.to_string())
        }
        DeValue::Float(number) => number.to_string(),
        DeValue::Boolean(truth) => truth.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(items) => {
            let items = items.iter().map(|item| canonical(item.get_ref()));
            format!("{:?}", Vec::from_iter(items))
        }
        DeValue::Table(table) => {
            let entries = table.iter();
            let entries = entries.map(|(key, value)| (key.get_ref(), canonical(value.get_ref())));
            format!("{:?}", BTreeMap::of(entries))
        }
    }
}
