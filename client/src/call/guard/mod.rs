//! Permission to send once.
//!
//! A [`Guard`] stands for a grant of the cluster ([`live_grant`]) or, during an outage, for an ungated call that has to be
//! reported later. The caller treats both alike: it sends, and then settles the guard with the call's [`outcome`] or response. A
//! guard that is dropped sends its [`release`] in the background, so that an early return or a panic leaks no grant. While it
//! exists, it keeps its call's slots by [`heartbeat`]s. A grant can be [`detached`], and resumed or settled elsewhere.
//! The guard of a [`prepaid`] call has no release of its own, and ends into the sums of its grant.

mod detached;
pub(crate) mod heartbeat;
pub(crate) mod ignored;
mod live_grant;
mod outcome;
mod prepaid;
mod release;
mod remaining;

use self::live_grant::GuardTask;
pub(crate) use self::live_grant::LiveGrant;
pub use self::outcome::{Outcome, Receipt, ResponseReceipt, Settlement};
pub(crate) use self::release::release_of;
pub use self::remaining::Remaining;
use crate::call::attempt::AttemptDriver;
use crate::call::prepaid::PrepaidCall;
use crate::call::upstreams::UpstreamName;
use crate::client::Owner;
use crate::limits::{
    EXTEND_EVERY, HEARTBEAT_EVERY_MAX, HEARTBEAT_EVERY_MIN, PROMISED_HEARTBEAT_EVERY,
};
use crate::lock::lock;
use crate::outage::local_share::LocalSlots;
use crate::outage::ungated::UngatedCall;
use crate::{Answer, Error, Grant, Handle};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::TargetName;
use weir_proto::frame::{Admitted, Charged};
use weir_proto::v1::{self, ExtendStatus};

/// Permission to send one call now, and the obligation to report how it ended.
///
/// Call [`Guard::settle`] after the call. Dropping a guard settles the call by its estimate, in the background.
/// If the call was certainly not sent, [`Guard::not_sent`] refunds its whole charge. A guard keeps its client's
/// background task alive.
///
/// If the call has slots, the guard sends their heartbeats until it is settled, dropped or detached. So keep it for as
/// long as the call runs.
#[must_use = "dropping a guard settles the call by its estimate"]
pub struct Guard(Box<Parts>);

/// Boxed, because a guard is moved many times on its way through futures, and one allocation costs less than those copies.
struct Parts {
    owner: Arc<Owner>,
    target: TargetName,
    right: Right,
    charged: Charged,
    /// True until the call has ended, or someone else has to end it.
    is_open: bool,
    /// The release or the prepaid step that is not answered yet. Dropping the guard leaves it to the background task.
    release: Option<Box<v1::ReleaseRequest>>,
    /// True once that was sent.
    was_sent: bool,
    /// The task that tells the cluster when a long call was sent, while the cluster waits to hear that.
    confirmation: Option<GuardTask>,
    /// The task that sends heartbeats, while the call has slots.
    heartbeats: Option<GuardTask>,
    would_hold: Option<Box<str>>,
    remaining: Vec<Remaining>,
    /// `None` unless the call is routed.
    upstream: Option<Box<str>>,
    /// The end of the call's deadline, which a failover keeps.
    deadline_at: Option<Instant>,
}

/// The permission on which a guard's call is sent.
#[expect(clippy::large_enum_variant, reason = "it is in its guard's box")]
enum Right {
    Granted(Arc<LiveGrant>),
    Resumed(v1::Grant),
    Ungated {
        call: Arc<UngatedCall>,
        _slots: LocalSlots,
    },
    Prepaid(PrepaidCall),
}

/// The answer to [`Guard::extend`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extension {
    /// The grant now expires after this.
    Extended {
        /// The time from now until the grant expires.
        expires_in: Duration,
    },
    /// The grant was settled or had expired before. Settle the guard all the same, which corrects an expired grant's price.
    Ended,
    /// The cluster no longer remembers the grant.
    Unknown,
    /// The call went out ungated: there is no grant.
    Ungated,
}

