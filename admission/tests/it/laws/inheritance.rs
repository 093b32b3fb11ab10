//! What quotas inherit when the policy changes, that a rollback restores tenants' own caps, and that the preview tells the truth.

use crate::history::{TENANTS, cases, tenant};
use crate::make::{self, amounts, principal, priority, target};
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::BTreeMap;
use weir_admission::{
    DimensionName, EnforcedBy, InitialUse, LabelName, LabelValue, Labels, LimitName, Operation,
    Policy, Report, ScopedKind, ScopedLimit, State, UpdateTenant,
};

const HOUR: u64 = 3_600_000_000;
const MODELS: [&str; 3] = ["x1", "x2", "y"];

/// One tenant's use and cap in each limit.
type Quotas = BTreeMap<LimitName, (u64, u64)>;

fn name(nth: usize) -> LimitName {
    LimitName::new(["a", "b", "c", "d", "e"][nth]).unwrap()
}

fn quota() -> impl Strategy<Value = ScopedLimit> {
    let only = select(vec![
        vec![],
        vec![],
        vec!["x1"],
        vec!["x2"],
        vec!["x*"],
        vec!["x2", "y"],
    ]);
    let inherits = prop::option::weighted(0.25, 0..6usize);
    let shape = (
        select(vec![
            ScopedKind::Fixed,
            ScopedKind::Fixed,
            ScopedKind::Sliding,
        ]),
        select(vec![HOUR, HOUR, 24 * HOUR]),
    );
    (
        only,
        shape,
        prop::bool::weighted(0.85),
        inherits,
        select(vec![3, 10u64]),
    )
        .prop_map(|(only, (kind, per), is_calls, inherits, cap)| {
            let dimension = DimensionName::new(if is_calls { "calls" } else { "pages" }).unwrap();
            let values = only.iter().map(|it| LabelValue::new(it).unwrap());
            let only =
                (!only.is_empty()).then(|| (LabelName::new("model").unwrap(), values.collect()));
            ScopedLimit {
                kind,
                per: Some(per),
                each: LabelName::new("tenant").ok(),
                only: only.into_iter().collect(),
                inherits: inherits.filter(|it| *it < 5).map(name),
                begins_empty: inherits == Some(5),
                enforced_by: EnforcedBy::Us,
                initial_use: InitialUse::Empty,
                ..ScopedLimit::new(name(0), dimension, cap)
            }
        })
}

fn policy() -> impl Strategy<Value = Policy> {
    prop::collection::btree_map(0..5usize, quota(), 1..4).prop_map(|limits| {
        let named = limits.into_iter().map(|(nth, it)| ScopedLimit {
            name: name(nth),
            ..it
        });
        Policy {
            scoped_limits: named.collect(),
            ..make::policy(Vec::new(), &[("p", 1)])
        }
    })
}

/// A tenant's call with a model and units, and perhaps an own cap in the n-th limit. No such cap equals that of a limit.
type Use = (usize, usize, u64, Option<(usize, u64)>);

fn uses() -> impl Strategy<Value = Vec<Use>> {
    let cap = prop::option::of((0..3usize, select(vec![0, 2, 5, 8, 20u64])));
    prop::collection::vec((0..TENANTS, 0..MODELS.len(), 1..6u64, cap), 1..10)
}

fn apply(state: &mut State, operation: Operation) {
    state.apply(0, state.now(), &[operation]);
    state.check().unwrap();
}

fn put(state: &mut State, policy: &Policy) {
    apply(state, make::put("t", policy.clone()));
    assert_eq!(state.policy(&target("t")), Some(policy));
}

