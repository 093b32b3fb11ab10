//! Summaries across targets: the overview, one tenant's quotas, and the budgets that will run out.
//!
//! Consoles poll these, and a leader may have 10,000 targets and 100,000 tenants. So no request walks the state. It
//! selects from a *summary* of each shard, which all readers share:
//!
//! 1. `lead` confirms with a quorum which shards this node leads.
//! 2. `cache` keeps their summaries. It builds one only when it has a reader, and rebuilds it only after a pause that
//!    grows with its cost. Changes by operators are applied to it at once.
//! 3. A summary is built in one `pass` over the shard, which counts its work and lets admissions go on between slices.
//!    Its `subject` decides what it keeps of each target: `targets` (with `condition` and `trend`), `tenant`, or `budgets`.
//! 4. `select` filters, orders and pages the entries, on another thread if there are many.
//!
//! Each leader answers for its own shards. For the coordinator, `merge` assembles one page from the answers of several
//! leaders.
//!
//! `brief` needs no summary: it reads one target without the large tables of its policy.

mod brief;
mod budgets;
mod cache;
mod condition;
mod lead;
pub(crate) mod merge;
mod pass;
pub(crate) mod select;
mod subject;
mod targets;
mod tenant;
#[cfg(test)]
mod tests;
mod trend;

pub(crate) use self::brief::abridge;
pub(crate) use self::budgets::Query as BudgetsQuery;
pub(super) use self::cache::Change;
pub(crate) use self::targets::{Query as OverviewQuery, add_totals};
pub(crate) use self::tenant::Query as TenantQuery;
pub(super) use self::tenant::is_named;

use self::budgets::Budgets;
use self::cache::SummaryCache;
use self::lead::Leaderships;
use self::targets::Targets;
use self::tenant::Tenant;
use crate::error::internal;
use crate::limits::SELECT_INLINE_MAX;
use weir_proto::error::WireError;
use weir_raft::Groups;

/// A node's caches of what consoles poll across targets: the overview, single tenants' quotas, and budget forecasts,
/// with the confirmations of which shards it leads. Clones share the same caches.
#[derive(Clone, Default)]
pub(super) struct Summaries {
    leaderships: Leaderships,
    targets: SummaryCache<Targets>,
    tenants: SummaryCache<Tenant>,
    budgets: SummaryCache<Budgets>,
}

impl Summaries {
    /// Tells all caches of an operator's change that this node has applied, or may have applied, so that the next
    /// reader sees it.
    pub(super) fn note(&self, change: &Change) {
        self.targets.note(change);
        self.tenants.note(change);
        self.budgets.note(change);
    }
}

/// Runs `work`, which goes through this many `entries`: in place for up to [`SELECT_INLINE_MAX`], and otherwise on
/// another thread, so that it does not delay admissions. It fails only if that thread does.
async fn aside<T: Send + 'static>(
    groups: &Groups,
    entries: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, WireError> {
    if entries <= SELECT_INLINE_MAX {
        return Ok(work());
    }
    let done = groups.host().threads.offload(move || Ok(work())).await;
    done.map_err(|error| internal(&error.to_string()))
}
