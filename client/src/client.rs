//! The public client.

use crate::background::{self, BackgroundJob, BackgroundJobKind};
use crate::call::CheckedCall;
use crate::call::attempt::AttemptDriver;
use crate::call::prepaid::Prepaid;
use crate::call::turn::Turn;
use crate::limits::{DRAIN_MAX, JOBS_QUEUED_MAX};
use crate::lock::lock;
use crate::shared::Shared;
use crate::stats::{OverloadStats, PrepaidStats, Stats};
use crate::transport::credentials::Channel;
use crate::{Answer, Call, Deferral, Error, Guard, Mode, Options, OptionsError, Ticket};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio::task::JoinHandle;
use tokio::task::coop::consume_budget;
use tokio::time::Instant;
use tonic::transport::Endpoint;
use weir_admission::TargetName;
use weir_proto::frame::Charged;
use weir_proto::v1::{CancelStatus, ReleaseRequest};

/// A client of one cluster. Cheap to clone: clones share routes, connections and counters.
///
/// All clones share one background task. It ends when the last clone and the last of their guards are dropped,
/// after at most [`DRAIN_MAX`] to deliver what is pending.
#[derive(Clone)]
pub struct Client {
    pub(crate) owner: Arc<Owner>,
    /// The state of prepaid grants; `None` unless the options ask for them.
    prepaid: Option<Arc<Prepaid>>,
}

/// Keeps the background task alive: dropping the last owner closes the task's queue, which ends it.
pub(crate) struct Owner {
    pub(crate) shared: Arc<Shared>,
    jobs: mpsc::Sender<BackgroundJob>,
    background: JoinHandle<()>,
}

/// The answer to [`Client::cancel`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cancellation {
    /// A place in the queue was given up.
    PlaceDropped,
    /// An unused grant and its charge were returned.
    GrantRefunded,
    /// There was nothing to cancel.
    Nothing,
    /// The cluster has seen a newer ask or attempt: nothing changed.
    Stale,
}

impl Client {
    /// Validates the options and creates a client. Sends nothing: the cluster may be down.
    ///
    /// Must be called inside a tokio runtime with I/O and timers enabled, which runs the connections and the
    /// background task. It has to last as long as the client; callers may be in other runtimes.
    pub fn new(options: Options) -> Result<Client, OptionsError> {
        let prepaid = options.prepaid.then(|| Arc::new(Prepaid::new()));
        let shared = Arc::new(Shared::new(options)?);
        let (jobs, queue) = mpsc::channel(JOBS_QUEUED_MAX);
        let background = shared.runtime.spawn(background::run(shared.clone(), queue));
        let owner = Arc::new(Owner {
            shared,
            jobs,
            background,
        });
        Ok(Client { owner, prepaid })
    }

    /// Connects to one certain node with this client's credentials, for requests without routing and retries.
    ///
    /// Fails with [`Error::Denied`] if the node is not trusted, and [`Error::Unavailable`] if it cannot be reached.
    pub async fn connect(&self, endpoint: Endpoint) -> Result<Channel, Error> {
        self.owner.shared.connections.dialer.connect(endpoint).await
    }

    /// Sends further requests with this token, over new connections if it has changed. No part of the stable interface.
    ///
    /// # Errors
    /// The text is no token, so the last one stays in force.
    #[doc(hidden)]
    pub fn replace_token(&self, token: &str) -> Result<(), crate::OptionsError> {
        let connections = &self.owner.shared.connections;
        if connections.dialer.replace_token(token)? {
            connections.reconnect_all();
        }
        Ok(())
    }

    /// Asks once whether the call may start now.
    ///
    /// Without a ticket this is a new attempt. With the ticket of a deferral the call returns to its place in
    /// the queue. `Admitted` is returned when it is time to send, which may be up to the policy's horizon (30 ms by
    /// default) after the decision. Takes at most [`Options::answer_within`] plus the horizon, or until the
    /// call's deadline.
    ///
    /// Dropping the future of a new attempt cancels its place or grant. With a ticket the place is kept for the
    /// next try, but a call that was just admitted may be charged again: better wait for the answer.
    ///
    /// A call without a ticket starts on a [prepaid](Options::prepaid) grant if its key has one cached, and otherwise asks.
    pub async fn try_admit(&self, call: &Call, ticket: Option<Ticket>) -> Result<Answer, Error> {
        let deadline_at = deadline_of(call);
        if ticket.is_none()
            && self.prepaid.is_some()
            && let Some(answer) = self.decide_prepaid(call, deadline_at).await?
        {
            return Ok(answer);
        }
        let mut attempt = self.owner.attempt(call, ticket, deadline_at)?;
        attempt.decide().await
    }

    fn prepaid_for(&self, call: &Call) -> Option<&Arc<Prepaid>> {
        self.prepaid.as_ref().filter(|_| call.may_be_prepaid())
    }

