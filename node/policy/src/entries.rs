//! Reads the values that are more than a word or a number: money, and tables whose keys are the user's names.

use crate::read::{Item, Reader};
use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use toml::de::DeValue;
use weir_admission::lean::LeanSort as _;
use weir_proto::money::{self, MoneyError};
use weir_proto::v1 as wire;

pub(crate) const PRICES_EXAMPLE: &str =
    "prices.model.large = { input = \"1.25\", output = \"10\" }";
/// Replaces [`PRICES_EXAMPLE`] for a target with a provider, whose calls name other dimensions.
pub(crate) const PROVIDER_PRICES_EXAMPLE: &str =
    "prices.model.large = { input_tokens = \"1.25\", output_tokens = \"10\" }";

impl Reader<'_> {
    /// An amount as it is written, whether as a number or as text; empty for any other value.
    pub(crate) fn amount_text<'a>(item: &'a Item<'_>) -> &'a str {
        match item.get_ref() {
            DeValue::String(text) => text,
            DeValue::Float(number) => number.as_str(),
            DeValue::Integer(number) if number.radix() == 10 => number.as_str(),
            DeValue::Integer(_)
            | DeValue::Boolean(_)
            | DeValue::Datetime(_)
            | DeValue::Array(_)
            | DeValue::Table(_) => "",
        }
    }

    /// Reads dollars, as a number or as text with or without `$`, into millionths of at most `max`.
    pub(crate) fn dollars(&self, name: &str, item: &Item<'_>, max: u64) -> Result<u64, String> {
        let text = Self::amount_text(item);
        let expected = match money::parse(text, money::MICRO) {
            Ok(amount) if amount <= max => return Ok(amount),
            Ok(_) | Err(MoneyError::TooLarge { .. }) => {
                format!("at most {}", money::micro_usd(max))
            }
            Err(MoneyError::Malformed) => "an amount of US dollars, such as \"$49.99\"".into(),
            Err(rule) => return Err(self.error(item, format!("{name} = {text:?} {rule}"))),
        };
        Err(self.wrong_type(name, &expected, item))
    }

    /// The entries of a table in the order of the file. `expected` describes the table.
    pub(crate) fn entries<'a, 'i>(
        &self,
        name: &str,
        expected: &str,
        item: &'a Item<'i>,
    ) -> Result<Vec<(&'a str, &'a Item<'i>)>, String> {
        let table = item.get_ref().as_table();
        let table = table.ok_or_else(|| self.wrong_type(name, expected, item))?;
        let mut entries = Vec::from_iter(table.iter().map(|(key, it)| (&**key.get_ref(), it)));
        entries.lean_sort_by_key(|(_, item)| item.span().start);
        Ok(entries)
    }

    /// Refuses an entry that TOML has split at its dots: it reads `acme.eu` as a table `acme` with the key `eu`. The
    /// entry should have `depth` levels of tables.
    pub(crate) fn undotted(
        &self,
        name: &str,
        (key, item): (&str, &Item<'_>),
        depth: usize,
    ) -> Result<(), String> {
        let nested = successors(Some((key, item)), |(_, item)| {
            let entries = item.get_ref().as_table()?.iter();
            // The tables within an entry of prices are no part of its name.
            let rank = |key: &str, item: &Item<'_>| {
                item.get_ref().is_table() && !["extra", "when"].contains(&key)
            };
            let (key, item) = entries.max_by_key(|(key, item)| rank(key.get_ref(), item))?;
            Some((&**key.get_ref(), item))
        });
        let mut parts = Vec::from_iter(nested);
        let details = parts
            .iter()
            .skip(1)
            .position(|(key, _)| ["extra", "when"].contains(key));
        parts.truncate(
            details
                .filter(|_| depth > 0)
                .map_or(usize::MAX, |at| at + 2),
        );
        parts.truncate(parts.len().saturating_sub(depth));
        let [_, .., (_, last)] = parts[..] else {
            return Ok(());
        };
        let dotted = Vec::from_iter(parts.iter().map(|(key, _)| *key)).join(".");
        let quoted = toml::Value::from(dotted);
        let message = format!("{name}: a name with a dot needs quotes, as in {quoted}");
        Err(self.error(last, message))
    }

    /// Reads a table whose values are lists of names. A single name needs no brackets.
    pub(crate) fn lists(
        &self,
        name: &str,
        example: &str,
        item: &Item<'_>,
    ) -> Result<BTreeMap<String, wire::Names>, String> {
        let mut lists = BTreeMap::new();
        for (key, list) in self.entries(name, &format!("a table such as {example}"), item)? {
            self.undotted(name, (key, list), 0)?;
            let names = self.names(&format!("{name}[{key:?}]"), list)?;
            lists.insert(key.to_owned(), wire::Names { names });
        }
        Ok(lists)
    }

    /// Reads a list of different names. A single name needs no brackets.
    pub(crate) fn names(&self, path: &str, list: &Item<'_>) -> Result<Vec<String>, String> {
        let items = list.get_ref().as_array();
        let (mut names, mut seen) = (Vec::new(), BTreeSet::new());
        for item in items.map_or(std::slice::from_ref(list), |items| items) {
            let text = item.get_ref().as_str();
            let text = text.ok_or_else(|| self.wrong_type(path, "names in quotes", item))?;
            if !seen.insert(text) {
                return Err(self.error(item, format!("{path} has {text:?} twice; remove one")));
            }
            names.push(text.to_owned());
        }
        Ok(names)
    }
}
