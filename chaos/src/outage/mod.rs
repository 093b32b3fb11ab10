//! Measures what the callers of a client see while nodes are down, in each of its modes.
//!
//! [`measure`] knows only tokio's clock, the client and [`Nodes`], so it is the same for processes and in simulation.

mod callers;
mod seen;
mod worlds;

pub use seen::{Seen, table};
pub use worlds::{in_simulation, with_processes};

use anyhow::Context;
use callers::Callers;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use weir_client::wire::{GroupRole, NodeStatus};
use weir_client::{Client, Mode, Options};

/// How long a quorum stays lost: two seconds beyond the default of [`Options::ungated_after`].
pub const QUORUM_LOST_FOR: Duration = Duration::from_secs(5);
/// Callers of each client. Each has one call at a time.
pub const CALLERS: u32 = 4;
/// Calls per second that the client in [`Mode::Local`] may send on its own: a quarter of what its callers want.
pub const LOCAL_SHARE: u64 = 10;
/// Timeout of a measurement, which takes less than ten seconds.
const MEASURE_MAX: Duration = Duration::from_secs(60);
/// Pause between two polls.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// What happens to a cluster of three nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// The leader is killed and stays down.
    LeaderDies,
    /// The leader and a follower are killed, and restarted after [`QUORUM_LOST_FOR`].
    QuorumLost,
}

impl Outage {
    /// Every outage.
    pub const ALL: [Outage; 2] = [Outage::LeaderDies, Outage::QuorumLost];
}

/// The three nodes of a cluster, numbered from 1.
pub trait Nodes {
    /// Default options for one more client.
    fn options(&mut self) -> Options;
    /// Kills a node; it is gone on return.
    fn kill(&mut self, id: u64) -> impl Future<Output = anyhow::Result<()>>;
    /// Starts a node that was killed, without waiting for it.
    fn restart(&mut self, id: u64) -> anyhow::Result<()>;
}

/// Takes a new cluster through an outage; returns what a client saw in the modes open, local and closed.
///
/// # Errors
///
/// A caller got an answer that no outage explains, or service did not return.
pub async fn measure(nodes: &mut impl Nodes, outage: Outage) -> anyhow::Result<[Seen; 3]> {
    let measured = timeout(MEASURE_MAX, run(nodes, outage)).await;
    measured.with_context(|| format!("{outage:?}: not back to normal in {MEASURE_MAX:?}"))?
}

async fn run(nodes: &mut impl Nodes, outage: Outage) -> anyhow::Result<[Seen; 3]> {
    let mut all = [
        Callers::start(nodes.options(), Mode::Open).await?,
        Callers::start(nodes.options(), Mode::Local).await?,
        Callers::start(nodes.options(), Mode::Closed).await?,
    ];
    // Time for the clients to measure their distance and read the policy.
    let warm = Instant::now() + Duration::from_millis(300);
    for callers in &mut all {
        callers.wait_for_grant(warm).await?;
    }
    let leader = leader(&Client::new(nodes.options())?).await?;

    let begun = Instant::now();
    nodes.kill(leader).await?;
    if outage == Outage::QuorumLost {
        let follower = leader % 3 + 1;
        nodes.kill(follower).await?;
        sleep(QUORUM_LOST_FOR).await;
        nodes.restart(leader)?;
        nodes.restart(follower)?;
    }
    let struck = begun..Instant::now();

    let [open, local, closed] = all.map(|callers| callers.finish(outage, struck.clone()));
    Ok(tokio::try_join!(open, local, closed)?.into())
}

/// The node that leads the callers' shard.
async fn leader(client: &Client) -> anyhow::Result<u64> {
    let shard = client.get_target(&callers::target(Mode::Open)).await?.shard;
    let leads = |node: &NodeStatus| {
        node.groups
            .iter()
            .any(|group| (group.shard, group.role()) == (shard, GroupRole::Leader))
    };
    let leader = client.status().await?.nodes.into_iter().find(leads);
    Ok(leader.context("no leader")?.node_id)
}
