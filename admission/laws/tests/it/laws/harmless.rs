//! A sweep, a rejected ask or a renaming changes no balance and no turn. A rollback changes no balance and no place.
//!
//! A twin of the state gets the same log, with such a disturbance between some entries. It has to show the same quotas as the
//! original, and to grant, defer and reject the same asks. There are two exceptions:
//!
//! - The search for a provider's caps takes a step when it is swept, and goes by the demand that it sees, also in rejected asks.
//! - A policy that is rolled back has been in force, and has let tenants take turns anew by its own caps. Each call still keeps
//!   its ticket, and so its place among those of its tenant. A shared rate keeps the longer of the two policies' margins.

use super::books::all_callers;
use super::{NEWEST, Verdict, check, ensure, seeds};
use crate::fleet::put;
use crate::log::{Entry, Log, brief, seconds};
use crate::random::Random;
use crate::scenario::Edit;
use crate::units::{name, target};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::{
    AdminOperation, AdminOutcome, Admit, AdmitOutcome, Extend, GrantId, LimitLeft, Micros,
    Operation, Outcome, Policy, PolicyOutcome, PutPolicy, ScopedKind, ScopedLimit, Stamp, State,
    SystemOperation, WorkerOperation, WorkerOutcome,
};

#[derive(Clone, Copy, PartialEq)]
enum Disturbance {
    Sweep,
    RejectedAsk,
    Renaming,
    Rollback,
}

/// An operation that has no effect but to sweep its target.
fn sweep() -> Operation {
    Operation::from(Extend {
        target: target(),
        principal: name!(Principal, "stranger"),
        grant: GrantId {
            index: u64::MAX,
            offset: 0,
        },
        sent_late: None,
    })
}

/// The outcome of an operation on a copy of the state.
fn trial(state: &State, at: Stamp, operation: &Operation) -> Outcome {
    let mut copy = State::decode(&state.encode()).unwrap();
    copy.apply(u64::MAX, at, &[sweep(), operation.clone()])
        .remove(1)
}

fn answer(outcome: &Outcome) -> Option<&AdmitOutcome> {
    match outcome {
        Outcome::Worker(WorkerOutcome::Admit(answer)) => Some(answer),
        _ => None,
    }
}

impl Disturbance {
    /// What both states get `at` some time before the `next` entry, and what only the twin gets then.
    fn operations(
        self,
        random: &mut Random,
        state: &State,
        at: Stamp,
        next: &Entry,
    ) -> Option<[Vec<Operation>; 2]> {
        match self {
            Disturbance::Sweep => random.percent(30).then(|| [Vec::new(), vec![sweep()]]),
            Disturbance::RejectedAsk => {
                let WorkerOperation::Admit(like) = next.batch[0].as_worker()? else {
                    return None;
                };
                let ask = Operation::from(Admit {
                    admission_id: format!("vain-{}", next.index).into_bytes().into(),
                    deadline: Some(0),
                    ..Admit::clone(like)
                });
                let is_rejected = random.percent(30)
                    && matches!(answer(&trial(state, at, &ask))?, AdmitOutcome::Rejected(_));
                is_rejected.then(|| [vec![sweep()], vec![ask]])
            }
            _ if !random.percent(3) => None,
            Disturbance::Renaming => there_and_back(random, state, at, Edit::Names),
            Disturbance::Rollback => {
                let edit = random.pick(&[Edit::Caps, Edit::Add, Edit::Remove, Edit::Replace]);
                there_and_back(random, state, at, edit)
            }
        }
    }

    /// Compares the accounts of the original and of the twin.
    fn keeps_balances(self, states: [&State; 2], now: Micros, told: &str) -> Verdict {
        let [expected, shown] = states.map(|it| balances(it, Stamp::from_micros(now)));
        let differ = |(one, other): &(&LimitLeft, &LimitLeft)| {
            let is_rate = one.extent.each.is_none()
                && matches!(one.kind, ScopedKind::Sliding | ScopedKind::Bucket);
            let may_count_more = is_rate && self == Disturbance::Rollback;
            one.cap != other.cap
                || one.used > other.used
                || (one.used < other.used && !may_count_more)
        };
        let differing = expected.iter().zip(&shown).find(differ);
        ensure(
            differing.is_none() && expected.len() == shown.len(),
            now,
            || format!("{told}\nthe balances differ: {}", brief(&differing)),
        )
    }
}

