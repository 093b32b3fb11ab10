//! Sorts messages by attempt and ask, so that retries, duplicates and stragglers take effect once.
//!
//! Asks are numbered within their attempt. Attempts have no order: an ask of an unknown one is taken for the newest,
//! but a cancel or report of an unknown one may be older, and leaves the known one alone.

use super::admission::Left;
use super::{Admission, AdmissionState, AskId, Calls};
use crate::planted::Bug;
use crate::queue::QueueKey;
use crate::{GrantId, Refusal, Rules};

/// How an ask relates to the earlier asks of its call.
pub(crate) enum Asked {
    /// The first, or the next of a call that has no grant.
    Next,
    /// The first of a new attempt. The one before may have been sent, so its charge stays.
    Rerun,
    /// The next of an attempt that has this grant, which proves that the call was not sent.
    Retry(GrantId),
    /// The newest once more.
    Duplicate,
    /// Older than what was seen.
    Stale,
    /// The id stands for another call.
    Conflict,
}

/// The state in which a cancel finds its call.
pub(crate) enum Cancelled {
    /// A call that was not known. Its ask may still arrive.
    Unknown,
    /// A call without a ticket or a grant. Its ask may still arrive.
    Inactive,
    /// The attempt's place in the queue.
    Place,
    /// The attempt's grant, live or ended.
    Grant(GrantId),
    /// The call has nothing that this cancel could take back.
    Nothing,
    /// The grant, live or ended, that a cancelled ask got before a newer attempt followed.
    Replaced(GrantId),
    /// Nothing, since a newer ask or attempt has what the call has.
    Stale,
}

/// The state in which the report of an ungated call finds that attempt.
pub(crate) enum Reported {
    /// The newest attempt, not charged yet.
    Newest,
    /// Another attempt, not charged yet.
    Other,
    /// The attempt had this grant after all.
    Granted(GrantId),
    /// An earlier attempt that left a charge.
    Settled,
    /// The attempt was reported before.
    Already,
}

impl Calls {
    /// Sorts an ask of the call's owner, and records it if it is the newest. `body` is what the id stands for.
    pub(crate) fn ask(&mut self, id: AskId, queue: QueueKey, body: u64, rules: Rules) -> Asked {
        let Some(admission) = self.admissions.get_mut(id.key) else {
            return Asked::Next;
        };
        if admission.body == 0 {
            (admission.queue, admission.body) = (queue, body);
        }
        if admission.body != body {
            return Asked::Conflict;
        }
        let reported = admission.state == AdmissionState::Reported;
        if admission.attempt != id.attempt {
            if let Some(left) = admission.closed_attempt(id.attempt) {
                // Its sender never learns of the earlier grant, so its cancel does not show that grant to be unused.
                if matches!(left, Left::Grant(_, ask) if ask < id.ask) {
                    admission.close_attempt(id.attempt, Left::Charge);
                }
                return Asked::Stale;
            }
            let charged = reported || admission.grant().is_some();
            let left = match admission.grant() {
                Some(grant) if rules.heeds_overtaken_cancels() => Left::Grant(grant, admission.ask),
                Some(_) | None if charged => Left::Charge,
                Some(_) | None => Left::Nothing,
            };
            admission.close_attempt(admission.attempt, left);
            (admission.attempt, admission.ask) = (id.attempt, id.ask);
            return if charged { Asked::Rerun } else { Asked::Next };
        }
        if id.ask < admission.ask || reported {
            return Asked::Stale;
        }
        if id.ask == admission.ask {
            return Asked::Duplicate;
        }
        admission.ask = id.ask;
        admission.grant().map_or(Asked::Next, Asked::Retry)
    }

    /// Lets a call's id stand for what this ask names, unless the ask could get a grant that was given for something
    /// else. True if it does. The call must not wait.
    pub(crate) fn rename(&mut self, id: AskId, queue: QueueKey, body: u64) -> bool {
        let is_new =
            |it: &Admission| it.attempt != id.attempt && it.closed_attempt(id.attempt).is_none();
        let free = self
            .get(id.key)
            .is_some_and(|it| it.grant().is_none() || is_new(it));
        if free {
            self.open(id, queue, body);
        }
        free
    }

    /// Sorts a cancel, and makes the asks that it covers stale.
    pub(crate) fn cancel(&mut self, id: AskId) -> Result<Cancelled, Refusal> {
        let Some(admission) = self.owned(id)? else {
            self.open(id, 0, 0);
            return Ok(Cancelled::Unknown);
        };
        let newest = admission.attempt == id.attempt;
        let is_overtaken = id.ask < admission.ask && !Bug::CancelHitsLaterGrant.is_planted();
        match admission.closed_attempt(id.attempt) {
            Some(Left::Grant(grant, ask)) if ask <= id.ask => {
                return Ok(Cancelled::Replaced(grant));
            }
            Some(Left::Nothing | Left::Charge | Left::Grant(..)) => return Ok(Cancelled::Stale),
            None if newest && is_overtaken => return Ok(Cancelled::Stale),
            None => {}
        }
        if newest {
            admission.ask = id.ask;
        } else {
            admission.close_attempt(id.attempt, Left::Nothing);
        }
        Ok(match admission.state {
            AdmissionState::Inactive => Cancelled::Inactive,
            AdmissionState::Waiting(_) if newest => Cancelled::Place,
            AdmissionState::Granted(grant) if newest => Cancelled::Grant(grant),
            AdmissionState::Waiting(_) | AdmissionState::Granted(_) | AdmissionState::Reported => {
                Cancelled::Nothing
            }
        })
    }

    /// Records that the grant of a closed attempt was refunded.
    pub(crate) fn mark_refunded(&mut self, id: AskId) {
        if let Some(admission) = self.admissions.get_mut(id.key) {
            admission.close_attempt(id.attempt, Left::Nothing);
        }
    }

    /// Sorts a report. Another attempt than the newest is closed as charged.
    pub(crate) fn report(&mut self, id: AskId) -> Result<Reported, Refusal> {
        let Some(admission) = self.owned(id)? else {
            return Ok(Reported::Newest);
        };
        match admission.closed_attempt(id.attempt) {
            Some(Left::Grant(..)) => {
                // The call was sent, so a straggling cancel must not refund its grant.
                admission.close_attempt(id.attempt, Left::Charge);
                return Ok(Reported::Settled);
            }
            Some(Left::Charge) => return Ok(Reported::Settled),
            Some(Left::Nothing) | None => {}
        }
        if admission.attempt != id.attempt {
            admission.close_attempt(id.attempt, Left::Charge);
            return Ok(Reported::Other);
        }
        Ok(match admission.state {
            AdmissionState::Reported => Reported::Already,
            AdmissionState::Granted(grant) => Reported::Granted(grant),
            AdmissionState::Inactive | AdmissionState::Waiting(_) => Reported::Newest,
        })
    }

    /// Records that the newest attempt, which has nothing, was charged by a report.
    pub(crate) fn mark_reported(&mut self, id: AskId, queue: QueueKey) {
        let admission = self
            .admissions
            .get_or_insert_with(id.key, || Admission::new(id));
        admission.ask = id.ask;
        if admission.body == 0 {
            // What an ask said is not replaced: its queue belongs to its body.
            admission.queue = queue;
        }
        admission.state = AdmissionState::Reported;
    }

    fn owned(&mut self, id: AskId) -> Result<Option<&mut Admission>, Refusal> {
        match self.admissions.get_mut(id.key) {
            Some(admission) if !id.owner.may_act_for(admission.owner) => Err(Refusal::NotOwner),
            known => Ok(known),
        }
    }
}
