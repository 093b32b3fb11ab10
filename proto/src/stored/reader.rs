//! Reads the fields of a batch from a slice, without allocating.
//!
//! The encoding is bincode's standard one, implemented by hand, because followers decode every operation and this
//! is faster than serde. It is also stricter: each value has only one valid encoding, so equal
//! batches have equal bytes. The readers of small values are always inline, since a call would cost more than they do.

use super::fault::Fault;
use crate::name_cache::NameCache;
use weir_admission::Rules;

/// First byte of an integer that follows in 2 bytes. Integers below this number are a single byte.
pub(super) const TWO_BYTES: u8 = 251;
/// First byte of an integer that follows in 4 bytes.
pub(super) const FOUR_BYTES: u8 = 252;
/// First byte of an integer that follows in 8 bytes.
pub(super) const EIGHT_BYTES: u8 = 253;

/// The bytes left to read.
pub(super) struct Reader<'a> {
    bytes: &'a [u8],
    /// The format of the batch, once its number has been read.
    pub(super) format: Rules,
    pub(super) names: NameCache,
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader {
            bytes,
            format: Rules::V1,
            names: NameCache::default(),
        }
    }

    /// Number of bytes left.
    pub(super) fn left(&self) -> usize {
        self.bytes.len()
    }

    #[inline(always)]
    fn take(&mut self, length: usize) -> Result<&'a [u8], Fault> {
        match self.bytes.split_at_checked(length) {
            Some((taken, rest)) => {
                self.bytes = rest;
                Ok(taken)
            }
            None => Err(Fault::truncated(length.saturating_sub(self.bytes.len()))),
        }
    }

    /// A fixed number of bytes.
    #[inline(always)]
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        match self.bytes.split_first_chunk() {
            Some((taken, rest)) => {
                self.bytes = rest;
                Ok(*taken)
            }
            None => Err(Fault::truncated(N.saturating_sub(self.bytes.len()))),
        }
    }

    #[inline(always)]
    fn byte(&mut self) -> Result<u8, Fault> {
        self.array().map(|[byte]| byte)
    }

    /// An unsigned integer in its shortest encoding.
    #[inline(always)]
    pub(super) fn u64(&mut self, field: &'static str) -> Result<u64, Fault> {
        match self.byte()? {
            small if small < TWO_BYTES => Ok(u64::from(small)),
            width => self.wide(width, field),
        }
    }

    /// The integer that follows a byte for its width.
    fn wide(&mut self, width: u8, field: &'static str) -> Result<u64, Fault> {
        let (value, above) = match width {
            TWO_BYTES => (
                u64::from(u16::from_le_bytes(self.array()?)),
                u64::from(TWO_BYTES) - 1,
            ),
            FOUR_BYTES => (
                u64::from(u32::from_le_bytes(self.array()?)),
                u64::from(u16::MAX),
            ),
            EIGHT_BYTES => (u64::from_le_bytes(self.array()?), u64::from(u32::MAX)),
            _ => {
                return Err(Fault::malformed(
                    field,
                    "is not an integer of at most 64 bits",
                ));
            }
        };
        if value > above {
            Ok(value)
        } else {
            Err(Fault::malformed(
                field,
                "is an integer in more bytes than it needs",
            ))
        }
    }

    /// An unsigned integer of at most 32 bits.
    #[inline(always)]
    pub(super) fn u32(&mut self, field: &'static str) -> Result<u32, Fault> {
        let value = self.u64(field)?;
        u32::try_from(value)
            .map_err(|_| Fault::malformed(field, "is not an integer of at most 32 bits"))
    }

    /// The length of a list with at most `max` elements.
    #[inline(always)]
    pub(super) fn length(&mut self, field: &'static str, max: usize) -> Result<usize, Fault> {
        let listed = self.u64(field)?;
        match usize::try_from(listed) {
            Ok(length) if length <= max => Ok(length),
            Ok(_) | Err(_) => Err(Fault::invalid(
                field,
                format!("must be at most {max}, is {listed}"),
            )),
        }
    }

    /// Length-prefixed bytes.
    #[inline(always)]
    pub(super) fn bytes(&mut self, field: &'static str) -> Result<&'a [u8], Fault> {
        let length = self.u64(field)?;
        self.take(usize::try_from(length).unwrap_or(usize::MAX))
    }

    /// A boolean.
    #[inline(always)]
    pub(super) fn bool(&mut self, field: &'static str) -> Result<bool, Fault> {
        match self.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Fault::malformed(field, "is neither 0 nor 1")),
        }
    }
}
