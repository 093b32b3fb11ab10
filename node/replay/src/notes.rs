//! Says in sentences what limits a comparison.

use crate::limits::{CALLERS_READ_MAX, NAMED_MAX, SECOND, SPAN_MAX};
use crate::record::Cut;
use crate::upstreams::UpstreamChange;
use crate::{Comparison, Demand, Present};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::{IntoTree as _, LeanSort as _};
use weir_admission::limits::PACED_PERIOD_MAX;
use weir_admission::{DimensionName, Health, LabelName, LimitName, Micros, Policy, Refusal};

/// A recording that is shorter than the usual period shows little.
const SHORT: Micros = 60 * SECOND;

fn span(time: Micros) -> String {
    match time / SECOND {
        0 => format!("{} ms", time / 1_000),
        seconds @ 1..120 => format!("{seconds} s"),
        seconds => format!("{} min", (seconds + 30) / 60),
    }
}

fn calls(count: usize) -> String {
    format!("{count} {}", if count == 1 { "call" } else { "calls" })
}

fn listed(names: &[LimitName]) -> String {
    let quoted = names.iter().take(NAMED_MAX).map(|it| format!("{it:?}"));
    let more = names
        .len()
        .checked_sub(NAMED_MAX + 1)
        .map(|it| format!("{} more", it + 1));
    Vec::from_iter(quoted.chain(more)).join(", ")
}

pub(crate) fn without_calls(demand: &Demand) -> String {
    let when = match demand.cut {
        _ if demand.is_new => "since the target was created".to_owned(),
        Some(Cut::Leader) => {
            "since its shard got its present leader, which began a new recording".to_owned()
        }
        Some(Cut::Room) => "since its earlier ones were dropped for lack of room".to_owned(),
        Some(Cut::Age) | None => format!("in the last {}", span(SPAN_MAX)),
    };
    let mut note = format!("There is nothing to replay: no new call has asked this target {when}.");
    if demand.left_out > 0 {
        let count = calls(demand.left_out);
        note += &format!(" The recording lacks {count} that began to wait before then.");
    }
    if !demand.ungated.is_empty() {
        let count = calls(demand.ungated.len());
        note += &format!(" No policy can hold the {count} that went out ungated.");
    }
    note
}

/// Why the proposed policy refuses calls. Each refusal comes with the number of calls that its ask stood for.
pub(crate) fn of_refusals<'a>(refusals: impl Iterator<Item = (&'a Refusal, u32)>) -> Vec<String> {
    let mut counts = BTreeMap::<String, usize>::new();
    for (refusal, count) in refusals.filter(|it| it.1 > 0) {
        let reason = match refusal {
            Refusal::PriorityUnknown(name) => format!("it has no priority {name:?}"),
            Refusal::DimensionUnknown(name) => format!("it does not know the dimension {name:?}"),
            Refusal::PriceUnknown { label, value } => match value {
                Some(value) => format!("it has no price for the {label} {value:?}"),
                None => format!("it has no price for calls without the label {label:?}"),
            },
            Refusal::NoUpstream { model, .. } => match model {
                Some(model) => format!("it has no upstream for their calls to {model:?}"),
                None => "it has no upstream for their calls".to_owned(),
            },
            Refusal::Malformed { field, rule } => format!("under it, {field} {rule}"),
            Refusal::TargetUnknown | Refusal::NotOwner | Refusal::RulesTooOld => continue,
        };
        *counts.entry(reason).or_default() += count as usize;
    }
    let mut counts = Vec::from_iter(counts);
    counts.lean_sort_by_key(|it| Reverse(it.1));
    let others = counts.split_off(counts.len().min(NAMED_MAX));
    if !others.is_empty() {
        counts.push((
            "it lacks other names that they use".into(),
            others.iter().map(|it| it.1).sum(),
        ));
    }
    let note = |(reason, count)| {
        format!(
            "The proposed policy refuses {}, counted as rejected: {reason}.",
            calls(count)
        )
    };
    counts.into_iter().map(note).collect()
}

