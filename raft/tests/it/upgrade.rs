//! A shard switches to newer rules when all of its voters know them, and not before.

use crate::store::batches;
use crate::world::{PATIENCE, World, admit, eventually, propose, put, target};
use weir_admission::{
    AdminOperation, AdminOutcome, Amounts, CallOutcome, Extend, GrantId, Operation, Outcome,
    Release, Rules, SystemOperation, WorkerOperation,
};
use weir_proto::stored::decode_batch;
use weir_raft::{FeatureLevel, NodeId, ProposeError, UpgradeError};

/// Waits until the leader refuses to switch because of exactly these voters.
async fn held_back(world: &World, older: &[NodeId], silent: &[NodeId]) {
    let expected = UpgradeError::Voters {
        older: older.to_vec(),
        silent: silent.to_vec(),
    };
    eventually("the voters' answers", async || {
        let upgraded = world.group(world.leader(0).await, 0).upgrade().await;
        (upgraded.expect_err("the shard switched") == expected).then_some(())
    })
    .await;
}

/// Starts a node as an older program. It must not lead, because as a leader it would act as this program does.
async fn start_older(world: &mut World, node: NodeId) {
    world.older.insert(node);
    world.start(node).await;
    world.groups(node).drain(PATIENCE).await.unwrap();
}

/// Operations with all the hints that the first rules ignore.
fn with_hints(id: u64) -> Vec<Operation> {
    let Operation::Worker(WorkerOperation::Admit(mut ask)) = admit("a", id) else {
        panic!("not an ask")
    };
    ask.answer_within = 50_000;
    let extend = Extend {
        target: target("a"),
        principal: ask.principal.clone(),
        grant: GrantId {
            index: 1,
            offset: 0,
        },
        sent_late: Some(7),
    };
    let release = Release {
        target: target("a"),
        principal: ask.principal.clone(),
        grant: extend.grant,
        actual: Amounts::default(),
        outcome: CallOutcome::Ok,
        sent_late: Some(7),
        response: None,
        prepaid: None,
        billing: Default::default(),
    };
    vec![
        Operation::Worker(WorkerOperation::Admit(ask)),
        Operation::Worker(WorkerOperation::Extend(extend)),
        Operation::from(release),
    ]
}

#[tokio::test]
async fn the_first_batch_of_a_new_cluster_gets_the_newest_rules() {
    for nodes in [1, 3] {
        let world = World::new(nodes, 1).await;
        let batch = vec![
            put("a", 1),
            Operation::Admin(AdminOperation::Resume(target("a"))),
        ];
        let first = propose(world.group(world.leader(0).await, 0), batch).await;
        assert_eq!(
            first.unwrap().outcomes[1],
            Outcome::Admin(AdminOutcome::Resumed { held_for: 0 })
        );
    }
}

#[tokio::test]
async fn a_mixed_cluster_switches_only_when_all_voters_know_the_rules_at_once() {
    let [one, two, three] = [1, 2, 3].map(NodeId);
    let mut world = World::unstarted(3, 1).await;
    world.config.feature_level_max = FeatureLevel::REPLY_WINDOWS;
    world.config.found_by_majority = true;
    world.start(one).await;
    world.start(two).await;
    world.commit(0, vec![put("a", 100), admit("a", 1)]).await;
    held_back(&world, &[], &[three]).await;
    start_older(&mut world, three).await;
    held_back(&world, &[three], &[]).await;
    for new in [
        Operation::Admin(AdminOperation::Resume(target("a"))),
        Operation::System(SystemOperation::Upgrade(Rules::V2)),
    ] {
        let refused = propose(world.group(world.leader(0).await, 0), vec![new]).await;
        assert!(matches!(refused, Err(ProposeError::NotABatch(_))));
    }

    // Node 2 is rolled back before node 3 is upgraded: what it said earlier no longer counts.
    world.kill(two).await;
    start_older(&mut world, two).await;
    world.commit(0, with_hints(2)).await;
    world.older.clear();
    world.kill(three).await;
    world.start(three).await;
    held_back(&world, &[two], &[]).await;

    world.kill(two).await;
    world.start(two).await;
    world.upgraded(0).await;
    world.commit(0, with_hints(3)).await;
    world.converge(0).await;

    world.groups(one).shutdown().await;
    world.kill(one).await;
    let log = batches(&world.data_dir(one)).await;
    let mut newer = log
        .iter()
        .filter(|(_, bytes)| bytes[0] > 1)
        .map(|(_, bytes)| decode_batch(bytes).unwrap().1);
    // An older program can read everything before the switch.
    assert_eq!(
        newer.next(),
        Some(vec![Operation::System(SystemOperation::Upgrade(Rules::V2))])
    );
    assert_eq!(newer.next_back(), Some(with_hints(3)));
}
