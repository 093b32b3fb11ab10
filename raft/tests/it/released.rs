//! Data directories and backups that releases have written open whole.
//!
//! `fixtures/data_v1` is that of a single node and must never change. Its snapshot holds two policies, a released
//! call, a grant and a waiting call; the log after it a cancel, a new policy, and such three calls again. The
//! expected values are those that the program reported before it was stopped.
//!
//! `fixtures/data_v4` is that of a single node at feature level 4, and must never change either. Its snapshot and the log
//! after it both hold terms of a tenant and priced calls under a budget. `fixtures/backup_v4` is the backup that the node
//! gave before it was stopped. The snapshot that it wrote for that is left out, so that the log is needed.
//!
//! `fixtures/data_v5` and `fixtures/backup_v5` are the same at feature level 5. The snapshot and the log each hold a top-up of
//! credit and two routed calls, of which one was billed for an estimate. `fixtures/data_v6` and `fixtures/backup_v6`
//! repeat that at feature level 6, with calls that reserve more than a credit with an overdraft has left.

use crate::store::batches;
use crate::world::{eventually, propose, target};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;
use weir_admission::{
    Amounts, CallOutcome, GrantId, Labels, Operation, Outcome, Principal, Release, ReleaseOutcome,
    Rules, ShardId, State, SystemOperation, TenantName, WorkerOutcome,
};
use weir_proto::stored::decode_batch;
use weir_raft::backup::BackupFile;
use weir_raft::disk::RealDisk;
use weir_raft::snapshot::SnapshotStore;
use weir_raft::{Config, Groups, Host, NodeId};

const DIGEST: u128 = 0xd562_75e2_a663_41ae_1955_caf3_efdc_1be3;
/// Entries of the grants that were not released: one in the snapshot, one after it.
const GRANTS: [u64; 2] = [9957, 10_014];

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in from.read_dir().unwrap().map(Result::unwrap) {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy(&from, &to);
        } else {
            std::fs::copy(from, to).unwrap();
        }
    }
}

fn frozen(name: &str) -> PathBuf {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    fixtures.join(name)
}

fn fixture(name: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    copy(&frozen(name), dir.path());
    dir
}

/// The state of the first shard as of the entry `last`.
async fn replayed(name: &str, last: u64) -> State {
    let dir = fixture(name);
    let snapshots = SnapshotStore::open(Arc::new(RealDisk), dir.path(), ShardId(0)).unwrap();
    let snapshot = snapshots.newest(0).unwrap().unwrap();
    let mut state = State::decode(&snapshot.state).unwrap();
    for (index, bytes) in batches(dir.path()).await {
        if index > snapshot.meta.last_log_id.unwrap().index && index <= last {
            let (stamp, operations) = decode_batch(&bytes).unwrap();
            state.apply(index, stamp, &operations);
        }
    }
    state
}

#[tokio::test]
async fn snapshot_and_log_give_the_same_state_bit_for_bit() {
    let state = replayed("data_v1", u64::MAX).await;
    assert_eq!((state.rules(), state.digest()), (Rules::V1, DIGEST));
}

#[tokio::test]
async fn snapshot_and_log_give_the_state_in_the_backup() {
    for rules in [Rules::V4, Rules::V5, Rules::V6] {
        let (data, backup) = (format!("data_v{rules}"), format!("backup_v{rules}"));
        let backup = BackupFile::open(&RealDisk, &frozen(&backup)).unwrap();
        let (position, saved) = backup.shard(ShardId(0)).unwrap();
        let state = replayed(&data, position.index).await;
        assert_eq!((state.rules(), state.digest()), (rules, saved.digest()));
        assert_ne!(replayed(&data, 0).await.digest(), saved.digest());
    }
}

#[tokio::test]
async fn a_node_at_feature_level_4_starts_with_its_catalog_its_terms_and_its_ledger() {
    assert_starts_whole(Rules::V4, "127.0.0.1:24411").await;
}

#[tokio::test]
async fn a_node_at_feature_level_5_starts_with_its_catalog_its_credit_and_its_ledger() {
    assert_starts_whole(Rules::V5, "127.0.0.1:24421").await;
}

#[tokio::test]
async fn a_node_at_feature_level_6_starts_with_its_catalog_its_credit_and_its_ledger() {
    assert_starts_whole(Rules::V6, "127.0.0.1:24431").await;
}

/// In each directory, the tenant's cap has become $7, and the ledger has two rows of two calls each.
async fn assert_starts_whole(rules: Rules, address: &str) {
    let dir = fixture(&format!("data_v{rules}"));
    // Name and address are part of the directory's identity. Nothing listens there.
    let peers = [(NodeId(1), address.into())].into();
    let config = Config::founder(dir.path().to_owned(), NodeId(1), peers, 1);
    let groups = Groups::start(config, Host::real()).await.unwrap();
    let group = groups.group(ShardId(0)).unwrap();
    let tick = Operation::System(SystemOperation::Tick);
    eventually("a leader", async || {
        propose(group, vec![tick.clone()]).await.ok()
    })
    .await;
    let catalog = eventually("the catalog", async || groups.catalog().read().await.ok()).await;
    assert_eq!(catalog.level.rules(), rules);
    group.peek(|state| {
        let (llm, acme) = (target("llm"), TenantName::new("acme").unwrap());
        let quota = state.quota(&llm, &acme, None, &Labels::NONE, state.now());
        let caps = Vec::from_iter(quota.unwrap().limits.iter().map(|it| it.cap));
        assert_eq!(caps, [7_000_000]);
        let rows = state.ledger(&llm, 0, usize::MAX).unwrap().rows;
        assert_eq!(Vec::from_iter(rows.iter().map(|it| it.calls)), [2, 2]);
    });
    groups.shutdown().await;
}

#[tokio::test]
async fn policies_use_places_and_grants_outlive_the_switch() {
    let dir = fixture("data_v1");
    // Name and address are part of the directory's identity. Nothing listens there.
    let config = Config {
        cluster: "t24400".into(),
        ..Config::founder(
            dir.path().to_owned(),
            NodeId(1),
            [(NodeId(1), "127.0.0.1:24401".into())].into(),
            1,
        )
    };
    let groups = Groups::start(config, Host::real()).await.unwrap();
    let group = groups.group(ShardId(0)).unwrap();
    let chat = target("demo/chat");
    let releases = GRANTS.map(|index| {
        Operation::from(Release {
            target: chat.clone(),
            principal: Principal::new("anonymous").unwrap(),
            grant: GrantId { index, offset: 0 },
            actual: Amounts::default(),
            outcome: CallOutcome::Ok,
            sent_late: None,
            response: None,
            prepaid: None,
            billing: Default::default(),
        })
    });
    let first = eventually("a leader", async || {
        propose(group, releases.to_vec()).await.ok()
    })
    .await;
    assert_eq!(
        first.outcomes,
        vec![Outcome::Worker(WorkerOutcome::Release(ReleaseOutcome::Applied.into())); 2]
    );
    group.peek(|state| {
        assert_eq!(state.rules(), Rules::V2);
        let view = state.view(&chat, state.now()).unwrap();
        let used: Vec<_> = view.limits.iter().map(|it| (it.used, it.cap)).collect();
        assert_eq!((used, view.waiting), (vec![(4, 60), (1612, 100_000)], 1));
        assert_eq!(state.versions(&chat, state.now()).unwrap().len(), 2);
        // Its bucket holds less than one unit, for which a new policy would be refused.
        assert!(state.view(&target("demo/shallow"), state.now()).is_some());
    });
    groups.shutdown().await;
}
