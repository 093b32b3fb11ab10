//! Branches in given conditions, for measuring their memory.

use super::leader::Leader;
use super::{Load, messages};
use crate::fleet::SECOND;
use weir_admission::branch::Branch;
use weir_admission::{Operation, Outcome, RenewOutcome, Stamp, SystemOperation, SystemOutcome};

impl Load {
    /// A branch under this load's policy that has completed calls at the cap's pace for one period, and then was asked
    /// for so many more, which it owes as far as its block reaches.
    pub fn branch_owing(&self, calls: usize) -> Branch {
        let (mut leader, mut branch) = (Leader::new(self), messages::branch(0, 0));
        let mut admit = messages::call(0, &self.groups[0], [500; 2], SECOND);
        admit.ask = 1;
        let now = Stamp::from_micros(self.per);
        branch.ask(now, &admit);
        let answer = branch
            .renew(now)
            .and_then(|it| leader.apply(0, Operation::System(SystemOperation::Renew(it.into()))));
        if let Some(Outcome::System(SystemOutcome::Renew(RenewOutcome::Lent(lent)))) = answer {
            branch.lent(now, *lent);
        }
        for call in 0..self.caps[0] {
            branch.completed(
                Stamp::from_micros(call * self.per / self.caps[0]),
                0,
                &admit.cost,
            );
        }
        for _ in 0..calls {
            branch.ask(now, &admit);
        }
        branch
    }
}
