//! Applies a new policy to a target with existing use.

use super::meter::Meter;
use super::{CallName, Class, Has, ModelCall, Record, Target, Ticket, Units, of};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use weir_admission::{DimensionName, InitialUse, Limit, Policy, ProviderCounts, Rules};

/// Limits of earlier policies that keep counting.
const FORMER_MAX: usize = 32;

impl Target {
    /// Current limits, then those of earlier policies.
    pub(super) fn all_meters(&mut self) -> impl Iterator<Item = &mut Meter> {
        let former = self.former.iter_mut().map(|(meter, _)| meter);
        self.meters.iter_mut().chain(former)
    }

    pub(super) fn ticket_mut(&mut self, name: &CallName) -> Option<&mut Ticket> {
        match &mut self.calls.get_mut(name)?.has {
            Has::Ticket(ticket) => Some(ticket),
            Has::Nothing | Has::Grant(_) | Has::Report => None,
        }
    }

    pub(super) fn waiting(&self) -> Vec<CallName> {
        let waiting = self
            .calls
            .iter()
            .filter(|(_, call)| call.ticket().is_some());
        waiting.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn distrust_sleepers(&mut self) {
        if !self.waiting().is_empty() {
            self.punctual = 0;
        }
    }

    pub(super) fn put(&mut self, policy: &Policy) {
        let limits = policy.limits.iter();
        let named = limits.map(|limit| limit.dimension.clone()).collect();
        self.forget_dimensions(&named);
        let counted_before = std::mem::replace(&mut self.counted, named);
        self.ever_counted.extend(self.counted.clone());
        self.put_limits(policy, &counted_before);
        for (name, queue) in &mut self.queues {
            if self.classes.iter().all(|class| class.name != name.1) {
                // The priority is new or returns: all of its tenants start equal.
                queue.finish = i128::from(i64::MIN);
                queue.tag = queue.finish;
            }
            let weight = policy.tenant_weights.get(&name.0).copied();
            queue.weight = weight.unwrap_or(policy.default_tenant_weight);
        }
        self.put_classes(policy);
        self.version += 1;
        self.held_until = self.now;
        self.distrust_sleepers();
        self.policy = Some(policy.clone());
        self.requeue();
        self.sweep_loans();
    }

    pub(super) fn delete(&mut self) {
        for name in self.waiting() {
            self.drop_ticket(&name);
        }
        let retired = self.retire();
        self.former.extend(retired);
        self.sort_former();
        self.classes.clear();
        self.policy = None;
    }

    /// Removes the limits in force, and says when their use expires.
    fn retire(&mut self) -> Vec<(Meter, u64)> {
        let latest = self.now.max(self.last_start);
        let retire = |mut meter: Meter| {
            meter.retired_at = latest;
            let until = latest.max(meter.last_date) + meter.period();
            (meter, until)
        };
        self.meters.drain(..).map(retire).collect()
    }

    fn sort_former(&mut self) {
        self.former.sort_by_key(|(_, until)| Reverse(*until));
        self.former.truncate(FORMER_MAX);
    }

    /// Forgets the costs of calls in dimensions that are no longer counted, but not their use.
    fn forget_dimensions(&mut self, named: &BTreeSet<DimensionName>) {
        if self.counted.is_subset(named) {
            return;
        }
        let cut = |units: &mut Units| units.retain(|dimension, _| named.contains(dimension));
        cut(&mut self.largest);
        self.learned
            .retain(|dimension, _| named.contains(dimension));
        for record in self.grants.values_mut() {
            if let Record::Live(grant) = record {
                cut(&mut grant.charge.units);
                if let Some(step) = &mut grant.step {
                    step.lines.retain(|dimension, _| named.contains(dimension));
                }
                if let Some((lower, guessed)) = &mut grant.charge.guess {
                    cut(lower);
                    guessed.retain(|dimension, _| named.contains(dimension));
                }
            }
        }
        for name in self.waiting() {
            if let Some(ticket) = self.ticket_mut(&name) {
                cut(&mut ticket.units);
            }
        }
        for class in &mut self.classes {
            class.last_ask = None;
        }
        for queue in self.queues.values_mut() {
            queue
                .learned
                .retain(|dimension, _| named.contains(dimension));
        }
    }

    fn put_limits(&mut self, policy: &Policy, counted_before: &BTreeSet<DimensionName>) {
        let now = self.now;
        // A granted start may be in the future.
        let latest = now.max(self.last_start);
        let mut known = self.retire();
        known.append(&mut self.former);
        for (meter, until) in &mut known {
            meter.close();
            let (changed, longer) = meter.under(policy, latest);
            (*meter, *until) = (changed, *until + longer);
        }
        let mut continued = BTreeSet::new();
        let mut filled_gaps = BTreeSet::new();
        for limit in &policy.limits {
            let mut meter = self.meter_for(policy, limit, &known, &mut continued);
            let missed_a_start = |(old, _): &(Meter, u64)| {
                !counted_before.contains(old.dimension()) && self.last_start > old.retired_at
            };
            let records = known.iter().filter(|it| informs(&it.0, limit, &known));
            let has_gap = records.clone().any(missed_a_start);
            if has_gap && limit.initial_use == InitialUse::Full {
                filled_gaps
                    .extend((0..known.len()).filter(|old| informs(&known[*old].0, limit, &known)));
            }
            let useful = |it: &&(Meter, u64)| it.0.is_useful_to(limit);
            let longest = records.filter(useful).max_by_key(|it| it.0.limit.per);
            let lately = self.served && self.last_start + meter.period() > now;
            match longest {
                _ if !lately || limit.initial_use == InitialUse::Empty => {}
                Some((old, _)) if !has_gap && old.limit.per * 2 >= limit.per => {
                    meter.lengthen(now, old);
                    meter.refill(now);
                }
                Some(_) | None => meter.fill(now),
            }
            meter.sweep(now);
            self.meters.push(meter);
        }
        for (index, (meter, until)) in known.into_iter().enumerate() {
            let replaced = filled_gaps.contains(&index);
            if !continued.contains(&index) && until > now && !replaced {
                self.former.push((meter, until));
            }
        }
        self.sort_former();
    }

    /// An unchanged limit keeps its use. Any other inherits from all limits of its dimension: the log of the one that
    /// is as long or just longer, or of the longest.
    fn meter_for(
        &self,
        policy: &Policy,
        limit: &Limit,
        known: &[(Meter, u64)],
        continued: &mut BTreeSet<usize>,
    ) -> Meter {
        let mut meter = Meter::new(limit, policy);
        let mut related: Vec<(usize, &Meter)> = known
            .iter()
            .map(|(other, _)| other)
            .enumerate()
            .filter(|(_, other)| informs(other, limit, known))
            .collect();
        let latest = self.now.max(self.last_start);
        for (index, other) in &related {
            if other.is_continued_by(&meter) && continued.insert(*index) {
                meter.continue_from(latest, other);
                return meter;
            }
        }
        let same_bucket = |(_, old): &(usize, &Meter)| old.is_resized_to(limit);
        if related.iter().any(same_bucket) {
            related.retain(same_bucket);
        }
        // The log of the last one counts.
        let related = related.into_iter().map(|(_, other)| other);
        let (mut longer, mut related): (Vec<_>, Vec<_>) =
            related.partition(|other| other.limit.per >= limit.per);
        related.sort_by_key(|other| other.limit.per);
        longer.sort_by_key(|other| Reverse(other.limit.per));
        related.extend(longer);
        for other in related {
            meter.inherit(self.now, latest, other);
        }
        meter
    }

    /// Priorities keep their state by name; new ones start level with the others.
    fn put_classes(&mut self, policy: &Policy) {
        let mut old = std::mem::take(&mut self.classes);
        for priority in &policy.priorities {
            let place = old.iter().position(|class| class.name == priority.name);
            let mut class = match place {
                Some(place) => old.remove(place),
                None => Class {
                    name: priority.name.clone(),
                    weight: 0,
                    strict: false,
                    starvation_limit: None,
                    run: 0,
                    tag: self.virtual_time,
                    virtual_time: 0,
                    last_ask: None,
                    admitted: 0,
                    deferred: 0,
                    rejected: 0,
                    throttled: 0,
                    late: Vec::new(),
                    served_ns: 0,
                },
            };
            if class.strict {
                class.tag = self.virtual_time;
            }
            class.weight = priority.weight;
            (class.strict, class.starvation_limit) = (priority.strict, priority.starvation_limit);
            class.run = class.run.min(priority.starvation_limit.unwrap_or(0));
            self.classes.push(class);
        }
    }

    /// Drops tickets without a priority. Tickets that can no longer fit lapse.
    fn requeue(&mut self) {
        for name in self.waiting() {
            let class = |call: &ModelCall| self.class(&call.queue.as_ref()?.1);
            if class(&self.calls[&name]).is_none() {
                self.drop_ticket(&name);
                continue;
            }
            let Some(mut ticket) = self.calls[&name].ticket().cloned() else {
                continue;
            };
            ticket.share = self.share(&ticket.units);
            let fits = |meter: &Meter| of(&ticket.units, meter.dimension()) <= meter.largest();
            if !self.meters.iter().all(fits) {
                let kept = u64::from(self.rules >= Rules::V6) * self.expire();
                (ticket.lapsed).get_or_insert(ticket.due + self.lapse() + kept);
            }
            self.set_state(&name, Has::Ticket(ticket));
        }
    }
}

/// A limit learns from those of its dimension; one that counts reservations only from its like, if there are any.
fn informs(old: &Meter, limit: &Limit, known: &[(Meter, u64)]) -> bool {
    let same = |old: &Meter| old.dimension() == &limit.dimension;
    let none_reserves = !known.iter().any(|(it, _)| same(it) && it.reserves());
    same(old) && (limit.provider_counts == ProviderCounts::Use || old.reserves() || none_reserves)
}
