//! Schedules when each account queue is checked for calls that have become eligible or blocked, and drops empty queues.

use super::{Head, Queues};
use crate::Policy;
use crate::accounts::records::{AccountKey, QueueId};
use crate::types::time::Time;
use std::collections::BTreeMap;

/// The most queues of one account that are checked for calls that now fit when the account's use changes. They are
/// taken in the order in which their first calls are served. Callers in its other queues come back by their own timers.
const SIBLINGS_CHECKED_MAX: usize = 8;

impl Queues {
    /// Schedules an immediate check of which waiting calls fit into an account, because its use, its cap, its pause or the
    /// first call of a queue has changed. It covers at most the first [`SIBLINGS_CHECKED_MAX`] of the account's queues.
    pub(in crate::accounts) fn account_changed(&mut self, now: Time, account: AccountKey) {
        let Some(siblings) = self.by_account.get(&account) else {
            return;
        };
        let first = siblings.queues.iter().take(SIBLINGS_CHECKED_MAX);
        for (_, id) in first.copied().collect::<Vec<_>>() {
            self.check_by(id, now);
        }
    }

    /// The queues that are due for a check at `now`, among the first [`SIBLINGS_CHECKED_MAX`] of the account that the queue `id`
    /// belongs to. Empty if that account has no other queue.
    pub(crate) fn due_with(&self, now: Time, id: QueueId) -> Vec<QueueId> {
        let siblings = (self.by_id.get(id)).and_then(|it| self.by_account.get(&it.account));
        let queues = siblings.map(|it| &it.queues).filter(|it| it.len() > 1);
        let first = queues.into_iter().flatten().take(SIBLINGS_CHECKED_MAX);
        let check_at = |id: QueueId| self.by_id.get(id)?.check_at;
        let ids = first.map(|(_, id)| *id);
        ids.filter(|id| check_at(*id).is_some_and(|at| at <= now))
            .collect()
    }

    /// Schedules an immediate check of all queues, because any account may have changed.
    pub(in crate::accounts) fn check_all(&mut self, now: Time) {
        for id in Vec::from_iter(self.by_id.sorted().map(|(id, _)| id)) {
            self.check_by(id, now);
        }
    }

    /// Makes sure that the account queue `id`, if it exists, is checked at `at` or earlier for which of its calls fit.
    pub(in crate::accounts) fn check_by(&mut self, id: QueueId, at: Time) {
        if self
            .by_id
            .get(id)
            .is_some_and(|queue| queue.check_at.is_none_or(|known| known > at))
        {
            self.schedule(id, Some(at));
        }
    }

    fn schedule(&mut self, id: QueueId, at: Option<Time>) {
        let Some(queue) = self.by_id.get_mut(id) else {
            return;
        };
        if let Some(old) = std::mem::replace(&mut queue.check_at, at) {
            self.due.remove(&(old, id));
        }
        self.due.extend(at.map(|at| (at, id)));
    }

    /// Ends a check of the account queue `id` that found no call to let through or to block. Sets its next check to
    /// `at`, or to none, and drops it if it is empty. Records its first call as `head`; if that has changed, the
    /// account's queues are checked again.
    pub(crate) fn checked(&mut self, now: Time, id: QueueId, at: Option<Time>, head: Option<Head>) {
        self.schedule(id, at);
        let Some(queue) = self.by_id.get_mut(id) else {
            return;
        };
        queue.order.sweep_idle(now);
        let is_empty = queue.members.count == 0;
        self.relist(now, id, head, is_empty);
    }

    /// Records the first call of the account queue `id` before its check. If that has changed, the account's queues are checked.
    pub(crate) fn set_head(&mut self, now: Time, id: QueueId, head: Option<Head>) {
        self.relist(now, id, head, false);
    }

    /// Lists a queue among those of its account by a new `head`, or drops it if it `is_empty`.
    fn relist(&mut self, now: Time, id: QueueId, head: Option<Head>, is_empty: bool) {
        let Some(queue) = self.by_id.get_mut(id) else {
            return;
        };
        let (account, is_new_head) = (queue.account, queue.head != head);
        if !is_empty && !is_new_head {
            return;
        }
        let siblings = self.by_account.entry(account).or_default();
        siblings.queues.remove(&queue.listing(id));
        queue.head = head;
        if is_empty {
            self.by_id.remove(id);
        } else {
            siblings.queues.insert(queue.listing(id));
        }
        if siblings.queues.is_empty() {
            self.by_account.remove(&account);
        }
        if is_new_head {
            self.account_changed(now, account);
        }
    }

    /// Drops all account queues, because a new policy changes which accounts count each call. `width` is the number of
    /// dimensions that a cost has under that policy.
    pub(in crate::accounts) fn clear(&mut self, policy: &Policy, width: usize) {
        // Remove the queues one by one, so that a checkpoint in progress can still copy each of them.
        let ids: Vec<_> = self.by_id.sorted().map(|(id, _)| id).collect();
        ids.into_iter().for_each(|id| self.by_id.remove(id));
        self.restore(policy, width);
    }

    /// Rebuilds the indexes of the account queues from what a snapshot stores, but without the waiting calls, which
    /// [`Queues::restore_ticket`] then adds. `width` is the number of dimensions that a cost has.
    pub(in crate::accounts) fn restore(&mut self, policy: &Policy, width: usize) {
        let (by_id, shed) = (
            std::mem::take(&mut self.by_id),
            std::mem::take(&mut self.shed),
        );
        let backlog = policy.queue_max.map(|_| BTreeMap::new());
        *self = Queues {
            by_id,
            shed,
            backlog,
            width,
            ..Queues::default()
        };
        self.by_id
            .change_each(|queue| queue.order.reset(Some(policy), width));
        for (id, queue) in self.by_id.sorted() {
            self.by_account
                .entry(queue.account)
                .or_default()
                .queues
                .insert(queue.listing(id));
            self.due.extend(queue.check_at.map(|at| (at, id)));
        }
    }
}
