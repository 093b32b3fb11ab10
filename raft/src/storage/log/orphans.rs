//! Deletes the log files that the engine has lost track of.
//!
//! The engine keeps some purged files under their old names for reuse, and deletes the others. If the process is killed
//! meanwhile, the numbers of the files have a gap. The next start reads only the files after the last gap, and would leave
//! those before it on the disk for ever.

use crate::storage::disk::Disk;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::log::orphans";

/// The suffixes that follow the number in the name of a log file. Each kind is numbered by itself.
const KINDS: [&str; 3] = ["raftlog", "rewrite", "raftlog.reserved"];

/// Deletes the files before a gap. A failure costs only space, so it is logged, and the next start tries again.
///
/// Call it only once the log has proved whole without them: if a file is missing by accident, those before it are what is
/// left to rescue.
pub(super) fn delete(disk: &dyn Disk, log_dir: &Path) {
    let deleted = || -> io::Result<usize> {
        let names = disk.list(log_dir)?;
        let orphans = before_gaps(&names);
        for name in &orphans {
            disk.remove(&log_dir.join(name))?;
        }
        Ok(orphans.len())
    };
    match deleted() {
        Ok(0) => {}
        Ok(files) => {
            tracing::info!(target: LOG, files, "deleted log files that a crash left behind")
        }
        Err(error) => {
            let dir = log_dir.display();
            tracing::warn!(target: LOG, %dir, %error, "cannot delete log files that a crash left behind");
        }
    }
}

/// The log files that are not in the last run of consecutive numbers of their kind.
fn before_gaps(names: &[String]) -> Vec<&str> {
    let of_kind = |kind: &str| -> BTreeMap<u64, &str> {
        let numbered = names.iter().filter_map(|name| {
            let (number, _) = name.split_once('.').filter(|(_, rest)| *rest == kind)?;
            Some((number.parse().ok()?, name.as_str()))
        });
        numbered.collect()
    };
    let mut orphans = Vec::new();
    for mut files in KINDS.map(of_kind) {
        let mut newest = files.last_key_value().map(|(number, _)| *number);
        while let Some(number) = newest.filter(|number| files.remove(number).is_some()) {
            newest = number.checked_sub(1);
        }
        orphans.extend(files.into_values());
    }
    orphans
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_file_has_its_own_gaps() {
        let cases: [(&str, &str); 6] = [
            ("", ""),
            ("1.raftlog 2.raftlog 3.raftlog LOCK", ""),
            (
                "1.raftlog 2.raftlog 4.raftlog 9.raftlog 10.raftlog",
                "1.raftlog 2.raftlog 4.raftlog",
            ),
            (
                "7.raftlog 1.rewrite 3.rewrite 2.raftlog.reserved",
                "1.rewrite",
            ),
            (
                "7.raftlog 1.raftlog.reserved 5.raftlog.reserved",
                "1.raftlog.reserved",
            ),
            ("1.raftlog.bak notes.raftlog 7.raftlog", ""),
        ];
        for (names, orphans) in cases {
            let names = Vec::from_iter(names.split_whitespace().map(str::to_owned));
            assert_eq!(before_gaps(&names).join(" "), orphans, "{names:?}");
        }
    }
}
