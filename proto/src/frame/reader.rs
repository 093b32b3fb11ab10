//! Reads fields in the [encoding of Protocol Buffers](https://protobuf.dev/programming-guides/encoding/), as far as
//! usual senders write them. `None` never means that bytes are invalid, only that prost has to read them.

use super::writer::{DELIMITED, FIXED_64, MORE, VARINT};
use crate::convert::Map;
use std::borrow::Borrow;
use weir_admission::limits::{DIMENSIONS_MAX, LABELS_MAX};

/// Bytes of the longest varint.
const VARINT_BYTES_MAX: usize = 10;
/// Entries of a map that is read here.
const ENTRIES_MAX: usize = DIMENSIONS_MAX;
const _: () = assert!(LABELS_MAX <= ENTRIES_MAX);

/// The value of a field, by its wire type.
#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Number(u64),
    Fixed(u64),
    Bytes(&'a [u8]),
}

/// Visits the fields of a message in their order, each with its number, until a visit gives `None`.
#[inline]
pub(super) fn fields<'a>(
    mut message: &'a [u8],
    mut visit: impl FnMut(u8, Value<'a>) -> Option<()>,
) -> Option<()> {
    while let Some((&key, rest)) = message.split_first() {
        let value;
        // A key of several bytes keeps its highest bit, and so matches nothing.
        (value, message) = match key & (MORE | 7) {
            VARINT => varint(rest).map(|(number, rest)| (Value::Number(number), rest))?,
            FIXED_64 => {
                let (bytes, rest) = rest.split_first_chunk()?;
                (Value::Fixed(u64::from_le_bytes(*bytes)), rest)
            }
            DELIMITED => {
                let (length, rest) = varint(rest)?;
                let (bytes, rest) = rest.split_at_checked(length.try_into().ok()?)?;
                (Value::Bytes(bytes), rest)
            }
            _ => return None,
        };
        visit(key >> 3, value)?;
    }
    Some(())
}

/// The content of a message that consists of this one field.
pub(super) fn only(field: u8, message: &[u8]) -> Option<&[u8]> {
    let mut content = None;
    fields(message, |number, value| match value {
        Value::Bytes(bytes) if number == field => once(&mut content, bytes),
        Value::Bytes(_) | Value::Number(_) | Value::Fixed(_) => None,
    })?;
    content
}

/// Sets a field that holds a message. A second one would have to be merged with the first.
pub(super) fn once<T>(field: &mut Option<T>, message: T) -> Option<()> {
    field.replace(message).is_none().then_some(())
}

pub(super) fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

/// An entry of a `map<string, uint64>`.
pub(super) fn units(entry: &[u8]) -> Option<(&str, u64)> {
    let (mut dimension, mut units) = ("", 0);
    fields(entry, |field, value| {
        match (field, value) {
            (1, Value::Bytes(bytes)) => dimension = text(bytes)?,
            (2, Value::Number(number)) => units = number,
            _ => return None,
        }
        Some(())
    })?;
    Some((dimension, units))
}

/// An entry of a `map<string, string>`.
pub(super) fn label(entry: &[u8]) -> Option<(&str, &str)> {
    let (mut name, mut content) = ("", "");
    fields(entry, |field, value| {
        match (field, value) {
            (1, Value::Bytes(bytes)) => name = text(bytes)?,
            (2, Value::Bytes(bytes)) => content = text(bytes)?,
            _ => return None,
        }
        Some(())
    })?;
    Some((name, content))
}

#[inline]
fn varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    if let Some((&small, rest)) = bytes.split_first()
        && small < MORE
    {
        return Some((small.into(), rest));
    }
    let mut number = 0;
    for (at, &byte) in bytes.iter().take(VARINT_BYTES_MAX).enumerate() {
        number |= u64::from(byte & !MORE) << (7 * at);
        if byte < MORE {
            let fits = at + 1 < VARINT_BYTES_MAX || byte <= 1;
            return fits.then_some((number, bytes.get(at + 1..)?));
        }
    }
    None
}

/// A small map that borrows its keys from a message.
#[derive(Default)]
pub(super) struct Entries<'a, V> {
    /// The first `len`, in order of their keys.
    list: [(&'a str, V); ENTRIES_MAX],
    len: usize,
}

impl<'a, V> Entries<'a, V> {
    /// Senders write entries in any order. `None` for a second one with the same key, and for one too many.
    pub(super) fn insert(&mut self, entry: (&'a str, V)) -> Option<()> {
        let before = self.list.get(..self.len)?;
        let at = before.binary_search_by(|it| it.0.cmp(entry.0)).err()?;
        *self.list.get_mut(self.len)? = entry;
        if at < self.len {
            self.list.get_mut(at..=self.len)?.rotate_right(1);
        }
        self.len += 1;
        Some(())
    }

    pub(super) fn keys_are_ascii(&self) -> bool {
        self.list.iter().take(self.len).all(|it| it.0.is_ascii())
    }
}

impl<V: ?Sized, Held: Borrow<V>> Map<V> for Entries<'_, Held> {
    fn entries<'a>(&'a self) -> impl ExactSizeIterator<Item = (&'a str, &'a V)>
    where
        V: 'a,
    {
        let entries = self.list.iter().take(self.len);
        entries.map(|(key, value)| (*key, value.borrow()))
    }
}
