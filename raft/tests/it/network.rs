//! Partitions, and messages that a node must refuse.

use crate::world::{World, admit, eventually, propose, put};
use bytes::Bytes;
use hyper_util::rt::TokioIo;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::task::{JoinSet, yield_now};
use tonic::Code;
use tonic::transport::{Channel, Endpoint};
use weir_proto::peer::v1::Envelope;
use weir_proto::peer::v1::peer_service_client::PeerServiceClient;
use weir_raft::limits::SHARDS_MAX;
use weir_raft::{NodeId, ProposeError, Retention, Timing, TransferError};

#[tokio::test]
async fn an_isolated_leader_refuses_after_its_lease_and_the_others_continue() {
    let world = World::new(3, 1).await;
    world.commit(0, vec![put("a", 1000)]).await;
    let old = world.leader(0).await;
    let others = world.others(old);
    world.gate.isolate(old, others.clone());
    let cut = Instant::now();
    let group = world.group(old, 0);
    // Paced, so that the lease expires before the in-flight limit is reached.
    let pace = Duration::from_millis(world.config.timing.election_max_ms / 20);
    let refused = eventually("the refusal", async || {
        match group.submit(vec![admit("a", 1)]).await {
            Ok(pending) => match tokio::time::timeout(pace, pending).await {
                Ok(Err(error)) if error != ProposeError::Unknown => Some(error),
                Ok(Ok(_) | Err(_)) | Err(_) => None,
            },
            Err(error) => Some(error),
        }
    })
    .await;
    let after = cut.elapsed();
    assert_eq!(refused, ProposeError::NoQuorum);
    let lease = Duration::from_millis(world.config.timing.election_max_ms);
    // The lease starts at the last heartbeat that a quorum acknowledged, slightly before the partition.
    assert!(
        after < lease + Duration::from_secs(1),
        "refused only after {after:?}"
    );
    // It cannot read either: another leader may have written since.
    let read = world.group(old, 0).read(|_| ()).await.unwrap_err();
    assert_eq!(read, ProposeError::NoQuorum);
    // And soon it no longer claims to lead.
    eventually("the end of its lead", async || {
        let told = group.transfer(old).await;
        (told == Err(TransferError::NotLeader { leader: None })).then_some(())
    })
    .await;
    let new = world.leader_among(&others, 0).await;
    propose(world.group(new, 0), vec![admit("a", 2)])
        .await
        .unwrap();
    world.gate.heal();
    world.converge(0).await;
    assert_eq!(
        world.leader(0).await,
        new,
        "the returning node does not disrupt the leader"
    );
}

#[tokio::test]
async fn an_isolated_leader_at_its_in_flight_limit_reports_no_quorum() {
    let world = World::new(3, 1).await;
    world.commit(0, vec![put("a", 1000)]).await;
    let old = world.leader(0).await;
    world.gate.isolate(old, world.others(old));
    let group = world.group(old, 0);
    let mut in_flight = Vec::new();
    let full = loop {
        match group.submit(vec![admit("a", 1)]).await {
            Ok(pending) => in_flight.push(pending),
            Err(error) => break error,
        }
    };
    assert_eq!(full, ProposeError::Overloaded);
    let refused = eventually("another answer", async || {
        let error = group.submit(vec![admit("a", 1)]).await.err()?;
        (error != ProposeError::Overloaded).then_some(error)
    })
    .await;
    assert_eq!(refused, ProposeError::NoQuorum);
}

#[tokio::test]
async fn a_returning_follower_does_not_disrupt_the_leader() {
    // One shard, whose preferred leader is node 1, so that leadership stays there.
    let world = World::new(3, 1).await;
    eventually("the preferred leader", async || {
        (world.leader(0).await == NodeId(1)).then_some(())
    })
    .await;
    let term = world.group(NodeId(1), 0).status().term;
    world.gate.isolate(NodeId(3), [NodeId(1), NodeId(2)]);
    // Long enough for several elections, which pre-votes prevent.
    let long = Duration::from_millis(6 * world.config.timing.election_max_ms);
    tokio::time::sleep(long).await;
    assert_eq!(world.group(NodeId(3), 0).status().term, term);
    world.commit_through(NodeId(1), 0, vec![put("a", 1)]).await;
    world.gate.heal();
    world.converge(0).await;
    for node in world.members() {
        let group = world.group(node, 0);
        // A leader that was silent is reported again after the next check.
        eventually("the same leader", async || {
            (group.status().leader == Some(NodeId(1))).then_some(())
        })
        .await;
        assert_eq!(group.status().term, term);
    }
}

/// Starts three nodes, and stops a follower until the others have purged what it lacks. Returns it, and the last
/// entry that it has of each shard.
async fn behind_the_purged_log(world: &mut World) -> (NodeId, Vec<u64>) {
    world.config.retention = Retention {
        snapshot_entries: 300,
        tail_entries: 256,
        ..Retention::default()
    };
    world.start_all().await;
    let away = world.others(world.leader(0).await)[1];
    let mut stored = Vec::new();
    for shard in 0..world.config.shards {
        stored.push(world.converge(shard).await.0);
    }
    world.kill(away).await;
    for (shard, stored) in (0..).zip(&stored) {
        world.fill(&world.running(), shard, 1_200, 1).await;
        eventually("a purged log", async || {
            let leader = world.leader(shard).await;
            (world.group(leader, shard).status().purged_index > *stored).then_some(())
        })
        .await;
    }
    (away, stored)
}

