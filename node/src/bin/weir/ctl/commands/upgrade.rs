//! `upgrade`: raises the feature level.

use super::member::warn_of_lost_spend;
use crate::ctl::{CtlError, Form, confirm, show};
use clap::Args;
use weir_client::Client;
use weir_proto::v1 as wire;
use weir_raft::FeatureLevel;

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct UpgradeArgs {
    /// Go on without these nodes, which are lost for good, and remove them.
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    lost: Vec<u64>,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(in crate::ctl) async fn run(
    client: &Client,
    args: UpgradeArgs,
    form: Form,
) -> Result<String, CtlError> {
    let mut confined = to_be_confined(client).await?;
    if !confined.is_empty() && !args.yes && confirm::can_ask() {
        eprintln!("{}", show::confinement(&confined));
    }
    warn_of_removals(client, &args.lost).await;
    confirm::unless(
        args.yes,
        "raise the feature level, so that no node can be rolled back?",
    )?;
    let after = client.upgrade(&args.lost).await?;
    if !confines(after.feature_level) {
        confined.clear();
    }
    Ok(show::upgraded(&after, &confined, form))
}

/// Says which members the upgrade removes, and what is lost with them.
async fn warn_of_removals(client: &Client, lost: &[u64]) {
    if lost.is_empty() {
        return;
    }
    // A node of the first release has no list of members, and then the upgrade's own error says what to do.
    let before = client.members().await.unwrap_or_default();
    for member in before
        .members
        .iter()
        .filter(|it| lost.contains(&it.node_id))
    {
        let node = member.node_id;
        eprintln!("warning: raising the level removes node {node} from the cluster");
        warn_of_lost_spend(&before, node, true);
    }
}

fn confines(feature_level: u32) -> bool {
    FeatureLevel(feature_level).rules().isolates_tenants()
}

/// The workers' principals with a bound tenant, if the cluster does not confine them yet.
async fn to_be_confined(client: &Client) -> Result<Vec<String>, CtlError> {
    // A node of the first release has no list of members, and then the upgrade's own error says what to do.
    let level = client.members().await.map_or(0, |it| it.feature_level);
    if FeatureLevel(level) < FeatureLevel::CATALOG || confines(level) {
        return Ok(Vec::new());
    }
    let mut all = client.access().await?.principals;
    all.retain(|it| {
        !it.bound_tenant.is_empty() && it.roles().any(|role| role == wire::Role::Client)
    });
    Ok(all.into_iter().map(|it| it.name).collect())
}
