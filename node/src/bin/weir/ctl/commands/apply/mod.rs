//! `apply` and `rollback`: show the changes of a policy, then replace only the version they were shown against.
//!
//! `prices.rs` changes only the prices of a policy, in the same way. `export` prints what `apply` reads, and
//! `delete.rs` removes it. The planner of the node's library makes and puts the plans, with the requests in `cluster.rs`.
//! Other commands apply a file through `unattended.rs`.

mod cluster;
pub(in crate::ctl) mod delete;
pub(in crate::ctl) mod prices;
pub(in crate::ctl) mod unattended;

use self::cluster::{PUTS_AT_ONCE, READS_AT_ONCE, Remote, pace};
use crate::ctl::progress::Progress;
use crate::ctl::show;
use crate::ctl::unknown::{self, Reference};
use crate::ctl::{CtlError, Form, confirm};
use clap::Args;
use std::path::{Path, PathBuf};
use weir_client::Client;
use weir_config::limits::TOML_FILE_BYTES_MAX;
use weir_node::admin::planner::{self, AfterFailure, Planned, Warning};
use weir_node::exit::Exit;
use weir_node::file_arg;
use weir_node::plural::{counted, quoted};
use weir_node::toml_text;
use weir_policy::prices::Tables;
use weir_policy::{FileTarget, Mistake};
use weir_proto::convert;
use weir_proto::v1 as wire;
use weir_provider::Profiles;

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct ApplyArgs {
    /// The policy file: TOML with one or more [[target]]; `-` reads standard input.
    #[allow(rustdoc::broken_intra_doc_links, reason = "this is the text of --help")]
    #[arg(short, long, value_name = "FILE")]
    pub(in crate::ctl) file: PathBuf,
    /// Only validate the file. Needs no cluster.
    #[arg(long, conflicts_with = "ChangeArgs")]
    check: bool,
    /// Show what would change, and what the new policies would have done with the calls of the last minutes. Changes
    /// nothing.
    #[arg(long, conflicts_with_all = ["check", "expect_version", "yes"])]
    what_if: bool,
    /// Apply the file even if it drops a limit of credit. All balances in that limit are then lost.
    #[arg(long, conflicts_with_all = ["check", "what_if"])]
    drop_credit: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct RollbackArgs {
    /// The target.
    target: String,
    /// The version to restore, as a new version.
    version: u64,
    /// Restore the version even if that drops a limit of credit. All balances in that limit are then lost.
    #[arg(long)]
    drop_credit: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct ExportArgs {
    /// The target.
    target: String,
    /// The version to print. Default: the version in force.
    version: Option<u64>,
}

/// How a change is made.
#[derive(Clone, Debug, Args)]
struct ChangeArgs {
    /// Show what would change, and change nothing.
    #[arg(long, visible_alias = "diff")]
    dry_run: bool,
    /// For new targets and limits, also show keys that keep their defaults. JSON always includes them.
    #[arg(long)]
    defaults: bool,
    /// Replace only this version; 0 means the target must not exist. Default: the version that the changes are shown
    /// against.
    #[arg(long, value_name = "N")]
    expect_version: Option<u64>,
    /// Do not ask for confirmation. It is asked only if standard input is a terminal.
    #[arg(short, long)]
    yes: bool,
}

/// Prints the warnings of a plan that depend on the cluster.
fn warn(plan: &Planned) {
    let target = &plan.target;
    for warning in &plan.warnings {
        match warning {
            // These were printed before the cluster was asked, since `--check` needs them too.
            Warning::OfFile(_) => {}
            Warning::OfEffect(sentence) => eprintln!("warning: {target}: {sentence}"),
            Warning::Note(sentence) => eprintln!("note: {target}: {sentence}"),
            Warning::StillHeld(held) => {
                let own = (held.held_for_us > 0).then(|| show::hold(target, held.held_for_us));
                for hold in own.into_iter().chain(show::provider_holds(held)) {
                    eprintln!("warning: {target}: still {hold}");
                }
            }
        }
    }
}

/// Prints the warnings that follow from a policy alone.
fn warn_of_file(target: &FileTarget) {
    for warning in target.warnings() {
        eprintln!("warning: {}: {warning}", target.name);
    }
}

/// Warns of the profiles of upstreams that are not built in. Only a node can tell whether it has them, and `--check` asks none.
fn warn_of_profiles(target: &FileTarget) {
    for upstream in &target.policy.upstreams {
        let Some(profile) = &upstream.profile else {
            continue;
        };
        let built_in = Profiles::built_in();
        if built_in.get(profile).is_none() {
            eprintln!(
                "warning: {}: upstream {:?}: the profile {profile:?} is unknown, unless the nodes have it in node.profiles_dir; \
                 those built in are {}",
                target.name,
                upstream.name,
                quoted(built_in.names())
            );
        }
    }
}

pub(in crate::ctl) async fn apply(
    client: &Client,
    args: ApplyArgs,
    form: Form,
) -> Result<(String, Exit), CtlError> {
    let targets = read(client, &args).await?;
    apply_targets(client, targets, args, form).await
}

async fn apply_targets(
    client: &Client,
    targets: Vec<FileTarget>,
    args: ApplyArgs,
    form: Form,
) -> Result<(String, Exit), CtlError> {
    for target in &targets {
        eprint!("{}", show::import_notes(&target.notes));
        warn_of_file(target);
    }
    if args.check {
        targets.iter().for_each(warn_of_profiles);
        let text = format!(
            "{}: {}, no errors found",
            args.file.display(),
            counted(targets.len(), "target")
        );
        return Ok((show::done(form, &text), Exit::Success));
    }
    if args.change.expect_version.is_some() && targets.len() != 1 {
        return Err(CtlError::usage(
            "--expect-version needs a file with exactly one target",
        ));
    }
    let mut planned = {
        let _progress = Progress::start("the current policies");
        let pace = pace(client, targets.len(), READS_AT_ONCE).await?;
        planner::plan_all(&Remote::new(client), targets, pace).await?
    };
    for plan in &mut planned {
        plan.drop_credit = args.drop_credit;
        warn(plan);
    }
    if args.what_if {
        return what_if(client, &planned, args.change.defaults, form).await;
    }
    carry_out(client, planned, &args.change, form).await
}

/// Replays the targets that would change. If none would, it replays all, which shows how near a replay comes.
async fn what_if(
    client: &Client,
    planned: &[Planned],
    defaults: bool,
    form: Form,
) -> Result<(String, Exit), CtlError> {
    check_nodes(client, planned).await?;
    let _progress = Progress::start("the replays");
    let is_unchanged = |plan: &Planned| plan.changes.is_empty();
    let replays_all = planned.iter().all(is_unchanged);
    let mut replays = Vec::new();
    for plan in planned {
        replays.push(if is_unchanged(plan) && !replays_all {
            None
        } else {
            Some(client.replay(&plan.target, plan.policy.clone()).await?)
        });
    }
    Ok((
        show::what_if(planned, &replays, defaults, form),
        Exit::Success,
    ))
}

pub(in crate::ctl) async fn rollback(
    client: &Client,
    args: RollbackArgs,
    form: Form,
) -> Result<(String, Exit), CtlError> {
    let versions = {
        let _progress = Progress::start("the versions");
        client.list_versions(&args.target).await?
    };
    let in_force = find_version(&args.target, &versions, None)?;
    let wanted = find_version(&args.target, &versions, Some(args.version))?;
    // A stored policy has all its defaults filled in, so the warnings are those of the file that `export` prints for it.
    let file = weir_policy::parse(&show::exported(&args.target, wanted, Form::Table));
    file.iter().flatten().for_each(warn_of_file);
    let policy = wanted.policy.clone().unwrap_or_default();
    let (version, old) = (in_force.version, in_force.policy.as_ref());
    let mut planned = Planned::new(args.target, version, old, policy);
    // The versions lack terms and holds. A rollback must not fail for want of a warning.
    if let Ok(state) = client.get_target(&planned.target).await {
        planned.warn_of_state(&state);
    }
    planned.drop_credit = args.drop_credit;
    let cluster = Remote::new(client);
    planner::preview(&cluster, &mut planned).await;
    planner::warn_of_webhooks(&cluster, std::slice::from_mut(&mut planned)).await;
    planner::warn_of_confined(&cluster, std::slice::from_mut(&mut planned)).await;
    warn(&planned);
    carry_out(client, vec![planned], &args.change, form).await
}

pub(in crate::ctl) async fn export(
    client: &Client,
    args: ExportArgs,
    form: Form,
) -> Result<String, CtlError> {
    let versions = client.list_versions(&args.target).await?;
    let wanted = find_version(&args.target, &versions, args.version)?;
    Ok(show::exported(&args.target, wanted, form))
}

/// The version with this number, or without one the version in force.
fn find_version<'a>(
    target: &str,
    versions: &'a [wire::PolicyVersion],
    number: Option<u64>,
) -> Result<&'a wire::PolicyVersion, CtlError> {
    let mut all = versions.iter();
    let found = all.find(|one| number.is_none_or(|number| one.version == number));
    found.ok_or_else(|| {
        let known: Vec<String> = versions.iter().map(|one| one.version.to_string()).collect();
        CtlError::Refused(format!(
            "target {target:?} has no version {}; known versions: {}",
            number.unwrap_or_default(),
            known.join(", ")
        ))
    })
}

