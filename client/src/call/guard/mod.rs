//! Permission to send once.
//!
//! A [`Guard`] stands for a grant of the cluster ([`live_grant`]) or, during an outage, for an ungated call that has to be
//! reported later. The caller treats both alike: it sends, and then settles the guard with what the call used. A guard that is
//! dropped is released in the background, so that an early return or a panic leaks no grant. While it
//! exists, it keeps its call's slots by [`heartbeat`]s. A grant can be [`detached`], and resumed or settled elsewhere.

mod detached;
pub(crate) mod heartbeat;
mod live_grant;

use self::heartbeat::Schedule;
use self::live_grant::GuardTask;
pub(crate) use self::live_grant::LiveGrant;
use crate::call::attempt::AttemptDriver;
use crate::call::lateness::given_us;
use crate::call::{check_amounts, check_dimension};
use crate::client::Owner;
use crate::limits::RETRY_MAX;
use crate::lock::lock;
use crate::outage::local_share::LocalSlots;
use crate::outage::ungated::UngatedKey;
use crate::shared::Destination;
use crate::{Answer, Error, Grant};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::TargetName;
use weir_admission::limits::CALLER_DURATION_MAX;
use weir_proto::frame::{Admitted, Charged};
use weir_proto::v1::{self, CallOutcome, ExtendStatus, ReleaseRequest, ReleaseStatus};

/// Permission to send one call now, and the obligation to report how it ended.
///
/// Call [`Guard::settle`] after the call. Dropping a guard settles the call by its estimate, in the background.
/// If the call was certainly not sent, [`Guard::not_sent`] refunds its whole charge. A guard keeps its client's
/// background task alive.
///
/// If the call has slots, the guard sends their heartbeats until it is settled, dropped or detached. So keep it for as
/// long as the call runs.
#[must_use = "dropping a guard settles the call by its estimate"]
pub struct Guard {
    owner: Arc<Owner>,
    target: TargetName,
    right: Right,
    charged: Charged,
    /// What to release on drop; `None` when nothing is left to do.
    end: Option<End>,
    /// True once a release was sent.
    released: bool,
    /// Set while the cluster waits to hear when a long call was sent.
    confirmation: Option<GuardTask>,
    /// Set while the call has slots.
    heartbeats: Option<GuardTask>,
    would_hold: Option<Box<str>>,
}

/// What permits the call.
enum Right {
    Granted {
        grant: Arc<LiveGrant>,
    },
    Resumed {
        id: v1::Grant,
    },
    Ungated {
        key: Box<UngatedKey>,
        _slots: LocalSlots,
    },
}

/// How the call ended.
struct End {
    outcome: Outcome,
    actual: BTreeMap<String, u64>,
}

impl End {
    /// Until the caller says more, assume that the call was sent: the estimate stays.
    fn unknown() -> End {
        End {
            outcome: Outcome::Failed,
            actual: BTreeMap::new(),
        }
    }
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The provider served it.
    Ok,
    /// The provider answered 429 or equivalent.
    Throttled {
        /// Its Retry-After; zero if absent.
        retry_after: Duration,
        /// The dimension it named, for example `tokens`, if any. For statistics only.
        dimension: Option<String>,
    },
    /// It was sent, or may have been, and failed for another reason.
    Failed,
    /// It was certainly not sent: its whole charge is refunded.
    NotSent,
}

impl Outcome {
    fn check(&self) -> Result<(), Error> {
        match self {
            Outcome::Throttled { dimension, .. } => {
                check_dimension("dimension", dimension.as_deref())
            }
            Outcome::Ok | Outcome::Failed | Outcome::NotSent => Ok(()),
        }
    }

    fn forget_dimension(&mut self) {
        match self {
            Outcome::Throttled { dimension, .. } => *dimension = None,
            Outcome::Ok | Outcome::Failed | Outcome::NotSent => {}
        }
    }
}

/// The result of settling a guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// The actual use replaced the estimate.
    Applied,
    /// It had been settled before; nothing changed.
    Already,
    /// The grant had expired; its charge stayed.
    Expired,
    /// The cluster no longer remembers the grant.
    Unknown,
    /// No answer yet: the background task retries for up to ten seconds from the first try.
    Pending,
    /// The call went out ungated: its use is reported when the cluster answers again.
    Recorded,
}

