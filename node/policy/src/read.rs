//! Reads TOML tables by their list of keys. Mistakes are explained in the words of the reference.

use crate::key::{FileKey, TIME, Table};
use crate::parse_span;
use serde::de::{DeserializeOwned, IntoDeserializer as _};
use std::fmt::Display;
use toml::Spanned;
use toml::de::DeValue;
use weir_admission::KeyRange;
use weir_admission::lean::LeanSort as _;
use weir_proto::convert::policy::Field;

/// A value with its place in the file.
pub(crate) type Item<'a> = Spanned<DeValue<'a>>;

/// The keys that a file gives in one table.
pub(crate) struct Entries<'a, 'i> {
    table: &'a Item<'i>,
    /// All keys with their values, in the order of the file.
    all: Vec<(&'a str, &'a Item<'i>)>,
}

impl<'a, 'i> Entries<'a, 'i> {
    pub(crate) fn get(&self, key: &str) -> Option<&'a Item<'i>> {
        let found = self.all.iter().find(|(name, _)| *name == key);
        found.map(|(_, item)| *item)
    }
}

/// The text of a file.
pub(crate) struct Reader<'a> {
    text: &'a str,
    /// The offsets of the text's line ends. Each of thousands of tenants and prices has its line looked up.
    line_ends: Vec<usize>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        let line_ends = text.match_indices('\n').map(|(at, _)| at).collect();
        Reader { text, line_ends }
    }
}