/// A node that is older than a key drops it in silence, and would put the rest: a budget would be missing. Without a
/// status this is not checked; newer nodes refuse what their cluster cannot do yet.
async fn check_nodes(client: &Client, planned: &[Planned]) -> Result<(), CtlError> {
    let changed = planned.iter().filter(|one| !one.changes.is_empty());
    let policies =
        changed.filter_map(|one| Some((convert::policy::read(&one.policy).ok()?, &one.target)));
    let newest = policies.max_by_key(|(policy, _)| policy.rules_needed());
    let Some((policy, target)) = newest.filter(|(it, _)| it.rules_needed().has_accounts()) else {
        return Ok(());
    };
    let (needed, keys) = (
        policy.rules_needed().number(),
        convert::needs::newest_keys(&policy),
    );
    let nodes = client.status().await.unwrap_or_default().nodes;
    let mut old = nodes
        .iter()
        .filter(|it| it.reachable && it.newest_rules < needed);
    old.next().map_or(Ok(()), |node| {
        Err(CtlError::Refused(format!(
            "target {target:?} needs version {needed} of the rules, which node {} does not know; upgrade every \
             node, then run `weir ctl upgrade`, or leave out its {keys}",
            node.node_id
        )))
    })
}

/// Why the cluster would refuse some of these plans, if any loses credit that it may not.
fn credit_at_stake(planned: &[Planned]) -> Option<String> {
    let losing = planned.iter().filter(|it| it.refused_credit().is_some());
    let targets = quoted(losing.map(|it| it.target.as_str()));
    (!targets.is_empty())
        .then(|| format!("a change that loses credit at {targets} needs --drop-credit"))
}

