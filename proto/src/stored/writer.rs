//! Writes the fields of a batch for [`super::reader`], or only learns their format or their size.

use super::fault::Fault;
use super::reader::{EIGHT_BYTES, FOUR_BYTES, TWO_BYTES};
use weir_admission::Rules;

/// Writes fields in one format, and notes the format that they need.
pub(super) struct Writer<O> {
    pub(super) output: O,
    format: Rules,
    needed: Rules,
}

impl<O: Output> Writer<O> {
    pub(super) fn new(output: O, format: Rules) -> Writer<O> {
        Writer {
            output,
            format,
            needed: Rules::V1,
        }
    }

    pub(super) fn format(&self) -> Rules {
        self.format
    }

    /// The oldest format that holds all that was written.
    pub(super) fn needed(&self) -> Rules {
        self.needed
    }

    /// Notes that no format before this one holds what is being written.
    pub(super) fn needs(&mut self, format: Rules) {
        self.needed = self.needed.max(format);
    }

    /// Checks that what is being written can be read back, if the output keeps it.
    pub(super) fn check(&mut self, check: impl FnOnce() -> Result<(), Fault>) {
        self.output.check(check);
    }

    pub(super) fn array(&mut self, bytes: &[u8]) {
        self.output.bytes(bytes);
    }

    pub(super) fn u64(&mut self, value: u64) {
        self.output.integer(value, u64::MAX);
    }

    pub(super) fn u32(&mut self, value: u32) {
        self.output.integer(value.into(), u32::MAX.into());
    }

    pub(super) fn bool(&mut self, value: bool) {
        self.output.bytes(&[u8::from(value)]);
    }

    /// The length of a list, which is at most `max` if the list is valid.
    pub(super) fn length(&mut self, length: usize, max: usize) {
        // usize has at most 64 bits on every target.
        let widened = |it: usize| u64::try_from(it).unwrap_or(u64::MAX);
        self.output.integer(widened(length), widened(max));
    }

    /// Length-prefixed bytes, at most `max` if they are valid.
    pub(super) fn bytes(&mut self, bytes: &[u8], max: usize) {
        self.length(bytes.len(), max);
        self.array(bytes);
    }
}

/// The destination of the written fields.
pub(super) trait Output {
    /// An integer of a field whose values go up to `max`.
    fn integer(&mut self, value: u64, max: u64);
    fn bytes(&mut self, bytes: &[u8]);
    fn check(&mut self, _: impl FnOnce() -> Result<(), Fault>) {}
}

/// Keeps the bytes, and the first check that failed.
pub(super) struct Buffer {
    pub(super) bytes: Vec<u8>,
    pub(super) fault: Option<Fault>,
}

impl Buffer {
    pub(super) fn with_capacity(bytes: usize) -> Buffer {
        Buffer {
            bytes: Vec::with_capacity(bytes),
            fault: None,
        }
    }

    /// An integer that takes more than a byte.
    #[inline(never)]
    fn wide(&mut self, value: u64) {
        let [a, b, c, d, e, f, g, h] = value.to_le_bytes();
        if u16::try_from(value).is_ok() {
            self.bytes(&[TWO_BYTES, a, b]);
        } else if u32::try_from(value).is_ok() {
            self.bytes(&[FOUR_BYTES, a, b, c, d]);
        } else {
            self.bytes(&[EIGHT_BYTES, a, b, c, d, e, f, g, h]);
        }
    }
}

impl Output for Buffer {
    #[inline(always)]
    fn integer(&mut self, value: u64, _: u64) {
        match u8::try_from(value) {
            Ok(small) if small < TWO_BYTES => self.bytes.push(small),
            Ok(_) | Err(_) => self.wide(value),
        }
    }

    #[inline(always)]
    fn bytes(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    fn check(&mut self, check: impl FnOnce() -> Result<(), Fault>) {
        if let Err(fault) = check() {
            self.fault.get_or_insert(fault);
        }
    }
}

/// Counts the bytes, with each integer as wide as its field can be. The compiler adds those widths up in advance, so
/// that counting an operation costs little more than reading the lengths of its names.
pub(super) struct UpperBound(pub(super) usize);

impl Output for UpperBound {
    fn integer(&mut self, _: u64, max: u64) {
        let width = if max < u64::from(TWO_BYTES) {
            1
        } else if max <= u64::from(u32::MAX) {
            1 + size_of::<u32>()
        } else {
            1 + size_of::<u64>()
        };
        self.add(width);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.add(bytes.len());
    }
}

impl UpperBound {
    fn add(&mut self, bytes: usize) {
        // What is counted is in memory, so the sum cannot overflow. A check would keep the widths from being added up.
        self.0 = self.0.wrapping_add(bytes);
    }
}

/// Discards the fields, so that all that remains of writing them is the format that they need.
pub(super) struct Discard;

impl Output for Discard {
    fn integer(&mut self, _: u64, _: u64) {}
    fn bytes(&mut self, _: &[u8]) {}
}
