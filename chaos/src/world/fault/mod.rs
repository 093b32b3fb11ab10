//! The faults. A new one is a variant here and a function in the file of its kind, which returns whether it *took
//! hold*: whether it is known to have met the cluster, as a failing disk has once a write was refused.

pub(super) mod machine;
pub(super) mod network;
pub(super) mod peers;
pub(super) mod replication;
pub(super) mod storage;
mod walls;

use super::stage::Stage;
use crate::sim::DiskFault;
use clap::ValueEnum;
use std::fmt;
use std::time::Duration;
use weir_admission::ShardId;
use weir_raft::NodeId;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Fault {
    /// A minority of the nodes is cut off from the others, but not from callers.
    Partition,
    /// A node is heard but hears nothing, or the reverse.
    OneWayPartition,
    /// A partition comes and goes within a second, again and again.
    Flapping,
    /// Two sides reach each other only through one node.
    Bridge,
    /// A host of callers is cut off from one node, or from all.
    CallersCutOff,
    /// Some messages of a node are dropped.
    Loss,
    /// Messages of a node take up to half a second.
    Delay,
    /// Messages of a node are held back, and then arrive all at once.
    Hold,
    /// SIGKILL, and a start some seconds later.
    Kill,
    /// SIGKILL, and a start at once.
    Bounce,
    /// SIGTERM, and a start.
    Restart,
    /// SIGSTOP, and SIGCONT some seconds later.
    Pause,
    /// A node's tasks wait for a processor and overtake each other.
    Starve,
    /// A wall clock jumps by hours, and back.
    WallJump,
    /// A monotonic clock drifts as far as the margin allows.
    Drift,
    /// A node loses power between two operations of its disk.
    Crash,
    /// All nodes lose power at once.
    Blackout,
    /// A node loses power just after it has voted.
    CrashAfterVote,
    /// A node starts on an empty disk, and later on its own again.
    EmptyDisk,
    /// Syncs take up to two seconds.
    SlowSync,
    /// Reads fail.
    ReadError,
    /// Writes fail.
    WriteError,
    /// Syncs fail and lose what they should have stored.
    SyncError,
    /// The disk is full, or nearly.
    DiskFull,
    /// A node is down until it needs a snapshot to catch up.
    LongOutage,
    /// A leader is moved.
    Transfer,
    /// A node takes a snapshot out of turn, and may lose power or restart just then.
    Snapshot,
    /// A node purges its log without keeping a tail.
    Purge,
    /// An operator changes a policy under load.
    PolicyChange,
    /// A session floods a leader until it is refused.
    Overload,
    /// Nodes join, leave and are replaced all the time, and the number of replicas changes.
    Membership,
    /// Nodes restart together, each at the addresses that another one had.
    AddressSwap,
    /// Nodes restart together, and for a while the name of each leads to another one.
    StaleNames,
    /// Nothing can connect to a node's peer port, while its own connections work.
    ClosedPeerPort,
    /// SIGTERM and a start at once, while no caller gets through.
    QuietRestart,
    /// The wall clocks of a minority are wrong, by seconds or by days, and the lead moves.
    WrongWalls,
    /// All wall clocks jump together, and the lead moves. Later they jump back.
    AllWallsJump,
    /// The nodes know only feature level 3 or 4, and get the new program one at a time. Then the level is raised.
    Upgrade,
    /// All nodes get a CPU quota: each step takes time, and waits for those before it. No seed draws this.
    Throttle,
}

/// Where a fault strikes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Aim {
    /// A running node.
    pub(super) node: NodeId,
    /// For faults that concern one shard.
    pub(super) shard: ShardId,
    /// For faults that last.
    pub(super) lasts: Duration,
}

