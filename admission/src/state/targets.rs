//! The targets of a state by name, with their part in a [checkpoint](crate::encoding::checkpoint).
//!
//! All changes go through this module, so that a checkpoint can copy a target before it changes.

use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer};
use crate::gate::{Target, TargetCopy};
use crate::{Rules, TargetName};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

/// Targets by name.
#[derive(Debug, Default)]
pub(super) struct Targets {
    by_name: BTreeMap<TargetName, Target>,
    progress: Option<Box<Progress>>,
}

/// The checkpoint in progress.
#[derive(Debug, Default)]
struct Progress {
    /// The last target, in order of name, that is done.
    last_done: Option<TargetName>,
    /// Targets that were removed before they were copied.
    removed: Vec<(TargetName, Target)>,
    copies: Vec<(TargetName, TargetCopy)>,
}

impl Targets {
    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&TargetName, &Target)> {
        self.by_name.iter()
    }

    pub(super) fn get(&self, name: &TargetName) -> Option<&Target> {
        self.by_name.get(name)
    }

    /// One target, for writing.
    pub(super) fn get_mut(&mut self, name: &TargetName) -> Option<&mut Target> {
        let target = self.by_name.get_mut(name)?;
        target.begin_checkpoint();
        Some(target)
    }

    /// The first target after a name, or of all, for writing.
    pub(super) fn next_mut(
        &mut self,
        after: Option<&TargetName>,
    ) -> Option<(&TargetName, &mut Target)> {
        let (name, target) = self.by_name.range_mut((from(after), Unbounded)).next()?;
        target.begin_checkpoint();
        Some((name, target))
    }

    /// One target, for writing; created without a policy if it is missing.
    pub(super) fn get_or_insert(&mut self, name: &TargetName, rules: Rules) -> &mut Target {
        let entry = self.by_name.entry(name.clone());
        let target = entry.or_insert_with(|| Target::new(rules));
        target.begin_checkpoint();
        target
    }

    /// Removes a target.
    pub(super) fn remove(&mut self, name: &TargetName) {
        let removed = self.by_name.remove_entry(name);
        if let (Some((name, target)), Some(progress)) = (removed, &mut self.progress)
            && target.is_in_checkpoint()
        {
            progress.removed.push((name, target));
        }
    }

    /// Changes all targets.
    pub(super) fn change_each(&mut self, change: impl FnMut(&mut Target)) {
        self.change_where(|_| true, change);
    }

    /// Changes the targets for which `is_concerned` is true. A checkpoint need not copy the others early.
    pub(super) fn change_where(
        &mut self,
        is_concerned: impl Fn(&Target) -> bool,
        mut change: impl FnMut(&mut Target),
    ) {
        for target in self
            .by_name
            .values_mut()
            .filter(|target| is_concerned(target))
        {
            target.begin_checkpoint();
            change(target);
        }
    }

    /// Begins a checkpoint of all targets and abandons any other.
    pub(super) fn begin_checkpoint(&mut self) {
        for target in self.by_name.values_mut() {
            target.join_checkpoint();
        }
        self.progress = Some(Box::default());
    }

    /// Copies about `budget` more records. True if none are left.
    pub(super) fn continue_checkpoint(&mut self, mut budget: usize) -> bool {
        let Some(progress) = &mut self.progress else {
            return true;
        };
        while let Some((name, mut target)) = progress.removed.pop() {
            if !target.continue_checkpoint(&mut budget) {
                progress.removed.push((name, target));
                return false;
            }
            let copy = target.end_checkpoint();
            progress.copies.extend(copy.map(|copy| (name, copy)));
        }
        while budget > 0 {
            let rest = (from(progress.last_done.as_ref()), Unbounded);
            let Some((name, target)) = self.by_name.range_mut(rest).next() else {
                return true;
            };
            if target.is_in_checkpoint() && !target.continue_checkpoint(&mut budget) {
                return false;
            }
            let copy = target.end_checkpoint();
            progress
                .copies
                .extend(copy.map(|copy| (name.clone(), copy)));
            progress.last_done = Some(name.clone());
            budget = budget.saturating_sub(1);
        }
        false
    }

    /// Ends the checkpoint and returns its targets by name. They are complete only if
    /// [`Self::continue_checkpoint`] returned true.
    pub(super) fn end_checkpoint(&mut self) -> Vec<(TargetName, TargetCopy)> {
        let Some(progress) = self.progress.take() else {
            return Vec::new();
        };
        for (_, target) in self
            .by_name
            .range_mut((from(progress.last_done.as_ref()), Unbounded))
        {
            target.end_checkpoint();
        }
        let mut copies = progress.copies;
        copies.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        copies
    }
}

fn from(after: Option<&TargetName>) -> std::ops::Bound<&TargetName> {
    after.map_or(Unbounded, Excluded)
}

impl Canonical for Targets {
    fn put(&self, out: &mut Writer) {
        self.by_name.put(out);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let by_name: BTreeMap<TargetName, Target> = Canonical::take(from)?;
        let progress = None;
        Ok(Targets { by_name, progress })
    }
}
