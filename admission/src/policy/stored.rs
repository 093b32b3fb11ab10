//! Stores a policy key by key, for both of its encodings.
//!
//! This file decides which values are stored, and in what order. How a number or a name becomes bytes is left to a
//! [`KeySink`] and a [`KeySource`]: the state's are at the end of this file, and those of batches in `weir-proto`.
//!
//! The two encodings place later keys differently. A state has all keys of its format in one run. A batch has the keys
//! of version 1, and at the end of the operation those that each later version added.

use super::table::{PolicyKey, Table};
use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer};
use crate::{
    DimensionName, LabelName, LabelValue, Limit, LimitName, NameError, Policy, Priority,
    PriorityName, RegionName, Rules, ScopedLimit, TenantName, TierName, ZoneName,
};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// Takes the values of a policy, in their stored order.
pub trait KeySink {
    /// A number.
    fn u32(&mut self, value: u32);
    /// A number of units or microseconds.
    fn u64(&mut self, value: u64);
    /// A flag, or whether an optional value follows.
    fn bool(&mut self, value: bool);
    /// The number of a choice.
    fn choice(&mut self, number: u8);
    /// The number of entries that follow.
    fn entries(&mut self, count: usize);
    /// A name.
    fn name(&mut self, text: &str);
}

/// Gives back what a [`KeySink`] took. Each method is told the key that is read, to name it in errors.
pub trait KeySource {
    /// Why a value could not be read.
    type Error;

    /// A number.
    fn u32(&mut self, key: &PolicyKey) -> Result<u32, Self::Error>;
    /// A number of units or microseconds.
    fn u64(&mut self, key: &PolicyKey) -> Result<u64, Self::Error>;
    /// A flag, or whether an optional value follows.
    fn bool(&mut self, key: &PolicyKey) -> Result<bool, Self::Error>;
    /// A choice, which `find` looks up by its number.
    fn choice<T>(&mut self, key: &PolicyKey, find: fn(u8) -> Option<T>) -> Result<T, Self::Error>;
    /// The number of entries that follow.
    fn entries(&mut self, key: &PolicyKey) -> Result<usize, Self::Error>;
    /// A name, which `new` checks.
    fn name<N>(
        &mut self,
        key: &PolicyKey,
        new: fn(&str) -> Result<N, NameError>,
    ) -> Result<N, Self::Error>;
    /// The error for names that are not in ascending order.
    fn out_of_order(&self, key: &PolicyKey) -> Self::Error;
    /// Adds to an error that it arose in the entry `index` of a list.
    fn within(error: Self::Error, _list: &PolicyKey, _index: usize) -> Self::Error {
        error
    }
}

impl Policy {
    /// The oldest rules that know every key and choice that the policy sets. Their formats, and all later ones, store
    /// the policy without loss.
    pub fn rules_needed(&self) -> Rules {
        let for_size = if self.has_many_prices() {
            Rules::V5
        } else {
            Rules::V1
        };
        self.oldest_format().max(for_size)
    }

    /// The names of the keys that a version of the rules added: those of limits, of priorities, then its own.
    pub fn keys_added_by(version: Rules) -> impl Iterator<Item = &'static str> {
        let keys = [Limit::KEYS, Priority::KEYS, Policy::KEYS];
        let keys = keys.into_iter().flatten();
        keys.filter(move |key| key.since == version)
            .map(|key| key.name)
    }

    /// Writes the keys that `format` has. The caller sees to it that those [needed](Policy::rules_needed) beyond them
    /// follow, by [`Policy::write_added_keys`].
    pub fn write_keys(&self, out: &mut impl KeySink, format: Rules) {
        self.write(out, format);
    }

    /// Writes the keys that `version` added, which is after version 1.
    pub fn write_added_keys(&self, out: &mut impl KeySink, version: Rules) {
        self.write_added(out, version);
    }

    /// Reads what [`Policy::write_keys`] wrote; later keys get their defaults. The policy is not checked.
    ///
    /// # Errors
    /// Those of the source.
    pub fn read_keys<S: KeySource>(from: &mut S, format: Rules) -> Result<Policy, S::Error> {
        Policy::read(from, format)
    }

    /// Reads what [`Policy::write_added_keys`] wrote. The policy is not checked.
    ///
    /// # Errors
    /// Those of the source.
    pub fn read_added_keys<S: KeySource>(
        &mut self,
        from: &mut S,
        version: Rules,
    ) -> Result<(), S::Error> {
        self.read_added(from, version)
    }
}

