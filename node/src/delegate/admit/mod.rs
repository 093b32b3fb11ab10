//! One request for one call: asks until the call may be sent, must wait longer than its caller, or cannot be.
//!
//! ```text
//!      +--------------- a wake, the deferral's time, or the end of the long poll ---------------+
//!      v                                                                                        |
//! --> turn --+--> ask --+-- deferred, and the caller waits ----------------------------------> sleep
//!      ^     |          +-- granted --> sleep until its start --+--> Permit
//!      |     |          |                                       +-- too late --+
//!      |     |          +-- no decision ---------------------------------------+--> pause
//!      |     +--> an outage: the mode decides                                         |
//!      +------------------------------------------------------------------------------+
//! ```
//!
//! `call` has the question and its answers, `turn` what holds an ask back, and `start` the way from a grant to a permit.
//! `window` says when a grant is too late. `long_poll` has the sleep of a request that waits, and `recheck` ends one whose
//! caller loses its rights.

mod call;
mod long_poll;
mod recheck;
mod start;
mod turn;
mod window;

pub(crate) use self::call::{Admission, DelegatedCall, Permit, Upstreams};

use self::call::{check_ticket, check_times};
use self::long_poll::LongPoll;
use self::turn::{Retry, Turn};
use self::window::WantedWindow;
use super::identity::Identity;
use super::outage::{Watch, is_silence};
use super::proxied::starts_too_late;
use super::seal::Ticket;
use super::{Delegate, micros};
use crate::access::Caller;
use crate::error::{internal, malformed};
use crate::limits::{ASK_PAUSE_MAX, ASK_PAUSE_MIN, FAILOVER_AFTER, SEND_WITHIN_MAX};
use futures::future::OptionFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until};
use weir_admission::TargetName;
use weir_proto::call::Cancel;
use weir_proto::convert::admit;
use weir_proto::error::{Reason, WireError};
use weir_proto::v1::{self, admit_response::Decision};

/// A request in progress. Dropping it midway is what happens when its caller hangs up.
pub(super) struct Admitting<'a> {
    pub(super) delegate: &'a Arc<Delegate>,
    pub(super) caller: &'a Caller,
    pub(super) watch: Arc<Watch>,
    /// The fields that all asks of the call have in common.
    pub(super) terms: v1::AdmitRequest,
    pub(super) identity: Identity,
    arrived: Instant,
    pub(super) wait_until: Instant,
    pub(super) deadline_at: Option<Instant>,
    pub(super) send_within: Duration,
    pub(super) fails_over: bool,
    pub(super) is_never_released: bool,
    is_proxied: bool,
    answer_by: Option<Instant>,
    poll: Option<LongPoll<'a>>,
    /// The time that the node needs for itself in the reply window, if a grant has shown that the usual one is too short.
    own_delay: Duration,
    late_grants: u32,
    /// True if the last ask was granted, or its outcome is unknown.
    may_have_grant: bool,
    pause: Duration,
    retry: Retry,
    /// Since when the request has waited for a decision in vain.
    undecided_since: Option<Instant>,
    /// Why the last ask in that time got none.
    last_failure: Option<Reason>,
    /// When the ask that has no answer yet was sent.
    asked_at: Option<Instant>,
    /// True while the call may have a place or a grant that nobody would come back for.
    cancels_on_drop: bool,
}

/// What a request does after an ask.
#[allow(
    clippy::large_enum_variant,
    reason = "it is only returned, and nearly always the answer"
)]
enum Next {
    Answer(Admission),
    /// It sleeps until a wake, or for so long.
    Sleep(Duration),
    /// It asks again at once.
    Ask,
}

impl Delegate {
    /// Decides a call, and resolves when it is time to tell its caller.
    ///
    /// Dropping the future gives up the call's place, unless the call is named and does not wait: its caller may then have
    /// only timed out, and ask again.
    ///
    /// The call is boxed because a future keeps the room for its arguments for as long as a long poll sleeps.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        caller: &Caller,
        call: Box<DelegatedCall>,
    ) -> Result<Admission, WireError> {
        let mut admitting =
            Admitting::begin(self, caller, call).inspect_err(|it| self.count_refusal(it))?;
        if let Some(permit) = admitting.start_prepaid() {
            return Ok(Admission::Granted(permit));
        }
        let answer_by = admitting.answer_by;
        let withdrawal = OptionFuture::from(admitting.withdrawal());
        let admission = tokio::select! {
            biased;
            Some(error) = withdrawal => return Err(error),
            admission = admitting.run() => admission,
            () = sleep_until(answer_by.unwrap_or_else(Instant::now)), if answer_by.is_some() => return Err(admitting.undecided()),
        };
        // A caller that has named its call can ask again. After any other error, nobody will.
        admitting.cancels_on_drop &= admission.is_err() && !admitting.identity.is_named();
        admission
    }
}

