//! Defines what a summary keeps of each target in a shard, and how a summary is rebuilt or amended.

use super::pass::Pass;
use super::select::Searchable;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use weir_admission::{TargetName, TenantName};

/// A kind of cached report on a shard's targets (a summary): the overview, one tenant's quotas, or the budgets. It
/// builds the entry that is cached for each target, and its value is the key in the cache.
pub(super) trait Subject: Clone + Ord + Send + Sync + 'static {
    /// The data that is cached for one target, such as its row of the overview or the accounts of its budgets.
    type Entry: Send + Sync + 'static;

    /// The time between two full passes over a shard, as a multiple of the time that it takes to rebuild everything
    /// that is cached for this kind of subject.
    const PAUSE_FACTOR: u64;
    /// True if entries have rates, which need two passes over the shard to compare counters. The first pass is then
    /// followed by a second after the shortest pause.
    const HAS_RATES: bool = false;

    /// Reads one target through `pass`, and builds the entry to cache for it. `before` is its previous entry, if any.
    /// Returning `None` leaves the target out.
    fn look(
        &self,
        pass: &mut Pass,
        target: &TargetName,
        before: Option<&Self::Entry>,
    ) -> impl Future<Output = Option<Self::Entry>> + Send;

    /// True if an operator's change of this tenant's tier, caps or use can affect this subject's cached entries, so
    /// that they have to be updated.
    fn concerns(&self, tenant: &TenantName) -> bool;

    /// Updates the cached entry `before` of a target in which an operator has changed only the tier, caps or use of
    /// some tenants. Returning `None` drops the entry. By default it builds the whole entry again with
    /// [`Subject::look`].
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

/// One target in the cached figures of a shard: its name, prepared for searches, and the data `E` that is cached for
/// it.
pub(super) struct Listed<E> {
    pub(super) name: Searchable,
    pub(super) entry: E,
}

/// The cached data `E` of one shard's targets, each with its target's name, sorted by name. Readers share it.
pub(super) type Entries<E> = Arc<Vec<Arc<Listed<E>>>>;

/// The targets, and the tenants within targets, that operators have changed in a shard since its cached entries were
/// last updated.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) targets: BTreeSet<TargetName>,
    pub(super) tenants: BTreeSet<(TargetName, TenantName)>,
}

/// How the cached entries of one shard are to be updated: by a pass over all its targets, or only for the targets and
/// tenants that operators have changed.
pub(super) enum Job<E> {
    /// Build the entries anew in a pass over all targets of the shard. It holds the previous entries, if this node
    /// built any in its current term as leader.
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
