//! The places that a waiting call has in the queues of its accounts.

use super::route::{Caller, QueueId, Routed, Stop};
use crate::Labels;
use crate::encoding::codec::canonical;
use crate::estimate::{Charge, Holding, Uncertain};
use crate::queue::ticket::{Presence, QueuePlace, Ticket};
use crate::queue::{Member, Tag};
use crate::types::units::Share;

/// A waiting call's places in the queues of the accounts that count it, as far as it has come. The call's ticket holds
/// this if the policy has accounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AccountPositions {
    pub(crate) labels: Labels,
    /// The hash of the tenant's name under the target's secret key.
    pub(crate) digest: u128,
    /// The call's place in the queue of each account that counts it, narrowest account first, up to and including the
    /// first account that has no room for it.
    pub(crate) places: Vec<AccountPlace>,
    /// True if the call waits for room in the last account in which it has a place. It then has no place in the
    /// target's main queue.
    pub(crate) is_blocked: bool,
    /// True if the call was pushed out of a full queue by a newer call. Its ticket stays, marked as lapsed, so that the
    /// next ask is rejected as shed. It is dropped after a deadline, whether or not the caller was told.
    pub(crate) is_shed: bool,
    /// `None` unless the call is routed. Its label `provider` then names the upstream at which it waits.
    pub(crate) routed: Option<Box<Routed>>,
    /// True if the call has passed some accounts, and was found too large for the rest of a budget in the next one. Until it passes
    /// that too, it keeps its places in them, but they keep no room for it, so that smaller calls get to that rest.
    pub(crate) stands_aside: bool,
    /// The estimated part of the call's cost, while a shared account blocks it. Such an account asks for more room than the
    /// cost, so without this the call would seem to fit, and its caller be woken in vain.
    pub(crate) uncertain: Option<Box<Uncertain>>,
}

/// A call's place in the queue for one account. Calls of one priority are ordered by `tag`, their virtual start time,
/// and then by arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AccountPlace {
    pub(crate) stop: Stop,
    /// The call's virtual start time in the queue's fair order.
    pub(in crate::accounts) tag: Tag,
    /// The call's size for fairness in this queue: the longest time that any limit takes to allow its cost. The call
    /// has advanced its tenant's virtual time by this share.
    pub(in crate::accounts) share: Share,
}

canonical!(AccountPositions {
    labels,
    digest,
    places,
    is_blocked,
    is_shed; V5: routed; V6: stands_aside, uncertain
});
canonical!(AccountPlace { stop, tag, share });

/// A call that asks for admission or waits for it, with what is needed to queue it in its accounts and to charge them.
#[derive(Clone, Copy)]
pub(crate) struct Waiter<'a> {
    pub(crate) caller: Caller<'a>,
    pub(crate) member: Member<'a>,
    pub(crate) serial: u64,
    pub(crate) charge: &'a Charge,
    /// The call's size for fairness: the longest time that any limit of the whole target takes to allow its cost at an
    /// even rate. Scoped limits are left out.
    pub(crate) share: Share,
    /// The mean time for which this tenant's calls keep their slots in limits on running calls; 0 if not known yet.
    pub(crate) holding: Holding,
}

impl AccountPositions {
    /// The account for which the call waits, with its queue there; `None` if no account blocks the call.
    pub(crate) fn blocked_at(&self) -> Option<Stop> {
        self.places
            .last()
            .filter(|_| self.is_blocked)
            .map(|place| place.stop)
    }

    /// The account at which the call [stands aside](AccountPositions::stands_aside), if it does.
    pub(crate) fn aside_at(&self) -> Option<Stop> {
        self.blocked_at().filter(|_| self.stands_aside)
    }

    /// True if the call is its own tenant's backlog, and not the target's. Standing aside lets any number of calls through a tenant's
    /// accounts, so it must not make them the target's.
    pub(crate) fn waits_for_own(&self) -> bool {
        let mut stops = self.places.iter().map(|it| it.stop);
        self.blocked_at().is_some_and(|it| !it.is_shared)
            || (self.stands_aside && stops.any(|it| !it.is_shared))
    }

    /// The index of the call's place for the account `stop.account`, in whichever of its queues.
    pub(crate) fn index_of(&self, stop: Stop) -> Option<usize> {
        self.places
            .iter()
            .position(|it| it.stop.account == stop.account)
    }

    /// The index of the place at which the call is blocked, unless it has passed a shared account to get there.
    pub(crate) fn blocked_before_shared(&self) -> Option<usize> {
        let (_, passed) = self.places.split_last().filter(|_| self.is_blocked)?;
        (!passed.iter().any(|it| it.stop.is_shared)).then_some(passed.len())
    }

    /// True if the call has a place in this account queue, and is not blocked there.
    pub(crate) fn is_eligible_in(&self, queue: QueueId) -> bool {
        self.place_in(queue).is_some() && self.blocked_at().is_none_or(|at| at.queue != queue)
    }

    pub(crate) fn place_in(&self, queue: QueueId) -> Option<&AccountPlace> {
        self.places.iter().find(|place| place.stop.queue == queue)
    }
}

impl AccountPlace {
    /// Copies the waiting call's ticket `of` for use in this account queue. The copy has this place's tag and share,
    /// the given `presence`, and no account positions.
    pub(in crate::accounts) fn ticket(&self, of: &Ticket, presence: Presence) -> Ticket {
        let place = QueuePlace {
            tag: self.tag,
            serial: of.place.serial,
        };
        Ticket {
            place,
            share: self.share,
            presence,
            positions: None,
            ..*of
        }
    }
}