impl Guard {
    #[inline]
    fn new(owner: Arc<Owner>, target: TargetName, right: Right) -> Guard {
        Guard(Box::new(Parts {
            owner,
            target,
            right,
            charged: Charged::default(),
            is_open: true,
            release: None,
            was_sent: false,
            confirmation: None,
            heartbeats: None,
            would_hold: None,
            remaining: Vec::new(),
            upstream: None,
            deadline_at: None,
        }))
    }

    pub(crate) fn granted(owner: Arc<Owner>, grant: LiveGrant, admitted: Admitted) -> Guard {
        let grant = Arc::new(grant);
        let target = grant.resumption.target().clone();
        let confirm_after = Duration::from_micros(admitted.confirm_after_us);
        let confirmation = grant.confirm_after(confirm_after, &owner.shared);
        let mut guard = Guard::new(owner, target, Right::Granted(grant));
        guard.0.charged = admitted.charged;
        guard.0.confirmation = confirmation;
        // Only a grant with slots names an interval.
        if admitted.extend_every_us > 0 {
            let every = Duration::from_micros(admitted.extend_every_us);
            guard.beat(every.clamp(HEARTBEAT_EVERY_MIN, HEARTBEAT_EVERY_MAX));
        }
        guard.0.would_hold = (!admitted.would_hold.is_empty()).then(|| admitted.would_hold.into());
        (guard.0.remaining).extend(admitted.remaining.into_iter().map(Remaining::from_wire));
        guard
    }

    /// The guard of a call that goes out without a decision. The call is already queued for the report.
    pub(crate) fn ungated(
        owner: Arc<Owner>,
        target: TargetName,
        call: Arc<UngatedCall>,
        _slots: LocalSlots,
    ) -> Guard {
        let charged = call.bound();
        let mut guard = Guard::new(owner, target, Right::Ungated { call, _slots });
        guard.0.charged = charged.into();
        guard
    }

    /// Notes where the call goes, and when its deadline ends.
    pub(crate) fn bound_for(
        mut self,
        upstream: Option<Box<str>>,
        deadline_at: Option<Instant>,
    ) -> Guard {
        (self.0.upstream, self.0.deadline_at) = (upstream, deadline_at);
        self
    }

    pub(crate) fn deadline_at(&self) -> Option<Instant> {
        self.0.deadline_at
    }

    /// Where the call has to go: one of its [upstreams](crate::Call::upstreams), also in an outage. `None` if it lists none.
    ///
    /// A [renewed](Guard::renew) guard may have another one.
    pub fn upstream(&self) -> Option<&str> {
        self.0.upstream.as_deref()
    }

    /// The first limit with `enforce = false` that would have held the call, if there is one.
    pub fn would_hold(&self) -> Option<&str> {
        if let Right::Prepaid(call) = &self.0.right {
            return call.would_hold();
        }
        self.0.would_hold.as_deref()
    }

    /// For a call [with remaining](crate::Call::with_remaining): the four fullest of the enforced limits with `each` that count it,
    /// fullest first. Empty for an ungated call, and if a branch or a leader of version 1.0 has admitted it.
    pub fn remaining(&self) -> &[Remaining] {
        &self.0.remaining
    }

    /// Units charged per dimension: the cluster's estimate, or the upper bound for an ungated call. A prepaid call has its
    /// part of the estimate for its grant.
    pub fn charged(&self) -> &BTreeMap<String, u64> {
        if let Right::Prepaid(call) = &self.0.right {
            return call.charged();
        }
        self.0.charged.get()
    }

    /// True if the call goes out without a decision by the cluster.
    pub fn is_ungated(&self) -> bool {
        matches!(self.0.right, Right::Ungated { .. })
    }

