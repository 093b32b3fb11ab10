//! A simulated fleet in three regions, each with a real [`Branch`](weir_admission::branch::Branch), around one real
//! [`State`](weir_admission::State).
//!
//! The round trip is 80 ms between regions 0 and 1, and 150 ms to region 2. The leader begins in region 0. Workers sit beside
//! their branch, are woken for their turns, and name their reply windows.
//!
//! `calls` follows a call from its worker through the branch, which admits it on its block or sends the ask on to the
//! `leader`. `net` delays and loses what crosses between regions, and `world` runs the events, the branches' timers and
//! the [faults](Fault). The [`Figures`] come from what reached the provider.

mod calls;
mod figures;
mod footprint;
mod leader;
pub mod loads;
mod messages;
mod net;
mod world;

use std::ops::Range;
use weir_admission::{Micros, Rules};

pub use figures::Figures;

/// Number of regions.
pub const REGIONS: usize = 3;
/// Weights of the priorities.
const PRIORITIES: [u32; 3] = [8, 3, 1];
/// Weights of the tenants of each priority.
const TENANTS: [u32; 3] = [100, 200, 100];

/// A policy, its callers, and what goes wrong.
#[derive(Clone, Debug)]
pub struct Load {
    /// The rules of the leader.
    pub rules: Rules,
    /// Requests and tokens per period.
    pub caps: [u64; 2],
    /// The period.
    pub per: Micros,
    /// The policy's horizon.
    pub horizon: Micros,
    /// False if there are no branches, and all workers ask the leader.
    pub blocks: bool,
    /// The policy's `alone_for`.
    pub alone_for: Micros,
    /// The workers.
    pub groups: Vec<Group>,
    /// True if tokens are known only when a call ends.
    pub estimated: bool,
    /// Messages between regions that are lost, of 1000. The transport sends half of them again.
    pub loss: u64,
    /// The time that the leader takes to commit an operation.
    pub commit: Micros,
    /// How fast the leader's clock is, and how slow all others are, in parts per million: -1000 to 1000.
    pub drift: i64,
    /// Each fault, and when it lasts.
    pub faults: Vec<(Fault, Range<Micros>)>,
    /// The time that is judged. The run ends with it.
    pub judged: Range<Micros>,
}

/// Equal workers, each of which makes one call of about 2 s after another.
#[derive(Clone, Debug)]
pub struct Group {
    /// Where they run, 0 to 2.
    pub region: usize,
    /// 0 to 2, with weights of 8, 3 and 1.
    pub priority: usize,
    /// 0 to 2, of which 1 has twice the weight.
    pub tenant: usize,
    /// Their number.
    pub workers: u64,
    /// The mean pause between a worker's calls.
    pub pause: Micros,
    /// They have work only during this part of each cycle of that length.
    pub shift: Option<(Range<Micros>, Micros)>,
    /// The tokens of a call; their median if they are estimated.
    pub tokens: u64,
}

/// Something that goes wrong, and its region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// No message enters or leaves it.
    CutOff(usize),
    /// None enters it.
    Deaf(usize),
    /// None leaves it.
    Mute(usize),
    /// Its branch and workers die, and then start anew.
    Dead(usize),
    /// There is no leader, and then one in this region.
    Election(usize),
}

impl Load {
    /// The same seed gives the same figures.
    pub fn run(&self, seed: u64) -> Figures {
        world::World::new(self, seed).run()
    }
}
