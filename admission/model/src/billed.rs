//! What a call is taken to have used where its end does not tell, by the table of how calls end.

use crate::estimate::Learned;
use std::collections::BTreeMap;
use weir_admission::{
    Amounts, Billing, CallOutcome, DimensionName, Estimate, EstimateCause, Policy,
};

/// How long bookings stay open, and reports are remembered.
pub(crate) const TWO_DAYS: u64 = 48 * 3_600 * crate::SECOND;

/// What one call may use in one dimension.
#[derive(Clone, Copy, Default)]
pub(crate) struct Range {
    pub(crate) lower: u64,
    pub(crate) upper: u64,
    pub(crate) estimate: u64,
}

/// The ranges of a call, in the dimensions in which it may use anything.
#[derive(Clone, Default)]
pub(crate) struct Ranges(pub(crate) BTreeMap<DimensionName, Range>);

/// What calls have used, by dimension.
pub(crate) type Samples = BTreeMap<DimensionName, Learned>;

fn has_output(dimension: &DimensionName) -> bool {
    ["tokens", "output", "output_tokens"].contains(&dimension.as_str())
}

/// True for a dimension in which a refused call has used nothing.
pub(crate) fn is_tokens(dimension: &DimensionName) -> bool {
    let input = ["input", "input_tokens", "cache_read", "cache_write"];
    has_output(dimension) || input.contains(&dimension.as_str())
}

impl Ranges {
    /// Those of a call with these bounds, after the samples of all tenants and of its own.
    pub(crate) fn of(
        policy: &Policy,
        (cost, cost_max): (&Amounts, &Amounts),
        (of_all, own): (&Samples, Option<&Samples>),
    ) -> Ranges {
        let plain = policy.limits.iter().map(|it| it.estimate);
        let scoped = policy.scoped_limits.iter().map(|it| it.estimate);
        let mut estimates = plain.chain(scoped).flatten().chain([policy.estimate]);
        let reserves = estimates.any(|it| it == Estimate::Reserve);
        let mut ranges = BTreeMap::new();
        for dimension in policy.dimensions() {
            let lower = cost.get(&dimension).unwrap_or(0);
            let upper = cost_max.get(&dimension).unwrap_or(0).max(lower);
            let own = own.and_then(|it| it.get(&dimension)).copied();
            let mean = (of_all.get(&dimension))
                .and_then(|all| all.mean_with(own.unwrap_or_default(), upper - lower));
            let widest = if has_output(&dimension) {
                4_096
            } else {
                u64::MAX
            };
            let guess = (upper - lower).min(widest) / if reserves { 1 } else { 2 };
            let range = Range {
                lower,
                upper,
                estimate: lower + mean.unwrap_or(guess),
            };
            ranges.extend((upper > 0).then_some((dimension, range)));
        }
        Ranges(ranges)
    }

    pub(crate) fn get(&self, dimension: &DimensionName) -> Range {
        self.0.get(dimension).copied().unwrap_or_default()
    }
}

/// How a call has ended.
#[derive(Clone, Copy)]
pub(crate) struct End<'a> {
    pub(crate) outcome: CallOutcome,
    pub(crate) actual: &'a Amounts,
    pub(crate) billing: Billing,
}

impl End<'_> {
    /// False if the provider has refused the call, or never seen it.
    pub(crate) fn is_billed(&self) -> bool {
        matches!(self.outcome, CallOutcome::Ok | CallOutcome::Failed)
    }

    /// How far the call has come if its truth may follow: 1 for expired, 2 for running and 3 for background work; else 0.
    pub(crate) fn stage(&self) -> usize {
        use EstimateCause::{Background, Expired, Running};
        let mut stages = [Expired, Running, Background].into_iter();
        let stage = stages.position(|it| Some(it) == self.billing.estimated);
        stage.filter(|_| self.is_billed()).map_or(0, |it| it + 1)
    }

    fn is_cut(&self) -> bool {
        self.billing.estimated == Some(EstimateCause::Partial) && !self.billing.is_whole
    }

    /// True if the call may have used more than it tells.
    pub(crate) fn may_grow(&self) -> bool {
        self.is_cut() || self.stage() > 0
    }

    /// The units that the call is billed for.
    pub(crate) fn billed(&self, ranges: &Ranges, dimension: &DimensionName) -> u64 {
        let (range, told) = (ranges.get(dimension), self.actual.get(dimension));
        let input = range.lower * u64::from(dimension.as_str() == "tokens");
        let is_streamed = has_output(dimension) && !self.billing.is_whole;
        let counted = self.billing.output.filter(|_| is_streamed);
        let is_raised = is_streamed && self.is_cut() && counted.is_none();
        match told.or(counted.map(|output| input + output)) {
            _ if !self.is_billed() || self.billing.is_refused => 0,
            None => range.estimate,
            Some(arrived) if is_raised => arrived.max(range.estimate),
            Some(arrived) => arrived,
        }
    }

    /// The units that a provider has counted for a call which was sent without a grant.
    pub(crate) fn ungated(
        &self,
        policy: &Policy,
        ranges: &Ranges,
        dimension: &DimensionName,
    ) -> u64 {
        let range = ranges.get(dimension);
        let runs = self.is_billed() && self.billing.estimated == Some(EstimateCause::Running);
        let assumed = if runs { range.upper } else { range.estimate };
        match (self.outcome, self.actual.get(dimension)) {
            (CallOutcome::NotSent, _) => 0,
            (CallOutcome::Throttled { .. }, _) if !policy.rejected_counts => 0,
            (_, None) => assumed,
            (_, Some(told)) if self.may_grow() => told.max(assumed),
            (_, Some(told)) => told,
        }
    }
}
