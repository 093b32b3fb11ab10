//! Permission to send once.
//!
//! A [`Guard`] stands for a grant of the cluster ([`live_grant`]) or, during an outage, for an ungated call that has to be
//! reported later. The caller treats both alike: it sends, and then settles the guard with what the call used. A guard that is
//! dropped is released in the background, so that an early return or a panic leaks no grant.

mod live_grant;

use self::live_grant::Confirmation;
pub(crate) use self::live_grant::LiveGrant;
use crate::call::attempt::AttemptDriver;
use crate::call::lateness::given_us;
use crate::call::{check_amounts, check_dimension};
use crate::client::Owner;
use crate::limits::RETRY_MAX;
use crate::lock::lock;
use crate::outage::ungated::UngatedKey;
use crate::shared::Destination;
use crate::{Answer, Client, Error, Grant};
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
    confirmation: Option<Confirmation>,
}

/// What permits the call.
enum Right {
    Granted { grant: Arc<LiveGrant> },
    Ungated { key: UngatedKey },
}

/// How the call ended.
struct End {
    outcome: Outcome,
    actual: BTreeMap<String, u64>,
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

impl Client {
    /// Settles a grant that was detached from its guard ([`Guard::detach`]), perhaps in another process.
    /// Retried for up to ten seconds; safe to repeat.
    pub async fn settle<N: Into<String>>(
        &self,
        target: &str,
        grant: Grant,
        outcome: Outcome,
        actual: impl IntoIterator<Item = (N, u64)>,
    ) -> Result<Settlement, Error> {
        let target = TargetName::new(target).map_err(|error| Error::Invalid {
            message: format!("target {error}"),
        })?;
        let actual = collected(actual);
        check_amounts("actual", &actual)?;
        outcome.check()?;
        let request = release_request(&target, grant.into(), outcome, actual, None);
        let shared = &self.owner.shared;
        let until = Instant::now() + RETRY_MAX;
        let destination = Destination::Target(target);
        let answer = shared.deliver(&destination, request, until).await?;
        Ok(settlement_of(answer.status()))
    }
}

impl Guard {
    pub(crate) fn granted(owner: Arc<Owner>, grant: LiveGrant, admitted: Admitted) -> Guard {
        let grant = Arc::new(grant);
        let confirm_after = Duration::from_micros(admitted.confirm_after_us);
        let confirmation = grant.confirm_after(confirm_after, &owner.shared);
        // By default, assume that the call was sent: the estimate stays.
        let end = Some(End {
            outcome: Outcome::Failed,
            actual: BTreeMap::new(),
        });
        Guard {
            owner,
            target: grant.resumption.target().clone(),
            right: Right::Granted { grant },
            charged: admitted.charged,
            end,
            released: false,
            confirmation,
        }
    }

    pub(crate) fn ungated(
        owner: Arc<Owner>,
        target: TargetName,
        key: UngatedKey,
        charged: BTreeMap<String, u64>,
    ) -> Guard {
        // The estimate is already queued for the report.
        Guard {
            owner,
            target,
            right: Right::Ungated { key },
            charged: charged.into(),
            end: None,
            released: false,
            confirmation: None,
        }
    }

    /// Units charged per dimension: the cluster's estimate, or the upper bound for an ungated call.
    pub fn charged(&self) -> &BTreeMap<String, u64> {
        self.charged.get()
    }

    /// True if the call goes out without a decision by the cluster.
    pub fn is_ungated(&self) -> bool {
        match self.right {
            Right::Ungated { .. } => true,
            Right::Granted { .. } => false,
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
            Right::Ungated { .. } => true,
        }
    }

    /// Replaces a guard that is no longer current, and waits as [`Client::admit_wait`] does. Only for calls that were
    /// certainly not sent. A guard that is still current is returned as it is.
    ///
    /// The call keeps its place in the queue and its deadline, is charged once, and asks for a reply window of twice the
    /// delay. Dropping the future while it waits gives up place and charge.
    ///
    /// # Errors
    /// The same as [`Client::admit_wait`].
    pub async fn renew(mut self) -> Result<Guard, Error> {
        match self.resume_if_late() {
            Some(attempt) => attempt.wait().await,
            None => Ok(self),
        }
    }

