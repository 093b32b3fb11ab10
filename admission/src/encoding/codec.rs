//! The canonical encoding of the state: equal values give equal bytes, and decoding accepts nothing else.
//!
//! Integers are little-endian with fixed width, lists have a length prefix, and keys of maps and sets are
//! strictly ascending. Decoding allocates no more than the input's length.
//!
//! Each version of the [`Rules`] has a format of its own, which adds fields at the ends of structures.

use crate::Rules;
use crate::encoding::checkpoint::Incremental;
use std::fmt;

/// Why bytes could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodeError {
    /// Byte offset at which reading stopped.
    pub offset: usize,
    /// What the decoder expected at that offset.
    pub expected: &'static str,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "expected {} at byte {}", self.expected, self.offset)
    }
}

impl std::error::Error for DecodeError {}

/// The bytes written so far.
#[derive(Debug)]
pub(crate) struct Writer {
    bytes: Vec<u8>,
    format: Rules,
}

impl Writer {
    /// An empty buffer with room for `capacity` bytes.
    pub(crate) fn new(format: Rules, capacity: usize) -> Writer {
        let bytes = Vec::with_capacity(capacity);
        Writer { bytes, format }
    }

    pub(crate) fn format(&self) -> Rules {
        self.format
    }

    pub(crate) fn push(&mut self, byte: u8) {
        self.bytes.push(byte);
    }

    pub(crate) fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}

/// The bytes that `write` produces.
pub(crate) fn encoded(format: Rules, write: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let mut out = Writer::new(format, 0);
    write(&mut out);
    out.into_bytes()
}

/// The bytes that are not read yet.
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
    length: usize,
    format: Rules,
}

impl<'a> Reader<'a> {
    /// Reads the number of the format, with which the bytes begin.
    pub(crate) fn open(bytes: &'a [u8]) -> Result<Reader<'a>, DecodeError> {
        let mut reader = Reader {
            rest: bytes,
            length: bytes.len(),
            format: Rules::V1,
        };
        let unknown = reader.expected("a format that this version knows");
        reader.format = Rules::from_number(u32::take(&mut reader)?).ok_or(unknown)?;
        Ok(reader)
    }

    pub(crate) fn format(&self) -> Rules {
        self.format
    }

    /// An error at the current position.
    pub(crate) fn expected(&self, expected: &'static str) -> DecodeError {
        DecodeError {
            offset: self.length.saturating_sub(self.rest.len()),
            expected,
        }
    }

    /// Reads `count` bytes; `what` is expected if there are fewer.
    pub(crate) fn bytes(
        &mut self,
        count: usize,
        what: &'static str,
    ) -> Result<&'a [u8], DecodeError> {
        let Some((bytes, rest)) = self.rest.split_at_checked(count) else {
            return Err(self.expected(what));
        };
        self.rest = rest;
        Ok(bytes)
    }

    /// Reads a list's length, at most the number of bytes left.
    pub(crate) fn count(&mut self) -> Result<usize, DecodeError> {
        let count = usize::take(self)?;
        if count > self.rest.len() {
            Err(self.expected("a list that fits"))
        } else {
            Ok(count)
        }
    }

    /// Fails unless all bytes were read.
    pub(crate) fn end(&self) -> Result<(), DecodeError> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(self.expected("the end"))
        }
    }
}

/// A value with a canonical encoding.
pub(crate) trait Canonical: Sized {
    /// Appends the value.
    fn put(&self, out: &mut Writer);
    /// Reads a value.
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError>;
    /// The value, if it can be so large that a checkpoint has to copy it in steps.
    fn incremental(&mut self) -> Option<&mut dyn Incremental> {
        None
    }
}

