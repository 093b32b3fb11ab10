//! The calls that a branch admitted itself, by the ids that it gave their grants.

use crate::operation::Remarks;
use crate::region::branch::grant;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use weir_admission::branch::Debt;
use weir_admission::limits::RELEASED_MEMORY;
use weir_admission::{Admit, Admitted, GrantId, Release, Stamp, TenantName};
use weir_raft::NodeId;

pub(super) struct BranchCall {
    /// The worker's ask.
    pub(super) ask: Admit,
    /// The answer to the ask, and when it was given.
    pub(super) admitted: Admitted,
    pub(super) started: Stamp,
    pub(super) cover: Cover,
    pub(super) stage: Stage,
    pub(super) _room: OwnedSemaphorePermit,
}

/// What counts a call against the limits.
pub(super) enum Cover {
    /// The block, until the leader grants it.
    Block(Box<Owed>),
    /// This grant of the leader.
    Leader(GrantId),
    /// This grant of the rules, which report it later.
    Alone(GrantId),
    /// Nothing: the call was not sent, or is [reported](super::report).
    Nothing,
}

/// What the worker has said of a call since it was admitted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Running,
    Released,
    /// The call was cancelled, and its attempt may ask again.
    Cancelled,
}

/// A call on the block.
pub(super) struct Owed {
    pub(super) debt: Debt,
    /// The last ask that went to the leader for the call, and the numbers left for more. None are left after a
    /// rejection.
    pub(super) ask: Admit,
    pub(super) numbers: Option<RangeInclusive<u32>>,
    /// True if the leader has rejected the ask because the call's worker has asked again, elsewhere.
    pub(super) is_stale: bool,
    /// True while that ask is under way. A second one would undo its grant.
    pub(super) is_asking: bool,
    /// The worker's release, which waits for the grant.
    pub(super) release: Option<(Release, Remarks)>,
}

pub(super) struct Calls {
    node: NodeId,
    serial: u64,
    calls: BTreeMap<GrantId, Box<BranchCall>>,
    /// The call of each admission, until another attempt asks.
    newest: BTreeMap<(TenantName, Box<[u8]>), GrantId>,
    /// The calls on the block, by debt and by attempt.
    debts: BTreeMap<Debt, GrantId>,
    attempts: BTreeSet<(u64, GrantId)>,
    /// When a call on the block asks the leader again, and when any other is forgotten.
    due: BTreeSet<(Instant, GrantId)>,
    due_of: BTreeMap<GrantId, Instant>,
}

impl Calls {
    /// `serial` is random, so that an id of an earlier branch task names none of these calls.
    pub(super) fn new(node: NodeId, serial: u64) -> Calls {
        Calls {
            node,
            serial,
            calls: BTreeMap::new(),
            newest: BTreeMap::new(),
            debts: BTreeMap::new(),
            attempts: BTreeSet::new(),
            due: BTreeSet::new(),
            due_of: BTreeMap::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    pub(super) fn has_debts(&self) -> bool {
        !self.debts.is_empty()
    }

    /// True if a worker has yet to release a call.
    pub(super) fn has_running(&self) -> bool {
        self.calls.values().any(|call| call.stage == Stage::Running)
    }

    pub(super) fn next_id(&mut self) -> GrantId {
        self.serial = self.serial.wrapping_add(1);
        grant::numbered(self.node, self.serial)
    }

    pub(super) fn add(&mut self, id: GrantId, call: BranchCall) {
        self.newest.insert(key(&call.ask), id);
        if let Cover::Block(owed) = &call.cover {
            self.debts.insert(owed.debt, id);
            self.attempts.insert((call.ask.attempt, id));
        }
        self.calls.insert(id, Box::new(call));
    }

    pub(super) fn get(&mut self, id: GrantId) -> Option<&mut BranchCall> {
        self.calls.get_mut(&id).map(Box::as_mut)
    }

    pub(super) fn owed(&mut self, id: GrantId) -> Option<&mut Owed> {
        match &mut self.get(id)?.cover {
            Cover::Block(owed) => Some(owed),
            Cover::Leader(_) | Cover::Alone(_) | Cover::Nothing => None,
        }
    }

    pub(super) fn of_admission(
        &mut self,
        tenant: &TenantName,
        id: &[u8],
    ) -> Option<(GrantId, &mut BranchCall)> {
        let id = *self.newest.get(&(tenant.clone(), id.into()))?;
        Some((id, self.get(id)?))
    }

    pub(super) fn of_debt(&self, debt: Debt) -> Option<GrantId> {
        self.debts.get(&debt).copied()
    }

    /// The calls of these attempts that are on the block.
    pub(super) fn owed_by(&self, attempts: &RangeInclusive<u64>) -> Vec<GrantId> {
        let from = (
            *attempts.start(),
            GrantId {
                index: 0,
                offset: 0,
            },
        );
        let owed = self
            .attempts
            .range(from..)
            .take_while(|(it, _)| attempts.contains(it));
        owed.map(|(_, id)| *id).collect()
    }

    pub(super) fn is_newest(&self, id: GrantId) -> bool {
        let call = self.calls.get(&id);
        call.is_some_and(|call| self.newest.get(&key(&call.ask)) == Some(&id))
    }

    /// Records that another attempt of this admission has asked.
    pub(super) fn supersede(&mut self, ask: &Admit) {
        self.newest.remove(&key(ask));
    }

    /// Replaces a call's cover by one that is not the block, and returns the old one.
    pub(super) fn cover(&mut self, id: GrantId, cover: Cover) -> Option<Cover> {
        let call = self.calls.get_mut(&id)?;
        if let Cover::Block(owed) = &call.cover {
            self.debts.remove(&owed.debt);
            self.attempts.remove(&(call.ask.attempt, id));
        }
        Some(std::mem::replace(&mut call.cover, cover))
    }

    /// Keeps a call for `lifetime` if it runs, otherwise as long as its worker may repeat a request. One on the block
    /// stays anyway.
    pub(super) fn keep(&mut self, id: GrantId, lifetime: Duration) {
        match self.calls.get(&id).map(|call| (&call.cover, call.stage)) {
            None | Some((Cover::Block(_), _)) => {}
            Some((_, Stage::Running)) => self.schedule(id, lifetime),
            Some(_) => self.schedule(id, Duration::from_micros(RELEASED_MEMORY)),
        }
    }

    /// Sets the one timer of a call.
    pub(super) fn schedule(&mut self, id: GrantId, after: Duration) {
        let at = Instant::now() + after;
        if let Some(before) = self.due_of.insert(id, at) {
            self.due.remove(&(before, id));
        }
        self.due.insert((at, id));
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.due.first().map(|(at, _)| *at)
    }

    /// The next call on the block whose timer has run out. Forgets other such calls.
    pub(super) fn pop_due(&mut self) -> Option<GrantId> {
        while self.next_due()? <= Instant::now() {
            let (_, id) = self.due.pop_first()?;
            self.due_of.remove(&id);
            if self.owed(id).is_some() {
                return Some(id);
            }
            let was_newest = self.is_newest(id);
            if let Some(call) = self.calls.remove(&id).filter(|_| was_newest) {
                self.supersede(&call.ask);
            }
        }
        None
    }
}

fn key(ask: &Admit) -> (TenantName, Box<[u8]>) {
    (ask.tenant.clone(), ask.admission_id.clone())
}
