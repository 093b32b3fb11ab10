//! Views for operators.

use super::{ModelCall, Record, Target};
use weir_admission::{LimitUse, PriorityUse, TargetName, TargetView};

impl Target {
    pub(super) fn view(&self, name: &TargetName) -> Option<TargetView> {
        let policy = self.policy.clone()?;
        let limits = self.meters.iter().map(|meter| LimitUse {
            name: meter.limit.name.clone(),
            used: meter.used(self.now),
            cap: meter.limit.cap,
            guard: meter.margin,
            lent: self.lent(meter),
        });
        let priorities = self.classes.iter().enumerate().map(|(place, class)| {
            let waiting = self.queued(place).len() as u64;
            PriorityUse {
                name: class.name.clone(),
                waiting,
                admitted: class.admitted,
                deferred: class.deferred,
                rejected: class.rejected,
                throttled: class.throttled,
                served_ns: class.served_ns as u64,
                here: self.active(place).len() as u64,
                late: class.late.len() as u64,
                late_unnamed: class.late.iter().filter(|named| !**named).count() as u64,
            }
        });
        let live = |record: &&Record| matches!(record, Record::Live(_));
        Some(TargetView {
            name: name.clone(),
            version: self.version,
            policy,
            limits: limits.collect(),
            priorities: priorities.collect(),
            tenants: self.queues.len() as u64,
            grants: self.grants.values().filter(live).count() as u64,
            waiting: self
                .calls
                .values()
                .filter_map(ModelCall::ticket)
                .filter(|ticket| ticket.lapsed.is_none())
                .count() as u64,
            held_for: self.held_until.saturating_sub(self.now),
            returns_percent: ((1_024 - self.missing) * 100 / 1_024) as u32,
            reply_window: self.reply_window(),
            reply_window_max: self.longest_window(),
            loans: self.view_loans(),
            waits: Vec::new(),
            accounts: Default::default(),
            provider_accounts: Vec::new(),
            upstreams: Vec::new(),
        })
    }
}
