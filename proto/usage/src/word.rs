//! A short name that can be copied without an allocation.

use crate::limits::TIER_BYTES_MAX;

/// The first [`TIER_BYTES_MAX`] bytes of a name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Word {
    bytes: [u8; TIER_BYTES_MAX],
    length: u8,
}

impl Default for Word {
    fn default() -> Word {
        Word {
            bytes: [0; TIER_BYTES_MAX],
            length: 0,
        }
    }
}

impl Word {
    pub(crate) fn new(name: &str) -> Word {
        let mut word = Word::default();
        let bytes = name.bytes().take(name.floor_char_boundary(TIER_BYTES_MAX));
        for (slot, byte) in word.bytes.iter_mut().zip(bytes) {
            *slot = byte;
            word.length += 1;
        }
        word
    }

    pub(crate) fn lowercase(mut self) -> Word {
        (self.bytes.iter_mut().take(self.length.into())).for_each(u8::make_ascii_lowercase);
        self
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.length == 0
    }

    pub(crate) fn as_str(&self) -> &str {
        let bytes = self.bytes.get(..self.length.into()).unwrap_or_default();
        std::str::from_utf8(bytes).unwrap_or_default()
    }
}

impl std::fmt::Debug for Word {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.as_str().fmt(f)
    }
}
