//! The state of one shard: all targets with their policies, use, waiting tickets and grants.
//!
//! [`State`] is the value that Raft replicates. Targets never affect each other's answers, so this folder decides
//! little itself. It keeps the time, finds the target of each operation, and turns names into the numbers with which
//! the target works.
//!
//! # Applying a log entry
//!
//! 1. Time moves to the entry's stamp, but never back. All operations of the entry happen at that instant.
//! 2. Deleted targets whose use has expired are forgotten, and one target is swept in rotation, so that a target
//!    without traffic frees its memory too.
//! 3. The batch is cut into runs of workers' operations. An operation of an operator (`admin.rs`) or of a node
//!    (`system.rs`) stands alone, because it may change what the next ones mean.
//! 4. For each run, the ids, tenants and principals are replaced by keyed digests (`resolve.rs`), and the records that
//!    they name are prefetched together. Most are not in the CPU's cache, and the misses overlap this way.
//! 5. Each operation goes to its target (`dispatch.rs`), which is swept first. A grant's id is the entry's index and
//!    the operation's offset in it, so it is unique and equal on all replicas.
//!
//! # Invariants
//!
//! - Only `apply` changes a replicated state. The queries in `reads.rs` take `&self`, so a leader that answers them
//!   stays equal to its followers.
//! - Digests are keyed with a secret that comes through the log. Callers choose their ids but do not know the key, so
//!   they cannot make two of them collide, and a digest can stand for a name.
//! - A deleted target stays until its use has expired. Otherwise deleting and recreating it would be a fresh cap.
//! - Every change of a target goes through `targets.rs`, which first lets a checkpoint in progress copy what it needs
//!   (`checkpoint.rs`).

mod admin;
mod alone;
mod checkpoint;
mod dispatch;
mod reads;
mod resolve;
mod routed;
mod system;
mod targets;
mod tenants;

use crate::collections::hash::sip128;
use crate::encoding::codec::{Canonical, DecodeError, Reader, canonical, encoded, transient};
use crate::gate::{Prefetch, Target};
use crate::limits::{PREFETCH_MAX, TTL_MIN};
use crate::types::time::Time;
use crate::{
    Booking, Calendar, GrantId, Micros, Operation, Outcome, Refusal, Rules, Settlement, Stamp,
    TargetName, WorkerOperation,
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
    /// The version of the rules in force. Its number is also that of the stored format.
    rules: Rules,
    now: Stamp,
    secret: Option<u128>,
    targets: Targets,
    /// Deleted targets, by the time at which their last use expires.
    deleted: BTreeSet<(Time, TargetName)>,
    /// The target that [`State::sweep_next`] swept last.
    cursor: Option<TargetName>,
    checkpoint: checkpoint::Current,
    /// The last one, with the time of its entry.
    calendar: Option<(Time, Calendar)>,
    booked: Booked,
}

/// What the last log entry has booked. Not part of the encoded state.
#[derive(Debug, Default)]
struct Booked(Vec<(TargetName, Booking)>);

transient!(Booked);

impl Booked {
    fn extend(&mut self, target: &TargetName, bookings: Vec<Booking>) {
        (self.0).extend(bookings.into_iter().map(|it| (target.clone(), it)));
    }
}

