//! What the replicas of a simulated cluster applied.

use crate::billing::{self, BUDGET, CALLS};
use crate::workload::record::now_us;
use crate::workload::targets::TENANTS;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use weir_admission::limits::LEDGER_PAGE_MAX;
use weir_admission::{
    Booking, GrantId, Labels, LedgerPage, LimitName, Operation, Outcome, Stamp, State, TargetName,
    TenantName, WorkerOperation,
};
use weir_raft::NodeId;
use weir_raft::host::{AppliedEntry, Observer};

/// Entries between two digests, each of which reads a whole state. Calls are remembered for hundreds of entries, so
/// a difference lasts until the next.
const DIGEST_EVERY: u64 = 32;

/// The log of each shard.
pub type Shards = BTreeMap<u32, Log>;

/// The index of an entry and an offset in it. A grant is named by that of its ask.
pub(super) type Position = GrantId;

/// The logs of a cluster. Clones share them; `Display` prints them in order of time.
#[derive(Clone, Debug, Default)]
pub struct Logs(Arc<Mutex<Shards>>);

/// The entries of one shard, by index.
#[derive(Clone, Debug, Default)]
pub struct Log {
    /// Each as it was first applied, which is usually by the leader.
    pub entries: BTreeMap<u64, Entry>,
    /// The first time that it was applied differently, if ever.
    pub dissent: BTreeMap<u64, Entry>,
}

/// An entry as one replica applied it.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The replica.
    pub node: NodeId,
    /// When, in microseconds of simulated time.
    pub at_us: u64,
    /// The term of the leader that wrote it.
    pub term: u64,
    /// Its cluster time in microseconds; zero without operations.
    pub stamp_us: u64,
    /// Empty for Raft's own entries.
    pub operations: Vec<Operation>,
    /// One for each operation.
    pub outcomes: Vec<Outcome>,
    /// Targets, tenants, calls and grants in the state afterwards.
    pub records: usize,
    /// The digest of that state, at some indexes.
    pub digest: Option<u128>,
    /// The units that each limit then counts, for the targets of the operations.
    pub used: Vec<(TargetName, Vec<u64>)>,
    /// The accounts of those among them that have scoped limits.
    pub accounts: Vec<Accounts>,
    /// All that it has booked.
    pub bookings: Vec<(TargetName, Booking)>,
    /// The books of the billed callers' target, if the entry has an operator's change of it, or any after their closing.
    pub books: Option<Books>,
}

/// What a replica shows of the billed callers' target.
#[derive(Clone, Debug)]
pub struct Books {
    /// Its whole ledger.
    pub ledger: LedgerPage,
    /// The use of each tenant that has asked or reported.
    pub quotas: BTreeMap<String, Used>,
}

/// What a tenant's limits count.
#[derive(Clone, Copy, Debug, Default)]
pub struct Used {
    /// The use of its budget.
    pub micro_usd: u64,
    /// That of its quota of requests.
    pub calls: u64,
}

impl Books {
    /// `None` unless one of these operations concerns the target, and is an operator's or comes after the books have closed.
    fn of(state: &State, operations: &[Operation], log: &Log, now: Stamp) -> Option<Books> {
        // A caller that keeps trying removed nodes can be that late, and the last books must include its call.
        let is_late = Duration::from_micros(now_us()) >= billing::BOOKS_CLOSE;
        let changes = operations
            .iter()
            .filter(|it| is_late || matches!(it, Operation::Admin(_)));
        let mut targets = changes.filter_map(Operation::target);
        let target = targets.find(|it| it.as_str() == billing::TARGET)?;
        let earlier = log.entries.values().flat_map(|it| &it.operations);
        let own = (earlier.chain(operations)).filter(|it| it.target() == Some(target));
        let mut quotas = BTreeMap::new();
        for tenant in BTreeSet::from_iter(own.filter_map(tenant_of)) {
            let quota = state.quota(target, tenant, None, &Labels::NONE, now)?;
            let of = |limit: &str| quota.limits.iter().find(|it| it.name.as_str() == limit);
            let (micro_usd, calls) = (of(BUDGET)?.used, of(CALLS)?.used);
            quotas.insert(tenant.as_str().to_owned(), Used { micro_usd, calls });
        }
        let ledger = state.ledger(target, 0, LEDGER_PAGE_MAX)?;
        Some(Books { ledger, quotas })
    }
}

/// The tenant that an ask or a report charges.
fn tenant_of(operation: &Operation) -> Option<&TenantName> {
    if let Operation::Worker(WorkerOperation::Admit(ask)) = operation {
        Some(&ask.tenant)
    } else if let Operation::Worker(WorkerOperation::Report(report)) = operation {
        Some(&report.tenant)
    } else {
        None
    }
}

/// What a replica shows of one target's accounts.
#[derive(Clone, Debug)]
pub struct Accounts {
    /// The target.
    pub target: TargetName,
    /// Each limit as each tenant of the workload sees it, without labels.
    pub uses: Vec<AccountUse>,
    /// Its whole ledger.
    pub ledger: LedgerPage,
}

/// One line of a tenant's quota.
#[derive(Clone, Debug)]
pub struct AccountUse {
    /// The tenant.
    pub tenant: TenantName,
    /// The limit.
    pub limit: LimitName,
    /// The units that count against it.
    pub used: u64,
}

