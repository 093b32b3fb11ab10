//! What an account remembers of the notices of one threshold.

use crate::Threshold;
use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer, canonical, canonical_tags};

/// What became of the notices of one threshold in an account's present window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) threshold: Threshold,
    /// How often the mark was armed again. It is a part of the notice's id.
    pub(crate) serial: u32,
    pub(crate) stage: Stage,
    /// The account's balance when it passed the threshold.
    pub(crate) balance: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Armed,
    Due,
    Delivered,
}

canonical!(Mark {
    threshold,
    serial,
    stage,
    balance
});
canonical_tags!(Stage, "the stage of a notice" { Armed = 0, Due = 1, Delivered = 2 });

impl Canonical for Threshold {
    fn put(&self, out: &mut Writer) {
        match *self {
            Threshold::Percent(percent) => (0u8, percent).put(out),
            Threshold::Below(units) => (1u8, units).put(out),
            Threshold::Spent => 2u8.put(out),
        }
    }

    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let error = from.expected("a threshold");
        match u8::take(from)? {
            0 => Canonical::take(from).map(Threshold::Percent),
            1 => Canonical::take(from).map(Threshold::Below),
            2 => Ok(Threshold::Spent),
            3.. => Err(error),
        }
    }
}

impl Mark {
    pub(crate) fn is_due(&self) -> bool {
        self.stage == Stage::Due
    }
}
