//! The store: restarts, damage, retention and its bounds.

use super::*;
use crate::limits::{HISTORY_BATCH_MAX, HISTORY_MINUTES_MAX};
use crate::store::table::Row;
use crate::store::{Store, StoreError, row};

#[tokio::test]
async fn counts_survive_a_restart_and_continue() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("history");
    let fixture = Fixture::open(&dir, HistoryConfig::default(), START).await;
    fixture.count("ann", 3);
    fixture.close().await;
    let fixture = Fixture::open(&dir, HistoryConfig::default(), START).await;
    fixture.count("ann", 4);
    fixture.at(START + 1);
    fixture.count("bob", 1);
    assert_eq!(fixture.admitted().await, [(START, 7), (START + 1, 1)]);
    let by_tenant = fixture.read(HistoryBy::Tenant).await;
    assert_eq!(by_tenant.oldest_minute, Some(START as u32));
    assert_eq!(by_tenant.trouble, "");
    let names: Vec<&str> = by_tenant
        .points
        .iter()
        .map(|point| point.tenant.as_str())
        .collect();
    assert_eq!(names, ["ann", "bob"]);
    fixture.close().await;
}

/// Corrupts the bytes of a file.
type Damage = fn(&mut Vec<u8>);

#[tokio::test]
async fn a_damaged_store_is_moved_aside_and_replaced() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("history");
    for (round, damage) in (1..).zip([(|bytes| bytes.fill(0x5a)) as Damage, Vec::clear]) {
        let fixture = Fixture::start(&dir, HistoryConfig::default(), START + round);
        for tenant in 0..500 {
            fixture.count(&tenant.to_string(), 1);
        }
        fixture.close().await;
        for entry in std::fs::read_dir(&dir).unwrap() {
            let (path, name) = entry
                .map(|entry| (entry.path(), entry.file_name()))
                .unwrap();
            if path.is_file() && name != "conf" {
                let mut bytes = std::fs::read(&path).unwrap();
                damage(&mut bytes);
                std::fs::write(&path, bytes).unwrap();
            }
        }
        let fixture = Fixture::open(&dir, HistoryConfig::default(), START + round).await;
        assert_eq!(fixture.admitted().await, [], "round {round}");
        fixture.count("ann", 2);
        assert_eq!(fixture.admitted().await, [(START + round, 2)]);
        assert_eq!(fixture.read(HistoryBy::Nothing).await.trouble, "");
        assert_eq!(fixture.metrics.store_state(), (true, 1), "round {round}");
        fixture.close().await;
        let aside: Vec<String> = std::fs::read_dir(parent.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned())
            .filter(|name| name != "history")
            .collect();
        let expected = format!("history.damaged-{}", (START + round) * 60 + 59);
        assert_eq!(aside, [expected], "only the latest one is kept");
    }
}

#[tokio::test]
async fn without_a_store_only_the_last_minutes_are_kept() {
    let parent = tempfile::tempdir().unwrap();
    // A file in place of the directory is not treated as a damaged store, and stays.
    let dir = parent.path().join("history");
    std::fs::write(&dir, b"not a store").unwrap();
    let fixture = Fixture::start(&dir, HistoryConfig::default(), START);
    let minutes = HISTORY_MINUTES_MAX as u64 + 3;
    for minute in START..START + minutes {
        fixture.at(minute);
        fixture.count("ann", minute);
        fixture.read(HistoryBy::Nothing).await;
    }
    let kept: Vec<u64> = fixture
        .admitted()
        .await
        .iter()
        .map(|(minute, _)| *minute)
        .collect();
    assert_eq!(kept, Vec::from_iter(START + 3..START + minutes));
    assert!(!fixture.read(HistoryBy::Nothing).await.trouble.is_empty());
    assert_eq!(fixture.metrics.store_state(), (false, 0));
    assert_eq!(std::fs::read(&dir).unwrap(), b"not a store");
    fixture.close().await;
}

#[tokio::test]
async fn a_disabled_history_counts_nothing_and_reports_it() {
    let parent = tempfile::tempdir().unwrap();
    let config = HistoryConfig {
        retention_hours: 0,
        ..HistoryConfig::default()
    };
    let history = History::start(
        parent.path().join("history"),
        config,
        &Host::real(),
        HistoryMetrics::default(),
    );
    assert!(history.recorder().0.is_none());
    let answer = history.read(all(HistoryBy::Nothing), SHARD).await.unwrap();
    assert_eq!(
        (answer.points.len(), answer.trouble.as_str()),
        (0, "disabled by history.retention_hours = 0")
    );
    history.close().await;
    assert_eq!(std::fs::read_dir(parent.path()).unwrap().count(), 0);
}

