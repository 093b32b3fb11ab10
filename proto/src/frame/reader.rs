//! Reads fields in the [encoding of Protocol Buffers](https://protobuf.dev/programming-guides/encoding/), as far as
//! usual senders write them. `None` never means that bytes are invalid, only that prost has to read them.

use super::writer::{DELIMITED, FIXED_64, MORE, VARINT};

/// Bytes of the longest varint.
const VARINT_BYTES_MAX: usize = 10;

/// The value of a field, by its wire type.
#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Number(u64),
    Fixed(u64),
    Bytes(&'a [u8]),
}

/// Visits the fields of a message in their order, each with its number, until a visit gives `None`.
#[inline(always)]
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

/// Sets a field that holds a message or an unchecked text. A second one would have to be merged with the first, or would
/// hide that the first is no UTF-8.
pub(super) fn once<T>(field: &mut Option<T>, message: T) -> Option<()> {
    field.replace(message).is_none().then_some(())
}

pub(super) fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

/// An entry of a `map<string, uint64>`, whose key may be no UTF-8.
#[inline(always)]
pub(super) fn unchecked_units(entry: &[u8]) -> Option<(&[u8], u64)> {
    let (mut dimension, mut units) = (None, 0);
    fields(entry, |field, value| {
        match (field, value) {
            (1, Value::Bytes(bytes)) => once(&mut dimension, bytes)?,
            (2, Value::Number(number)) => units = number,
            _ => return None,
        }
        Some(())
    })?;
    Some((dimension.unwrap_or_default(), units))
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

#[inline(always)]
fn varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    match *bytes {
        [low, ref rest @ ..] if low < MORE => Some((low.into(), rest)),
        [low, high, ref rest @ ..] if high < MORE => {
            Some((u64::from(low & !MORE) | u64::from(high) << 7, rest))
        }
        _ => {
            let (number, length) = long_varint(bytes)?;
            Some((number, bytes.get(length..)?))
        }
    }
}

/// A number and its length in bytes.
fn long_varint(bytes: &[u8]) -> Option<(u64, usize)> {
    let mut number = 0;
    for (at, &byte) in bytes.iter().take(VARINT_BYTES_MAX).enumerate() {
        number |= u64::from(byte & !MORE) << (7 * at);
        if byte < MORE {
            let fits = at + 1 < VARINT_BYTES_MAX || byte <= 1;
            return fits.then_some((number, at + 1));
        }
    }
    None
}
