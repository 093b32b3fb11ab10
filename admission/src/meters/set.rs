//! The meters that count the same calls.

use super::dimensions::NO_INDEX;
use super::meter::{Meter, Need};
use super::portion::Sizing;
use super::{Dimensions, Pace, Spacing, Start, Traffic};
use crate::encoding::codec::{canonical, stored_fields};
use crate::estimate::{Bounds, Charge, Counted};
use crate::invariant::{Checked, ensure};
use crate::limits::{HORIZON_MAX, UNITS_MAX, WINDOW_KNOB_MAX};
use crate::loans::Metered;
use crate::planted::Bug;
use crate::types::time::Time;
use crate::types::units::{Share, Units, at};
use crate::{
    EnforcedBy, Extent, Kind, Limit, LimitAhead, LimitLeft, LimitUse, Micros, Rejected, ScopedKind,
};

/// Meters that count the same calls. A call has to fit into all that are in force.
#[derive(Debug, Default)]
pub(crate) struct MeterSet {
    /// One per limit of the policy, in its order.
    pub(super) in_force: Vec<Meter>,
    /// Limits of earlier policies, those that expire last first.
    pub(super) retired: Vec<Retired>,
}

stored_fields!(MeterSet { in_force, retired });

/// A limit of an earlier policy. It keeps counting as long as a later policy could need its use.
#[derive(Debug)]
pub(super) struct Retired {
    pub(super) meter: Meter,
    /// When the last use that the meter has counted expires.
    pub(super) until: Time,
    /// The part of the time until then, beyond its period, for which late starts count.
    pub(super) overhang: Micros,
}

canonical!(Retired { meter, until; V2: overhang });

/// The room that a call needs in all limits.
pub(crate) struct Demand<'a> {
    pub(crate) charge: &'a Charge,
    /// The cost of the calls ahead of this one.
    pub(crate) ahead: &'a Units,
    /// Headroom for a higher priority.
    pub(crate) room: Units,
    /// Allowance for estimates, in thousandths of a standard deviation.
    pub(crate) sigmas_milli: u32,
    /// True if the call waits only for room under the caps: not for an even pace, nor for calls that were granted
    /// before.
    pub(crate) unpaced: bool,
    pub(crate) spacing: Spacing,
}

impl Demand<'_> {
    fn of(&self, meter: &Meter) -> Need {
        let cost = self.charge.at(meter.dimension_index).cost;
        let ahead = at(self.ahead, meter.dimension_index);
        // A prepaid grant may spend a whole horizon. Unless those ahead could still be granted after that, one grant after
        // another would pass a caller that is a little slower.
        let is_passing = self.charge.calls > 1 && ahead > 0;
        Need {
            passing: if is_passing { cost.units } else { 0 },
            cost: cost.units,
            variance: cost.variance,
            ahead,
            room: at(&self.room, meter.dimension_index),
            sigmas_milli: self.sigmas_milli,
            skip_pacer: self.unpaced,
            spacing: self.spacing,
        }
    }
}

/// The first possible start of a call.
#[derive(Clone, Copy)]
pub(crate) struct Earliest {
    pub(crate) start: Time,
    /// Position in the policy of the limit that delays it most, if any does.
    limit: Option<usize>,
}

/// Questions.
impl MeterSet {
    /// The longest period of the policy, margin included.
    pub(crate) fn longest_period(&self) -> Micros {
        self.in_force.iter().map(Meter::period).max().unwrap_or(0)
    }

    /// The longest period of a dimension's limits, without margin.
    pub(crate) fn period_of(&self, index: usize) -> Option<Micros> {
        let meters = self.in_force.iter();
        let own = meters.filter(|meter| meter.dimension_index == index);
        own.map(|meter| meter.limit().per).max()
    }

    /// The policy's reply window: the shortest of all limits that a provider enforces, because a grant must be valid
    /// under each of them. If there are none, we count starts ourselves, and any window would do.
    pub(crate) fn reply_window(&self) -> Micros {
        let window = |meter: &Meter| meter.spec.margin.reply_window;
        let strict = self.of_provider().map(window).min();
        strict.unwrap_or_else(|| self.in_force.iter().map(window).max().unwrap_or(0))
    }