/// The result of settling a call, with its price.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// What became of the grant.
    pub settlement: Settlement,
    /// What the ledger has booked for the call, in 10^-12 USD. `None` if the policy has no prices, or the settlement is
    /// unknown, pending or that of an ungated call.
    pub price_pico_usd: Option<u64>,
}

impl Receipt {
    fn of(answer: &v1::ReleaseResponse) -> Receipt {
        Receipt {
            settlement: settlement_of(answer.status()),
            price_pico_usd: answer.price_pico_usd,
        }
    }

    fn without_price(settlement: Settlement) -> Receipt {
        Receipt {
            settlement,
            price_pico_usd: None,
        }
    }
}

/// The answer to [`Guard::extend`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extension {
    /// The grant now expires after this.
    Extended {
        /// From now.
        expires_in: Duration,
    },
    /// It was settled or had expired before; its charge stays.
    Ended,
    /// The cluster no longer remembers the grant.
    Unknown,
    /// The call went out ungated: there is no grant.
    Ungated,
}

/// The request that ends a grant.
fn release_request(
    target: &TargetName,
    grant: v1::Grant,
    outcome: Outcome,
    actual: BTreeMap<String, u64>,
    sent_late: Option<Duration>,
) -> ReleaseRequest {
    let mut throttled_dimension = String::new();
    let (outcome, retry_after) = match outcome {
        Outcome::Ok => (CallOutcome::Ok, Duration::ZERO),
        Outcome::Throttled {
            retry_after,
            dimension,
        } => {
            throttled_dimension = dimension.unwrap_or_default();
            (CallOutcome::Throttled, retry_after)
        }
        Outcome::Failed => (CallOutcome::Failed, Duration::ZERO),
        Outcome::NotSent => (CallOutcome::NotSent, Duration::ZERO),
    };
    let retry_after_us = u64::try_from(retry_after.as_micros()).unwrap_or(u64::MAX);
    ReleaseRequest {
        target: target.as_str().to_owned(),
        grant: Some(grant),
        actual,
        outcome: outcome.into(),
        retry_after_us: retry_after_us.min(CALLER_DURATION_MAX),
        throttled_dimension,
        sent_late_us: sent_late.map_or(0, given_us),
        response: None,
    }
}

fn settlement_of(status: ReleaseStatus) -> Settlement {
    match status {
        ReleaseStatus::Applied => Settlement::Applied,
        ReleaseStatus::Already => Settlement::Already,
        ReleaseStatus::Expired => Settlement::Expired,
        ReleaseStatus::Unknown | ReleaseStatus::Unspecified => Settlement::Unknown,
    }
}

fn collected<N: Into<String>>(units: impl IntoIterator<Item = (N, u64)>) -> BTreeMap<String, u64> {
    units
        .into_iter()
        .map(|(name, units)| (name.into(), units))
        .collect()
}

impl Guard {
    fn new(owner: Arc<Owner>, target: TargetName, right: Right) -> Guard {
        Guard {
            owner,
            target,
            right,
            charged: Charged::default(),
            end: None,
            released: false,
            confirmation: None,
            heartbeats: None,
            would_hold: None,
        }
    }

    pub(crate) fn granted(owner: Arc<Owner>, grant: LiveGrant, admitted: Admitted) -> Guard {
        let grant = Arc::new(grant);
        let target = grant.resumption.target().clone();
        let confirm_after = Duration::from_micros(admitted.confirm_after_us);
        let confirmation = grant.confirm_after(confirm_after, &owner.shared);
        let heartbeats = Schedule::of_granted(admitted.extend_every_us).map(|schedule| {
            let grant = grant.clone();
            let request = move || grant.extend_request();
            heartbeat::start(&owner.shared, target.clone(), schedule, request)
        });
        let mut guard = Guard::new(owner, target, Right::Granted { grant });
        guard.charged = admitted.charged;
        guard.end = Some(End::unknown());
        guard.confirmation = confirmation;
        guard.heartbeats = heartbeats;
        guard.would_hold = (!admitted.would_hold.is_empty()).then(|| admitted.would_hold.into());
        guard
    }

