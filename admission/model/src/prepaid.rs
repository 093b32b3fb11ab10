//! Grants for many calls: their size, their validity and their steps.

use super::admit::Ask;
use super::estimate::without_zeros;
use super::meter::Counted;
use super::totals::{Counts, Totals, part, units};
use super::{Charge, Grant, ModelCall, Record, SECOND, Target, Units, of, rule};
use std::collections::BTreeMap;
use weir_admission::{
    Admit, AdmitOutcome, Amounts, CallOutcome, DimensionName, GrantId, PrepaidUse, Refusal,
    Rejected, Release, ReleaseOutcome, Rules,
};

/// What the last step of a grant has said.
#[derive(Clone, Default)]
pub(super) struct Step {
    counts: Counts,
    all: Units,
    pub(super) lines: BTreeMap<DimensionName, Line>,
}

/// Of one dimension.
#[derive(Clone, Copy, Default)]
pub(super) struct Line {
    used: u64,
    /// The part of it that is billed.
    billed: u64,
    running: u64,
    reserved: u64,
    /// The use above the lower bounds: of the calls in the sums, and of all.
    above: u64,
    late: u64,
}

impl Step {
    fn line(&self, dimension: &DimensionName) -> Line {
        self.lines.get(dimension).copied().unwrap_or_default()
    }

    /// The same for a limit that follows the bill.
    fn as_billed(&self) -> Step {
        let mut step = self.clone();
        for line in step.lines.values_mut() {
            (line.used, line.late) = (line.billed, line.late.min(line.billed));
        }
        step
    }

    fn units(&self, of: impl Fn(&Line) -> u64) -> Units {
        without_zeros(
            self.lines
                .iter()
                .map(|(name, line)| (name.clone(), of(line)))
                .collect(),
        )
    }
}

impl Charge {
    /// That of this many calls like it.
    pub(super) fn times(mut self, calls: u32) -> Charge {
        let factor = u64::from(calls.max(1));
        self.units.values_mut().for_each(|it| *it *= factor);
        if let Some((lower, guessed)) = &mut self.guess {
            lower.values_mut().for_each(|it| *it *= factor);
            for (units, variance) in guessed.values_mut() {
                (*units, *variance) = (*units * factor, *variance * u128::from(factor));
            }
        }
        Charge { calls, ..self }
    }

    pub(super) fn of_one(&self) -> Units {
        let each = |(name, units): (&DimensionName, &u64)| {
            (name.clone(), units / u64::from(self.calls.max(1)))
        };
        self.units.iter().map(each).collect()
    }

    /// What a limit counts after a step, or before the first.
    fn after(&self, step: Option<&Step>, dimension: &DimensionName, reserves: bool) -> Counted {
        let whole = self.running(dimension);
        let Some(line) = step.map(|it| it.line(dimension)) else {
            return whole;
        };
        let paced = line.used + line.running;
        if reserves && line.reserved > paced {
            return Charge::exact([(dimension.clone(), line.reserved)].into()).running(dimension);
        }
        let within = line.running.min(whole.paced);
        let theirs = |units| part(units, within, whole.paced) + line.running - within;
        let variance = whole.logged.1 * u128::from(within) / u128::from(whole.paced.max(1));
        Counted {
            paced,
            logged: (line.used + theirs(whole.logged.0), variance),
            early: line.used.saturating_sub(line.late) + theirs(whole.early),
            late: 0,
        }
    }
}

/// Sizes.
impl Target {
    pub(super) fn validity(&self) -> u64 {
        let shortest = self.meters.iter().map(|it| it.limit.per).min().unwrap();
        (shortest / 600).clamp(20_000, 250_000)
    }

    /// The most calls of an ask; 0 if it is not prepaid.
    pub(super) fn most_calls(&self, admit: &Admit, class: usize) -> u32 {
        let is_below_strict = self.classes[..class].iter().any(|it| it.strict);
        if admit.calls < 2 || admit.dry_run || is_below_strict || !self.policy().prepaid {
            return 0;
        }
        let named = admit.cost.iter().chain(admit.cost_max.iter());
        let fitting = (1 << 44) / named.map(|it| it.1).max().unwrap();
        fitting.clamp(1, 1 << 20).min(admit.calls.into()) as u32
    }

