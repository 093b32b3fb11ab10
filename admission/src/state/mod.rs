//! The state of one shard: all targets with their policies, use, waiting tickets and grants.

mod alone;
mod checkpoint;
mod dispatch;
mod reads;
mod resolve;
mod targets;

use crate::collections::hash::sip128;
use crate::encoding::codec::{Canonical, DecodeError, Reader, canonical, encoded};
use crate::gate::Prefetch;
use crate::limits::{PREFETCH_MAX, TARGETS_MAX};
use crate::types::time::Time;
use crate::{
    DeletePolicy, GrantId, Micros, Operation, Outcome, PolicyOutcome, PutPolicy, Refusal, Renew,
    RenewOutcome, Rules, Settlement, Stamp, TargetName,
};
pub use checkpoint::{Checkpoint, CheckpointStep};
use dispatch::Dispatch;
pub(crate) use resolve::check_admit;
use resolve::{Digester, Digests};
use std::collections::BTreeSet;
use targets::Targets;

/// The replicated state of one shard. Equal logs give equal states.
///
/// The default state has the newest rules. A replica begins [with](State::with_rules) [`Rules::V1`], as every log does.
#[derive(Debug, Default)]
pub struct State {
    /// Their number is that of the format.
    rules: Rules,
    now: Stamp,
    secret: Option<u128>,
    targets: Targets,
    /// Deleted targets, by the time at which their last use expires.
    deleted: BTreeSet<(Time, TargetName)>,
    /// The target that [`State::sweep_next`] swept last.
    cursor: Option<TargetName>,
    checkpoint: checkpoint::Current,
}

canonical!(State {
    rules,
    now,
    secret,
    targets,
    deleted,
    cursor,
    checkpoint
});

impl State {
    /// An empty state under these rules.
    pub fn with_rules(rules: Rules) -> State {
        State {
            rules,
            ..State::default()
        }
    }

    /// The rules in force.
    pub fn rules(&self) -> Rules {
        self.rules
    }

    /// Applies one log entry and returns one outcome per operation. `index` is its position in the log,
    /// `stamp` its cluster time, clamped so that it never goes back. Total: no input causes a panic.
    pub fn apply(&mut self, index: u64, stamp: Stamp, batch: &[Operation]) -> Vec<Outcome> {
        self.apply_into(index, stamp, batch, &mut [])
    }

    /// Like [`State::apply`], with the same effect, and returns with each outcome its settlement: `Some` if the operation
    /// ended a grant. Releases, cancels and reports can, and so can an ask whose earlier grant came too late.
    ///
    /// Settlements allocate, so replicas that record no use do without them.
    pub fn apply_settling(
        &mut self,
        index: u64,
        stamp: Stamp,
        batch: &[Operation],
    ) -> (Vec<Outcome>, Vec<Option<Settlement>>) {
        let mut settlements = vec![None; batch.len()];
        let outcomes = self.apply_into(index, stamp, batch, &mut settlements);
        (outcomes, settlements)
    }

    /// `settlements` has a place for each operation, or is empty.
    fn apply_into(
        &mut self,
        index: u64,
        stamp: Stamp,
        batch: &[Operation],
        settlements: &mut [Option<Settlement>],
    ) -> Vec<Outcome> {
        self.now = self.now.max(stamp);
        self.forget_deleted();
        self.sweep_next();
        let mut outcomes = Vec::with_capacity(batch.len());
        let runs =
            batch.chunk_by(|one, other| !is_administrative(one) && !is_administrative(other));
        for run in runs.flat_map(|run| run.chunks(PREFETCH_MAX)) {
            if let [operation] = run
                && let Some(outcome) = self.administer(operation)
            {
                outcomes.push(outcome);
                continue;
            }
            let groups = run.chunk_by(|one, other| one.target() == other.target());
            let groups: Vec<_> = groups.collect();
            let mut digests = self.prefetch(&groups).into_iter();
            for group in groups {
                let mut dispatch = self.dispatch(group);
                for (operation, digests) in group.iter().zip(digests.by_ref()) {
                    let offset = u32::try_from(outcomes.len()).unwrap_or(u32::MAX);
                    let id = GrantId { index, offset };
                    let account = settlements.get_mut(outcomes.len());
                    outcomes.extend(dispatch.apply(id, operation, digests, account));
                }
            }
        }
        outcomes
    }

