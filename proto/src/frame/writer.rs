//! Appends fields in the [encoding of Protocol Buffers](https://protobuf.dev/programming-guides/encoding/).

use prost::Message;

pub(super) const VARINT: u8 = 0;
pub(super) const FIXED_64: u8 = 1;
pub(super) const DELIMITED: u8 = 2;
/// Set in every byte of a varint but its last.
pub(super) const MORE: u8 = 0x80;

/// The fields written so far. Field numbers are below 16, so that a key is one byte.
#[derive(Debug, Default)]
pub(super) struct Writer(pub(super) Vec<u8>);

impl Writer {
    pub(super) fn with_capacity(bytes: usize) -> Writer {
        Writer(Vec::with_capacity(bytes))
    }

    /// An unsigned integer or a boolean, unless it is zero.
    #[inline]
    pub(super) fn number(&mut self, field: u8, value: impl Into<u64>) {
        let value = value.into();
        if value != 0 {
            self.varint(key(field, VARINT), value);
        }
    }

    pub(super) fn fixed(&mut self, field: u8, value: u64) {
        self.0.push(key(field, FIXED_64));
        self.raw(&value.to_le_bytes());
    }

    #[inline]
    pub(super) fn text(&mut self, field: u8, text: &str) {
        self.head(field, text.len());
        self.raw(text.as_bytes());
    }

    /// An entry of a `map<string, uint64>`.
    #[inline]
    pub(super) fn units(&mut self, field: u8, dimension: &str, units: u64) {
        self.nested(field, |entry| {
            entry.text(1, dimension);
            entry.number(2, units);
        });
    }

    pub(super) fn message(&mut self, field: u8, message: &impl Message) {
        self.0.push(key(field, DELIMITED));
        // Encoding fails only for lack of room, and a vector grows.
        let _ = message.encode_length_delimited(&mut self.0);
    }

    /// A message whose fields `write` appends.
    #[inline]
    pub(super) fn nested(&mut self, field: u8, write: impl FnOnce(&mut Writer)) {
        let start = self.open(field);
        write(self);
        self.close(start);
    }

    /// Begins a message, in the hope that its length takes one byte. Returns where its fields start.
    #[inline]
    pub(super) fn open(&mut self, field: u8) -> usize {
        self.head(field, 0);
        self.0.len()
    }

    /// Ends the message whose fields start at `start`.
    #[inline(always)]
    pub(super) fn close(&mut self, start: usize) {
        let (length, at) = (self.0.len() - start, start - 1);
        match self.0.get_mut(at) {
            Some(only) if length < MORE.into() => *only = length as u8,
            Some(_) | None => self.widen(at, length),
        }
    }

    /// Replaces the byte `at` with a length that needs several.
    #[inline(never)]
    fn widen(&mut self, mut at: usize, mut length: usize) {
        while length >= MORE.into() {
            self.0.insert(at, length as u8 | MORE);
            (length, at) = (length >> 7, at + 1);
        }
        if let Some(last) = self.0.get_mut(at) {
            *last = length as u8;
        }
    }

    /// Fields that are encoded already.
    #[inline]
    pub(super) fn raw(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    #[inline(always)]
    fn head(&mut self, field: u8, length: usize) {
        self.varint(key(field, DELIMITED), length as u64);
    }

    /// A key and the number after it.
    #[inline(always)]
    fn varint(&mut self, key: u8, value: u64) {
        if value < MORE.into() {
            self.raw(&[key, value as u8]);
        } else {
            self.long_varint(key, value);
        }
    }

    fn long_varint(&mut self, key: u8, mut value: u64) {
        self.0.push(key);
        while value >= MORE.into() {
            self.0.push(value as u8 | MORE);
            value >>= 7;
        }
        self.0.push(value as u8);
    }
}

fn key(field: u8, wire_type: u8) -> u8 {
    debug_assert!((1..16).contains(&field));
    field << 3 | wire_type
}
