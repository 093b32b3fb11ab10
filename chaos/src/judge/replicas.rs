//! Replicas agree with each other, and with the naive model.

use super::logs::{Entry, Log, Shards};
use super::{Check, Findings, Run, is_judged_apart};
use weir_admission::limits::PERIOD_MIN;
use weir_admission::{
    AdminOperation, Limit, Operation, Policy, Priority, PutPolicy, Rules, Stamp, SystemOperation,
};
use weir_model::Model;

pub(super) fn check(shards: &Shards, found: &mut Findings) {
    for (shard, log) in shards {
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
    }
}

pub(super) fn check_model(run: &Run<'_>, found: &mut Findings) {
    for (shard, log) in run.shards {
        if let Some(what) = replay(run, log) {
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
///
/// The model does not answer for targets with accounts, which the register checks instead.
fn replay(run: &Run<'_>, log: &Log) -> Option<String> {
    let is_scoped = |operation: &Operation| {
        let target = operation.target().map(|it| it.as_str());
        target.is_some_and(|it| run.targets.scoped().contains(&it) || is_judged_apart(it))
    };
    let for_model = |operation: &Operation| {
        if is_scoped(operation) {
            stand_in(operation).unwrap_or(Operation::System(SystemOperation::Tick))
        } else {
            operation.clone()
        }
    };
    let to_level_4 = Operation::System(SystemOperation::Upgrade(Rules::V4));
    let has_level_4 = (log.batches()).any(|(_, entry)| entry.operations.contains(&to_level_4));
    let mut model = if run.setting.begins_at_level_3 || has_level_4 {
        Model::with_rules(Rules::V3)
    } else {
        Model::default()
    };
    log.batches().find_map(|(index, entry)| {
        let operations: Vec<_> = entry.operations.iter().map(for_model).collect();
        let expected = model.apply(index, Stamp::from_micros(entry.stamp_us), &operations);
        let all = (entry.operations.iter()).zip(entry.outcomes.iter().zip(&expected));
        let mut known = all.filter(|(operation, _)| !is_scoped(operation));
        let (_, (outcome, expected)) =
            known.find(|(_, (outcome, expected))| outcome != expected)?;
        Some(format!(
            "entry {index}: {outcome:?}, but the model has {expected:?}"
        ))
    })
}

/// For a put, one of a plain policy: the model needs the target, because the targets of a shard are swept in turn.
fn stand_in(operation: &Operation) -> Option<Operation> {
    let Operation::Admin(AdminOperation::PutPolicy(put)) = operation else {
        return None;
    };
    let scoped = put
        .policy
        .scoped_limits
        .iter()
        .map(|it| (&it.name, &it.dimension));
    let plain = put.policy.limits.iter().map(|it| (&it.name, &it.dimension));
    let ((name, dimension), priority) =
        (scoped.chain(plain).next()?, put.policy.priorities.first()?);
    let limit = Limit::new(name.clone(), dimension.clone(), 1, PERIOD_MIN);
    let policy = Policy::new(vec![limit], vec![Priority::new(priority.name.clone(), 1)]);
    Some(Operation::from(PutPolicy {
        policy,
        ..PutPolicy::clone(put)
    }))
}
