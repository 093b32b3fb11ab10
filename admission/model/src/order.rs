//! The order of service, and the first possible start of a call.
//!
//! Tags are in 1/1024 ns of cap time. A call advances its priority's tag by its share over the priority's
//! part of the weights, and its tenant's tag by its share over the tenant's weight relative to the default
//! one.

use super::meter::{Backlog, Need};
use super::{Charge, Class, Target, Ticket, Units, of};
use weir_admission::{Headroom, LimitName, PriorityName, Rules, TenantName};

pub(super) const LATENESS_START: u64 = 35_000;
const LATENESS_MAX: u64 = 200_000;

/// Idling saves a priority 200 ms of cap time, and a tenant 100 ms.
const CLASS_CREDIT: i128 = 200_000_000 * 1_024;
const TENANT_CREDIT: i128 = 100_000_000 * 1_024;

/// Who waits can claim 2 s. From the fifth rules on, so can a tenant whose weight is below the default one.
const CLAIM: i128 = 2_000_000_000 * 1_024;

/// Sums over the tickets ahead.
#[derive(Default)]
pub(super) struct Ahead {
    pub(super) units: Units,
    share: i128,
    pub(super) tickets: u64,
}

impl Ahead {
    fn add(&mut self, ticket: &Ticket) {
        for (dimension, units) in &ticket.units {
            *self.units.entry(dimension.clone()).or_default() += units;
        }
        self.share += ticket.share;
        self.tickets += 1;
    }
}

/// The first possible start, and the limit that causes the delay.
pub(super) struct Earliest {
    pub(super) start: u64,
    pub(super) limit: Option<LimitName>,
}

/// How long a call waits if all ahead of it return, and if no sleeper does.
pub(super) struct Outlook {
    pub(super) longest: u64,
    pub(super) limit: Option<LimitName>,
    pub(super) shortest: u64,
    pub(super) ahead: u64,
    /// The wait that is not worth a sleep.
    pub(super) reach: u64,
    /// How many of 1024 usually do.
    pub(super) returning: u64,
    /// True if they may all be dead.
    pub(super) suspected: bool,
}

impl Target {
    pub(super) fn class(&self, name: &PriorityName) -> Option<usize> {
        self.classes.iter().position(|class| class.name == *name)
    }

    /// The dominant share: the largest fraction of a cap, in ns of its period, at least 1.
    pub(super) fn share(&self, units: &Units) -> i128 {
        let shares = self
            .meters
            .iter()
            .map(|m| m.share(of(units, m.dimension())));
        shares.max().unwrap_or(1).max(1)
    }

    fn weights(&self) -> i128 {
        let weighted = self.classes.iter().filter(|class| !class.strict);
        weighted.map(|c| i128::from(c.weight)).sum()
    }

    pub(super) fn class_step(&self, class: usize, share: i128) -> i128 {
        share * 1_024 * self.weights() / i128::from(self.classes[class].weight)
    }

    pub(super) fn tenant_step(&self, weight: u32, share: i128) -> i128 {
        let usual = self.policy.as_ref().map_or(1, |p| p.default_tenant_weight);
        share * 1_024 * i128::from(usual) / i128::from(weight)
    }

    pub(super) fn tenant_weight(&self, tenant: &TenantName) -> u32 {
        let policy = self.policy();
        let named = policy.tenant_weights.get(tenant).copied();
        named.unwrap_or(policy.default_tenant_weight)
    }

    /// A priority's tag, with limited idle credit.
    pub(super) fn class_start(&self, class: &Class) -> i128 {
        let idle =
            self.queued(self.class(&class.name).unwrap()).is_empty() && self.overslept < 100_000;
        class
            .tag
            .max(self.virtual_time - if idle { CLASS_CREDIT } else { CLAIM })
    }

    /// Start tag of a tenant's next ticket. `waiting` is its weight if it waits.
    pub(super) fn next_tag(
        &self,
        class: usize,
        finish: Option<i128>,
        waiting: Option<u32>,
    ) -> i128 {
        let credit = match waiting {
            Some(weight) if self.rules >= Rules::V5 => {
                let whole_ns = self.tenant_step(weight, CLAIM / 1_024) / 1_024;
                CLAIM.max(whole_ns * 1_024)
            }
            Some(_) => CLAIM,
            None => TENANT_CREDIT,
        };
        let floor = self.classes[class].virtual_time - credit;
        finish.unwrap_or(floor).max(floor)
    }

