//! How a call ended, and what its release is answered with.

use crate::Error;
use crate::call::check_dimension;
use crate::provider::Verdict;
use std::time::Duration;
use weir_admission::limits::CALLER_DURATION_MAX;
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
    pub(super) fn check(&self) -> Result<(), Error> {
        match self {
            Outcome::Throttled { dimension, .. } => {
                check_dimension("dimension", dimension.as_deref())
            }
            Outcome::Ok | Outcome::Failed | Outcome::NotSent => Ok(()),
        }
    }

    pub(super) fn forget_dimension(&mut self) {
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
    /// The grant had been settled before, and nothing changed. Or the call went out ungated, and was reported with its
    /// upper bound while it ran.
    Already,
    /// The grant had expired; its charge stayed.
    Expired,
    /// The cluster no longer remembers the grant.
    Unknown,
    /// No answer yet: the background task retries for up to ten seconds from the first try.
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
}

impl Receipt {
    pub(super) fn of(answer: &v1::ReleaseResponse) -> Receipt {
        Receipt {
            settlement: settlement_of(answer.status()),
            price_pico_usd: answer.price_pico_usd,
        }
    }

    /// The receipt for the answer to a release. Without an answer, the release is pending.
    pub(super) fn of_release(answer: Option<&v1::ReleaseResponse>) -> Receipt {
        answer.map_or(Receipt::without_price(Settlement::Pending), Receipt::of)
    }

    pub(super) fn without_price(settlement: Settlement) -> Receipt {
        Receipt {
            settlement,
            price_pico_usd: None,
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
}

impl ResponseReceipt {
    /// The receipt with the verdict in a node's answer; `None` unless a node has read the response.
    pub(super) fn read(
        receipt: Receipt,
        answer: Option<&v1::ReleaseResponse>,
    ) -> Option<ResponseReceipt> {
        let answer = answer?;
        Some(ResponseReceipt {
            receipt,
            verdict: Verdict::of(answer.verdict())?,
            retry_in: Duration::from_micros(answer.retry_in_us.min(CALLER_DURATION_MAX)),
            is_local: false,
        })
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
