//! Tenants that come and go, and policies and rules that change.

use super::strict::Strict;
use super::{FairQueue, PriorityQueue, QueueKey, Rank, Tag};
use crate::limits::{IDLE_TENANTS_MAX, TENANT_MEMORY};
use crate::types::time::Time;
use crate::types::units::DimensionSet;
use crate::{Policy, Rules};

impl FairQueue {
    /// A queue without priorities.
    pub(crate) fn new(rules: Rules) -> FairQueue {
        FairQueue {
            rules,
            ..FairQueue::default()
        }
    }

    /// Goes on under newer rules. So far calls were served in order, so no tenant is behind the others.
    pub(crate) fn upgrade(&mut self, rules: Rules) {
        let old = std::mem::replace(&mut self.rules, rules);
        if !old.learns_from_returns() {
            self.returns.begin(rules);
        }
        if rules.forgets_unstored_returns() && !old.forgets_unstored_returns() {
            self.returns.forget_oversleeping();
        }
        if !old.suspects_sleepers() {
            self.returns.begin_suspecting();
        }
        if old.credits_waiting() {
            return;
        }
        self.tenants.change_each(|queue| {
            let priority = self.priorities.get(queue.rank.0);
            queue.tag = priority.map_or(Tag::NEVER, |priority| priority.virtual_time);
        });
    }

    /// Rebuilds the index of the tenants after decoding.
    pub(crate) fn restore(&mut self) {
        for (key, queue) in self.tenants.sorted() {
            self.by_tenant.insert(queue.tenant(), key);
        }
    }

    /// Lists a queue as idle if it has neither tickets nor grants.
    pub(crate) fn rest(&mut self, now: Time, key: QueueKey) {
        if self
            .tenants
            .get_mut(key)
            .is_some_and(|queue| queue.rest(now))
        {
            self.idle.push_back((now, key));
        }
    }

    /// Checks one idle tenant; false if none is due. It is forgotten if a new tenant would get the same start tag.
    pub(crate) fn sweep_idle(&mut self, now: Time) -> bool {
        let surplus = self.idle.len() > IDLE_TENANTS_MAX;
        let is_long_ago = |since: Time| since.after(TENANT_MEMORY) <= now;
        let Some((_, key)) = self
            .idle
            .pop_front_if(|(since, _)| surplus || is_long_ago(*since))
        else {
            return false;
        };
        let Some(queue) = self.tenants.get_mut(key) else {
            return true;
        };
        let priority = self.priorities.get(queue.rank.0);
        let is_level =
            priority.is_none_or(|priority| priority.idle_tag(queue.finish) != queue.finish);
        if !queue.is_idle() {
            queue.listed = false;
        } else if surplus || (is_long_ago(queue.idle_since) && is_level) {
            self.by_tenant.remove(queue.tenant(), key);
            self.tenants.remove(key);
        } else {
            // Queued as if idle since now, to keep the queue sorted.
            self.idle.push_back((now, key));
        }
        true
    }

    /// Follows a new policy. Priorities keep their tags and counters by name; new ones, and those that were strict, are
    /// level with the others. [`FairQueue::reset`] has to follow.
    pub(crate) fn put(&mut self, policy: &Policy) {
        let mut old = std::mem::take(&mut self.priorities);
        for named in &policy.priorities {
            let name = &named.name;
            let mut priority = match old.iter().position(|priority| priority.name == *name) {
                Some(index) => old.swap_remove(index),
                None => PriorityQueue::new(name.clone(), self.virtual_time),
            };
            if priority.strict.is_some() {
                priority.tag = self.virtual_time;
            }
            priority.weight = named.weight;
            priority.strict = Strict::of(named, priority.strict);
            self.priorities.push(priority);
        }
        self.tenants.change_each(|queue| queue.follow(policy));
    }

    /// Removes all priorities, which must have no tickets.
    pub(crate) fn delete(&mut self) {
        self.priorities.clear();
        self.tenants.change_each(|queue| queue.rank = Rank::NONE);
        self.reset(None, 0);
    }

    /// Sets what is not stored: the policy's weights, and empty queues for costs in `width` dimensions. All tickets
    /// then count as lapsed until they are [updated](FairQueue::update).
    pub(crate) fn reset(&mut self, policy: Option<&Policy>, width: usize) {
        let priorities = self.priorities.iter();
        self.strict_count = priorities.take_while(|it| it.strict.is_some()).count();
        self.total_weight = self
            .priorities
            .iter()
            .skip(self.strict_count)
            .map(|priority| u64::from(priority.weight))
            .sum();
        self.usual_weight = policy.map_or(1, |policy| u64::from(policy.default_tenant_weight));
        self.priorities
            .iter_mut()
            .for_each(|priority| priority.empty(width));
    }

    /// Forgets what is known of costs in these dimensions.
    pub(crate) fn clear_dimensions(&mut self, dimensions: DimensionSet) {
        self.usage.forget(dimensions);
        self.priorities
            .iter_mut()
            .for_each(|priority| priority.last_ask = None);
        self.tenants
            .change_each(|queue| queue.usage.forget(dimensions));
    }
}
