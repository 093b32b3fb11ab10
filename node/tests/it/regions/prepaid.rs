//! Prepaid grants through a branch, for targets that lend no blocks.

use super::*;
use crate::accounts::parsed;
use crate::http::{Caller, call};
use futures::future::join_all;
use serde_json::{Value, json};
use weir_client::{Mode, QuotaQuery};

const HIGH: &str = "priority = [{ name = 'high', weight = 1 }]";
const ROOMY: &str = "{ name = 'all', dimension = 'requests', cap = 1_000_000_000, per = '1h' }";
const BUCKET: &str = "{ dimension = 'requests', kind = 'bucket', cap = 1_000_000_000, per = '1h' }";
const QUOTA: &str =
    "{ name = 'quota', each = 'tenant', dimension = 'requests', cap = 1_000_000_000, per = '1h' }";
/// Calls that are made at once, so that they are frequent also on a slow machine.
const WAVE: usize = 32;

fn policy_of(keys: &str, limits: &[&str]) -> wire::Policy {
    parsed(&format!("{HIGH}\n{keys}\nlimit = [{}]", limits.join(", ")))
}

impl Fleet {
    /// The calls that the branch prepays for an ask, which is then taken back.
    async fn prepays(&self) -> Option<u32> {
        let ask = wire::AdmitRequest {
            calls: 100,
            cost: [("requests".into(), 1)].into(),
            ..nth_ask(&format!("{:?}", Instant::now()), 1)
        };
        let answer = self.ask(ask.clone()).await.ok()?;
        let mut branch = self.branch.clone();
        branch.cancel(from_eu(cancel_of(ask))).await.ok()?;
        let Decision::Admitted(admitted) = answer.decision? else {
            return None;
        };
        Some(admitted.calls)
    }

    /// What the tenant has used of each quota, once all grants have ended.
    async fn quotas_in_the_end(&self) -> Vec<u64> {
        let has_ended = async || (target(&self.cluster).await.grants == 0).then_some(());
        eventually("the end of all grants", has_ended).await;
        let query = QuotaQuery::new(TARGET, "acme");
        let quota = self.operator().quota(query).await.unwrap();
        let own = quota
            .limits
            .iter()
            .filter(|it| ["quota", "read"].contains(&&*it.name));
        Vec::from_iter(own.map(|it| it.used))
    }
}

#[tokio::test]
async fn a_branch_follows_the_policy_between_blocks_and_prepaid_grants() {
    let fleet = Fleet::start_with(1, policy_of("", &[ROOMY]), |_| {}).await;
    for (keys, limits, expected) in [
        ("", &[ROOMY][..], 0),
        ("", &[ROOMY, QUOTA], 100),
        ("", &[ROOMY], 0),
        ("blocks = 'off'", &[ROOMY], 100),
        ("", &[ROOMY], 0),
        ("", &[BUCKET], 100),
    ] {
        let (operator, policy) = (fleet.operator(), policy_of(keys, limits));
        operator.put_target(TARGET, policy, None).await.unwrap();
        let follows = async || fleet.prepays().await.filter(|calls| *calls == expected);
        eventually(&format!("{keys} {limits:?}"), follows).await;
    }
}

#[tokio::test]
async fn distant_clients_prepay_across_a_change_of_leader_and_each_call_counts_once() {
    let fleet = Fleet::start_with(3, policy_of("", &[ROOMY, QUOTA]), |_| {}).await;
    let options = fleet.options().prepaid(true).mode(Mode::Closed);
    let client = Client::new(options.ungated_after(PATIENCE)).unwrap();
    let call = Call::new(TARGET, "acme", "high").cost("requests", 1);
    let mut guards = Vec::new();
    for _ in 0..2 {
        let grants = client.prepaid_stats().grants;
        eventually("prepaid calls", async || {
            let wave = join_all((0..WAVE).map(|_| client.admit_wait(&call))).await;
            guards.extend(wave.into_iter().map(Result::unwrap));
            let is_prepaid = guards.last().is_some_and(Guard::is_prepaid);
            (is_prepaid && client.prepaid_stats().grants > grants).then_some(())
        })
        .await;
        let next = leader(&fleet.cluster).0 % 3 + 1;
        let moved = async || fleet.operator().transfer(0, next).await.ok();
        eventually("another leader", moved).await;
    }
    let calls = guards.len() as u64;
    let settled = guards.into_iter();
    join_all(settled.map(|it| it.settle(Outcome::Ok, [("requests", 1)]))).await;
    let all = async { while client.clone().shutdown().await.releases_pending > 0 {} };
    timeout(PATIENCE, all).await.unwrap();
    assert_eq!(fleet.quotas_in_the_end().await, [calls]);
}