    /// Decides a call on a prepaid grant. Returns `None` if the call has to ask singly.
    pub(crate) async fn decide_prepaid(
        &self,
        call: &Call,
        deadline_at: Option<Instant>,
    ) -> Result<Option<Answer>, Error> {
        let Some(prepaid) = self.prepaid_for(call) else {
            return Ok(None);
        };
        consume_budget().await;
        let missed = match prepaid.start(&self.owner, call, deadline_at) {
            Ok(guard) => return Ok(Some(Answer::Admitted(guard))),
            Err(None) => return Ok(None),
            Err(Some(missed)) => missed,
        };
        Box::pin(missed.decide(call, deadline_at)).await
    }

    /// Starts the call if its key has a cached prepaid grant, on any thread. Otherwise nothing happens, and [`Client::admit_wait`] or
    /// [`Client::try_admit`] has to follow. For bindings, and no part of the stable interface.
    #[doc(hidden)]
    pub fn start_prepaid(&self, call: &Call) -> Option<Guard> {
        self.prepaid_for(call)?.take(call, deadline_of(call))
    }

    /// Like [`Client::try_admit`], for callers that free their slot but can be notified when their turn is
    /// near: a worker whose engine sleeps and is resumed by a signal.
    ///
    /// This saves asks: about two per call instead of four or more while many calls wait. The durable timer is
    /// then only a fallback in case this process ends.
    ///
    /// ```no_run
    /// # async fn run(client: weir_client::Client, call: weir_client::Call, place: Option<weir_client::Ticket>)
    /// # -> Result<(), weir_client::Error> {
    /// # fn sleep_durably(_: std::time::Duration, _: weir_client::Ticket) {}
    /// # fn resume() {}
    /// use weir_client::Answer;
    ///
    /// let mut turn = client.turn(&call, place)?;
    /// if let Answer::Deferred(deferral) = turn.try_admit().await? {
    ///     sleep_durably(deferral.retry_in, deferral.ticket);
    ///     tokio::spawn(async move {
    ///         turn.near().await;
    ///         resume();
    ///     });
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Only [`crate::Transport::Session`] delivers wakes; without it [`Turn::near`] resolves after the
    /// deferral's time.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the call is malformed.
    pub fn turn(&self, call: &Call, ticket: Option<Ticket>) -> Result<Turn, Error> {
        let attempt = self.owner.attempt(call, ticket, deadline_of(call))?;
        let may_be_prepaid = ticket.is_none() && self.prepaid_for(call).is_some();
        let prepaid = may_be_prepaid.then(|| (self.clone(), call.clone()));
        Ok(Turn::new(attempt, prepaid))
    }

    /// Waits until the call is admitted or rejected, or its deadline passes. Asks again after the time given by
    /// each deferral, or earlier if the cluster says that its turn is near.
    ///
    /// Dropping the future gives up its place in the queue.
    ///
    /// Calls on [prepaid](Options::prepaid) grants wait in this process instead, in the order in which they came.
    pub async fn admit_wait(&self, call: &Call) -> Result<Guard, Error> {
        let deadline_at = deadline_of(call);
        if let Some(prepaid) = self.prepaid_for(call) {
            // A loop that never has to wait would keep the runtime from asking ahead.
            consume_budget().await;
            let missed = match prepaid.start(&self.owner, call, deadline_at) {
                Ok(guard) => return Ok(guard),
                Err(missed) => missed,
            };
            if let Some(missed) = missed
                && let Some(guard) = Box::pin(missed.wait(call, deadline_at)).await?
            {
                return Ok(guard);
            }
        }
        self.owner.attempt(call, None, deadline_at)?.wait().await
    }

    /// Gives up a place in the queue or an unused grant. Anything newer than the ticket is left alone. Retried for
    /// up to ten seconds.
    pub async fn cancel(&self, call: &Call, ticket: Ticket) -> Result<Cancellation, Error> {
        let shared = &self.owner.shared;
        let call = CheckedCall::new(call, &shared.rng)?;
        let answer = shared.deliver(&call.target, &call.cancel(ticket)).await?;
        Ok(match answer.status() {
            CancelStatus::PlaceDropped => Cancellation::PlaceDropped,
            CancelStatus::GrantRefunded => Cancellation::GrantRefunded,
            CancelStatus::Nothing | CancelStatus::Unspecified => Cancellation::Nothing,
            CancelStatus::Stale => Cancellation::Stale,
        })
    }

    /// True once the cluster is known to read every form of usage, also in reports, and to say which names it ignores. For
    /// bindings, and no part of the stable interface.
    #[doc(hidden)]
    pub fn bills_calls(&self) -> bool {
        self.owner.shared.bills_calls()
    }

    /// Counters of this client and its clones.
    pub fn stats(&self) -> Stats {
        self.owner.shared.stats()
    }

    /// Counters of how this client and its clones have fared with overloaded nodes.
    pub fn overload_stats(&self) -> OverloadStats {
        self.owner.shared.overload_stats()
    }

