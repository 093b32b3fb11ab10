//! One attempt of one call: its asks, and how their answers are handled.
//!
//! **Numbering.** Every send takes the next ask number. Answers to older numbers are never read: their futures
//! are dropped before the next ask is sent.

mod granted;
mod sleep;
mod unanswered;

use self::granted::Exchange;
pub(crate) use self::granted::Resumption;
use crate::answer::{Deferral, Origin, RejectReason, Rejection};
use crate::breaker::Verdict;
use crate::call::CheckedCall;
use crate::client::{Owner, pause_before};
use crate::clock::Moment;
use crate::connections::Timed;
use crate::failure::Failure;
use crate::guard::Guard;
use crate::lateness::given_us;
use crate::lock::lock;
use crate::retry::{Next, Purpose, RetryState, TryFailure};
use crate::rpc::Traced;
use crate::shard_table::ShardKey;
use crate::wake_registry::Waiting;
use crate::{Answer, Error, Ticket};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::limits::CALLER_DURATION_MAX;
use weir_admission::planted::Bug;
use weir_proto::v1::{self, AdmitRequest, AdmitResponse, admit_response::Decision};

/// Drives one attempt; see the module.
pub(crate) struct AttemptDriver {
    owner: Arc<Owner>,
    call: Arc<CheckedCall>,
    ticket: Ticket,
    /// The call's own deadline.
    deadline_at: Option<Instant>,
    /// The shortest reply window to ask for: zero, unless a grant came too late.
    window_min: Duration,
    /// Guards in a row that missed a window that cannot grow, and the pause that they cause before the next decision.
    futile_renewals: u32,
    first_pause: Option<Duration>,
    /// True if the next decision is certain to follow when a deferral says so.
    is_punctual: bool,
    /// True while nothing tells whether another run of the same work has used the attempt: its ticket came from
    /// the caller, and no ask was answered yet.
    unconfirmed: bool,
    /// True while nobody else knows the attempt: no ticket for it came from the caller or went there.
    unshared: bool,
    /// True once the call was admitted, and so may have been sent.
    admitted: bool,
    /// True while dropping this cancels whatever the attempt may have got.
    cancel_on_drop: bool,
    /// True if the next decision counts as a new try for the retry budget: not after a missing or late answer.
    is_new: bool,
    /// Set if the caller waits in this process and can be woken.
    waiting: Option<Waiting>,
    /// Set if the client chose the last pause itself, for lack of a usable answer.
    local_pause: Option<LocalPause>,
    /// Set once the last pause was cut short: when it ends now.
    woken_until: Mutex<Option<Instant>>,
}

/// A pause chosen by the client, for lack of a usable answer.
#[derive(Clone, Copy)]
struct LocalPause {
    shard: ShardKey,
    /// The node asked the client not to return before this.
    not_before: Instant,
}

/// The result of one pass of the ask loop.
enum Step {
    Done(Answer),
    /// The try failed, with a message for people. `silent` if it counts as a missing answer.
    TryFailure {
        failure: TryFailure,
        message: String,
        silent: bool,
    },
    /// The routes were fetched; nothing was asked yet.
    Routed,
}

/// The state of one decision.
struct DecisionState {
    started_at: Instant,
    /// No asks after this.
    until: Instant,
    retries: RetryState,
    /// Since when no answer has come, if the last try got none.
    silent_since: Option<Instant>,
    /// The last failure, with a message for people. A try that was cut short does not replace another.
    failure: Option<(TryFailure, String)>,
    may_have_happened: bool,
    /// Whether the last try that had its full time was wasted (see `shard_backoff`).
    wasted: bool,
    /// The shard whose retry budget has counted this decision as a try.
    counted_for: Option<ShardKey>,
}

impl DecisionState {
    /// Records a failed try, see [`Step::TryFailure`].
    fn failed(&mut self, failure: TryFailure, message: String, silent: bool) {
        let cut_short = matches!(failure, TryFailure::NoAnswer { .. }) && !silent;
        if !cut_short {
            self.wasted = failure.is_wasted();
        }
        if !cut_short || self.failure.is_none() {
            self.failure = Some((failure, message));
        }
    }
}

