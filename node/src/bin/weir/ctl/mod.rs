//! `weir ctl`: the operator's commands.
//!
//! The commands reach a cluster through [`Client`], as any other program can, so routing and retries are the client's. One
//! invocation takes these steps:
//!
//! 1. [`run`] makes the client from `--server` and the [`credentials`].
//! 2. [`answer`] runs the command. One that is a single request is a line there; those with flags, questions or several
//!    requests have a file in [`commands`]. A change that is hard to undo is first put to the operator ([`confirm`]), and one that
//!    moves replicas is followed until it is complete ([`converge`]).
//! 3. [`show`] formats the result as a table or as JSON. The help explains the tables' [`columns`].
//! 4. The command's result is then improved where that is cheap. A name that the cluster accepted but that names nothing draws
//!    a warning, and an unknown target a list of similar ones ([`unknown`]). If the cluster did not answer, [`outage`] finds out
//!    what is behind each address.
//!
//! Scripts depend on three things. Answers go to stdout, and everything else, such as warnings and [`progress`], goes to
//! stderr. Nothing is asked unless standard input is a terminal. And the exit code ([`Exit`], chosen in [`error`]) tells a
//! refusal from a wrong flag and from an outage. An answer can be printed and still not be a success, as with a rejected call or
//! a list that lacks a shard.

mod args;
mod columns;
pub(crate) mod commands;
mod confirm;
mod connect;
mod converge;
mod credentials;
mod error;
mod http;
mod outage;
mod progress;
mod show;
mod unknown;
mod when;

pub(crate) use self::commands::apply::prices::{read as read_price_table, today};
pub(crate) use self::commands::apply::unattended::PolicyFile;
pub(crate) use self::error::CtlError;

use self::args::{AdmitArgs, CancelArgs, ExplainArgs, ReleaseArgs};
use self::commands::accounts::adjust::{self, AdjustArgs, AdjustmentsArgs};
use self::commands::accounts::ledger::{self, LedgerArgs};
use self::commands::accounts::spend::{self, SpendArgs};
use self::commands::accounts::tenant::{self, QuotaArgs, TenantArgs};
use self::commands::accounts::tenants::{self, ResetArgs, TenantsArgs};
use self::commands::apply::delete::{self, DeleteArgs};
use self::commands::apply::prices::{self, PricesCommand};
use self::commands::apply::{ApplyArgs, ExportArgs, RollbackArgs};
use self::commands::history::HistoryArgs;
use self::commands::leadership::DrainArgs;
use self::commands::member::MemberCommand;
use self::commands::placement::PlacementArgs;
use self::commands::upgrade::UpgradeArgs;
use self::commands::watch::WatchArgs;
use self::credentials::CredentialArgs;
use self::progress::Progress;
use self::unknown::Reference;
use crate::{output, strangers};
use clap::{Args, Subcommand, ValueEnum};
use std::path::{Path, PathBuf};
use weir_client::{Client, Options, OptionsError};
use weir_node::exit::{EXIT_CODES, Exit};

/// Place of the flags that all commands share in their help: after those of the command.
const LAST: usize = 100;
const DEFAULT_SERVER: &str = "127.0.0.1:7400";

/// Arguments of `weir ctl`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct CtlArgs {
    /// Client address of any node, as host:port; separate several with commas.
    #[arg(
        long,
        env = "WEIR_SERVER",
        default_value = DEFAULT_SERVER,
        value_delimiter = ',',
        global = true,
        display_order = LAST
    )]
    server: Vec<String>,
    /// The directory of `weir gateway --data`, from which the server and the admin's token are taken.
    #[arg(long = "data", id = "gateway_data", value_name = "DIR", global = true, display_order = LAST)]
    data: Option<PathBuf>,
    #[command(flatten)]
    credentials: CredentialArgs,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Form::Table, global = true, display_order = LAST)]
    output: Form,
    #[command(subcommand)]
    command: Command,
}

/// Output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Form {
    /// Human-readable.
    Table,
    /// Machine-readable.
    Json,
}

