//! What there is to know about a key.

use std::collections::BTreeMap;
use weir_admission::Micros;
use weir_proto::v1 as wire;

/// The [`Description::kind`] of durations.
pub(crate) const TIME: &str = "time";

/// A key as the reference describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Description {
    /// The table it belongs to, as written in a file: `[[target]]`.
    pub table: &'static str,
    /// Its name.
    pub name: &'static str,
    /// The type of its value.
    pub kind: &'static str,
    /// The allowed values.
    pub range: &'static str,
    /// The default; `None` if the key is required.
    pub default: Option<&'static str>,
    /// What it does.
    pub what: &'static str,
}

/// What a table of a policy file is read into.
pub(crate) trait Table: Default + 'static {
    /// As written in a file.
    const HEADER: &'static str;
    const KEYS: &'static [Key<Self>];

    /// Fills in an optional key that a file leaves out. Most stay unset, which the cluster reads as their default.
    fn omit(&mut self, _key: &str) {}

    fn described() -> impl Iterator<Item = Description> {
        Self::KEYS.iter().map(|key| Description {
            table: Self::HEADER,
            name: key.name,
            kind: key.kind(),
            range: key.range,
            default: key.default,
            what: key.what,
        })
    }
}

/// A key of the table `T`; see [`Description`].
pub(crate) struct Key<T> {
    pub(crate) name: &'static str,
    pub(crate) field: Field<T>,
    pub(crate) range: &'static str,
    pub(crate) default: Option<&'static str>,
    pub(crate) what: &'static str,
}

/// The type of a key, and where in `T` its value is kept.
pub(crate) enum Field<T> {
    Text(fn(&mut T) -> &mut String),
    OptionalText(fn(&mut T) -> &mut Option<String>),
    Units(fn(&mut T) -> &mut u64),
    Number(fn(&mut T) -> &mut u32),
    OptionalNumber(fn(&mut T) -> &mut Option<u32>),
    Time(fn(&mut T) -> &mut Micros),
    OptionalTime(fn(&mut T) -> &mut Option<Micros>),
    /// An enum of the wire. The key's range lists its values in their order, from 1.
    Choice(fn(&mut T) -> &mut i32),
    /// A choice of `true, false`, without quotes.
    Flag(fn(&mut T) -> &mut i32),
    Weights(fn(&mut T) -> &mut BTreeMap<String, u32>),
    Limits(fn(&mut T) -> &mut Vec<wire::Limit>),
    Priorities(fn(&mut T) -> &mut Vec<wire::Priority>),
}

impl<T> Key<T> {
    pub(crate) fn kind(&self) -> &'static str {
        match self.field {
            Field::Text(_) | Field::OptionalText(_) => "text",
            Field::Units(_) => "number of units",
            Field::Number(_) | Field::OptionalNumber(_) => "number",
            Field::Time(_) | Field::OptionalTime(_) => TIME,
            Field::Choice(_) => "choice",
            Field::Flag(_) => "flag",
            Field::Weights(_) => "table of tenant = weight",
            Field::Limits(_) | Field::Priorities(_) => "tables",
        }
    }

    /// The words of a choice with their numbers on the wire.
    pub(crate) fn choices(&self) -> impl Iterator<Item = (&'static str, i32)> {
        self.range.split(", ").zip(1..)
    }
}