impl AttemptDriver {
    /// A new attempt, or the attempt of a ticket. Dropping a new attempt midway cancels it; one with a ticket
    /// belongs to the holder of the ticket.
    ///
    /// A ticket that was stored as text continues as a new attempt, which inherits the place: an earlier run of the
    /// work may have sent the call, and the next ask of the same attempt would refund it.
    pub(crate) fn new(
        owner: Arc<Owner>,
        call: Arc<CheckedCall>,
        ticket: Option<Ticket>,
        deadline_at: Option<Instant>,
    ) -> AttemptDriver {
        // Why a call with a ticket was deferred is unknown here, so it does not count as new.
        let is_new = ticket.is_none();
        let cancel_on_drop = is_new;
        let ticket = ticket.filter(|ticket| !ticket.stored);
        let unconfirmed = ticket.is_some();
        let ticket = ticket.unwrap_or_else(|| Ticket::new(&owner.shared.rng));
        AttemptDriver {
            owner,
            call,
            ticket,
            deadline_at,
            window_min: Duration::ZERO,
            futile_renewals: 0,
            first_pause: None,
            is_punctual: false,
            unconfirmed,
            unshared: !unconfirmed,
            admitted: false,
            cancel_on_drop,
            is_new,
            waiting: None,
            local_pause: None,
            woken_until: Mutex::new(None),
        }
    }

    /// Continues as a new attempt of the same admission. It inherits the place in line, and leaves the charge of a
    /// call that may have been sent.
    fn start_new_attempt(&mut self) {
        self.ticket = Ticket::new(&self.owner.shared.rng);
        self.unconfirmed = false;
        self.unshared = true;
        self.admitted = false;
        if self.waiting.is_some() {
            self.enable_wakes();
        }
    }

    pub(crate) fn deadline_at(&self) -> Option<Instant> {
        self.deadline_at
    }

    /// `at`, or the deadline if that comes first.
    fn or_deadline(&self, at: Instant) -> Instant {
        self.deadline_at.map_or(at, |deadline| deadline.min(at))
    }

    /// When the time of a decision is used up.
    fn decide_by(&self, started_at: Instant) -> Instant {
        self.or_deadline(started_at + self.owner.shared.answer_within(&self.call.target))
    }

    /// The result belongs to the caller: dropping this cancels nothing.
    fn keep_if_dropped(&mut self) {
        self.cancel_on_drop = false;
        self.unshared = false;
    }

    /// Decides and sleeps in turn, until the call is admitted or cannot be. Dropping the future cancels the attempt.
    pub(crate) async fn wait(mut self) -> Result<Guard, Error> {
        self.enable_wakes();
        self.is_punctual = true;
        loop {
            let deferral = match self.decide().await? {
                Answer::Admitted(guard) => return Ok(guard),
                Answer::Rejected(rejection) => return Err(Error::Rejected(rejection)),
                Answer::Deferred(deferral) => deferral,
            };
            self.cancel_on_drop = true;
            let pause = pause_before(&deferral, self.deadline_at).ok_or(Error::DeadlinePassed)?;
            self.sleep(pause).await;
            if Bug::WakeTakenForGrant.is_planted()
                && lock(&self.woken_until).is_some()
                && let Answer::Admitted(guard) =
                    self.go_ungated(self.owner.shared.shard_of(&self.call.target))
            {
                return Ok(guard);
            }
        }
    }

    /// Asks until there is an answer, the mode decides, or the time for one decision is used up.
    pub(crate) async fn decide(&mut self) -> Result<Answer, Error> {
        if let Some(pause) = self.first_pause.take() {
            tokio::time::sleep_until(self.or_deadline(Instant::now() + pause)).await;
        }
        let started = Instant::now();
        if self.deadline_at.is_some_and(|deadline| deadline <= started) {
            return Err(Error::DeadlinePassed);
        }
        let mut decision = DecisionState {
            started_at: started,
            until: self.decide_by(started),
            retries: RetryState::new(Purpose::Decision),
            silent_since: None,
            failure: None,
            may_have_happened: false,
            wasted: false,
            counted_for: None,
        };
        self.local_pause = None;
        *lock(&self.woken_until) = None;
        if self.admitted {
            self.start_new_attempt();
        }
        let answer = self.ask_until(&mut decision).await?;
        if answer.is_usable() {
            let shared = &self.owner.shared;
            shared
                .shard_table
                .usable_answer(shared.shard_of(&self.call.target));
        }
        let counters = &self.owner.shared.counters;
        match &answer {
            Answer::Admitted(guard) if guard.is_ungated() => {}
            Answer::Admitted(_) => counters.admitted.add(1),
            Answer::Deferred(deferral) => {
                counters.deferred.add(1);
                counters
                    .deferred_locally
                    .add(u64::from(deferral.is_local()));
                self.is_new = match deferral.origin {
                    Origin::Cluster | Origin::Overloaded => true,
                    Origin::LateAnswer | Origin::NoAnswer | Origin::LocalShare => false,
                };
            }
            Answer::Rejected(_) => counters.rejected.add(1),
        }
        Ok(answer)
    }