/// A state in which tenants have used this policy.
fn used(policy: &Policy, uses: &[Use]) -> State {
    let mut state = State::default();
    put(&mut state, policy);
    for (attempt, (of, model, units, cap)) in (1..).zip(uses) {
        let label = (
            LabelName::new("model").unwrap(),
            LabelValue::new(MODELS[*model]).unwrap(),
        );
        let report = Report {
            target: target("t"),
            tenant: tenant(*of),
            principal: principal(),
            priority: priority("p"),
            admission_id: [1].into(),
            attempt,
            actual: amounts(&[("calls", *units), ("pages", 1)]),
            age: 0,
            labels: Labels::new(vec![label]).unwrap(),
            outcome: Default::default(),
            cost: Default::default(),
            cost_max: Default::default(),
            billing: Default::default(),
        };
        let caps = cap
            .and_then(|(nth, cap)| Some((policy.scoped_limits.get(nth)?.name.clone(), Some(cap))));
        let update = UpdateTenant {
            target: target("t"),
            tenant: tenant(*of),
            tier: None,
            caps: caps.into_iter().collect(),
            reset: Default::default(),
            reset_all: false,
            labels: Labels::NONE,
            billing_day: None,
            value_caps: Default::default(),
        };
        apply(&mut state, report.into());
        apply(&mut state, update.into());
    }
    state
}

fn quotas(state: &State) -> Vec<Quotas> {
    let of = |place| {
        state.quota(
            &target("t"),
            &tenant(place),
            None,
            &Labels::NONE,
            state.now(),
        )
    };
    let limits = (0..TENANTS).map(|place| of(place).unwrap().limits.into_iter());
    limits
        .map(|all| all.map(|it| (it.name, (it.used, it.cap))).collect())
        .collect()
}

fn counts(limit: &ScopedLimit, model: &str) -> bool {
    let is_it =
        |name: &LabelValue| name.as_str() == model || (name.as_str() == "x*" && model != "y");
    limit.only.values().all(|names| names.iter().any(is_it))
}

fn counts_alike(one: &ScopedLimit, other: &ScopedLimit) -> bool {
    (&one.only, &one.dimension, one.kind, one.per)
        == (&other.only, &other.dimension, other.kind, other.per)
}

/// The predecessors of each new limit, by the steps in the manual.
fn predecessors<'a>(old: &'a Policy, new: &Policy) -> Vec<Vec<&'a ScopedLimit>> {
    let mut found: Vec<Vec<&ScopedLimit>> = vec![Vec::new(); new.scoped_limits.len()];
    for step in 0..4 {
        let taken = found.concat();
        for (limit, found) in new
            .scoped_limits
            .iter()
            .zip(&mut found)
            .filter(|it| it.1.is_empty())
        {
            let mut related = old
                .scoped_limits
                .iter()
                .filter(|it| it.dimension == limit.dimension);
            let all = related.clone();
            let is_new_key =
                !related.any(|it| it.name == limit.name && it.inherits == limit.inherits);
            found.extend(all.filter(|it| {
                match step {
                    0 => is_new_key && limit.inherits.as_ref() == Some(&it.name),
                    1 => it.name == limit.name,
                    2 => !taken.contains(it) && counts_alike(it, limit),
                    _ => {
                        !taken.contains(it)
                            && MODELS
                                .iter()
                                .any(|model| counts(it, model) && counts(limit, model))
                    }
                }
            }));
        }
    }
    let unnamed = |it: &ScopedLimit| ScopedLimit {
        name: name(0),
        inherits: None,
        ..it.clone()
    };
    let (olds, news) = (old.scoped_limits.iter(), new.scoped_limits.iter());
    let keeps_use =
        |(old, new): (&ScopedLimit, &ScopedLimit)| !new.begins_empty || old.name == new.name;
    let only_renames = olds.clone().map(unnamed).eq(news.clone().map(unnamed))
        && olds.clone().zip(news).all(keeps_use)
        && olds.clone().zip(&found).all(|(it, all)| all.contains(&it));
    if only_renames {
        return olds.map(|it| vec![it]).collect();
    }
    found
}

fn own_cap(quotas: &Quotas, limit: &ScopedLimit) -> Option<u64> {
    Some(quotas[&limit.name].1).filter(|cap| *cap != limit.cap)
}

