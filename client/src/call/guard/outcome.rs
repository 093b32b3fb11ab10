//! How a call ended, and what its release is answered with.

use super::ignored;
use crate::Error;
use crate::provider::{Verdict, local};
use std::time::Duration;
use weir_admission::limits::CALLER_DURATION_MAX;
use weir_admission::{DimensionName, EstimateCause};
use weir_proto::convert::release::read_cause;
use weir_proto::v1::{self, ReleaseStatus};

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The provider served the call.
    Ok,
    /// The provider answered 429 or equivalent.
    Throttled {
        /// The response's Retry-After; zero if absent.
        retry_after: Duration,
        /// The dimension that the provider named, for example `tokens`, if any. For statistics only.
        dimension: Option<String>,
    },
    /// The call was sent, or may have been, and failed for another reason.
    Failed,
    /// The call was certainly not sent, so its whole charge is refunded.
    NotSent,
}

impl Outcome {
    /// Checks the name of the dimension, and forgets one that is invalid.
    pub(super) fn check(&mut self) -> Result<(), Error> {
        if let Outcome::Throttled { dimension, .. } = self
            && let Some(name) = dimension.as_deref().filter(|it| !it.is_empty())
            && let Err(error) = DimensionName::new(name)
        {
            *dimension = None;
            return Err(Error::invalid(format!("dimension {error}")));
        }
        Ok(())
    }
}

/// The result of settling a guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// The actual use replaced the estimate, also if that had been booked because the grant expired.
    Applied,
    /// The grant had been settled before, and nothing changed. Or the call went out ungated, and was reported with its
    /// upper bound while it ran, as happens before feature level 5.
    Already,
    /// The grant had expired, and its charge can no longer be corrected.
    Expired,
    /// The cluster no longer remembers the grant.
    Unknown,
    /// No answer yet: the background task retries for up to 24 hours, or for ten seconds before feature level 5.
    Pending,
    /// The call went out ungated: its use is reported when the cluster answers again. Or it was prepaid, and its use is
    /// reported with that of the other calls on its grant.
    Recorded,
}

/// The result of settling a call, with its price.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// What became of the grant.
    pub settlement: Settlement,
    /// The price booked in the ledger for the call, in 10^-12 USD. `None` if the policy has no prices, or the
    /// settlement is unknown, pending or that of an ungated or prepaid call.
    pub price_pico_usd: Option<u64>,
    estimated: Option<EstimateCause>,
    ignored: &'static [&'static str],
}

impl Receipt {
    /// Why the call's price is an estimate. `None` if it is settled, or if that is not known here, as for an ungated call and
    /// before feature level 5.
    pub fn estimated(&self) -> Option<EstimateCause> {
        self.estimated
    }

    /// The names in the call's `actual` that no limit counts and no price concerns. The log warns of each once.
    pub fn ignored(&self) -> &[&str] {
        self.ignored
    }

    pub(super) fn of(answer: &v1::ReleaseResponse, ignored: &[&str]) -> Receipt {
        let settlement = match answer.status() {
            ReleaseStatus::Applied => Settlement::Applied,
            ReleaseStatus::Already => Settlement::Already,
            ReleaseStatus::Expired => Settlement::Expired,
            ReleaseStatus::Unknown | ReleaseStatus::Unspecified => Settlement::Unknown,
        };
        let mut receipt = Receipt::without_price(settlement);
        receipt.price_pico_usd = answer.price_pico_usd;
        receipt.with_doubts(read_cause(answer.estimated()), ignored)
    }

    pub(super) fn without_price(settlement: Settlement) -> Receipt {
        Receipt {
            settlement,
            price_pico_usd: None,
            estimated: None,
            ignored: &[],
        }
    }

    pub(super) fn with_doubts(self, estimated: Option<EstimateCause>, ignored: &[&str]) -> Receipt {
        Receipt {
            estimated,
            ignored: ignored::lasting(ignored),
            ..self
        }
    }
}

/// The result of settling a call with its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResponseReceipt {
    /// What became of the grant, and the call's price.
    pub receipt: Receipt,
    /// What the response means.
    pub verdict: Verdict,
    /// How long the provider asks to wait; zero if it does not say.
    pub retry_in: Duration,
    /// True if no node has read the response, as in an outage or after a prepaid call that succeeded.
    /// The verdict then follows from the status, and the wait from
    /// `Retry-After`. Nothing holds the next call back, so pause before a retry.
    pub is_local: bool,
    /// True if a routed call should go on with what [`Guard::failover`](crate::Guard::failover) has returned.
    pub fail_over: bool,
}

impl ResponseReceipt {
    /// The receipt for a response that no node has read yet.
    pub(super) fn unread(response: &v1::ProviderResponse, outcome: &Outcome) -> ResponseReceipt {
        let (mut verdict, retry_in) = local::verdict(response);
        if verdict == Verdict::Ok && *outcome == Outcome::Failed {
            verdict = Verdict::Failed;
        }
        ResponseReceipt {
            receipt: Receipt::without_price(Settlement::Pending),
            verdict,
            retry_in,
            is_local: true,
            fail_over: weir_proto::failover::follows(response),
        }
    }

    /// This receipt with what the node says in its answer, if it has read the response.
    pub(super) fn read(
        self,
        receipt: Receipt,
        answer: Option<&v1::ReleaseResponse>,
    ) -> ResponseReceipt {
        let Some((answer, verdict)) = answer.and_then(|it| Some((it, Verdict::of(it.verdict())?)))
        else {
            return ResponseReceipt { receipt, ..self };
        };
        ResponseReceipt {
            receipt,
            verdict,
            retry_in: Duration::from_micros(answer.retry_in_us.min(CALLER_DURATION_MAX)),
            is_local: false,
            fail_over: answer.fail_over.unwrap_or(self.fail_over),
        }
    }
}
