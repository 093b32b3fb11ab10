use super::*;
use crate::limits::APPLY_BATCH_BYTES_MAX;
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
            Warning::Note(sentence) => format!("note: {sentence}"),
            Warning::StillHeld(_) => "held".to_owned(),
        }));
        assert_eq!(warnings.len(), expected.len(), "case {case}: {warnings:?}");
        for (warning, beginning) in warnings.iter().zip(expected) {
            assert!(warning.starts_with(beginning), "case {case}: {warning}");
        }
    }
}

#[test]
fn a_plan_asks_the_leader_before_credit_can_be_lost() {
    let credit = "{ name = 'credit', each = 'tenant', dimension = 'requests', kind = 'fixed', cap = 0, per = 'never' }";
    let plan =
        |limits: &[&str]| Planned::of_file(&in_force(&[MINUTE, credit]), file("t", limits, ""));
    assert!(!plan(&[DAY, &credit.replace("cap = 0", "cap = 5")]).changes_quotas);
    assert!(plan(&[MINUTE, &credit.replace("never", "year")]).changes_quotas);
    let mut removal = plan(&[MINUTE]);
    assert!(removal.changes_quotas);
    removal.add_preview(wire::PreviewTargetResponse {
        changes: Vec::new(),
        lost_credit: vec!["credit".into()],
    });
    assert_eq!(removal.warnings, [inheritance::loss("credit")]);
    assert!(removal.refused_credit().is_some() && !removal.request(3).drop_credit);
    removal.drop_credit = true;
    assert!(removal.refused_credit().is_none() && removal.request(3).drop_credit);
}

/// A cluster whose targets all have the limit [`DAY`], and which keeps only their versions. It takes a second for each request,
/// and cannot read `unreadable`.
#[derive(Default)]
struct Versions {
    versions: Mutex<BTreeMap<String, u64>>,
    /// Each request as its kind and its targets, in the order in which they began.
    requests: Mutex<Vec<(&'static str, Vec<String>)>>,
    takes_batches: bool,
    hides_targets: bool,
    refuses_puts: bool,
}

impl Versions {
    fn set(&self, target: &str, version: u64) {
        self.versions.lock().unwrap().insert(target.into(), version);
    }

    fn of(&self, target: &str) -> Option<u64> {
        self.versions.lock().unwrap().get(target).copied()
    }

    fn target(&self, name: &str) -> Option<wire::Target> {
        self.of(name).map(|version| wire::Target {
            name: name.into(),
            version,
            ..in_force(&[DAY])
        })
    }

    async fn request(&self, kind: &'static str, targets: Vec<String>) {
        self.requests.lock().unwrap().push((kind, targets));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    /// The targets of each request of this kind.
    fn sent(&self, kind: &str) -> Vec<Vec<String>> {
        let requests = self.requests.lock().unwrap();
        let own = requests.iter().filter(|it| it.0 == kind);
        own.map(|it| it.1.clone()).collect()
    }

    /// The numbers of lists, gets, batches and single puts.
    fn counts(&self) -> [usize; 4] {
        ["list", "get", "batch", "put"].map(|kind| self.sent(kind).len())
    }

    fn replace(
        &self,
        target: &str,
        expected: u64,
    ) -> Result<wire::PutTargetResponse, &'static str> {
        if self.refuses_puts {
            return Err("forbidden");
        }
        if self.of(target).unwrap_or(0) != expected {
            return Err("conflict");
        }
        let (version, changed) = (expected + 1, true);
        self.set(target, version);
        Ok(wire::PutTargetResponse { version, changed })
    }

    /// Plans to change each target, unless its name begins with `same`.
    async fn plan(&self, names: &[&str], pace: Pace) -> Result<Vec<Planned>, &'static str> {
        let limit = |name: &str| {
            if name.starts_with("same") {
                DAY
            } else {
                MINUTE
            }
        };
        let targets = names.iter().map(|name| file(name, &[limit(name)], ""));
        plan_all(self, targets.collect(), pace).await
    }
}

impl Cluster for Versions {
    type Error = &'static str;

    async fn preview(&self, _: &Planned) -> Option<wire::PreviewTargetResponse> {
        None
    }

    async fn nodes(&self) -> Vec<wire::NodeStatus> {
        Vec::new()
    }

    async fn confined_targets(&self) -> Vec<String> {
        vec!["confined-*".into()]
    }

