//! The leader of the target's shard.

use super::net::drifted;
use super::{Load, messages};
use crate::fleet::names::target;
use std::collections::BTreeMap;
use weir_admission::{AdmitOutcome, Micros, Operation, Outcome, Stamp, State, WorkerOutcome};

/// A call, and the number of one of its asks.
pub(super) type AskId = (usize, u32);

#[derive(Default)]
pub(super) struct Leader {
    state: State,
    index: u64,
    pub(super) region: usize,
    drift: i64,
    /// When it begins to lead, and at which cluster time. That stands still without a leader.
    term: (Micros, Stamp),
    /// By ticket.
    to_wake: BTreeMap<u64, AskId>,
}

impl Leader {
    pub(super) fn new(load: &Load) -> Leader {
        let mut leader = Leader {
            state: State::with_rules(load.rules),
            drift: load.drift,
            ..Leader::default()
        };
        leader.apply(0, messages::put(load));
        leader
    }

    pub(super) fn elect(&mut self, region: usize, leads_from: Micros) {
        (self.region, self.term) = (region, (leads_from, self.state.now()));
        self.to_wake.clear();
    }

    /// `None` without a leader.
    fn stamp(&self, now: Micros) -> Option<Stamp> {
        let (began, stamp) = self.term;
        Some(stamp.after(drifted(now.checked_sub(began)?, self.drift)))
    }

    /// `None` without a leader.
    pub(super) fn apply(&mut self, now: Micros, operation: Operation) -> Option<Outcome> {
        self.index += 1;
        self.state
            .apply(self.index, self.stamp(now)?, &[operation])
            .pop()
    }

    pub(super) fn wake_if_deferred(&mut self, ask: AskId, outcome: &Outcome) {
        if let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred))) = outcome {
            self.to_wake
                .extend(deferred.ticket.map(|ticket| (ticket, ask)));
        }
    }

    /// The asks whose turn has come near.
    pub(super) fn wakes(&mut self, now: Micros) -> Vec<AskId> {
        let near = self
            .stamp(now)
            .map(|now| self.state.near(&target(), now, 64));
        near.iter()
            .flatten()
            .filter_map(|ticket| self.to_wake.remove(ticket))
            .collect()
    }
}