    /// Its estimate is already queued for the report.
    pub(crate) fn ungated(
        owner: Arc<Owner>,
        target: TargetName,
        key: UngatedKey,
        charged: BTreeMap<String, u64>,
        slots: LocalSlots,
    ) -> Guard {
        let mut guard = Guard::new(
            owner,
            target,
            Right::Ungated {
                key: Box::new(key),
                _slots: slots,
            },
        );
        guard.charged = charged.into();
        guard
    }

    /// The first limit with `enforce = false` that would have held the call, if there is one.
    pub fn would_hold(&self) -> Option<&str> {
        self.would_hold.as_deref()
    }

    /// Units charged per dimension: the cluster's estimate, or the upper bound for an ungated call.
    pub fn charged(&self) -> &BTreeMap<String, u64> {
        self.charged.get()
    }

    /// True if the call goes out without a decision by the cluster.
    pub fn is_ungated(&self) -> bool {
        match self.right {
            Right::Ungated { .. } => true,
            Right::Granted { .. } | Right::Resumed { .. } => false,
        }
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
        match &self.right {
            Right::Granted { grant } => grant.check(&self.owner.shared),
            Right::Resumed { .. } => false,
            Right::Ungated { .. } => true,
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
        let grant = match &self.right {
            Right::Granted { grant } if !grant.check(&self.owner.shared) => grant,
            Right::Granted { .. } | Right::Ungated { .. } => return Ok(None),
            Right::Resumed { .. } => {
                return Err(Error::Invalid {
                    message: "grant was resumed, and cannot be renewed: ask for the call again"
                        .to_owned(),
                });
            }
        };
        self.end = None;
        self.confirmation = None;
        self.heartbeats = None;
        grant.count_last_check(&self.owner.shared);
        let missed = *lock(&grant.lateness);
        Ok(Some(AttemptDriver::resume(
            self.owner.clone(),
            &grant.resumption,
            &missed,
        )))
    }

    /// Settles the call with its actual use. Dimensions that are not given keep their estimate.
    ///
    /// Returns within [`crate::Options::answer_within`]: without an answer by then the result is
    /// [`Settlement::Pending`] and the background task continues. Safe to repeat. Errors are invalid arguments
    /// or [`Error::Internal`].
    pub async fn settle<N: Into<String>>(
        self,
        outcome: Outcome,
        actual: impl IntoIterator<Item = (N, u64)>,
    ) -> Result<Settlement, Error> {
        Ok(self.settle_with_receipt(outcome, actual).await?.settlement)
    }

    /// Like [`Guard::settle`], and also returns the call's price.
    ///
    /// # Errors
    /// The same as [`Guard::settle`].
    pub async fn settle_with_receipt<N: Into<String>>(
        mut self,
        outcome: Outcome,
        actual: impl IntoIterator<Item = (N, u64)>,
    ) -> Result<Receipt, Error> {
        let actual = collected(actual);
        let mut end = End {
            outcome,
            actual: BTreeMap::new(),
        };
        let mut checked = end.outcome.check();
        if checked.is_err() {
            end.outcome.forget_dimension();
        }
        match check_amounts("actual", &actual) {
            Ok(_) => end.actual = actual,
            Err(error) => checked = Err(error),
        }
        match &self.right {
            Right::Ungated { key, .. } => {
                let mut ungated = lock(&self.owner.shared.ungated);
                let (recorded, settlement) = match &end.outcome {
                    Outcome::NotSent => (ungated.forget(key), Settlement::Applied),
                    Outcome::Ok | Outcome::Throttled { .. } | Outcome::Failed => {
                        (ungated.settle(key, &end.actual), Settlement::Recorded)
                    }
                };
                drop(ungated);
                checked?;
                let settlement = if recorded {
                    settlement
                } else {
                    Settlement::Already
                };
                return Ok(Receipt::without_price(settlement));
            }
            Right::Granted { grant } if end.outcome == Outcome::NotSent => {
                grant.count_last_check(&self.owner.shared);
            }
            Right::Granted { .. } | Right::Resumed { .. } => {}
        }
        self.confirmation = None;
        self.heartbeats = None;
        // If this future is dropped while it waits, the background task sends the same release.
        self.end = Some(end);
        checked?;
        self.release().await
    }

    /// Refunds the whole charge. Only for calls that were certainly not sent.
    pub async fn not_sent(self) -> Result<Settlement, Error> {
        self.settle(Outcome::NotSent, [("", 0); 0]).await
    }

    /// Takes the grant out of its guard, to be settled later with [`crate::Client::settle`], perhaps by another
    /// process. If that never happens, it expires and its estimate stays. `None` for an ungated call, whose
    /// estimate is reported.
    ///
    /// The call counts as sent at the end of its reply window, which takes a little more of the cap. Its
    /// heartbeats stop: unless [`crate::Client::resume`] takes them up, its slots are freed after their TTL.
    pub fn detach(mut self) -> Option<Grant> {
        self.end = None;
        match &self.right {
            Right::Granted { grant } => Some(Grant::from(grant.id)),
            Right::Resumed { id } => Some(Grant::from(*id)),
            Right::Ungated { .. } => None,
        }
    }

    /// Extends the grant while a long call runs. Retried for up to ten seconds. A call with slots needs none: its
    /// heartbeats extend it.
    pub async fn extend(&self) -> Result<Extension, Error> {
        let request = match &self.right {
            Right::Granted { grant } => grant.extend_request(),
            Right::Resumed { id } => detached::extend_request(&self.target, *id),
            Right::Ungated { .. } => return Ok(Extension::Ungated),
        };
        let shared = &self.owner.shared;
        let destination = Destination::Target(self.target.clone());
        let until = Instant::now() + RETRY_MAX;
        let answer = shared.deliver(&destination, request, until).await?;
        Ok(match answer.status() {
            ExtendStatus::Extended => Extension::Extended {
                expires_in: Duration::from_micros(answer.expires_in_us),
            },
            ExtendStatus::Ended => Extension::Ended,
            ExtendStatus::Unknown | ExtendStatus::Unspecified => Extension::Unknown,
        })
    }

    /// Releases the grant now, or leaves it to the background task.
    async fn release(mut self) -> Result<Receipt, Error> {
        let Some(request) = self.release_request() else {
            return Ok(Receipt::without_price(Settlement::Already));
        };
        let shared = self.owner.shared.clone();
        let shard = shared.shard_of(&self.target);
        if shared.shard_table.is_out(shard) {
            return Ok(Receipt::without_price(Settlement::Pending));
        }
        let destination = Destination::Target(self.target.clone());
        let until = Instant::now() + shared.answer_within(shard);
        self.released = true;
        match shared
            .deliver_on(
                &destination,
                request,
                shared.options.try_timeout,
                until,
                false,
            )
            .await
        {
            Ok(answer) => {
                self.end = None;
                Ok(Receipt::of(&answer))
            }
            // Dropping the guard queues the release.
            Err(failure) if !failure.is_fault() => Ok(Receipt::without_price(Settlement::Pending)),
            Err(failure) => {
                self.end = None;
                Err(failure.into_error())
            }
        }
    }

    fn release_request(&self) -> Option<ReleaseRequest> {
        let end = self.end.as_ref()?;
        let (id, sent_late) = match &self.right {
            Right::Granted { grant } => (grant.id, Some(lock(&grant.lateness).late_by())),
            Right::Resumed { id } => (*id, None),
            Right::Ungated { .. } => return None,
        };
        Some(release_request(
            &self.target,
            id,
            end.outcome.clone(),
            end.actual.clone(),
            sent_late,
        ))
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if let Some(request) = self.release_request() {
            let target = self.target.clone();
            self.owner.release_later(target, request, self.released);
        }
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard")
            .field("target", &self.target)
            .field("ungated", &self.is_ungated())
            .field("charged", self.charged())
            .finish_non_exhaustive()
    }
}
