//! Waits until a change of members or placement is complete, and reports its progress on stderr.

use super::args::parse_duration;
use super::{CtlError, show};
use clap::Args;
use std::io::{Write as _, stderr};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_client::Client;
use weir_node::plural::{counted, named};
use weir_proto::v1::{Member, MemberState, Membership};

/// Pause between two looks at the cluster.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The default of `--timeout`.
pub(super) const TIMEOUT: &str = "10m";

/// Whether and how long a command waits for replicas to move.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct WaitArgs {
    /// Return once the change is decided; replicas move afterwards.
    #[arg(long, conflicts_with = "timeout")]
    no_wait: bool,
    /// Exit with 1 if replicas still move after this time. They go on moving.
    #[arg(long, value_parser = parse_duration, default_value = TIMEOUT)]
    timeout: Duration,
}

impl WaitArgs {
    /// Like [`until`], if the operator wants to wait.
    pub(super) async fn until(
        self,
        client: &Client,
        decided: Membership,
        is_done: impl Fn(&Membership) -> bool,
    ) -> Result<Membership, CtlError> {
        if self.no_wait {
            return Ok(decided);
        }
        until(client, decided, self.timeout, is_done).await
    }
}

/// Follows the cluster from `now` on, and returns it once it `is_done`.
pub(super) async fn until(
    client: &Client,
    mut now: Membership,
    timeout: Duration,
    is_done: impl Fn(&Membership) -> bool,
) -> Result<Membership, CtlError> {
    let (begun, mut shown) = (Instant::now(), String::new());
    let drained = if is_done(&now) {
        String::new()
    } else {
        drained(client).await
    };
    while !is_done(&now) {
        let progress =
            show::progress(&now) + &without_leader(&now) + &handing_over(&now) + &drained;
        if begun.elapsed() >= timeout {
            return Err(CtlError::Refused(format!(
                "not complete in time: {progress}. The cluster goes on; see `weir ctl placement`"
            )));
        }
        if progress != shown {
            // A closed stderr must not fail the command.
            let _written = writeln!(stderr(), "{progress}");
            shown = progress;
        }
        sleep(LOOK_EVERY).await;
        match client.members().await {
            Ok(next) if next.version >= now.version => now = next,
            // This node has not heard of the change yet.
            Ok(_) => {}
            Err(error) if error.is_retryable() && begun.elapsed() < timeout => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(now)
}

/// Names the drained nodes, if the status tells of any. A leader that has to leave waits for one that may take over.
async fn drained(client: &Client) -> String {
    let nodes = client.status().await.map(|it| it.nodes).unwrap_or_default();
    let nodes = Vec::from_iter(nodes.iter().filter(|it| it.drained).map(|it| it.node_id));
    match nodes.is_empty() {
        true => String::new(),
        false => format!(
            "; {} cannot lead until `weir ctl undrain`",
            named("node", &nodes)
        ),
    }
}

/// The number of groups, the catalog among them, of which no leader is known.
pub(super) fn leaderless(now: &Membership) -> usize {
    let groups = now.shards.iter().chain(&now.catalog);
    groups.filter(|group| group.leader == 0).count()
}

fn without_leader(now: &Membership) -> String {
    match leaderless(now) {
        0 => String::new(),
        groups => format!("; {} missing", counted(groups, "leader")),
    }
}

/// Names the running members that are leaving and have no replica left, if there are any.
fn handing_over(now: &Membership) -> String {
    let is_departing = |member: &&Member| {
        let mut groups = now.shards.iter().chain(&now.catalog);
        member.reachable
            && member.state() == MemberState::Leaving
            && !groups.any(|group| group.voters.contains(&member.node_id))
    };
    let departing = now.members.iter().filter(is_departing);
    let nodes: Vec<u64> = departing.map(|member| member.node_id).collect();
    if nodes.is_empty() {
        return String::new();
    }
    let nodes = named("node", &nodes);
    format!("; waiting for {nodes} to hand over calls, loans and history")
}
