//! What a row of a table says about its key, and the macros that turn the tables into types.

use super::check::Report;
use super::stored::{KeySink, KeySource};
use crate::{Micros, Rules};
use std::ops::RangeInclusive;

/// A key of a [`Policy`](crate::Policy), a [`Limit`](crate::Limit), a [`ScopedLimit`](crate::ScopedLimit) or a [`Priority`](crate::Priority).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PolicyKey {
    /// The name of the key's field: `per`.
    pub name: &'static str,
    /// The key's name on the wire and in violations, where times have their unit: `per_us`.
    pub field: &'static str,
    /// The first version of the rules that has it.
    pub since: Rules,
    /// The values that the key may have.
    pub range: KeyRange,
    /// The key's default, as the manual states it.
    pub default: fn() -> KeyDefault,
    /// What the key does, as a paragraph of the manual.
    pub doc: &'static str,
}

/// The values that a key may have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyRange {
    /// Any valid name.
    Name,
    /// A name that no other table of its list has.
    UniqueName {
        /// The name that a policy file gets if it gives none; `None` if it has to give one.
        in_files: Option<&'static str>,
    },
    /// A plain number.
    Number(RangeInclusive<u32>),
    /// Units of a dimension.
    Units(RangeInclusive<u64>),
    /// A duration.
    Time(RangeInclusive<Micros>),
    /// A duration up to that of the key with this name. The row's `also` checks it.
    TimeUpTo(&'static str),
    /// True or false.
    Flag,
    /// One of these words, each with the number by which it is stored.
    Choice(&'static [(&'static str, u8)]),
    /// A weight for each of some tenants.
    Weights {
        /// The range of each weight.
        each: RangeInclusive<u32>,
        /// Most tenants.
        max: usize,
    },
    /// A map, in words for the manual. The row's `also` checks it.
    Map(&'static str),
    /// A list of limits or priorities.
    Tables {
        /// Fewest entries.
        min: usize,
        /// Most entries.
        max: usize,
    },
}

impl KeyRange {
    /// True for durations.
    pub const fn is_time(&self) -> bool {
        matches!(self, KeyRange::Time(_) | KeyRange::TimeUpTo(_))
    }

    /// Most entries of a list or a map; 0 for other keys.
    pub const fn entries_max(&self) -> usize {
        if let KeyRange::Weights { max, .. } | KeyRange::Tables { max, .. } = self {
            *max
        } else {
            0
        }
    }
}

/// The value of a key that is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyDefault {
    /// The key must be set.
    Required,
    /// A number in the unit of its range, the number of a choice, or 1 for true and 0 for false.
    Number(u64),
    /// Something that takes words to say.
    Words(&'static str),
}

impl KeyDefault {
    /// The default of an optional key. `words` is empty if its row has none.
    pub(super) fn of(number: Option<u64>, words: &'static str) -> KeyDefault {
        match (number, words) {
            (Some(number), "") => KeyDefault::Number(number),
            (None, "") => KeyDefault::Words("none"),
            (_, words) => KeyDefault::Words(words),
        }
    }
}

/// A struct that [`keys!`] has declared. Each method goes through its keys in their order.
pub(super) trait Table: Sized {
    /// Reports the rules that are broken.
    fn check<'a>(&'a self, report: &mut Report<'a>);
    /// The oldest format that loses nothing of this table.
    fn oldest_format(&self) -> Rules;
    /// Writes the keys that `format` has.
    fn write(&self, out: &mut impl KeySink, format: Rules);
    /// Reads the keys that `format` has; the others get their defaults.
    fn read<S: KeySource>(from: &mut S, format: Rules) -> Result<Self, S::Error>;
    /// Writes the keys that `version` added, also those in nested tables.
    fn write_added(&self, out: &mut impl KeySink, version: Rules);
    /// Reads the keys that `version` added.
    fn read_added<S: KeySource>(&mut self, from: &mut S, version: Rules) -> Result<(), S::Error>;
}

