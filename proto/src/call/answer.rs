//! What workers are told.

use super::Grant;
use crate::convert::outcome;
use crate::error::{Reason, WireError};
use crate::v1;
use weir_admission::{
    AdmitOutcome, CancelOutcome, DimensionName, EstimateCause, ExtendOutcome, Extent, Micros,
    Operation, Outcome, ReleaseOutcome, Released, ReportOutcome, Response, ShardId, Verdict,
    WorkerOperation, WorkerOutcome,
};

/// The answer to a [`Request`](super::Request) of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Answer {
    /// Whether the call may start.
    Admit(Decision),
    /// Whether the grant was still open, what its call cost, and what its response means.
    Release(Receipt),
    /// What was given up.
    Cancel(CancelOutcome),
    /// Whether the grant lives on, and for how long.
    Extend(ExtendOutcome),
    /// How the call was charged.
    Report(Reported),
}

/// The answer to an ask.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Decision {
    /// Admitted, deferred or rejected.
    pub outcome: AdmitOutcome,
    /// The shard of the target.
    pub shard: ShardId,
    /// From a branch, the timeout that an ask needs if it has to go to the leader. Otherwise 0.
    pub leader_within_us: Micros,
    /// With a prepaid grant, how the usage of its calls is read.
    pub usage_rules: Option<Box<v1::UsageRules>>,
    /// True if the call can never fit a limit that counts money. The rules' rejection has only numbers.
    pub is_above_budget: bool,
    /// If the call can never fit because a limit that we enforce has a cap of 0: the calls which that suspends.
    pub suspended: Option<Box<Extent>>,
    /// With an admission whose ask wanted it: what the caller has left of its fullest limits.
    pub remaining: Vec<v1::Remaining>,
}

impl Decision {
    /// A decision of the shard's leader.
    pub fn new(outcome: AdmitOutcome, shard: ShardId) -> Decision {
        Decision {
            outcome,
            shard,
            leader_within_us: 0,
            usage_rules: None,
            is_above_budget: false,
            suspended: None,
            remaining: Vec::new(),
        }
    }

    /// The grant to release after the call; `None` unless it was admitted, and in a dry run.
    pub fn grant(&self) -> Option<Grant> {
        let AdmitOutcome::Admitted(admitted) = &self.outcome else {
            return None;
        };
        admitted.grant.map(|id| Grant::new(self.shard, id))
    }
}

/// The answer to a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// What became of the grant.
    pub outcome: ReleaseOutcome,
    /// The price booked in the ledger for the call, in pico-USD; `None` if the call had no price or is unknown.
    pub price: Option<u64>,
    /// What the provider's response means; `None` unless the release had the response to a call that was sent.
    pub meaning: Option<Meaning>,
    /// Why the price is an estimate; `None` if it is settled.
    pub estimated: Option<EstimateCause>,
    /// The names in the caller's `actual` that no limit counts and no price concerns.
    pub ignored: Ignored,
}

impl From<Released> for Receipt {
    fn from(released: Released) -> Receipt {
        let Released {
            outcome,
            price,
            estimated,
        } = released;
        Receipt {
            outcome,
            price,
            meaning: None,
            estimated,
            ignored: Ignored::default(),
        }
    }
}

impl From<ReleaseOutcome> for Receipt {
    fn from(outcome: ReleaseOutcome) -> Receipt {
        Released::from(outcome).into()
    }
}

/// Some names of a release's `actual`, as bits: the lowest stands for its first name. The names themselves would keep the
/// generated message from being `Copy`, on which callers rely.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ignored(pub u32);

impl Ignored {
    /// The `ignored` ones among all `stated` names, which are in order.
    pub fn of(
        stated: impl IntoIterator<Item = impl AsRef<str>>,
        ignored: &[DimensionName],
    ) -> Ignored {
        let is_ignored = |name: &str| ignored.iter().any(|it| it.as_str() == name);
        let numbered = (0..u32::BITS).zip(stated);
        let bits = numbered.map(|(bit, name)| u32::from(is_ignored(name.as_ref())) << bit);
        Ignored(bits.sum())
    }