    /// The target that all operations of a group name, swept up to now.
    fn dispatch(&mut self, group: &[Operation]) -> Dispatch<'_> {
        let (now, secret) = (Time::from(self.now), self.secret());
        let mut target = target_of(group).and_then(|name| self.targets.get_mut(name));
        if let Some(target) = &mut target {
            // All operations have the same time, so once nothing is left nothing more expires between them.
            for _ in group {
                if target.sweep(now) {
                    break;
                }
            }
        }
        Dispatch::new(target, now, secret, self.rules)
    }

    /// Resolves the names of the next operations, grouped by target, and prefetches the records that they need:
    /// most are cold, and reading them together overlaps the cache misses. Changes nothing.
    fn prefetch(&self, groups: &[&[Operation]]) -> Vec<Digests> {
        let now = Time::from(self.now);
        let mut digester = Digester::new(self.secret());
        let mut digests = Vec::with_capacity(PREFETCH_MAX);
        let mut prefetch = Prefetch::new();
        for group in groups {
            let target = target_of(group).and_then(|name| self.targets.get(name));
            if let Some(target) = target {
                prefetch.late(target, now);
                let asks = group.iter().filter(|it| matches!(it, Operation::Admit(_)));
                prefetch.evicted(target, asks.count());
                target.lines().touch(group.len());
            }
            for operation in *group {
                let of = digester.digests(operation);
                digests.push(of);
                let Some(target) = target else { continue };
                match operation {
                    Operation::Admit(_) | Operation::Report(_) => {
                        prefetch.admission(target, of.admission);
                        if let Some(queue) = of.queue {
                            prefetch.queue(target, queue);
                        }
                    }
                    Operation::Cancel(_) | Operation::Unwake(_) => {
                        prefetch.admission(target, of.admission);
                    }
                    Operation::Release(release) => prefetch.grant(target, release.grant),
                    Operation::Extend(extend) => prefetch.grant(target, extend.grant),
                    Operation::PutPolicy(_)
                    | Operation::DeletePolicy(_)
                    | Operation::Resume(_)
                    | Operation::Renew(_)
                    | Operation::Upgrade(_)
                    | Operation::Seed(_) => {}
                }
            }
        }
        prefetch.read();
        digests
    }

    /// Applies an operation that is not about a call; `None` for all others.
    fn administer(&mut self, operation: &Operation) -> Option<Outcome> {
        let outcome = match operation {
            _ if operation.rules_needed() > self.rules => Err(Refusal::RulesTooOld),
            Operation::Upgrade(rules) => {
                self.upgrade(*rules);
                return Some(Outcome::Upgraded);
            }
            Operation::Resume(target) => return Some(self.resume(target)),
            Operation::Renew(renew) => {
                return Some(
                    self.renew(renew)
                        .map_or_else(Outcome::Refused, Outcome::Renew),
                );
            }
            Operation::PutPolicy(put) => {
                self.sweep(&put.target);
                Ok(self.put_policy(put))
            }
            Operation::DeletePolicy(delete) => {
                self.sweep(&delete.target);
                self.delete_policy(delete)
            }
            Operation::Seed(secret) => {
                self.secret.get_or_insert(u128::from_le_bytes(*secret));
                return Some(Outcome::Seeded);
            }
            Operation::Admit(_)
            | Operation::Release(_)
            | Operation::Cancel(_)
            | Operation::Extend(_)
            | Operation::Unwake(_)
            | Operation::Report(_) => return None,
        };
        Some(outcome.map_or_else(Outcome::Refused, Outcome::Policy))
    }

    /// Makes this copy safe to go on from, whatever its cluster granted after it was taken: every limit with a period of at
    /// most `per_max` is used up for one period. That cluster must have stopped.
    ///
    /// It is no operation of the log, so it is only for a state that has no replicas yet.
    pub fn assume_spent(&mut self, per_max: Micros) {
        let now = Time::from(self.now);
        self.targets
            .change_each(|target| target.assume_spent(now, per_max));
    }

    /// The last stamp applied.
    pub fn now(&self) -> Stamp {
        self.now
    }

    /// True once the secret is set.
    pub fn is_seeded(&self) -> bool {
        self.secret.is_some()
    }

    /// The canonical encoding: equal states give equal bytes.
    pub fn encode(&self) -> Vec<u8> {
        encoded(self.rules, |out| {
            self.rules.number().put(out);
            self.put(out);
        })
    }

    /// Decodes the output of [`State::encode`] and rejects anything else.
    pub fn decode(bytes: &[u8]) -> Result<State, DecodeError> {
        let mut reader = Reader::open(bytes)?;
        let state = State::take(&mut reader)?;
        reader.end()?;
        state
            .check()
            .map_err(|expected| reader.expected(expected))?;
        Ok(state)
    }

    /// Digest of the canonical encoding. Linear in the size of the state.
    pub fn digest(&self) -> u128 {
        sip128(0, &self.encode())
    }

    /// Returns the first invariant that does not hold. Linear in the size of the state: for tests and for
    /// untrusted bytes.
    pub fn check(&self) -> Result<(), &'static str> {
        for (name, target) in self.targets.iter() {
            target.check()?;
            let listed = self
                .deleted
                .contains(&(target.counts_until(), name.clone()));
            if listed == target.has_policy() {
                return Err("targets without a policy are listed as deleted");
            }
        }
        let deleted = self
            .targets
            .iter()
            .filter(|(_, target)| !target.has_policy())
            .count();
        if deleted == self.deleted.len() {
            Ok(())
        } else {
            Err("only targets without a policy are listed as deleted")
        }
    }

    fn secret(&self) -> u128 {
        self.secret.unwrap_or(0)
    }

    /// Removes deleted targets whose use has expired.
    fn forget_deleted(&mut self) {
        let now = Time::from(self.now);
        while self.deleted.first().is_some_and(|(until, _)| *until <= now) {
            if let Some((_, name)) = self.deleted.pop_first() {
                self.targets.remove(&name);
            }
        }
    }

    /// Sweeps one target in turn, so that targets without traffic free their memory too.
    fn sweep_next(&mut self) {
        let now = Time::from(self.now);
        let next = self.targets.next_mut(self.cursor.as_ref());
        self.cursor = next.map(|(name, target)| {
            let mut prefetch = Prefetch::new();
            prefetch.late(target, now);
            prefetch.read();
            target.sweep(now);
            name.clone()
        });
    }

    fn sweep(&mut self, target: &TargetName) {
        let now = Time::from(self.now);
        if let Some(target) = self.targets.get_mut(target) {
            target.sweep(now);
        }
    }

    /// Takes time in proportion to the number of tenants, once.
    fn upgrade(&mut self, rules: Rules) {
        if rules > self.rules {
            self.rules = rules;
            self.targets.change_each(|target| target.upgrade(rules));
        }
    }

    fn resume(&mut self, target: &TargetName) -> Outcome {
        self.sweep(target);
        match self
            .targets
            .get_mut(target)
            .filter(|target| target.has_policy())
        {
            Some(target) => Outcome::Resumed {
                held_for: target.resume(self.now.into()),
            },
            None => Outcome::Refused(Refusal::TargetUnknown),
        }
    }

    fn renew(&mut self, renew: &Renew) -> Result<RenewOutcome, Refusal> {
        self.sweep(&renew.target);
        if let Some((field, rule)) = renew.violation() {
            return Err(Refusal::Malformed { field, rule });
        }
        let target = self
            .targets
            .get_mut(&renew.target)
            .filter(|target| target.has_policy());
        Ok(target
            .ok_or(Refusal::TargetUnknown)?
            .renew(self.now.into(), renew))
    }

    fn put_policy(&mut self, put: &PutPolicy) -> PolicyOutcome {
        if let Some(violation) = put.policy.violations().first() {
            let violation = format!("{}: {}", violation.field, violation.description);
            return PolicyOutcome::Invalid { violation };
        }
        let now = Time::from(self.now);
        let in_force = self.version_in_force(&put.target);
        if put
            .expected_version
            .is_some_and(|expected| expected != in_force)
        {
            return PolicyOutcome::Conflict { version: in_force };
        }
        if self.targets.get(&put.target).is_none() && self.targets.len() >= TARGETS_MAX {
            return PolicyOutcome::Full;
        }
        let target = self.targets.get_or_insert(&put.target, self.rules);
        if target.policies().in_force() == Some(&put.policy) {
            return PolicyOutcome::Put {
                version: target.policies().version(),
                changed: false,
            };
        }
        self.deleted.retain(|(_, name)| *name != put.target);
        target.put(now, put.policy.clone(), &put.principal);
        PolicyOutcome::Put {
            version: target.policies().version(),
            changed: true,
        }
    }

    fn delete_policy(&mut self, delete: &DeletePolicy) -> Result<PolicyOutcome, Refusal> {
        let now = Time::from(self.now);
        let in_force = self.version_in_force(&delete.target);
        if in_force == 0 {
            return Err(Refusal::TargetUnknown);
        }
        if delete
            .expected_version
            .is_some_and(|expected| expected != in_force)
        {
            return Ok(PolicyOutcome::Conflict { version: in_force });
        }
        if let Some(target) = self.targets.get_mut(&delete.target) {
            target.delete(now);
            self.deleted
                .insert((target.counts_until(), delete.target.clone()));
        }
        Ok(PolicyOutcome::Deleted)
    }

    /// Version of the policy in force, 0 if none.
    fn version_in_force(&self, name: &TargetName) -> u64 {
        let target = self.targets.get(name).filter(|target| target.has_policy());
        target.map_or(0, |target| target.policies().version())
    }
}

/// The target of operations that all have the same.
fn target_of(group: &[Operation]) -> Option<&TargetName> {
    group.first().and_then(Operation::target)
}

/// True for operations that have to be applied alone: a seed changes the digests of the others, a policy or a loan
/// what they count.
fn is_administrative(operation: &Operation) -> bool {
    match operation {
        Operation::Seed(_)
        | Operation::PutPolicy(_)
        | Operation::DeletePolicy(_)
        | Operation::Resume(_)
        | Operation::Renew(_)
        | Operation::Upgrade(_) => true,
        Operation::Admit(_)
        | Operation::Release(_)
        | Operation::Cancel(_)
        | Operation::Extend(_)
        | Operation::Unwake(_)
        | Operation::Report(_) => false,
    }
}
