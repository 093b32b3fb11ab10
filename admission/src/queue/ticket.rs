//! What a waiting call has.

use crate::accounts::AccountPositions;
use crate::encoding::codec::{canonical, canonical_tags};
use crate::estimate::Charge;
use crate::queue::Tag;
use crate::types::time::Time;
use crate::types::units::{Share, Units};

/// A position among the calls of a priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueuePlace {
    /// Start tag.
    pub(crate) tag: Tag,
    /// Unique in the target; breaks ties.
    pub(crate) serial: u64,
}

/// A place in the queue, and when its caller is expected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ticket {
    pub(crate) place: QueuePlace,
    /// The cost that the call has in the queue.
    pub(crate) units: Units,
    /// Dominant share of this cost.
    pub(crate) share: Share,
    /// When the caller is due back. Under rules 1, a lapsed ticket has the time at which it is dropped here.
    pub(crate) due: Time,
    /// When the ticket's presence changes next, or the ticket is dropped. That may be too early: an ask that only
    /// postpones it leaves this as it is.
    pub(crate) check_at: Time,
    pub(crate) presence: Presence,
    /// When a sleeping ticket becomes active, or awaited.
    pub(crate) active_from: Time,
    /// The call's position in the queue of each account that counts it; `None` under a policy without accounts.
    pub(crate) positions: Option<Box<AccountPositions>>,
}

impl Ticket {
    /// The charge by which the accounts judge whether the call fits.
    pub(crate) fn charge(&self) -> Charge {
        Charge {
            uncertain: self.positions.as_ref().and_then(|it| it.uncertain.clone()),
            ..Charge::exact(self.units)
        }
    }

    /// True if the call waits for an account. Its tag then means nothing: it has no place in the target's queue.
    pub(crate) fn is_blocked(&self) -> bool {
        self.positions
            .as_ref()
            .is_some_and(|positions| positions.is_blocked)
    }
}

/// Whether others have to leave room for a ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// Others leave room: the caller can be woken, or is due back and not late yet.
    Active,
    /// The caller sleeps, or has died. Others may use the capacity that passes meanwhile.
    Sleeping,
    /// The ticket has left the queue, because its caller is late, its cost no longer fits, or a new policy has taken it
    /// from the account for which its sleeping caller waited. It keeps its place for a while.
    Lapsed,
    /// The call is blocked, and its caller sleeps but has returned before. Others leave room in the account that blocks
    /// it, or small calls would starve a large one. It goes no further until it is due, even if a top-up makes it fit:
    /// nobody can wake its caller, so it would keep from other tenants what it cannot use.
    Awaited,
}

canonical!(QueuePlace { serial, tag });
canonical!(Ticket {
    place,
    units,
    share,
    due,
    check_at, presence; V2: active_from; V4: positions });
canonical_tags!(Presence, "the presence of a caller" { Active = 0, Lapsed = 1, Sleeping = 2, Awaited = 3 });
