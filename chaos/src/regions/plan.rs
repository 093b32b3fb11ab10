//! What a run consists of: regions, nodes, policy, load and faults.

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::ops::Range;
use std::time::Duration;
use weir_client::wire;

pub(super) const TARGET: &str = "provider/chat";
pub(super) const REQUESTS: &str = "requests";
/// The longest way from a worker to the provider; the shortest takes no time.
pub(super) const SPREAD: Duration = Duration::from_millis(20);
/// By now the target exists, and is led in its home region.
pub(super) const WORK_BEGINS: Duration = Duration::from_secs(20);

/// A priority or a tenant, and its weight.
pub(super) type Weighted = (&'static str, u32);
pub(super) const FIRST: Weighted = ("p1", 8);
pub(super) const LOWER: [Weighted; 2] = [("p2", 3), ("p3", 1)];
pub(super) const TENANTS: [Weighted; 2] = [("a", 100), ("b", 200)];

/// Where nodes and workers are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Region {
    /// That of node 1.
    Us,
    /// A round trip of 80 ms from there.
    Eu,
    /// 150 ms from both.
    Au,
}

impl Region {
    /// Those of nodes 1, 2 and 3.
    pub const ALL: [Region; 3] = [Region::Us, Region::Eu, Region::Au];

    pub(super) fn name(self) -> &'static str {
        match self {
            Region::Us => "us",
            Region::Eu => "eu",
            Region::Au => "au",
        }
    }

    pub(super) fn of_node(node: u64) -> Region {
        match node {
            1 => Region::Us,
            2 => Region::Eu,
            _ => Region::Au,
        }
    }

    pub(super) fn one_way(self, to: Region) -> Duration {
        Duration::from_millis(match (self, to) {
            _ if self == to => 0,
            (Region::Au, _) | (_, Region::Au) => 75,
            _ => 40,
        })
    }
}

/// Where the replicas are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Node 1 alone, so commits are quick. Nodes 2 and 3 are edge nodes.
    Central,
    /// One in each region. A simulation adds the edge node 4 in [`Region::Au`].
    Spread,
}

/// What the workers ask for. Above the cap, the first priority asks for a fifth of it, and the others always have work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// 85 % of the cap, all in the first priority.
    Below,
    /// Above the cap, alike in all regions.
    Even,
    /// Nine tenths of the lower priorities are in [`Region::Au`].
    Far,
    /// They move to the next region every 30 s.
    Moving,
}

/// What goes wrong for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Messages from and to a region are lost.
    Cut(Region),
    /// Only those to it.
    Deaf(Region),
    /// Messages from and to it arrive when the fault ends.
    Held(Region),
    /// Its nodes and workers lose their power.
    DeadRegion(Region),
    /// The node that is its branch is killed.
    DeadBranch(Region),
    /// The leader is moved there, and is not moved back when the fault ends.
    Leader(Region),
}

/// One run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Decides pauses, ways to the provider, and which clocks are fast or slow.
    pub seed: u64,
    /// The nodes.
    pub layout: Layout,
    /// The workers.
    pub load: Load,
    /// Calls per period.
    pub cap: u32,
    /// The period.
    pub per: Duration,
    /// The policy's `alone_for`.
    pub alone_for: Duration,
    /// The policy's `home`.
    pub home: Option<Region>,
    /// True if a simulation has a second target, whose callers prepay.
    pub prepays: bool,
    /// When each fault is in force, in order and one at a time.
    pub faults: Vec<(Range<Duration>, Fault)>,
    /// When the run ends.
    pub end: Duration,
}

impl Plan {
    /// 300 calls in 15 s for 80 s, without a fault. A smaller cap would leave no room for blocks while calls wait.
    pub fn calm(layout: Layout, load: Load) -> Plan {
        Plan {
            seed: 0,
            layout,
            load,
            cap: 300,
            per: Duration::from_secs(15),
            alone_for: Duration::ZERO,
            home: Some(Region::Us),
            prepays: false,
            faults: Vec::new(),
            end: Duration::from_secs(80),
        }
    }

    /// Every kind of fault once, in any order, then time to recover. Eight seeds in a row have each load with and
    /// without `alone_for`, and every third seed has callers that prepay.
    pub fn stormy(seed: u64) -> Plan {
        let mut rng = StdRng::seed_from_u64(seed);
        let load = match seed / 2 % 4 {
            0 => Load::Even,
            1 => Load::Far,
            2 => Load::Moving,
            _ => Load::Below,
        };
        let calm = Plan::calm(Layout::Spread, load);
        let mut kinds = [
            Fault::Cut,
            Fault::Deaf,
            Fault::Held,
            Fault::DeadRegion,
            Fault::DeadBranch,
            Fault::Leader,
        ];
        rand::seq::SliceRandom::shuffle(&mut kinds[..], &mut rng);
        let mut now = WORK_BEGINS + calm.per;
        let faults = kinds.map(|kind| {
            let begins = now + Duration::from_millis(rng.random_range(1_000..12_000));
            now = begins + Duration::from_millis(rng.random_range(1_000..25_000));
            (begins..now, kind(Region::of_node(rng.random_range(1..=3))))
        });
        let alone_for = Duration::from_secs(seed % 2 * 30);
        Plan {
            seed,
            alone_for,
            prepays: seed % 3 == 2,
            faults: faults.into(),
            // The loan of a dead branch can count for a minute and a period.
            end: now + Duration::from_secs(65) + 3 * calm.per,
            ..calm
        }
    }

    pub(super) fn policy(&self) -> wire::Policy {
        let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        let priorities = [FIRST].into_iter().chain(LOWER);
        wire::Policy {
            limits: vec![wire::Limit {
                name: REQUESTS.into(),
                dimension: REQUESTS.into(),
                cap: self.cap.into(),
                per_us: micros(self.per),
                kind: wire::LimitKind::Sliding.into(),
                enforced_by: wire::EnforcedBy::Provider.into(),
                ..wire::Limit::default()
            }],
            priorities: priorities
                .map(|(name, weight)| wire::Priority {
                    name: name.into(),
                    weight,
                })
                .collect(),
            tenant_weights: TENANTS.map(|(name, weight)| (name.into(), weight)).into(),
            send_spread_us: Some(micros(SPREAD)),
            alone_for_us: Some(micros(self.alone_for)),
            home: self.home.map(|home| home.name().into()),
            ..wire::Policy::default()
        }
    }
}