    /// The window of an ask that wants this one.
    pub(super) fn with_validity(&self, ask: &Ask<'_>, window: u64) -> u64 {
        match ask.calls {
            0 => window,
            _ => (window + self.validity()).min(self.longest_window()),
        }
    }

    /// Gives a prepaid ask the calls and the window that it is decided for.
    pub(super) fn size(&self, ask: &mut Ask<'_>) {
        if ask.calls == 0 {
            return;
        }
        ask.window = Some(self.with_validity(ask, ask.window.unwrap_or(self.reply_window())));
        let one = self.estimate(&ask.queue, &ask.bounds);
        let shrink =
            |ask: &mut Ask<'_>, most: u64| ask.calls = most.min(ask.calls.into()).max(1) as u32;
        let of_tenant = self
            .calls
            .values()
            .filter(|it| it.queue.as_ref() == Some(&ask.queue));
        let has_others = of_tenant.filter_map(ModelCall::ticket).count() > 1;
        if let Some(ticket) = self
            .calls
            .get(&ask.call)
            .and_then(ModelCall::ticket)
            .filter(|_| has_others)
        {
            for (dimension, units) in &one.units {
                shrink(ask, of(&ticket.units, dimension) / units);
            }
        }
        let portion = |is_contended| {
            let calls = self.meters.iter().filter_map(|meter| {
                let counted = one.running(meter.dimension());
                let (cost, horizon) = (counted.paced.max(counted.logged.0), self.policy().horizon);
                meter
                    .portion(self.now, (horizon, self.lent(meter)), cost, is_contended)
                    .checked_div(cost)
            });
            calls.min().unwrap_or(u64::MAX)
        };
        let others_wait = (0..self.classes.len()).any(|class| !self.queued(class).is_empty());
        shrink(ask, portion(others_wait));
        if !matches!(self.dry(ask), AdmitOutcome::Admitted(it) if it.start_in == 0) {
            shrink(ask, portion(true));
        }
        while ask.calls > 1
            && matches!(
                self.dry(ask),
                AdmitOutcome::Rejected(Rejected::Deadline { .. })
            )
        {
            ask.calls /= 2;
        }
    }
}

/// Steps.
impl Target {
    /// Applies a step to a live grant that is prepaid.
    pub(super) fn step(
        &mut self,
        release: &Release,
        told: &PrepaidUse,
        grant: Grant,
    ) -> Result<ReleaseOutcome, Refusal> {
        let last = grant.step.as_ref().map(|it| it.counts).unwrap_or_default();
        if last.step >= told.step {
            return Ok(ReleaseOutcome::Already);
        }
        let calls = grant.charge.calls;
        let most = "must be at most the calls of the grant";
        rule(told.started <= calls, "prepaid.started", most)?;
        let totals = "must not fall: a step has the totals since the grant began";
        rule(told.ended >= last.ended, "prepaid.ended", totals)?;
        let (used, refused) = (units(&told.used), units(&told.refused));
        for (dimension, total) in release.actual.iter() {
            let parts = of(&used, dimension) + of(&refused, dimension);
            let least = "must be at least the sum of prepaid.used and prepaid.refused";
            rule(parts <= total, "actual", least)?;
        }
        let totals = Totals::of_step(release, told, (calls, grant.charge.units.clone()));
        let end = (release.outcome, release.sent_late);
        self.apply_totals(release.grant, grant, &totals, end);
        Ok(ReleaseOutcome::Applied)
    }

    /// Ends a prepaid grant by a release that has no step.
    pub(super) fn finish_all(
        &mut self,
        id: GrantId,
        grant: Grant,
        known: &Units,
        (outcome, late): (CallOutcome, Option<u64>),
    ) {
        let so_far = grant.step.as_ref().map(|it| (it.counts, it.all.clone()));
        let actual = Amounts::new(known.clone().into_iter().collect()).unwrap();
        let granted = (grant.charge.calls, grant.charge.units.clone());
        let totals = Totals::of_release((outcome, &actual), granted, so_far);
        self.apply_totals(id, grant, &totals, (outcome, late));
    }

