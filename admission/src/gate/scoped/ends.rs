//! What the end of a grant does to its accounts and its slots.

use crate::GrantId;
use crate::accounts::{Accounts, Caller, Debits};
use crate::estimate::Holding;
use crate::gate::Target;
use crate::grants::Grant;
use crate::invariant::Certain;
use crate::limits::SLOT_LAPSES_PER_OPERATION_MAX;
use crate::queue::{Ending, QueueKey};
use crate::types::time::Time;
use crate::types::units::Units;

impl Target {
    /// Ends a grant in its accounts, whose charges then only have to be replaced: frees its slots, corrects the order of its
    /// queues by what was `used`, and refunds a charge in a provider account that no response has settled.
    #[inline]
    pub(in crate::gate) fn end_accounts(
        &mut self,
        now: Time,
        grant: &Grant,
        debits: &mut Debits,
        used: Option<&Units>,
        ending: Ending,
    ) {
        if used.is_some() && debits.holds_slots() {
            self.accounts
                .learn_holding(debits, Holding::of(now.since(grant.start.at)));
        }
        self.end_turns(now, grant, debits, used, ending);
        self.accounts.end(now, debits);
        self.accounts
            .refund_provider(now, debits, grant.start, &grant.charge);
    }

    /// Corrects the order of a grant's account queues by what its call has `used`, and for how long.
    pub(in crate::gate) fn end_turns(
        &mut self,
        now: Time,
        grant: &Grant,
        debits: &mut Debits,
        used: Option<&Units>,
        ending: Ending,
    ) {
        let held = Holding::of(now.since(grant.start.at));
        if used.is_some() && debits.holds_slots() {
            self.fair_queue.learn_holding(grant.queue, held);
        }
        if !debits.places.is_empty() {
            let used = used.map(|used| (used, self.meters.share(used), held));
            self.as_caller(grant.queue, debits, |accounts, caller, debits| {
                accounts.correct_shares(now, caller, grant.queue, debits, used, ending);
            });
        }
    }

    /// Changes the accounts in the name of the caller whose grant has this `queue` and these `debits`.
    #[inline]
    pub(in crate::gate) fn as_caller(
        &mut self,
        queue: QueueKey,
        debits: &mut Debits,
        change: impl FnOnce(&mut Accounts, Caller<'_>, &mut Debits),
    ) {
        if let Some(record) = self.fair_queue.tenant(queue).certain("grants have a queue") {
            let labels = debits.labels.clone();
            let caller = Caller {
                policy: self.policies.settings(),
                tenant: record.tenant(),
                digest: debits.digest,
                labels: &labels,
            };
            change(&mut self.accounts, caller, debits);
        }
    }

    /// Frees the slots whose heartbeats have stopped, a bounded number of them. True if no more are due.
    pub(super) fn lapse_slots(&mut self, now: Time) -> bool {
        (0..SLOT_LAPSES_PER_OPERATION_MAX).any(|_| {
            self.accounts
                .next_lapse(now)
                .and_then(|id| self.lapse_slots_of(now, id))
                .is_none()
        })
    }

    /// Ends the watched grants whose heartbeats have stopped, a bounded number of them. True if no more are due.
    pub(super) fn end_silent_grants(&mut self, now: Time) -> bool {
        (0..SLOT_LAPSES_PER_OPERATION_MAX).any(|_| {
            let silent = self.accounts.next_silent(now);
            silent.inspect(|id| self.expire_grant(now, *id)).is_none()
        })
    }

    fn lapse_slots_of(&mut self, now: Time, id: GrantId) -> Option<()> {
        let live = self
            .grants
            .live_mut(id)
            .certain("only live grants have slots")?;
        let mut debits = live.debits.take()?;
        let grant = Grant {
            charge: live.charge.clone(),
            debits: None,
            prepaid: None,
            ..*live
        };
        self.end_turns(
            now,
            &grant,
            &mut debits,
            Some(&grant.charge.units),
            Ending::Over,
        );
        self.accounts.free_slots(now, &mut debits);
        self.grants.live_mut(id)?.debits = Some(debits);
        Some(())
    }

    /// After a change of the policy: lets new limits of slots count the calls that are running. The queues in which
    /// these had their places are gone.
    pub(super) fn adopt_grants(&mut self, now: Time) {
        let policy = self.policies.settings();
        let has_slots = policy.scoped_limits.iter().any(|limit| limit.ttl.is_some());
        let is_concerned = |id: &GrantId| {
            self.grants
                .live(*id)
                .and_then(|it| it.debits.as_ref())
                .is_some_and(|it| !it.places.is_empty())
        };
        let ids: Vec<_> = self
            .grants
            .live_ids()
            .into_iter()
            .filter(|id| has_slots || is_concerned(id))
            .collect();
        for id in ids {
            let Some(grant) = self.grants.live_mut(id) else {
                continue;
            };
            let Some(record) = self.fair_queue.tenant(grant.queue) else {
                continue;
            };
            let running = grant
                .last_step()
                .map_or(grant.charge.units, |it| it.tab.running);
            let debits = grant.debits.get_or_insert_default();
            let route = self
                .accounts
                .route(record.tenant(), record.priority(), &debits.labels);
            (debits.digest, debits.places) = (route.digest, Vec::new());
            self.accounts
                .adopt(now, policy, &route, (id, &running), debits);
        }
    }
}