/// Puts a changed policy, and then the one in force again.
fn there_and_back(
    random: &mut Random,
    state: &State,
    at: Stamp,
    edit: Edit,
) -> Option<[Vec<Operation>; 2]> {
    let policy = state.policy(&target())?;
    // Such keys would do again what they were written for.
    let mut limits = policy.scoped_limits.iter();
    if limits.any(|it| it.begins_empty || it.inherits.is_some()) {
        return None;
    }
    // A bucket that only watches runs up a debt, which is bounded by its cap, also by the one in between.
    let only_watches = |it: &ScopedLimit| it.kind == ScopedKind::Bucket && !it.enforce;
    if matches!(edit, Edit::Caps) && policy.scoped_limits.iter().any(only_watches) {
        return None;
    }
    let there = Operation::from(put(edit.apply(random, policy, state.rules())));
    let back = PutPolicy {
        drop_credit: true,
        ..put(policy.clone())
    };
    let is_put = matches!(
        trial(state, at, &there),
        Outcome::Admin(AdminOutcome::Policy(PolicyOutcome::Put { .. }))
    );
    // Any put ends the holds, as it is meant to.
    let resume = Operation::Admin(AdminOperation::Resume(target()));
    is_put.then(|| [vec![sweep(), resume], vec![there, back.into(), sweep()]])
}

/// Looks at a copy of the state between a `renaming` and its way back, where faults that cancel out would show.
fn has_only_new_names(state: &State, at: Stamp, renaming: &Operation) -> Verdict {
    let [before, after] = [sweep(), renaming.clone()].map(|operation| {
        let mut copy = State::decode(&state.encode()).unwrap();
        copy.apply(u64::MAX, at, &[operation, sweep()]);
        copy
    });
    let [old, new] = [&before, &after].map(|it| it.policy(&target()).unwrap());
    let names = |policy: &Policy| {
        let scoped = policy.scoped_limits.iter().map(|it| it.name.clone());
        BTreeSet::from_iter(scoped.chain(policy.limits.iter().map(|it| it.name.clone())))
    };
    let gone = &names(old) - &names(new);
    let accounts = after
        .borrowed_view(&target(), at)
        .unwrap()
        .provider_accounts;
    let of_provider = accounts
        .into_iter()
        .flat_map(|it| it.limits)
        .map(|it| it.name);
    let mut shown = of_provider.chain(balances(&after, at).into_iter().map(|it| it.name));
    let stale = shown.find(|it| gone.contains(it));
    ensure(stale.is_none(), at.as_micros(), || {
        format!("a renaming leaves {stale:?}")
    })?;
    Disturbance::Renaming.keeps_balances([&before, &after], at.as_micros(), &brief(renaming))
}

/// What an answer says of a call's turn.
fn turn(outcome: &Outcome) -> Option<String> {
    Some(match answer(outcome)? {
        AdmitOutcome::Admitted(it) => format!("a grant for {:?} at {:?}", it.charged, it.upstream),
        AdmitOutcome::Deferred(_) => "a deferral".to_owned(),
        AdmitOutcome::Rejected(_) => "a rejection".to_owned(),
    })
}

/// Every account, in a fixed order.
fn balances(state: &State, now: Stamp) -> Vec<LimitLeft> {
    let quota =
        |it: &crate::observer::Caller| state.quota(&target(), &it.tenant, None, &it.labels, now);
    let callers = all_callers();
    callers
        .iter()
        .filter_map(quota)
        .flat_map(|it| it.limits)
        .collect()
}

/// How far the search for each of the provider's caps has got.
fn search(state: &State, now: Stamp) -> Vec<u64> {
    let accounts = state
        .borrowed_view(&target(), now)
        .into_iter()
        .flat_map(|it| it.provider_accounts);
    accounts
        .flat_map(|it| it.limits)
        .map(|it| it.pace)
        .collect()
}

/// For each ticket of the original, that of the twin, with the time until which the twin has promised to keep it.
#[derive(Default)]
struct Places(BTreeMap<Option<u64>, (Option<u64>, Micros)>);

