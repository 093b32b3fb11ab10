//! The account queues of a target, and the indexes by which the gate finds its next step among them.
//!
//! Calls own their tickets, and everything here follows those. Only the tags, the first calls and the times of the next
//! checks are stored; the rest is rebuilt from the tickets.

mod checks;
mod tickets;

use super::scope::AccountKey;
use super::{AccountPositions, Stop};
use crate::Policy;
use crate::calls::AdmissionKey;
use crate::collections::digest_map::{DigestMap, Epoch, Record};
use crate::collections::paged_queue::PagedQueue;
use crate::encoding::codec::{canonical, stored_fields, transient};
use crate::invariant::{Checked, ensure};
use crate::limits::WAKE_GRACE;
use crate::queue::order::Key;
use crate::queue::ticket::{Presence, Ticket};
use crate::queue::{FairQueue, QueueKey, Rank};
use crate::types::time::Time;
use crate::types::units::Units;
use std::collections::{BTreeMap, BTreeSet};

/// Stands for an account and all later ones of a route.
pub(crate) type QueueId = u128;

/// Where a call stands in an account queue. Blocked calls whose callers sleep have neither: they wait to be asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    /// It fits behind those ahead, and has a place further on.
    Eligible,
    /// It does not, and its caller is active.
    Blocked,
}

/// Who goes first among the queues of one account: strict priorities by rank, then the older call.
pub(super) type Precedence = (Rank, u64);

/// The first call of a queue, unless it is blocked further on. The other queues of its account leave room for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    precedence: Precedence,
    units: Units,
}

/// The calls that have one account and all later ones in common.
#[derive(Debug)]
struct AccountQueue {
    account: AccountKey,
    /// An eligible call counts as active in it even while its caller sleeps: its part of the account is taken.
    order: FairQueue,
    head: Option<Head>,
    /// When a call may next become eligible or blocked, unless something else happens.
    check_at: Option<Time>,
    members: Members,
    epoch: Epoch,
}

/// The calls in a queue.
#[derive(Debug, Default)]
struct Members {
    /// Lapsed ones included.
    count: u64,
    by_place: BTreeMap<(Standing, Rank, Key), AdmissionKey>,
}

/// The queues of one account.
#[derive(Debug, Default)]
struct Siblings {
    /// Calls that wait for the account, except lapsed ones.
    blocked: u64,
    /// By the precedence of their heads; those without one last.
    queues: BTreeSet<(Precedence, QueueId)>,
}

/// All account queues of a target.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    by_id: DigestMap<AccountQueue>,
    /// Serial numbers of the calls that were shed lately, with the time.
    shed: PagedQueue<(Time, u64)>,
    by_account: BTreeMap<AccountKey, Siblings>,
    due: BTreeSet<(Time, QueueId)>,
    /// The calls that count against the target's `queue_max`, by rank and serial number. `None` without one.
    backlog: Option<BTreeMap<(Rank, u64), AdmissionKey>>,
    /// Blocked calls, except lapsed ones.
    blocked: u64,
    /// Tickets that wait for accounts of their own tenants, lapsed ones included.
    blocked_by_own: u64,
    /// Number of dimensions in costs.
    width: usize,
}

stored_fields!(Queues { by_id, shed });
canonical!(Head { precedence, units });
canonical!(AccountQueue {
    account,
    order,
    head,
    check_at,
    members,
    epoch
});
transient!(Members);

impl Record for AccountQueue {
    fn epoch(&mut self) -> &mut Epoch {
        &mut self.epoch
    }
}

impl AccountQueue {
    fn listing(&self, id: QueueId) -> (Precedence, QueueId) {
        (
            self.head
                .map_or((Rank::NONE, u64::MAX), |head| head.precedence),
            id,
        )
    }
}

/// A ticket with what its call's record says.
#[derive(Clone, Copy)]
pub(crate) struct Listed<'a> {
    pub(crate) key: AdmissionKey,
    pub(crate) tenant: QueueKey,
    pub(crate) rank: Rank,
    pub(crate) ticket: &'a Ticket,
    pub(crate) positions: &'a AccountPositions,
}