/// A stored field of any type. It can be written and read back, and shows nothing else of itself.
pub(crate) trait Field {
    fn write(&self, out: &mut Writer);
    fn read(&mut self, from: &mut Reader<'_>) -> Result<(), DecodeError>;
    /// See [`Canonical::incremental`].
    fn as_incremental(&mut self) -> Option<&mut dyn Incremental>;
}

impl<T: Canonical> Field for T {
    fn write(&self, out: &mut Writer) {
        self.put(out);
    }
    fn read(&mut self, from: &mut Reader<'_>) -> Result<(), DecodeError> {
        *self = T::take(from)?;
        Ok(())
    }
    fn as_incremental(&mut self) -> Option<&mut dyn Incremental> {
        self.incremental()
    }
}

/// Defines `Fields`, `fields` and `fields_mut` for a part of a target, whose encoding mixes the fields of its parts.
macro_rules! stored_fields {
    ($type:ty { $($field:ident),* $(,)? }) => {
        /// The fields that are stored.
        pub(crate) struct Fields<F> {
            $(pub(crate) $field: F),*
        }

        impl<F> Fields<F> {
            /// All fields, in the order in which they are listed.
            #[allow(dead_code, reason = "the first format of a target has another order")]
            pub(crate) fn all(self) -> impl Iterator<Item = F> {
                [$(self.$field),*].into_iter()
            }
        }

        impl $type {
            pub(crate) fn fields(&self) -> Fields<&dyn $crate::encoding::codec::Field> {
                Fields { $($field: &self.$field),* }
            }

            pub(crate) fn fields_mut(&mut self) -> Fields<&mut dyn $crate::encoding::codec::Field> {
                Fields { $($field: &mut self.$field),* }
            }
        }
    };
}
pub(crate) use stored_fields;

/// Implements [`Canonical`] for a struct. The order of the fields is the order of the bytes. Fields after `; V2:`
/// exist from that format on, and have their defaults before.
macro_rules! canonical {
    ($type:ty { $($field:ident),* $(,)? $(; $since:ident: $($added:ident),+)* }) => {
        impl $crate::encoding::codec::Canonical for $type {
            fn put(&self, out: &mut $crate::encoding::codec::Writer) {
                $($crate::encoding::codec::Canonical::put(&self.$field, out);)*
                $(if out.format().includes($crate::Rules::$since) {
                    $($crate::encoding::codec::Canonical::put(&self.$added, out);)+
                })*
            }
            fn take(
                from: &mut $crate::encoding::codec::Reader<'_>,
            ) -> Result<Self, $crate::encoding::codec::DecodeError> {
                Ok(Self {
                    $($field: $crate::encoding::codec::Canonical::take(from)?,)*
                    $($($added: if from.format().includes($crate::Rules::$since) {
                        $crate::encoding::codec::Canonical::take(from)?
                    } else {
                        Default::default()
                    },)+)*
                })
            }
        }
    };
}
pub(crate) use canonical;

/// Implements [`Canonical`] for a newtype, as the value inside.
macro_rules! canonical_newtype {
    ($type:ident) => {
        impl $crate::encoding::codec::Canonical for $type {
            fn put(&self, out: &mut $crate::encoding::codec::Writer) {
                $crate::encoding::codec::Canonical::put(&self.0, out);
            }
            fn take(
                from: &mut $crate::encoding::codec::Reader<'_>,
            ) -> Result<Self, $crate::encoding::codec::DecodeError> {
                $crate::encoding::codec::Canonical::take(from).map($type)
            }
        }
    };
}
pub(crate) use canonical_newtype;

/// Implements [`Canonical`] for a type that is not stored: it takes no bytes, and reads as its default.
macro_rules! transient {
    ($type:ty) => {
        impl $crate::encoding::codec::Canonical for $type {
            fn put(&self, _: &mut $crate::encoding::codec::Writer) {}
            fn take(
                _: &mut $crate::encoding::codec::Reader<'_>,
            ) -> Result<Self, $crate::encoding::codec::DecodeError> {
                Ok(Self::default())
            }
        }
    };
}
pub(crate) use transient;

/// Implements [`Canonical`] for an enum without fields, as one byte.
macro_rules! canonical_tags {
    ($type:ty, $what:literal { $($variant:ident = $tag:literal),* $(,)? }) => {
        impl $crate::encoding::codec::Canonical for $type {
            fn put(&self, out: &mut $crate::encoding::codec::Writer) {
                out.push(match self { $(<$type>::$variant => $tag),* });
            }
            fn take(
                from: &mut $crate::encoding::codec::Reader<'_>,
            ) -> Result<Self, $crate::encoding::codec::DecodeError> {
                let error = from.expected($what);
                match <u8 as $crate::encoding::codec::Canonical>::take(from)? {
                    $($tag => Ok(<$type>::$variant),)*
                    _ => Err(error),
                }
            }
        }
    };
}
pub(crate) use canonical_tags;
