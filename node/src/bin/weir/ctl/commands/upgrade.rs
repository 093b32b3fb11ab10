//! `upgrade`: raises the feature level.

use crate::ctl::{CtlError, Form, confirm, show};
use clap::Args;
use weir_client::Client;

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
    confirm::unless(
        args.yes,
        "raise the feature level, so that no node can be rolled back?",
    )?;
    Ok(show::upgraded(&client.upgrade(&args.lost).await?, form))
}