/// Shows the plan, asks for confirmation and applies the changes.
async fn carry_out(
    client: &Client,
    planned: Vec<Planned>,
    args: &ChangeArgs,
    form: Form,
) -> Result<(String, Exit), CtlError> {
    check_nodes(client, &planned).await?;
    let homes = planned.iter().filter_map(|one| {
        let (target, place) = (one.target.clone(), one.policy.home.clone()?);
        Some(Reference::Home { target, place })
    });
    unknown::warn(client, &Vec::from_iter(homes)).await;
    let refusal = credit_at_stake(&planned);
    if args.dry_run {
        if let Some(refusal) = refusal {
            eprintln!("warning: {refusal}");
        }
        for Planned {
            target, in_force, ..
        } in &planned
        {
            if let Some(expected) = args.expect_version.filter(|it| it != in_force) {
                eprintln!(
                    "warning: {target}: --expect-version is {expected}, but the target is at version {in_force}, so a \
                     change would be refused"
                );
            }
        }
        return Ok((show::planned(&planned, args.defaults, form), Exit::Success));
    }
    if let Some(refusal) = refusal {
        return Err(CtlError::Usage(format!("nothing changed: {refusal}")));
    }
    let changed = planned.iter().filter(|one| !one.changes.is_empty()).count();
    let asks = changed > 0 && !args.yes && confirm::can_ask();
    if asks || (form == Form::Table && changed > 0) {
        eprint!("{}", show::planned(&planned, args.defaults, Form::Table));
    }
    let question = format!("change {}?", counted(changed, "target"));
    if asks && !confirm::on_terminal(&question) {
        return Err(CtlError::Refused("nothing changed".into()));
    }
    let _progress = Progress::start("the cluster to apply the policies");
    let pace = pace(client, planned.len(), PUTS_AT_ONCE).await?;
    let (cluster, expected) = (Remote::new(client), args.expect_version);
    let results = planner::put_all(&cluster, planned, expected, pace, AfterFailure::Continue);
    let mut applied = Vec::new();
    let mut exit = Exit::Success;
    for one in results.await {
        let result = one.result.map_err(CtlError::from).map_err(|error| {
            exit = error.exit();
            error.to_string()
        });
        applied.push(one.planned.with_result(result));
    }
    Ok((show::applied(&applied, form), exit))
}

/// Reads the policy file, with as much of the tables that it names as the cluster can take.
async fn read(client: &Client, args: &ApplyArgs) -> Result<Vec<FileTarget>, CtlError> {
    let file = &args.file;
    let text = &read_text(file)?;
    let mut tables = prices::tables_beside(file);
    // A wrong file is reported before the cluster is asked, so it may be parsed twice.
    let targets = parse(file, text, &mut tables)?;
    if args.check || !tables.is_used() || prices::takes_details(client).await? {
        return Ok(targets);
    }
    tables.plain = true;
    parse(file, text, &mut tables)
}

fn read_text(file: &Path) -> Result<String, CtlError> {
    let wrong = |message: String| CtlError::Usage(format!("{}: {message}", file.display()));
    let bytes = file_arg::read(file, TOML_FILE_BYTES_MAX).map_err(|it| wrong(it.to_string()))?;
    Ok(toml_text::decode(&bytes).map_err(wrong)?.to_owned())
}

/// Parses the text of a file, and lists all its errors by line.
fn parse(file: &Path, text: &str, tables: &mut Tables<'_>) -> Result<Vec<FileTarget>, CtlError> {
    let name = file.display();
    let targets = weir_policy::parse_with(text, tables)
        .map_err(|message| CtlError::Usage(format!("{name}: {message}")))?;
    let mut mistakes: Vec<String> = Vec::new();
    for target in &targets {
        for Mistake { line, message, .. } in target.mistakes() {
            let target = &target.name;
            mistakes.push(format!("{name}:{line}: target {target:?}: {message}"));
        }
    }
    if targets.is_empty() {
        mistakes.push(format!("{name}: no [[target]] found"));
    }
    if mistakes.is_empty() {
        Ok(targets)
    } else {
        Err(CtlError::Usage(mistakes.join("\n")))
    }
}