/// Declares a struct by the table of its keys, with `new`, `KEYS`, a constant for each key, and [`Table`].
macro_rules! keys {
    (
        $(#[$meta:meta])*
        pub struct $table:ident;

        required {$(
            $(#[doc = $required_doc:literal])+
            $required:ident: $required_type:ty {
                range: $required_range:expr,
                $(also: $required_also:path,)?
            }
        )*}

        optional {$(
            $(#[doc = $doc:literal])+
            $key:ident: $type:ty {
                since: $since:ident,
                range: $range:expr,
                default: $default:expr $(=> $words:literal)?,
                $(also: $also:path,)?
            }
        )*}
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $table {
            $(
                $(#[doc = $required_doc])+
                #[doc = concat!("\n Range: `", stringify!($required_range), "`.")]
                pub $required: $required_type,
            )*
            $(
                $(#[doc = $doc])+
                #[doc = concat!("\n Range: `", stringify!($range), "`. Default: `", stringify!($default), "`")]
                #[doc = concat!($(" (", $words, ")",)? " since version `", stringify!($since), "` of the rules.")]
                pub $key: $type,
            )*
        }

        const _: () = {
            use $crate::Rules;
            use $crate::policy::check::{Checked, Report};
            use $crate::policy::stored::{KeySink, KeySource, Stored};
            use $crate::policy::table::{PolicyKey, KeyDefault, Table, key};

            #[allow(non_upper_case_globals, reason = "a key is named as its field")]
            impl $table {
                $(key!($required, V1, $required_range, KeyDefault::Required, $($required_doc)+);)*
                $(key!($key, $since, $range, {
                    let default: $type = $default;
                    KeyDefault::of(Checked::number(&default), concat!($($words)?))
                }, $($doc)+);)*

                /// All keys, in the order in which they are stored.
                pub const KEYS: &'static [PolicyKey] = &[$(Self::$required,)* $(Self::$key,)*];

                /// Takes the required keys, unchecked. All others have their defaults.
                pub fn new($($required: $required_type),*) -> Self {
                    Self { $($required,)* $($key: $default,)* }
                }
            }

            impl Table for $table {
                fn check<'a>(&'a self, report: &mut Report<'a>) {
                    $(
                        self.$required.check(&Self::$required, report);
                        $(report.refuse_each(&Self::$required, $required_also(self));)?
                        self.$required.check_entries(&Self::$required, report);
                    )*
                    $(
                        self.$key.check(&Self::$key, report);
                        $(report.refuse_each(&Self::$key, $also(self));)?
                        self.$key.check_entries(&Self::$key, report);
                    )*
                }

                fn oldest_format(&self) -> Rules {
                    Rules::V1
                        $(.max(self.$required.oldest_format()))*
                        $(.max(Self::$key.oldest_format(&self.$key, &$default)))*
                }

                fn write(&self, out: &mut impl KeySink, format: Rules) {
                    $(self.$required.write(out, format);)*
                    $(Self::$key.write(&self.$key, out, format);)*
                }

                fn read<S: KeySource>(from: &mut S, format: Rules) -> Result<Self, S::Error> {
                    Ok(Self {
                        $($required: Stored::read(from, &Self::$required, format)?,)*
                        $($key: Self::$key.read($default, from, format)?,)*
                    })
                }

                fn write_added(&self, out: &mut impl KeySink, version: Rules) {
                    $(self.$required.write_added(out, version);)*
                    $(Self::$key.write_added(&self.$key, out, version);)*
                }

                fn read_added<S: KeySource>(&mut self, from: &mut S, version: Rules) -> Result<(), S::Error> {
                    $(self.$required.read_added(from, &Self::$required, version)?;)*
                    $(Self::$key.read_added(&mut self.$key, from, version)?;)*
                    Ok(())
                }
            }
        };
    };
}
pub(super) use keys;

/// The constant of one row, for [`keys!`].
macro_rules! key {
    ($name:ident, $since:ident, $range:expr, $default:expr, $($doc:literal)+) => {
        #[doc = concat!("The key `", stringify!($name), "`.")]
        pub const $name: PolicyKey = PolicyKey {
            name: stringify!($name),
            field: if $range.is_time() { concat!(stringify!($name), "_us") } else { stringify!($name) },
            since: Rules::$since,
            range: $range,
            default: || $default,
            doc: concat!($($doc),+).trim_ascii_start(),
        };
    };
}
pub(super) use key;

/// Declares enums whose variants are the choices of a key.
macro_rules! choices {
    ($(
        $(#[$meta:meta])*
        pub enum $choice:ident {$(
            $(#[$variant_meta:meta])*
            $variant:ident = $number:literal, $word:literal, since $since:ident;
        )+}
    )+) => {$(
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $choice {
            $($(#[$variant_meta])* $variant = $number,)+
        }

        const _: () = {
            use $crate::Rules;
            use $crate::policy::check::Checked;
            use $crate::policy::stored::{KeySink, KeySource, Stored};
            use $crate::policy::table::PolicyKey;

            impl $choice {
                /// The word of each choice in policy files, with its number.
                pub const WORDS: &'static [(&'static str, u8)] = &[$(($word, $number)),+];

                /// The number by which this choice is stored.
                pub const fn number(self) -> u8 {
                    self as u8
                }

                /// The choice with this number; `None` if this program knows none.
                pub const fn from_number(number: u8) -> Option<Self> {
                    match number {
                        $($number => Some(Self::$variant),)+
                        _ => None,
                    }
                }
            }

            impl Checked for $choice {
                fn number(&self) -> Option<u64> {
                    Some(*self as u64)
                }
            }

            impl Stored for $choice {
                fn oldest_format(&self) -> Rules {
                    match self {
                        $(Self::$variant => Rules::$since,)+
                    }
                }

                fn write(&self, out: &mut impl KeySink, _: Rules) {
                    out.choice(*self as u8);
                }

                fn read<S: KeySource>(from: &mut S, key: &PolicyKey, _: Rules) -> Result<Self, S::Error> {
                    from.choice(key, Self::from_number)
                }
            }
        };
    )+};
}
pub(super) use choices;
