//! What is fixed before a run begins.

use super::{Fault, Scenario, membership};
use crate::judge::Check;
use crate::mix::Mix;
use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;
use weir_raft::limits::TAIL_ENTRIES_MIN;
use weir_raft::{FeatureLevel, Retention};

/// When faults happen. Before, the cluster is founded; at the end, all is mended.
pub(super) const FAULTS: Range<Duration> = Duration::from_secs(3)..Duration::from_secs(40);
/// When a run ends.
pub(super) const END: Duration = Duration::from_secs(60);
/// Kinds of fault in one run. With few, each meets the others often; with all, a cluster would never get anywhere.
const KINDS: RangeInclusive<usize> = 3..=8;

/// One seed in so many has the target that follows providers, which makes a run longer.
const PROVIDERS_EVERY: u64 = 5;
/// Likewise for the target whose calls are prepaid.
const PREPAID_EVERY: u64 = 7;
/// Likewise for quiet spells.
const QUIET_EVERY: u64 = 6;
/// Likewise for callers of the HTTP API.
const HTTP_EVERY: u64 = 8;
/// Likewise for callers whose bills are judged.
const BILLS_EVERY: u64 = 9;
/// Likewise for customers who buy credit.
const CREDIT_EVERY: u64 = 10;
/// Likewise for routed calls.
const ROUTING_EVERY: u64 = 13;
/// Likewise for an upgrade.
const UPGRADE_EVERY: u64 = 11;

/// The shape of a run.
#[derive(Clone)]
pub struct Plan {
    /// Decides all that is left open here.
    pub seed: u64,
    /// Number of nodes, unless the members change.
    pub nodes: u64,
    /// Number of shards.
    pub shards: u32,
    /// Simulated time between two deliveries of messages.
    pub tick: Duration,
    /// The longest way of a message over a healthy link.
    pub latency_max: Duration,
    /// Far smaller than in production, so that a minute sees snapshots, new log files and reads from disk.
    pub retention: Retention,
    /// Each has to take hold at least once.
    pub faults: BTreeSet<Fault>,
    /// How many faults may be in force at once.
    pub overlap: usize,
    /// True if a target follows providers whose limits change.
    pub follows_providers: bool,
    /// True if a target has callers that prepay.
    pub prepays: bool,
    /// True if a target has callers that use the HTTP API.
    pub calls_over_http: bool,
    /// True if a target has callers whose bills are judged. Set it with [`Plan::add_bills`].
    pub bills: bool,
    /// True if a target has customers who buy credit. Set it with [`Plan::add_credit`].
    pub credit: bool,
    /// True if a target has routed calls. Set it with [`Plan::add_routing`].
    pub routing: bool,
    /// The further features of the targets of these three.
    pub mix: Mix,
    /// When a crowd of callers comes, if one does.
    pub crowd: Option<Range<Duration>>,
    /// True if the last faults strike in quiet spells, or right after them.
    pub falls_quiet: bool,
    /// The feature level, from 3 to 5, at which an upgrade begins if there is one.
    pub upgrades_from: FeatureLevel,
    /// Played beside the faults.
    pub scenario: Option<&'static Scenario>,
}

impl Plan {
    /// The plan of a seed.
    pub fn draw(seed: u64) -> Plan {
        let mut rng = StdRng::seed_from_u64(seed);
        let kinds = rng.random_range(KINDS);
        let mut drawn = Fault::value_variants().to_vec();
        drawn.retain(|fault| !matches!(fault, Fault::Upgrade | Fault::Throttle));
        let mut plan = Plan {
            seed,
            nodes: if rng.random_bool(0.7) { 3 } else { 5 },
            shards: rng.random_range(2..=3),
            tick: Duration::from_millis(rng.random_range(4..=5)),
            latency_max: Duration::from_millis(rng.random_range(5..=15)),
            retention: Retention {
                snapshot_entries: rng.random_range(50..=300),
                tail_entries: TAIL_ENTRIES_MIN,
                file_bytes: rng.random_range(16..=256) * 1024,
                cache_bytes: rng.random_range(8..=128) * 1024,
                ..Retention::default()
            },
            faults: drawn.choose_multiple(&mut rng, kinds).copied().collect(),
            overlap: rng.random_range(2..=3),
            // Not drawn, so that all other seeds mean the runs that they meant without it.
            follows_providers: seed % PROVIDERS_EVERY == 1,
            prepays: seed % PREPAID_EVERY == 2,
            calls_over_http: seed % HTTP_EVERY == 4,
            bills: false,
            credit: false,
            routing: false,
            mix: Mix::default(),
            crowd: None,
            falls_quiet: seed % QUIET_EVERY == 4,
            upgrades_from: match seed / UPGRADE_EVERY % 4 {
                1 if seed % UPGRADE_EVERY == 3 => FeatureLevel::ACCOUNTS,
                3 if seed % UPGRADE_EVERY == 3 => FeatureLevel::PROVIDER_RESETS,
                _ => FeatureLevel::CATALOG,
            },
            scenario: None,
        };
        if seed % UPGRADE_EVERY == 3 {
            plan.faults.insert(Fault::Upgrade);
        }
        plan.draw_newer_callers(&mut rng);
        if plan.changes_members() {
            // It would never take hold.
            plan.faults.remove(&Fault::EmptyDisk);
        }
        if plan.faults.contains(&Fault::EmptyDisk) {
            // An empty founder that lists other addresses describes another cluster, and rightly does not start in this one.
            plan.faults.remove(&Fault::AddressSwap);
        }
        plan
    }