    async fn ask_until(&mut self, decision: &mut DecisionState) -> Result<Answer, Error> {
        // Set when the next ask follows without a pause, after a hint for example: it need not wait for its
        // turn again.
        let mut ask_at_once = false;
        loop {
            let shared = self.owner.shared.clone();
            let shard = shared.shard_of(&self.call.target);
            let asked_at = Instant::now();
            if let Verdict::UseMode { since } = shared.shard_table.verdict(shard, asked_at) {
                return self.decide_by_mode(shard, since, decision);
            }
            if !ask_at_once && !self.may_ask(shard, decision).await {
                if Instant::now() < decision.until {
                    continue;
                }
                return self.give_up(shard, decision);
            }
            let (failure, message, silent) = match self.ask(shard, decision).await? {
                Step::Done(answer) => return Ok(answer),
                Step::Routed => continue,
                Step::TryFailure {
                    failure,
                    message,
                    silent,
                } => (failure, message, silent),
            };
            let now = Instant::now();
            decision.silent_since = match failure {
                TryFailure::NotLeader { .. } => Some(decision.silent_since.unwrap_or(asked_at)),
                TryFailure::NoAnswer { .. } if silent => {
                    let since = decision.silent_since.unwrap_or(asked_at);
                    if self.missed(shard, since, now) {
                        continue;
                    }
                    Some(since)
                }
                TryFailure::NoAnswer { .. } => decision.silent_since,
                TryFailure::Full => {
                    // A full node says nothing about the shard: this neither begins nor ends a silence.
                    if shared.shard_table.is_silent(shard) && self.missed(shard, asked_at, now) {
                        continue;
                    }
                    decision.silent_since
                }
                TryFailure::WindowTooShort
                | TryFailure::Late
                | TryFailure::Stale
                | TryFailure::Overloaded { .. } => None,
            };
            decision.failed(failure, message, silent);
            // An ask whose answer cannot come in time would only be held against the node.
            let answered_at = now + shared.shard_table.latency(shard, |it| it.shortest());
            let remaining = decision.until.saturating_duration_since(answered_at);
            let jitter = shared.rng.jitter();
            match decision.retries.after(failure, remaining, jitter) {
                Next::Send(pause) => {
                    ask_at_once = pause.is_zero();
                    if !ask_at_once && decision.silent_since.is_some() {
                        shared.shard_table.limit_asks(shard, now + pause);
                    }
                    if decision.retries.costs(failure) && !self.may_retry(shard, now) {
                        shared.counters.retries_withheld.add(1);
                        return self.give_up(shard, decision);
                    }
                    shared.counters.retries.add(1);
                    tokio::time::sleep(pause).await;
                }
                Next::Stop => return self.give_up(shard, decision),
            }
        }
    }

    /// True if a try that may have left work at the node may be retried in this decision.
    fn may_retry(&self, shard: ShardKey, now: Instant) -> bool {
        let shard_table = &self.owner.shared.shard_table;
        !shard_table.is_backing_off(shard, now) && shard_table.spend_retry(shard)
    }

    /// True if this call may ask now. Otherwise another call asks on behalf of all: waits for its result, or
    /// until it is time to check again.
    async fn may_ask(&self, shard: ShardKey, decision: &DecisionState) -> bool {
        let shard_table = &self.owner.shared.shard_table;
        let mut recovered = pin!(shard_table.recovered());
        // Subscribe before checking, so that no notification is missed.
        recovered.as_mut().enable();
        let Err(next_at) = shard_table.may_ask(shard, Instant::now()) else {
            return true;
        };
        tokio::select! {
            biased;
            () = recovered => {}
            () = tokio::time::sleep_until(next_at.min(decision.until)) => {}
        }
        false
    }

