//! The account queues of a target, and the indexes by which the gate finds the next queue to check and call to move.
//!
//! A ticket is stored with its call, and the queues only mirror the tickets. A snapshot has each queue's tags, its head,
//! its walk and the time of its next check, and the calls that were just shed. The rest is rebuilt from the tickets.

mod checks;
mod moves;
mod tickets;

use super::records::{AccountKey, AccountPositions, QueueId, Stop};
use crate::calls::AdmissionKey;
use crate::collections::digest_map::{DigestMap, Epoch, Record};
use crate::collections::paged_queue::PagedQueue;
use crate::encoding::codec::{canonical, stored_fields, transient};
use crate::invariant::{Checked, ensure};
use crate::limits::WAKE_GRACE;
use crate::queue::order::OrderKey;
use crate::queue::ticket::{Presence, Ticket};
use crate::queue::{FairQueue, QueueKey, Rank};
use crate::types::time::Time;
use crate::types::units::Units;
use crate::{Policy, Rules};
use std::collections::{BTreeMap, BTreeSet};

/// Whether a call in an account's queue fits into that account. A blocked call whose ticket is sleeping has no
/// standing, and is not looked at until that changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    /// The call fits into the account behind the calls ahead, so it also has a place in the queue of its next account,
    /// or after the last one in the target's main queue.
    Eligible,
    /// The call does not fit into the account yet, and its caller is active: it can be woken, or is due to ask again.
    Blocked,
    /// The call is blocked, and stays so until its caller is due: see [`Presence::Awaited`].
    Awaited,
}

/// Orders calls across the queues of one account; the smaller value goes first. It is the rank of the call's priority
/// if that is strict, or else [`Rank::NONE`], and then the call's serial number, so that older calls go first.
pub(super) type Precedence = (Rank, u64);

/// The first call of an account queue, as its precedence and its cost. The account's other queues leave room for it if
/// it goes before their calls, unless the queue waits for a later account: see [`Head::among`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    precedence: Precedence,
    units: Units,
    /// True if the other queues leave no room for it. Its own queue's calls still take its precedence: if they lost that by
    /// getting stuck, they would go back and forth for ever.
    is_stuck: bool,
}

/// The queue of the calls that wait for one account and have to pass the same accounts after it.
#[derive(Debug)]
struct AccountQueue {
    account: AccountKey,
    /// The order in which priorities and tenants take turns in this queue. A call that fits into the account counts as
    /// active here even while its caller sleeps, because its part of the account is set aside for it.
    order: FairQueue,
    head: Option<Head>,
    /// When to check next whether a waiting call has come to fit into the account, or no longer fits. `None` if only an
    /// event, such as the end of a running call, can cause that.
    check_at: Option<Time>,
    members: Members,
    epoch: Epoch,
    walk: Walk,
}

/// How far the sweep has got in looking for calls that should leave a queue.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Walk {
    /// The priority and the place after which it goes on; `None` to begin at the front.
    pub(crate) after: Option<(Rank, OrderKey)>,
    /// The time before which it does not go on.
    pub(crate) at: Time,
    /// True if the queue's upstream was held or down, so that the walk is over all its calls.
    pub(crate) is_stalled: bool,
}

/// The number and the order of the calls in one account queue. A snapshot omits this index, which is rebuilt from the
/// calls' tickets.
#[derive(Debug, Default)]
struct Members {
    /// The number of calls with a place in the queue, including those that keep it but no longer wait, because their
    /// tickets have lapsed.
    count: u64,
    /// The keys of the queue's calls, ordered by whether they fit into the account, by priority and by place. It omits
    /// calls that have no standing.
    by_place: BTreeMap<(Standing, Rank, OrderKey), AdmissionKey>,
    /// Those of the blocked ones that could move to another upstream.
    movable: BTreeMap<(Rank, OrderKey), AdmissionKey>,
}

/// All queues of one account. An account has several if its calls have to pass different accounts after it.
#[derive(Debug, Default)]
struct Siblings {
    /// The number of calls that wait for room in this account, without those whose tickets have lapsed.
    blocked: u64,
    /// The ids of the account's queues, ordered by the precedence of their first calls. Queues that have recorded no
    /// first call come last.
    queues: BTreeSet<(Precedence, QueueId)>,
}

