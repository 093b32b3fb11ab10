//! Asks the leader for the calls that started on the block, in their workers' names, until they are granted.

use super::BranchTask;
use super::calls::{Cover, Owed};
use super::upstream::Purpose;
use crate::limits::REPAY_RETRY;
use crate::operation::Answered;
use std::ops::RangeInclusive;
use std::time::Duration;
use weir_admission::branch::Debt;
use weir_admission::limits::RETRY_IN_MAX;
use weir_admission::{Admit, AdmitOutcome, Admitted, GrantId, Operation, Rejected};
use weir_proto::call::Answer;
use weir_proto::error::Retry;

impl Owed {
    pub(super) fn new(
        debt: Debt,
        ask: &Admit,
        admitted: &Admitted,
        numbers: RangeInclusive<u32>,
    ) -> Owed {
        Owed {
            debt,
            ask: Admit {
                deadline: None,
                wake: true,
                answer_within: admitted.reply_window,
                ..ask.clone()
            },
            numbers: Some(numbers),
            is_stale: false,
            is_asking: false,
            release: None,
        }
    }

    /// True if the call cannot ask again under its admission id.
    pub(super) fn is_stuck(&self) -> bool {
        self.numbers.as_ref().is_none_or(RangeInclusive::is_empty)
    }

    /// Goes on under an admission id of the branch's own, unless it does already.
    pub(super) fn rename(&mut self, id: GrantId) {
        let own = Box::<[u8]>::from(format!("block/{}", id.index).as_bytes());
        if self.ask.admission_id != own {
            self.ask.admission_id = own;
            self.numbers = Some(1..=u32::MAX);
        }
    }
}

impl BranchTask {
    /// Sends the next ask for a call, if it is on the block and can have one.
    pub(super) fn ask_leader_for(&mut self, id: GrantId) {
        let is_superseded = !self.calls.is_newest(id);
        let Some(owed) = self.calls.owed(id).filter(|owed| !owed.is_asking) else {
            return;
        };
        if self.unreported.contains(id) {
            return;
        }
        if self.upstream.is_cut_off() {
            return self.calls.schedule(id, REPAY_RETRY);
        }
        // The call's own id may belong to another attempt or call by now. Without a grant it would take up the block
        // for the longest period. But a rejection may also mean that its worker has asked elsewhere, which only a
        // release rules out.
        if is_superseded || (owed.is_stuck() && owed.release.is_some()) {
            owed.rename(id);
        }
        if let Some(number) = owed.numbers.as_mut().and_then(Iterator::next) {
            owed.ask.ask = number;
            owed.is_asking = true;
            let ask = Operation::from(owed.ask.clone());
            self.upstream.send(&ask.into(), Purpose::Repay(id));
        }
    }

    /// Goes on with the answer to a call's ask. If that has failed, the next one waits at least for `pause`.
    pub(super) fn repayment_answered(&mut self, id: GrantId, answered: Answered, pause: Duration) {
        let Some(owed) = self.calls.owed(id) else {
            return;
        };
        owed.is_asking = false;
        let outcome = match answered {
            Ok(Answer::Admit(decision)) => Some(decision.outcome),
            Err(error) if error.reason.retry() != Retry::Never => {
                return self.calls.schedule(id, REPAY_RETRY.max(pause));
            }
            Ok(_) | Err(_) => None,
        };
        match outcome {
            Some(AdmitOutcome::Admitted(admitted)) => self.repaid(id, &admitted),
            Some(AdmitOutcome::Deferred(deferred)) => {
                let retry_in = Duration::from_micros(deferred.retry_in.min(RETRY_IN_MAX));
                self.calls.schedule(id, retry_in);
            }
            Some(AdmitOutcome::Rejected(Rejected::QueueFull { .. })) => {
                self.calls.schedule(id, REPAY_RETRY);
            }
            Some(AdmitOutcome::Rejected(_)) | None => {
                owed.numbers = None;
                owed.is_stale = matches!(outcome, Some(AdmitOutcome::Rejected(Rejected::Stale)));
                self.ask_leader_for(id);
            }
        }
    }

    fn repaid(&mut self, id: GrantId, admitted: &Admitted) {
        let Some(grant) = admitted.grant else { return };
        if let Some(Cover::Block(owed)) = self.calls.cover(id, Cover::Leader(grant)) {
            self.rules.repay(self.now(), owed.debt, &owed.ask, admitted);
            self.calls.keep(id, self.grant_lifetime());
            if let Some((release, remarks)) = owed.release {
                self.deliver_release(release, remarks);
            }
        }
    }
}