#[derive(Clone, Debug, Subcommand)]
enum Command {
    /// Create or replace the targets in a policy file, after showing the changes.
    Apply(ApplyArgs),
    /// List the keys of policy files with range, default and meaning. Needs no cluster.
    PolicyKeys,
    /// List a target's policy versions: the current one and up to 15 earlier ones.
    #[command(after_long_help = columns::VERSIONS)]
    Versions {
        /// The target.
        target: String,
    },
    /// Restore an earlier version of a policy, as a new version.
    Rollback(RollbackArgs),
    /// Print a target's policy as a policy file.
    Export(ExportArgs),
    /// Import the prices of models.
    #[command(subcommand)]
    Prices(PricesCommand),
    /// List the targets of all shards.
    #[command(after_long_help = columns::TARGETS)]
    Targets,
    /// Show one target: policy, use, queues, and what it knows of its provider's limits.
    #[command(after_long_help = columns::TARGET)]
    Target {
        /// The target.
        name: String,
    },
    /// Show live rates, queue lengths and use of every cap.
    #[command(visible_alias = "top", after_long_help = columns::WATCH)]
    Watch(WatchArgs),
    /// Show past use of a target: calls admitted and deferred and units used, per time step.
    #[command(after_long_help = columns::HISTORY)]
    History(HistoryArgs),
    /// Show what a tenant has left: each of its limits with use, remainder and reset.
    #[command(after_long_help = columns::QUOTA)]
    Quota(QuotaArgs),
    /// Change a tenant's tier, caps or billing day, reset its use, or delete it. Without a flag, show the tenant's terms and
    /// balances.
    Tenant(TenantArgs),
    /// List the tenants of a target, with what each has left and why it was last refused.
    #[command(after_long_help = columns::TENANTS)]
    Tenants(TenantsArgs),
    /// Top up a tenant's credit or cap, or charge or refund it, once for each id.
    Adjust(AdjustArgs),
    /// List a tenant's adjustments of the last 35 days, newest first.
    #[command(after_long_help = columns::ADJUSTMENTS)]
    Adjustments(AdjustmentsArgs),
    /// Forget what all tenants have used of one limit, after confirmation on a terminal.
    Reset(ResetArgs),
    /// Report what was spent in a month.
    Spend(SpendArgs),
    /// Show or export what each tenant has spent, and take it out of the ledger once it is billed.
    #[command(after_long_help = columns::LEDGER)]
    Ledger(LedgerArgs),
    /// End a target's holds after a Retry-After, a used-up quota or a billing error, so that calls start again.
    Resume {
        /// The target.
        target: String,
    },
    /// Remove a target, after confirmation on a terminal. Its past use is kept while a limit could still need it.
    Delete(DeleteArgs),
    /// Show nodes, shards, leaders, terms and log positions.
    #[command(after_long_help = columns::STATUS)]
    Status,
    /// List, add, remove or replace the nodes of the cluster.
    #[command(subcommand)]
    Member(MemberCommand),
    /// Show where replicas and leaders are and should be, or change that.
    #[command(after_long_help = columns::PLACEMENT)]
    Placement(PlacementArgs),
    /// Raise the feature level once every node runs the new program. There is no way back.
    Upgrade(UpgradeArgs),
    /// Manage who may do what: principals, their roles and their tokens.
    #[command(subcommand)]
    Access(commands::access::AccessCommand),
    /// Make, list and revoke the keys with which callers use a gateway.
    #[command(subcommand)]
    Key(commands::key::KeyCommand),
    /// Show who changed what, oldest first.
    Audit(commands::audit::AuditArgs),
    /// Save all shards, the catalog and the audit trail to a file, for `weir restore`.
    Backup {
        /// The file or pipe; - for standard output. An existing file is replaced once the new one is whole.
        file: PathBuf,
    },
    /// Ask once for admission of a call, as a worker does.
    Admit(AdmitArgs),
    /// Show how a call would be answered, which limit binds and what is ahead. Changes nothing.
    #[command(after_long_help = columns::EXPLAIN)]
    Explain(ExplainArgs),
    /// Release a grant, and report actual use or the provider's response.
    Release(ReleaseArgs),
    /// Cancel a waiting call, or return an unused grant.
    Cancel(CancelArgs),
    /// Hand a shard's leadership to another node. After ten minutes the shard's preferred node gets it back.
    Transfer {
        /// The shard.
        shard: u32,
        /// The new leader.
        node: u64,
    },
    /// Check that every shard keeps its majority without a node, before you stop it.
    OkToStop(commands::ok_to_stop::OkToStopArgs),
    /// Move all leaderships off a node and keep them off, for maintenance.
    Drain(DrainArgs),
    /// Allow a drained node to lead again.
    Undrain {
        /// The node.
        node: u64,
    },
}