/// The limits of the proposed policy that wait for a dimension or a label which no call names.
pub(crate) fn of_unnamed(demand: &Demand, proposed: &Policy) -> Vec<String> {
    let wishes = demand.calls.iter().map(|it| &it.wish);
    let named = wishes.flat_map(|it| it.cost.iter().chain(it.cost_max.iter()));
    let mut named: BTreeSet<_> = named.map(|it| it.0.as_str()).into_tree();
    named.extend(proposed.provider.as_ref().map(|_| DimensionName::REQUESTS));
    named.extend(proposed.has_prices().then_some(DimensionName::MICRO_USD));
    let labels = demand.callers.iter().flat_map(|it| it.labels.as_slice());
    let mut labels: BTreeSet<_> = labels.map(|it| it.0.as_str()).into_tree();
    labels.extend([LabelName::TENANT, LabelName::PRIORITY]);
    labels.extend(proposed.upstreams.first().map(|_| LabelName::PROVIDER));

    let plain = proposed.limits.iter().map(|it| (&it.name, &it.dimension));
    let scoped = proposed
        .scoped_limits
        .iter()
        .map(|it| (&it.name, &it.dimension));
    let followed = proposed
        .followed_limits()
        .map(|it| (&it.name, &it.dimension));
    let limits = plain.chain(scoped).chain(followed);
    let of_dimensions = limits.filter(|it| !named.contains(it.1.as_str())).map(|(name, dimension)| {
        format!(
            "No recorded call names the dimension {dimension:?} in its cost, so the limit {name:?} counts only what \
             releases report. It may hold more calls once they name it."
        )
    });
    let of_labels = proposed.scoped_limits.iter().filter_map(|limit| {
        let mut needed = limit.each.iter().chain(limit.only.keys());
        let (name, label) = (&limit.name, needed.find(|it| !labels.contains(it.as_str()))?);
        Some(format!(
            "No recorded call has the label {label:?}, by which the limit {name:?} tells calls apart."
        ))
    });
    of_dimensions.chain(of_labels).take(NAMED_MAX).collect()
}

/// Notes on what the recording lacks, if the replays have ended at `end`, and the use of some limits at its start is
/// `unknown`.
pub(crate) fn of_recording(
    demand: &Demand,
    present: &Present,
    end: Micros,
    unknown: &[LimitName],
) -> Vec<String> {
    let (length, lead_in) = (
        demand.end - demand.start,
        demand.compared_from - demand.start,
    );
    let mut notes = Vec::new();
    if end < demand.end {
        let (done, all) = (
            end - demand.compared_from,
            demand.end - demand.compared_from,
        );
        let (done, all) = (span(done), span(all));
        notes.push(format!("The replay reached its bound of work or time, and covers only the first {done} of {all}."));
    }
    let (length_text, lead_in) = (span(length), span(lead_in));
    let why = demand.cut.and_then(|cut| match cut {
        Cut::Leader => Some("when the shard got its present leader"),
        Cut::Room => Some("because there was no room for earlier calls"),
        Cut::Age => None,
    });
    notes.extend(why.map(|why| {
        format!(
            "The recording begins {length_text} ago, {why}. Its first {lead_in} only fill the limits and the queue, and \
             are not compared."
        )
    }));
    if length < SHORT {
        notes.push(format!(
            "The recorded calls span only {length_text}, which may not show the usual demand."
        ));
    }
    if !unknown.is_empty() {
        notes.push(format!(
            "The use at the start of the recording is a guess for these limits: {}.",
            listed(unknown)
        ));
    }
    if demand.left_out > 0 {
        let count = calls(demand.left_out);
        notes.push(format!(
            "The replay lacks {count} that waited since before the recording and never started."
        ));
    }
    if present.has_tenants && demand.callers.len() > CALLERS_READ_MAX {
        notes.push(format!(
            "Only the {CALLERS_READ_MAX} busiest combinations of tenant, priority and labels begin with their earlier \
             use and their terms."
        ));
    }
    notes.extend(of_changes(demand));
    notes
}

/// Notes on what operators have changed during the recording.
fn of_changes(demand: &Demand) -> Vec<String> {
    let marks = &demand.marks;
    let notes = [
        (
            marks.policy_changed,
            "The policy was changed during the recording, so the observed calls were partly decided by an earlier one.",
        ),
        (
            marks.terms_changed,
            "A tenant's terms were changed during the recording. Both replays use the present ones throughout.",
        ),
        (
            marks.adjusted,
            "Accounts were adjusted or reset during the recording. Both replays begin as if that had been done before it.",
        ),
    ];
    let due = notes.into_iter().filter(|(at, _)| demand.spans(*at));
    due.map(|(_, note)| note.to_owned()).collect()
}

/// The note on a limit of credit that the proposed policy leaves without a successor.
pub(crate) fn of_lost_credit(limit: &LimitName) -> String {
    format!(
        "The proposed policy loses the credit in the limit {limit:?}. It can be applied only with --drop-credit."
    )
}