    fn apply_totals(
        &mut self,
        id: GrantId,
        mut grant: Grant,
        totals: &Totals,
        (outcome, late): (CallOutcome, Option<u64>),
    ) {
        let old = grant.step.clone().unwrap_or_default();
        let line = |it: &DimensionName| {
            (
                it.clone(),
                self.line(&grant.charge, totals, it, old.line(it)),
            )
        };
        let new = Step {
            counts: totals.counts(old.counts),
            all: totals.all(),
            lines: self.counted.iter().map(line).collect(),
        };
        let (now, windows) = (self.now, [grant.window, grant.sent(late)]);
        for meter in self.all_meters() {
            let dimension = meter.dimension().clone();
            let follows_bill = meter.follows_bill() && !meter.reserves();
            let [old, new] = [&old, &new].map(|it| {
                if follows_bill {
                    it.as_billed()
                } else {
                    it.clone()
                }
            });
            let [before, mut after] = [grant.step.as_ref().map(|_| &old), Some(&new)]
                .map(|it| grant.charge.after(it, &dimension, meter.reserves()));
            after.late = (new.line(&dimension).late).saturating_sub(old.line(&dimension).late);
            meter.correct(now, grant.start, windows, before, after);
        }
        let counted = |step: &Step| {
            self.reserved(
                step.units(|it| it.used + it.running),
                &step.units(|it| it.reserved),
            )
        };
        let (before, after) = (
            grant
                .step
                .as_ref()
                .map_or(grant.charge.units.clone(), counted),
            counted(&new),
        );
        let change = match after.is_empty() {
            true => -grant.share,
            false => self.share(&after) - self.share(&before),
        };
        if before != after {
            self.punctual = 0;
        }
        self.move_tags(&grant, change, true);
        if let Some(class) = self.class(&grant.queue.1) {
            self.classes[class].admitted += u64::from(new.counts.started - old.counts.started);
            self.classes[class].throttled += u64::from(new.counts.throttled - old.counts.throttled);
        }
        self.learn_step(&grant, totals, &old, &new);
        if let CallOutcome::Throttled { retry_after } = outcome
            && new.counts.ended > old.counts.ended
        {
            self.hold_for(retry_after);
        }
        if totals.told.ended == totals.told.started {
            self.end(id, false);
            return self.leave_queue(&grant, 0, true);
        }
        grant.expires = grant.expires.max(now + self.grant_memory());
        (grant.share, grant.window, grant.step) = (grant.share + change, windows[1], Some(new));
        self.grants.insert(id, Record::Live(grant));
    }

    fn line(&self, charge: &Charge, totals: &Totals, dimension: &DimensionName, old: Line) -> Line {
        let counts = self.policy.as_ref().is_none_or(|it| it.rejected_counts);
        let (used, (lower, _, summed)) = (totals.used(dimension, counts), totals.sums(dimension));
        let above = summed.map_or(old.above, |it| it.saturating_sub(lower));
        let granted = of(&charge.units, dimension);
        let late = match &charge.guess {
            Some((least, guessed)) if guessed.contains_key(dimension) => {
                let rest = used.saturating_sub(summed.unwrap_or(0));
                above + part(rest, granted.saturating_sub(of(least, dimension)), granted)
            }
            _ => 0,
        };
        Line {
            used,
            billed: totals.used(dimension, counts && self.rules < Rules::V5),
            running: totals.running(dimension),
            reserved: totals.reserved(dimension, counts),
            above,
            late: late.min(used).max(old.late),
        }
    }

    fn learn_step(&mut self, grant: &Grant, totals: &Totals, old: &Step, new: &Step) {
        for dimension in grant.charge.guess.iter().flat_map(|it| it.1.keys()) {
            let (lower, upper, Some(used)) = totals.sums(dimension) else {
                continue;
            };
            let limits = self.meters.iter().filter(|it| it.dimension() == dimension);
            let ran = self.now.saturating_sub(grant.start);
            let ran = ran
                .min(limits.map(|it| it.limit.per).max().unwrap_or(ran))
                .clamp(1_000, 60 * SECOND);
            let all = (
                totals.reported(),
                i128::from(used) - i128::from(lower),
                upper.saturating_sub(lower),
            );
            let fresh = (
                new.counts.reported - old.counts.reported,
                new.line(dimension)
                    .above
                    .saturating_sub(old.line(dimension).above),
            );
            let is_last = totals.told.ended == totals.told.started;
            for learned in [
                &mut self.queues.get_mut(&grant.queue).unwrap().learned,
                &mut self.learned,
            ] {
                learned
                    .entry(dimension.clone())
                    .or_default()
                    .learn_sums(all, fresh, ran, is_last);
            }
        }
    }
}