    /// True if the call may still be sent.
    ///
    /// The cap is guaranteed only for calls that are sent right after a successful check. The client makes one when
    /// it returns the guard. If anything can wait between that and the socket, such as another thread, an event loop
    /// or a pool of connections, check again just before writing:
    ///
    /// ```no_run
    /// # async fn run(mut guard: weir_client::Guard) -> Result<(), weir_client::Error> {
    /// # async fn wait_for_a_connection() {}
    /// wait_for_a_connection().await;
    /// while !guard.is_current() {
    ///     guard = guard.renew().await?;
    /// }
    /// // ... send now ...
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The cluster counts the call as sent at the last check, and later grants get a reply window that allows for the
    /// delay. Works on any thread, also outside a runtime.
    pub fn is_current(&self) -> bool {
        match &self.0.right {
            Right::Granted(grant) => grant.check(&self.0.owner.shared),
            Right::Resumed(_) => false,
            Right::Ungated { .. } => true,
            Right::Prepaid(call) => call.is_current(),
        }
    }

    /// Replaces a guard that is no longer current, and waits as [`crate::Client::admit_wait`] does. Only for calls that were
    /// certainly not sent. A guard that is still current is returned as it is.
    ///
    /// The call keeps its place in the queue and its deadline, is charged once, and asks for a reply window of twice the
    /// delay. Dropping the future while it waits gives up place and charge.
    ///
    /// # Errors
    /// The same as [`crate::Client::admit_wait`], and [`Error::Invalid`] for a guard from [`crate::Client::resume`].
    pub async fn renew(mut self) -> Result<Guard, Error> {
        if let Right::Prepaid(call) = &mut self.0.right
            && !call.is_current()
            && let Some(guard) = Box::pin(Guard::renew_prepaid(call)).await?
        {
            return Ok(guard);
        }
        match self.resume_if_late()? {
            Some(attempt) => attempt.wait().await,
            None => Ok(self),
        }
    }

    /// Like [`Guard::renew`], but asks once, as [`crate::Client::try_admit`] does. If the cluster gives no longer window,
    /// repeated renewals of a call first pause for up to 200 ms.
    ///
    /// # Errors
    /// The same as [`crate::Client::try_admit`].
    pub async fn try_renew(mut self) -> Result<Answer, Error> {
        match self.resume_if_late()? {
            Some(mut attempt) => attempt.decide().await,
            None => Ok(Answer::Admitted(self)),
        }
    }

    /// Hands a grant that is no longer current back to its attempt, and leaves this guard nothing to do.
    pub(crate) fn resume_if_late(&mut self) -> Result<Option<AttemptDriver>, Error> {
        let grant = match &mut self.0.right {
            Right::Granted(grant) if !grant.check(&self.0.owner.shared) => grant,
            Right::Prepaid(late) => {
                if late.is_current() {
                    return Ok(None);
                }
                late.not_sent();
                let attempt = self.0.owner.attempt(&late.call, None, late.deadline_at)?;
                return Ok(Some(attempt));
            }
            Right::Granted(_) | Right::Ungated { .. } => return Ok(None),
            Right::Resumed(_) => {
                return Err(Error::invalid(
                    "grant was resumed, and cannot be renewed: ask for the call again",
                ));
            }
        };
        (self.0.is_open, self.0.confirmation, self.0.heartbeats) = (false, None, None);
        grant.count_last_check(&self.0.owner.shared);
        let (owner, missed) = (self.0.owner.clone(), *lock(&grant.lateness));
        let attempt = AttemptDriver::resume(owner, &grant.resumption, &missed);
        Ok(Some(attempt))
    }