/// How an optional key is stored, given the version `since` which it exists. The version needed and the bytes are side
/// by side, since they must agree.
impl PolicyKey {
    pub(super) fn oldest_format<T: Stored + PartialEq>(&self, value: &T, default: &T) -> Rules {
        if value == default {
            Rules::V1
        } else {
            self.since.max(value.oldest_format())
        }
    }

    pub(super) fn write(&self, value: &impl Stored, out: &mut impl KeySink, format: Rules) {
        if format.includes(self.since) {
            value.write(out, format);
        }
    }

    pub(super) fn read<T: Stored, S: KeySource>(
        &self,
        default: T,
        from: &mut S,
        format: Rules,
    ) -> Result<T, S::Error> {
        if format.includes(self.since) {
            T::read(from, self, format)
        } else {
            Ok(default)
        }
    }

    pub(super) fn write_added(&self, value: &impl Stored, out: &mut impl KeySink, version: Rules) {
        match self.since.cmp(&version) {
            Ordering::Less => value.write_added(out, version),
            Ordering::Equal => value.write(out, version),
            Ordering::Greater => {}
        }
    }

    pub(super) fn read_added<T: Stored, S: KeySource>(
        &self,
        value: &mut T,
        from: &mut S,
        version: Rules,
    ) -> Result<(), S::Error> {
        match self.since.cmp(&version) {
            Ordering::Less => value.read_added(from, self, version)?,
            Ordering::Equal => *value = T::read(from, self, version)?,
            Ordering::Greater => {}
        }
        Ok(())
    }
}

/// A type of key, as far as storing goes. The methods are those of [`Table`], for one value; only a value that has
/// tables in it needs the last two.
pub(super) trait Stored: Sized {
    fn oldest_format(&self) -> Rules {
        Rules::V1
    }
    fn write(&self, out: &mut impl KeySink, format: Rules);
    fn read<S: KeySource>(from: &mut S, key: &PolicyKey, format: Rules) -> Result<Self, S::Error>;
    fn write_added(&self, _: &mut impl KeySink, _: Rules) {}
    fn read_added<S: KeySource>(
        &mut self,
        _: &mut S,
        _: &PolicyKey,
        _: Rules,
    ) -> Result<(), S::Error> {
        Ok(())
    }
}

macro_rules! numbers {
    ($($type:ident),+) => {$(
        impl Stored for $type {
            fn write(&self, out: &mut impl KeySink, _: Rules) {
                out.$type(*self);
            }
            fn read<S: KeySource>(from: &mut S, key: &PolicyKey, _: Rules) -> Result<Self, S::Error> {
                from.$type(key)
            }
        }
    )+};
}

numbers!(bool, u32, u64);

