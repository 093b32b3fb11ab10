//! A key as policy files have it: a row of the rules' table, put in the words and units of a file.

use crate::read::{Entries, Item, Reader};
use crate::write_span;
use weir_admission::limits::{DIMENSIONS_MAX, LIMITS_MAX, NAME_BYTES_MAX, SCOPED_LIMITS_MAX};
use weir_admission::{KeyDefault, KeyRange, Micros, PolicyKey as Row};
use weir_proto::convert::policy::{WireTable, wire_choices};

/// The [`Description::kind`] of durations.
pub(crate) const TIME: &str = "time";

/// A key as the reference describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Description {
    /// The table that the key belongs to, as written in a file: `[[target]]`.
    pub table: &'static str,
    /// The key's name.
    pub name: &'static str,
    /// The type of the key's value.
    pub kind: &'static str,
    /// The allowed values.
    pub range: &'static str,
    /// The default; `None` if the key is required.
    pub default: Option<&'static str>,
    /// What the key does.
    pub what: &'static str,
}

/// The type into which a table of a policy file is read.
pub(crate) trait Table: WireTable + Default + 'static {
    /// The table's header as written in a file.
    const HEADER: &'static str;

    /// The table's keys, in the order of the reference.
    fn keys() -> &'static [FileKey];

    /// Reads a key whose form in files is not that of its field. Returns false for all others.
    fn read_own(
        &mut self,
        _reader: &Reader<'_>,
        _key: &'static str,
        _item: &Item<'_>,
    ) -> Result<bool, String> {
        Ok(false)
    }

    /// True if the keys that were read stand in for this one, which is otherwise required.
    fn can_omit(&self, _key: &str) -> bool {
        false
    }

    /// What to do about a required key that is missing, if that is not evident.
    fn hint_for_missing(&self, _key: &str) -> Option<String> {
        None
    }

    /// What to write in place of a key that the table does not have, if people are known to try that one.
    fn hint_for_unknown(_key: &str) -> Option<&'static str> {
        None
    }

    /// Checks what only a file can get wrong, and fills in what it may leave out. Most keys stay unset, which the cluster
    /// reads as their default.
    fn finish(&mut self, reader: &Reader<'_>, given: &Entries<'_, '_>) -> Result<(), String>;

    fn described() -> impl Iterator<Item = Description> {
        Self::keys().iter().map(|key| Description {
            table: Self::HEADER,
            name: key.name,
            kind: key.kind,
            range: &key.range,
            default: key.default.as_deref(),
            what: &key.what,
        })
    }
}

/// A key of a file. `name`, `kind`, `range`, `default` and `what` are those of its [`Description`].
pub(crate) struct FileKey {
    pub(crate) row: Row,
    pub(crate) name: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) range: String,
    pub(crate) default: Option<String>,
    pub(crate) what: String,
    /// The words of a choice or a flag, with their numbers on the wire.
    pub(crate) choices: Vec<(&'static str, i32)>,
}

impl FileKey {
    pub(crate) fn new(row: &Row) -> FileKey {
        let choices = wire_choices(row);
        let (kind, range) = kind_and_range(&row.range, &choices);
        // Each table of a list has its own header, so the list is named in the singular.
        let (name, range) = match row.name {
            "limits" => (
                "limit",
                format!(
                    "up to {LIMITS_MAX}, {SCOPED_LIMITS_MAX} scoped ones and {SCOPED_LIMITS_MAX} that follow the provider, over at most \
                     {DIMENSIONS_MAX} dimensions"
                ),
            ),
            "priorities" => ("priority", range + ", highest first"),
            "upstreams" => ("upstream", range),
            "provider_limits" => ("limit", range),
            name => (name, range),
        };
        FileKey {
            row: row.clone(),
            name,
            kind,
            range,
            default: default(row),
            what: row.doc.to_owned(),
            choices,
        }
    }

    /// True if the wire takes 0 in a plain field for a default that is not 0.
    pub(crate) fn zero_is_unset(&self) -> bool {
        matches!((self.row.default)(), KeyDefault::Number(1..))
    }

    /// True if a table that is written as a list of values has one for this key. That list cannot grow, because files
    /// that have it must stay valid.
    pub(crate) fn is_positional(&self) -> bool {
        !self.row.since.adds_keys_by_name_only()
    }
}

fn kind_and_range(range: &KeyRange, choices: &[(&str, i32)]) -> (&'static str, String) {
    let name = format!("1 to {NAME_BYTES_MAX} bytes");
    let words = Vec::from_iter(choices.iter().map(|(word, _)| *word)).join(", ");
    match range {
        KeyRange::Name => ("text", name),
        KeyRange::UniqueName { .. } => ("text", format!("{name}, unique in the target")),
        KeyRange::Number(it) => ("number", format!("{} to {}", it.start(), it.end())),
        KeyRange::Units(it) => ("number of units", format!("{} to {}", it.start(), it.end())),
        KeyRange::Time(it) => match (*it.start(), span(*it.end())) {
            (0, max) => (TIME, format!("up to {max}")),
            (min, max) => (TIME, format!("{} to {max}", span(min))),
        },
        KeyRange::TimeUpTo(other) => (TIME, format!("up to {other}")),
        KeyRange::Flag => ("flag", words),
        KeyRange::Choice(_) => ("choice", words),
        KeyRange::Weights { each, max } => {
            let (least, most) = (each.start(), each.end());
            let range = format!("{least} to {most} each, at most {max} tenants");
            ("table of tenant = weight", range)
        }
        KeyRange::Map(words) => ("table", (*words).to_owned()),
        KeyRange::Tables { min, max } => ("tables", format!("{min} to {max}")),
    }
}

fn default(row: &Row) -> Option<String> {
    match ((row.default)(), &row.range) {
        (KeyDefault::Required, KeyRange::UniqueName { in_files }) => in_files.map(str::to_owned),
        (KeyDefault::Required, _) => None,
        (KeyDefault::Words(words), _) => Some(words.to_owned()),
        (KeyDefault::Number(number), KeyRange::Choice(words)) => {
            let found = words.iter().find(|(_, its)| u64::from(*its) == number);
            found.map(|(word, _)| (*word).to_owned())
        }
        (KeyDefault::Number(number), KeyRange::Flag) => Some((number != 0).to_string()),
        (KeyDefault::Number(us), range) if range.is_time() => Some(span(us)),
        (KeyDefault::Number(number), _) => Some(number.to_string()),
    }
}

/// A duration in the reference, which writes no time at all in seconds.
pub(crate) fn span(us: Micros) -> String {
    if us == 0 { "0s".into() } else { write_span(us) }
}
