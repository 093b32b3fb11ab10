//! What the log says of each grant: how many calls it has, what they count, and when they were sent.

use crate::judge::Run;
use crate::judge::logs::{Entry, Log, Position};
use crate::workload::record::{Prepaid, micros};
use crate::workload::scoped_policies::PREPAID_PERIOD_US;
use crate::workload::targets::{REQUESTS, TOKENS};
use std::collections::BTreeMap;
use weir_admission::{
    Admit, AdmitOutcome, Admitted, Amounts, CallOutcome, CancelOutcome, ExtendOutcome, Operation,
    Outcome, Rejected, Release, ReleaseOutcome, WorkerOperation, WorkerOutcome,
};

/// In the order of the target's limits.
const DIMENSIONS: [&str; 2] = [REQUESTS, TOKENS];

/// The grants of the target, ordinary ones too.
pub(super) struct Grants<'a> {
    all: BTreeMap<Position, Grant<'a>>,
    /// The grant of each admission and attempt, until a release says that it was used.
    unused: BTreeMap<(&'a [u8], u64), Position>,
    /// A tick between caller and leader, and one between that and the replica that applied first.
    slack_us: u64,
}

struct Grant<'a> {
    ask: &'a Admit,
    /// In cluster time.
    start_us: u64,
    /// The earliest and the latest start that an answer has named, in simulated time.
    told_us: (u64, u64),
    /// Its reply window, until its caller says when it sent the last call.
    within_us: u64,
    calls: u32,
    /// Those of them whose end no release has told.
    unsettled: u32,
    units: [u64; 2],
}

impl<'a> Grants<'a> {
    /// With the first moment at which a limit counts less than the grants add up to, if there is one.
    pub(super) fn of(run: &Run<'_>, log: &'a Log) -> (Grants<'a>, Option<String>) {
        let mut grants = Grants {
            all: BTreeMap::new(),
            unused: BTreeMap::new(),
            slack_us: 2 * micros(run.setting.tick),
        };
        let (target, mut now_us, mut undercounted) = (&run.targets.prepaid, 0, None);
        for (index, entry) in log.batches() {
            now_us = entry.stamp_us.max(now_us);
            for (position, operation, outcome) in entry.decided(index) {
                if let (Operation::Worker(worker), Outcome::Worker(outcome)) = (operation, outcome)
                    && operation.target().is_some_and(|it| it.as_str() == target)
                {
                    grants.enter((position, entry, now_us), worker, outcome);
                }
            }
            let used = entry.used.iter().find(|it| it.0.as_str() == target);
            undercounted = undercounted.or_else(|| {
                let what = grants.undercounted(now_us, &used?.1)?;
                Some(format!("after entry {index} {what}"))
            });
        }
        (grants, undercounted)
    }

    fn enter(
        &mut self,
        at: (Position, &Entry, u64),
        operation: &'a WorkerOperation,
        outcome: &WorkerOutcome,
    ) {
        match (operation, outcome) {
            (WorkerOperation::Admit(ask), WorkerOutcome::Admit(outcome)) => match outcome {
                AdmitOutcome::Admitted(admitted) => self.grant(at, ask, admitted),
                AdmitOutcome::Rejected(Rejected::Stale | Rejected::IdConflict) => {}
                AdmitOutcome::Deferred(_) | AdmitOutcome::Rejected(_) => {
                    self.take_back(&ask.admission_id, ask.attempt);
                }
            },
            (WorkerOperation::Cancel(ask), WorkerOutcome::Cancel(CancelOutcome::GrantRefunded)) => {
                self.take_back(&ask.admission_id, ask.attempt);
            }
            (WorkerOperation::Release(release), WorkerOutcome::Release(released))
                if released.outcome == ReleaseOutcome::Applied =>
            {
                self.release(release);
            }
            (
                WorkerOperation::Extend(extend),
                WorkerOutcome::Extend(ExtendOutcome::Extended { .. }),
            ) => {
                if let Some(grant) = self.all.get_mut(&extend.grant) {
                    grant.sent(extend.sent_late);
                }
            }
            _ => {}
        }
    }

    fn grant(&mut self, at: (Position, &Entry, u64), ask: &'a Admit, admitted: &Admitted) {
        let (position, entry, now_us) = at;
        let told_us = entry.at_us + admitted.start_in;
        if let Some(known) = admitted.grant.and_then(|it| self.all.get_mut(&it)) {
            known.told_us = (known.told_us.0.min(told_us), known.told_us.1.max(told_us));
        } else if admitted.grant.is_some() {
            self.take_back(&ask.admission_id, ask.attempt);
            self.unused
                .insert((&ask.admission_id, ask.attempt), position);
            let grant = Grant {
                ask,
                start_us: now_us + admitted.start_in,
                told_us: (told_us, told_us),
                within_us: admitted.reply_window,
                calls: admitted.calls.max(1),
                unsettled: admitted.calls.max(1),
                units: units(&[&admitted.charged]),
            };
            self.all.insert(position, grant);
        }
    }