impl Command {
    /// The names in the command that the cluster accepts whether they exist or not.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other commands check their names themselves"
    )]
    fn references(&self) -> Vec<Reference> {
        match self {
            Command::Access(command) => command.references(),
            Command::Key(command) => command.references(),
            Command::History(args) => vec![args.reference()],
            Command::Placement(args) => Vec::from_iter(args.reference()),
            _ => Vec::new(),
        }
    }

    /// The file that the command reads, if any.
    fn input(&self) -> Option<&Path> {
        if let Command::Prices(command) = self {
            return Some(command.file());
        }
        let Command::Apply(args) = self else {
            return None;
        };
        Some(&args.file)
    }

    /// True if the command asks questions or reports its own progress, which a [`Progress`] would write over.
    fn uses_terminal(&self) -> bool {
        if let Command::Tenant(args) = self {
            return args.delete;
        }
        matches!(
            self,
            Command::Access(commands::access::AccessCommand::Disable { .. })
                | Command::Apply(_)
                | Command::Rollback(_)
                | Command::Prices(_)
                | Command::Watch(_)
                | Command::Ledger(_)
                | Command::Reset(_)
                | Command::Delete(_)
                | Command::Member(_)
                | Command::OkToStop(_)
                | Command::Placement(_)
                | Command::Upgrade(_)
        )
    }
}

/// Runs a command and prints its answer.
pub(crate) async fn run(mut args: CtlArgs) -> Exit {
    match args
        .data
        .as_deref()
        .map(crate::gateway::Contact::in_dir)
        .transpose()
    {
        Ok(Some(contact))
            if args.server != [DEFAULT_SERVER] && args.server != [&*contact.server] =>
        {
            return failed(&CtlError::usage(
                "--data has another node than --server or WEIR_SERVER; keep one of them",
            ));
        }
        Ok(Some(contact)) => {
            args.server = vec![contact.server];
            args.credentials.default_to(contact.token_file, contact.ca);
        }
        Ok(None) => {}
        Err(message) => return failed(&CtlError::Usage(message)),
    }
    let servers = args.server.clone();
    let client = match client(&args) {
        Ok(client) => client,
        Err(error) => return failed(&error),
    };
    // Other commands would show this mistake by themselves, and are not slowed for it.
    if matches!(args.command, Command::Status | Command::Backup { .. })
        && let Some(mixture) = strangers::among(&client, &servers).await
    {
        if matches!(args.command, Command::Backup { .. }) {
            return failed(&CtlError::Usage(mixture.message));
        }
        eprintln!("warning: {}", mixture.message);
    }
    let references = args.command.references();
    let answered = answer(client.clone(), args).await;
    if answered.is_ok() {
        unknown::warn(&client, &references).await;
    }
    match answered {
        Ok((text, exit)) => match output::print(text) {
            Ok(()) => exit,
            Err(error) => {
                eprintln!("error: stdout: {error}");
                Exit::Failed
            }
        },
        Err(error) if error.exit() == Exit::Unavailable => {
            eprint!("{}", outage::explain(&client, &error, &servers).await);
            Exit::Unavailable
        }
        Err(error) => {
            let exit = failed(&error);
            if let Some(choices) = unknown::similar_targets(&client, &error).await {
                eprintln!("note: {choices}");
            }
            exit
        }
    }
}

fn failed(error: &CtlError) -> Exit {
    eprintln!("error: {error}");
    error.exit()
}

fn client(args: &CtlArgs) -> Result<Client, CtlError> {
    args.credentials.check_stdin(args.command.input())?;
    let mut options = args.credentials.add_to(Options::new(&args.server))?;
    if let Command::Admit(admit) = &args.command
        && let Some(region) = &admit.region
    {
        options = options.region(region);
    }
    Client::new(options).map_err(wrong_flag)
}