    /// Reverses [`Ignored::of`].
    pub fn among<N>(self, stated: impl IntoIterator<Item = N>) -> impl Iterator<Item = N> {
        let numbered = (0..u32::BITS).zip(stated);
        numbered.filter_map(move |(bit, name)| (self.0 >> bit & 1 == 1).then_some(name))
    }
}

/// The answer to one reported call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reported {
    /// How the call was charged. `None` if it no longer can be, which is no error: the rest of its report still counts.
    pub outcome: Option<ReportOutcome>,
    /// The names in the call's `actual` that no limit counts and no price concerns.
    pub ignored: Vec<DimensionName>,
}

impl From<Option<ReportOutcome>> for Reported {
    fn from(outcome: Option<ReportOutcome>) -> Reported {
        let ignored = Vec::new();
        Reported { outcome, ignored }
    }
}

/// What a provider's response means to its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Meaning {
    /// What became of the call. The wire has [`Verdict::Exhausted`] for [`Verdict::Unpaid`].
    pub verdict: Verdict,
    /// How long the provider asks to wait; 0 if it does not say.
    pub retry_in: Micros,
    /// Whether a routed call should go to another upstream; `None` if it was served, or its target has no upstreams.
    pub fail_over: Option<bool>,
}

impl Meaning {
    /// The meaning of a parsed response.
    pub fn of(response: &Response) -> Meaning {
        Meaning {
            verdict: response.verdict,
            retry_in: response.wait,
            fail_over: None,
        }
    }
}

impl Answer {
    /// Adds a meaning to the answer to a release, unless it has one.
    pub fn or_meaning(mut self, meaning: Option<Meaning>) -> Answer {
        if let Answer::Release(receipt) = &mut self {
            receipt.meaning = receipt.meaning.or(meaning);
        }
        self
    }

    /// The answer that the outcome of an operation in this shard stands for.
    ///
    /// # Errors
    /// The refusal, if the rules refused the operation. `INTERNAL` if no worker waits for an answer to such an operation.
    pub fn of(
        operation: &Operation,
        outcome: Outcome,
        shard: ShardId,
    ) -> Result<Answer, WireError> {
        use {WorkerOperation as Asked, WorkerOutcome as Got};
        let Operation::Worker(operation) = operation else {
            return Err(unanswerable());
        };
        let target = operation.target();
        match (operation, outcome) {
            (Asked::Admit(_), Outcome::Worker(Got::Admit(outcome))) => {
                Ok(Answer::Admit(Decision::new(outcome, shard)))
            }
            (Asked::Release(_), Outcome::Worker(Got::Release(it))) => {
                Ok(Answer::Release(it.into()))
            }
            (Asked::Cancel(_), Outcome::Worker(Got::Cancel(it))) => Ok(Answer::Cancel(it)),
            (Asked::Extend(_), Outcome::Worker(Got::Extend(it))) => Ok(Answer::Extend(it)),
            (Asked::Report(_), Outcome::Worker(Got::Report(it))) => {
                Ok(Answer::Report(Some(it).into()))
            }
            (Asked::Report(_), Outcome::Refused(_)) => Ok(Answer::Report(None.into())),
            (Asked::Admit(_), other) => Err(outcome::error(other, target, "cost")),
            (Asked::Release(_) | Asked::Report(_), other) => {
                Err(outcome::error(other, target, "actual"))
            }
            (Asked::Cancel(_) | Asked::Extend(_), other) => Err(outcome::error(other, target, "")),
            (Asked::Unwake(_), _) => Err(unanswerable()),
        }
    }
}

fn unanswerable() -> WireError {
    WireError::new(Reason::Internal, "not an operation of a worker")
}