impl Places {
    /// True if each call that has kept its ticket in the original's `expected` answers has done so in the twin's too.
    fn are_kept(&mut self, now: Micros, expected: &[Outcome], answers: &[Outcome]) -> bool {
        let mut pairs = expected.iter().map(answer).zip(answers.iter().map(answer));
        pairs.all(|pair| {
            let (Some(AdmitOutcome::Deferred(original)), Some(AdmitOutcome::Deferred(twin))) = pair
            else {
                return true;
            };
            let known = self
                .0
                .insert(original.ticket, (twin.ticket, now + twin.place_until));
            known.is_none_or(|(ticket, until)| ticket == twin.ticket || until < now)
        })
    }
}

/// Adds the entries that both have answered alike after a disturbance to those that are `compared`.
fn changes_nothing(log: &Log, disturbance: Disturbance, compared: &Cell<usize>) -> Verdict {
    let [mut original, mut twin] = [(); 2].map(|()| State::with_rules(log.rules));
    let (random, mut told) = (&mut Random::new(0), String::new());
    let (mut before, mut places) = (0u64, Places::default());
    // A branch repeats the number of the policy that it was told, which is not that of the twin's.
    let is_renewal = |it: &Operation| matches!(it, Operation::System(SystemOperation::Renew(_)));
    let has_branch = log.entries.iter().flat_map(|it| &it.batch).any(is_renewal);
    if has_branch && matches!(disturbance, Disturbance::Renaming | Disturbance::Rollback) {
        return Ok(());
    }
    for (nth, entry) in log.entries.iter().enumerate() {
        let time = random.pick(&[before, before.midpoint(entry.now), entry.now]);
        let at = Stamp::from_micros(time);
        if let Some([for_both, for_twin]) = disturbance.operations(random, &twin, at, entry) {
            if disturbance == Disturbance::Renaming {
                has_only_new_names(&twin, at, &for_twin[0])?;
            }
            if !for_both.is_empty() {
                original.apply(entry.index - 2, at, &for_both);
                twin.apply(entry.index - 2, at, &for_both);
            }
            twin.apply(entry.index - 1, at, &for_twin);
            told = format!("after {} at {}", brief(&for_twin), seconds(time));
            if disturbance != Disturbance::Sweep {
                disturbance.keeps_balances([&original, &twin], time, &told)?;
            }
            if search(&original, at) != search(&twin, at) {
                let what = || format!("{told}\nthe provider's caps differ");
                return ensure(disturbance != Disturbance::Renaming, time, what);
            }
        }
        let [expected, answers] = [&mut original, &mut twin].map(|it| entry.apply_to(it));
        let what = || {
            format!(
                "{told}\nthe twin answers {}\nin place of {}",
                brief(&answers),
                brief(&expected)
            )
        };
        ensure(
            places.are_kept(entry.now, &expected, &answers),
            entry.now,
            what,
        )?;
        if search(&original, entry.stamp()) != search(&twin, entry.stamp()) {
            break;
        }
        if !expected.iter().map(turn).eq(answers.iter().map(turn)) {
            return ensure(disturbance == Disturbance::Rollback, entry.now, what);
        }
        if nth % 16 == 0 || nth + 1 == log.entries.len() {
            disturbance.keeps_balances([&original, &twin], entry.now, &told)?;
        }
        compared.set(compared.get() + usize::from(!told.is_empty()));
        before = entry.now;
    }
    Ok(())
}

fn is_harmless(disturbance: Disturbance, usual_seeds: u64) {
    /// Scenarios in which an exception applies end early, but they must not be nearly all.
    const COMPARED_PER_SEED_MIN: usize = 75;
    let (compared, seeds) = (Cell::new(0), seeds(usual_seeds).len());
    check(usual_seeds, NEWEST, |log| {
        changes_nothing(log, disturbance, &compared)
    });
    let is_enough = compared.get() >= seeds * COMPARED_PER_SEED_MIN;
    assert!(
        is_enough || seeds < 100,
        "only {compared:?} entries were compared"
    );
}

#[test]
fn a_sweep_changes_no_balance_and_no_turn() {
    is_harmless(Disturbance::Sweep, 300);
}

#[test]
fn a_rejected_ask_changes_no_balance_and_no_turn() {
    is_harmless(Disturbance::RejectedAsk, 200);
}

#[test]
fn a_renaming_changes_no_balance_and_no_turn() {
    is_harmless(Disturbance::Renaming, 300);
}

#[test]
fn a_rollback_changes_no_balance_and_no_place() {
    is_harmless(Disturbance::Rollback, 300);
}
