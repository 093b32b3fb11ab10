//! What the steps of a prepaid grant say, dimension by dimension.

use super::{Units, of};
use weir_admission::{Amounts, CallOutcome, DimensionName, PrepaidUse, Release};

/// A step, with what was granted.
pub(crate) struct Totals {
    pub(crate) told: PrepaidUse,
    actual: Units,
    running: Units,
    calls: u32,
    pub(crate) granted: Units,
}

/// The highest counts that the steps of a grant have had, and the calls that ran at the last.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) step: u32,
    pub(crate) started: u32,
    pub(crate) ended: u32,
    pub(crate) throttled: u32,
    pub(crate) failed: u32,
    pub(crate) reported: u32,
    pub(crate) running: u32,
}

pub(crate) fn units(amounts: &Amounts) -> Units {
    amounts
        .iter()
        .map(|(name, units)| (name.clone(), units))
        .collect()
}

/// `value * some / all`, rounded up.
pub(crate) fn part(value: u64, some: impl Into<u128>, all: impl Into<u128>) -> u64 {
    match all.into() {
        0 => 0,
        all => (u128::from(value) * some.into()).div_ceil(all) as u64,
    }
}

impl Totals {
    /// A step of a grant for this many calls. Those of which it says nothing keep their part of what was granted.
    pub(crate) fn of_step(
        release: &Release,
        told: &PrepaidUse,
        (calls, granted): (u32, Units),
    ) -> Totals {
        let mut totals = Totals {
            told: told.clone(),
            actual: units(&release.actual),
            running: units(&told.running),
            calls,
            granted: granted.clone(),
        };
        for dimension in granted.keys() {
            let used = totals.sums(dimension).2;
            let refused = told.refused.get(dimension);
            let silent = told.ended
                - used.map_or(0, |_| totals.reported())
                - refused.map_or(0, |_| told.throttled);
            let ended =
                used.unwrap_or(0) + refused.unwrap_or(0) + totals.granted_to(silent, dimension);
            let running = totals.granted_to(told.started - told.ended, dimension);
            totals.actual.entry(dimension.clone()).or_insert(ended);
            totals.running.entry(dimension.clone()).or_insert(running);
        }
        totals
    }

    /// The last step that a plain release stands for. `so_far` is what the grant's steps have said, if it had any.
    pub(crate) fn of_release(
        (outcome, actual): (CallOutcome, &Amounts),
        (calls, granted): (u32, Units),
        so_far: Option<(Counts, Units)>,
    ) -> Totals {
        let (counts, mut all) = so_far.unwrap_or_else(|| match outcome {
            CallOutcome::NotSent => Default::default(),
            CallOutcome::Ok | CallOutcome::Failed | CallOutcome::Throttled { .. } => (
                Counts {
                    running: calls,
                    ..Counts::default()
                },
                granted.clone(),
            ),
        });
        let (rest, is_served) = (
            counts.running,
            matches!(outcome, CallOutcome::Ok | CallOutcome::Failed),
        );
        let used = if is_served {
            actual.clone()
        } else {
            Amounts::default()
        };
        all.extend(units(&used));
        let told = PrepaidUse {
            step: u32::MAX,
            started: counts.ended + rest,
            ended: counts.ended + rest,
            throttled: counts.throttled
                + rest * u32::from(matches!(outcome, CallOutcome::Throttled { .. })),
            failed: counts.failed + rest * u32::from(outcome == CallOutcome::Failed),
            used,
            ..PrepaidUse::default()
        };
        Totals {
            told,
            actual: all,
            running: Units::new(),
            calls,
            granted,
        }
    }

    /// The number of calls in its sums.
    pub(crate) fn reported(&self) -> u32 {
        let told = &self.told;
        match (told.cost.is_zero(), told.reported) {
            (true, _) => 0,
            (false, 0) => told.ended - told.throttled - told.failed,
            (false, reported) => reported,
        }
    }

    pub(crate) fn counts(&self, before: Counts) -> Counts {
        Counts {
            step: self.told.step,
            running: self.told.started - self.told.ended,
            started: before.started.max(self.told.started),
            ended: before.ended.max(self.told.ended),
            throttled: before.throttled.max(self.told.throttled),
            failed: before.failed.max(self.told.failed),
            reported: before.reported.max(self.reported()),
        }
    }

    fn granted_to(&self, calls: u32, dimension: &DimensionName) -> u64 {
        part(of(&self.granted, dimension), calls, self.calls)
    }

    /// The use of the ended calls, with or without those that were refused.
    pub(crate) fn used(&self, dimension: &DimensionName, with_refused: bool) -> u64 {
        let (told, total) = (&self.told, of(&self.actual, dimension));
        let theirs = match told.used.get(dimension) {
            Some(used) => part(
                total.saturating_sub(used),
                told.throttled,
                told.ended - self.reported(),
            ),
            None => part(total, told.throttled, told.ended),
        };
        let guessed = theirs.min(self.granted_to(told.throttled, dimension));
        let refused = told.refused.get(dimension).unwrap_or(guessed);
        total.saturating_sub(refused * u64::from(!with_refused))
    }

    /// The use of the ended calls and the charge of the others.
    pub(crate) fn all(&self) -> Units {
        let mut all = self.actual.clone();
        for (dimension, units) in &self.running {
            *all.entry(dimension.clone()).or_default() += units;
        }
        all
    }

    pub(crate) fn running(&self, dimension: &DimensionName) -> u64 {
        of(&self.running, dimension)
    }

    /// The sums of the lower bounds, of the upper ones and of the use, if the last is known.
    pub(crate) fn sums(&self, dimension: &DimensionName) -> (u64, u64, Option<u64>) {
        let lower = self.told.cost.get(dimension).unwrap_or(0);
        let used = self
            .told
            .used
            .get(dimension)
            .filter(|_| self.reported() > 0);
        (
            lower,
            self.told.cost_max.get(dimension).unwrap_or(lower),
            used,
        )
    }

    /// The upper bounds of the calls that have started.
    pub(crate) fn reserved(&self, dimension: &DimensionName, with_refused: bool) -> u64 {
        let (_, upper, summed) = self.sums(dimension);
        let theirs = summed.map_or(0, |it| {
            self.used(dimension, with_refused).saturating_sub(it)
        });
        self.reserved_of(
            dimension,
            with_refused,
            [upper, theirs, self.running(dimension)],
        )
    }

    /// The same from the `upper` bounds in the sums, the use of the other ended calls, and the charge of those that run.
    pub(crate) fn reserved_of(
        &self,
        dimension: &DimensionName,
        with_refused: bool,
        [upper, theirs, running]: [u64; 3],
    ) -> u64 {
        let others = self.told.ended - self.reported();
        let others = others.saturating_sub(self.told.throttled * u32::from(!with_refused));
        let ended = upper + self.granted_to(others, dimension).max(theirs);
        (ended + running).min(of(&self.granted, dimension))
    }
}
