//! Log files that a killed process leaves behind.

use crate::store::{all, append, entries, group, id, without_threads};
use openraft::storage::RaftLogStorage;
use std::fs;
use std::path::Path;
use weir_raft::log::LogStore;

/// The numbers of the files to which was appended, in order.
fn numbers(dir: &Path) -> Vec<u64> {
    let files = fs::read_dir(dir.join("log")).unwrap().flatten();
    let number = |name: &str| name.strip_suffix(".raftlog")?.parse().ok();
    let mut numbers = Vec::from_iter(files.filter_map(|it| number(it.file_name().to_str()?)));
    numbers.sort_unstable();
    numbers
}

fn gaps(dir: &Path) -> usize {
    let numbers = numbers(dir);
    numbers.windows(2).filter(|it| it[0] + 1 != it[1]).count()
}

/// The directory as a kill would leave it right after a purge. Entries 199 and 200 are still needed.
async fn killed_after_a_purge() -> tempfile::TempDir {
    let (dir, killed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = LogStore::open(&without_threads(dir.path())).unwrap();
    let mut log = group(&store, 0);
    for piece in entries(1, 0..200, 1000).chunks(4) {
        append(&mut log, piece.to_vec()).await.unwrap();
    }
    log.purge(id(1, 198)).await.unwrap();
    append(&mut log, entries(1, 200..201, 1000)).await.unwrap();
    tokio::time::sleep(without_threads(dir.path()).purge_every * 2).await;
    fs::create_dir(killed.path().join("log")).unwrap();
    let files = fs::read_dir(dir.path().join("log")).unwrap().flatten();
    let names = files.map(|it| Path::new("log").join(it.file_name()));
    for name in names.chain(["log.mark".into()]) {
        fs::copy(dir.path().join(&name), killed.path().join(&name)).unwrap();
    }
    store.close().await.unwrap();
    assert_eq!(gaps(killed.path()), 1, "{:?}", numbers(killed.path()));
    killed
}

#[tokio::test(start_paused = true)]
async fn are_deleted_after_a_good_start() {
    let dir = killed_after_a_purge().await;
    for _ in 0..2 {
        let store = LogStore::open(&without_threads(dir.path())).unwrap();
        assert_eq!(gaps(dir.path()), 0, "{:?}", numbers(dir.path()));
        assert_eq!(all(&mut group(&store, 0)).await, entries(1, 199..201, 1000));
        store.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn are_kept_if_the_gap_is_a_loss() {
    let dir = tempfile::tempdir().unwrap();
    let store = LogStore::open(&without_threads(dir.path())).unwrap();
    for piece in entries(1, 0..60, 1000).chunks(4) {
        append(&mut group(&store, 0), piece.to_vec()).await.unwrap();
    }
    store.close().await.unwrap();
    fs::remove_file(dir.path().join("log/0000000000000003.raftlog")).unwrap();
    let before = numbers(dir.path());
    assert!(LogStore::open(&without_threads(dir.path())).is_err());
    assert_eq!(numbers(dir.path()), before);
}