    /// Draws the callers that need feature level 5, and what their targets combine. They take turns at the upgrades from above level 3.
    fn draw_newer_callers(&mut self, rng: &mut StdRng) {
        type Add = fn(&mut Plan);
        let groups: [(bool, Add); 3] = [
            (self.seed % BILLS_EVERY == 6, Plan::add_bills),
            (self.seed % CREDIT_EVERY == 7, Plan::add_credit),
            (self.seed % ROUTING_EVERY == 5, Plan::add_routing),
        ];
        let upgraded = self.seed / (2 * UPGRADE_EVERY) % groups.len() as u64;
        let (upgrades, has_accounts) = (
            self.upgrades(),
            self.upgrades_from >= FeatureLevel::ACCOUNTS,
        );
        for (position, (is_due, add)) in (0_u64..).zip(groups) {
            if (is_due && !upgrades) || (has_accounts && position == upgraded) {
                add(self);
                self.mix = Mix::draw(rng);
            }
        }
    }

    /// Adds the callers whose bills are judged. An upgrade then begins at level 4 or later, and they need level 5.
    pub fn add_bills(&mut self) {
        self.bills = true;
        self.upgrades_from = self.upgrades_from.max(FeatureLevel::ACCOUNTS);
    }

    /// Adds the customers who buy credit, likewise from level 5.
    pub fn add_credit(&mut self) {
        self.credit = true;
        self.upgrades_from = self.upgrades_from.max(FeatureLevel::ACCOUNTS);
    }

    /// Adds the routed calls, likewise from level 5.
    pub fn add_routing(&mut self) {
        self.routing = true;
        self.upgrades_from = self.upgrades_from.max(FeatureLevel::ACCOUNTS);
    }

    /// True if what a node has appended to a file is there a moment later, and stays.
    pub(super) fn keeps_disks_sound(&self) -> bool {
        let stalls = [
            Fault::SlowSync,
            Fault::Pause,
            Fault::Starve,
            Fault::Throttle,
        ];
        let replaces = [Fault::EmptyDisk, Fault::Membership];
        let harms =
            |it: &Fault| it.can_fail_a_snapshot() || stalls.contains(it) || replaces.contains(it);
        !self.faults.iter().any(harms)
    }

    pub(super) fn changes_members(&self) -> bool {
        self.faults.contains(&Fault::Membership)
    }

    pub(super) fn upgrades(&self) -> bool {
        self.faults.contains(&Fault::Upgrade)
    }

    /// True if a majority of each shard's voters has the right time throughout.
    pub(super) fn keeps_most_clocks_right(&self) -> bool {
        let has = |fault| self.faults.contains(&fault);
        let drifts = |scenario: &Scenario| scenario.breaks.contains(&Check::TimeNotFast);
        // Several single jumps can overlap, and a minority of the machines can be a majority of the members.
        // After an upgrade, a shard's first calendar may meet one wrong clock and one silent one, with no earlier time to go by.
        !(has(Fault::WallJump)
            || has(Fault::AllWallsJump)
            || (has(Fault::WrongWalls) && (self.changes_members() || self.upgrades()))
            || self.scenario.is_some_and(drifts))
    }

    /// Number of machines, members or not.
    pub(super) fn machines(&self) -> u64 {
        if self.changes_members() {
            membership::MACHINES
        } else {
            self.nodes
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Plan {
            seed,
            shards,
            tick,
            latency_max,
            retention,
            ..
        } = self;
        let nodes = self.machines();
        writeln!(
            f,
            "seed {seed}: {nodes} nodes, {shards} shards, tick {tick:?}, latency up to {latency_max:?}"
        )?;
        let Retention {
            snapshot_entries,
            file_bytes,
            cache_bytes,
            ..
        } = retention;
        writeln!(
            f,
            "log: a snapshot each {snapshot_entries} entries, files of {file_bytes} bytes, {cache_bytes} cached"
        )?;
        if self.follows_providers {
            writeln!(f, "a target follows providers whose limits change")?;
        }
        if self.prepays {
            writeln!(f, "a target has callers that prepay")?;
        }
        if self.calls_over_http {
            writeln!(f, "a target has callers that use the HTTP API")?;
        }
        if self.bills {
            writeln!(f, "a target has callers whose bills are judged")?;
        }
        if self.credit {
            writeln!(f, "a target has customers who buy credit")?;
        }
        if self.routing {
            writeln!(
                f,
                "a target routes calls among upstreams that change, hang and die"
            )?;
        }
        if self.mix != Mix::default() {
            writeln!(f, "with further features: {:?}", self.mix)?;
        }
        if let Some(during) = &self.crowd {
            writeln!(f, "a crowd calls during {during:?}")?;
        }
        if self.falls_quiet {
            writeln!(f, "the last faults meet shards that rest")?;
        }
        if let Some(scenario) = self.scenario {
            return write!(f, "scenario {}: {}", scenario.name, scenario.about);
        }
        write!(f, "faults, up to {} at once:", self.overlap)?;
        self.faults
            .iter()
            .try_for_each(|fault| write!(f, " {fault}"))
    }
}