    async fn check_provider(&self, _: &Planned, _: &str) -> Result<(), Self::Error> {
        Ok(())
    }

    async fn get(&self, target: &str) -> Result<Option<wire::Target>, Self::Error> {
        self.request("get", vec![target.into()]).await;
        if target == "unreadable" {
            return Err("no quorum");
        }
        Ok(self.target(target))
    }

    async fn list(&self, listing: &mut Listing, _: usize) {
        self.request("list", Vec::new()).await;
        let names = Vec::from_iter(self.versions.lock().unwrap().keys().cloned());
        listing.add(names.iter().filter_map(|it| self.target(it)).collect());
        if !self.hides_targets {
            listing.complete();
        }
    }

    async fn may_put(&self) -> bool {
        !self.refuses_puts
    }

    async fn put_batch(&self, plans: &[&Planned]) -> Vec<Batched<Self::Error>> {
        if !self.takes_batches {
            return vec![None; plans.len()];
        }
        let targets = plans.iter().map(|it| it.target.clone()).collect();
        self.request("batch", targets).await;
        let put = |it: &&Planned| Some(self.replace(&it.target, it.in_force));
        plans.iter().map(put).collect()
    }

    async fn put(
        &self,
        plan: &Planned,
        expected: u64,
    ) -> Result<wire::PutTargetResponse, Self::Error> {
        self.request("put", vec![plan.target.clone()]).await;
        self.replace(&plan.target, expected)
    }
}

fn in_one_shard(at_once: usize) -> Pace {
    Pace { at_once, shards: 1 }
}

fn told(applied: &[Applied<&str>]) -> String {
    let each = applied.iter().map(|it| match it.result {
        Ok(put) => format!("{} {}", it.planned.target, put.version),
        Err(error) => format!("{} {error}", it.planned.target),
    });
    Vec::from_iter(each).join(", ")
}

#[tokio::test(start_paused = true)]
async fn a_target_that_cannot_be_read_leaves_no_plan() {
    let cluster = Versions::default();
    let plans = cluster.plan(&["a", "unreadable", "b"], in_one_shard(2));
    assert_eq!(plans.await.err(), Some("no quorum"));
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
        let (cluster, pace) = (Versions::default(), in_one_shard(at_once));
        cluster.set("a", 3);
        let plans = cluster.plan(&["a", "b", "c", "d"], pace).await.unwrap();
        if let Some(target) = created {
            cluster.set(target, 1);
        }
        let applied = put_all(&cluster, plans, expected, pace, after_failure).await;
        assert_eq!(told(&applied), results, "{after_failure:?} {at_once}");
        assert_eq!(cluster.sent("put").len(), applied.len());
    }
}