/// Each leader has more snapshots to send than it may send at once.
#[tokio::test]
async fn a_follower_behind_the_purged_log_gets_a_snapshot_of_each_shard() {
    let mut world = World::unstarted(3, 6).await;
    let (away, stored) = behind_the_purged_log(&mut world).await;
    world.start(away).await;
    for (shard, stored) in (0..).zip(stored) {
        world.converge(shard).await;
        // Metrics follow a moment after the state.
        eventually("a snapshot", async || {
            (world.group(away, shard).status().snapshot_index > stored).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_node_whose_snapshots_are_damaged_sends_a_new_one() {
    let mut world = World::unstarted(3, 1).await;
    let (away, _) = behind_the_purged_log(&mut world).await;
    // So that none is due that would replace the damaged ones.
    world.snapshot_everywhere(0).await;
    for node in world.running() {
        world.damage_snapshots(node);
    }
    world.start(away).await;
    world.converge(0).await;
}

#[tokio::test]
async fn a_slow_peer_gets_snapshots_and_does_not_hold_up_purging() {
    let mut world = World::unstarted(3, 1).await;
    world.config.retention = Retention {
        snapshot_entries: 10_000,
        snapshot_bytes: 1024 * 1024,
        tail_entries: 10_000,
        ..Retention::default()
    };
    world.start_all().await;
    eventually("contact between all nodes", async || {
        world.all_know_each_other().then_some(())
    })
    .await;
    let leader = world.leader(0).await;
    let slow = world.others(leader)[1];
    let delay = Duration::from_millis(2_500);
    world.disks[&slow].delay(delay);
    let quick = world.others(slow);
    // However far the slow peer lags, the leader keeps only part of the log for it. The leader notices the lag with
    // the peer's next answer; until then the log may grow. It may hold seven times the size of the state anyway, so
    // the entries must be many times that.
    let begun = Instant::now();
    let (mut entries, mut kept_max) = (0, 0);
    while entries < 3_500 || begun.elapsed() < 6 * delay {
        world.fill(&quick, 0, 50, 64).await;
        entries += 50;
        let leader = world.leader_among(&quick, 0).await;
        let status = world.group(leader, 0).status();
        kept_max = kept_max.max(status.last_log_index - status.purged_index);
    }
    assert!(
        kept_max <= entries / 2,
        "{kept_max} of {entries} entries were kept"
    );
    world.disks[&slow].delay(Duration::ZERO);
    world.converge(0).await;
}

/// A client that can send anything to node 1.
fn stranger(world: &World) -> PeerServiceClient<Channel> {
    let address = format!("http://{}", world.config.members[&NodeId(1)].peer);
    PeerServiceClient::new(Endpoint::from_shared(address).unwrap().connect_lazy())
}

/// Messages that node 1 must refuse, with the expected code.
fn refused(cluster_id: &str, directory: u64) -> Vec<(Envelope, Code)> {
    let right = Envelope {
        cluster_id: cluster_id.to_owned(),
        from: 2,
        to: 1,
        group: 1,
        version: 1,
        sequence: 1,
        body: Bytes::from_static(&[0xff; 40]),
        directory,
        ..Envelope::default()
    };
    let but = |change: fn(&mut Envelope), code| {
        let mut envelope = right.clone();
        change(&mut envelope);
        (envelope, code)
    };
    vec![
        but(
            |e| e.cluster_id = "other".to_owned(),
            Code::FailedPrecondition,
        ),
        but(|e| e.to = 2, Code::FailedPrecondition),
        but(|e| e.from = 9, Code::PermissionDenied),
        but(|e| e.from = 1, Code::PermissionDenied),
        but(|e| e.directory = 0, Code::FailedPrecondition),
        but(|e| e.directory ^= 2, Code::FailedPrecondition),
        but(|e| e.cluster_tag = 2, Code::FailedPrecondition),
        but(|e| e.group = 2, Code::NotFound),
        but(|e| e.version = 9, Code::FailedPrecondition),
        but(|_| (), Code::InvalidArgument),
        but(|e| e.body = Bytes::new(), Code::InvalidArgument),
    ]
}

#[tokio::test]
async fn misaddressed_or_invalid_messages_are_refused() {
    let world = World::new(3, 1).await;
    let leader = world.leader(0).await;
    let term = world.group(leader, 0).status().term;
    let mut client = stranger(&world);
    let cluster = world.groups(NodeId(1)).identity().cluster_id.clone();
    for (envelope, code) in refused(&cluster, world.directory_of(NodeId(2))) {
        let alone = || futures::stream::iter([envelope.clone()]);
        let vote = client.vote(envelope.clone()).await.unwrap_err();
        let pre_vote = client.pre_vote(envelope.clone()).await.unwrap_err();
        let order = client.transfer_leader(envelope.clone()).await.unwrap_err();
        let mut answers = client.append(alone()).await.unwrap().into_inner();
        let append = answers.message().await.unwrap_err();
        let snapshot = client.snapshot(alone()).await.unwrap_err();
        for status in [vote, pre_vote, order, append, snapshot] {
            assert_eq!(status.code(), code, "{status} for {envelope:?}");
        }
    }
    assert_eq!(
        world.leader(0).await,
        leader,
        "none of the messages had an effect"
    );
    assert_eq!(world.group(leader, 0).status().term, term);
}

/// All shards share one connection to a peer. When a node starts with many shards, it cancels the votes of all of
/// them at once; HTTP/2 servers could mistake that for a rapid-reset attack and close the connection.
#[tokio::test]
async fn cancelled_votes_do_not_close_the_connection() {
    let world = World::new(3, 1).await;
    let address = world.config.members[&NodeId(1)].peer.clone();
    let connections = Arc::new(AtomicUsize::new(0));
    let (made, to) = (connections.clone(), address.clone());
    let connector = tower::service_fn(move |_: http::Uri| {
        made.fetch_add(1, Ordering::Relaxed);
        let to = to.clone();
        async move { TcpStream::connect(to).await.map(TokioIo::new) }
    });
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let mut client = PeerServiceClient::new(endpoint.connect_with_connector_lazy(connector));
    let cluster = world.groups(NodeId(1)).identity().cluster_id.clone();
    let (vote, code) = refused(&cluster, world.directory_of(NodeId(2))).remove(0);
    // Cancelled in flight: sent, and perhaps not processed yet.
    for turns in 0..16 {
        let mut votes = JoinSet::new();
        for _ in 0..SHARDS_MAX {
            let (mut client, vote) = (client.clone(), vote.clone());
            votes.spawn(async move { client.vote(vote).await });
        }
        for _ in 0..turns {
            yield_now().await;
        }
        votes.shutdown().await;
    }
    assert_eq!(client.vote(vote).await.unwrap_err().code(), code);
    assert_eq!(connections.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn nodes_with_different_configurations_refuse_each_other() {
    let mut world = World::unstarted(3, 1).await;
    // Long heartbeats, so that no call times out on a busy machine.
    world.config.timing = Timing {
        heartbeat_ms: 300,
        election_min_ms: 1000,
        election_max_ms: 1500,
    };
    world.config.found_by_majority = true;
    world.start(NodeId(1)).await;
    world.start(NodeId(2)).await;
    world.leader(0).await;
    world.config.cluster = "another".to_owned();
    world.start(NodeId(3)).await;
    let first = world.groups(NodeId(1)).identity().clone();
    let third = world.groups(NodeId(3)).identity().clone();
    assert_ne!(first.cluster_id, third.cluster_id);
    let ours = [NodeId(1), NodeId(2)];
    let leader = world.leader_among(&ours, 0).await;
    let group = world.group(leader, 0);
    let committed = propose(group, vec![put("a", 1)]).await.unwrap();
    assert!(committed.index > 0);
    assert_eq!(world.group(NodeId(3), 0).status().targets, 0);
    // The leader keeps trying, and each time learns the same.
    let mut refused_by = world.groups(leader).refused_by();
    let refusal = refused_by.wait_for(|nodes| nodes.contains(&NodeId(3)));
    refusal.await.unwrap();
    let change = tokio::time::timeout(Duration::from_secs(1), refused_by.changed()).await;
    assert!(change.is_err(), "{:?}", refused_by.borrow());
}

/// A node that forgot acknowledged entries must neither vote nor count towards a quorum.
#[tokio::test]
async fn a_node_that_lost_its_directory_counts_for_no_quorum() {
    let mut world = World::new(3, 1).await;
    world.commit(0, vec![put("a", 1000)]).await;
    eventually("contact between all nodes", async || {
        world.all_know_each_other().then_some(())
    })
    .await;
    let leader = world.leader(0).await;
    let [wiped, other] = world.others(leader)[..] else {
        panic!("three nodes")
    };
    world.kill(wiped).await;
    let confirmed = world.commit(0, vec![admit("a", 1)]).await;
    world.wipe(wiped);
    world.start(wiped).await;
    // The others continue without it.
    let next = world.commit(0, vec![admit("a", 2)]).await;
    assert!(next.index > confirmed.index);
    assert_eq!(world.leader_among(&[leader, other], 0).await, leader);
    // One node with all entries and one that forgot them are no quorum and elect no leader.
    world.kill(leader).await;
    let lease = Duration::from_millis(world.config.timing.election_max_ms);
    let until = Instant::now() + lease * 5;
    while Instant::now() < until {
        for node in [wiped, other] {
            let answer = propose(world.group(node, 0), vec![admit("a", 3)]).await;
            assert!(answer.is_err(), "node {node}: {answer:?}");
        }
        tokio::time::sleep(lease / 4).await;
    }
    // With the third node back, the cluster works again.
    world.start(leader).await;
    world.leader_among(&[leader, other], 0).await;
    let last = world.commit(0, vec![admit("a", 3)]).await;
    assert!(last.index > next.index);
}