proptest! {
    #![proptest_config(cases(256))]

    #[test]
    fn a_quota_begins_with_the_use_and_the_caps_of_its_predecessors(old in policy(), new in policy(), uses in uses()) {
        let mut state = used(&old, &uses);
        let before = quotas(&state);
        put(&mut state, &new);
        for (limit, predecessors) in new.scoped_limits.iter().zip(predecessors(&old, &new)) {
            let namesake = old.scoped_limits.iter().find(|it| it.name == limit.name && it.dimension == limit.dimension);
            let takes_use = !limit.begins_empty || namesake.is_some_and(|it| it.begins_empty && counts_alike(it, limit));
            for (before, after) in before.iter().zip(quotas(&state)) {
                let fullest = predecessors.iter().map(|it| before[&it.name].0).max().filter(|_| takes_use);
                prop_assert_eq!(after[&limit.name].0, fullest.unwrap_or(0), "{}", limit.name);
                let passed = |it: &ScopedLimit| own_cap(before, it).filter(|cap| *cap == 0 || it.per == limit.per);
                let lowest = predecessors.iter().filter_map(|it| passed(it)).min();
                prop_assert_eq!(own_cap(&after, limit), lowest.or(namesake.and_then(passed)), "{}", limit.name);
            }
        }
    }

    /// A limit that keeps its name and inherits from another has replaced its own caps.
    #[test]
    fn a_rollback_brings_all_own_caps_back(mut old in policy(), mut new in policy(), uses in uses()) {
        let stays = Vec::from_iter(old.scoped_limits.iter().map(|it| it.name.clone()).filter(|name| new.scoped_limits.iter().any(|it| it.name == *name)));
        for limit in old.scoped_limits.iter_mut().chain(&mut new.scoped_limits) {
            limit.inherits.take_if(|_| stays.contains(&limit.name));
        }
        let mut state = used(&old, &uses);
        let before = quotas(&state);
        put(&mut state, &new);
        let mut state = State::decode(&state.encode()).unwrap();
        put(&mut state, &old);
        for (before, after) in before.iter().zip(quotas(&state)) {
            for limit in &old.scoped_limits {
                prop_assert_eq!(own_cap(&after, limit), own_cap(before, limit), "{}", limit.name);
            }
        }
    }

    #[test]
    fn the_preview_tells_what_the_put_does(
        policies in [policy(), policy(), policy()],
        order in prop::collection::vec(0..3usize, 1..5),
        uses in uses(),
    ) {
        let mut state = used(&policies[0], &uses);
        for new in order.into_iter().map(|nth| &policies[nth]) {
            let (old, before) = (state.policy(&target("t")).unwrap().clone(), quotas(&state));
            let changes = state.quota_changes(&target("t"), new, state.now());
            put(&mut state, new);
            let after = quotas(&state);
            for (limit, predecessors) in new.scoped_limits.iter().zip(predecessors(&old, new)) {
                let (name, both) = (&limit.name, before.iter().zip(&after));
                let Some(change) = changes.iter().find(|it| it.limit == *name) else {
                    for (before, after) in both {
                        prop_assert_eq!((before[name].0, own_cap(before, predecessors[0])), (after[name].0, own_cap(after, limit)));
                    }
                    continue;
                };
                let used_up = after.iter().filter(|it| it[name].0 > 0 && it[name].0 >= it[name].1);
                let lost = both.filter(|(before, after)| {
                    let had = Vec::from_iter(predecessors.iter().filter_map(|it| own_cap(before, it)));
                    !had.is_empty() && !had.contains(&after[name].1)
                });
                prop_assert_eq!((change.used_up, change.caps_lost), (used_up.count() as u64, lost.count() as u64), "{}", name);
                prop_assert_eq!(&change.predecessors, &Vec::from_iter(predecessors.iter().map(|it| it.name.clone())));
                prop_assert!(change.takes_use || after.iter().all(|it| it[name].0 == 0), "{} is not empty", name);
            }
        }
    }
}
