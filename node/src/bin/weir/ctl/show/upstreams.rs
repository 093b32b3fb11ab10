//! The upstreams of a target: the share and the state of each, and what each offers an explained call.

use super::{lines, span, table};
use weir_admission::LabelName;
use weir_node::plural::counted;
use weir_proto::v1 as wire;

/// Values of `models` or `only` that a row names. The others are counted.
const VALUES_SHOWN: usize = 3;

/// The table of a target's upstreams, with an empty line after it; empty if it has none.
pub(super) fn uses(target: &wire::Target) -> String {
    if target.upstreams.is_empty() {
        return String::new();
    }
    let mut table = table(&[
        "UPSTREAM",
        "STATE",
        "SHARE",
        "REQUESTS",
        "TOKENS",
        "SLOTS",
        "WAITING",
        "SPILL AFTER",
        "PROFILE",
        "SERVES",
    ]);
    let of_cap =
        |used: u64, cap: Option<u64>| cap.map_or(used.to_string(), |cap| format!("{used}/{cap}"));
    let settings = target.policy.iter().flat_map(|it| &it.upstreams);
    for (seen, set) in target.upstreams.iter().zip(settings) {
        table.add_row([
            seen.name.clone(),
            state(seen, &target.provider_accounts),
            format!("{}.{}%", seen.share_permille / 10, seen.share_permille % 10),
            of_cap(seen.requests, seen.requests_cap),
            of_cap(seen.tokens, seen.tokens_cap),
            seen.slots.map_or("-".into(), |it| it.to_string()),
            seen.waiting.to_string(),
            span(set.spill_after_us),
            set.profile.clone().unwrap_or_else(|| "-".into()),
            served(set),
        ]);
    }
    lines(&table) + "\n"
}

fn state(upstream: &wire::UpstreamUse, accounts: &[wire::ProviderAccount]) -> String {
    let own = accounts.iter().filter(|it| it.provider == upstream.name);
    let up = match own.map(|it| it.failures).max().unwrap_or(0) {
        0 => "up".to_owned(),
        failures => format!("up, {}", counted(failures, "recent failure")),
    };
    let held =
        (upstream.held_for_us > 0).then(|| format!("held for {}", span(upstream.held_for_us)));
    match (trouble(upstream.health()), held) {
        (Some(trouble), Some(held)) => format!("{trouble}, {held}"),
        (Some(trouble), None) => trouble.to_owned(),
        (None, held) => held.unwrap_or(up),
    }
}

/// What a circuit breaker says; `None` if all is well.
pub(super) fn trouble(health: wire::UpstreamHealth) -> Option<&'static str> {
    match health {
        wire::UpstreamHealth::Unspecified => None,
        wire::UpstreamHealth::DownForSome => Some("down for some"),
        wire::UpstreamHealth::Down => Some("down"),
    }
}

/// The calls that an upstream's `models` and `only` let in.
fn served(upstream: &wire::Upstream) -> String {
    let models = (!upstream.models.is_empty()).then_some((LabelName::MODEL, &upstream.models));
    let only = upstream
        .only
        .iter()
        .map(|(label, it)| (label.as_str(), &it.names));
    let parts = Vec::from_iter(models.into_iter().chain(only).map(|(label, values)| {
        let shown = Vec::from_iter(values.iter().take(VALUES_SHOWN).map(String::as_str)).join(",");
        match values.len().saturating_sub(VALUES_SHOWN) {
            0 => format!("{label}={shown}"),
            more => format!("{label}={shown} and {more} more"),
        }
    }));
    if parts.is_empty() {
        "all".into()
    } else {
        parts.join("; ")
    }
}

/// The sentence on the circuit breaker of a provider account; `None` while it has nothing against it.
pub(super) fn breaker(account: &wire::ProviderAccount) -> Option<String> {
    let failures = counted(account.failures, "failure");
    let probe = match account.probe_in_us {
        0 => "the next call".to_owned(),
        us => format!("in {} a call", span(us)),
    };
    match account.health() {
        wire::UpstreamHealth::Unspecified => {
            (account.failures > 0).then(|| format!("{failures} since its last success"))
        }
        wire::UpstreamHealth::DownForSome => Some(format!(
            "down for the tenants whose own calls keep failing there, after {failures}; their requests may be the cause"
        )),
        wire::UpstreamHealth::Down => Some(format!(
            "down after {failures}, so routed calls go to other upstreams if they can; {probe} probes whether it is back"
        )),
    }
}

/// The table of what each upstream offers a routed call, with an empty line after it. For another call to a `target` with
/// upstreams it is a line that says how to route it, and otherwise empty.
pub(super) fn waits(answer: &wire::ExplainResponse, target: Option<&wire::Target>) -> String {
    if answer.upstreams.is_empty() {
        let hint = "the call is not routed; --upstreams or --all-upstreams shows the wait at each upstream\n\n";
        let has_upstreams = target.is_some_and(|it| !it.upstreams.is_empty());
        return if has_upstreams {
            hint.into()
        } else {
            String::new()
        };
    }
    let mut table = table(&["UPSTREAM", "WAIT", "PENALTY", "CHOICE"]);
    for upstream in &answer.upstreams {
        let home = if upstream.home { " (home)" } else { "" };
        table.add_row([
            upstream.name.clone(),
            upstream.wait_us.map_or("-".into(), span),
            upstream
                .wait_us
                .map_or("-".into(), |_| span(upstream.penalty_us)),
            format!("{}{home}", choice(upstream)),
        ]);
    }
    lines(&table) + "\n"
}

fn choice(upstream: &wire::UpstreamWait) -> &'static str {
    match upstream.left_out() {
        _ if upstream.chosen => "chosen",
        wire::LeftOut::Unspecified => "candidate",
        wire::LeftOut::NotListed => "left out: the call does not list it",
        wire::LeftOut::Model => "left out: it does not serve the model",
        wire::LeftOut::Only => "left out: its only selects other calls",
        wire::LeftOut::Price => "left out: the call has no price there",
        wire::LeftOut::NeverFits => "left out: the call never fits there",
        wire::LeftOut::Avoided => "left out: the call avoids it",
        wire::LeftOut::Down => "left out: it is down",
    }
}
