//! Warns of asks that list an upstream which their target's policy lacks.
//!
//! The rules ignore such a name, so that callers and policies can change in either order. A misspelt one leaves capacity unused.

use super::Shards;
use crate::limits::{UPSTREAM_LISTS_CHECKED_EVERY, UPSTREAM_LISTS_CHECKED_MAX};
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::time::Instant;
use weir_admission::{LabelValue, TargetName};

/// The lists of upstreams that were lately compared with a policy, which locks its replica. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct CheckedLists(Arc<Mutex<Period>>);

#[derive(Default)]
struct Period {
    begun: Option<Instant>,
    /// The hash of each list with its target.
    lists: BTreeSet<u64>,
}

impl CheckedLists {
    /// True once in each period for a target's list, as long as the period has room.
    fn is_due<'a>(&self, target: &'a str, names: impl Iterator<Item = &'a str>) -> bool {
        let mut hasher = DefaultHasher::new();
        for name in names.chain([target]) {
            name.hash(&mut hasher);
        }
        let mut period = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if (period.begun).is_none_or(|at| at.elapsed() >= UPSTREAM_LISTS_CHECKED_EVERY) {
            period.begun = Some(Instant::now());
            period.lists.clear();
        }
        period.lists.len() < UPSTREAM_LISTS_CHECKED_MAX && period.lists.insert(hasher.finish())
    }
}

impl Shards {
    /// Logs which of the upstreams that an ask has `listed` are not in its target's policy. Without a replica, that is left to the
    /// shard's leader.
    pub(crate) fn warn_of_unknown_upstreams(
        &self,
        target: &TargetName,
        listed: &BTreeSet<LabelValue>,
    ) {
        let Some(replica) = self.replica(self.shard_of(target)) else {
            return;
        };
        let names = || listed.iter().map(LabelValue::as_str);
        if !replica.has_caught_up() || !self.checked_lists.is_due(target.as_str(), names()) {
            return;
        }
        let known = replica.peek(|state| {
            let upstreams = state.policy(target)?.upstreams.iter();
            Some(Vec::from_iter(
                upstreams.map(|it| it.name.as_str().to_owned()),
            ))
        });
        let Some(known) = known else {
            return;
        };
        let unknown =
            Vec::from_iter(names().filter(|name| !known.iter().any(|it| it.as_str() == *name)));
        if !unknown.is_empty() {
            tracing::warn!(
                target_name = target.as_str(),
                ?unknown,
                ?known,
                "calls list upstreams that the policy lacks, so none goes there; correct the names, or add them to the policy"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_list_is_due_once_in_a_period_that_has_room() {
        let checked = CheckedLists::default();
        let is_due = |target: &str, name: &str| checked.is_due(target, ["east", name].into_iter());
        assert!(is_due("a", "west") && is_due("a", "westus") && is_due("b", "west"));
        assert!(!is_due("a", "westus"));
        let further = (0..UPSTREAM_LISTS_CHECKED_MAX).filter(|it| is_due("a", &it.to_string()));
        assert_eq!(further.count(), UPSTREAM_LISTS_CHECKED_MAX - 3);
        tokio::time::advance(UPSTREAM_LISTS_CHECKED_EVERY).await;
        assert!(is_due("a", "westus"));
    }
}
