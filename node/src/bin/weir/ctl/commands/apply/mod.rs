//! `apply` and `rollback`: show the changes of a policy, then replace only the version they were shown against.
//!
//! `prices.rs` changes only the prices of a policy, in the same way. `export` prints what `apply` reads.

pub(in crate::ctl) mod prices;

use crate::ctl::progress::Progress;
use crate::ctl::show;
use crate::ctl::unknown::{self, Reference};
use crate::ctl::{CtlError, Form, confirm};
use clap::Args;
use futures::{StreamExt, stream};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use weir_admission::Rules;
use weir_client::{Client, Error};
use weir_node::admin::targets::summary::Planned;
use weir_node::exit::Exit;
use weir_node::file_arg;
use weir_node::limits::TOML_FILE_BYTES_MAX;
use weir_node::plural::counted;
use weir_node::toml_text;
use weir_policy::diff::changes;
use weir_policy::{FileTarget, Mistake, write_span};
use weir_proto::convert;
use weir_proto::v1 as wire;

/// Puts in flight. Each waits for three commits, two of them for the audit trail; together they share the syncs.
const PUTS_AT_ONCE: usize = 16;

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct ApplyArgs {
    /// The policy file: TOML with one or more [[target]]; `-` reads standard input.
    #[allow(rustdoc::broken_intra_doc_links, reason = "this is the text of --help")]
    #[arg(short, long, value_name = "FILE")]
    pub(in crate::ctl) file: PathBuf,
    /// Only validate the file. Needs no cluster.
    #[arg(long, conflicts_with = "ChangeArgs")]
    check: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct RollbackArgs {
    /// The target.
    target: String,
    /// The version to restore, as a new version.
    version: u64,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct ExportArgs {
    /// The target.
    target: String,
    /// One of its versions. Default: the one in force.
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

/// Plans to replace the version `in_force` of a policy, and warns if that closes the target for a while or opens it
/// wide.
fn plan(
    target: String,
    in_force: u64,
    old: Option<&wire::Policy>,
    policy: wire::Policy,
) -> Planned {
    let plain = starting_full(old, &policy).map(|it| (&it.name, &it.dimension, it.per_us));
    let shared =
        shared_starting_full(old, &policy).map(|it| (&it.name, &it.dimension, it.per_us()));
    for (name, dimension, per_us) in plain.chain(shared) {
        eprintln!(
            "warning: {target}: past use of {dimension:?} is unknown, so limit {name:?} starts as used up if the \
             target is busy, for {}; initial_use = \"empty\" starts it unused",
            write_span(per_us)
        );
    }
    for (limit, known) in lengthened(old, &policy) {
        eprintln!(
            "warning: {target}: use of {:?} from more than {} ago is unknown, so limit {:?} counts {} more units \
             if the target is busy, for {}; initial_use = \"empty\" counts only what is known",
            limit.dimension,
            write_span(known.per_us),
            limit.name,
            known.cap,
            write_span(limit.per_us - known.per_us)
        );
    }
    for dimension in no_longer_limited(old, &policy) {
        eprintln!(
            "warning: {target}: no limit counts {dimension:?} any more, so calls may use any amount of it; under \
             version 1 of the rules (see `weir ctl status`) calls that name it are refused"
        );
    }
    if old.is_some_and(|old| !old.prices.is_empty()) && policy.prices.is_empty() {
        eprintln!(
            "warning: {target}: its prices are removed, so calls are no longer booked in the ledger; `weir ctl export` \
             prints the policy with them"
        );
    }
    Planned::new(target, in_force, old, policy)
}

pub(in crate::ctl) async fn apply(
    client: &Client,
    args: ApplyArgs,
    form: Form,
) -> Result<(String, Exit), CtlError> {
    let targets = read(&args.file)?;
    for target in &targets {
        for warning in target.warnings() {
            eprintln!("warning: {}: {warning}", target.name);
        }
    }
    if args.check {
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
    let mut planned = Vec::new();
    {
        let _progress = Progress::start("the current policies");
        for target in targets {
            let in_force = match client.get_target(&target.name).await {
                Ok(in_force) => Some(in_force),
                Err(Error::TargetUnknown { .. }) => None,
                Err(error) => return Err(error.into()),
            };
            let policy = target.spelt_out().unwrap_or(target.policy);
            let old = in_force.unwrap_or_default();
            let plan = plan(target.name, old.version, old.policy.as_ref(), policy);
            for (what, name) in no_longer_for_terms(&old, &plan.policy) {
                eprintln!(
                    "warning: {}: the {what} {name:?} is removed, so what `weir ctl tenant` has set under that name no \
                     longer applies; keep the name, or set it again",
                    plan.target
                );
            }
            // Only a policy that changes ends a hold.
            if old.held_for_us > 0 && plan.changes.is_empty() {
                let hold = show::hold(&plan.target, old.held_for_us);
                eprintln!("warning: {}: still {hold}", plan.target);
            }
            planned.push(plan);
        }
    }
    carry_out(client, planned, &args.change, form).await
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
    let policy = wanted.policy.clone().unwrap_or_default();
    let (version, old) = (in_force.version, in_force.policy.as_ref());
    let planned = plan(args.target, version, old, policy);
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

/// True if the limit remembers when its calls started, and needs that from an earlier limit to inherit its use.
fn has_log(limit: &wire::Limit) -> bool {
    match limit.kind() {
        wire::LimitKind::Unspecified | wire::LimitKind::Sliding => true,
        wire::LimitKind::Bucket => false,
    }
}

/// Limits of an existing target whose past use the cluster does not know: their dimension was not counted, or not for
/// long enough. The rules for this are in `admission/src/meters/change.rs`.
fn starting_full<'a>(
    old: Option<&'a wire::Policy>,
    new: &'a wire::Policy,
) -> impl Iterator<Item = &'a wire::Limit> {
    let counted = |old: &wire::Policy, limit: &wire::Limit| {
        let mut known = old.limits.iter();
        known.any(|known| {
            known.dimension == limit.dimension
                && (has_log(known) || !has_log(limit))
                && known.per_us.saturating_mul(2) >= limit.per_us
        })
    };
    new.limits.iter().filter(move |limit| {
        limit.initial_use() == wire::InitialUse::Full && old.is_some_and(|old| !counted(old, limit))
    })
}

/// The same for scoped limits with one account, which inherit only from other scoped ones. The rules for this are in
/// `admission/src/accounts/change.rs`.
fn shared_starting_full<'a>(
    old: Option<&'a wire::Policy>,
    new: &'a wire::Policy,
) -> impl Iterator<Item = &'a wire::ScopedLimit> {
    new.scoped_limits.iter().filter(move |limit| {
        let is_paced =
            [wire::ScopedKind::Sliding, wire::ScopedKind::Bucket].contains(&limit.kind());
        let is_other = |known: &wire::ScopedLimit| known.dimension != limit.dimension;
        is_paced
            && limit.each.is_none()
            && limit.enforce != Some(false)
            && limit.initial_use() == wire::InitialUse::Full
            && old.is_some_and(|old| old.scoped_limits.iter().all(is_other))
    })
}

/// Sliding limits whose period is up to twice the longest that counted their dimension, each with that old limit.
fn lengthened<'a>(
    old: Option<&'a wire::Policy>,
    new: &'a wire::Policy,
) -> impl Iterator<Item = (&'a wire::Limit, &'a wire::Limit)> {
    new.limits
        .iter()
        .filter(|it| has_log(it))
        .filter_map(move |limit| {
            let logs = old?.limits.iter().filter(|it| has_log(it));
            let known = logs
                .filter(|it| it.dimension == limit.dimension)
                .max_by_key(|it| it.per_us)?;
            let longer =
                known.per_us < limit.per_us && limit.per_us <= known.per_us.saturating_mul(2);
            (longer && limit.initial_use() == wire::InitialUse::Full).then_some((limit, known))
        })
}

