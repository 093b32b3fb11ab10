//! The explanation of the answer that an ask would get.

use super::UpstreamWait;
use crate::{AdmitOutcome, DimensionName, GrantId, LimitName, Micros, PriorityName};

/// Explains the answer that an ask would get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The answer to a dry run.
    pub outcome: AdmitOutcome,
    /// True if the admission already waits in the queue; otherwise it is treated as new.
    pub waits: bool,
    /// What is remembered of the admission, if anything.
    pub known: Option<KnownAdmission>,
    /// Time left of a hold after a Retry-After.
    pub held_for: Micros,
    /// Share of deferred callers that have lately returned, 0 to 100.
    pub returns_percent: u32,
    /// Each limit, in the policy's order.
    pub limits: Vec<LimitAhead>,
    /// Each priority, in the policy's order.
    pub priorities: Vec<PriorityAhead>,
    /// Each scoped limit that counts the call, with the cap and use of the call's account.
    pub scoped_limits: Vec<LimitAhead>,
    /// For a routed call, each upstream in the policy's order. All else is about the one that is chosen.
    pub upstreams: Vec<UpstreamWait>,
}

/// What is remembered of an admission: enough to cancel it by hand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownAdmission {
    /// The call's newest attempt.
    pub attempt: u64,
    /// The highest ask of that attempt.
    pub ask: u32,
    /// The call's place or grant, if it has one.
    pub holds: Holds,
}

/// The place or the grant that a call has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holds {
    /// Nothing: the call was cancelled, rejected or dropped.
    Nothing,
    /// A place in the queue.
    Place,
    /// A live grant.
    Grant(GrantId),
    /// Nothing: the call's grant was released, cancelled or expired.
    EndedGrant(GrantId),
    /// A charge: its client sent it ungated and reported it.
    Charge,
}

/// How one limit affects an ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitAhead {
    /// The limit's name.
    pub name: LimitName,
    /// The dimension that the limit counts.
    pub dimension: DimensionName,
    /// The cap in units.
    pub cap: u64,
    /// Units that count against the cap now.
    pub used: u64,
    /// Units lent to branches, which count as well.
    pub lent: u64,
    /// Units of the tickets ahead.
    pub ahead: u64,
    /// Units that the call would be charged.
    pub cost: u64,
    /// First start after those tickets if this were the only limit.
    pub earliest_in: Micros,
}

/// What one priority puts ahead of an ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PriorityAhead {
    /// The priority's name.
    pub name: PriorityName,
    /// Number of tickets in the priority's queue.
    pub waiting: u64,
    /// How many of the waiting callers are active: they can be woken, or are due back.
    pub here: u64,
    /// Number of tickets ahead.
    pub ahead: u64,
    /// How many of the tickets ahead have active callers.
    pub ahead_here: u64,
    /// Dominant share of the tickets ahead, in nanoseconds of cap time.
    pub share_ns: u64,
}
