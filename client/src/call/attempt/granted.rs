//! From a grant to its guard, and back if it comes too late.
//!
//! The client rule ([`crate::call::lateness`]) is checked when the answer arrives, and again after any sleep until the
//! grant's start, which also catches a process that stalled meanwhile.

use super::ask::Step;
use super::{AttemptDriver, NextTry};
use crate::call::CheckedCall;
use crate::call::guard::{Guard, LiveGrant, release_of};
use crate::call::lateness::Lateness;
use crate::client::Owner;
use crate::clock::Moment;
use crate::limits::{RETRY_IN_MAX, TRY_STRETCH_MAX};
use crate::lock::lock;
use crate::routing::latency::SampleId;
use crate::routing::shard_table::ShardKey;
use crate::transport::failure::{Cause, Failure};
use crate::transport::retry::backoff;
use crate::{Answer, Error, Outcome, Ticket};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::TargetName;
use weir_proto::frame::Admitted;
use weir_proto::v1;

/// The released name of this module in log filters.
const LOG: &str = "weir_client::attempt::granted";

/// An ask that was answered.
pub(super) struct Exchange {
    pub(super) shard: ShardKey,
    /// The reply window that the ask requested.
    pub(super) wanted: Duration,
    pub(super) asked_at: Moment,
    pub(super) received_at: Moment,
    /// An upper bound of the time from `asked_at` to `received_at`.
    pub(super) took: Duration,
    pub(super) sample: SampleId,
}

/// A grant that has no guard yet.
pub(super) struct ArrivedGrant {
    id: v1::Grant,
    exchange: Exchange,
    lateness: Lateness,
    admitted: Admitted,
}

/// The state with which an attempt goes on if its guard comes back unused.
pub(crate) struct Resumption {
    call: Arc<CheckedCall>,
    ticket: Ticket,
    has_ticket: bool,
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
        (attempt.ticket, attempt.has_ticket) = (from.ticket, from.has_ticket);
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

    /// Goes on with a grant that has just come.
    pub(super) fn use_grant(&mut self, exchange: Exchange, admitted: Admitted) -> Step {
        let start_in = Duration::from_micros(admitted.start_in_us);
        let Some(id) = admitted.grant.filter(|_| start_in <= RETRY_IN_MAX) else {
            return Step::Done(Err(Error::internal("grant without an id or a valid start")));
        };
        if self.call.is_routed() && self.call.listed(&admitted.upstream).is_none() {
            return Step::Done(Err(self.return_unrouted(id)));
        }
        let lateness = Lateness::new(exchange.asked_at, exchange.took, exchange.wanted, &admitted);
        let grant = ArrivedGrant {
            id,
            exchange,
            lateness,
            admitted,
        };
        if lateness.was_in_time() && start_in > Duration::ZERO {
            return Step::Early(Box::new(grant));
        }
        self.hand_out(grant)
    }

    /// Refunds the grant of a routed call that names none of its upstreams. A node of version 1.0 ignores the list.
    #[cold]
    fn return_unrouted(&mut self, id: v1::Grant) -> Error {
        // The release ends the attempt, so nothing is left to cancel.
        self.state.admitted();
        let target = &self.call.target;
        let mut release = release_of(Outcome::NotSent, BTreeMap::new(), None);
        (release.target, release.grant) = (target.as_str().to_owned(), Some(id));
        self.owner.release_later(target.clone(), release);
        Error::invalid(
            "upstreams need feature level 5, and the node has chosen none; upgrade all nodes and run \
                      `weir ctl upgrade`, or give the call the label provider instead",
        )
    }

    /// Sleeps until the grant's start, and checks it again.
    pub(super) async fn await_start(&mut self, mut grant: ArrivedGrant) -> Step {
        let (exchange, lateness) = (&mut grant.exchange, &mut grant.lateness);
        let cleanup = self.state.awaits_start();
        let start_in = Duration::from_micros(grant.admitted.start_in_us);
        exchange.received_at.sleep_for(start_in).await;
        self.state.cleaned_up_by(cleanup);
        lateness.check(Moment::now());
        let shard_table = &self.owner.shared.shard_table;
        exchange.sample = shard_table.latency(exchange.shard, |it| {
            it.used(exchange.sample, lateness.late_by())
        });
        self.hand_out(grant)
    }

    /// Makes the guard, unless the grant is late. Nothing waits between the last check and the caller, so that one decides.
    fn hand_out(&mut self, grant: ArrivedGrant) -> Step {
        let (exchange, lateness, admitted) = (grant.exchange, grant.lateness, grant.admitted);
        if !lateness.permits_call() {
            let cause = if lateness.can_grow() {
                Cause::WindowTooShort
            } else {
                Cause::Late
            };
            let message = self.note_late(&lateness);
            return Step::Failed(Failure::sent(cause, message));
        }
        let has_ticket = self.caller_has_ticket();
        self.state.admitted();
        self.window_min = Duration::ZERO;
        let grant = LiveGrant {
            id: grant.id,
            shard: exchange.shard,
            calls: admitted.calls,
            validity_us: admitted.validity_us,
            usage_rules: admitted.usage_rules.clone(),
            resumption: Resumption {
                call: self.call.clone(),
                ticket: self.ticket,
                has_ticket,
                deadline_at: self.deadline_at,
                futile_renewals: std::mem::take(&mut self.futile_renewals),
            },
            lateness: Mutex::new(lateness),
            sample: Mutex::new(exchange.sample),
        };
        let upstream = self.call.listed(&admitted.upstream);
        let guard = Guard::granted(self.owner.clone(), grant, admitted);
        Step::Done(Ok(Answer::Admitted(
            guard.bound_for(upstream, self.deadline_at),
        )))
    }

    /// Counts a late grant, and asks for a longer window from now on. Returns a message for people.
    fn note_late(&mut self, lateness: &Lateness) -> String {
        lock(&self.owner.shared.counts).late_answers += 1;
        self.state.mark_in_doubt();
        self.window_min = lateness.next_window();
        let (shared, shard) = (&self.owner.shared, self.shard());
        if lateness.can_grow() && !shared.shard_table.spend_retry(shard) {
            // Without a budget for further replacements, any grant that comes before the timeout has to do.
            let timeout = shared.try_timeout(shard).min(TRY_STRETCH_MAX);
            self.window_min = self.window_min.max(timeout);
        }
        let message = format!(
            "a grant is {} us late, more than the reply window of {} us",
            lateness.late_by().as_micros(),
            lateness.window().as_micros()
        );
        tracing::debug!(target: LOG, target_name = %self.call.target, "{message}");
        message
    }
}
