//! What a policy would have done, beside what the one in force does.

use super::accounts::amount;
use super::{Form, json_text, lines, span, table};
use std::collections::BTreeSet;
use weir_admission::DimensionName;
use weir_node::admin::json;
use weir_node::admin::planner::Planned;
use weir_node::plural::counted;
use weir_proto::v1 as wire;

/// Each plan, followed by the replay of its target if it has one.
pub(in crate::ctl) fn what_if(
    planned: &[Planned],
    replays: &[Option<wire::ReplayResponse>],
    defaults: bool,
    form: Form,
) -> String {
    if form == Form::Json {
        return json_text(&json::what_if(planned, replays));
    }
    let texts = planned.chunks(1).zip(replays).map(|(plan, replay)| {
        let replay = replay.as_ref().map(replay_text).unwrap_or_default();
        super::planned(plan, defaults, form) + &replay
    });
    Vec::from_iter(texts).join("\n")
}

fn replay_text(replay: &wire::ReplayResponse) -> String {
    let notes = String::from_iter(replay.notes.iter().map(|it| format!("note: {it}\n")));
    let (Some(observed), Some(current), Some(proposed)) =
        (&replay.observed, &replay.current, &replay.proposed)
    else {
        return notes;
    };
    let (calls, time) = (counted(replay.calls, "call"), span(replay.span_us));
    let parts = [
        format!(
            "\nreplayed {calls} over {time}; a -> b is the policy in force, then the proposed one\n"
        ),
        totals([observed, current, proposed]),
        by_name("PRIORITY", &current.priorities, &proposed.priorities),
        by_name("TENANT", &current.tenants, &proposed.tenants),
        upstreams(&current.upstreams, &proposed.upstreams),
        limits(&current.limits, &proposed.limits),
        notes,
    ];
    Vec::from_iter(parts.into_iter().filter(|it| !it.is_empty())).join("\n")
}

/// The heading of a figure in the totals, and its text.
type Figure = (&'static str, fn(&wire::ReplayedCalls) -> String);

const FIGURES: [Figure; 7] = [
    ("admitted", |it| it.admitted.to_string()),
    ("rejected", |it| it.rejected.to_string()),
    ("given up", |it| it.given_up.to_string()),
    ("waiting", |it| it.waiting.to_string()),
    ("deferred", |it| it.deferred.to_string()),
    ("wait p50", |it| span(it.wait_p50_us)),
    ("wait p95", |it| span(it.wait_p95_us)),
];

fn totals(results: [&wire::ReplayResult; 3]) -> String {
    let mut table = table(&["ALL CALLS", "OBSERVED", "IN FORCE", "PROPOSED"]);
    for (name, figure) in FIGURES {
        let cells = results.map(|it| or_dash(it.all.as_ref().map(figure)));
        table.add_row([name.to_owned()].into_iter().chain(cells));
    }
    let used = results
        .iter()
        .flat_map(|it| &it.used)
        .filter(|it| *it.1 > 0);
    for dimension in BTreeSet::from_iter(used.map(|it| it.0)) {
        let cells =
            results.map(|it| or_dash(it.used.get(dimension).map(|it| amount(dimension, *it))));
        let name = match dimension.as_str() {
            DimensionName::MICRO_USD => "spent".to_owned(),
            name => format!("{name} used"),
        };
        table.add_row([name].into_iter().chain(cells));
    }
    lines(&table)
}

fn by_name(heading: &str, old: &[wire::ReplayedCalls], new: &[wire::ReplayedCalls]) -> String {
    let head = [
        heading, "CALLS", "ADMITTED", "REJECTED", "GIVEN UP", "WAITING", "WAIT P50", "WAIT P95",
        "HELD BY",
    ];
    let mut table = table(&head);
    for new in new.iter().filter(|it| it.calls > 0) {
        let old = old.iter().find(|it| it.name == new.name);
        let figures = FIGURES
            .iter()
            .filter(|it| it.0 != "deferred")
            .map(|it| it.1);
        let held_by: fn(&wire::ReplayedCalls) -> String =
            |it| or_dash(Some(it.limit.clone()).filter(|it| !it.is_empty()));
        let changes = figures
            .chain([held_by])
            .map(|it| change(old.map(it), Some(it(new))));
        table.add_row(
            [new.name.clone(), new.calls.to_string()]
                .into_iter()
                .chain(changes),
        );
    }
    lines(&table)
}

fn upstreams(old: &[wire::ReplayedUpstream], new: &[wire::ReplayedUpstream]) -> String {
    if old.is_empty() && new.is_empty() {
        return String::new();
    }
    let used = old.iter().chain(new).flat_map(|it| &it.used);
    let dimensions = BTreeSet::from_iter(used.filter(|it| *it.1 > 0).map(|it| it.0.as_str()));
    let headings = Vec::from_iter(dimensions.iter().map(|name| match *name {
        DimensionName::MICRO_USD => "SPENT".to_owned(),
        name => name.to_uppercase(),
    }));
    let mut head = vec!["UPSTREAM", "ADMITTED", "WAIT P50", "WAIT P95"];
    head.extend(headings.iter().map(String::as_str));
    let mut table = table(&head);
    let removed = old
        .iter()
        .filter(|old| new.iter().all(|it| it.name != old.name));
    for upstream in new.iter().chain(removed) {
        let [old, new] = [old, new].map(|all| all.iter().find(|it| it.name == upstream.name));
        let figures: [fn(&wire::ReplayedUpstream) -> String; 3] = [
            |it| it.admitted.to_string(),
            |it| span(it.wait_p50_us),
            |it| span(it.wait_p95_us),
        ];
        let mut row = vec![upstream.name.clone()];
        row.extend(figures.map(|it| change(old.map(it), new.map(it))));
        for &dimension in &dimensions {
            let used = |it: &wire::ReplayedUpstream| {
                it.used
                    .get(dimension)
                    .map(|units| amount(dimension, *units))
            };
            row.push(change(old.and_then(used), new.and_then(used)));
        }
        table.add_row(row);
    }
    lines(&table)
}

fn limits(old: &[wire::ReplayedLimit], new: &[wire::ReplayedLimit]) -> String {
    let mut table = table(&["LIMIT", "DIMENSION", "CAP", "PEAK", "HELD CALLS"]);
    let removed = old
        .iter()
        .filter(|old| new.iter().all(|it| it.name != old.name));
    for limit in new.iter().chain(removed) {
        let [old, new] = [old, new].map(|all| all.iter().find(|it| it.name == limit.name));
        let figures: [fn(&wire::ReplayedLimit) -> String; 3] = [
            |it| amount(&it.dimension, it.cap),
            |it| amount(&it.dimension, it.peak),
            |it| it.held.to_string(),
        ];
        let changes = figures.map(|it| change(old.map(it), new.map(it)));
        table.add_row(
            [limit.name.clone(), limit.dimension.clone()]
                .into_iter()
                .chain(changes),
        );
    }
    if table.is_empty() {
        String::new()
    } else {
        lines(&table)
    }
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".into())
}

fn change(old: Option<String>, new: Option<String>) -> String {
    match (or_dash(old), or_dash(new)) {
        (old, new) if old == new => new,
        (old, new) => format!("{old} -> {new}"),
    }
}
