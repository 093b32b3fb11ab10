//! In no history does a new policy free what a scoped limit has counted.

use super::accounts::{at_first, either, judged, used};
use crate::history::{Scope, cases};
use proptest::prelude::*;
use weir_admission::{
    AdminOperation, AdminOutcome, EnforcedBy, Operation, Outcome, Policy, PolicyOutcome,
    ScopedKind, ScopedLimit, State,
};

/// The position of the only limit of a policy that counts the same units as this one.
fn counterpart(policy: &Policy, limit: &ScopedLimit) -> Option<usize> {
    let of = |it: &ScopedLimit| {
        (
            it.each.clone(),
            it.only.clone(),
            it.dimension.clone(),
            it.kind == ScopedKind::Slots,
        )
    };
    let mut same = (0..policy.scoped_limits.len())
        .filter(|place| of(&policy.scoped_limits[*place]) == of(limit));
    same.next().filter(|_| same.next().is_none())
}

/// The position of the limit of a policy that has the name, the dimension and the accounts of this one.
fn namesake(policy: &Policy, limit: &ScopedLimit) -> Option<usize> {
    policy.scoped_limits.iter().position(|it| {
        (&it.name, &it.dimension, &it.each) == (&limit.name, &limit.dimension, &limit.each)
            && ![it.kind, limit.kind].contains(&ScopedKind::Slots)
    })
}

/// The position of the old limit whose use a new one has to keep. For a quota, names come before what is counted.
fn predecessor((old, new): (&Policy, &Policy), limit: &ScopedLimit) -> Option<usize> {
    let alike = counterpart(new, limit).and(counterpart(old, limit));
    if limit.each.is_none()
        && (limit.kind, limit.enforced_by) != (ScopedKind::Fixed, EnforcedBy::Us)
    {
        return alike;
    }
    let leaves = |from: &usize| namesake(new, &old.scoped_limits[*from]).is_none();
    namesake(old, limit).or(alike.filter(leaves))
}

/// True if the change follows the rules for limits of the whole target: a shared bucket lacks at most its depth, and
/// the starts in a shared window keep their times under a shorter period.
fn converts_itself(old: &ScopedLimit, new: &ScopedLimit) -> bool {
    let is_shorter = [old.kind, new.kind] == [ScopedKind::Sliding; 2]
        && (new.per < old.per || new.enforced_by != old.enforced_by);
    new.each.is_none() && (new.kind == ScopedKind::Bucket || is_shorter)
}

fn put_frees_nothing(mut state: State, put: &Operation) -> Result<(), TestCaseError> {
    let name = put.target().unwrap();
    let Some(old) = state.policy(name).cloned() else {
        return Ok(());
    };
    let before = used(&state, name);
    let outcome = state
        .apply(0, state.now(), std::slice::from_ref(put))
        .remove(0);
    let is_invalid = matches!(
        &outcome,
        Outcome::Admin(AdminOutcome::Policy(PolicyOutcome::Invalid { .. }))
    );
    prop_assert!(!is_invalid, "{:?}", outcome);
    let (new, after) = (state.policy(name).unwrap(), used(&state, name));
    for (to, limit) in new.scoped_limits.iter().enumerate() {
        if let Some(from) = predecessor((&old, new), limit)
            && !converts_itself(&old.scoped_limits[from], limit)
        {
            for (before, after) in before.iter().zip(&after) {
                let least = before[from].min(if limit.each.is_some() {
                    u64::MAX
                } else {
                    limit.cap
                });
                prop_assert!(
                    after[to] >= least,
                    "{}: {:?} became {:?}",
                    limit.name,
                    before,
                    after
                );
            }
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(cases(96))]

    #[test]
    fn no_new_policy_frees_use(history in either(Scope::Accounts, 60)) {
        let mut state = State::default();
        let is_put = |it: &Operation| matches!(it, Operation::Admin(AdminOperation::PutPolicy(_)));
        judged(&history, |entry| at_first(&mut state, entry, is_put, put_frees_nothing))?;
    }
}
