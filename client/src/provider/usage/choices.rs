//! Follows the choices of a stream, whose usage is final only when all of them have stopped.

use crate::limits::CHOICES_MAX;
use std::collections::BTreeMap;

/// The alternative answers to one request, which Gemini calls candidates.
#[derive(Clone, Debug, Default)]
pub(in crate::provider) struct Choices {
    /// How many the request has asked for; 0 if that is unknown. One may stop before another has begun.
    pub(in crate::provider) expected: u64,
    /// For each index that has appeared, whether that choice has stopped.
    seen: BTreeMap<u64, bool>,
    pub(in crate::provider) open: Choice,
}

/// The part of a choice that one event has.
#[derive(Clone, Debug, Default)]
pub(in crate::provider) struct Choice {
    /// Gemini leaves out an index of 0.
    pub(in crate::provider) index: u64,
    /// True if the choice has said why it stopped.
    pub(in crate::provider) has_stopped: bool,
}

impl Choices {
    pub(in crate::provider) fn close(&mut self) {
        if self.seen.len() <= CHOICES_MAX {
            *self.seen.entry(self.open.index).or_default() |= self.open.has_stopped;
        }
    }

    pub(in crate::provider) fn are_several(&self) -> bool {
        self.seen.len() > 1
    }

    /// True if a choice may still bring output. That is never so in a format without choices.
    pub(in crate::provider) fn may_go_on(&self) -> bool {
        let count = self.seen.len();
        let lacks_some = count > CHOICES_MAX || (count > 0 && (count as u64) < self.expected);
        lacks_some || self.seen.values().any(|has_stopped| !*has_stopped)
    }
}
