//! Read-only queries of a state.

use super::State;
use super::resolve::{Digester, admission_key, ask_of, check_admit, settled};
use crate::calls::AdmissionKey;
use crate::gate::{Prefetch, Target};
use crate::limits::PREFETCH_MAX;
use crate::units::Known;
use crate::{
    Admit, CallOutcome, Explanation, GrantId, Operation, Policy, PolicyVersion, Refusal,
    Settlement, Stamp, TargetName, TargetView,
};

/// How an operation refers to an earlier grant.
#[derive(Clone, Copy)]
enum GrantRef {
    Grant(GrantId),
    /// By the attempt of an admission that received it.
    Attempt(AdmissionKey, u64),
}

impl GrantRef {
    fn resolve(self, target: &Target) -> Option<GrantId> {
        match self {
            GrantRef::Grant(grant) => Some(grant),
            GrantRef::Attempt(key, attempt) => {
                let admission = target.calls().get(key)?;
                admission.grant().filter(|_| admission.attempt == attempt)
            }
        }
    }
}

impl State {
    /// Number of targets with a policy.
    pub fn target_count(&self) -> usize {
        self.targets.len().saturating_sub(self.deleted.len())
    }

    /// Number of targets, tenants, calls and grants that are remembered. The cost of [`State::digest`] and
    /// [`State::encode`] grows with it.
    pub fn record_count(&self) -> usize {
        let records = self.targets.iter().map(|(_, target)| target.record_count());
        records.fold(self.targets.len(), usize::saturating_add)
    }

    /// Names of all targets with a policy, in order.
    pub fn target_names(&self) -> impl Iterator<Item = &TargetName> {
        self.targets
            .iter()
            .filter(|(_, target)| target.has_policy())
            .map(|(name, _)| name)
    }

    /// The policy in force for a target.
    pub fn policy(&self, target: &TargetName) -> Option<&Policy> {
        self.targets.get(target)?.policies().in_force()
    }

    /// True if a target has a policy, or had one whose use still counts.
    pub fn remembers(&self, target: &TargetName) -> bool {
        self.targets.get(target).is_some()
    }

    /// One target at `now`, which may be later than the last stamp; `None` if it has no policy.
    pub fn view(&self, target: &TargetName, now: Stamp) -> Option<TargetView> {
        let now = self.now.max(now).into();
        self.targets.get(target)?.view(target, now)
    }

    /// Tickets whose turn is near: if their callers asked at `now`, the calls would probably start within the
    /// policy's horizon. In order of turn, at most `most`.
    ///
    /// This is a hint for waking waiters. It changes nothing, and nothing depends on when or how often it is
    /// called.
    pub fn near(&self, target: &TargetName, now: Stamp, most: usize) -> Vec<u64> {
        let now = self.now.max(now).into();
        self.targets
            .get(target)
            .map_or_else(Vec::new, |target| target.near(now, most))
    }

    /// The policy in force and up to [`FORMER_POLICIES_MAX`](crate::limits::FORMER_POLICIES_MAX) earlier
    /// ones, newest first, with their ages at `now`; `None` if the target has no policy.
    pub fn versions(&self, target: &TargetName, now: Stamp) -> Option<Vec<PolicyVersion>> {
        let now = self.now.max(now).into();
        self.targets.get(target)?.policies().versions(now)
    }

    /// Explains the answer that an ask would get, as of the last stamp. Expired tickets that were not swept
    /// yet may still count.
    ///
    /// # Errors
    /// The refusal that the ask itself would get.
    pub fn explain(&self, admit: &Admit) -> Result<Explanation, Refusal> {
        check_admit(admit)?;
        let target = self.targets.get(&admit.target);
        let target = target
            .filter(|target| target.has_policy())
            .ok_or(Refusal::TargetUnknown)?;
        let secret = self.secret();
        let digests = Digester::new(secret).of_ask(admit);
        let ask = ask_of(target, secret, digests, admit)?;
        Ok(target.explain(self.now.into(), &ask))
    }

    /// For each operation, the change to the charge of an earlier grant if the operation were applied next.
    /// Changes nothing.
    ///
    /// It holds only if the outcome then says that the grant ended or was taken back: a release that was
    /// applied, a cancel that refunded, a report that settled, or an ask that was decided anew (admitted,
    /// deferred, or rejected for another reason than `Stale` or `IdConflict`).
    pub fn settlements(&self, batch: &[Operation]) -> Vec<Option<Settlement>> {
        let mut settlements = Vec::with_capacity(batch.len());
        for run in batch.chunks(PREFETCH_MAX) {
            // Looked up in a loop of their own, so that the cache misses overlap.
            let refs = run.iter().map(|operation| self.grant_ref(operation));
            let refs: Vec<_> = refs.collect();
            let grants = refs.into_iter().map(|of| {
                let (target, grant_ref) = of?;
                Some((target, grant_ref.resolve(target)?))
            });
            let grants: Vec<_> = grants.collect();
            let mut prefetch = Prefetch::new();
            for (target, grant) in grants.iter().flatten() {
                prefetch.grant(target, *grant);
            }
            prefetch.read();
            let settled = |(operation, grant): (_, Option<_>)| settlement(operation, grant?);
            settlements.extend(run.iter().zip(grants).map(settled));
        }
        settlements
    }

    /// The earlier grant that an operation may end.
    fn grant_ref(&self, operation: &Operation) -> Option<(&Target, GrantRef)> {
        let secret = self.secret();
        let (target, grant_ref) = match operation {
            Operation::Admit(ask) if ask.ask > 1 && !ask.dry_run => {
                let key = admission_key(secret, &ask.tenant, &ask.admission_id);
                (&ask.target, GrantRef::Attempt(key, ask.attempt))
            }
            Operation::Cancel(ask) => {
                let key = admission_key(secret, &ask.tenant, &ask.admission_id);
                (&ask.target, GrantRef::Attempt(key, ask.attempt))
            }
            Operation::Report(report) => {
                let key = admission_key(secret, &report.tenant, &report.admission_id);
                (&report.target, GrantRef::Attempt(key, report.attempt))
            }
            Operation::Release(release) => (&release.target, GrantRef::Grant(release.grant)),
            Operation::Admit(_)
            | Operation::Extend(_)
            | Operation::Unwake(_)
            | Operation::PutPolicy(_)
            | Operation::DeletePolicy(_)
            | Operation::Resume(_)
            | Operation::Upgrade(_)
            | Operation::Seed(_) => return None,
        };
        Some((self.targets.get(target)?, grant_ref))
    }
}

fn settlement(operation: &Operation, (target, grant): (&Target, GrantId)) -> Option<Settlement> {
    match operation {
        Operation::Release(release) => {
            let known = settled(target, &release.actual);
            target.settlement(grant, &known, release.outcome)
        }
        Operation::Report(report) => {
            let known = settled(target, &report.actual);
            target.settlement(grant, &known, CallOutcome::Ok)
        }
        Operation::Admit(_) | Operation::Cancel(_) => {
            target.settlement(grant, &Known::default(), CallOutcome::NotSent)
        }
        Operation::Extend(_)
        | Operation::Unwake(_)
        | Operation::PutPolicy(_)
        | Operation::DeletePolicy(_)
        | Operation::Resume(_)
        | Operation::Upgrade(_)
        | Operation::Seed(_) => None,
    }
}