    /// The longest reply window that a caller can get: the shortest period, so that even the slowest one takes no more
    /// than twice its part of a cap.
    pub(crate) fn reply_window_max(&self) -> Micros {
        let periods = self.in_force.iter().map(|meter| meter.limit().per);
        periods.fold(WINDOW_KNOB_MAX, Micros::min)
    }

    /// The shortest period that a provider enforces.
    pub(crate) fn shortest_of_provider(&self) -> Option<Micros> {
        self.of_provider().map(|meter| meter.limit().per).min()
    }

    fn of_provider(&self) -> impl Iterator<Item = &Meter> {
        self.in_force
            .iter()
            .filter(|meter| meter.limit().enforced_by == EnforcedBy::Provider)
    }

    /// Dominant share of a cost: its largest part of any cap.
    pub(crate) fn share(&self, units: &Units) -> Share {
        let shares = self
            .in_force
            .iter()
            .map(|meter| meter.spec.share(at(units, meter.dimension_index)));
        shares.fold(Share::LEAST, Share::max)
    }

    /// How long the limits take to free this cost at an even pace.
    pub(crate) fn time_to_free(&self, units: &Units) -> Micros {
        let times = self
            .in_force
            .iter()
            .map(|meter| meter.spec.cap_time(at(units, meter.dimension_index)));
        Micros::try_from(times.max().unwrap_or(0) / 1_000).unwrap_or(Micros::MAX)
    }

    /// A copy of `units`, raised to `reserved` in the dimensions where a limit counts reservations.
    pub(crate) fn with_reservations(&self, units: &Units, reserved: &Units) -> Units {
        let mut counted = *units;
        for meter in &self.in_force {
            if let Some(counted) = counted.get_mut(meter.dimension_index) {
                *counted = meter
                    .spec
                    .counted(*counted, at(reserved, meter.dimension_index));
            }
        }
        counted
    }

    /// True if every cap has room for this cost `times` times.
    pub(crate) fn caps_fit(&self, units: &Units, times: u64) -> bool {
        let fits = |meter: &Meter| {
            at(units, meter.dimension_index).saturating_mul(times) <= meter.limit().cap
        };
        self.in_force.iter().all(fits)
    }

    /// The largest cost in a dimension that all of its limits can admit.
    pub(crate) fn largest_fitting(&self, index: usize) -> u64 {
        let meters = self
            .in_force
            .iter()
            .filter(|meter| meter.dimension_index == index);
        meters
            .map(Meter::largest_fitting)
            .min()
            .unwrap_or(UNITS_MAX)
    }

    /// The most calls that a prepaid grant may have; `None` if no limit counts them.
    pub(crate) fn portion(&self, sizing: Sizing<'_>) -> Option<u64> {
        let calls = |meter: &Meter| {
            let availability = meter.availability(sizing.now, sizing.horizon);
            availability.calls(sizing.one.most(meter.dimension_index), sizing.is_contended)
        };
        self.in_force.iter().filter_map(calls).min()
    }

    /// True if a call of this cost can ever start.
    pub(crate) fn fits(&self, units: &Units) -> bool {
        let fits = |meter: &Meter| at(units, meter.dimension_index) <= meter.largest_fitting();
        self.in_force.iter().all(fits)
    }

    /// The rejection of a call that can never start.
    pub(crate) fn never_fits(&self, bounds: &Bounds, policy_version: u64) -> Option<Rejected> {
        self.in_force.iter().find_map(|meter| {
            let cap = meter.largest_fitting();
            // A cap of 0 stops every call that may have a cost.
            let cost = if cap == 0 {
                &bounds.upper
            } else {
                &bounds.lower
            };
            let cost = at(cost, meter.dimension_index);
            (cost > cap).then(|| Rejected::NeverFits {
                limit: meter.limit().name.clone(),
                cap,
                cost,
                policy_version,
            })
        })
    }

    /// The first time from `not_before` on at which all limits have room. A limit delays only calls with a cost in its
    /// dimension: text calls must not queue behind image calls.
    pub(crate) fn earliest(&self, now: Time, not_before: Time, demand: &Demand<'_>) -> Earliest {
        let mut earliest = Earliest {
            start: not_before,
            limit: None,
        };
        for (position, meter) in self.in_force.iter().enumerate() {
            let start = meter.earliest(now, demand.of(meter));
            if start > earliest.start {
                let limit = Some(position);
                earliest = Earliest { start, limit };
            }
            if Bug::SecondDimensionIgnored.is_planted() {
                break;
            }
        }
        earliest
    }