/// All queues in which a target's calls wait for their accounts, such as a tenant's, before they join its main queue.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    by_id: DigestMap<AccountQueue>,
    /// The calls that newer ones have lately pushed out of a full queue, each as the time of that and its serial
    /// number. Their callers are woken to learn it.
    shed: PagedQueue<(Time, u64)>,
    by_account: BTreeMap<AccountKey, Siblings>,
    /// The account queues that are scheduled for a check of which of their calls fit, ordered by the time of that
    /// check.
    due: BTreeSet<(Time, QueueId)>,
    /// The keys of the calls that count against the target's `queue_max`, by the rank of their priority and their
    /// serial number: all that wait, except for their own tenant's accounts. `None` if the policy has no `queue_max`.
    backlog: Option<BTreeMap<(Rank, u64), AdmissionKey>>,
    /// The number of calls that wait for room in any account, without those whose tickets have lapsed.
    blocked: u64,
    /// The number of calls that [wait for their own tenant's accounts](AccountPositions::waits_for_own), including lapsed tickets.
    blocked_by_own: u64,
    /// The queues that have a call which could move to another upstream.
    movable: BTreeSet<QueueId>,
    /// The serial numbers of the calls that have moved since their active callers last asked.
    moved: BTreeSet<u64>,
    /// The number of dimensions that a cost has under the current policy.
    width: usize,
}

stored_fields!(Queues { by_id, shed });
canonical!(Head { precedence, units; V6: is_stuck });
canonical!(AccountQueue {
    account,
    order,
    head,
    check_at,
    members,
    epoch; V5: walk
});
canonical!(Walk {
    after,
    at,
    is_stalled
});
canonical!(OrderKey { tag, serial });
transient!(Members);

impl Record for AccountQueue {
    fn epoch(&mut self) -> &mut Epoch {
        &mut self.epoch
    }
}

impl AccountQueue {
    /// The head for which the account's other queues leave room.
    fn claim(&self) -> Option<&Head> {
        self.head.as_ref().filter(|head| !head.is_stuck)
    }

    fn listing(&self, id: QueueId) -> (Precedence, QueueId) {
        let last = (Rank::NONE, u64::MAX);
        (self.claim().map_or(last, |head| head.precedence), id)
    }
}

/// A waiting call as the account queues need it: its key, tenant, priority and ticket, and its places in those queues.
#[derive(Clone, Copy)]
pub(crate) struct Listed<'a> {
    pub(crate) key: AdmissionKey,
    pub(crate) tenant: QueueKey,
    pub(crate) rank: Rank,
    pub(crate) ticket: &'a Ticket,
    pub(crate) positions: &'a AccountPositions,
}

impl Listed<'_> {
    /// How the call counts in the account queue `queue` if its caller has this `presence`: whether it fits there, and
    /// its presence there. A call that fits counts as active even while its caller sleeps, and as lapsed if it
    /// [stands aside](AccountPositions::stands_aside). The standing is `None` for a lapsed ticket, and for a sleeping one that is
    /// blocked there.
    fn within(&self, queue: QueueId, presence: Presence) -> (Option<Standing>, Presence) {
        let is_blocked = self
            .positions
            .blocked_at()
            .is_some_and(|stop| stop.queue == queue);
        match (presence, is_blocked) {
            (Presence::Lapsed, _) | (Presence::Sleeping, true) => (None, presence),
            (_, false) if self.positions.stands_aside => (None, Presence::Lapsed),
            (Presence::Active, true) => (Some(Standing::Blocked), presence),
            (Presence::Awaited, true) => (Some(Standing::Awaited), Presence::Active),
            (Presence::Active | Presence::Sleeping | Presence::Awaited, false) => {
                (Some(Standing::Eligible), Presence::Active)
            }
        }
    }
}

pub(super) fn precedence(policy: &Policy, rank: Rank, serial: u64) -> Precedence {
    (
        if rank.of(&policy.priorities).is_some_and(|it| it.strict) {
            rank
        } else {
            Rank::NONE
        },
        serial,
    )
}

/// Methods that read the queues.
impl Queues {
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn order(&self, id: QueueId) -> Option<&FairQueue> {
        self.by_id.get(id).map(|queue| &queue.order)
    }

    pub(crate) fn blocked(&self) -> u64 {
        self.blocked
    }

    pub(crate) fn blocked_by_own(&self) -> u64 {
        self.blocked_by_own
    }

    /// The number of calls that wait for room in the account `stop.account`, in all its queues, without lapsed tickets.
    pub(crate) fn blocked_at(&self, stop: Stop) -> u64 {
        self.blocked_on(stop.account)
    }

