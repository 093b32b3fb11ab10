//! One limit that counts only some calls of a target, with the margins and the pacing that a provider's limit needs.

use super::{Demand, Dimensions, MeterSet, Pace, Passing, Spacing, Start, Traffic};
use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer};
use crate::estimate::Charge;
use crate::types::time::Time;
use crate::types::units::{Units, at};
use crate::{Micros, Policy, Rules};

/// One meter, and the starts that it has counted.
#[derive(Debug, Default)]
pub(crate) struct SharedMeter {
    pub(crate) meters: MeterSet,
    pub(crate) traffic: Traffic,
}

impl SharedMeter {
    /// Units that count against the cap now.
    pub(crate) fn used(&self, now: Time) -> u64 {
        self.meters.used(now).sum()
    }

    /// The first time from `now` on at which it has room for a charge behind the units `ahead`.
    #[inline]
    pub(crate) fn earliest(
        &self,
        now: Time,
        policy: &Policy,
        charge: &Charge,
        ahead: &Units,
        spacing: Spacing,
    ) -> Time {
        let demand = Demand {
            charge,
            ahead,
            room: Units::default(),
            sigmas_milli: policy.estimate_sigmas_milli,
            unpaced: false,
            spacing,
        };
        self.meters.earliest(now, now, &demand).start
    }

    /// Charges a granted start. `busy` is the horizon if other calls wait.
    #[inline]
    pub(crate) fn charge(
        &mut self,
        now: Time,
        start: Start,
        charge: &Charge,
        busy: Option<Micros>,
        (spacing, passing): (Spacing, Passing),
    ) {
        self.meters.expire(now);
        self.traffic.record_grant(start.at, &charge.of_one());
        let pace = Pace {
            passing,
            ..pace(&self.traffic, busy, spacing)
        };
        self.meters.charge(start, charge, pace);
    }

    /// Charges a call that started without a grant.
    pub(crate) fn charge_ungated(&mut self, now: Time, start: Time, units: &Units) {
        self.traffic.record_cost(units);
        let pace = pace(&self.traffic, None, Spacing::Refill);
        (self.meters).charge_ungated(now, start, |_, index| at(units, index), pace);
    }
}

/// A sliding limit whose cap moves without a change of the policy.
impl SharedMeter {
    /// The meter's cap and pace, in units per period; zeros before it has a limit.
    pub(crate) fn rates(&self) -> (u64, u64) {
        self.meters.in_force.first().map_or((0, 0), |it| it.rates())
    }

    /// Sets both. True if either has changed.
    pub(crate) fn adjust(&mut self, now: Time, cap: u64, pace: u64) -> bool {
        let meter = self.meters.in_force.first_mut();
        let meter = meter.filter(|meter| meter.rates() != (cap, pace));
        meter.map(|meter| meter.adjust(now, cap, pace)).is_some()
    }

    /// Forgives what the pacer is owed beyond one period. A call may be many times a cap that is still being searched.
    pub(crate) fn bound_debt(&mut self, now: Time) {
        self.delay(now, 0);
    }

    /// Delays the next start by the time that these units take at its pace.
    pub(crate) fn delay(&mut self, now: Time, units: u64) {
        self.meters
            .in_force
            .iter_mut()
            .for_each(|it| it.delay(now, units));
    }

    /// How long after its start a call may arrive at the provider: the reply window and the spread of the margin.
    pub(crate) fn arrival_margin(&self) -> Micros {
        let meter = self.meters.in_force.first();
        meter.map_or(0, |it| {
            it.spec
                .margin
                .reply_window
                .saturating_add(it.spec.margin.spread)
        })
    }

    /// Drops the oldest use from the limit's log until `kept` units are left, but none that is dated after `until`.
    pub(crate) fn forget_oldest(&mut self, now: Time, until: Time, kept: u64) {
        let meters = self.meters.in_force.iter_mut();
        meters.for_each(|it| it.forget_oldest(now, until, kept));
    }

    /// Takes the name and the margins of the one limit of a policy, which has its present cap.
    pub(crate) fn put_adjustable(&mut self, now: Time, policy: &Policy, dimensions: &Dimensions) {
        // A new meter has its cap as its pace, and takes over the old one's debt as a time.
        let (cap, _) = self.rates();
        self.adjust(now, cap, cap);
        let SharedMeter { meters, traffic } = self;
        meters.put(now, policy, dimensions, traffic, Rules::V4);
        meters.retired.clear();
    }
}

fn pace(traffic: &Traffic, busy: Option<Micros>, spacing: Spacing) -> Pace<'_> {
    Pace {
        largest: traffic.largest(),
        busy,
        rules: Rules::V4,
        spacing,
        passing: Passing::Never,
    }
}

impl Canonical for SharedMeter {
    fn put(&self, out: &mut Writer) {
        let (meters, traffic) = (self.meters.fields(), self.traffic.fields());
        meters
            .all()
            .chain(traffic.all())
            .for_each(|field| field.write(out));
    }

    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut shared = SharedMeter::default();
        let (meters, traffic) = (shared.meters.fields_mut(), shared.traffic.fields_mut());
        meters
            .all()
            .chain(traffic.all())
            .try_for_each(|field| field.read(from))?;
        Ok(shared)
    }
}