#[tokio::test]
async fn a_branch_counts_the_calls_that_have_started_on_a_prepaid_grant() {
    let fleet = Fleet::start_with(1, policy_of("", &[ROOMY, QUOTA]), |_| {}).await;
    let ask = wire::AdmitRequest {
        calls: 100,
        cost: [("requests".into(), 1)].into(),
        ..nth_ask("many", 1)
    };
    let grant = eventually("a grant", async || {
        match fleet.ask(ask.clone()).await.ok()?.decision? {
            Decision::Admitted(admitted) => admitted.grant,
            Decision::Deferred(_) | Decision::Rejected(_) => None,
        }
    });
    let grant = grant.await;
    for (step, ended) in [(1, 0), (2, 40)] {
        let step = wire::ReleaseRequest {
            prepaid: Some(Box::new(wire::PrepaidUse {
                step,
                started: 40,
                ended,
                ..wire::PrepaidUse::default()
            })),
            actual: [("requests".into(), ended.into())].into(),
            ..release(grant)
        };
        fleet.branch.clone().release(from_eu(step)).await.unwrap();
    }
    assert_eq!(fleet.starts("home").await, 40);
    assert_eq!(fleet.quotas_in_the_end().await, [40]);
}

/// Admits calls until some were prepaid. The callers do not wait for each other, so the key stays busy during a round trip.
async fn until_prepaid(node: &Caller) -> Vec<Value> {
    let message = call(json!({"cost": {"requests": 1, "input_tokens": 100}, "wait_ms": 30_000}));
    let has_prepaid = std::cell::Cell::new(false);
    let keep_calling = async |_| {
        let mut own = Vec::new();
        while !has_prepaid.get() {
            let admitted = node.post("admit", &message).await.ok();
            has_prepaid.set(has_prepaid.get() || admitted["prepaid"] == true);
            own.push(admitted);
        }
        own
    };
    let callers = join_all((0..2 * WAVE).map(&keep_calling));
    let all = timeout(PATIENCE, callers).await;
    all.expect("a call is prepaid").concat()
}

#[tokio::test]
async fn nodes_of_both_regions_prepay_for_http_callers_who_release_in_the_other() {
    let input = QUOTA
        .replace("quota", "read")
        .replace("requests", "input_tokens");
    let followed = ["requests", "input_tokens"].map(|it| {
        format!("{{ dimension = '{it}', per = '1m', start_cap = 100_000_000_000, min_cap = 100_000_000_000 }}")
    });
    let limits = [QUOTA, &input, &followed[0], &followed[1]];
    let policy = policy_of("provider = 'anthropic'", &limits);
    let fleet = Fleet::start_with(1, policy, |config| {
        (config.http.prepaid, config.http.ungated_after_ms) = (true, 3_600_000);
    })
    .await;
    let [home, edge] = [NodeId(1), fleet.edge].map(|it| Caller::of(&fleet.cluster, it));
    // The edge has no replica, and must still count each response as the leader counts that of a single call.
    let usage = json!({"input_tokens": 7, "cache_read_input_tokens": 50, "output_tokens": 1});
    let end = json!({"status": 200, "usage": usage});
    let named = call(json!({"id": "single", "cost": {"requests": 1, "input_tokens": 100}}));
    let single = home.post("admit", &named).await.ok();
    let release = json!({"grant": single["grant"], "response": end});
    home.post("release", &release).await.ok();
    let of_one = fleet.quotas_in_the_end().await;
    assert!(of_one.contains(&1) && !of_one.contains(&100), "{of_one:?}");

    let mut calls = 1;
    for (starter, other) in [(&home, &edge), (&edge, &home)] {
        let admitted = until_prepaid(starter).await;
        calls += admitted.len() as u64;
        let settle = async |admitted: &Value| {
            let grant = json!({"grant": admitted["grant"]});
            assert_eq!(
                other.post("extend", &grant).await.ok()["status"],
                "extended"
            );
            let release = json!({"grant": admitted["grant"], "response": end});
            // A release that gets no answer in time is repeated. The sums below show that it counts once.
            let status = &other.post("release", &release).await.ok()["status"];
            assert!(status == "applied" || status == "already", "{status}");
        };
        for wave in admitted.chunks(WAVE) {
            join_all(wave.iter().map(&settle)).await;
        }
    }
    let expected = Vec::from_iter(of_one.iter().map(|units| units * calls));
    assert_eq!(fleet.quotas_in_the_end().await, expected);
}
