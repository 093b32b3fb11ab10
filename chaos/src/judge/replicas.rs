//! Replicas agree with each other, and with the naive model.

use super::logs::{Entry, Log};
use super::{Check, Findings, Run};
use weir_admission::Stamp;
use weir_model::Model;

pub(super) fn check(run: &Run<'_>, found: &mut Findings) {
    for (shard, log) in run.shards {
        for (index, first) in &log.entries {
            if let Some(other) = log.dissent.get(index) {
                let (check, what) = difference(first, other);
                found.add(
                    check,
                    format!(
                        "shard {shard} entry {index}: nodes {} and {} have {what}",
                        first.node, other.node
                    ),
                );
            }
            if *index > 1 && !log.entries.contains_key(&(index - 1)) {
                found.add(
                    Check::LogsAgree,
                    format!("shard {shard}: nobody applied the entry before {index}"),
                );
            }
        }
        if let Some(what) = replay(log) {
            found.add(Check::ModelAgrees, format!("shard {shard} {what}"));
        }
    }
}

fn difference(one: &Entry, other: &Entry) -> (Check, String) {
    if (one.term, one.stamp_us, &one.operations) != (other.term, other.stamp_us, &other.operations)
    {
        return (
            Check::LogsAgree,
            format!(
                "different entries, of terms {} and {}",
                one.term, other.term
            ),
        );
    }
    let mut outcomes = one.outcomes.iter().zip(&other.outcomes);
    let what = match outcomes.find(|(one, other)| one != other) {
        Some((one, other)) => format!("{one:?} and {other:?}"),
        None => format!(
            "different states, of {} and {} records",
            one.records, other.records
        ),
    };
    (Check::ReplicasAgree, what)
}

/// The first outcome that is not the model's. All later ones may follow from it.
fn replay(log: &Log) -> Option<String> {
    let mut model = Model::default();
    log.batches().find_map(|(index, entry)| {
        let expected = model.apply(index, Stamp::from_micros(entry.stamp_us), &entry.operations);
        let mut both = entry.outcomes.iter().zip(&expected);
        let (outcome, expected) = both.find(|(outcome, expected)| outcome != expected)?;
        Some(format!(
            "entry {index}: {outcome:?}, but the model has {expected:?}"
        ))
    })
}