    /// Sends the next ask, or first fetches the routes.
    async fn ask(&mut self, shard: ShardKey, decision: &mut DecisionState) -> Result<Step, Error> {
        let shared = self.owner.shared.clone();
        let remaining = decision.until.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            return self.handle_failure(Failure::cut_short(remaining));
        }
        let forecast = shared.shard_table.forecast(shard);
        let window = forecast.window.max(self.window_min);
        let mut timeout = shared
            .options
            .try_timeout
            .given(forecast.per_try.max(window));
        if shared.shard_table.is_backing_off(shard, Instant::now()) {
            // This decision has only one try: give a slow node time to answer.
            timeout = timeout.saturating_mul(2);
        }
        let timeout = timeout.min(remaining);
        if decision.counted_for.replace(shard) != Some(shard) && self.is_new {
            shared.shard_table.count_try(shard);
        }
        let sent = match shard {
            None => match shared.learn_routes(timeout).await {
                Ok(()) => {
                    // Now the distance is known.
                    decision.until = self.decide_by(decision.started_at);
                    return Ok(Step::Routed);
                }
                Err(failure) => Err(failure),
            },
            Some(_) => {
                let request = Traced {
                    message: self.next_ask(window)?,
                    traceparent: self.call.traceparent.clone(),
                };
                let node = shared.node_for(shard);
                shared.counters.asks.add(1);
                shared.send_timed(shard, &node, request, timeout).await
            }
        };
        match sent {
            Ok(timed) => self.handle_answer(shard, window, timed).await,
            Err(failure) => {
                if shard.is_some() && failure.is_timeout() {
                    shared
                        .shard_table
                        .latency(shard, |it| it.timed_out(timeout));
                }
                decision.may_have_happened |= shard.is_some() && failure.may_have_happened();
                self.handle_failure(failure)
            }
        }
    }

    fn handle_failure(&mut self, failure: Failure) -> Result<Step, Error> {
        let silent = failure.is_missing_answer();
        match failure.into_try_failure() {
            Ok((failure, message)) => Ok(Step::TryFailure {
                failure,
                message,
                silent,
            }),
            Err(error) => {
                if !error.may_have_happened() && self.ticket.ask <= 1 {
                    // The first ask was refused: the attempt holds nothing that could be cancelled.
                    self.cancel_on_drop = false;
                }
                Err(error)
            }
        }
    }

    fn next_ask(&mut self, window: Duration) -> Result<AdmitRequest, Error> {
        let ask = self
            .ticket
            .ask
            .checked_add(1)
            .ok_or_else(|| Error::Invalid {
                message: "the ticket has no ask numbers left: start again without it".to_owned(),
            })?;
        self.ticket.ask = ask;
        let left = self
            .deadline_at
            .map(|at| at.saturating_duration_since(Instant::now()).as_micros());
        Ok(AdmitRequest {
            attempt: self.ticket.attempt,
            ask,
            // Zero would mean no deadline.
            deadline_us: left.map_or(0, |us| {
                let us = u64::try_from(us).unwrap_or(u64::MAX);
                us.clamp(1, CALLER_DURATION_MAX)
            }),
            wake: self.waiting.is_some(),
            answer_within_us: given_us(window),
            ..self.call.ask.clone()
        })
    }

    async fn handle_answer(
        &mut self,
        shard: ShardKey,
        wanted: Duration,
        timed: Timed<AdmitResponse>,
    ) -> Result<Step, Error> {
        let (asked_at, answer) = (timed.handed_at, timed.answer);
        let received_at = Moment::now();
        let took = received_at.at_most_since(asked_at);
        let shard_table = &self.owner.shared.shard_table;
        let sample = shard_table.latency(shard, |it| it.answered(took));
        self.owner
            .note_policy(&self.call.target, answer.policy_version);
        match answer.decision {
            Some(Decision::Admitted(admitted)) => {
                self.unconfirmed = false;
                let exchange = Exchange {
                    shard,
                    wanted,
                    asked_at,
                    received_at,
                    sample,
                };
                self.use_grant(exchange, admitted).await
            }
            Some(Decision::Deferred(deferred)) => {
                self.unconfirmed = false;
                self.keep_if_dropped();
                Ok(Step::Done(Answer::Deferred(Deferral::decided(
                    deferred,
                    self.ticket,
                ))))
            }
            Some(Decision::Rejected(rejected)) => Ok(self.handle_rejection(rejected)),
            None => Err(Error::Internal {
                message: "answer without a decision".to_owned(),
            }),
        }
    }

    fn handle_rejection(&mut self, rejected: v1::Rejected) -> Step {
        let reason = match rejected.reason() {
            v1::RejectReason::NeverFits => RejectReason::NeverFits,
            v1::RejectReason::QueueFull => RejectReason::QueueFull,
            v1::RejectReason::TenantQueueFull => RejectReason::TenantQueueFull,
            v1::RejectReason::Deadline => RejectReason::Deadline,
            v1::RejectReason::IdConflict => RejectReason::IdConflict,
            v1::RejectReason::Unspecified => RejectReason::Other,
            v1::RejectReason::Stale => {
                self.owner.shared.counters.stale_answers.add(1);
                if self.unconfirmed {
                    // The ticket was used since: by an earlier run of the work, which may have sent the call.
                    self.start_new_attempt();
                }
                let message = rejected.message;
                return Step::TryFailure {
                    failure: TryFailure::Stale,
                    message,
                    silent: false,
                };
            }
        };
        self.keep_if_dropped();
        Step::Done(Answer::Rejected(Rejection::decided(reason, rejected)))
    }
}

impl Drop for AttemptDriver {
    fn drop(&mut self) {
        if self.cancel_on_drop && self.ticket.ask > 0 {
            self.owner
                .cancel_later(self.call.target.clone(), self.call.cancel(self.ticket));
        }
    }
}