    /// Counters of the prepaid grants of this client and its clones.
    pub fn prepaid_stats(&self) -> PrepaidStats {
        let shared = &self.owner.shared;
        let mut stats = PrepaidStats {
            calls: shared.prepaid_calls.load(Ordering::Relaxed),
            grants: shared.prepaid_grants.load(Ordering::Relaxed),
            ..PrepaidStats::default()
        };
        if let Some(prepaid) = &self.prepaid {
            prepaid.measure(&mut stats);
        }
        stats
    }

    /// The ungated calls that are not reported yet, for a program that stops during an outage and has to record them. There are at
    /// most [`UNGATED_MAX`](crate::limits::UNGATED_MAX). The flag is true if the cluster may have booked the call already.
    pub fn unreported(&self) -> Vec<(weir_proto::v1::UngatedCall, bool)> {
        lock(&self.owner.shared.ungated).list(Instant::now())
    }

    /// Returns the cached prepaid grants, delivers what is pending (releases, cancels, reports), for at most [`DRAIN_MAX`], and returns the final
    /// counters. Other clones and guards continue to work; for them, [`Mode::Local`] finishes reading its policies too.
    ///
    /// It does not wait for releases that have been tried for ten seconds, while their shard still does not answer.
    pub async fn shutdown(self) -> Stats {
        let shared = self.owner.shared.clone();
        let until = Instant::now() + DRAIN_MAX;
        if let Some(prepaid) = self.prepaid {
            let _flushed = tokio::time::timeout_at(until, prepaid.flush()).await;
        }
        match Arc::into_inner(self.owner) {
            Some(owner) => {
                drop((owner.shared, owner.jobs));
                // The task ends by itself in about the same time, so the result does not matter.
                let _ended = tokio::time::timeout_at(until, owner.background).await;
            }
            None => shared.drained(until).await,
        }
        shared.stats()
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("options", &self.owner.shared.options)
            .field("stats", &self.stats())
            .finish_non_exhaustive()
    }
}

impl Owner {
    pub(crate) fn attempt(
        self: &Arc<Self>,
        call: &Call,
        ticket: Option<Ticket>,
        deadline_at: Option<Instant>,
    ) -> Result<AttemptDriver, Error> {
        let call = Arc::new(CheckedCall::new(call, &self.shared.rng)?);
        Ok(AttemptDriver::new(self.clone(), call, ticket, deadline_at))
    }

    /// False if the client's runtime has ended, so that nothing paces calls or checks liveness any more.
    pub(crate) fn has_background(&self) -> bool {
        !self.background.is_finished()
    }

    /// Queues the release of a grant.
    pub(crate) fn release_later(&self, target: TargetName, request: ReleaseRequest) {
        let kind = BackgroundJobKind::Release(Box::new(request), Charged::default());
        self.queue_job(target, kind, false);
    }

    /// Queues a job; `again` if its request was sent before.
    pub(crate) fn queue_job(&self, target: TargetName, kind: BackgroundJobKind, again: bool) {
        let job = BackgroundJob {
            target,
            kind,
            again,
            queued_at: Instant::now(),
        };
        self.shared.jobs_pending.fetch_add(1, Ordering::Relaxed);
        match self.jobs.try_send(job) {
            Ok(()) => {}
            Err(TrySendError::Full(job)) if self.shared.keep_release(&job, None) => {
                self.shared.wake_background.notify_one();
            }
            Err(TrySendError::Full(_)) => {
                self.shared.warn_of_loss("too many are queued");
                self.shared.job_done(false);
            }
            Err(TrySendError::Closed(_)) => self.shared.job_done(false),
        }
    }

    /// Notes which policy version decided a call, so that the policy is at hand if an outage needs it: for the local shares, or
    /// to draw an upstream.
    pub(crate) fn note_policy(&self, call: &CheckedCall, policy_version: u64) {
        let is_needed = match self.shared.options.mode {
            Mode::Closed => false,
            Mode::Open => call.is_routed(),
            Mode::Local => true,
        };
        let shares = &self.shared.shares;
        if is_needed && lock(shares).note_policy(&call.target, policy_version, Instant::now()) {
            self.shared.wake_background.notify_one();
        }
    }
}

fn deadline_of(call: &Call) -> Option<Instant> {
    // A deadline beyond the clock's range is none.
    let from_now = || Instant::now().checked_add(call.deadline?);
    call.deadline_at.or_else(from_now)
}

/// How long to wait before asking again; `None` if the deadline passes first.
///
/// A pause chosen by the client is cut to half of the remaining time, to leave time for another try. One chosen by
/// the cluster is kept if possible. For a call that can be woken it is longer than the wait: if the deadline comes
/// first, the call returns at its estimated start.
pub(crate) fn pause_before(deferral: &Deferral, deadline_at: Option<Instant>) -> Option<Duration> {
    let Some(deadline_at) = deadline_at else {
        return Some(deferral.retry_in);
    };
    let left = deadline_at.saturating_duration_since(Instant::now());
    let pause = if deferral.is_local() {
        deferral.retry_in.min(left / 2)
    } else if deferral.retry_in < left {
        deferral.retry_in
    } else {
        deferral.earliest_in
    };
    (pause < left).then_some(pause)
}