    /// The limit that delays a start, and its dimension's index; `None` if no call could start sooner, whatever it
    /// uses.
    pub(crate) fn binding(&self, earliest: Earliest) -> Option<(&Limit, usize)> {
        let meter = self.in_force.get(earliest.limit?)?;
        Some((meter.limit(), meter.dimension_index))
    }

    /// When the use of all retired limits has expired.
    pub(crate) fn retired_until(&self) -> Time {
        let untils = self.retired.iter().map(|retired| retired.until);
        untils.max().unwrap_or(Time::ZERO)
    }

    /// The limits in force.
    pub(crate) fn metered(&self) -> impl Iterator<Item = Metered<'_>> {
        self.in_force.iter().map(Meter::metered)
    }

    /// The use of each, without loans.
    pub(crate) fn used(&self, now: Time) -> impl Iterator<Item = u64> {
        self.in_force.iter().map(move |meter| meter.used(now))
    }

    /// When the present use of each has expired.
    pub(crate) fn unused_at(&self, now: Time) -> impl Iterator<Item = Time> {
        self.in_force.iter().map(move |meter| {
            let all = Need {
                cost: meter.largest_fitting(),
                skip_pacer: true,
                ..Need::default()
            };
            meter.earliest(now, all)
        })
    }

    /// The room that is left in each limit, which is the same for all tenants.
    pub(crate) fn left(
        &self,
        now: Time,
        lent: impl Fn(Metered<'_>) -> u64,
    ) -> impl Iterator<Item = LimitLeft> {
        self.in_force
            .iter()
            .zip(self.unused_at(now))
            .map(move |(meter, unused_at)| {
                let limit = meter.limit();
                let used = meter.used(now).saturating_add(lent(meter.metered()));
                LimitLeft {
                    name: limit.name.clone(),
                    dimension: limit.dimension.clone(),
                    kind: match limit.kind {
                        Kind::Sliding => ScopedKind::Sliding,
                        Kind::Bucket => ScopedKind::Bucket,
                    },
                    extent: Extent::default(),
                    value: None,
                    enforce: true,
                    cap: limit.cap,
                    used,
                    remaining: meter.largest_fitting().saturating_sub(used),
                    resets_in: Some(unused_at.since(now)),
                    added: 0,
                    is_credit: false,
                    is_restored: false,
                    reserved: 0,
                    held: None,
                }
            })
    }

    pub(crate) fn view(&self, now: Time, lent: impl Fn(Metered<'_>) -> u64) -> Vec<LimitUse> {
        let view = |meter: &Meter| LimitUse {
            name: meter.limit().name.clone(),
            used: meter.used(now),
            lent: lent(meter.metered()),
            cap: meter.limit().cap,
            guard: meter.spec.total_margin(),
        };
        self.in_force.iter().map(view).collect()
    }

    /// The effect of each limit on its own, as in [`MeterSet::earliest`].
    pub(crate) fn explain(&self, now: Time, demand: &Demand<'_>) -> Vec<LimitAhead> {
        let explain = |meter: &Meter| {
            let need = demand.of(meter);
            LimitAhead {
                name: meter.limit().name.clone(),
                dimension: meter.limit().dimension.clone(),
                cap: meter.limit().cap,
                used: meter.used(now),
                lent: meter.lent,
                ahead: need.ahead,
                cost: need.cost,
                earliest_in: meter.earliest(now, need).since(now),
            }
        };
        self.in_force.iter().map(explain).collect()
    }

    /// Checks the invariants of the meters against `limits`, which are those of the policy in force.
    pub(crate) fn check(&self, limits: &[Limit], dimensions: &Dimensions) -> Checked {
        let metered = self.in_force.iter().map(Meter::limit);
        ensure(metered.eq(limits), "one meter for each limit")?;
        let indexed = |meter: &Meter| {
            dimensions.index_of(&meter.limit().dimension) == Some(meter.dimension_index)
        };
        ensure(
            self.in_force.iter().all(indexed),
            "meters stand at their dimension's slot",
        )?;
        let in_range = self
            .retired
            .iter()
            .all(|retired| retired.meter.dimension_index <= NO_INDEX);
        ensure(in_range, "slots are in range")
    }
}

/// Changes of the use.
impl MeterSet {
    /// Charges a granted start.
    // Scoped limits call this too. Unless it stays inline, an ask without any takes more instructions.
    #[inline(always)]
    pub(crate) fn charge(&mut self, start: Start, charge: &Charge, pace: Pace<'_>) {
        for meter in self.counting() {
            meter.charge(start, charge.at(meter.dimension_index), pace);
        }
    }

    /// Charges a call that started without a grant. `units` is given each limit and the index of its dimension.
    pub(crate) fn charge_ungated(
        &mut self,
        now: Time,
        start: Time,
        units: impl Fn(&Limit, usize) -> u64,
        pace: Pace<'_>,
    ) {
        for meter in self.counting() {
            let units = units(meter.limit(), meter.dimension_index);
            meter.charge_ungated(now, start, units, pace);
            meter.expire(now);
        }
    }

    /// Replaces the charge of an earlier start by what the call has used. `late` is how late it was sent, if known.
    pub(crate) fn settle(
        &mut self,
        now: Time,
        start: Start,
        charged: &Charge,
        used: &Units,
        late: Option<Micros>,
    ) {
        self.correct(now, start, charged, late, |meter| {
            let index = meter.dimension_index;
            let used = meter
                .spec
                .counted(at(used, index), at(&charged.units, index));
            charged.settled(index, used)
        });
    }

    /// Takes back the charge of a start that the provider has not counted.
    pub(crate) fn refund(&mut self, now: Time, start: Start, charged: &Charge) {
        self.correct(now, start, charged, None, |_| Counted::NONE);
    }

    /// Counts a start only for as `late` as its call was sent, if that is known.
    pub(crate) fn confirm(
        &mut self,
        now: Time,
        start: Start,
        charged: &Charge,
        late: Option<Micros>,
    ) {
        self.correct(now, start, charged, late, |meter| {
            charged.at(meter.dimension_index)
        });
    }

    /// Replaces what each limit has counted for an earlier start, if `change` gives an old and a new amount for that limit
    /// and the index of its dimension. `late` is how late the call was sent, if known.
    pub(crate) fn revise(
        &mut self,
        now: Time,
        (start, late): (Start, Option<Micros>),
        change: impl Fn(&Limit, usize) -> Option<(Counted, Counted)>,
    ) {
        for meter in self.counting() {
            if let Some((old, new)) = change(meter.limit(), meter.dimension_index) {
                meter.correct(now, (start, old), (start.sent(late), new));
            }
        }
    }

    fn correct(
        &mut self,
        now: Time,
        start: Start,
        charged: &Charge,
        late: Option<Micros>,
        cost: impl Fn(&Meter) -> Counted,
    ) {
        for meter in self.counting() {
            meter.correct(
                now,
                (start, charged.at(meter.dimension_index)),
                (start.sent(late), cost(meter)),
            );
        }
    }

    /// Sets what loans take of each cap.
    pub(crate) fn set_lent(&mut self, lent: impl Fn(Metered<'_>) -> u64) {
        for meter in &mut self.in_force {
            meter.lent = lent(meter.metered());
        }
    }

    /// Counts a whole cap on top of the recorded use, in every limit with a period of at most `per_max`: a cluster that
    /// is lost may have granted that much after this state was copied.
    ///
    /// Filling it up would not do: the recorded use expires sooner, and the lost cluster may have granted it again.
    pub(crate) fn assume_spent(&mut self, now: Time, per_max: Micros, traffic: &mut Traffic) {
        // The latest time at which a call that was granted until now is sent.
        let latest = now.after(HORIZON_MAX).after(self.reply_window_max());
        for meter in &mut self.in_force {
            if meter.limit().per <= per_max {
                meter.assume_spent(latest);
                traffic.record_grant(latest, &Units::default());
            }
        }
    }

    /// Drops use and retired limits that no longer count.
    pub(crate) fn expire(&mut self, now: Time) {
        self.counting().for_each(|meter| meter.expire(now));
        self.retired.retain(|retired| retired.until > now);
    }

    /// The meters in force, and retired ones.
    fn counting(&mut self) -> impl Iterator<Item = &mut Meter> {
        let retired = self.retired.iter_mut().map(|retired| &mut retired.meter);
        self.in_force.iter_mut().chain(retired)
    }
}
