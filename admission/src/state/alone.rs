//! What a [branch](crate::branch) needs of the state by which it decides alone. No replica uses it.

use super::State;
use super::resolve::Digester;
use crate::types::time::Time;
use crate::{DimensionName, GrantId, Operation, TargetName};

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

    /// The grant of the call that an ask or a cancel names.
    pub(crate) fn grant_of(&self, operation: &Operation) -> Option<GrantId> {
        let key = Digester::new(self.secret())
            .digests(operation.as_worker()?)
            .admission;
        self.targets
            .get(operation.target()?)?
            .calls()
            .get(key)?
            .grant()
    }
}