    /// The tickets of a priority, in order.
    pub(super) fn queued(&self, class: usize) -> Vec<&Ticket> {
        let name = &self.classes[class].name;
        let mut queued: Vec<&Ticket> = self
            .calls
            .values()
            .filter(|call| call.queue.as_ref().is_some_and(|queue| queue.1 == *name))
            .filter_map(|call| call.ticket())
            .filter(|ticket| ticket.lapsed.is_none())
            .collect();
        queued.sort_by_key(|ticket| (ticket.tag, ticket.serial));
        queued
    }

    /// Those of them whose callers are active.
    pub(super) fn active(&self, class: usize) -> Vec<&Ticket> {
        let queued = self.queued(class).into_iter();
        queued
            .filter(|ticket| ticket.sleeps_until.is_none())
            .collect()
    }

    fn any_active(&self) -> bool {
        (0..self.classes.len()).any(|class| !self.active(class).is_empty())
    }

    /// What is served before a position, if the tickets are served one by one.
    pub(super) fn ahead(
        &self,
        class: usize,
        place: (i128, u64),
        queued: fn(&Self, usize) -> Vec<&Ticket>,
    ) -> Ahead {
        // `None` stands for the position itself.
        let mut queues: Vec<Vec<Option<&Ticket>>> = (0..self.classes.len())
            .map(|class| queued(self, class).into_iter().map(Some).collect())
            .collect();
        queues[class].retain(|ticket| ticket.is_some_and(|it| (it.tag, it.serial) < place));
        queues[class].push(None);
        let mut runs: Vec<u32> = self.classes.iter().map(|class| class.run).collect();
        let mut served = vec![0; queues.len()];
        let own: i128 = queues[class].iter().flatten().map(|it| it.share).sum();
        let start = self.class_start(&self.classes[class]) + self.class_step(class, own);
        let mut ahead = Ahead::default();
        loop {
            let waiting: Vec<usize> = (0..queues.len())
                .filter(|it| !queues[*it].is_empty())
                .collect();
            let goes_first = |it: &&usize| {
                let Class {
                    strict,
                    starvation_limit,
                    ..
                } = self.classes[**it];
                strict && (starvation_limit != Some(runs[**it]) || waiting.last() == Some(it))
            };
            let weighted = waiting.iter().filter(|it| !self.classes[**it].strict);
            let next = *waiting.iter().find(goes_first).unwrap_or_else(|| {
                if self.classes[class].strict {
                    let tag = |it: usize| {
                        self.class_start(&self.classes[it]) + self.class_step(it, served[it])
                    };
                    return weighted.min_by_key(|it| tag(**it)).unwrap();
                }
                // All of these are ahead, so their order does not matter.
                let mut others = weighted.filter(|it| **it != class);
                others
                    .find(|it| self.starts_before(**it, served[**it], (start, class)))
                    .unwrap_or(&class)
            });
            let Some(ticket) = queues[next].remove(0) else {
                return ahead;
            };
            ahead.add(ticket);
            served[next] += ticket.share;
            runs[..next].fill(0);
            runs[next] = (runs[next] + 1).min(self.classes[next].starvation_limit.unwrap_or(0));
        }
    }

    /// True if a weighted priority that was served this share has a smaller start tag than another, compared without
    /// rounding. Of equal tags the higher priority goes first.
    fn starts_before(&self, class: usize, served: i128, (start, other): (i128, usize)) -> bool {
        let first = self.class_start(&self.classes[class]);
        let theirs = served * 1_024 * self.weights();
        let ours = (start - first) * i128::from(self.classes[class].weight);
        theirs < ours || (theirs == ours && class < other)
    }

    /// Headroom for the highest priority above that asked recently and does not wait.
    fn room(&self, class: usize) -> Units {
        let headroom = self.policy().headroom;
        let memory = self.longest_period().max(10 * super::SECOND);
        let absent = (0..class).find_map(|higher| {
            let (asked, units) = self.classes[higher].last_ask.as_ref()?;
            let absent = self.queued(higher).is_empty() && self.now < asked + memory;
            absent.then_some(units)
        });
        let Some(call) = absent else {
            return Units::new();
        };
        let cheap = |meter: &super::Meter| of(call, meter.dimension()) * 200 <= meter.limit.cap;
        let leaves = match headroom {
            Headroom::Off => false,
            Headroom::On => true,
            Headroom::Auto => self.meters.iter().all(cheap),
        };
        if leaves { call.clone() } else { Units::new() }
    }

