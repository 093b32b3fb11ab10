//! The scenarios reach every key of a policy and every operation, and their limits bind. Otherwise a law could hold for want of a case.

use crate::fleet::play;
use crate::laws::NEWEST;
use crate::log::Log;
use crate::scenario::Scenario;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::LazyLock;
use weir_admission::{
    AdminOperation as Admin, AdminOutcome, AdmitOutcome, KeyRange, Limit, Operation, Outcome,
    Policy, PolicyKey, Priority, ProviderLimit, Rules, ScopedLimit, SystemOperation as System,
    TenantOutcome, Upstream, WorkerOperation as Worker, WorkerOutcome,
};

/// The logs of seeds that every law is checked on, and of one with an upgrade.
static LOGS: LazyLock<Vec<Log>> = LazyLock::new(|| {
    let scenarios = (0..200).map(|seed| Scenario::draw(seed, NEWEST));
    let upgraded = Scenario::draw(0, (Rules::V5, Rules::NEWEST));
    scenarios.chain([upgraded]).map(|it| play(&it)).collect()
});

fn answered() -> impl Iterator<Item = (&'static Operation, &'static Outcome)> {
    (LOGS.iter().flat_map(|log| &log.entries)).flat_map(|entry| entry.answered())
}

/// The keys that have fewer than two values among some `tables`, or that lack one of their choices.
fn keys_not_drawn<'a, T: Debug + 'a>(
    keys: &[PolicyKey],
    tables: impl Iterator<Item = &'a T>,
) -> Vec<String> {
    let mut values = BTreeMap::<String, BTreeSet<String>>::new();
    for table in tables {
        // Each field of the table begins a line with one indent, and what is nested in it has more.
        let text = format!("{table:#?}").replace("\n     ", "");
        for (key, value) in text.lines().filter_map(|line| line.trim().split_once(": ")) {
            values
                .entry(key.to_owned())
                .or_default()
                .insert(value.to_owned());
        }
    }
    let is_drawn = |key: &&PolicyKey| {
        let values = values.get(key.name).into_iter().flatten();
        match key.range {
            KeyRange::Choice(words) => values.filter(|it| *it != "None,").count() == words.len(),
            _ => values.count() >= 2,
        }
    };
    let table = std::any::type_name::<T>();
    keys.iter()
        .filter(|key| !is_drawn(key))
        .map(|key| format!("{table}.{}", key.name))
        .collect()
}

#[test]
fn every_key_of_a_policy_is_drawn() {
    let policies = Vec::from_iter(answered().filter_map(|(operation, _)| match operation {
        Operation::Admin(Admin::PutPolicy(put)) => Some(&put.policy),
        _ => None,
    }));
    let all = || policies.iter().copied();
    let missing = [
        keys_not_drawn(Policy::KEYS, all()),
        keys_not_drawn(Priority::KEYS, all().flat_map(|it| &it.priorities)),
        keys_not_drawn(Limit::KEYS, all().flat_map(|it| &it.limits)),
        keys_not_drawn(ScopedLimit::KEYS, all().flat_map(|it| &it.scoped_limits)),
        keys_not_drawn(ProviderLimit::KEYS, all().flat_map(Policy::followed_limits)),
        keys_not_drawn(Upstream::KEYS, all().flat_map(|it| &it.upstreams)),
    ];
    assert_eq!(missing.concat(), [""; 0]);
}

/// Declares the names of all kinds of operation, and a function that does not compile if one is left out.
macro_rules! kinds {
    ($($audience:ident: $($kind:ident),+;)+) => {
        const KINDS: &[&str] = &[$($(stringify!($kind)),+),+];

        fn kind_of(operation: &Operation) -> &'static str {
            match operation {
                $($(Operation::$audience($audience::$kind { .. }) => stringify!($kind),)+)+
            }
        }
    };
}

kinds! {
    Worker: Admit, Release, Cancel, Extend, Unwake, Report;
    Admin: PutPolicy, DeletePolicy, Resume, UpdateTenant, TakeLedger, AdjustTenant, WalkTenant, ResetLimit;
    System: Seed, Upgrade, Renew, Calendar, Tick, Delivered, UnwakeInherited;
}

#[test]
fn every_kind_of_operation_takes_effect() {
    let is_refused = |outcome: &Outcome| {
        matches!(
            outcome,
            Outcome::Refused(_) | Outcome::Admin(AdminOutcome::Tenant(TenantOutcome::Refused(_)))
        )
    };
    let applied = answered().filter(|(_, outcome)| !is_refused(outcome));
    let seen = BTreeSet::from_iter(applied.map(|(operation, _)| kind_of(operation)));
    assert_eq!(
        Vec::from_iter(KINDS.iter().filter(|it| !seen.contains(*it))),
        [&""; 0]
    );
}

#[test]
fn limits_of_every_kind_keep_calls_waiting() {
    let (mut binding, mut with_waits) = (BTreeSet::new(), 0);
    for log in LOGS.iter() {
        let Operation::Admin(Admin::PutPolicy(first)) = &log.entries[0].batch[1] else {
            panic!("a log begins with its policy");
        };
        let outcomes = log.entries.iter().flat_map(|entry| &entry.outcomes);
        let names = BTreeSet::from_iter(outcomes.filter_map(|outcome| match outcome {
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(it))) => it.limit.as_ref(),
            _ => None,
        }));
        with_waits += usize::from(!names.is_empty());
        let scoped = first.policy.scoped_limits.iter();
        let scoped = scoped.filter(|it| names.contains(&it.name));
        binding.extend(scoped.map(|it| (it.kind, it.is_credit(), it.each.is_some())));
    }
    // Four kinds and credit, each as a shared account and as a tenant's.
    assert_eq!(binding.len(), 5 * 2, "{binding:?}");
    assert!(with_waits >= LOGS.len() * 3 / 4, "{with_waits}");
}