    /// True if an account has any queue. A queue that has just become empty still counts until its next check drops it.
    pub(super) fn has_any_of(&self, account: AccountKey) -> bool {
        self.by_account.contains_key(&account)
    }

    pub(super) fn has_several_of(&self, account: AccountKey) -> bool {
        self.by_account
            .get(&account)
            .is_some_and(|it| it.queues.len() > 1)
    }

    pub(super) fn blocked_on(&self, account: AccountKey) -> u64 {
        let siblings = self.by_account.get(&account);
        siblings.map_or(0, |siblings| siblings.blocked)
    }

    /// The cost of the foremost head (first call) among an account's queues; `None` if none has a head.
    pub(super) fn first_head(&self, account: AccountKey) -> Option<Units> {
        let (_, id) = self.by_account.get(&account)?.queues.first()?;
        Some(self.by_id.get(*id)?.claim()?.units)
    }

    /// The cost for which a call must leave room in the account `stop.account`: that of the foremost head (first call)
    /// among the account's other queues. `None` if no such head goes before the call, whose precedence is `before`.
    ///
    /// A call that `is_next` in its own queue takes the precedence of that queue's head if that is earlier. The head
    /// may be an older call of a lower priority. Without this rule three calls could deadlock: the call waits for
    /// another queue's head, which waits for this queue's head, which waits for the call.
    pub(super) fn head_before(
        &self,
        stop: Stop,
        before: Precedence,
        is_next: bool,
    ) -> Option<&Units> {
        let siblings = &self.by_account.get(&stop.account)?.queues;
        let own = is_next.then(|| self.by_id.get(stop.queue)?.head).flatten();
        let before = own.map_or(before, |head| head.precedence.min(before));
        let (_, id) = siblings
            .range(..(before, 0))
            .find(|(_, id)| *id != stop.queue)?;
        self.by_id.get(*id)?.claim().map(|head| &head.units)
    }

    /// The keys of the calls that count against the target's `queue_max`, by the rank of their priority and their
    /// serial number: all that wait, except for their own tenant's accounts. `None` if the policy has no `queue_max`.
    pub(crate) fn backlog(&self) -> Option<&BTreeMap<(Rank, u64), AdmissionKey>> {
        self.backlog.as_ref()
    }

    /// The serial numbers of the calls that were pushed out of a full queue within the last [`WAKE_GRACE`], and whose
    /// callers should be woken to learn it.
    pub(crate) fn just_shed(&self, now: Time) -> impl Iterator<Item = u64> {
        let recent = self
            .shed
            .iter()
            .filter(move |(at, _)| now.since(*at) < WAKE_GRACE);
        recent.map(|(_, serial)| *serial)
    }

    /// The account queue that is most overdue for a check of which of its calls fit; `None` if no check is due at
    /// `now`.
    pub(crate) fn next_due(&self, now: Time) -> Option<QueueId> {
        self.due
            .first()
            .filter(|(at, _)| *at <= now)
            .map(|(_, id)| *id)
    }

    /// For each priority in the account queue `id`, the keys of the first and the last of its calls that have this
    /// `standing`. Priorities without such a call are skipped.
    pub(crate) fn ends(
        &self,
        id: QueueId,
        standing: Standing,
    ) -> impl Iterator<Item = [AdmissionKey; 2]> {
        self.placed_ends(id, standing).map(|(_, ends)| ends)
    }

    /// For each priority in the account queue `id`, the keys of its [blocked](Standing::Blocked) calls in their order.
    pub(crate) fn blocked_in(
        &self,
        id: QueueId,
    ) -> impl Iterator<Item = impl Iterator<Item = AdmissionKey>> {
        let members = self.by_id.get(id).map(|queue| &queue.members.by_place);
        self.placed_ends(id, Standing::Blocked)
            .filter_map(move |((rank, first), _)| {
                let [from, to] = [first, OrderKey::LAST].map(|it| (Standing::Blocked, rank, it));
                Some(members?.range(from..=to).map(|(_, key)| *key))
            })
    }