impl Reader<'_> {
    /// The line in which something begins, from 1.
    pub(crate) fn line<T>(&self, at: &Spanned<T>) -> usize {
        1 + self.line_ends.partition_point(|end| *end < at.span().start)
    }

    pub(crate) fn missing<T: Table>(&self, key: &str, given: &Entries<'_, '_>) -> String {
        self.error(
            given.table,
            format!("missing field `{key}` in {}", T::HEADER),
        )
    }

    pub(crate) fn error<T>(&self, at: &Spanned<T>, message: impl Display) -> String {
        format!("line {}: {message}", self.line(at))
    }

    pub(crate) fn wrong_type(&self, name: &str, expected: &str, item: &Item<'_>) -> String {
        let found = self.text.get(item.span()).and_then(|it| it.lines().next());
        let found = found.unwrap_or_default();
        self.error(item, format!("{name} must be {expected}, not {found}"))
    }

    /// Reads the tables that are the value of the key `name`.
    pub(crate) fn tables<T: Table>(&self, name: &str, item: &Item<'_>) -> Result<Vec<T>, String> {
        let expected = format!("written as {} with two brackets", T::HEADER);
        let wrong = || self.wrong_type(name, &expected, item);
        let mut tables = Vec::new();
        for table in item.get_ref().as_array().ok_or_else(wrong)? {
            let entries = if let Some(entries) = table.get_ref().as_table() {
                entries
                    .iter()
                    .map(|(name, item)| (&**name.get_ref(), item))
                    .collect()
            } else {
                // All values in order, without their keys: `priority = [["batch", 100]]`.
                let names = T::keys().iter().filter(|key| key.is_positional());
                let names = names.map(|key| key.name);
                let values = table.get_ref().as_array();
                let values = values.filter(|all| all.len() == names.clone().count());
                names.zip(values.ok_or_else(wrong)?).collect()
            };
            tables.push(self.table(table, entries)?);
        }
        Ok(tables)
    }

    fn table<T: Table>(&self, at: &Item<'_>, mut all: Vec<(&str, &Item<'_>)>) -> Result<T, String> {
        all.lean_sort_by_key(|(_, item)| item.span().start);
        let mut table = T::default();
        for &(name, item) in &all {
            let Some(key) = T::keys().iter().find(|key| key.name == name) else {
                let known = Vec::from_iter(T::keys().iter().map(|key| key.name)).join("`, `");
                let header = T::HEADER;
                let message = match T::hint_for_unknown(name) {
                    Some(hint) => format!("unknown field `{name}` in {header}; {hint}"),
                    None => {
                        format!("unknown field `{name}` in {header}, expected one of `{known}`")
                    }
                };
                return Err(self.error(item, message));
            };
            if !table.read_own(self, key.name, item)?
                && let Some(field) = table.field(key.row.name)
            {
                self.value(key, item, field)?;
            }
        }
        let given = Entries { table: at, all };
        for key in T::keys().iter().filter(|key| given.get(key.name).is_none()) {
            // How many tables there must be is a rule of the policy, and reported with the others.
            let is_list = matches!(key.row.range, KeyRange::Tables { .. });
            if key.default.is_none() && !is_list && !table.can_omit(key.name) {
                let hint = table.hint_for_missing(key.name);
                let hint = hint.map(|hint| format!("; {hint}")).unwrap_or_default();
                return Err(self.missing::<T>(key.name, &given) + &hint);
            }
        }
        table.finish(self, &given)?;
        Ok(table)
    }

    fn value(&self, key: &FileKey, item: &Item<'_>, field: Field<'_>) -> Result<(), String> {
        let (name, range) = (key.name, &key.range);
        let wrong = |expected: &str| self.wrong_type(name, expected, item);
        let no_text = || wrong(&format!("text in quotes ({range})"));
        let no_number = || wrong(&format!("a {} ({range}) without quotes", key.kind));
        let text = item.get_ref().as_str();
        let flag = || typed::<bool>(item).ok_or_else(|| wrong("true or false without quotes"));
        let narrow = || typed::<u32>(item).ok_or_else(no_number);
        let wide = || {
            if key.kind != TIME {
                return typed::<u64>(item).ok_or_else(no_number);
            }
            let text = text.ok_or_else(|| wrong("a time in quotes, such as \"60s\""))?;
            parse_span(text).map_err(|rule| self.error(item, format!("{name} {rule}")))
        };
        let choice = |word: &str| match key.choices.iter().find(|(known, _)| *known == word) {
            Some((_, number)) => Ok(*number),
            None => Err(self.error(
                item,
                format!("{name}: unknown variant `{word}`, expected one of {range}"),
            )),
        };
        match field {
            Field::Text(at) => *at = text.ok_or_else(no_text)?.to_owned(),
            Field::OptionalText(at) => *at = Some(text.ok_or_else(no_text)?.to_owned()),
            // The wire takes 0 for the default. A file that says 0 gets the error of another value out of range.
            Field::U32(at) if key.zero_is_unset() && narrow()? == 0 => *at = u32::MAX,
            Field::U64(at) if key.zero_is_unset() && wide()? == 0 => *at = u64::MAX,
            Field::U32(at) => *at = narrow()?,
            Field::U64(at) => *at = wide()?,
            Field::OptionalU32(at) => *at = Some(narrow()?),
            Field::OptionalU64(at) => *at = Some(wide()?),
            Field::Bool(at) => *at = flag()?,
            Field::OptionalBool(at) => *at = Some(flag()?),
            Field::Enum(at) if key.row.range == KeyRange::Flag => {
                *at = choice(&flag()?.to_string())?
            }
            Field::Enum(at) => *at = choice(text.ok_or_else(no_text)?)?,
            Field::Weights(at) => {
                for (tenant, weight) in item.get_ref().as_table().ok_or_else(no_number)? {
                    let weight = self.weight(key, tenant.get_ref(), weight)?;
                    at.insert(tenant.get_ref().to_string(), weight);
                }
            }
            // Lists and maps are read by the tables that have them.
            Field::Priorities(_)
            | Field::Limits(_)
            | Field::ScopedLimits(_)
            | Field::ProviderLimits(_)
            | Field::Upstreams(_)
            | Field::Names(_)
            | Field::Numbers(_)
            | Field::NameLists(_)
            | Field::Caps(_)
            | Field::Prices(_)
            | Field::PriceDetails(_)
            | Field::Aliases(_) => {}
        }
        Ok(())
    }

    fn weight(&self, key: &FileKey, tenant: &str, item: &Item<'_>) -> Result<u32, String> {
        self.undotted(key.name, (tenant, item), 0)?;
        typed(item).ok_or_else(|| {
            let expected = format!("a {} ({}) without quotes", key.kind, key.range);
            self.wrong_type(key.name, &expected, item) + &format!(" for {tenant:?}")
        })
    }
}

pub(crate) fn typed<T: DeserializeOwned>(item: &Item<'_>) -> Option<T> {
    T::deserialize(item.clone().into_deserializer()).ok()
}