/// Rows of different tenants in one minute.
pub(super) fn rows(minute: u64, count: usize) -> Vec<Row> {
    let row = |number: usize| {
        let tenant = TenantName::new(&format!("{number:05}")).unwrap();
        let counts = Counts {
            admitted: 1,
            ..Counts::default()
        };
        Row {
            table: Table::Tenants,
            key: row::encode_key(
                minute as u32,
                &CountsKey::of(&target(), &tenant, &priority(0)),
            ),
            value: row::encode_counts(&counts).unwrap(),
        }
    };
    (0..count).map(row).collect()
}

#[test]
fn trimming_removes_the_oldest_rows_in_batches() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(&dir.path().join("history")).unwrap();
    let count = HISTORY_BATCH_MAX + HISTORY_BATCH_MAX / 2;
    for minute in START..START + 3 {
        for batch in rows(minute, count).chunks(HISTORY_BATCH_MAX) {
            store.add(batch).unwrap();
        }
    }
    let (all, of_minute) = (store.bytes(), store.bytes() / 3);
    let counts = |store: &Store| {
        let rows = |minute: u64| {
            let (prefix, mut rows) = (row::prefix(minute as u32, Some(&target())), 0);
            let count = |_: &[u8], _: &[u8]| {
                rows += 1;
                Ok::<(), StoreError>(())
            };
            store.scan(Table::Tenants, &prefix, count).unwrap();
            rows
        };
        [rows(START), rows(START + 1), rows(START + 2)]
    };
    let first = START as u32;
    assert!(!store.trim(Table::Tenants, first, all).unwrap());
    assert_eq!(counts(&store), [count; 3], "all rows are recent and fit");
    assert!(
        store.trim(Table::Tenants, first + 1, all).unwrap(),
        "one batch does not remove all old rows"
    );
    assert_eq!(counts(&store), [count - HISTORY_BATCH_MAX, count, count]);
    assert!(!store.trim(Table::Tenants, first + 1, all).unwrap());
    assert_eq!(counts(&store), [0, count, count]);
    assert_eq!(store.bytes(), 2 * of_minute);
    while store.trim(Table::Tenants, first, of_minute / 2).unwrap() {}
    assert_eq!(counts(&store)[1], 0);
    assert!(store.bytes() <= of_minute / 2 && counts(&store)[2] >= count / 2 - 1);
    let bytes = store.bytes();
    drop(store);
    let store = Store::open(&dir.path().join("history")).unwrap();
    assert_eq!(store.bytes(), bytes, "opening a store measures its size");
}

#[tokio::test]
async fn a_read_with_too_many_points_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::start(&dir.path().join("history"), HistoryConfig::default(), START);
    for minute in START..START + 4 {
        fixture.at(minute);
        for tenant in 0..6_000 {
            fixture.count(&tenant.to_string(), 1);
        }
    }
    let refused = fixture.history.read(all(HistoryBy::Tenant), SHARD).await;
    assert_eq!(refused, Err(ReadError::TooManyPoints));
    let longer = ReadHistory {
        step_s: 60_000_000,
        ..all(HistoryBy::Tenant)
    };
    assert_eq!(
        fixture
            .history
            .read(longer, SHARD)
            .await
            .unwrap()
            .points
            .len(),
        6_000
    );
    assert_eq!(fixture.admitted().await.len(), 4);
    fixture.close().await;
}

#[tokio::test]
async fn a_history_waits_for_the_previous_instance_to_release_the_store() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("history");
    let before = Fixture::start(&dir, HistoryConfig::default(), START);
    before.count("ann", 1);
    assert_eq!(before.admitted().await, [(START, 1)]);
    let after = Fixture::start(&dir, HistoryConfig::default(), START);
    after.count("ann", 2);
    assert_eq!(after.admitted().await, [(START, 2)]);
    assert_eq!(after.read(HistoryBy::Nothing).await.trouble, "in use");
    before.close().await;
    let deadline = std::time::Instant::now() + Duration::from_secs(20);
    while after.admitted().await != [(START, 3)] {
        assert!(std::time::Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(after.read(HistoryBy::Nothing).await.trouble, "");
    after.close().await;
}