    /// For each priority in the account queue `id`, the first of its blocked and its awaited calls together. Which call
    /// that is must not change when a caller becomes due, or the turn could leave the queue just as that caller asks.
    pub(crate) fn first_blocked(&self, id: QueueId) -> impl Iterator<Item = AdmissionKey> {
        let members = self.by_id.get(id).map(|queue| &queue.members.by_place);
        let before = move |standing, other| {
            self.placed_ends(id, standing)
                .filter_map(move |((rank, place), [first, _])| {
                    let mut ahead =
                        members?.range((other, rank, OrderKey::FIRST)..(other, rank, place));
                    ahead.next().is_none().then_some(first)
                })
        };
        before(Standing::Blocked, Standing::Awaited)
            .chain(before(Standing::Awaited, Standing::Blocked))
    }

    /// Like [`Queues::ends`], with the priority and the place of each first call.
    fn placed_ends(
        &self,
        id: QueueId,
        standing: Standing,
    ) -> impl Iterator<Item = ((Rank, OrderKey), [AdmissionKey; 2])> {
        let members = self.by_id.get(id).map(|queue| &queue.members.by_place);
        let mut from = std::ops::Bound::Included((standing, Rank::FIRST, OrderKey::FIRST));
        std::iter::from_fn(move || {
            let mut rest = members?.range((from, std::ops::Bound::Unbounded));
            let (&(_, rank, at), first) = rest.next().filter(|((of, ..), _)| *of == standing)?;
            let (place, last) = members?
                .range(..=(standing, rank, OrderKey::LAST))
                .next_back()?;
            from = std::ops::Bound::Excluded(*place);
            Some(((rank, at), [*first, *last]))
        })
    }

    /// Checks the invariant that the account queues contain exactly the places of `tickets`, which are all waiting
    /// calls.
    pub(crate) fn check<'a>(
        &self,
        policy: &Policy,
        tickets: impl Iterator<Item = Listed<'a>>,
    ) -> Checked {
        let mut by_queue = BTreeMap::<QueueId, Vec<(QueueKey, Ticket)>>::new();
        for listed in tickets {
            let AccountPositions {
                places, is_blocked, ..
            } = listed.positions;
            ensure(
                !is_blocked || !places.is_empty(),
                "a blocked call waits for an account",
            )?;
            for place in places {
                let (id, account) = (place.stop.queue, place.stop.account);
                ensure(
                    self.by_id.get(id).is_some_and(|it| it.account == account),
                    "a place has its queue",
                )?;
                let (_, presence) = listed.within(id, listed.ticket.presence);
                by_queue
                    .entry(id)
                    .or_default()
                    .push((listed.tenant, place.ticket(listed.ticket, presence)));
            }
        }
        for (id, queue) in self.by_id.sorted() {
            let tickets = by_queue.remove(&id).unwrap_or_default();
            ensure(
                queue.members.count == tickets.len() as u64,
                "account queues count their calls",
            )?;
            ensure(
                !tickets.is_empty() || queue.check_at.is_some(),
                "an empty queue is about to be dropped",
            )?;
            let tickets = tickets.iter().map(|(tenant, ticket)| (*tenant, ticket));
            queue
                .order
                .check(&policy.priorities, tickets, std::iter::empty())?;
        }
        Ok(())
    }
}

impl Head {
    /// Chooses the head of the account queue `id`, the call for which other queues leave room, from the `first` calls
    /// of its priorities: strict priorities first, then the oldest.
    ///
    /// A queue with a call that is blocked at a later account could not use the room, and claims none. But a call that has
    /// passed all accounts may be what blocks it, and would lose the queue its turn by using it. So that one stands in.
    pub(crate) fn among<'a, Calls: Iterator<Item = Listed<'a>>>(
        policy: &Policy,
        rules: Rules,
        id: QueueId,
        first: impl Fn() -> Calls,
    ) -> Option<Head> {
        let of = |listed: &Listed<'_>| precedence(policy, listed.rank, listed.ticket.place.serial);
        let foremost = first().min_by_key(of)?;
        let is_stuck = |it: Listed<'_>| it.positions.blocked_at().is_some_and(|at| at.queue != id);
        let is_behind_stuck = || {
            rules.frees_room_of_stuck_queues()
                && foremost.positions.is_blocked
                && first().any(is_stuck)
        };
        let call = if !is_stuck(foremost) && !is_behind_stuck() {
            Some(foremost)
        } else {
            let moving = first().filter(|it| !it.positions.is_blocked);
            (moving.min_by_key(of)).filter(|_| rules.keeps_turns_of_moving_queues())
        };
        (call.is_some() || rules.frees_room_of_stuck_queues()).then(|| Head {
            precedence: of(&foremost),
            units: call.unwrap_or(foremost).ticket.units,
            is_stuck: call.is_none(),
        })
    }
}