    /// Takes the grant out of its guard, to be settled later with [`crate::Client::settle`], perhaps by another
    /// process. If that never happens, it expires and its estimate stays. `None` for an ungated call, whose
    /// estimate is reported, and for a prepaid one, which ends here at its estimate: mark calls that are to be detached with
    /// [`Call::singly`](crate::Call::singly) or give them an id.
    ///
    /// The call counts as sent at the end of its reply window, which takes a little more of the cap. Its
    /// heartbeats stop: unless [`crate::Client::resume`] takes them up, its slots are freed after their TTL.
    pub fn detach(mut self) -> Option<Grant> {
        match &self.0.right {
            Right::Granted(_) | Right::Resumed(_) => self.0.is_open = false,
            Right::Ungated { .. } => {}
            Right::Prepaid(call) => call.hot_key().cannot_detach(),
        }
        self.grant()
    }

    /// The name of the call's own grant; `None` for an ungated or a prepaid call.
    pub fn grant(&self) -> Option<Grant> {
        let id = match &self.0.right {
            Right::Granted(grant) => grant.id,
            Right::Resumed(id) => *id,
            Right::Ungated { .. } | Right::Prepaid(_) => return None,
        };
        Some(Grant::new(id, UpstreamName::new(self.upstream())))
    }

    /// The name of the call, gated or not; `None` for a prepaid one. If the call starts work that ends later, such as a batch,
    /// keep it for [`Client::settle_response`](crate::Client::settle_response).
    pub fn handle(&self) -> Option<Handle> {
        if let Right::Ungated { call, .. } = &self.0.right {
            let report = call.report(None, true, Instant::now());
            let upstream = UpstreamName::new(self.upstream());
            return Some(Handle::of_report(report, upstream));
        }
        self.grant().map(Handle::from)
    }

    /// True if the call has slots, or is [kept alive](Guard::keep_alive).
    pub(crate) fn has_heartbeats(&self) -> bool {
        self.0.heartbeats.is_some()
    }

    /// Extends the grant in the background for as long as the guard lives, for a call that may outlast ten minutes. A
    /// prepaid grant is extended anyway.
    pub fn keep_alive(&mut self) {
        self.beat(EXTEND_EVERY);
    }

    /// Sends the heartbeats that the ask has [promised](crate::Call::sends_heartbeats).
    pub(crate) fn keep_promise(&mut self) {
        self.beat(PROMISED_HEARTBEAT_EVERY);
    }

    /// Starts heartbeats, unless the grant has them for its slots.
    fn beat(&mut self, every: Duration) {
        if let (Right::Granted(grant), None) = (&self.0.right, &self.0.heartbeats) {
            let (grant, target) = (grant.clone(), self.0.target.clone());
            let request = move || grant.extend_request();
            let task = heartbeat::start(&self.0.owner.shared, target, every, every, request);
            self.0.heartbeats = Some(task);
        }
    }

    /// Extends the grant while a long call runs. Retried for up to ten seconds. A call with slots needs none: its
    /// heartbeats extend it.
    pub async fn extend(&self) -> Result<Extension, Error> {
        let request = match &self.0.right {
            Right::Granted(grant) => grant.extend_request(),
            Right::Resumed(id) => detached::extend_request(&self.0.target, *id),
            Right::Ungated { .. } => return Ok(Extension::Ungated),
            // The prepaid grant is extended at this interval for as long as a call runs on it.
            Right::Prepaid(_) => {
                return Ok(Extension::Extended {
                    expires_in: EXTEND_EVERY,
                });
            }
        };
        let shared = &self.0.owner.shared;
        let answer = shared.deliver(&self.0.target, &request).await?;
        Ok(match answer.status() {
            ExtendStatus::Extended => Extension::Extended {
                expires_in: Duration::from_micros(answer.expires_in_us),
            },
            ExtendStatus::Ended => Extension::Ended,
            ExtendStatus::Unknown | ExtendStatus::Unspecified => Extension::Unknown,
        })
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard")
            .field("target", &self.0.target)
            .field("upstream", &self.upstream())
            .field("ungated", &self.is_ungated())
            .field("prepaid", &self.is_prepaid())
            .field("charged", self.charged())
            .finish_non_exhaustive()
    }
}
