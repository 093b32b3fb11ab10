use super::*;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use weir_admission::{TargetName, shard_of};

const MINUTE: &str = "{ name = 'minute', dimension = 'requests', cap = 10, per = '1m' }";
const DAY: &str = "{ name = 'day', dimension = 'requests', cap = 900, per = '1d' }";
const TOKENS: &str = "{ name = 'tokens', dimension = 'tokens', cap = 10, per = '1m' }";
const QUOTA: &str =
    "{ name = 'quota', each = 'tenant', dimension = 'requests', cap = 5, per = '1m' }";
/// A key that has no effect with the single priority of [`file`].
const SLIP: &str = "headroom = 'on'";

fn file(name: &str, limits: &[&str], keys: &str) -> FileTarget {
    let limits = limits.join(", ");
    let text =
        format!("[[target]]\nname = '{name}'\npriority = [['p', 1]]\nlimit = [{limits}]\n{keys}");
    weir_policy::parse(&text).unwrap().remove(0)
}

/// Version 3 of a target, with these limits.
fn in_force(limits: &[&str]) -> wire::Target {
    wire::Target {
        version: 3,
        policy: Some(file("t", limits, "").spelt_out().unwrap()),
        ..wire::Target::default()
    }
}

#[test]
fn a_plan_has_the_changes_and_the_warnings_in_their_order() {
    let held = || wire::Target {
        held_for_us: 1,
        ..in_force(&[MINUTE])
    };
    let account_held = wire::Target {
        provider_accounts: vec![wire::ProviderAccount {
            held_for_us: 1,
            ..wire::ProviderAccount::default()
        }],
        ..in_force(&[MINUTE])
    };
    let with_terms = wire::Target {
        accounts: Some(wire::Accounts {
            tenants_with_terms: 1,
            ..wire::Accounts::default()
        }),
        ..in_force(&[MINUTE, TOKENS, QUOTA])
    };
    let same = || file("t", &[MINUTE], "");
    let raised = || file("t", &[&MINUTE.replace("10", "20")], "");
    let (reordered, slip) = (file("t", &[DAY, MINUTE], ""), file("t", &[MINUTE], SLIP));
    let of_all_kinds = [
        "file: headroom",
        "effect: no limit counts \"tokens\"",
        "effect: the limit \"quota\" is removed",
    ];
    // The target in force and the file, then a key that changes, if one does, and the beginnings of the warnings.
    let cap = Some("limit[\"minute\"].cap");
    let cases: [(_, _, _, &[&str]); 8] = [
        (wire::Target::default(), same(), cap, &[]),
        (in_force(&[MINUTE]), same(), None, &[]),
        (in_force(&[MINUTE]), raised(), cap, &[]),
        (in_force(&[MINUTE, DAY]), reordered, None, &[]),
        (held(), same(), None, &["held"]),
        (account_held, same(), None, &["held"]),
        (held(), raised(), cap, &[]),
        (with_terms, slip, Some("headroom"), &of_all_kinds),
    ];
    for (case, (current, file, key, expected)) in cases.into_iter().enumerate() {
        let wanted = file.spelt_out();
        let plan = Planned::of_file(&current, file);
        assert_eq!(plan.in_force, current.version, "case {case}");
        let changed = Vec::from_iter(plan.changes.iter().map(|it| it.key.as_str()));
        let is_as_expected = key.map_or(changed.is_empty(), |key| changed.contains(&key));
        assert!(is_as_expected, "case {case}: {changed:?}");
        let to_put = key.map_or(current.policy, |_| wanted);
        assert_eq!(Some(plan.policy), to_put, "case {case}");
        let warnings = Vec::from_iter(plan.warnings.iter().map(|warning| match warning {
            Warning::OfFile(sentence) => format!("file: {sentence}"),
            Warning::OfEffect(sentence) => format!("effect: {sentence}"),
            Warning::StillHeld(_) => "held".to_owned(),
        }));
        assert_eq!(warnings.len(), expected.len(), "case {case}: {warnings:?}");
        for (warning, beginning) in warnings.iter().zip(expected) {
            assert!(warning.starts_with(beginning), "case {case}: {warning}");
        }
    }
}

/// A cluster that keeps only the versions of its targets. It takes a second for each request, and cannot read `unreadable`.
#[derive(Default)]
struct Versions {
    versions: Mutex<BTreeMap<String, u64>>,
    /// The targets of all puts, in the order in which these began.
    puts: Mutex<Vec<String>>,
}

impl Versions {
    fn set(&self, target: &str, version: u64) {
        self.versions.lock().unwrap().insert(target.into(), version);
    }

    fn of(&self, target: &str) -> Option<u64> {
        self.versions.lock().unwrap().get(target).copied()
    }