/// Dimensions whose last limit is removed.
fn no_longer_limited<'a>(old: Option<&'a wire::Policy>, new: &wire::Policy) -> BTreeSet<&'a str> {
    fn limited(policy: &wire::Policy) -> BTreeSet<&str> {
        let plain = policy.limits.iter().map(|it| it.dimension.as_str());
        let scoped = policy.scoped_limits.iter().map(|it| it.dimension.as_str());
        plain.chain(scoped).collect()
    }
    let (mut removed, kept) = (old.map(limited).unwrap_or_default(), limited(new));
    removed.retain(|dimension| !kept.contains(dimension));
    removed
}

/// The tiers and the limits with `each` that are removed from a target at which tenants have terms.
fn no_longer_for_terms<'a>(
    old: &'a wire::Target,
    new: &wire::Policy,
) -> BTreeSet<(&'static str, &'a str)> {
    fn names(policy: &wire::Policy) -> BTreeSet<(&'static str, &str)> {
        let tiers = policy.tiers.keys().map(|it| ("tier", it.as_str()));
        let limits = policy.scoped_limits.iter().filter(|it| it.each.is_some());
        tiers
            .chain(limits.map(|it| ("limit", it.name.as_str())))
            .collect()
    }
    let has_terms = old
        .accounts
        .as_ref()
        .is_some_and(|it| it.tenants_with_terms > 0);
    let old = old.policy.as_ref().filter(|_| has_terms);
    let (mut removed, kept) = (old.map(names).unwrap_or_default(), names(new));
    removed.retain(|name| !kept.contains(name));
    removed
}