/// How real callers may differ from the simulated ones.
pub(crate) fn of_callers(demand: &Demand, comparison: &Comparison) -> Vec<String> {
    let (observed, current, proposed) = (
        &comparison.observed,
        &comparison.current,
        &comparison.proposed,
    );
    let mut notes = Vec::new();
    if (&current.all, &current.priorities) != (&proposed.all, &proposed.priorities) {
        notes.push(
            "Calls arrive when they really did. Workers that wait for one call before they make the next would have asked \
             more often after shorter waits, and less often after longer ones."
                .into(),
        );
    }
    if proposed.all.admitted > observed.all.admitted + observed.all.calls / 100 {
        notes.push(
            "Calls that never really started take their duration and use from similar ones.".into(),
        );
    }
    if !demand.ungated.is_empty() {
        let count = calls(demand.ungated.len());
        notes.push(format!(
            "The limits also count {count} that went out ungated, whatever the policy."
        ));
    }
    if demand.calls.iter().any(|it| it.prepaid.is_some()) {
        notes.push(
            "Some calls were prepaid. Those of one grant are replayed as if they had all arrived with its ask, and had \
             their mean use."
                .into(),
        );
    }
    if demand.spans(demand.marks.lent) {
        notes.push(
            "Branches had blocks during the recording. A call that started on one is replayed from when it reached the \
             leader, and no capacity is lent."
                .into(),
        );
    }
    notes
}

/// What the proposed policy's replay has assumed of its upstreams.
pub(crate) fn of_upstreams(change: &UpstreamChange<'_>, present: &Present) -> Vec<String> {
    let mut notes = Vec::new();
    if change.begins_routing() {
        notes.push("The proposed policy's replay lets each call that is not prepaid list all upstreams that serve it, in the place of its label provider.".to_owned());
    } else if !change.added.is_empty() {
        notes.push("The proposed policy's replay lets routed calls list the new upstreams too, unless they were pinned to one of several. Real callers have to be told of them.".to_owned());
    }
    for upstream in change.added.iter().take(NAMED_MAX) {
        let name = &upstream.name;
        let mut accounts = present.provider_accounts.iter();
        let mut limits = upstream.provider_limits.iter();
        let assumed = if accounts.any(|it| it.provider.as_ref() == Some(name)) {
            "the limits that the target has learned under that name"
        } else if limits.any(|it| it.cap.or(it.start_cap).is_some()) {
            "the limits that the policy gives it, and no others"
        } else if present.provider_accounts.is_empty() {
            "no limits to report, since the target has learned none; give it a limit with a cap"
        } else {
            "the limits of the policy's first upstream that has served the same model; give it a limit with a cap to try another size"
        };
        notes.push(format!(
            "The new upstream {name:?} is taken to have {assumed}."
        ));
    }
    if (present.provider_accounts.iter()).any(|it| it.health != Health::Up) {
        notes.push("An upstream is down now. The replays take all upstreams to work, so they may admit more calls than the target can.".to_owned());
    }
    notes
}

pub(crate) fn of_provider(demand: &Demand, present: &Present, proposed: &Policy) -> Vec<String> {
    let mut notes = Vec::new();
    let follows = present.policy.provider.is_some();
    // Without a provider, a recorded 429 causes its hold again.
    if present.is_held && (follows || !demand.has_throttled()) {
        notes.push(
            "A hold is in force now. The replays begin without it, so they may admit calls that really wait for its end."
                .into(),
        );
    }
    if follows && proposed.provider.is_none() {
        notes.push(
            "The proposed policy follows no provider, so its replay may admit calls that the provider would refuse."
                .into(),
        );
    } else if follows && proposed.provider != present.policy.provider {
        notes.push(
            "The limits of the proposed provider are unknown. Its replay assumes those that the target follows now."
                .into(),
        );
    } else if follows {
        notes.push("Both replays assume the provider's limits that the target follows now, and that it refuses no further call.".into());
        let mut limits = present.provider_accounts.iter().flat_map(|it| &it.limits);
        if limits.any(|it| it.per > PACED_PERIOD_MAX && it.used > 0) {
            notes.push("A provider's limit over more than an hour has the cap that was left of it at the start.".into());
        }
    } else if proposed.provider.is_some() {
        notes.push(
            "The target follows no provider yet, so its limits are unknown. The replay searches for them from their start \
             caps, and is slower than a provider that reports them would allow."
                .into(),
        );
    } else if demand.has_throttled() {
        notes.push(
            "The calls that drew a 429 draw it in both replays too, and no others do.".into(),
        );
    }
    notes
}