    fn take_back(&mut self, admission: &'a [u8], attempt: u64) {
        if let Some(position) = self.unused.remove(&(admission, attempt)) {
            self.all.remove(&position);
        }
    }

    /// The workload reports all dimensions of each call that it has sent.
    fn release(&mut self, release: &Release) {
        let Some(grant) = self.all.get_mut(&release.grant) else {
            return;
        };
        let ask: &'a Admit = grant.ask;
        self.unused.remove(&(&*ask.admission_id, ask.attempt));
        grant.sent(release.sent_late);
        let running = release.prepaid.as_ref().map(|it| it.started - it.ended);
        grant.unsettled = running.unwrap_or(0);
        (grant.calls, grant.units) = match &release.prepaid {
            Some(step) => (step.started, units(&[&release.actual, &step.running])),
            None if release.outcome == CallOutcome::NotSent => (0, [0, 0]),
            None => (1, units(&[&release.actual])),
        };
    }

    /// A limit has to count each grant for a period after its last call.
    fn undercounted(&self, now_us: u64, used: &[u64]) -> Option<String> {
        // No window is longer than a period, and no start is that far ahead.
        let is_recent = |it: &&Grant<'_>| it.start_us + 3 * PREPAID_PERIOD_US > now_us;
        let recent = self.all.values().rev().take_while(is_recent);
        let counting = recent.filter(|it| it.start_us + it.within_us + PREPAID_PERIOD_US > now_us);
        let least = counting.fold([0, 0], |[a, b], it| [a + it.units[0], b + it.units[1]]);
        let mut limits = DIMENSIONS.into_iter().zip(used.iter().zip(least));
        let (dimension, (used, least)) = limits.find(|(_, (used, least))| **used < *least)?;
        Some(format!(
            "counts {used} {dimension}, but grants add up to {least}"
        ))
    }

    /// From when until when each grant of a tenant has allowed sending, and for how many calls.
    fn windows(&self, tenant: &str) -> impl Iterator<Item = (u64, u64, u32)> {
        let own = (self.all.values()).filter(move |it| it.ask.tenant.as_str() == tenant);
        own.map(|it| {
            let from_us = it.told_us.0.saturating_sub(self.slack_us);
            (
                from_us,
                it.told_us.1 + it.within_us + self.slack_us,
                it.calls,
            )
        })
    }

    /// The most calls of a tenant that may have been sent, and that the ledger will only book when their grants expire.
    pub(super) fn unsettled(&self, tenant: &str) -> u64 {
        let own = (self.all.values()).filter(|it| it.ask.tenant.as_str() == tenant);
        own.map(|it| u64::from(it.unsettled)).sum()
    }

    /// The longest time over which a grant of this tenant has started calls.
    pub(super) fn longest_us(&self, tenant: &str) -> Option<u64> {
        self.windows(tenant)
            .map(|(from, until, _)| until - from)
            .max()
    }

    /// The first of a tenant's `calls`, which are in order, for which no grant has room. Each takes the grant that ends
    /// first, so if any choice has room for all, this one does.
    pub(super) fn uncovered(&self, tenant: &str, calls: &[&Prepaid]) -> Option<String> {
        let mut windows = Vec::from_iter(self.windows(tenant));
        windows.sort_unstable();
        let (mut ahead, mut open) = (windows.into_iter().peekable(), Vec::new());
        let sent_us = calls.iter().map(|it| it.sent_us).find(|&sent_us| {
            open.extend(std::iter::from_fn(|| ahead.next_if(|it| it.0 <= sent_us)));
            open.retain(|&(_, until_us, left)| sent_us <= until_us && left > 0);
            let first = open.iter_mut().min_by_key(|it| it.1);
            first.map(|it| it.2 -= 1).is_none()
        })?;
        Some(format!(
            "a call of {tenant} was sent at {sent_us} us, when no grant had room for it"
        ))
    }
}

impl Grant<'_> {
    fn sent(&mut self, late_us: Option<u64>) {
        self.within_us = self.within_us.min(late_us.unwrap_or(u64::MAX));
    }
}

fn units(parts: &[&Amounts]) -> [u64; 2] {
    DIMENSIONS.map(|dimension| {
        let all = parts.iter().flat_map(|it| it.iter());
        all.filter(|it| it.0.as_str() == dimension)
            .map(|it| it.1)
            .sum()
    })
}
