//! A target's part in a [checkpoint](crate::encoding::checkpoint).
//!
//! Large collections are copied in steps. The rest is encoded when the checkpoint begins, and the keys of all
//! records are noted, which takes a few milliseconds for the largest target.

use super::Target;
use crate::encoding::checkpoint::Copied;
use crate::encoding::codec::{Field, Writer, encoded};

/// Progress of a checkpoint with a target.
#[derive(Debug)]
pub(super) enum Stage {
    /// No checkpoint, or done.
    Idle,
    /// The target is part of a checkpoint, and copying must begin before the target changes.
    Pending,
    /// Copying has begun. Each field has its copy here, or `None` if it is copied in steps.
    Copying(Vec<Option<Copied>>),
}

/// A complete copy of a target, field by field.
#[derive(Debug)]
pub(crate) struct TargetCopy(Vec<Copied>);

impl Target {
    /// Makes the target as it is now part of a checkpoint, and abandons any other.
    pub(crate) fn join_checkpoint(&mut self) {
        self.end_checkpoint();
        self.checkpoint = Stage::Pending;
    }

    /// True while a checkpoint needs this target.
    pub(crate) fn is_in_checkpoint(&self) -> bool {
        !matches!(self.checkpoint, Stage::Idle)
    }

    /// Begins the pending checkpoint, if any. Must be called before every change.
    pub(crate) fn begin_checkpoint(&mut self) {
        if !matches!(self.checkpoint, Stage::Pending) {
            return;
        }
        let format = self.rules;
        let copies = self.fields_mut().map(|field| match field.as_incremental() {
            Some(large) => {
                large.begin_checkpoint(format);
                None
            }
            None => Some(Copied::Bytes(encoded(format, |out| field.write(out)))),
        });
        self.checkpoint = Stage::Copying(copies.collect());
    }

    /// Visits up to `budget` more records and deducts them from it. True if none are left.
    pub(crate) fn continue_checkpoint(&mut self, budget: &mut usize) -> bool {
        self.begin_checkpoint();
        let mut large = self.fields_mut().filter_map(Field::as_incremental);
        large.all(|large| large.continue_checkpoint(budget))
    }

    /// Ends the checkpoint; `None` if it had not begun. The copy is complete only if
    /// [`Self::continue_checkpoint`] returned true.
    pub(crate) fn end_checkpoint(&mut self) -> Option<TargetCopy> {
        let Stage::Copying(copies) = std::mem::replace(&mut self.checkpoint, Stage::Idle) else {
            return None;
        };
        let fields = copies.into_iter().zip(self.fields_mut());
        let copies =
            fields.map(|(copy, field)| copy.or_else(|| field.as_incremental()?.end_checkpoint()));
        copies.collect::<Option<_>>().map(TargetCopy)
    }
}

impl TargetCopy {
    /// Appends the target's canonical encoding.
    pub(crate) fn put(self, out: &mut Writer) {
        self.0.into_iter().for_each(|field| field.put(out));
    }

    /// Upper bound of the bytes that [`Self::put`] appends.
    pub(crate) fn size(&self) -> usize {
        self.0
            .iter()
            .map(Copied::size)
            .fold(0, usize::saturating_add)
    }
}
