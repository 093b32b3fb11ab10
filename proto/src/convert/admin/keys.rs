//! How each type of policy key travels on the wire. `policy.rs` says which key is which field.
//!
//! Reading starts from a value that has all its defaults, and overwrites the keys that the message sets. A plain number
//! or an enum is unset if it is 0, so the wire numbers its choices from 1: each is its stored number plus one.

use crate::convert::fields::{Fields, entry};
use crate::name::Name;
use crate::v1;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::IntoTree as _;
use weir_admission::{
    DimensionName, KeyDefault, KeyRange, LabelName, LabelValue, LimitName, PolicyKey, PriorityName,
    ProviderName, RegionName, TenantName, ZoneName,
};

/// The field of a key in a message, for code that treats all keys alike, as that of policy files does.
#[derive(Debug)]
pub enum Field<'a> {
    /// A name.
    Text(&'a mut String),
    /// A name that may be unset.
    OptionalText(&'a mut Option<String>),
    /// A number; 0 stands for the default, if there is one.
    U32(&'a mut u32),
    /// A number that may be unset.
    OptionalU32(&'a mut Option<u32>),
    /// A list of different numbers.
    Numbers(&'a mut Vec<u32>),
    /// Units or microseconds; 0 stands for the default, if there is one.
    U64(&'a mut u64),
    /// Units or microseconds that may be unset.
    OptionalU64(&'a mut Option<u64>),
    /// A choice or a flag, numbered as [`wire_choices`] says; 0 is unset.
    Enum(&'a mut i32),
    /// A flag whose default is false.
    Bool(&'a mut bool),
    /// A flag that may be unset.
    OptionalBool(&'a mut Option<bool>),
    /// Lists of names by name: the tenants of tiers, or the values of a label.
    NameLists(&'a mut BTreeMap<String, v1::Names>),
    /// Caps by tenant, value or tier.
    Caps(&'a mut BTreeMap<String, u64>),
    /// Prices by label.
    Prices(&'a mut BTreeMap<String, v1::LabelPrices>),
    /// What entries of the prices say beyond a price for each dimension.
    PriceDetails(&'a mut BTreeMap<String, v1::PriceDetails>),
    /// The name of an entry of the prices, by alias.
    Aliases(&'a mut BTreeMap<String, String>),
    /// The scoped limits.
    ScopedLimits(&'a mut Vec<v1::ScopedLimit>),
    /// The limits that follow the provider.
    ProviderLimits(&'a mut Vec<v1::ProviderLimit>),
    /// The upstreams.
    Upstreams(&'a mut Vec<v1::Upstream>),
    /// A list of different names.
    Names(&'a mut Vec<String>),
    /// Weights by tenant.
    Weights(&'a mut BTreeMap<String, u32>),
    /// The limits.
    Limits(&'a mut Vec<v1::Limit>),
    /// The priorities.
    Priorities(&'a mut Vec<v1::Priority>),
}

macro_rules! field_from {
    ($($variant:ident: $type:ty),+) => {$(
        impl<'a> From<&'a mut $type> for Field<'a> {
            fn from(field: &'a mut $type) -> Self {
                Field::$variant(field)
            }
        }
    )+};
}

field_from!(
    Text: String,
    OptionalText: Option<String>,
    U32: u32,
    OptionalU32: Option<u32>,
    Numbers: Vec<u32>,
    U64: u64,
    OptionalU64: Option<u64>,
    Enum: i32,
    Bool: bool,
    OptionalBool: Option<bool>,
    NameLists: BTreeMap<String, v1::Names>,
    Caps: BTreeMap<String, u64>,
    Prices: BTreeMap<String, v1::LabelPrices>,
    PriceDetails: BTreeMap<String, v1::PriceDetails>,
    Aliases: BTreeMap<String, String>,
    ScopedLimits: Vec<v1::ScopedLimit>,
    ProviderLimits: Vec<v1::ProviderLimit>,
    Upstreams: Vec<v1::Upstream>,
    Names: Vec<String>,
    Weights: BTreeMap<String, u32>,
    Limits: Vec<v1::Limit>,
    Priorities: Vec<v1::Priority>
);

/// The message of a policy, a limit or a priority.
pub trait WireTable {
    /// The field of the key with this [name](PolicyKey::name); `None` if the message has no such key.
    fn field(&mut self, name: &str) -> Option<Field<'_>>;
}

/// The words of a choice or a flag in policy files, each with its number on the wire. Empty for other keys.
pub fn wire_choices(key: &PolicyKey) -> Vec<(&'static str, i32)> {
    if let KeyRange::Choice(words) = key.range {
        let on_wire = |&(word, number)| (word, wire_number(number));
        words.iter().map(on_wire).collect()
    } else if key.range == KeyRange::Flag {
        vec![("true", YES), ("false", NO)]
    } else {
        Vec::new()
    }
}

/// The number of a choice on the wire.
pub(super) fn wire_number(stored: u8) -> i32 {
    i32::from(stored) + 1
}

/// The values of a flag that is an enum, so that it can be unset.
const YES: i32 = 1;
const NO: i32 = 2;

/// A policy, a limit or a priority of the rules, and its message `M`.
pub(super) trait Message<M> {
    /// Overwrites the keys that `wire` sets. `path` is put before the fields of violations.
    fn read_keys_of(&mut self, wire: &M, path: &str, fields: &mut Fields<'_>);
    fn to_message(&self) -> M;
}

/// Implements [`Message`] and [`WireTable`] from pairs of key and field. Both sides are listed in full, so neither a key
/// without a field compiles, nor a field without a key. The few that are not paired follow in two lists, and are left to
/// the conversion of the whole policy.
macro_rules! message {
    ($table:ident { $($key:ident => $field:ident,)+ } $(keys [$($lone_key:ident),+])? $(fields [$($lone_field:ident),+])?) => {
        impl Message<v1::$table> for $table {
            fn read_keys_of(&mut self, wire: &v1::$table, path: &str, fields: &mut Fields<'_>) {
                let $table { $($key,)+ $($($lone_key: _,)+)? } = self;
                $(Wire::read($key, &wire.$field, &mut KeyPlace { key: &$table::$key, path, fields });)+
            }

            fn to_message(&self) -> v1::$table {
                v1::$table { $($field: Wire::write(&self.$key, &$table::$key),)+ $($($lone_field: Default::default(),)+)? }
            }
        }

        impl WireTable for v1::$table {
            fn field(&mut self, name: &str) -> Option<Field<'_>> {
                match name {
                    $(stringify!($key) => Some(Field::from(&mut self.$field)),)+
                    _ => None,
                }
            }
        }
    };
}
pub(super) use message;

/// The key that is being read, and where its violations go.
pub(super) struct KeyPlace<'a, 'names> {
    pub(super) key: &'a PolicyKey,
    /// The path of the key's table, such as `limits[1].`.
    pub(super) path: &'a str,
    pub(super) fields: &'a mut Fields<'names>,
}

impl KeyPlace<'_, '_> {
    pub(super) fn field(&self) -> String {
        format!("{}{}", self.path, self.key.field)
    }

    fn refuse(&mut self, rule: &str) {
        let field = self.field();
        self.fields.refuse(&field, rule);
    }

    fn name<N: Name>(&mut self, text: &str) -> Option<N> {
        let field = self.field();
        self.fields.name(&field, text)
    }

    /// Reports a number that is none of an enum's values, whose `names` are those of the schema.
    pub(super) fn refuse_choice(&mut self, mut names: Vec<&str>, may_be_unset: bool) {
        names.extend(may_be_unset.then_some("unset"));
        let last = names.pop().unwrap_or_default();
        self.refuse(&format!("must be {} or {last}", names.join(", ")));
    }

    /// Reads a list of tables, as far as it may be long. `blank` makes a table with its defaults, given its path.
    pub(super) fn tables<M, T: Message<M>>(
        &mut self,
        list: &[M],
        blank: impl Fn(&str, &M) -> Option<T>,
    ) -> Vec<T> {
        let (name, max) = (self.key.name, self.key.range.entries_max());
        if list.len() > max {
            let min = usize::from(!matches!(self.key.range, KeyRange::Tables { min: 0, .. }));
            let count = list.len();
            self.refuse(&format!("must have {min} to {max} {name}, has {count}"));
        }
        let mut tables = Vec::with_capacity(list.len().min(max));
        for (i, wire) in list.iter().take(max).enumerate() {
            let path = format!("{}[{i}].", self.field());
            if let Some(mut table) = blank(&path, wire) {
                table.read_keys_of(wire, &path, self.fields);
                tables.push(table);
            }
        }
        tables
    }
}

/// A type of key, and the type `W` of its field on the wire.
pub(super) trait Wire<W> {
    /// Takes the field's value, unless it is unset or cannot be one of this type. The latter is reported. Ranges are
    /// checked later, with the policy as a whole.
    fn read(&mut self, wire: &W, at: &mut KeyPlace<'_, '_>);
    fn write(&self, key: &PolicyKey) -> W;
}

macro_rules! numbers {
    ($($type:ty),+) => {$(
        impl Wire<$type> for $type {
            fn read(&mut self, wire: &$type, _: &mut KeyPlace<'_, '_>) {
                if *wire != 0 {
                    *self = *wire;
                }
            }

            fn write(&self, _: &PolicyKey) -> $type {
                *self
            }
        }

        impl Wire<Option<$type>> for $type {
            fn read(&mut self, wire: &Option<$type>, _: &mut KeyPlace<'_, '_>) {
                *self = wire.unwrap_or(*self);
            }

            fn write(&self, key: &PolicyKey) -> Option<$type> {
                Some(*self).filter(|number| !stays_unset(key, u64::from(*number)))
            }
        }

        impl Wire<Option<$type>> for Option<$type> {
            fn read(&mut self, wire: &Option<$type>, _: &mut KeyPlace<'_, '_>) {
                *self = *wire;
            }

            fn write(&self, _: &PolicyKey) -> Option<$type> {
                *self
            }
        }
    )+};
}

numbers!(u32, u64);

/// True for the default of a later key. Older nodes leave it unset, and the same policy should look the same from all.
fn stays_unset(key: &PolicyKey, number: u64) -> bool {
    !key.since.is_first() && (key.default)() == KeyDefault::Number(number)
}

macro_rules! names {
    ($($type:ty),+) => {$(
        impl Wire<String> for $type {
            fn read(&mut self, wire: &String, at: &mut KeyPlace<'_, '_>) {
                if let Some(name) = at.name(wire) {
                    *self = name;
                }
            }

            fn write(&self, _: &PolicyKey) -> String {
                self.to_string()
            }
        }

        impl Wire<Option<String>> for Option<$type> {
            fn read(&mut self, wire: &Option<String>, at: &mut KeyPlace<'_, '_>) {
                *self = wire.as_ref().and_then(|text| at.name(text));
            }

            fn write(&self, _: &PolicyKey) -> Option<String> {
                self.as_ref().map(ToString::to_string)
            }
        }
    )+};
}

names!(
    DimensionName,
    LabelName,
    LabelValue,
    LimitName,
    PriorityName,
    ProviderName,
    RegionName,
    ZoneName
);

impl Wire<Vec<u32>> for BTreeSet<u32> {
    fn read(&mut self, wire: &Vec<u32>, at: &mut KeyPlace<'_, '_>) {
        *self = wire.iter().copied().collect();
        if self.len() < wire.len() {
            at.refuse("must have each number once");
        }
    }

    fn write(&self, _: &PolicyKey) -> Vec<u32> {
        self.iter().copied().collect()
    }
}

impl Wire<Vec<String>> for BTreeSet<LabelValue> {
    fn read(&mut self, wire: &Vec<String>, at: &mut KeyPlace<'_, '_>) {
        for (i, text) in wire.iter().enumerate() {
            let rule = match LabelValue::new(text).map(|name| self.insert(name)) {
                Ok(true) => continue,
                Ok(false) => format!("must be listed once, {text:?} appears twice"),
                Err(rule) => rule.to_string(),
            };
            let field = format!("{}[{i}]", at.field());
            at.fields.refuse(&field, &rule);
        }
    }

    fn write(&self, _: &PolicyKey) -> Vec<String> {
        self.iter().map(ToString::to_string).collect()
    }
}

impl Wire<bool> for bool {
    fn read(&mut self, wire: &bool, _: &mut KeyPlace<'_, '_>) {
        *self = *wire;
    }

    fn write(&self, _: &PolicyKey) -> bool {
        *self
    }
}

impl Wire<Option<bool>> for bool {
    fn read(&mut self, wire: &Option<bool>, _: &mut KeyPlace<'_, '_>) {
        *self = wire.unwrap_or(*self);
    }

    fn write(&self, _: &PolicyKey) -> Option<bool> {
        Some(*self)
    }
}

impl Wire<i32> for bool {
    fn read(&mut self, wire: &i32, at: &mut KeyPlace<'_, '_>) {
        match *wire {
            0 => {}
            YES => *self = true,
            NO => *self = false,
            _ => {
                let name = at.key.name.to_uppercase();
                at.refuse_choice(vec![&format!("{name}_YES"), &format!("{name}_NO")], true);
            }
        }
    }

    fn write(&self, _: &PolicyKey) -> i32 {
        if *self { YES } else { NO }
    }
}

/// False for the two choices that a message has to set: the kind of a limit of the first version, and who enforces it.
pub(super) fn may_be_unset(key: &PolicyKey) -> bool {
    !key.since.is_first() || !["kind", "enforced_by"].contains(&key.name)
}

/// Implements [`Wire`] from pairs of enum of the rules and enum of the wire.
macro_rules! choices {
    ($($choice:ident: $wire:ident;)+) => {$(
        impl Wire<i32> for $choice {
            fn read(&mut self, wire: &i32, at: &mut KeyPlace<'_, '_>) {
                let may_be_unset = super::keys::may_be_unset(at.key);
                let stored = u8::try_from(wire.saturating_sub(1)).ok();
                match stored.and_then($choice::from_number) {
                    Some(choice) => *self = choice,
                    None if *wire == 0 && may_be_unset => {}
                    None => {
                        let numbers = wire_choices(at.key).into_iter().map(|(_, number)| number);
                        let values = numbers.filter_map(|number| v1::$wire::try_from(number).ok());
                        at.refuse_choice(values.map(|value| value.as_str_name()).collect(), may_be_unset);
                    }
                }
            }

            fn write(&self, _: &PolicyKey) -> i32 {
                super::keys::wire_number(self.number())
            }
        }
    )+};
}
pub(super) use choices;

impl Wire<BTreeMap<String, u32>> for BTreeMap<TenantName, u32> {
    fn read(&mut self, wire: &BTreeMap<String, u32>, at: &mut KeyPlace<'_, '_>) {
        let (count, max) = (wire.len(), at.key.range.entries_max());
        if count > max {
            return at.refuse(&format!("must name at most {max} tenants, names {count}"));
        }
        for (name, weight) in wire {
            match TenantName::new(name) {
                Ok(tenant) => {
                    self.insert(tenant, *weight);
                }
                Err(rule) => {
                    let field = entry(&at.field(), name);
                    at.fields.refuse(&field, &rule.to_string());
                }
            }
        }
    }

    fn write(&self, _: &PolicyKey) -> BTreeMap<String, u32> {
        let named = |(tenant, weight): (&TenantName, &u32)| (tenant.to_string(), *weight);
        self.iter().map(named).into_tree()
    }
}