#[tokio::test(start_paused = true)]
async fn puts_begin_at_their_pace_and_are_reported_in_the_order_of_the_file() {
    let names = ["a/1", "b/1", "c/1", "a/2", "b/2", "c/2"];
    let mut by_shard = names;
    by_shard.sort_by_key(|name| shard_of(&TargetName::new(name).unwrap(), 16));
    assert_ne!(by_shard, names);
    for (shards, at_once, begun, seconds) in [
        (1, 2, names, 3),
        (1, 6, names, 1),
        (16, 3, by_shard, 2),
        (1, 1, names, 6),
    ] {
        let (cluster, pace) = (Versions::default(), Pace { at_once, shards });
        let plans = cluster.plan(&names, pace).await.unwrap();
        let start = tokio::time::Instant::now();
        let applied = put_all(&cluster, plans, None, pace, AfterFailure::Continue).await;
        assert_eq!(start.elapsed().as_secs(), seconds, "{pace:?}");
        assert_eq!(cluster.sent("put").concat(), begun, "{pace:?}");
        let reported = Vec::from_iter(applied.iter().map(|it| it.planned.target.as_str()));
        assert_eq!(reported, names, "{pace:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unchanged_target_is_put_only_to_be_refused() {
    // The target has version 3 for the plan, and the one in the second column afterwards.
    for (names, later, expected, refuses_puts, results, puts) in [
        (&["same"][..], 3, None, false, "same 3", 0),
        (&["same"], 3, Some(3), false, "same 3", 0),
        (&["same"], 3, Some(2), false, "same conflict", 1),
        (&["same"], 3, None, true, "same forbidden", 1),
        (&["same", "b"], 3, None, false, "same 3, b 1", 1),
        (&["same", "b"], 4, None, false, "same conflict, b 1", 2),
    ] {
        let cluster = Versions {
            refuses_puts,
            ..Versions::default()
        };
        cluster.set("same", 3);
        let pace = in_one_shard(4);
        let plans = cluster.plan(names, pace).await.unwrap();
        cluster.set("same", later);
        let applied = put_all(&cluster, plans, expected, pace, AfterFailure::Continue).await;
        assert_eq!(
            (&*told(&applied), cluster.sent("put").len()),
            (results, puts)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_file_is_read_from_a_list_and_put_in_batches() {
    // The numbers of unchanged and of new targets, and then of lists, gets, batches and single puts.
    for (same, new, takes_batches, hides_targets, counts) in [
        (300, 0, true, false, [1, 0, 0, 0]),
        (0, 300, true, false, [1, 0, 3, 0]),
        (300, 1, true, false, [2, 0, 0, 1]),
        (300, 40, true, true, [2, 40, 1, 0]),
        (0, 300, false, false, [1, 0, 0, 300]),
        (0, 5, true, false, [0, 5, 1, 0]),
    ] {
        let cluster = Versions {
            takes_batches,
            hides_targets,
            ..Versions::default()
        };
        let mut names = Vec::from_iter((0..same).map(|it| format!("same{it}")));
        names.iter().for_each(|name| cluster.set(name, 1));
        names.extend((0..new).map(|it| format!("new{it}")));
        let (names, pace) = (
            Vec::from_iter(names.iter().map(|it| &**it)),
            in_one_shard(8),
        );
        let plans = cluster.plan(&names, pace).await.unwrap();
        let applied = put_all(&cluster, plans, None, pace, AfterFailure::Stop).await;
        assert_eq!(told(&applied), names.join(" 1, ") + " 1");
        assert_eq!(cluster.counts(), counts, "{same} {new}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_that_may_have_another_spelling_is_not_taken_for_new() {
    let mut names = Vec::from_iter((0..40).map(|it| format!("t{it}")));
    names.push("caf\u{e9}".into());
    let (cluster, names) = (Versions::default(), names.iter().map(|it| &**it));
    let names = Vec::from_iter(names);
    cluster.plan(&names, in_one_shard(8)).await.unwrap();
    assert_eq!(cluster.sent("get"), [["caf\u{e9}"]]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_has_one_shard_and_a_bounded_size() {
    let cluster = Versions {
        takes_batches: true,
        ..Versions::default()
    };
    let (at_once, shards) = (1, 16);
    let pace = Pace { at_once, shards };
    let names = ["a/1", "b/1", "a/2", "b/2", "a/large"];
    assert_ne!(pace.shard_of("a/1"), pace.shard_of("b/1"));
    let mut plans = cluster.plan(&names, pace).await.unwrap();
    plans[4].policy.home = Some("x".repeat(APPLY_BATCH_BYTES_MAX));
    cluster.set("b/1", 7);
    let applied = put_all(&cluster, plans, None, pace, AfterFailure::Continue).await;
    assert_eq!(
        told(&applied),
        "a/1 1, b/1 conflict, a/2 1, b/2 1, a/large 1"
    );
    let mut batches = cluster.sent("batch");
    batches.sort();
    assert_eq!(batches, [["a/1", "a/2"], ["b/1", "b/2"]]);
    assert_eq!(cluster.sent("put"), [["a/large"]]);
}

#[test]
fn a_policy_that_leaves_a_confined_tenant_without_its_own_limits_draws_a_warning() {
    let warning = |name: &str, limits: &[&str]| {
        let plan = Planned::of_file(&wire::Target::default(), file(name, limits, ""));
        confinement_warning(name, &plan.policy, &["confined-*".to_owned()]).unwrap_or_default()
    };
    assert!(warning("confined-a", &[MINUTE]).contains("no limit of its own, so"));
    assert!(warning("confined-a", &[TOKENS, QUOTA]).contains("each such dimension"));
    assert_eq!(warning("confined-a", &[MINUTE, QUOTA]), "");
    let slots = "{ name = 'slots', dimension = 'requests', kind = 'slots', cap = 8, ttl = '30s', enforced_by = 'us' }";
    assert!(warning("confined-a", &[slots, QUOTA]).contains("no slots of its own"));
    assert_eq!(warning("other", &[MINUTE]), "");
}
