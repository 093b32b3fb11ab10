//! A scheduler for an LLM provider as four policies: a rate, quotas, strict priorities and prices.

use super::*;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::task::JoinSet;
use tokio::time::Instant;
use weir_client::Call;

const ONE: &[(&str, u64)] = &[("requests", 1)];
const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn three_nodes_decide_like_a_scheduler_in_one_process() {
    let cluster = start(3).await;
    tokio::join!(
        a_bucket_lets_its_burst_through_and_then_its_rate(&cluster),
        a_tenant_over_its_quota_waits_alone_until_a_refund_or_the_reset(&cluster),
        a_lower_priority_goes_next_at_the_starvation_limit(&cluster),
        each_call_is_priced_and_booked_to_its_tenant(&cluster),
    );
    cluster.shutdown().await;
}

fn bucket(cap: u64, per: &str) -> String {
    format!(
        "horizon = '1ms'\nlimit = [{{ dimension = 'requests', kind = 'bucket', cap = {cap}, per = '{per}', \
         burst = '{per}', enforced_by = 'us' }}]\n"
    )
}

async fn a_bucket_lets_its_burst_through_and_then_its_rate(cluster: &Cluster) {
    let gate = Gate::with(cluster, "rate", &(bucket(2, "2s") + HIGH)).await;
    let began = Instant::now();
    for id in ["r0", "r1"] {
        let admitted = gate.admitted(&mut gate.call(id, "a", ONE)).await;
        assert_eq!(admitted.start_in_us, 0);
    }
    let mut r2 = gate.call("r2", "a", ONE);
    // A busy machine may have taken a second for this.
    let admitted = match gate.ask(&mut r2).await {
        Decision::Admitted(admitted) => admitted,
        Decision::Deferred(deferred) => {
            assert!(deferred.earliest_in_us <= 1_001_000, "{deferred:?}");
            gate.in_turn(&mut r2).await
        }
        Decision::Rejected(rejected) => panic!("{rejected:?}"),
    };
    assert!(began.elapsed() + Duration::from_micros(admitted.start_in_us) >= SECOND);
}

async fn a_tenant_over_its_quota_waits_alone_until_a_refund_or_the_reset(cluster: &Cluster) {
    let quota = |per: &str| {
        format!(
            "{HIGH}\nhorizon = '1ms'\n\
             limit = [{{ each = 'tenant', dimension = 'tokens', kind = 'fixed', cap = 100, per = '{per}' }}]"
        )
    };
    // No reset comes between the first steps, however slow they are.
    let gate = Gate::with(cluster, "quota", &quota("31d")).await;
    let call = |id, tenant| gate.call(id, tenant, &[("tokens", 60)]);
    let (mut a2, mut a3) = (call("a2", "a"), call("a3", "a"));
    let a1 = gate.admitted(&mut call("a1", "a")).await;
    assert_eq!(gate.deferred(&mut a2).await.limit, "tokens");
    gate.admitted(&mut call("b1", "b")).await;
    gate.release(&a1, &[("tokens", 20)]).await;
    gate.admitted(&mut a2).await;
    gate.deferred(&mut a3).await;
    assert_eq!(gate.quota("a").await.limits[0].used, 80);

    let never = gate
        .ask(&mut gate.call("big", "a", &[("tokens", 101)]))
        .await;
    let is_never = |it: &wire::Rejected| it.reason() == wire::RejectReason::NeverFits;
    assert!(
        matches!(&never, Decision::Rejected(it) if is_never(it)),
        "{never:?}"
    );

    let wall = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let before = wall();
    gate.put(&quota("2s")).await;
    let admitted = gate.in_turn(&mut a3).await;
    let started = wall() + Duration::from_micros(admitted.start_in_us);
    // The leader tells the time a moment after it has read its clock.
    let window = |at: Duration| (at + SECOND / 100).as_secs() / 2;
    assert!(
        window(started) > before.as_secs() / 2,
        "{before:?} {started:?}"
    );
}

async fn a_lower_priority_goes_next_at_the_starvation_limit(cluster: &Cluster) {
    for round in 0..10 {
        if let Some(order) = order_of_starts(cluster, &format!("order{round}")).await {
            return assert_eq!(order, ["hi0", "hi1", "lo0", "hi2", "hi3"]);
        }
    }
    panic!("every round had a late grant");
}

/// `None` if a grant came too late to be used. It has then had a turn that no call shows.
async fn order_of_starts(cluster: &Cluster, target: &str) -> Option<Vec<&'static str>> {
    let priorities = "priority = [{ name = 'high', strict = true, starvation_limit = 2 }, { name = 'low', weight = 1 }]";
    // All are in the queue before the bucket has filled again.
    let gate = Gate::with(cluster, target, &(bucket(1, "1h") + priorities)).await;
    gate.admitted(&mut gate.call("first", "a", ONE)).await;
    let (mut turns, late) = (JoinSet::new(), gate.client.stats().late_answers);
    for (waiting, id) in (1..).zip(["hi0", "hi1", "hi2", "hi3", "lo0"]) {
        let priority = if id.starts_with("hi") { "high" } else { "low" };
        let call = Call::new(target, "a", priority).cost("requests", 1);
        let client = gate.client.clone();
        // These callers can be woken. One that sleeps on a timer may be overtaken.
        turns.spawn(async move {
            drop(client.admit_wait(&call).await.unwrap());
            id
        });
        let queued =
            async { while gate.client.get_target(target).await.unwrap().waiting < waiting {} };
        timeout(PATIENCE, queued).await.unwrap();
    }
    gate.put(&(bucket(1, "1s") + priorities)).await;
    let order = timeout(PATIENCE, turns.join_all()).await.unwrap();
    (gate.client.stats().late_answers == late).then_some(order)
}

async fn each_call_is_priced_and_booked_to_its_tenant(cluster: &Cluster) {
    let gate = Gate::with(cluster, "cost", PLANS).await;
    assert_eq!(gate.spend("a", "large", [1_000, 200]).await, 6_000 * MICRO);
    assert_eq!(gate.spend("b", "small", [500, 500]).await, 2_500 * MICRO);
    assert_eq!(gate.spend("a", "small", [100, 0]).await, 100 * MICRO);
    let rows = [("a", 6_000), ("a", 100), ("b", 2_500)];
    let rows = rows.map(|(tenant, micro)| (tenant.to_owned(), u128::from(micro * MICRO)));
    assert_eq!(gate.ledger().await, rows);
    for (tenant, spent) in [("a", 6_100), ("b", 2_500)] {
        assert_eq!(
            gate.quota(tenant).await.limit("budget").unwrap().used,
            spent
        );
    }
}
