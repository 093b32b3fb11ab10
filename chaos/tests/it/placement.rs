//! Placement by load, from the calls to the replicas, in simulated time.

use futures::future::try_join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use turmoil::Sim;
use weir_admission::{ShardId, TargetName, shard_of};
use weir_chaos::Cluster;
use weir_chaos::sim::{ClusterOptions, NodeId};
use weir_client::{Call, Client, Mode, Options, Outcome, wire};
use weir_raft::FeatureLevel;
use weir_raft::catalog::Catalog;

const SHARDS: u32 = 4;
/// For each busy shard. With its release, a call is two operations.
const CALLS_PER_S: usize = 160;

/// A node leads two busy shards of which it has the only replicas, while the other node's two are idle.
#[test]
fn busy_shards_of_one_node_are_moved_apart() -> turmoil::Result {
    let (mut sim, cluster, before) = two_nodes(FeatureLevel::NEWEST)?;
    let busy = shards_of_first(&before);
    call(&mut sim, &cluster, &busy);
    let is_apart = || BTreeSet::from_iter(busy.iter().map(|it| cluster.leader(*it)));
    let is_apart = || is_apart() == [Some(NodeId(1)), Some(NodeId(2))].into();
    run_until(&mut sim, 200, || {
        is_apart() && catalog(&cluster).is_settled()
    })?;
    assert!(
        sim.elapsed() > Duration::from_secs(120),
        "it has not lasted"
    );

    let after = catalog(&cluster);
    for (shard, (placement, weight)) in cluster
        .shards()
        .zip(after.shards.iter().zip(&after.weights))
    {
        assert_eq!(placement.voters, BTreeSet::from_iter(placement.leader));
        let expected = if busy.contains(&shard) {
            2 * CALLS_PER_S
        } else {
            0
        };
        assert!(
            (*weight as usize).abs_diff(expected) <= expected / 10,
            "{:?}",
            after.weights
        );
    }
    // The weights are on the disks, so the next plan is made by them too.
    cluster.restart(&mut sim, NodeId(1));
    run_until(&mut sim, 210, || cluster.catalog(NodeId(1)).is_some())?;
    let mut planned = Catalog::clone(&catalog(&cluster));
    planned.plan()?;
    assert_eq!(planned, *after);
    Ok(())
}

#[test]
#[ignore = "simulates for long; .ci/nightly runs it"]
fn nothing_is_weighed_while_the_last_release_may_return() -> turmoil::Result {
    let (mut sim, cluster, before) = two_nodes(FeatureLevel::PROVIDER_RESETS)?;
    call(&mut sim, &cluster, &shards_of_first(&before));
    while sim.elapsed() < Duration::from_secs(200) {
        sim.step()?;
    }
    assert_eq!(catalog(&cluster), before);
    Ok(())
}

/// A cluster with one replica of each shard, once they are all in place.
fn two_nodes(level: FeatureLevel) -> turmoil::Result<(Sim<'static>, Cluster, Arc<Catalog>)> {
    let mut sim = turmoil::Builder::new()
        .rng_seed(1)
        .simulation_duration(Duration::from_secs(300))
        .tick_duration(Duration::from_millis(5))
        .min_message_latency(Duration::from_millis(5))
        .max_message_latency(Duration::from_millis(5))
        .tcp_capacity(65_536)
        .build();
    let options = ClusterOptions {
        nodes: 2,
        shards: SHARDS,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::with_options(&mut sim, options);
    for node in cluster.nodes() {
        cluster.configure(node, |config| {
            config.membership.replicas = Some(1);
            config.membership.feature_level_max = Some(level);
        });
    }
    run_until(&mut sim, 20, || {
        cluster.catalog(NodeId(1)).is_some_and(|it| it.is_settled())
    })?;
    let settled = catalog(&cluster);
    Ok((sim, cluster, settled))
}

fn catalog(cluster: &Cluster) -> Arc<Catalog> {
    cluster.catalog(NodeId(1)).unwrap()
}

fn shards_of_first(catalog: &Catalog) -> Vec<ShardId> {
    let shards = (0..).map(ShardId).zip(&catalog.shards);
    let led = shards.filter(|(_, placement)| placement.leader == Some(NodeId(1)));
    led.map(|(shard, _)| shard).collect()
}

fn run_until(sim: &mut Sim<'_>, end_s: u64, is_done: impl Fn() -> bool) -> turmoil::Result {
    while !is_done() {
        assert!(sim.elapsed().as_secs() < end_s, "not within {end_s} s");
        sim.step()?;
    }
    Ok(())
}

/// Starts a worker for each of these shards.
fn call(sim: &mut Sim<'_>, cluster: &Cluster, shards: &[ShardId]) {
    for shard in shards {
        let mut names = (0..u32::MAX).map(|pool| format!("pool{pool}/chat"));
        let target = names.find(|it| shard_of(&TargetName::new(it).unwrap(), SHARDS) == *shard);
        let options = cluster.client_options().mode(Mode::Closed);
        sim.client(
            format!("worker-{}", shard.0),
            work(options, target.unwrap()),
        );
    }
}

async fn work(options: Options, target: String) -> turmoil::Result {
    let client = Client::new(options)?;
    let policy = wire::Policy {
        limits: vec![wire::Limit {
            name: "rps".into(),
            dimension: "requests".into(),
            cap: 1_000_000,
            per_us: 1_000_000,
            kind: wire::LimitKind::Sliding.into(),
            enforced_by: wire::EnforcedBy::Provider.into(),
            initial_use: wire::InitialUse::Empty.into(),
            ..Default::default()
        }],
        priorities: vec![wire::Priority {
            name: "batch".into(),
            weight: 1,
        }],
        ..Default::default()
    };
    client.put_target(&target, policy, None).await?;
    let call = async || -> turmoil::Result {
        let call = Call::new(&target, "acme", "batch").cost("requests", 1);
        let guard = client.admit_wait(&call).await?;
        guard.settle(Outcome::Ok, [("requests", 1)]).await?;
        Ok(())
    };
    let mut seconds = tokio::time::interval(Duration::from_secs(1));
    loop {
        seconds.tick().await;
        try_join_all((0..CALLS_PER_S).map(|_| call())).await?;
    }
}