impl Accounts {
    /// `None` if the target has no scoped limits.
    fn of(state: &State, target: &TargetName, now: Stamp) -> Option<Accounts> {
        state.policy(target)?.scoped_limits.first()?;
        let mut uses = Vec::new();
        for tenant in TENANTS {
            let tenant = TenantName::new(tenant.name).ok()?;
            let quota = state.quota(target, &tenant, None, &Labels::NONE, now)?;
            uses.extend(quota.limits.into_iter().map(|it| AccountUse {
                tenant: tenant.clone(),
                limit: it.name,
                used: it.used,
            }));
        }
        Some(Accounts {
            target: target.clone(),
            uses,
            ledger: state.ledger(target, 0, LEDGER_PAGE_MAX)?,
        })
    }
}

impl Entry {
    /// Each operation with its position and outcome, given the entry's index.
    pub(super) fn decided(
        &self,
        index: u64,
    ) -> impl Iterator<Item = (Position, &Operation, &Outcome)> {
        let pairs = (0..).zip(self.operations.iter().zip(&self.outcomes));
        pairs.map(move |(offset, (operation, outcome))| {
            (Position { index, offset }, operation, outcome)
        })
    }
}

impl Log {
    /// The entries that have operations, and so a stamp.
    pub(super) fn batches(&self) -> impl DoubleEndedIterator<Item = (u64, &Entry)> {
        let entries = self.entries.iter().map(|(index, entry)| (*index, entry));
        entries.filter(|(_, entry)| !entry.operations.is_empty())
    }
}

impl Logs {
    /// The observer that records for one node.
    pub fn observer(&self, node: NodeId) -> Arc<dyn Observer> {
        Arc::new(Replicas {
            node,
            logs: self.clone(),
        })
    }

    /// All that was applied so far. Do not step the simulation while holding this.
    pub fn shards(&self) -> MutexGuard<'_, Shards> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A hash of every entry, with where and when it was first applied. Comparable within one build.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        format!("{:?}", self.shards()).hash(&mut hasher);
        hasher.finish()
    }

    /// One line for each entry and operation, with its time in microseconds, in that order.
    pub fn lines(&self) -> Vec<(u64, String)> {
        let mut lines = Vec::new();
        for (shard, log) in self.shards().iter() {
            for (index, entry) in log.entries.iter().chain(&log.dissent) {
                let Entry {
                    node,
                    at_us,
                    term,
                    stamp_us,
                    ..
                } = entry;
                lines.push((*at_us, format!("shard {shard} entry {index} of term {term}, stamp {stamp_us}, applied by node {node}")));
                for (Position { offset, .. }, operation, outcome) in entry.decided(*index) {
                    let call = admission_of(operation).escape_ascii();
                    lines.push((
                        *at_us,
                        format!("  {shard}.{index}.{offset} {call} {operation:?} -> {outcome:?}"),
                    ));
                }
                let bookings = entry.bookings.iter();
                lines.extend(
                    bookings.map(|(target, it)| (*at_us, format!("  {target} books {it:?}"))),
                );
            }
        }
        lines.sort_by_key(|(at_us, _)| *at_us);
        lines
    }
}

/// The admission id that an operation names, or nothing. `Debug` shows it as numbers, which nobody searches for.
fn admission_of(operation: &Operation) -> &[u8] {
    match operation {
        Operation::Worker(WorkerOperation::Admit(ask)) => &ask.admission_id,
        Operation::Worker(WorkerOperation::Cancel(ask) | WorkerOperation::Unwake(ask)) => {
            &ask.admission_id
        }
        Operation::Worker(WorkerOperation::Report(report)) => &report.admission_id,
        Operation::Worker(WorkerOperation::Release(_) | WorkerOperation::Extend(_))
        | Operation::Admin(_)
        | Operation::System(_) => &[],
    }
}

impl fmt::Display for Logs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines()
            .iter()
            .try_for_each(|(at_us, line)| writeln!(f, "{at_us:>9} {line}"))
    }
}

/// The replicas of one node.
struct Replicas {
    node: NodeId,
    logs: Logs,
}

impl Observer for Replicas {
    fn applied(&self, applied: &AppliedEntry<'_>) {
        let AppliedEntry {
            shard,
            term,
            index,
            stamp,
            operations,
            outcomes,
            state,
        } = *applied;
        let (stamp_us, records) = (stamp.as_micros(), state.record_count());
        let digest = index.is_multiple_of(DIGEST_EVERY).then(|| state.digest());
        let agrees = |first: &Entry| {
            (first.term, first.stamp_us, first.records, first.digest)
                == (term, stamp_us, records, digest)
                && first.operations == operations
                && first.outcomes == outcomes
                && (operations.is_empty() || first.bookings == state.bookings())
        };
        let mut shards = self.logs.shards();
        let log = shards.entry(shard.0).or_default();
        if log.entries.get(&index).is_some_and(agrees) {
            return;
        }
        let books = Books::of(state, operations, log, stamp);
        let entries = if log.entries.contains_key(&index) {
            &mut log.dissent
        } else {
            &mut log.entries
        };
        let mut targets: BTreeSet<_> = operations.iter().filter_map(Operation::target).collect();
        targets.retain(|it| !super::is_judged_apart(it.as_str()));
        // The rules never see Raft's own entries, so after one they still show the bookings of the last batch.
        let bookings = state.bookings().iter().filter(|_| !operations.is_empty());
        let accounts = targets
            .iter()
            .filter_map(|target| Accounts::of(state, target, stamp));
        let views = targets
            .iter()
            .filter_map(|target| state.view(target, stamp));
        let used = views.map(|view| (view.name, view.limits.iter().map(|it| it.used).collect()));
        entries.entry(index).or_insert_with(|| Entry {
            node: self.node,
            at_us: now_us(),
            term,
            stamp_us,
            operations: operations.to_vec(),
            outcomes: outcomes.to_vec(),
            records,
            digest,
            used: used.collect(),
            accounts: accounts.collect(),
            bookings: bookings.cloned().collect(),
            books,
        });
    }
}
