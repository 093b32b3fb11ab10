//! The output of `target` and `targets`.

use super::accounts::{amount, scoped};
use super::hold::reported_waits;
use super::{
    hold, incomplete, json, json_text, lines, providers, span, table, units, upstreams, word,
};
use crate::ctl::Form;
use weir_client::TargetList;
use weir_node::exit::Exit;
use weir_node::plural::counted;
use weir_policy::{Budget, provider_limit_settings, settings, upstream_prices};
use weir_proto::v1 as wire;

/// Limits that the summary of a target names, so that it fits the first screen of a terminal.
const USES_SHOWN: usize = 6;

/// A list that lacks a shard is not a success.
pub(in crate::ctl) fn list_exit(list: &TargetList) -> Exit {
    if list.missing_shards.is_empty() {
        Exit::Success
    } else {
        Exit::Unavailable
    }
}

/// One line per target.
pub(in crate::ctl) fn targets(list: &TargetList, form: Form) -> String {
    match form {
        Form::Json => json_text(&json::targets(&list.targets, &list.missing_shards)),
        Form::Table if list.targets.is_empty() && list.missing_shards.is_empty() => {
            "no targets\n".into()
        }
        Form::Table => {
            let mut table = table(&["TARGET", "VERSION", "SHARD", "USED", "WAITING", "GRANTS"]);
            for target in &list.targets {
                table.add_row([
                    target.name.clone(),
                    target.version.to_string(),
                    target.shard.to_string(),
                    uses(target).join(", "),
                    waiting(target),
                    target.grants.to_string(),
                ]);
            }
            let mut text = lines(&table);
            if !list.missing_shards.is_empty() {
                text += &format!("\n{}", incomplete(&list.missing_shards));
            }
            text
        }
    }
}

/// Each limit of a target in a few words, such as `rpm: 30/100`.
fn uses(target: &wire::Target) -> Vec<String> {
    let limits = target.policy.iter().flat_map(|policy| &policy.limits);
    let used = limits.zip(&target.limits).map(|(limit, seen)| {
        let [used, cap] = [seen.used, seen.cap].map(|it| amount(&limit.dimension, it));
        format!("{}: {used}/{cap}", seen.name)
    });
    let followed = providers::briefly(target, |used, cap| format!("{used}/{cap}"));
    used.chain(scoped::used(target)).chain(followed).collect()
}

/// Calls in the queue, and after a plus those that wait for an account.
fn waiting(target: &wire::Target) -> String {
    match target.accounts.as_ref().map_or(0, |it| it.blocked) {
        0 => target.waiting.to_string(),
        blocked => format!("{}+{blocked}", target.waiting),
    }
}

/// One target with its policy, use and queues.
pub(in crate::ctl) fn target(target: &wire::Target, form: Form) -> String {
    match form {
        Form::Json => json_text(&json::target(target)),
        Form::Table => text(target),
    }
}

fn text(target: &wire::Target) -> String {
    let policy = target.policy.clone().unwrap_or_default();
    let mut text = format!(
        "target {}, version {}, shard {}\n{} waiting, {}, {}{}\n",
        target.name,
        target.version,
        target.shard,
        target.waiting,
        counted(target.grants, "grant"),
        counted(target.tenants, "tenant"),
        target
            .returns_percent
            .map_or_else(String::new, |share| format!(
                "; {share} % of callers return"
            ))
    );
    if target.held_for_us > 0 {
        text += &format!("{}\n", hold(&target.name, target.held_for_us));
    }
    text += &reported_waits(target);
    text.extend(
        Budget::of(&policy)
            .map(|it| format!("each tenant has a budget of {it}, unless it has its own\n")),
    );
    let uses = uses(target);
    text.extend(uses.iter().take(USES_SHOWN).map(|it| format!("  {it}\n")));
    if let Some(more @ 1..) = uses.len().checked_sub(USES_SHOWN) {
        text += &format!("  and {more} more\n");
    }
    text += &scoped::summary(target);
    text += &providers::summary(target);
    text += &late_line(target);
    text.push('\n');
    if !policy.limits.is_empty() {
        text += &limits_table(target, &policy);
        text.push('\n');
    }
    text += &scoped::limits_table(target);
    text += &upstreams::uses(target);
    text += &providers::accounts(target, &target.provider_accounts);
    if !target.loans.is_empty() {
        text += &loans_table(target);
        text.push('\n');
    }
    text += &priorities_table(target, &policy);
    text.push('\n');
    text += &knobs(&policy);
    text
}

/// Grants that came too late, and the reply windows that they missed. Empty if there were none.
fn late_line(target: &wire::Target) -> String {
    let late: u64 = target.priorities.iter().map(|one| one.late).sum();
    if late == 0 {
        return String::new();
    }
    let unnamed: u64 = target.priorities.iter().map(|one| one.late_unnamed).sum();
    format!(
        "{} came too late, {unnamed} for callers that name no reply window and get {}; others get up to {}\n",
        counted(late, "grant"),
        span(target.reply_window_us),
        span(target.reply_window_max_us)
    )
}