/// What is wrong with an option, under the name of its flag.
fn wrong_flag(error: OptionsError) -> CtlError {
    match error {
        OptionsError::Seed { seed, reason } => {
            CtlError::Usage(format!("--server {seed:?} is not host:port: {reason}"))
        }
        OptionsError::Range {
            option: "ca" | "cert" | "key" | "region",
            ..
        } => CtlError::Usage(format!("--{error}")),
        OptionsError::Seeds { .. } | OptionsError::Range { .. } | OptionsError::NoRuntime => {
            CtlError::usage(error)
        }
    }
}

/// The output and the exit code: a rejected call is an answer, but not a success.
async fn answer(client: Client, args: CtlArgs) -> Result<(String, Exit), CtlError> {
    let form = args.output;
    let _progress = (!args.command.uses_terminal()).then(|| Progress::start("the cluster"));
    let text = match args.command {
        Command::Apply(args) => return commands::apply::apply(&client, args, form).await,
        Command::Rollback(args) => return commands::apply::rollback(&client, args, form).await,
        Command::Watch(args) => return commands::watch::run(&client, args, form).await,
        Command::Member(command) => commands::member::run(&client, command, form).await?,
        Command::Placement(args) => commands::placement::run(&client, args, form).await?,
        Command::Upgrade(args) => commands::upgrade::run(&client, args, form).await?,
        Command::Access(command) => commands::access::run(&client, command, form).await?,
        Command::Key(command) => commands::key::run(&client, command, form).await?,
        Command::Audit(args) => commands::audit::run(&client, args, form).await?,
        Command::Export(args) => commands::apply::export(&client, args, form).await?,
        Command::Prices(command) => return prices::run(&client, command, form).await,
        Command::PolicyKeys => show::keys(form),
        Command::Versions { target } => {
            show::versions(&target, &client.list_versions(&target).await?, form)
        }
        Command::Targets => {
            let list = client.list_targets().await?;
            let exit = show::list_exit(&list);
            return Ok((show::targets(&list, form), exit));
        }
        Command::Target { name } => show::target(&client.get_target(&name).await?, form),
        Command::Delete(args) => delete::run(&client, args, form).await?,
        Command::Resume { target } => {
            let held_for = client.resume_target(&target).await?;
            show::resumed(&target, commands::direct::micros(held_for), form)
        }
        Command::Status => {
            let status = client.status().await?;
            let exit = show::status_exit(&status);
            return Ok((show::status(&status, form), exit));
        }
        Command::Backup { file } => commands::backup::backup(&client, &file, form).await?,
        Command::History(args) => return commands::history::history(&client, args, form).await,
        Command::Quota(args) => tenant::quota(&client, args, form).await?,
        Command::Tenant(args) => tenant::tenant(&client, args, form).await?,
        Command::Tenants(args) => tenants::list(&client, args, form).await?,
        Command::Adjust(args) => adjust::adjust(&client, args, form).await?,
        Command::Adjustments(args) => adjust::adjustments(&client, args, form).await?,
        Command::Reset(args) => tenants::reset(&client, args, form).await?,
        Command::Spend(args) => return spend::run(&client, args, form).await,
        Command::Ledger(args) => return ledger::run(&client, args, form).await,
        Command::Admit(args) => return commands::direct::admit(&client, args, form).await,
        Command::Explain(args) => commands::direct::explain(&client, args, form).await?,
        Command::Release(args) => return commands::direct::release(&client, args, form).await,
        Command::Cancel(args) => return commands::direct::cancel(&client, args, form).await,
        Command::Transfer { shard, node } => {
            commands::leadership::transfer(&client, shard, node, form).await?
        }
        Command::OkToStop(args) => commands::ok_to_stop::run(&client, args, form).await?,
        Command::Drain(args) => commands::leadership::drain(&client, args, form).await?,
        Command::Undrain { node } => commands::leadership::undrain(&client, node, form).await?,
    };
    Ok((text, Exit::Success))
}