    /// Like [`Guard::renew`], but asks once, as [`Client::try_admit`] does. If the cluster gives no longer window,
    /// repeated renewals of a call first pause for up to 200 ms.
    ///
    /// # Errors
    /// The same as [`Client::try_admit`].
    pub async fn try_renew(mut self) -> Result<Answer, Error> {
        match self.resume_if_late() {
            Some(mut attempt) => attempt.decide().await,
            None => Ok(Answer::Admitted(self)),
        }
    }

    /// Hands a grant that is no longer current back to its attempt, and leaves this guard nothing to do.
    pub(crate) fn resume_if_late(&mut self) -> Option<AttemptDriver> {
        let Right::Granted { grant } = &self.right else {
            return None;
        };
        if grant.check(&self.owner.shared) {
            return None;
        }
        self.end = None;
        self.confirmation = None;
        grant.count_last_check(&self.owner.shared);
        let missed = *lock(&grant.lateness);
        Some(AttemptDriver::resume(
            self.owner.clone(),
            &grant.resumption,
            &missed,
        ))
    }

    /// Settles the call with its actual use. Dimensions that are not given keep their estimate.
    ///
    /// Returns within [`crate::Options::answer_within`]: without an answer by then the result is
    /// [`Settlement::Pending`] and the background task continues. Safe to repeat. Errors are invalid arguments
    /// or [`Error::Internal`].
    pub async fn settle<N: Into<String>>(
        mut self,
        outcome: Outcome,
        actual: impl IntoIterator<Item = (N, u64)>,
    ) -> Result<Settlement, Error> {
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
            Right::Ungated { key } => {
                let mut ungated = lock(&self.owner.shared.ungated);
                let (recorded, settlement) = match &end.outcome {
                    Outcome::NotSent => (ungated.forget(key), Settlement::Applied),
                    Outcome::Ok | Outcome::Throttled { .. } | Outcome::Failed => {
                        (ungated.settle(key, &end.actual), Settlement::Recorded)
                    }
                };
                drop(ungated);
                checked?;
                Ok(if recorded {
                    settlement
                } else {
                    Settlement::Already
                })
            }
            Right::Granted { grant } => {
                if end.outcome == Outcome::NotSent {
                    grant.count_last_check(&self.owner.shared);
                }
                self.confirmation = None;
                // If this future is dropped while it waits, the background task sends the same release.
                self.end = Some(end);
                checked?;
                self.release().await
            }
        }
    }

    /// Refunds the whole charge. Only for calls that were certainly not sent.
    pub async fn not_sent(self) -> Result<Settlement, Error> {
        self.settle(Outcome::NotSent, [("", 0); 0]).await
    }

    /// Takes the grant out of its guard, to be settled later with [`Client::settle`], perhaps by another
    /// process. If that never happens, it expires and its estimate stays. `None` for an ungated call, whose
    /// estimate is reported.
    ///
    /// The call counts as sent at the end of its reply window, which takes a little more of the cap.
    pub fn detach(mut self) -> Option<Grant> {
        self.end = None;
        match &self.right {
            Right::Granted { grant } => Some(Grant::from(grant.id)),
            Right::Ungated { .. } => None,
        }
    }

    /// Extends the grant while a long call runs. Retried for up to ten seconds.
    pub async fn extend(&self) -> Result<Extension, Error> {
        let Right::Granted { grant } = &self.right else {
            return Ok(Extension::Ungated);
        };
        let request = grant.extend_request();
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
    async fn release(mut self) -> Result<Settlement, Error> {
        let Some(request) = self.release_request() else {
            return Ok(Settlement::Already);
        };
        let shared = self.owner.shared.clone();
        let shard = shared.shard_of(&self.target);
        if shared.shard_table.is_out(shard) {
            return Ok(Settlement::Pending);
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
                Ok(settlement_of(answer.status()))
            }
            // Dropping the guard queues the release.
            Err(failure) if !failure.is_fault() => Ok(Settlement::Pending),
            Err(failure) => {
                self.end = None;
                Err(failure.into_error())
            }
        }
    }

    fn release_request(&self) -> Option<ReleaseRequest> {
        let Right::Granted { grant } = &self.right else {
            return None;
        };
        let end = self.end.as_ref()?;
        Some(release_request(
            &self.target,
            grant.id,
            end.outcome.clone(),
            end.actual.clone(),
            Some(lock(&grant.lateness).late_by()),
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