    async fn plan(&self, names: &[&str], pace: Pace) -> Result<Vec<Planned>, &'static str> {
        let targets = names.iter().map(|name| file(name, &[MINUTE], ""));
        plan_all(self, targets.collect(), pace).await
    }
}

impl Cluster for Versions {
    type Error = &'static str;

    async fn check_provider(&self, _: &Planned, _: &str) -> Result<(), Self::Error> {
        Ok(())
    }

    async fn get(&self, target: &str) -> Result<Option<wire::Target>, Self::Error> {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if target == "unreadable" {
            return Err("no quorum");
        }
        Ok(self.of(target).map(|version| wire::Target {
            version,
            ..in_force(&[DAY])
        }))
    }

    async fn put(
        &self,
        plan: &Planned,
        expected: u64,
    ) -> Result<wire::PutTargetResponse, Self::Error> {
        self.puts.lock().unwrap().push(plan.target.clone());
        tokio::time::sleep(Duration::from_secs(1)).await;
        if self.of(&plan.target).unwrap_or(0) != expected {
            return Err("conflict");
        }
        let (version, changed) = (expected + 1, true);
        self.set(&plan.target, version);
        Ok(wire::PutTargetResponse { version, changed })
    }
}

fn as_given(at_once: usize) -> Pace {
    let order = Order::AsGiven;
    Pace { at_once, order }
}

#[tokio::test(start_paused = true)]
async fn a_target_that_cannot_be_read_leaves_no_plan() {
    for order in [Order::AsGiven, Order::ByShard { shards: 4 }] {
        let (cluster, pace) = (Versions::default(), Pace { at_once: 2, order });
        let plans = cluster.plan(&["a", "unreadable", "b"], pace).await;
        assert_eq!(plans.err(), Some("no quorum"), "{order:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_caller_chooses_what_follows_a_failed_put() {
    use AfterFailure::{Continue, Stop};
    // Only `a` exists, at version 3. Somebody creates the target in the third column between the plan and the put.
    for (after_failure, at_once, created, expected, results) in [
        (Continue, 1, None, None, "a 4, b 1, c 1, d 1"),
        (Stop, 1, None, None, "a 4, b 1, c 1, d 1"),
        (Continue, 1, Some("b"), None, "a 4, b conflict, c 1, d 1"),
        (Stop, 1, Some("b"), None, "a 4, b conflict"),
        (Stop, 4, Some("b"), None, "a 4, b conflict, c 1, d 1"),
        (Stop, 1, None, Some(3), "a 4, b conflict"),
        (Stop, 1, None, Some(2), "a conflict"),
    ] {
        let (cluster, pace) = (Versions::default(), as_given(at_once));
        cluster.set("a", 3);
        let plans = cluster.plan(&["a", "b", "c", "d"], pace).await.unwrap();
        if let Some(target) = created {
            cluster.set(target, 1);
        }
        let applied = put_all(&cluster, plans, expected, pace, after_failure).await;
        let told = Vec::from_iter(applied.iter().map(|it| match it.result {
            Ok(put) => format!("{} {}", it.planned.target, put.version),
            Err(error) => format!("{} {error}", it.planned.target),
        }));
        assert_eq!(told.join(", "), results, "{after_failure:?} {at_once}");
        assert_eq!(cluster.puts.lock().unwrap().len(), applied.len());
    }
}

#[tokio::test(start_paused = true)]
async fn puts_begin_at_their_pace_and_are_reported_in_the_order_of_the_file() {
    let names = ["a/1", "b/1", "c/1", "a/2", "b/2", "c/2"];
    let mut by_shard = names;
    by_shard.sort_by_key(|name| shard_of(&TargetName::new(name).unwrap(), 16));
    assert_ne!(by_shard, names);
    for (order, at_once, begun, seconds) in [
        (Order::AsGiven, 2, names, 3),
        (Order::AsGiven, 6, names, 1),
        (Order::ByShard { shards: 16 }, 3, by_shard, 2),
        (Order::ByShard { shards: 1 }, 1, names, 6),
    ] {
        let (cluster, pace) = (Versions::default(), Pace { at_once, order });
        let plans = cluster.plan(&names, pace).await.unwrap();
        let start = tokio::time::Instant::now();
        let applied = put_all(&cluster, plans, None, pace, AfterFailure::Continue).await;
        assert_eq!(start.elapsed().as_secs(), seconds, "{pace:?}");
        assert_eq!(*cluster.puts.lock().unwrap(), begun, "{pace:?}");
        let reported = Vec::from_iter(applied.iter().map(|it| it.planned.target.as_str()));
        assert_eq!(reported, names, "{pace:?}");
    }
}
