//! `weir restore` and `weir recover`: the data directory of a new cluster, from what is left of an old one.
//!
//! Both read everything and print what they found before they write anything.

mod findings;
mod source;

use self::findings::Findings;
use super::{ServerArgs, block_on, overlays};
use crate::access::with_former_cluster;
use crate::delegate::carry_over_reports;
use crate::process::exit::Exit;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use weir_admission::{Micros, Rules, ShardId, State};
use weir_config::{Config, ConfigError, Purpose, Stated};
use weir_raft::backup::{NewCluster, Remains, RestoreError};
use weir_raft::{Host, IdentityError};
use weir_text::file_arg;
use weir_text::plural::named;

/// Arguments of `weir restore`.
#[derive(Clone, Debug, clap::Args)]
pub struct RestoreArgs {
    /// A file written by `weir ctl backup`, a pipe, or - for standard input.
    file: PathBuf,
    /// Check the file and show what would be restored, without writing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// Arguments of `weir recover`.
#[derive(Clone, Debug, clap::Args)]
pub struct RecoverArgs {
    /// The data directories of all surviving nodes, as they were when the nodes stopped.
    #[arg(value_name = "DIR", required = true)]
    survivors: Vec<PathBuf>,
    /// A backup, for shards of which no survivor has a newer copy; - for standard input.
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,
    /// Shards of which there is no copy, and which begin empty: their targets and use are lost. Separate with commas.
    #[arg(long, value_name = "SHARDS", value_delimiter = ',')]
    abandon: Vec<u32>,
    /// Write the new cluster, and mark the survivors' directories so that they never start again. Without it, only show
    /// what would be recovered.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Clone, Debug, clap::Args)]
struct CommonArgs {
    /// Trust the recorded use of limits whose period is longer than this, for example 1h. What the old cluster granted after
    /// that record can then be granted again. By default, every limit counts as used up for one period.
    #[arg(long, value_name = "PERIOD", value_parser = weir_policy::parse_span)]
    trust_above: Option<Micros>,
    #[command(flatten, next_help_heading = "The new node, as for `weir server`")]
    node: ServerArgs,
}

/// Restores a backup. Errors are printed to stderr.
pub fn restore(args: RestoreArgs) -> Exit {
    let args = RecoverArgs {
        survivors: Vec::new(),
        backup: Some(args.file),
        abandon: Vec::new(),
        yes: !args.dry_run,
        common: args.common,
    };
    run("restore", &args)
}

/// Recovers a cluster that has lost its majority. Errors are printed to stderr.
pub fn recover(args: &RecoverArgs) -> Exit {
    run("recover", args)
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error(transparent)]
    Source(#[from] source::Error),
    #[error("{0}; a directory that cannot be read can be left out of `weir recover`")]
    Survivor(RestoreError),
    #[error("there is no copy of {}: name more directories, or use --backup or --abandon", named("shard", .0))]
    NoCopy(Vec<u32>),
    #[error(
        "--abandon: shard {0} is not among those without a copy; name only those that have lost \"everything\""
    )]
    NotLost(u32),
    #[error(
        "nothing was written; stop every node of the old cluster for good, then run this again with --yes"
    )]
    NotConfirmed,
    #[error(
        "only one of the backup and --config may read standard input; name a file for the other"
    )]
    StdinTwice,
    #[error("stdout: {0}")]
    Output(#[from] io::Error),
}

impl Error {
    fn exit(&self) -> Exit {
        match self {
            Error::Source(error) => error.exit(),
            Error::Config(_)
            | Error::NotLost(_)
            | Error::StdinTwice
            | Error::Restore(RestoreError::Unfit { .. } | RestoreError::Setup(_)) => Exit::Usage,
            Error::Restore(_)
            | Error::Survivor(_)
            | Error::NoCopy(_)
            | Error::NotConfirmed
            | Error::Output(_) => Exit::Failed,
        }
    }

    /// An error from reading the survivors. Those about damage were worded for a node that starts.
    fn of_survivor(error: RestoreError) -> Error {
        match error {
            RestoreError::Identity(IdentityError::Locked { .. })
            | RestoreError::Unfit { .. }
            | RestoreError::Setup(_) => Error::Restore(error),
            RestoreError::Identity(_)
            | RestoreError::Io { .. }
            | RestoreError::Log(_)
            | RestoreError::Snapshot(_) => Error::Survivor(error),
        }
    }
}

fn run(command: &str, args: &RecoverArgs) -> Exit {
    block_on(async {
        let Err(error) = try_run(command, args).await else {
            return Exit::Success;
        };
        eprintln!("error: {error}");
        error.exit()
    })
}

