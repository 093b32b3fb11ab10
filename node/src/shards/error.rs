//! Maps submission errors to API errors.

use super::Shards;
use super::batch::SubmitError;
use std::time::Duration;
use weir_proto::error::{LeaderHint, Reason, WireError};
use weir_raft::{NodeId, UpgradeError};
use weir_text::plural::named;

/// Retry delay for a shard without a quorum: about one election.
const NO_QUORUM_RETRY: Duration = Duration::from_millis(500);
/// Retry delay while no leader is known: a small part of an election, so that little is lost after it.
const NO_LEADER_RETRY: Duration = Duration::from_millis(100);

/// The API error for operations without an outcome.
pub(crate) fn wire_error(error: SubmitError, shards: &Shards) -> WireError {
    match error {
        SubmitError::Overloaded { retry_in } => {
            WireError::new(Reason::Overloaded, "the shard's queue is full").retry_after(retry_in)
        }
        SubmitError::Expired => WireError::new(
            Reason::DeadlineExceeded,
            "the request could not be decided before its deadline; nothing happened",
        ),
        SubmitError::NotLeader { leader } => not_leader(leader, shards),
        SubmitError::NoQuorum => WireError::new(
            Reason::NoQuorum,
            "the shard has no quorum; nothing happened",
        )
        .retry_after(NO_QUORUM_RETRY),
        SubmitError::Unknown => WireError::new(
            Reason::OutcomeUnknown,
            "the request was submitted, but its outcome is unknown",
        ),
        SubmitError::NotAnEntry(why) => {
            let message = format!("the request is not a valid log entry: {why}; nothing happened");
            WireError::new(Reason::Malformed, message)
        }
        SubmitError::Stopped => WireError::new(Reason::Stopping, "the node is stopping"),
    }
}

/// Names the leader, or says when to ask again.
pub(crate) fn not_leader(leader: Option<NodeId>, shards: &Shards) -> WireError {
    match hint(leader, shards) {
        Some(hint) => WireError::not_leader(Some(hint)),
        None => {
            let why = match shards.groups().space().get().fault() {
                Some(fault) => format!("this node's disk {fault}"),
                None => "the shard has no known leader now".to_owned(),
            };
            let message = format!("{why}; ask again in {NO_LEADER_RETRY:?}");
            WireError::new(Reason::NotLeader, message).retry_after(NO_LEADER_RETRY)
        }
    }
}

/// The API error for a shard that cannot switch to newer rules. `needs` says what needs them.
pub(crate) fn upgrade_error(error: UpgradeError, needs: &str, shards: &Shards) -> WireError {
    let (older, silent) = match error {
        UpgradeError::Voters { older, silent } => (older, silent),
        UpgradeError::Propose(error) => return wire_error(error.into(), shards),
    };
    let steps = steps_to_upgrade(&older, &silent);
    WireError::new(Reason::RulesTooOld, format!("{needs}: {steps}"))
}

/// Advice on the nodes that hold up an upgrade.
pub(crate) fn steps_to_upgrade(older: &[NodeId], silent: &[NodeId]) -> String {
    let steps: Vec<String> = [("upgrade", older), ("bring back", silent)]
        .iter()
        .filter(|(_, nodes)| !nodes.is_empty())
        .map(|(step, nodes)| format!("{step} {}", named("node", nodes)))
        .collect();
    let steps = steps.join(" and ");
    if silent.is_empty() {
        return steps;
    }
    let lost = Vec::from_iter(silent.iter().map(|node| format!("--lost {node}")));
    format!(
        "{steps}; to go on without what is lost for good, run `weir ctl upgrade {}`",
        lost.join(" ")
    )
}

/// The leader's address, if the leader is known and not this node.
fn hint(leader: Option<NodeId>, shards: &Shards) -> Option<LeaderHint> {
    let leader = leader.filter(|leader| *leader != shards.identity().node)?;
    let address = shards.client_address(leader)?;
    Some(LeaderHint {
        node_id: leader.0,
        address,
    })
}
