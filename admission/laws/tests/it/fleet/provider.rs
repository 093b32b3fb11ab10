//! A provider with one limit of its own for each upstream and model, which Weir knows only from its responses.

use crate::random::Random;
use crate::units::{
    INPUT, LARGE_CALL, MINUTE, MS, OUTPUT, REQUESTS, SECOND, Units, dimension, index_of,
};
use std::collections::BTreeMap;
use weir_admission::{
    Certainty, LabelName, LabelValue, Labels, Micros, Policy, ProviderCounts, ProviderWindow,
    Reading, Response, Verdict,
};

pub(super) struct Provider {
    /// The dimension that its limits count.
    index: usize,
    /// The limit, as responses show it before anything is used.
    limit: Reading,
    sends_readings: bool,
    /// The units that others have used just before the scenario begins.
    used_at_first: u64,
    /// The time and the units of each call that it has served, by upstream and model.
    served: BTreeMap<[Option<LabelValue>; 2], Vec<(Micros, u64)>>,
    trouble: Option<Trouble>,
}

/// A time in which an upstream serves nothing. Without upstreams, it hits all calls.
pub(super) struct Trouble {
    pub(super) upstream: LabelValue,
    pub(super) until: Micros,
    pub(super) verdict: Verdict,
    /// How long a call takes to fail.
    pub(super) delay: Micros,
}

impl Provider {
    /// A provider whose limit has the dimension and the period of the one that a `policy` describes, if it does.
    pub(super) fn new(random: &mut Random, policy: &Policy) -> Provider {
        use Certainty::{AtLeast, Stated, Usual};
        use ProviderWindow::{Bucket, Fixed, Sliding};
        let described = policy.provider_limits.first();
        let (index, per) = described.map_or_else(
            || {
                (
                    random.pick(&[REQUESTS, INPUT, OUTPUT]),
                    random.pick(&[10 * SECOND, MINUTE]),
                )
            },
            |it| (index_of(&it.dimension), it.per),
        );
        let limit = Reading {
            dimension: dimension(index),
            per,
            per_is: random.pick(&[Stated, Stated, Usual, AtLeast]),
            window: random.pick(&[Sliding, Bucket, Fixed]),
            counts: random.pick(&[ProviderCounts::Use, ProviderCounts::Reservation]),
            limit: LARGE_CALL[index] * random.pick(&[4, 12, 60]),
            remaining: None,
            reset: None,
            rounding: 0,
        };
        Provider {
            index,
            sends_readings: random.percent(75),
            used_at_first: random.pick(&[0, 0, limit.limit * 3 / 4]),
            limit,
            served: BTreeMap::new(),
            trouble: None,
        }
    }

    pub(super) fn get_into(&mut self, trouble: Trouble) {
        self.trouble = Some(trouble);
    }

    /// Changes the `response` of a call that is served into the one that this provider gives to a call arriving `now`.
    pub(super) fn respond(
        &mut self,
        (now, labels): (Micros, &Labels),
        units: Units,
        response: &mut Response,
    ) {
        let key = [LabelName::PROVIDER, LabelName::MODEL].map(|it| labels.named(it).cloned());
        let is_hit = |it: &&Trouble| now < it.until && key[0].iter().all(|to| *to == it.upstream);
        if let Some(trouble) = self.trouble.as_ref().filter(is_hit) {
            (response.verdict, response.headers_after) = (trouble.verdict, trouble.delay);
            response.is_fault = trouble.verdict == Verdict::Failed;
            return;
        }
        let first = || vec![(0, self.used_at_first)];
        let served = self.served.entry(key).or_insert_with(first);
        if used(&self.limit, served, now).0 + units[self.index] <= self.limit.limit {
            served.push((now, units[self.index]));
        } else {
            (response.verdict, response.wait) = (Verdict::Throttled, 2 * SECOND);
            response.dimension = Some(self.limit.dimension.clone());
            response.headers_after = 30 * MS;
        }
        let (used, reset) = used(&self.limit, served, now);
        let mut reading = Reading {
            remaining: Some(self.limit.limit.saturating_sub(used)),
            reset: Some(reset),
            ..self.limit.clone()
        };
        if reading.per_is == Certainty::AtLeast && reset <= 10 * SECOND {
            reading.per = reading.per.min(10 * SECOND);
        }
        (response.readings).extend(self.sends_readings.then_some(reading));
    }
}

/// The units that a `limit` counts at `now`, and the time until it counts none.
fn used(limit: &Reading, served: &[(Micros, u64)], now: Micros) -> (u64, Micros) {
    let Reading {
        per, limit: cap, ..
    } = *limit;
    if limit.window == ProviderWindow::Bucket {
        let refill =
            |full_at: Micros, (at, units): &(Micros, u64)| full_at.max(*at) + units * per / cap;
        let full_in = served.iter().fold(0, refill).saturating_sub(now);
        return ((full_in * cap).div_ceil(per), full_in);
    }
    let expiry = |at: Micros| match limit.window {
        ProviderWindow::Fixed => (at / per + 1) * per,
        _ => at + per,
    };
    let counted = served.iter().filter(|(at, _)| expiry(*at) > now);
    counted.fold((0, 0), |(sum, reset), (at, units)| {
        (sum + units, reset.max(expiry(*at) - now))
    })
}
