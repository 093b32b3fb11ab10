//! What a summary keeps of a shard's targets, and how that is brought up to date.

use super::pass::Pass;
use super::select::Searchable;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use weir_admission::{TargetName, TenantName};

/// What a summary is about.
pub(super) trait Subject: Clone + Ord + Send + Sync + 'static {
    /// What it keeps of one target.
    type Entry: Send + Sync + 'static;

    /// A summary is made again after this many times the work of all in its cache.
    const PAUSE_FACTOR: u64;
    /// True if entries have rates. The first summary is then followed by a second as soon as possible.
    const HAS_RATES: bool = false;

    /// Looks at one target, whose last entry was `before`. `None` leaves it out.
    fn look(
        &self,
        pass: &mut Pass,
        target: &TargetName,
        before: Option<&Self::Entry>,
    ) -> impl Future<Output = Option<Self::Entry>> + Send;

    /// True if the terms of this tenant matter to it.
    fn concerns(&self, tenant: &TenantName) -> bool;

    /// Like [`Subject::look`], when only the terms of some tenants have changed.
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

/// One target in a summary.
pub(super) struct Listed<E> {
    pub(super) name: Searchable,
    pub(super) entry: E,
}

/// A shard's targets, by name.
pub(super) type Entries<E> = Arc<Vec<Arc<Listed<E>>>>;

/// The changes of a shard that are not in its summary.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) targets: BTreeSet<TargetName>,
    pub(super) tenants: BTreeSet<(TargetName, TenantName)>,
}

/// What is to be done for one shard.
pub(super) enum Job<E> {
    /// A pass over all targets, with the entries of the last one in this term.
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
    // No tenant stands for the whole target.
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
