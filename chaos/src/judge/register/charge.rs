//! One row of a register: a grant, or a call that was sent without one.

use super::At;
use super::accounts::{AccountKey, Caller};
use weir_admission::{
    Admit, Admitted, Amounts, CallOutcome, DimensionName, EnforcedBy, LabelValue, Policy, Report,
    Response, Rules,
};

/// What has become of a charge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    /// A grant that has not ended.
    Open,
    /// A grant whose call was sent.
    Settled,
    /// A grant that was returned or taken back.
    Refunded,
    /// No grant: no cap holds for it.
    Reported,
}

/// Times are cluster time, unless they say otherwise.
pub(crate) struct Charge<'a> {
    pub(crate) status: Status,
    pub(super) caller: Caller<'a>,
    /// The accounts that count it, each with its cap at that time.
    pub(crate) accounts: Vec<(AccountKey<'a>, u64)>,
    /// The policy that was in force.
    pub(crate) policy: &'a Policy,
    /// The policy whose prices it pays: the same, unless a change has overtaken its report.
    pub(super) priced_by: &'a Policy,
    pub(crate) start_us: u64,
    /// The simulated time before which no answer has let it start ...
    pub(crate) starts_after_us: u64,
    /// ... and the one by which that start had come.
    pub(crate) started_by_us: u64,
    /// How much later it may be sent: its reply window, or what its caller has confirmed.
    pub(crate) within_us: u64,
    /// The same when it was charged.
    pub(super) window_us: u64,
    /// True if its release has said that the call was not sent.
    pub(super) is_returned: bool,
    /// `None` while it is open.
    pub(crate) ended_us: Option<u64>,
    /// Its start, or its last heartbeat.
    pub(super) last_seen_us: u64,
    /// The simulated times at which its grant, its heartbeats and its release were applied.
    pub(crate) signs_of_life_us: Vec<u64>,
    /// The rules under which it was charged.
    pub(super) rules: Rules,
    /// True if the provider has refused its call, under rules that then refund our own limits.
    pub(super) is_refused: bool,
    /// Its lower bounds.
    pub(super) cost: &'a Amounts,
    /// Its upper bounds, where they are higher.
    pub(super) cost_max: &'a Amounts,
    /// What it was charged, or for a report its upper bounds.
    pub(super) charged: &'a Amounts,
    /// What its release has said was booked, in pico-USD.
    pub(super) booked: Option<u64>,
    /// `None` unless the provider has served its call, and so bills it.
    pub(super) actual: Option<&'a Amounts>,
    /// That of its release.
    pub(crate) response: Option<&'a Response>,
}

impl<'a> Charge<'a> {
    pub(super) fn granted(
        at: At,
        caller: Caller<'a>,
        (ask, admitted): (&'a Admit, &'a Admitted),
        policy: &'a Policy,
    ) -> Charge<'a> {
        Charge {
            status: Status::Open,
            caller,
            accounts: Vec::new(),
            last_seen_us: at.now_us + admitted.start_in,
            signs_of_life_us: vec![at.applied_us],
            policy,
            priced_by: policy,
            start_us: at.now_us + admitted.start_in,
            starts_after_us: at.applied_us + admitted.start_in,
            started_by_us: at.applied_us + admitted.start_in,
            within_us: admitted.reply_window,
            window_us: admitted.reply_window,
            is_returned: false,
            ended_us: None,
            rules: at.rules,
            is_refused: false,
            cost: &ask.cost,
            cost_max: &ask.cost_max,
            charged: &admitted.charged,
            booked: None,
            actual: None,
            response: None,
        }
    }

    pub(super) fn reported(at: At, report: &'a Report, policy: &'a Policy) -> Charge<'a> {
        let is_returned = report.outcome == CallOutcome::NotSent;
        Charge {
            status: if is_returned {
                Status::Refunded
            } else {
                Status::Reported
            },
            caller: Caller {
                tenant: &report.tenant,
                priority: report.priority.as_str(),
                labels: &report.labels,
            },
            accounts: Vec::new(),
            last_seen_us: at.now_us,
            signs_of_life_us: Vec::new(),
            policy,
            priced_by: policy,
            start_us: at.now_us.saturating_sub(report.age),
            starts_after_us: 0,
            started_by_us: at.applied_us,
            within_us: policy.reply_window.unwrap_or(0),
            window_us: policy.reply_window.unwrap_or(0),
            is_returned,
            ended_us: Some(at.now_us),
            rules: at.rules,
            is_refused: false,
            cost: &report.cost,
            cost_max: &report.cost_max,
            charged: &report.cost_max,
            booked: None,
            actual: Some(&report.actual).filter(|_| !is_returned),
            response: None,
        }
    }

    /// Notes a heartbeat or a release.
    pub(super) fn note_activity(&mut self, at: At, sent_late_us: Option<u64>) {
        self.last_seen_us = self.last_seen_us.max(at.now_us);
        self.signs_of_life_us.push(at.applied_us);
        self.within_us = self.within_us.min(sent_late_us.unwrap_or(u64::MAX));
    }

    /// Ends a grant as a release or a report says.
    pub(super) fn settle(&mut self, at: At, outcome: CallOutcome, actual: &'a Amounts) {
        match outcome {
            CallOutcome::Ok | CallOutcome::Failed => self.actual = Some(actual),
            CallOutcome::Throttled { .. } => self.is_refused = at.rules.tells_estimates_apart(),
            CallOutcome::NotSent => self.is_returned = true,
        }
        let status = if self.is_returned {
            Status::Refunded
        } else {
            Status::Settled
        };
        self.end(status, at.now_us);
    }

    pub(super) fn end(&mut self, status: Status, now_us: u64) {
        (self.status, self.ended_us) = (status, Some(now_us));
    }

    /// True for a grant whose call may have been sent.
    pub(crate) fn permits_a_call(&self) -> bool {
        matches!(self.status, Status::Open | Status::Settled)
    }

    /// The value of one of its call's labels.
    pub(crate) fn label(&self, name: &str) -> Option<&'a LabelValue> {
        self.caller.labels.named(name)
    }

    /// The latest time at which its call reaches the provider.
    pub(crate) fn arrived_by_us(&self) -> u64 {
        self.start_us + self.within_us + self.policy.send_spread.unwrap_or(0)
    }

    /// What it counts in a limit. Those of the workload that we enforce are all quotas, which a refusal refunds.
    pub(crate) fn units_in(&self, dimension: &DimensionName, enforced_by: EnforcedBy) -> u64 {
        match enforced_by {
            EnforcedBy::Us if self.is_refused => 0,
            EnforcedBy::Us | EnforcedBy::Provider => self.units(dimension),
        }
    }

    /// What the provider's limits count for it in a dimension.
    pub(crate) fn units(&self, dimension: &DimensionName) -> u64 {
        if self.status == Status::Refunded {
            return 0;
        }
        if dimension.as_str() == DimensionName::MICRO_USD && self.status != Status::Open {
            return self.price().map_or(0, |price| price.micro_usd());
        }
        let actual = self.actual.and_then(|it| it.get(dimension));
        let charged = self.charged.get(dimension).or(self.cost.get(dimension));
        actual.or(charged).unwrap_or(0)
    }
}