    /// First possible start behind the tickets ahead.
    pub(super) fn earliest(&self, class: usize, charge: &Charge, ahead: &Ahead) -> Earliest {
        let room = self.room(class);
        let newcomer = self.policy().headroom != Headroom::Off
            && ahead.tickets == 0
            && room.is_empty()
            && !self.classes[class].strict
            && self.classes[class].tag < self.virtual_time;
        let mut start = self.now.max(self.held_until);
        if !newcomer {
            start = start.max(self.last_start);
        }
        let mut earliest = Earliest { start, limit: None };
        for meter in &self.meters {
            let dimension = meter.dimension();
            let (cost, variance) = charge.running(dimension).logged;
            let need = Need {
                cost,
                ahead: of(&ahead.units, dimension),
                passing: cost * u64::from(charge.calls > 1 && of(&ahead.units, dimension) > 0),
                room: of(&room, dimension),
                lent: self.lent(meter),
                variance,
                sigmas_milli: self.policy().estimate_sigmas_milli,
                newcomer,
            };
            let start = meter.earliest(self.now, &need);
            if start > earliest.start {
                let limit = Some(meter.limit.name.clone());
                earliest = Earliest { start, limit };
            }
        }
        earliest
    }

    /// Charges a start in all limits, also those of earlier policies. Those that follow the bill get what is `billed`.
    pub(super) fn charge(
        &mut self,
        start: u64,
        window: Option<u64>,
        charge: &Charge,
        billed: &Charge,
    ) {
        let waiting = self.any_active().then(|| Backlog {
            horizon: self.policy().horizon,
            bounds_round_trips: self.rules >= Rules::V5,
        });
        for (dimension, units) in &charge.of_one() {
            let largest = self.largest.entry(dimension.clone()).or_default();
            *largest = (*largest).max(*units);
        }
        self.served = true;
        let largest = self.largest.clone();
        for meter in self.all_meters() {
            let dimension = meter.dimension().clone();
            let charge = if meter.follows_bill() { billed } else { charge };
            meter.charge(
                start,
                window,
                charge.running(&dimension),
                of(&largest, &dimension),
                waiting,
            );
        }
    }

    /// Advances a priority's tag by a share that is served.
    pub(super) fn serve(&mut self, class: usize, share: i128) {
        let start = self.class_start(&self.classes[class]);
        let step = self.class_step(class, share);
        if !self.classes[class].strict {
            self.virtual_time = self.virtual_time.max(start);
        }
        let lower_wait = (class + 1..self.classes.len()).any(|it| !self.queued(it).is_empty());
        for higher in &mut self.classes[..class] {
            higher.run = 0;
        }
        let class = &mut self.classes[class];
        class.run = match class.starvation_limit {
            Some(limit) if lower_wait => limit.min(class.run + 1),
            Some(_) | None => 0,
        };
        class.tag = start + step;
        class.served_ns += share;
    }

    /// Moving averages of returning callers: a new one counts 1/16, in the lateness 1/32.
    pub(super) fn record_return(&mut self, ticket: &Ticket) {
        let late = self.now.saturating_sub(ticket.due);
        if self.now >= ticket.due {
            self.suspicion = self
                .suspicion
                .saturating_sub(1 + u64::from(ticket.lapsed.is_some()));
        }
        self.missing = self.missing * 15 / 16;
        self.overslept = self.overslept * 15 / 16;
        if ticket.lapsed.is_some() {
            self.missing = self.missing.saturating_sub(64);
            self.overslept += late.min(super::SECOND).div_ceil(16);
        } else if self.now >= ticket.due {
            self.lateness = (31 * self.lateness + late.min(LATENESS_MAX)).div_ceil(32);
            self.punctual += 1;
        }
    }

    /// The first start behind all who wait, and behind those who are active.
    pub(super) fn outlook(&self, class: usize, ticket: &Ticket, charge: &Charge) -> Outlook {
        let [all, active] = [Self::queued, Self::active]
            .map(|queued| self.ahead(class, (ticket.tag, ticket.serial), queued));
        let earliest = self.earliest(class, charge, &all);
        let starves = |higher: &Class| {
            let asks = higher
                .last_ask
                .as_ref()
                .is_some_and(|(at, _)| self.now < at + 2 * super::SECOND);
            asks && (higher.strict || higher.tag < self.virtual_time - CLAIM / 2)
        };
        let yields = self.classes[..class].iter().any(starves);
        Outlook {
            reach: if yields {
                0
            } else {
                (self.overslept * 3 / 2).min(super::SECOND)
            },
            longest: earliest.start - self.now,
            limit: earliest.limit,
            shortest: self
                .earliest(class, charge, &active)
                .start
                .min(earliest.start)
                - self.now,
            ahead: all.tickets,
            returning: 1_024 - self.missing,
            suspected: self.suspicion > 4 && self.rules >= Rules::V4,
        }
    }
}