async fn try_run(command: &str, args: &RecoverArgs) -> Result<(), Error> {
    let is_stdin = |path: &Option<PathBuf>| path.as_deref().is_some_and(file_arg::is_stdin);
    if is_stdin(&args.backup) && is_stdin(&args.common.node.config) {
        return Err(Error::StdinTwice);
    }
    let (config, provenance) = Config::read(overlays(&args.common.node)?, Purpose::Restore)?;
    let stated = Stated::new(&config, &provenance);
    let (config, host) = (config.raft(), Host::real());
    let per_max = args.common.trust_above.unwrap_or(Micros::MAX);
    let unreadable = match args.survivors.len() {
        0 => Error::Restore,
        _ => Error::of_survivor,
    };
    let open = |path| source::open(path, &config.data_dir);
    let backup = args.backup.as_deref().map(open).transpose()?;
    let remains = Remains::with_backup(&config, &host, backup, &args.survivors)
        .await
        .map_err(unreadable)?;
    let shards = (0..remains.head().shards).map(ShardId);

    let mut findings = Findings::new(remains.head(), (host.wall)(), per_max);
    for shard in shards.clone() {
        let copy = remains.newest(shard).await.map_err(unreadable)?;
        findings.add(shard, copy.as_ref());
    }
    writeln!(io::stdout(), "{findings}")?;
    let mut warnings = provenance.warnings().to_vec();
    warnings.extend(stated.overruled_by_backup(remains.head()));
    warnings.extend(unused_flags(&args.common.node));
    if !args.yes
        && let Err(error) = NewCluster::check(&config, &host, remains.head())
    {
        warnings.push(format!("writing the new cluster would fail: {error}"));
    }
    for warning in warnings {
        eprintln!("warning: {warning}");
    }
    check_abandoned(&findings.lost, &args.abandon)?;
    match (args.yes, args.survivors.is_empty()) {
        (true, _) => {}
        (false, true) => return Ok(writeln!(io::stdout(), "nothing was written")?),
        (false, false) => return Err(Error::NotConfirmed),
    }

    let mut new = NewCluster::begin(&config, &host, remains.head().clone())?;
    new.edit_access(|it| with_former_cluster(it, remains.head().cluster_id()));
    keep_reports(&host, &args.survivors, &config.data_dir)?;
    // Read again, so that memory need not hold all shards.
    for shard in shards {
        let copy = remains.newest(shard).await?;
        let is_complete = copy.as_ref().is_some_and(|copy| copy.is_complete);
        let mut state = copy.map_or_else(|| State::with_rules(Rules::V1), |copy| copy.state);
        if !is_complete {
            state.assume_spent(per_max);
        }
        new.put(shard, &state).await?;
    }
    remains.retire().await?;
    let id = new
        .finish(command, findings.verbatim.into_targets())
        .await?;
    let (node, dir) = (config.node, config.data_dir.display());
    Ok(writeln!(
        io::stdout(),
        "wrote node {node} of the new cluster {id} to {dir}\n\
         start it, then the others on empty directories with --join\n\
         do not {command} on them too: each would be a cluster of its own, and grant every cap in full"
    )?)
}

/// Has the new node report the calls that the survivors have let through since they lost their majority.
fn keep_reports(host: &Host, survivors: &[PathBuf], data_dir: &Path) -> Result<(), Error> {
    let warn = |file: &Path, error| {
        let file = file.display();
        eprintln!("warning: {file}: {error}; the ungated calls in it are not charged");
    };
    let kept = carry_over_reports(&*host.disk, survivors, data_dir, warn);
    let path = data_dir.to_owned();
    let calls = kept.map_err(|source| RestoreError::Io { path, source })?;
    if calls > 0 {
        writeln!(
            io::stdout(),
            "ungated calls that the new node will report: {calls}"
        )?;
    }
    Ok(())
}

/// Warnings of flags that concern only a running node. They are accepted, so that one set of flags serves both commands.
fn unused_flags(node: &ServerArgs) -> impl Iterator<Item = String> + use<> {
    let given = [
        ("--profiles-dir", node.profiles_dir.is_some()),
        ("--log-format", node.log_format.is_some()),
        ("--otlp-endpoint", node.otlp_endpoint.is_some()),
        ("--insecure", node.insecure),
    ];
    let given = given.into_iter().filter(|(_, is_given)| *is_given);
    given.map(|(flag, _)| {
        format!("{flag} is not stored in the data directory; give it to `weir server`")
    })
}

/// The operator must name exactly the shards that are lost.
fn check_abandoned(lost: &[u32], abandoned: &[u32]) -> Result<(), Error> {
    if let Some(shard) = abandoned.iter().find(|shard| !lost.contains(shard)) {
        return Err(Error::NotLost(*shard));
    }
    let mut unnamed = lost.to_vec();
    unnamed.retain(|shard| !abandoned.contains(shard));
    if unnamed.is_empty() {
        Ok(())
    } else {
        Err(Error::NoCopy(unnamed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser as _;

    #[derive(clap::Parser)]
    struct Command {
        #[command(flatten)]
        node: ServerArgs,
    }

    #[test]
    fn flags_for_a_running_node_draw_a_warning() {
        for (flag, is_unused) in [
            ("--profiles-dir=profiles", true),
            ("--log-format=json", true),
            ("--otlp-endpoint=http://localhost:4317", true),
            ("--insecure", true),
            ("--data-dir=data", false),
        ] {
            let node = Command::try_parse_from(["restore", flag]).unwrap().node;
            let warnings = unused_flags(&node).count();
            assert_eq!(warnings, usize::from(is_unused), "{flag}");
        }
    }
}