macro_rules! names {
    ($($type:ty),+) => {$(
        impl Stored for $type {
            fn write(&self, out: &mut impl KeySink, _: Rules) {
                out.name(self.as_str());
            }
            fn read<S: KeySource>(from: &mut S, key: &PolicyKey, _: Rules) -> Result<Self, S::Error> {
                from.name(key, Self::new)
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
    crate::ProviderName,
    RegionName,
    TenantName,
    TierName,
    ZoneName
);

impl<T: Stored> Stored for Option<T> {
    fn oldest_format(&self) -> Rules {
        self.as_ref().map_or(Rules::V1, T::oldest_format)
    }

    fn write(&self, out: &mut impl KeySink, format: Rules) {
        out.bool(self.is_some());
        if let Some(value) = self {
            value.write(out, format);
        }
    }

    fn read<S: KeySource>(from: &mut S, key: &PolicyKey, format: Rules) -> Result<Self, S::Error> {
        let is_some = from.bool(key)?;
        is_some.then(|| T::read(from, key, format)).transpose()
    }

    fn write_added(&self, out: &mut impl KeySink, version: Rules) {
        if let Some(value) = self {
            value.write_added(out, version);
        }
    }

    fn read_added<S: KeySource>(
        &mut self,
        from: &mut S,
        key: &PolicyKey,
        version: Rules,
    ) -> Result<(), S::Error> {
        let value = self.as_mut();
        value.map_or(Ok(()), |value| value.read_added(from, key, version))
    }
}

impl<T: Table> Stored for Vec<T> {
    fn oldest_format(&self) -> Rules {
        let formats = self.iter().map(T::oldest_format);
        formats.max().unwrap_or(Rules::V1)
    }

    fn write(&self, out: &mut impl KeySink, format: Rules) {
        out.entries(self.len());
        self.iter().for_each(|table| table.write(out, format));
    }

    fn read<S: KeySource>(from: &mut S, key: &PolicyKey, format: Rules) -> Result<Self, S::Error> {
        (0..from.entries(key)?)
            .map(|i| T::read(from, format).map_err(|error| S::within(error, key, i)))
            .collect()
    }

    fn write_added(&self, out: &mut impl KeySink, version: Rules) {
        self.iter()
            .for_each(|table| table.write_added(out, version));
    }

    fn read_added<S: KeySource>(
        &mut self,
        from: &mut S,
        key: &PolicyKey,
        version: Rules,
    ) -> Result<(), S::Error> {
        for (i, table) in self.iter_mut().enumerate() {
            let read = table.read_added(from, version);
            read.map_err(|error| S::within(error, key, i))?;
        }
        Ok(())
    }
}

impl<K: Stored + Ord, V: Stored> Stored for BTreeMap<K, V> {
    fn write(&self, out: &mut impl KeySink, format: Rules) {
        out.entries(self.len());
        for (name, value) in self {
            name.write(out, format);
            value.write(out, format);
        }
    }

    fn read<S: KeySource>(from: &mut S, key: &PolicyKey, format: Rules) -> Result<Self, S::Error> {
        let mut map = BTreeMap::new();
        for _ in 0..from.entries(key)? {
            let name = K::read(from, key, format)?;
            // Any other order would be a second encoding of the same map.
            if map.last_key_value().is_some_and(|(last, _)| *last >= name) {
                return Err(from.out_of_order(key));
            }
            map.insert(name, V::read(from, key, format)?);
        }
        Ok(map)
    }
}

impl<K: Stored + Ord> Stored for BTreeSet<K> {
    fn write(&self, out: &mut impl KeySink, format: Rules) {
        out.entries(self.len());
        self.iter().for_each(|name| name.write(out, format));
    }

    fn read<S: KeySource>(from: &mut S, key: &PolicyKey, format: Rules) -> Result<Self, S::Error> {
        let mut set = BTreeSet::new();
        for _ in 0..from.entries(key)? {
            let name = K::read(from, key, format)?;
            if set.last().is_some_and(|last| *last >= name) {
                return Err(from.out_of_order(key));
            }
            set.insert(name);
        }
        Ok(set)
    }
}

/// A state has only policies that its rules know, since it refuses all others. So its format loses nothing of them.
macro_rules! in_state {
    ($($table:ty),+) => {$(
        impl Canonical for $table {
            fn put(&self, out: &mut Writer) {
                let format = out.format();
                self.write(out, format);
            }

            fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
                let format = from.format();
                let table = Self::read(from, format)?;
                // An old key can have a new choice.
                if table.oldest_format() > format {
                    return Err(from.expected("choices that the state's rules know"));
                }
                Ok(table)
            }
        }
    )+};
}

in_state!(Policy, Limit, ScopedLimit, crate::ProviderLimit);

impl KeySink for Writer {
    fn u32(&mut self, value: u32) {
        value.put(self);
    }
    fn u64(&mut self, value: u64) {
        value.put(self);
    }
    fn bool(&mut self, value: bool) {
        value.put(self);
    }
    fn choice(&mut self, number: u8) {
        number.put(self);
    }
    fn entries(&mut self, count: usize) {
        count.put(self);
    }
    fn name(&mut self, text: &str) {
        text.len().put(self);
        self.extend_from_slice(text.as_bytes());
    }
}

impl KeySource for Reader<'_> {
    type Error = DecodeError;

    fn u32(&mut self, _: &PolicyKey) -> Result<u32, DecodeError> {
        Canonical::take(self)
    }
    fn u64(&mut self, _: &PolicyKey) -> Result<u64, DecodeError> {
        Canonical::take(self)
    }
    fn bool(&mut self, _: &PolicyKey) -> Result<bool, DecodeError> {
        Canonical::take(self)
    }
    fn choice<T>(&mut self, key: &PolicyKey, find: fn(u8) -> Option<T>) -> Result<T, DecodeError> {
        let error = self.expected(key.name);
        find(Canonical::take(self)?).ok_or(error)
    }
    fn entries(&mut self, _: &PolicyKey) -> Result<usize, DecodeError> {
        self.count()
    }
    fn name<N>(
        &mut self,
        _: &PolicyKey,
        new: fn(&str) -> Result<N, NameError>,
    ) -> Result<N, DecodeError> {
        let error = self.expected("a name");
        let count = self.count()?;
        let text = std::str::from_utf8(self.bytes(count, "a name")?);
        text.ok().and_then(|text| new(text).ok()).ok_or(error)
    }
    fn out_of_order(&self, _: &PolicyKey) -> DecodeError {
        self.expected("ascending order")
    }
}
