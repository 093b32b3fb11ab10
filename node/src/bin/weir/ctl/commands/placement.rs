//! `placement`: shows and steers where replicas and leaders are.

use crate::ctl::args::parse_duration;
use crate::ctl::converge::{self, WaitArgs};
use crate::ctl::unknown::Reference;
use crate::ctl::{CtlError, Form, show};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use std::time::Duration;
use weir_client::Client;
use weir_proto::v1::{Membership, PlacementSettings};

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct PlacementArgs {
    /// First wait until every replica is where it is wanted, and no leader is missing.
    #[arg(long)]
    wait: bool,
    /// Exit with 1 if that takes longer.
    #[arg(long, value_parser = parse_duration, default_value = converge::TIMEOUT, requires = "wait")]
    timeout: Duration,
    #[command(subcommand)]
    change: Option<Change>,
}

impl PlacementArgs {
    /// The pool to which the command gives a home region.
    pub(in crate::ctl) fn reference(&self) -> Option<Reference> {
        match self.change.as_ref()? {
            Change::Home { pool, place, .. } => {
                place.is_some().then(|| Reference::Pool(pool.clone()))
            }
            Change::Set { .. } => None,
        }
    }
}

#[derive(Clone, Debug, Subcommand)]
enum Change {
    /// Change how replicas are placed and moved, and who may join.
    Set {
        #[command(flatten)]
        settings: SettingsArgs,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Choose the zone, region or node that should lead a pool's shard.
    Home {
        /// The part of a target's name before the first "/".
        pool: String,
        /// The zone, the region, or the number of the node.
        #[arg(required_unless_present = "clear", value_parser = NonEmptyStringValueParser::new())]
        place: Option<String>,
        /// Take back the home that was set for this pool.
        #[arg(long, conflicts_with = "place")]
        clear: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
}

#[derive(Clone, Debug, Args)]
#[group(required = true)]
struct SettingsArgs {
    /// Replicas per shard: 1, 3 or 5.
    #[arg(long)]
    replicas: Option<u32>,
    /// Shards that move at a time; 0 begins no move.
    #[arg(long)]
    moves: Option<u32>,
    /// MiB per second that each node sends to replicas that catch up.
    #[arg(long, value_name = "MIB")]
    move_mib_per_s: Option<u32>,
    /// Whether a node may join only after `member add` or `member replace`.
    #[arg(long, value_name = "BOOL")]
    invitation_only: Option<bool>,
}

pub(in crate::ctl) async fn run(
    client: &Client,
    args: PlacementArgs,
    form: Form,
) -> Result<String, CtlError> {
    // Whoever pauses the moves does not want to wait for them.
    let is_at_rest =
        |now: &Membership| now.settled || now.settings.is_some_and(|it| it.moves() == 0);
    let mut now = match args.change {
        None => client.members().await?,
        Some(Change::Set { settings, wait }) => {
            let decided = client.set_placement(PlacementSettings {
                replicas: settings.replicas,
                moves: settings.moves,
                move_mib_per_s: settings.move_mib_per_s,
                invitation_only: settings.invitation_only,
            });
            wait.until(client, decided.await?, is_at_rest).await?
        }
        Some(Change::Home {
            pool, place, wait, ..
        }) => {
            let decided = client.set_home(&pool, place.as_deref()).await?;
            wait.until(client, decided, is_at_rest).await?
        }
    };
    if args.wait {
        // The catalog alone is settled without a quorum too, and so is a founder that still waits for the others.
        let is_done = |now: &Membership| now.settled && converge::leaderless(now) == 0;
        now = converge::until(client, now, args.timeout, is_done).await?;
    }
    Ok(show::placement(&now, form))
}
