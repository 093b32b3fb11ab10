//! What a [branch](crate::branch) and the leader say to each other about a loan.

use crate::limits::{AGE_SLICES, LIMITS_MAX};
use crate::{Amounts, Policy, RegionName, TargetName};

/// Identifies one [`Branch`](crate::branch::Branch) of a target, and its loan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BranchId {
    /// The id of the branch's node.
    pub node: u64,
    /// Higher than that of every earlier branch of this node and target, also in earlier processes. It tells the leader
    /// that those have stopped.
    pub start: u64,
}

/// Asks for a block, keeps it, or gives it back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renew {
    /// The target.
    pub target: TargetName,
    /// The branch that asks.
    pub branch: BranchId,
    /// The branch's region. It is only for display.
    pub region: RegionName,
    /// Number of this request, from 1. It voids the answers to earlier ones that have not arrived.
    pub number: u64,
    /// Number of the request whose answer is in use, below `number`; 0 if there is none.
    pub answered: u64,
    /// Version of the policy that the branch knows; 0 if it knows none.
    pub policy_version: u64,
    /// The cost of one of the branch's calls. Without any unit, the branch wants no block.
    pub call: Amounts,
    /// The size of the branch's block, or what it owes if that is more.
    pub holds: Amounts,
    /// The units of the branch's granted starts within the last period, for each limit of the policy that it knows, in
    /// that order. Empty if the branch will not go on alone.
    pub used: Vec<u64>,
    /// The units in `used`, by the part of the period that their age is at most: the first entry for 1/64 and so on.
    /// Empty if the branch does not tell. Ignored before [`Rules::V4`](crate::Rules::V4).
    pub used_by_age: Vec<[u64; AGE_SLICES]>,
    /// True while the branch decides alone, and until all that it started alone is reported.
    pub alone: bool,
}

impl Renew {
    /// The first field that breaks a rule, and that rule.
    pub fn violation(&self) -> Option<(&'static str, &'static str)> {
        if self.number <= self.answered {
            Some(("number", "must be above answered"))
        } else if self.used.len() > LIMITS_MAX {
            Some(("used", "must have at most 32 limits"))
        } else if !self.used_by_age.is_empty() && self.used_by_age.len() != self.used.len() {
            Some(("used_by_age", "must have the limits of used, or none"))
        } else {
            None
        }
    }
}

/// The answer to a [`Renew`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RenewOutcome {
    /// The terms from now on.
    Lent(Box<Lent>),
    /// This request or a newer one was seen before; nothing changed.
    Stale,
    /// The target has [`LOANS_MAX`](crate::limits::LOANS_MAX) other loans; nothing changed.
    Full,
}

/// What a branch may do without waiting for the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lent {
    /// Number of the request.
    pub number: u64,
    /// The branch's block: the units that it may start before their grants arrive. Without zeros.
    pub size: Amounts,
    /// Units per period that the leader keeps for it if it is cut off, for each limit in the policy's order. Empty if
    /// it may not go on alone.
    pub kept: Vec<u64>,
    /// Version of the policy in force.
    pub policy_version: u64,
    /// The policy in force, unless the branch already has it.
    pub policy: Option<Policy>,
}