fn limits_table(target: &wire::Target, policy: &wire::Policy) -> String {
    let mut table = table(&[
        "LIMIT",
        "DIMENSION",
        "USED",
        "CAP",
        "PER",
        "GUARD",
        "KIND",
        "ENFORCED BY",
        "COUNTS",
    ]);
    for (limit, in_use) in policy.limits.iter().zip(&target.limits) {
        table.add_row([
            limit.name.clone(),
            limit.dimension.clone(),
            amount(&limit.dimension, in_use.used),
            amount(&limit.dimension, limit.cap),
            span(limit.per_us),
            span(in_use.guard_us),
            word(limit.kind().as_str_name(), "LIMIT_KIND_"),
            word(limit.enforced_by().as_str_name(), "ENFORCED_BY_"),
            provider_counts(limit).to_owned(),
        ]);
    }
    lines(&table)
}

fn loans_table(target: &wire::Target) -> String {
    let mut table = table(&[
        "LENT TO",
        "REGION",
        "BLOCK",
        "COUNTS",
        "SILENT FOR",
        "ALONE",
        "ENDS IN",
    ]);
    for loan in &target.loans {
        let names = target.limits.iter().map(|limit| &limit.name);
        table.add_row([
            format!("node {}", loan.node_id),
            loan.region.clone(),
            units(&loan.size),
            by_limit(names.zip(loan.counts.iter().copied())).unwrap_or("-".into()),
            span(loan.silent_for_us),
            if loan.alone { "maybe" } else { "no" }.into(),
            span(loan.ends_in_us),
        ]);
    }
    lines(&table)
}

/// Units of the limits that have any, such as `rpm: 30`; `None` if none has.
pub(super) fn by_limit<'a>(all: impl Iterator<Item = (&'a String, u64)>) -> Option<String> {
    let some = all.filter(|(_, units)| *units > 0);
    let parts: Vec<_> = some
        .map(|(name, units)| format!("{name}: {units}"))
        .collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}

fn priorities_table(target: &wire::Target, policy: &wire::Policy) -> String {
    let mut table = table(&[
        "PRIORITY", "WEIGHT", "WAITING", "ADMITTED", "DEFERRED", "REJECTED", "429", "SERVED",
        "HERE", "LATE",
    ]);
    for (rank, (priority, seen)) in policy.priorities.iter().zip(&target.priorities).enumerate() {
        table.add_row([
            priority.name.clone(),
            weight(priority, policy.strict_priorities.get(rank)),
            seen.waiting.to_string(),
            seen.admitted.to_string(),
            seen.deferred.to_string(),
            seen.rejected.to_string(),
            seen.throttled.to_string(),
            span(seen.served_ns / 1_000),
            if_counted(seen.here, target.returns_percent),
            if_counted(seen.late, target.returns_percent),
        ]);
    }
    lines(&table)
}

fn weight(priority: &wire::Priority, strict: Option<&wire::StrictPriority>) -> String {
    match strict.map(|strict| strict.starvation_limit) {
        None => priority.weight.to_string(),
        Some(None) => "strict".into(),
        Some(Some(limit)) => format!("strict:{limit}"),
    }
}

/// The policy's settings besides limits and priorities, as in a policy file.
fn knobs(policy: &wire::Policy) -> String {
    let weights = ("tenant_weights", units(&policy.tenant_weights));
    let rows = settings(policy).into_iter().map(|it| match it.key {
        // A bare `true` would read as if the target's calls were prepaid.
        "prepaid" if it.json == true => (it.key, it.text + " (allowed; callers turn it on)"),
        _ => (it.key, it.text),
    });
    rows.chain([weights])
        .chain(scoped::sizes(policy))
        .chain(policy.provider_limits.iter().map(provider_limit))
        .chain(policy.upstreams.iter().flat_map(of_upstream))
        .map(|(key, value)| format!("{key:<22} {value}\n"))
        .collect()
}

/// The limits and the prices that an upstream has of its own.
fn of_upstream(upstream: &wire::Upstream) -> Vec<(&'static str, String)> {
    let limits = upstream.provider_limits.iter().map(provider_limit);
    let rows = limits.chain(scoped::sizes(&upstream_prices(upstream)));
    Vec::from_iter(rows.map(|(key, value)| (key, format!("{value} (at {:?})", upstream.name))))
}

/// What the policy says in advance of one of the provider's limits.
fn provider_limit(limit: &wire::ProviderLimit) -> (&'static str, String) {
    let settings = provider_limit_settings(limit).into_iter();
    let set = settings.filter(|it| !it.json.is_null());
    let models = limit
        .only
        .values()
        .map(|it| counted(it.names.len(), "model"));
    let parts = set.map(|it| format!("{} {}", it.key, it.text));
    let parts = Vec::from_iter(parts.chain(models.map(|it| format!("only {it}"))));
    ("limit", format!("{}: {}", limit.name, parts.join(", ")))
}

/// A count that the first rules do not keep. Answers under them have no `returns_percent`.
pub(super) fn if_counted(count: u64, returns_percent: Option<u32>) -> String {
    returns_percent.map_or("-".into(), |_| count.to_string())
}

/// The key of that name, which older nodes leave unset.
fn provider_counts(limit: &wire::Limit) -> &'static str {
    match limit.provider_counts() {
        wire::ProviderCounts::Use | wire::ProviderCounts::Unspecified => "use",
        wire::ProviderCounts::Reservation => "reservation",
    }
}
