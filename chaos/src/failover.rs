//! Measures how long a caller goes without an answer when its shard's leader is killed, or hands the shard over.

use crate::load::overload::{Loaded, PRIORITY, TARGET};
use anyhow::Context;
use std::cell::Cell;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use weir_client::{Call, Client, Outcome};

/// The caller's pause between two calls.
const PAUSE: Duration = Duration::from_millis(1);
/// Time of steady calls before each change, in which client and nodes get over the last one.
const STEADY: Duration = Duration::from_millis(200);
/// Timeout of one change.
const CHANGE_MAX: Duration = Duration::from_secs(30);

/// How a shard loses its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// SIGKILL.
    Kill,
    /// SIGSTOP: like a machine that has vanished, it closes no connection.
    Freeze,
    /// `weir ctl transfer`.
    Transfer,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Before,
    During,
    After,
}

/// Takes three nodes of `program` through a change so many `times`, and returns for each the longest time between two
/// grants, sorted. Nodes and client have their default timeouts.
pub async fn measure(
    program: &Path,
    change: Change,
    times: usize,
) -> anyhow::Result<Vec<Duration>> {
    let mut cluster = Loaded::start(program).await?.cluster;
    let (worker, operator) = (cluster.client()?, cluster.client()?);
    let mut gaps = Vec::new();
    for _ in 0..times {
        let leader = cluster.leader(TARGET).await?;
        let phase = Cell::new(Phase::Before);
        let changing = async {
            sleep(STEADY).await;
            phase.set(Phase::During);
            match change {
                Change::Kill => cluster.take(leader)?.kill().await?,
                Change::Freeze => cluster.node(leader)?.pause()?,
                Change::Transfer => operator.transfer(0, leader % 3 + 1).await?,
            }
            phase.set(Phase::After);
            anyhow::Ok(())
        };
        let both = futures::future::try_join(longest_gap(&worker, &phase), changing);
        let (gap, ()) = timeout(CHANGE_MAX, both).await.context("no answer")??;
        gaps.push(gap);
        if change == Change::Freeze {
            cluster.node(leader)?.resume()?;
        }
        cluster.start().await?;
    }
    gaps.sort_unstable();
    Ok(gaps)
}

/// Makes calls until one that began after the change is granted.
async fn longest_gap(client: &Client, phase: &Cell<Phase>) -> anyhow::Result<Duration> {
    let call = Call::new(TARGET, "caller", PRIORITY).cost("requests", 1);
    let (mut granted_at, mut longest) = (Instant::now(), Duration::ZERO);
    loop {
        let is_last = phase.get() == Phase::After;
        let guard = client.admit_wait(&call).await?;
        if phase.get() != Phase::Before {
            longest = longest.max(granted_at.elapsed());
        }
        granted_at = Instant::now();
        // Beside the next call, so that it is an ask that meets the change.
        tokio::spawn(guard.settle(Outcome::Ok, [("requests", 1)]));
        if is_last {
            return Ok(longest);
        }
        sleep(PAUSE).await;
    }
}
