//! Defines what a summary keeps of each target in a shard, and how a summary is rebuilt or amended.

use super::pass::Pass;
use super::select::Searchable;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use weir_admission::{TargetName, TenantName};

/// What a summary is about: all targets, one tenant, or the budgets. It decides what the summary keeps of each target.
pub(super) trait Subject: Clone + Ord + Send + Sync + 'static {
    /// What the summary keeps of one target.
    type Entry: Send + Sync + 'static;

    /// The pause before a summary is rebuilt, as a multiple of the time needed to rebuild all summaries of its kind.
    const PAUSE_FACTOR: u64;
    /// True if entries have rates, which need two summaries to compare. The first summary is then followed by a second
    /// after the shortest pause.
    const HAS_RATES: bool = false;

    /// Builds the entry of one target. `before` is its entry in the previous summary, if any. Returning `None` leaves
    /// the target out of the summary.
    fn look(
        &self,
        pass: &mut Pass,
        target: &TargetName,
        before: Option<&Self::Entry>,
    ) -> impl Future<Output = Option<Self::Entry>> + Send;

    /// True if a change of this tenant's terms or use can change the summary.
    fn concerns(&self, tenant: &TenantName) -> bool;

    /// Rebuilds the entry of a target in which only the terms or the use of some tenants have changed. By default it
    /// builds the whole entry again with [`Subject::look`].
    fn amend(
        &self,
        pass: &mut Pass,
        target: &TargetName,
        before: Option<&Self::Entry>,
        _tenants: &BTreeSet<TenantName>,
    ) -> impl Future<Output = Option<Self::Entry>> + Send {
        self.look(pass, target, before)
    }
}

/// One target in a summary: its name and its entry.
pub(super) struct Listed<E> {
    pub(super) name: Searchable,
    pub(super) entry: E,
}

/// The entries of one shard's summary, sorted by the names of their targets.
pub(super) type Entries<E> = Arc<Vec<Arc<Listed<E>>>>;

/// The targets and tenants of a shard that operators have changed since its summary was last updated.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) targets: BTreeSet<TargetName>,
    pub(super) tenants: BTreeSet<(TargetName, TenantName)>,
}

/// How the summary of one shard is to be updated: rebuilt as a whole, or amended for some changes.
pub(super) enum Job<E> {
    /// Rebuild the summary from all targets. It has the previous entries, if this node built any in its current term as
    /// leader.
    Whole(Option<Entries<E>>),
    Amend(Entries<E>, Changes),
}

impl<E> Job<E> {
    pub(super) async fn run<S: Subject<Entry = E>>(
        self,
        subject: &S,
        pass: &mut Pass,
    ) -> Vec<Arc<Listed<E>>> {
        match self {
            Job::Whole(before) => look_at_all(subject, pass, &before.unwrap_or_default()).await,
            Job::Amend(before, changes) => amend(subject, pass, before.to_vec(), changes).await,
        }
    }
}

async fn look_at_all<S: Subject>(
    subject: &S,
    pass: &mut Pass,
    before: &[Arc<Listed<S::Entry>>],
) -> Vec<Arc<Listed<S::Entry>>> {
    let names = pass.read(|state, _, _| Vec::from_iter(state.target_names().cloned()));
    let (mut entries, mut before) = (Vec::new(), before.iter().peekable());
    for name in names.await {
        while before.next_if(|it| *it.name.target() < name).is_some() {}
        let last = before.next_if(|it| *it.name.target() == name);
        if let Some(entry) = subject.look(pass, &name, last.map(|it| &it.entry)).await {
            let name = last.map_or_else(|| Searchable::new(name), |it| it.name.clone());
            entries.push(Arc::new(Listed { name, entry }));
        }
    }
    entries
}

async fn amend<S: Subject>(
    subject: &S,
    pass: &mut Pass,
    mut entries: Vec<Arc<Listed<S::Entry>>>,
    changes: Changes,
) -> Vec<Arc<Listed<S::Entry>>> {
    // Group the changed tenants by target. An empty set of tenants means that the whole target has changed.
    let mut changed = BTreeMap::<_, BTreeSet<_>>::new();
    for (target, tenant) in changes.tenants {
        changed.entry(target).or_default().insert(tenant);
    }
    changed.extend(changes.targets.into_iter().map(|it| (it, BTreeSet::new())));
    for (name, tenants) in changed {
        let found = entries.binary_search_by(|it| it.name.target().cmp(&name));
        let last = found.ok().map(|at| entries.remove(at));
        let last = last.as_ref().map(|it| &it.entry);
        let entry = if tenants.is_empty() {
            subject.look(pass, &name, last).await
        } else {
            subject.amend(pass, &name, last, &tenants).await
        };
        if let (Some(entry), Ok(at) | Err(at)) = (entry, found) {
            let name = Searchable::new(name);
            entries.insert(at, Arc::new(Listed { name, entry }));
        }
    }
    entries
}
