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
    /// The index of the open choice. Gemini leaves out an index of 0.
    index: u64,
    /// True if the open choice has said why it stopped.
    has_stopped: bool,
}

impl Choices {
    /// Opens the part of a choice that one event has.
    pub(in crate::provider) fn open(&mut self) {
        (self.index, self.has_stopped) = (0, false);
    }

    /// Takes the index of the open choice, as JSON.
    pub(in crate::provider) fn set_index(&mut self, atom: &[u8]) {
        self.index = serde_json::from_slice(atom).unwrap_or(0);
    }

    /// Notes that the open choice has stopped.
    pub(in crate::provider) fn stop(&mut self) {
        self.has_stopped = true;
    }

    pub(in crate::provider) fn close(&mut self) {
        if self.seen.len() <= CHOICES_MAX {
            *self.seen.entry(self.index).or_default() |= self.has_stopped;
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