impl Fault {
    /// Injects the fault once, waits until it has ended, and returns whether it took hold.
    pub(super) async fn strike(self, stage: &Stage, aim: Aim) -> bool {
        let Aim { node, shard, lasts } = aim;
        stage.note(format!(
            "{self} at node {node} begins (shard {}, {lasts:?})",
            shard.0
        ));
        if !self.spares_quorum() {
            stage.endanger_quorum();
        }
        let _in_force = stage.begin_fault();
        let took_hold = self.inject(stage, aim).await;
        let effect = if took_hold {
            "took hold"
        } else {
            "had no effect"
        };
        stage.note(format!("{self} at node {node} ends: it {effect}"));
        stage.count_fault(self, took_hold);
        took_hold
    }

    async fn inject(self, stage: &Stage, aim: Aim) -> bool {
        match self {
            Fault::Partition => network::partition(stage, aim).await,
            Fault::OneWayPartition => network::one_way(stage, aim).await,
            Fault::Flapping => network::flap(stage, aim).await,
            Fault::Bridge => network::bridge(stage, aim).await,
            Fault::CallersCutOff => network::cut_callers_off(stage, aim).await,
            Fault::Loss => network::lose(stage, aim).await,
            Fault::Delay => network::delay(stage, aim).await,
            Fault::Hold => network::hold(stage, aim).await,
            Fault::Kill => machine::kill(stage, aim.node, aim.lasts).await,
            Fault::Bounce => machine::kill(stage, aim.node, Duration::ZERO).await,
            Fault::Restart => machine::restart(stage, aim).await,
            Fault::Pause => machine::pause(stage, aim).await,
            Fault::Starve => machine::starve(stage, aim).await,
            Fault::Throttle => machine::throttle(stage, aim).await,
            Fault::WallJump => machine::jump(stage, aim).await,
            Fault::Drift => machine::drift_within_guard(stage, aim).await,
            Fault::Crash => storage::crash(stage, aim).await,
            Fault::Blackout => storage::blackout(stage, aim).await,
            Fault::CrashAfterVote => replication::crash_after_vote(stage, aim).await,
            Fault::EmptyDisk => storage::empty_disk(stage, aim).await,
            Fault::SlowSync => storage::slow_sync(stage, aim).await,
            Fault::ReadError => storage::fail_reads(stage, aim).await,
            Fault::WriteError => storage::fail(stage, aim, DiskFault::Writes).await,
            Fault::SyncError => storage::fail(stage, aim, DiskFault::LostSyncs).await,
            Fault::DiskFull => storage::fill(stage, aim).await,
            Fault::LongOutage => replication::long_outage(stage, aim).await,
            Fault::Transfer => replication::transfer(stage, aim.shard).await,
            Fault::Snapshot => replication::ill_timed_snapshot(stage, aim).await,
            Fault::Purge => replication::purge(stage, aim.node, aim.shard).await,
            Fault::AddressSwap => peers::swap_addresses(stage, aim).await,
            Fault::StaleNames => peers::stale_names(stage, aim).await,
            Fault::ClosedPeerPort => peers::close_port(stage, aim).await,
            Fault::QuietRestart => peers::quiet_restart(stage, aim).await,
            Fault::WrongWalls => walls::set_minority_wrong(stage, aim).await,
            Fault::AllWallsJump => walls::set_all_wrong(stage, aim).await,
            Fault::PolicyChange | Fault::Overload | Fault::Membership | Fault::Upgrade => false,
        }
    }

    /// True if callers or the operator bring it about, at times of their own.
    pub(super) fn is_of_workload(self) -> bool {
        self.is_of_operator() || matches!(self, Fault::PolicyChange | Fault::Overload)
    }

    /// True if an operator brings it about, who stops when the faults end.
    pub(super) fn is_of_operator(self) -> bool {
        matches!(self, Fault::Membership | Fault::Upgrade)
    }

    /// True if all nodes keep running and reach each other and their callers, so that it is no excuse for an outage.
    fn spares_quorum(self) -> bool {
        matches!(self, Fault::Throttle | Fault::Drift | Fault::WallJump)
    }

    /// True if a node may lose a snapshot to it and yet keep running.
    pub(super) fn can_fail_a_snapshot(self) -> bool {
        matches!(
            self,
            Fault::ReadError | Fault::WriteError | Fault::SyncError | Fault::DiskFull
        )
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}
