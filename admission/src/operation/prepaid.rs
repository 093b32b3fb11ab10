//! What a worker reports of a grant for many calls.

use crate::Amounts;

/// What has become of the calls of a prepaid grant, once no further one can start. All counts and sums are totals since
/// the grant began, so a step that is lost is made up for by the next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrepaidUse {
    /// Its number, from 1. One that is not above the last applied one changes nothing.
    pub step: u32,
    /// Calls started, at most those that were granted.
    pub started: u32,
    /// Those of them that have ended. It never falls, and the grant ends with the last.
    pub ended: u32,
    /// What the calls that still run are charged meanwhile. In a missing dimension, their part of the charge.
    pub running: Amounts,
    /// Ended calls that the provider answered with 429.
    pub throttled: u32,
    /// Ended calls that failed in another way.
    pub failed: u32,
    /// The sum of the costs of the ended calls that were served and have reported their use.
    pub cost: Amounts,
    /// The sum of their upper bounds.
    pub cost_max: Amounts,
    /// The sum of their use.
    pub used: Amounts,
    /// Their number. With 0 and a sum of costs, it is that of all ended calls that were served.
    pub reported: u32,
    /// The part of the release's `actual` that falls to the throttled calls. In a missing dimension, they have the mean size.
    pub refused: Amounts,
    /// The release's `actual` as the limits that follow the provider count it, in the dimensions where that differs.
    pub counted: Amounts,
}

impl PrepaidUse {
    /// True if no call still runs.
    pub fn is_last(&self) -> bool {
        self.ended >= self.started
    }

    /// The first field that contradicts the others, and what it must be.
    pub fn violation(&self) -> Option<(&'static str, &'static str)> {
        let errors = self.throttled.checked_add(self.failed);
        let counted = errors.and_then(|errors| errors.checked_add(self.reported));
        if self.step == 0 {
            Some(("prepaid.step", "must be at least 1"))
        } else if self.ended > self.started {
            Some(("prepaid.ended", "must be at most started"))
        } else if counted.is_none_or(|calls| calls > self.ended) {
            let rule = "must be at least the sum of throttled, failed and reported";
            Some(("prepaid.ended", rule))
        } else if self.is_last() && !self.running.is_zero() {
            Some(("prepaid.running", "must be empty once all calls have ended"))
        } else if self.throttled == 0 && !self.refused.is_zero() {
            Some(("prepaid.refused", "must be empty without throttled calls"))
        } else {
            None
        }
    }

    /// The same for what it says beside the `actual` of its release, on a grant for this many `calls`, of which earlier
    /// steps have `ended` some.
    pub(crate) fn contradiction(
        &self,
        actual: &Amounts,
        calls: u32,
        ended: u32,
    ) -> Option<(&'static str, &'static str)> {
        let lacks_parts = |(dimension, total)| {
            let parts = [&self.used, &self.refused].map(|it| it.get(dimension).unwrap_or(0));
            parts.into_iter().fold(0, u64::saturating_add) > total
        };
        if self.started > calls {
            Some(("prepaid.started", "must be at most the calls of the grant"))
        } else if self.ended < ended {
            let rule = "must not fall: a step has the totals since the grant began";
            Some(("prepaid.ended", rule))
        } else if actual.iter().any(lacks_parts) {
            let rule = "must be at least the sum of prepaid.used and prepaid.refused";
            Some(("actual", rule))
        } else {
            None
        }
    }
}
