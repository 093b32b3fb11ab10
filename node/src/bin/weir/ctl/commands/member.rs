//! `member`: lists, adds, removes and replaces nodes.

use crate::ctl::converge::WaitArgs;
use crate::ctl::{CtlError, Form, columns, confirm, show};
use clap::{Args, Subcommand};
use weir_client::Client;
use weir_proto::v1::{MemberState, Membership};

#[derive(Clone, Debug, Subcommand)]
pub(in crate::ctl) enum MemberCommand {
    /// List the members with their sites, replicas and leaderships.
    #[command(after_long_help = columns::MEMBERS)]
    List,
    /// Invite a node to join, or take back a removal that is not complete. If it has joined, wait for its replicas.
    Add {
        /// The node's id.
        node: u64,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Move a node's replicas to other nodes, then remove the node. If the node is running, it exits.
    Remove(LeaveArgs),
    /// Give a node's replicas to a new node, as soon as the new node joins.
    Replace {
        #[command(flatten)]
        leave: LeaveArgs,
        /// Id of the new node. Default: the same id, for a node that is down and has lost its data.
        successor: Option<u64>,
    },
}

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct LeaveArgs {
    /// The node that leaves.
    node: u64,
    /// Begin although a shard lacks a quorum of answering nodes, or would lack one.
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub(in crate::ctl) async fn run(
    client: &Client,
    command: MemberCommand,
    form: Form,
) -> Result<String, CtlError> {
    let (now, nodes) = match command {
        MemberCommand::List => return Ok(show::members(&client.members().await?, form)),
        MemberCommand::Add { node, wait } => {
            // The next step for an invited node is the operator's.
            let is_done =
                |now: &Membership| now.settled || state(now, node) == Some(MemberState::Invited);
            (
                wait.until(client, client.add_member(node).await?, is_done)
                    .await?,
                vec![node],
            )
        }
        MemberCommand::Remove(leave) => {
            let before = client.members().await?;
            if state(&before, leave.node).is_none() {
                eprintln!("warning: there is no node {} to remove", leave.node);
            }
            warn_of_lost_spend(&before, leave.node, leave.force);
            confirm::unless(leave.yes, &format!("remove node {}?", leave.node))?;
            let decided = client.remove_member(leave.node, leave.force).await?;
            (leave.until_gone(client, decided).await?, vec![leave.node])
        }
        MemberCommand::Replace { leave, successor } => {
            let successor = successor.unwrap_or(leave.node);
            // The cluster takes such a replacement for one that is repeated, and done.
            let before = client.members().await?;
            if state(&before, leave.node).is_none()
                && state(&before, successor) == Some(MemberState::Active)
            {
                eprintln!(
                    "warning: node {} is no member, so nothing is replaced; `weir ctl member list` shows the members",
                    leave.node
                );
            }
            warn_of_lost_spend(&before, leave.node, true);
            confirm::unless(leave.yes, &format!("replace node {}?", leave.node))?;
            let decided = client
                .replace_member(leave.node, successor, leave.force)
                .await?;
            let mut nodes = vec![leave.node, successor];
            nodes.dedup();
            (leave.until_gone(client, decided).await?, nodes)
        }
    };
    Ok(show::members_changed(&now, &nodes, form))
}

impl LeaveArgs {
    async fn until_gone(
        &self,
        client: &Client,
        decided: Membership,
    ) -> Result<Membership, CtlError> {
        let is_done = |now: &Membership| state(now, self.node) != Some(MemberState::Leaving);
        self.wait.until(client, decided, is_done).await
    }
}

/// Says what is lost with a member that does not answer. With `is_in_doubt`, it says so of one that answers too, since that node may
/// be gone before it has handed over its history.
pub(super) fn warn_of_lost_spend(membership: &Membership, node: u64, is_in_doubt: bool) {
    let mut members = membership.members.iter();
    let member = members.find(|it| it.node_id == node && it.state() != MemberState::Invited);
    if member.is_some_and(|it| is_in_doubt || !it.reachable) {
        eprintln!(
            "warning: unless node {node} runs until it has left, the spend and the history of use that it has recorded are lost; \
             the spend then says that it is incomplete, and shows as missing what was booked since feature level 5; the ledger \
             stays whole"
        );
    }
}

fn state(membership: &Membership, node: u64) -> Option<MemberState> {
    let member = membership.members.iter().find(|it| it.node_id == node);
    member.map(|it| it.state())
}