canonical!(State {
    rules,
    now,
    secret,
    targets,
    deleted,
    cursor,
    booked,
    checkpoint; V4: calendar
});
canonical!(Calendar { wall, ends; V5: ends_downtime });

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
        self.apply_into(index, stamp, batch, Some(&mut []))
    }

    /// Like [`State::apply`], with the same effect, for a replica that answers nobody. It spares the work of describing
    /// grants.
    pub fn follow(&mut self, index: u64, stamp: Stamp, batch: &[Operation]) {
        self.apply_into(index, stamp, batch, None);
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
        let outcomes = self.apply_into(index, stamp, batch, Some(&mut settlements));
        (outcomes, settlements)
    }

    /// `settlements` has a place for each operation, or is empty. Without them, the outcomes are not fit to be read.
    fn apply_into(
        &mut self,
        index: u64,
        stamp: Stamp,
        batch: &[Operation],
        settlements: Option<&mut [Option<Settlement>]>,
    ) -> Vec<Outcome> {
        let needs_answer = settlements.is_some();
        let settlements = settlements.unwrap_or_default();
        self.booked.0.clear();
        self.advance(stamp);
        self.forget_deleted();
        self.sweep_next();
        let mut outcomes = Vec::with_capacity(batch.len());
        // Only workers' operations are applied in runs. A seed changes the digests of those after it, and a policy or a
        // loan what they count.
        let runs = batch.chunk_by(|one, other| one.as_worker().and(other.as_worker()).is_some());
        for run in runs.flat_map(|run| run.chunks(PREFETCH_MAX)) {
            let alone = match run.first() {
                Some(Operation::Admin(it)) => Some(self.apply_admin(it).map(Outcome::Admin)),
                Some(Operation::System(it)) => Some(self.apply_system(it).map(Outcome::System)),
                Some(Operation::Worker(_)) | None => None,
            };
            if let Some(outcome) = alone {
                outcomes.push(outcome.unwrap_or_else(Outcome::Refused));
                continue;
            }
            let groups = run.chunk_by(|one, other| one.target() == other.target());
            let groups: Vec<_> = groups.collect();
            let mut digests = self.prefetch(&groups).into_iter();
            for group in groups {
                let mut dispatch = self.dispatch(group, needs_answer);
                for (operation, digests) in calls_of(group).zip(digests.by_ref()) {
                    let offset = u32::try_from(outcomes.len()).unwrap_or(u32::MAX);
                    let id = GrantId { index, offset };
                    let journal = settlements.get_mut(outcomes.len());
                    let outcome = dispatch.apply(id, operation, digests, journal);
                    outcomes.push(outcome.map_or_else(Outcome::Refused, Outcome::Worker));
                }
                let bookings = dispatch.target.map(Target::take_bookings);
                if let Some((name, bookings)) = target_of(group).zip(bookings) {
                    self.booked.extend(name, bookings);
                }
            }
        }
        outcomes
    }

    /// Moves the time to a stamp, but never back. Slots outlast a gap in the log, in which no heartbeat could arrive.
    fn advance(&mut self, stamp: Stamp) {
        let before = Time::from(self.now);
        self.now = self.now.max(stamp);
        let now = Time::from(self.now);
        if now.since(before) > TTL_MIN / 2 {
            self.targets.change_where(
                |target| target.accounts().has_leases(),
                |target| target.note_gap(before, now),
            );
        }
    }

    /// The target that all operations of a group name, swept up to now.
    fn dispatch(&mut self, group: &[Operation], needs_answer: bool) -> Dispatch<'_> {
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
        Dispatch {
            target,
            now,
            secret,
            rules: self.rules,
            needs_answer,
        }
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
                let asks = calls_of(group).filter(|it| matches!(it, WorkerOperation::Admit(_)));
                prefetch.evicted(target, asks.count());
                target.fair_queue().touch(group.len());
            }
            for operation in calls_of(group) {
                let of = digester.digests(operation);
                digests.push(of);
                let Some(target) = target else { continue };
                match operation {
                    WorkerOperation::Admit(_) | WorkerOperation::Report(_) => {
                        prefetch.admission(target, of.admission);
                        if let Some(queue) = digester.take_new_queue() {
                            prefetch.queue(target, queue);
                        }
                    }
                    WorkerOperation::Cancel(_) | WorkerOperation::Unwake(_) => {
                        prefetch.admission(target, of.admission);
                    }
                    WorkerOperation::Release(release) => prefetch.grant(target, release.grant),
                    WorkerOperation::Extend(extend) => prefetch.grant(target, extend.grant),
                }
            }
        }
        prefetch.read();
        digests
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

    /// Returns what keeps the account queues from being at rest as of the last stamp: a check is due, or the last
    /// eligible call does not fit. Each operation does a bounded number of checks, so only repeated sweeps lead there. For tests.
    pub fn check_balance(&self) -> Result<(), &'static str> {
        let mut targets = self.targets.iter();
        targets.try_for_each(|(_, target)| target.check_balance(self.now.into()))
    }

    fn secret(&self) -> u128 {
        self.secret.unwrap_or(0)
    }

    /// Removes deleted targets whose use has expired, and whose ledgers have been taken.
    fn forget_deleted(&mut self) {
        let now = Time::from(self.now);
        while self.deleted.first().is_some_and(|(until, _)| *until <= now) {
            let Some((_, name)) = self.deleted.pop_first() else {
                break;
            };
            let target = self.targets.get_mut(&name);
            match target
                .and_then(|target| target.keep_for_ledger(now).then(|| target.counts_until()))
            {
                Some(until) => _ = self.deleted.insert((until, name)),
                None => self.targets.remove(&name),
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
            self.booked.extend(name, target.take_bookings());
            name.clone()
        });
    }

    /// Sweeps one target. True if nothing more is due.
    fn sweep(&mut self, name: &TargetName) -> bool {
        let Some(target) = self.targets.get_mut(name) else {
            return true;
        };
        let is_done = target.sweep(self.now.into());
        self.booked.extend(name, target.take_bookings());
        is_done
    }

    /// The target of this name, if it has a policy in force.
    fn with_policy(&mut self, name: &TargetName) -> Result<&mut Target, Refusal> {
        let target = self.targets.get_mut(name);
        target
            .filter(|it| it.has_policy())
            .ok_or(Refusal::TargetUnknown)
    }
}

/// The target of operations that all have the same.
fn target_of(group: &[Operation]) -> Option<&TargetName> {
    group.first().and_then(Operation::target)
}

/// The operations of a group that has only those of workers.
fn calls_of(group: &[Operation]) -> impl Iterator<Item = &WorkerOperation> {
    group.iter().filter_map(Operation::as_worker)
}
