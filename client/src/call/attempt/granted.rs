//! From a grant to its guard, and back if it comes too late.
//!
//! The client rule ([`crate::call::lateness`]) is checked when the answer arrives, and again after any sleep until the
//! grant's start, which also catches a process that stalled meanwhile.

use super::ask::Step;
use super::{AttemptDriver, NextTry};
use crate::call::CheckedCall;
use crate::call::guard::{Guard, LiveGrant};
use crate::call::lateness::Lateness;
use crate::client::Owner;
use crate::clock::Moment;
use crate::limits::RETRY_IN_MAX;
use crate::routing::latency::SampleId;
use crate::routing::shard_table::ShardKey;
use crate::transport::failure::{Cause, Failure};
use crate::transport::retry::backoff;
use crate::{Answer, Error, Ticket};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::TargetName;
use weir_proto::frame::Admitted;

/// The released name of this module in log filters.
const LOG: &str = "weir_client::attempt::granted";

/// An ask that was answered.
pub(super) struct Exchange {
    pub(super) shard: ShardKey,
    /// The reply window that it asked for.
    pub(super) wanted: Duration,
    pub(super) asked_at: Moment,
    pub(super) received_at: Moment,
    pub(super) sample: SampleId,
}

/// What an attempt needs to go on if its guard comes back unused.
pub(crate) struct Resumption {
    call: Arc<CheckedCall>,
    ticket: Ticket,
    deadline_at: Option<Instant>,
    futile_renewals: u32,
}

impl Resumption {
    pub(crate) fn target(&self) -> &TargetName {
        &self.call.target
    }
}

impl AttemptDriver {
    /// Continues an attempt whose guard missed its window. The next ask undoes the grant; dropping this cancels it.
    pub(crate) fn resume(owner: Arc<Owner>, from: &Resumption, missed: &Lateness) -> AttemptDriver {
        // The first ask of a hot key may have got an ordinary grant, and the guard's holder can use no other.
        let call = if from.call.is_for_many() {
            Arc::new(from.call.for_one())
        } else {
            from.call.clone()
        };
        let mut attempt = AttemptDriver::new(owner, call, None, from.deadline_at);
        attempt.ticket = from.ticket;
        attempt.next_try = NextTry::Repeated;
        attempt.note_late(missed);
        if !missed.can_grow() {
            // The next guard will probably be late too. As for late answers, only the first is replaced at once.
            attempt.futile_renewals = from.futile_renewals.saturating_add(1);
            let jitter = attempt.owner.shared.rng.jitter();
            let pauses = from.futile_renewals.checked_sub(1);
            attempt.first_pause = pauses.map(|pauses| backoff(pauses, jitter));
        }
        attempt
    }

    /// Sleeps until the grant's start and returns it, unless it would be used too late.
    pub(super) async fn use_grant(
        &mut self,
        exchange: Exchange,
        admitted: Admitted,
    ) -> Result<Step, Error> {
        let Exchange {
            shard,
            wanted,
            asked_at,
            received_at,
            mut sample,
        } = exchange;
        let start_in = Duration::from_micros(admitted.start_in_us);
        let Some(id) = admitted.grant.filter(|_| start_in <= RETRY_IN_MAX) else {
            return Err(Error::Internal {
                message: "grant without an id or a valid start".to_owned(),
            });
        };
        let took = received_at.at_most_since(asked_at);
        let mut lateness = Lateness::new(asked_at, took, wanted, &admitted);
        let mut in_time = lateness.check(received_at);
        if lateness.was_in_time() && start_in > Duration::ZERO {
            let cleanup = self.state.awaits_start();
            received_at.sleep_for(start_in).await;
            self.state.cleaned_up_by(cleanup);
            in_time = lateness.check(Moment::now());
            let shard_table = &self.owner.shared.shard_table;
            sample = shard_table.latency(shard, |it| it.used(sample, lateness.late_by()));
        }
        // Nothing waits between the last check and the caller, so it decides.
        if !in_time {
            let cause = if lateness.can_grow() {
                Cause::WindowTooShort
            } else {
                Cause::Late
            };
            let message = self.note_late(&lateness);
            return Ok(Step::Failed(Failure::sent(cause, message)));
        }
        self.state.admitted();
        self.window_min = Duration::ZERO;
        let grant = LiveGrant {
            id,
            shard,
            calls: admitted.calls,
            validity_us: admitted.validity_us,
            resumption: Resumption {
                call: self.call.clone(),
                ticket: self.ticket,
                deadline_at: self.deadline_at,
                futile_renewals: std::mem::take(&mut self.futile_renewals),
            },
            lateness: Mutex::new(lateness),
            sample: Mutex::new(sample),
        };
        let guard = Guard::granted(self.owner.clone(), grant, admitted);
        Ok(Step::Done(Answer::Admitted(guard)))
    }

    /// Counts a late grant, and asks for a longer window from now on. Returns a message for people.
    fn note_late(&mut self, lateness: &Lateness) -> String {
        self.owner.shared.counters.late_answers.add(1);
        self.state.doubted();
        self.window_min = lateness.next_window();
        let message = format!(
            "a grant is {} us late, more than the reply window of {} us",
            lateness.late_by().as_micros(),
            lateness.window().as_micros()
        );
        tracing::debug!(target: LOG, target_name = %self.call.target, "{message}");
        message
    }
}