impl<'a> Admitting<'a> {
    fn begin(
        delegate: &'a Arc<Delegate>,
        caller: &'a Caller,
        call: Box<DelegatedCall>,
    ) -> Result<Admitting<'a>, WireError> {
        let mut call = *call;
        check_times(&call)?;
        call.tenant = caller.tenant_for(call.tenant);
        let target = TargetName::new(&call.target);
        let target = target.map_err(|rule| malformed("target", rule.to_string()))?;
        let watch = delegate.watch_of(&target)?;
        let ticket = call.naming.ticket.as_deref();
        let ticket = ticket.map(|it| delegate.seal.read(it)).transpose()?;
        check_ticket(&call, ticket.as_ref())?;
        let names = (&*call.target, &*call.tenant);
        let identity = Identity::named(names, call.naming, ticket, delegate.wall())?;
        let identity =
            identity.unwrap_or_else(|| Identity::fresh([delegate.draw(), delegate.draw()]));
        let poll = (!call.wait.is_zero())
            .then(|| LongPoll::begin(delegate, caller, &watch, identity.attempt));
        let upstreams = call.upstreams.map_or_else(Upstreams::default, |it| *it);
        // A client counts the time that its request and the answer wait at this node against the time to send.
        let waited = Duration::from_micros(delegate.shards.overload().reply_window_min_us() / 2);
        let send_within_min = if call.fails_over {
            waited.min(SEND_WITHIN_MAX)
        } else {
            Duration::ZERO
        };
        let now = Instant::now();
        Ok(Admitting {
            poll: poll.transpose()?,
            terms: v1::AdmitRequest {
                target: call.target,
                tenant: call.tenant,
                priority: call.priority,
                admission_id: identity.id.clone(),
                attempt: identity.attempt,
                cost: call.cost,
                cost_max: call.cost_max,
                labels: call.labels,
                upstreams: upstreams.listed,
                avoid: upstreams.avoid,
                affinity: upstreams.affinity,
                dry_run: call.is_peek,
                with_remaining: !call.is_peek,
                ..v1::AdmitRequest::default()
            },
            delegate,
            caller,
            watch,
            identity,
            arrived: now,
            wait_until: now + call.wait,
            deadline_at: call.deadline.map(|it| now + it),
            send_within: call.send_within.max(send_within_min),
            fails_over: call.fails_over,
            is_never_released: call.is_never_released,
            is_proxied: call.is_proxied,
            answer_by: call.answer_by,
            own_delay: Duration::ZERO,
            late_grants: 0,
            may_have_grant: false,
            pause: ASK_PAUSE_MIN,
            retry: Retry::No,
            undecided_since: None,
            last_failure: None,
            asked_at: None,
            cancels_on_drop: false,
        })
    }

    async fn run(&mut self) -> Result<Admission, WireError> {
        let mut is_first_ask = true;
        loop {
            let is_clear = self.retry != Retry::Due
                && self.watch.is_clear()
                && !self.delegate.stopping.is_cancelled();
            let turn = if is_clear {
                Turn::Ask(None)
            } else {
                // Boxed, so that a long poll does not carry it while it sleeps.
                Box::pin(self.await_turn()).await?
            };
            let Turn::Ask(room) = turn else {
                if let Some(admission) = self.decide_by_mode()? {
                    self.cancels_on_drop = false;
                    return Ok(admission);
                }
                self.pause().await;
                continue;
            };
            let is_only_ask = std::mem::take(&mut is_first_ask);
            // Boxed for the same reason.
            let retry_in = match Box::pin(self.ask_once(room, is_only_ask)).await? {
                Next::Answer(admission) => return Ok(admission),
                Next::Sleep(retry_in) => retry_in,
                Next::Ask => continue,
            };
            self.sleep(retry_in).await;
        }
    }

    /// Sends one ask and acts on its decision, or pauses if it gets none. `room` is held until then.
    async fn ask_once(
        &mut self,
        room: Option<OwnedSemaphorePermit>,
        is_only_ask: bool,
    ) -> Result<Next, WireError> {
        let (asked_at, held_before) = (Instant::now(), self.cancels_on_drop);
        let waits = self.poll.is_some() && asked_at < self.wait_until;
        let window = WantedWindow {
            own_delay: self.watch.own_delay().max(self.own_delay),
            send_within: self.send_within,
            for_lag: self.time_to_send() - self.send_within,
        };
        let decided = self.ask(asked_at, waits, window).await;
        drop(room);
        let error = match decided {
            Ok(decision) => return self.follow(decision, asked_at, waits, window).await,
            Err(error) => error,
        };
        if is_silence(&error) {
            if !error.reason.may_have_happened() && self.poll.is_none() {
                self.cancels_on_drop = held_before;
            }
            self.note_silence(&error, asked_at)?;
            self.pause().await;
        } else if error.reason == Reason::Overloaded && waits {
            // The pause bounds these asks, so they need no budget.
            (self.retry, self.undecided_since) = (Retry::No, None);
            let least = self.back_off();
            sleep(self.delegate.pause_after(&error, least)).await;
        } else {
            // A refusal of the only ask has left nothing behind.
            self.cancels_on_drop &= !is_only_ask;
            return Err(error);
        }
        Ok(Next::Ask)
    }

    /// Notes an ask that got no decision. An error if the request gives up.
    fn note_silence(&mut self, error: &WireError, asked_at: Instant) -> Result<(), WireError> {
        self.suspect(asked_at);
        if matches!(
            error.reason,
            Reason::DeadlineExceeded | Reason::OutcomeUnknown
        ) {
            self.watch.timed_out();
        }
        (self.retry, self.last_failure) = (Retry::Due, Some(error.reason));
        let since = *self.undecided_since.get_or_insert(asked_at);
        // An ask that had all the time that was left would have even less.
        let is_hopeless = error.reason == Reason::DeadlineExceeded
            && (self.answer_by).is_some_and(|by| by <= asked_at + self.watch.patience(false));
        if is_hopeless || Instant::now() >= self.give_up_at(since) {
            return Err(self.undecided());
        }
        Ok(())
    }

    async fn ask(
        &mut self,
        now: Instant,
        waits: bool,
        window: WantedWindow,
    ) -> Result<Decision, WireError> {
        // The rules take 0 for no deadline. A start within the horizon is never too late for them.
        let left = |at: Instant| micros(at.saturating_duration_since(now)).max(1);
        let ask = v1::AdmitRequest {
            ask: self.identity.next_ask(),
            deadline_us: self.deadline_at.map_or(0, left),
            wake: waits,
            answer_within_us: micros(window.total()),
            ..self.terms.clone()
        };
        if let Some(poll) = &mut self.poll {
            poll.sleeper.reset();
        }
        self.cancels_on_drop |=
            self.poll.is_some() || self.answer_by.is_some() || !self.identity.is_named();
        let context = self.delegate.context(self.caller, self.patience(now));
        self.asked_at = Some(now);
        let is_repeated = std::mem::replace(&mut self.may_have_grant, true);
        let decided = self.delegate.handler.admit_here(&context, ask.into()).await;
        self.asked_at = None;
        let response = admit::write(decided?);
        self.watch.answered(
            now.elapsed(),
            Duration::from_micros(response.home_within_us),
        );
        let decision = response.decision.ok_or_else(|| internal("no decision"))?;
        let (outages, holder) = (&self.delegate.outages, self.caller.holder());
        self.may_have_grant = matches!(decision, Decision::Admitted(_));
        // A grant that may only repeat or replace an earlier one shows nothing about the room for other calls.
        if !(is_repeated && self.may_have_grant) {
            outages.learn(holder, &self.terms, &decision, now, |it| {
                self.counted_by(it)
            });
        }
        Ok(decision)
    }

    /// Acts on a decision.
    async fn follow(
        &mut self,
        decision: Decision,
        asked_at: Instant,
        waits: bool,
        window: WantedWindow,
    ) -> Result<Next, WireError> {
        (self.pause, self.undecided_since, self.last_failure) = (ASK_PAUSE_MIN, None, None);
        // A grant is a success only if it can be used.
        if !matches!(decision, Decision::Admitted(_)) {
            self.end_retry();
        }
        let admission = match decision {
            Decision::Admitted(_) if self.terms.dry_run => {
                Some(Admission::Granted(Permit::of_peek(false)))
            }
            Decision::Admitted(admitted) if self.is_too_late(&admitted) => {
                self.give_up();
                Some(Admission::Rejected(starts_too_late(&admitted)))
            }
            Decision::Admitted(admitted) => {
                self.identity.confirm();
                let permit = self.start(admitted, asked_at, window).await?;
                permit.map(Admission::Granted)
            }
            Decision::Deferred(deferred) if waits => {
                self.identity.confirm();
                self.late_grants = 0;
                return Ok(Next::Sleep(Duration::from_micros(deferred.retry_in_us)));
            }
            Decision::Deferred(deferred) => Some(Admission::Deferred(deferred, self.ticket())),
            Decision::Rejected(rejected) => {
                let is_stale = rejected.reason() == v1::RejectReason::Stale;
                if is_stale && self.repeats_ungated() {
                    return Ok(Next::Answer(self.put_off().await));
                }
                let leaps = is_stale && self.identity.leap(self.delegate.wall());
                (!leaps).then(|| Admission::Rejected(self.explained(rejected)))
            }
        };
        if admission.is_some() {
            self.end_retry();
        }
        Ok(admission.map_or(Next::Ask, Next::Answer))
    }

    /// Adds the limit that a call has missed its deadline for. The rules name only some, but this is the usual 429 of a proxy.
    fn explained(&self, mut rejected: v1::Rejected) -> v1::Rejected {
        // The message about credit or a restore names its limit, and says more.
        let is_explained = (rejected.own_limit.as_ref())
            .is_some_and(|it| it.restored || (it.credit && rejected.spent == Some(true)));
        if is_explained || rejected.reason() != v1::RejectReason::Deadline {
            return rejected;
        }
        if rejected.limit.is_empty() {
            let ask = v1::AdmitRequest {
                ask: self.identity.last_ask() + 1,
                ..self.terms.clone()
            };
            let limit = self.delegate.handler.binding_limit(self.caller, ask.into());
            rejected.limit = limit.map(|it| it.to_string()).unwrap_or_default();
        }
        if !rejected.limit.is_empty() {
            rejected.message = format!(
                "limit {:?} has no room for the call in time",
                rejected.limit
            );
        }
        rejected
    }

    /// Pauses after an ask without a decision, with backoff and jitter.
    async fn pause(&mut self) {
        let least = self.back_off();
        sleep(least + self.delegate.part_of(least)).await;
    }

    /// The least time of the next pause, which doubles with each call.
    fn back_off(&mut self) -> Duration {
        let half = self.pause / 2;
        self.pause = ASK_PAUSE_MAX.min(self.pause * 2);
        half
    }

    pub(super) fn ticket(&self) -> Option<String> {
        if self.terms.dry_run {
            return None;
        }
        Some(self.delegate.seal.write(&Ticket {
            target: self.terms.target.clone(),
            tenant: self.terms.tenant.clone(),
            id: self.identity.id.clone(),
            attempt: self.identity.attempt,
            ask: self.identity.last_ask(),
            is_routed: !self.terms.upstreams.is_empty(),
        }))
    }

    /// True if an ask of this attempt may have got a grant that nobody has heard of. A named call may also have asked before
    /// this request.
    pub(super) fn may_have_grant(&self) -> bool {
        self.cancels_on_drop || self.identity.is_named()
    }

    /// Cancels whatever the asks so far have got.
    fn give_up(&mut self) {
        self.cancels_on_drop = false;
        let mut cancel = Cancel::default();
        cancel.target.clone_from(&self.terms.target);
        cancel.tenant.clone_from(&self.terms.tenant);
        cancel.admission_id.clone_from(&self.identity.id);
        (cancel.attempt, cancel.ask) = (self.identity.attempt, self.identity.last_ask());
        self.delegate.cancel_later(self.caller, cancel);
    }
}

impl Drop for Admitting<'_> {
    fn drop(&mut self) {
        if self.poll.is_some() {
            self.delegate.metrics.long_polls.dec();
        }
        // A proxy that waits for 20 ms never sees an ask fail, and still has to learn of an outage.
        if let Some(asked_at) = self.asked_at {
            self.suspect(asked_at);
        }
        if self.cancels_on_drop && !self.terms.dry_run {
            self.give_up();
        }
    }
}

/// The error for a call whose shard does not answer.
pub(super) fn no_decision() -> WireError {
    let message = "this node gets no decision from the leader of the target's shard";
    WireError::new(Reason::NoQuorum, message).retry_after(FAILOVER_AFTER)
}