impl Listed<'_> {
    /// Its standing and presence in one of its queues, if its caller has this presence.
    fn within(&self, queue: QueueId, presence: Presence) -> (Option<Standing>, Presence) {
        let is_blocked = self
            .positions
            .blocked_at()
            .is_some_and(|stop| stop.queue == queue);
        match (presence, is_blocked) {
            (Presence::Lapsed, _) | (Presence::Sleeping, true) => (None, presence),
            (Presence::Active, true) => (Some(Standing::Blocked), presence),
            (Presence::Active | Presence::Sleeping, false) => {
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

/// Questions.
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

    /// Number of calls that wait for the account of a stop.
    pub(crate) fn blocked_at(&self, stop: Stop) -> u64 {
        self.blocked_on(stop.account)
    }

    /// True if calls have places in an account's queues, or had until this operation.
    pub(super) fn has_any_of(&self, account: AccountKey) -> bool {
        self.by_account.contains_key(&account)
    }

    pub(super) fn blocked_on(&self, account: AccountKey) -> u64 {
        let siblings = self.by_account.get(&account);
        siblings.map_or(0, |siblings| siblings.blocked)
    }

    /// The cost of the foremost head in the account's other queues, if that goes `before` a call.
    ///
    /// A call that `is_next` in its queue goes as early as that queue's head, which may be an older call of a lower
    /// priority. Otherwise it could wait for another head that waits for this one, which waits for the call.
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
        self.by_id.get(*id)?.head.as_ref().map(|head| &head.units)
    }

    /// The calls that count against the target's `queue_max`, by rank and serial number.
    pub(crate) fn backlog(&self) -> Option<&BTreeMap<(Rank, u64), AdmissionKey>> {
        self.backlog.as_ref()
    }

    /// Serial numbers of the calls that were just shed.
    pub(crate) fn just_shed(&self, now: Time) -> impl Iterator<Item = u64> {
        let recent = self
            .shed
            .iter()
            .filter(move |(at, _)| now.since(*at) < WAKE_GRACE);
        recent.map(|(_, serial)| *serial)
    }

    /// The queue whose check is most overdue.
    pub(crate) fn next_due(&self, now: Time) -> Option<QueueId> {
        self.due
            .first()
            .filter(|(at, _)| *at <= now)
            .map(|(_, id)| *id)
    }

    /// The first and the last call of each priority with this standing in a queue.
    pub(crate) fn ends(
        &self,
        id: QueueId,
        standing: Standing,
    ) -> impl Iterator<Item = [AdmissionKey; 2]> {
        let members = self.by_id.get(id).map(|queue| &queue.members.by_place);
        let mut from = std::ops::Bound::Included((standing, Rank::FIRST, Key::FIRST));
        std::iter::from_fn(move || {
            let mut rest = members?.range((from, std::ops::Bound::Unbounded));
            let (&(_, rank, _), first) = rest.next().filter(|((of, ..), _)| *of == standing)?;
            let (place, last) = members?.range(..=(standing, rank, Key::LAST)).next_back()?;
            from = std::ops::Bound::Excluded(*place);
            Some([*first, *last])
        })
    }

    /// Checks the queues against all tickets that have places in them.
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
    /// The foremost of the first calls of a queue's priorities, unless it is blocked at a later account.
    pub(crate) fn among<'a>(
        policy: &Policy,
        id: QueueId,
        first: impl Iterator<Item = Listed<'a>>,
    ) -> Option<Head> {
        let of = |listed: &Listed<'_>| precedence(policy, listed.rank, listed.ticket.place.serial);
        let foremost = first.min_by_key(of)?;
        let is_stuck = foremost
            .positions
            .blocked_at()
            .is_some_and(|stop| stop.queue != id);
        (!is_stuck).then(|| Head {
            precedence: of(&foremost),
            units: foremost.ticket.units,
        })
    }
}