/// A node that is older than a key drops it in silence, and would put the rest: a budget would be missing. Without a
/// status this is not checked; newer nodes refuse what their cluster cannot do yet.
async fn check_nodes(client: &Client, planned: &[Planned]) -> Result<(), CtlError> {
    let needed = planned.iter().filter_map(|one| {
        let needed = convert::policy::read(&one.policy).ok()?.rules_needed();
        (needed > Rules::V3 && !one.changes.is_empty()).then_some((needed, &one.target))
    });
    let Some((needed, target)) = needed.max() else {
        return Ok(());
    };
    let needed = needed.number();
    let nodes = client.status().await.unwrap_or_default().nodes;
    let mut old = nodes
        .iter()
        .filter(|it| it.reachable && it.newest_rules < needed);
    old.next().map_or(Ok(()), |node| {
        Err(CtlError::Refused(format!(
            "target {target:?} needs version {needed} of the rules, which node {} does not know; upgrade every \
             node, then run `weir ctl upgrade`",
            node.node_id
        )))
    })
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
    if args.dry_run {
        return Ok((show::planned(&planned, args.defaults, form), Exit::Success));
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
    let mut applied = Vec::new();
    let mut exit = Exit::Success;
    let puts = stream::iter(planned).map(|planned| async move {
        let expected = args.expect_version.unwrap_or(planned.in_force);
        (put(client, &planned, expected).await, planned)
    });
    let mut puts = puts.buffered(PUTS_AT_ONCE);
    while let Some((result, planned)) = puts.next().await {
        let result = result.map_err(|error| {
            exit = error.exit();
            error.to_string()
        });
        applied.push(planned.with_result(result));
    }
    Ok((show::applied(&applied, form), exit))
}

async fn put(
    client: &Client,
    planned: &Planned,
    expected: u64,
) -> Result<wire::PutTargetResponse, CtlError> {
    let policy = planned.policy.clone();
    let answer = client
        .put_target(&planned.target, policy, Some(expected))
        .await;
    match answer {
        Ok(put) => Ok(put),
        Err(conflict @ Error::Conflict { .. }) => {
            // If the first answer was lost, the client's retry conflicts with its own success.
            let now = client.get_target(&planned.target).await?;
            let own = now.version == expected.saturating_add(1)
                && changes(now.policy.as_ref(), &planned.policy).is_empty();
            if own {
                Ok(wire::PutTargetResponse {
                    version: now.version,
                    changed: true,
                })
            } else {
                Err(conflict.into())
            }
        }
        Err(error) => Err(error.into()),
    }
}

/// Reads a file and lists all its errors by line.
fn read(file: &Path) -> Result<Vec<FileTarget>, CtlError> {
    let name = file.display();
    let bytes = file_arg::read(file, TOML_FILE_BYTES_MAX);
    let bytes = bytes.map_err(|error| CtlError::Usage(format!("{name}: {error}")))?;
    let targets = toml_text::decode(&bytes)
        .and_then(weir_policy::parse)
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

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(name: &str, per_s: u64, kind: wire::LimitKind) -> wire::Limit {
        wire::Limit {
            name: name.to_owned(),
            dimension: "tokens".to_owned(),
            cap: 100,
            per_us: per_s * 1_000_000,
            kind: kind.into(),
            initial_use: wire::InitialUse::Full.into(),
            ..wire::Limit::default()
        }
    }

    fn policy(limits: &[&wire::Limit]) -> wire::Policy {
        wire::Policy {
            limits: limits.iter().copied().cloned().collect(),
            ..wire::Policy::default()
        }
    }

    #[test]
    fn limits_that_count_one_more_cap_are_found() {
        let sliding = |per_s| policy(&[&limit("limit", per_s, wire::LimitKind::Sliding)]);
        let found =
            [60, 61, 120, 121].map(|per_s| lengthened(Some(&sliding(60)), &sliding(per_s)).count());
        assert_eq!(found, [0, 1, 1, 0]);
    }

    #[test]
    fn limits_that_start_as_used_up_are_found() {
        let sliding = |per_s| limit("limit", per_s, wire::LimitKind::Sliding);
        let bucket = limit("limit", 60, wire::LimitKind::Bucket);
        for (old, new, warns) in [
            (&sliding(60), &sliding(120), false),
            (&sliding(60), &sliding(121), true),
            (&sliding(60), &bucket, false),
            (&bucket, &bucket, false),
            (&bucket, &sliding(60), true),
        ] {
            let (old, new) = (policy(&[old]), policy(&[new]));
            assert_eq!(
                starting_full(Some(&old), &new).count(),
                usize::from(warns),
                "{old:?} {new:?}"
            );
            assert_eq!(
                starting_full(None, &new).count(),
                0,
                "a new target starts empty"
            );
        }
    }

    #[test]
    fn scoped_limits_count_for_the_warnings() {
        let with = |keys: &str| {
            let limit = format!("limit = [{{ dimension = 'd', cap = 1, per = '1m', {keys} }}]");
            let text = format!("[[target]]\nname = 't'\npriority = [['p', 1]]\n{limit}");
            weir_policy::parse(&text).unwrap()[0].spelt_out().unwrap()
        };
        let plain = with("");
        for (keys, warnings) in [
            ("only.model = 'm'", 1),
            ("only.model = 'm', initial_use = 'empty'", 0),
            ("each = 'tenant'", 0),
            ("kind = 'fixed'", 0),
        ] {
            let new = with(keys);
            assert_eq!(shared_starting_full(Some(&plain), &new).count(), warnings);
            assert_eq!(shared_starting_full(Some(&new), &new).count(), 0);
            assert!(no_longer_limited(Some(&plain), &new).is_empty());
        }
    }

    #[test]
    fn names_that_terms_may_refer_to_are_missed() {
        let named = |name: &str| {
            let limit = format!(
                "{{ name = '{name}', each = 'tenant', dimension = 'd', cap = 1, per = '1m' }}"
            );
            let text = format!(
                "[[target]]\nname = 't'\npriority = [['p', 1]]\ntiers.{name} = []\nlimit = [{limit}]"
            );
            weir_policy::parse(&text).unwrap()[0].spelt_out().unwrap()
        };
        let both = vec![("limit", "old"), ("tier", "old")];
        for (tenants_with_terms, new, missed) in
            [(1, "new", both), (1, "old", vec![]), (0, "new", vec![])]
        {
            let old = wire::Target {
                policy: Some(named("old")),
                accounts: Some(wire::Accounts {
                    tenants_with_terms,
                    ..wire::Accounts::default()
                }),
                ..wire::Target::default()
            };
            assert_eq!(
                Vec::from_iter(no_longer_for_terms(&old, &named(new))),
                missed
            );
        }
    }

    #[test]
    fn another_order_of_limits_is_no_change() {
        let minute = limit("minute", 60, wire::LimitKind::Sliding);
        let day = limit("day", 86_400, wire::LimitKind::Sliding);
        let old = policy(&[&minute, &day]);
        let planned = Planned::new("a/x".into(), 1, Some(&old), policy(&[&day, &minute]));
        assert!(planned.changes.is_empty());
        assert_eq!(planned.policy, old);
    }
}
