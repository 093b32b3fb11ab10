//! [Checkpoints](crate::encoding::checkpoint) of the whole state.

use super::State;
use crate::encoding::codec::{Canonical, Writer, encoded, transient};
use crate::gate::TargetCopy;
use crate::{Rules, TargetName};

/// The canonical encoding of a state as of the beginning of the checkpoint, in parts.
#[derive(Debug)]
pub struct Checkpoint {
    eager: Eager,
    targets: Vec<(TargetName, TargetCopy)>,
}

/// Progress of a checkpoint.
#[derive(Debug)]
pub enum CheckpointStep {
    /// More records remain.
    UnderWay,
    /// Everything was copied; the checkpoint has ended.
    Done(Box<Checkpoint>),
    /// No checkpoint is in progress.
    NotBegun,
}

/// The parts that are encoded when the checkpoint begins.
#[derive(Debug)]
struct Eager {
    format: Rules,
    before_targets: Vec<u8>,
    after_targets: Vec<u8>,
}

/// The checkpoint in progress, if any. Not part of the encoded state.
#[derive(Debug, Default)]
pub(super) struct Current(Option<Eager>);

transient!(Current);

impl State {
    /// Begins to copy what [`State::encode`] would return now, while the state keeps changing. A checkpoint
    /// already in progress is abandoned.
    ///
    /// This call takes a few milliseconds at most, and so does the first change to each of the largest
    /// targets. Until the checkpoint is done or [abandoned](State::abandon_checkpoint), each record is copied
    /// once: before it changes, or when [`State::continue_checkpoint`] reaches it.
    pub fn begin_checkpoint(&mut self) {
        let format = self.rules;
        let eager = Eager {
            format,
            before_targets: encoded(format, |out| {
                format.number().put(out);
                self.now.put(out);
                self.secret.put(out);
            }),
            after_targets: encoded(format, |out| {
                self.deleted.put(out);
                self.cursor.put(out);
                if format.has_accounts() {
                    self.calendar.put(out);
                }
            }),
        };
        self.checkpoint = Current(Some(eager));
        self.targets.begin_checkpoint();
    }

    /// Copies about `records` more records, at least one.
    pub fn continue_checkpoint(&mut self, records: usize) -> CheckpointStep {
        if self.checkpoint.0.is_none() {
            return CheckpointStep::NotBegun;
        }
        if !self.targets.continue_checkpoint(records.max(1)) {
            return CheckpointStep::UnderWay;
        }
        let targets = self.targets.end_checkpoint();
        match self.checkpoint.0.take() {
            Some(eager) => CheckpointStep::Done(Box::new(Checkpoint { eager, targets })),
            None => CheckpointStep::NotBegun,
        }
    }

    /// Ends the checkpoint in progress, if any, and drops what it copied.
    pub fn abandon_checkpoint(&mut self) {
        if self.checkpoint.0.take().is_some() {
            self.targets.end_checkpoint();
        }
    }
}

impl Checkpoint {
    /// The bytes that [`State::encode`] would have returned when the checkpoint began. Sorts and copies all
    /// records.
    pub fn encode(self) -> Vec<u8> {
        let targets = self.targets.iter();
        let sizes = targets.map(|(name, copy)| name.as_str().len().saturating_add(copy.size()));
        let mut out = Writer::new(self.eager.format, sizes.fold(1024, usize::saturating_add));
        out.extend_from_slice(&self.eager.before_targets);
        self.targets.len().put(&mut out);
        for (name, copy) in self.targets {
            name.put(&mut out);
            copy.put(&mut out);
        }
        out.extend_from_slice(&self.eager.after_targets);
        out.into_bytes()
    }
}
