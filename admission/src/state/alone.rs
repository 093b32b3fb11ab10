//! What a [branch](crate::branch) needs of the state by which it decides alone. No replica uses it.

use super::State;
use super::resolve::Digester;
use crate::types::time::Time;
use crate::{DimensionName, GrantId, Operation, TargetName, WorkerOperation};

impl State {
    /// Counts a start against the limits, but to no tenant.
    pub(crate) fn assume_start(
        &mut self,
        target: &TargetName,
        at: Time,
        dimension: &DimensionName,
        units: u64,
    ) {
        if let Some(target) = self.targets.get_mut(target) {
            target.assume_start(self.now.into(), at, dimension, units);
        }
    }

    /// The grant of the attempt that an ask or a cancel names.
    pub(crate) fn grant_of(&self, operation: &Operation) -> Option<GrantId> {
        let worker = operation.as_worker()?;
        let attempt = match worker {
            WorkerOperation::Admit(it) => it.attempt,
            WorkerOperation::Cancel(it) | WorkerOperation::Unwake(it) => it.attempt,
            WorkerOperation::Report(it) => it.attempt,
            WorkerOperation::Release(_) | WorkerOperation::Extend(_) => return None,
        };
        let key = Digester::new(self.secret()).digests(worker).admission;
        let calls = self.targets.get(operation.target()?)?.calls();
        calls.get(key)?.grant_of(attempt)
    }
}
