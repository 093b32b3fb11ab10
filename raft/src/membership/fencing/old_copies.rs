//! Recognises a peer that was started on an old copy of its data directory.
//!
//! Such a copy has the right directory id, but lacks votes and entries that the node has acknowledged since. Every
//! message says how much log its sender found at its start, and how much it has written. A start with less than an earlier
//! one had written is refused.
//!
//! What is known goes to the file `seen` every [`SEEN_SAVE_EVERY`](crate::limits::SEEN_SAVE_EVERY) and at a stop. So a
//! copy passes only if it is younger than that, and all nodes that knew better have crashed.

use crate::NodeId;
use crate::limits::SEEN_BYTES;
use crate::storage::disk::{Disk, read_all, write_whole};
use crate::storage::identity::{with_checksum, without_checksum};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use weir_proto::peer::v1::Envelope;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::old_copies";

const NAME: &str = "seen";
const TITLE: &str = "weir seen";

/// The furthest that a peer has written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Seen {
    directory: u64,
    run: u64,
    written: u64,
}

/// How much log each peer is known to have written.
#[derive(Default)]
pub(crate) struct OldCopies {
    seen: Mutex<BTreeMap<NodeId, Seen>>,
    /// The copy of `seen` that the file holds. Locked while it is written.
    saved: Mutex<BTreeMap<NodeId, Seen>>,
}

impl OldCopies {
    /// Reads the file. Without it a node knows less about others, but has lost nothing of its own, so it starts.
    pub(crate) fn open(disk: &dyn Disk, dir: &Path) -> OldCopies {
        let path = dir.join(NAME);
        let seen = match read_all(disk, &path, SEEN_BYTES) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            read => read.ok().and_then(|bytes| parse(&bytes)).unwrap_or_else(|| {
                tracing::warn!(target: LOG, path = %path.display(), "the file cannot be read, and is begun anew");
                BTreeMap::new()
            }),
        };
        OldCopies {
            saved: Mutex::new(seen.clone()),
            seen: Mutex::new(seen),
        }
    }

    /// Notes a peer's message; true if it comes from an old copy. Older programs name no run, and pass.
    pub(crate) fn is_old(&self, envelope: &Envelope) -> bool {
        let now = Seen {
            directory: envelope.directory,
            run: envelope.run,
            written: envelope.log_written,
        };
        let mut all = lock(&self.seen);
        let seen = all.entry(NodeId(envelope.from)).or_default();
        let is_same = seen.directory == now.directory;
        if is_same && ![0, seen.run].contains(&now.run) && envelope.log_found < seen.written {
            return true;
        }
        // Only the run that wrote furthest is kept, so a late message of an earlier one changes nothing.
        if !is_same || now.written > seen.written {
            *seen = now;
        }
        false
    }

    /// Forgets all but these peers, and writes the file if anything has changed. Blocks.
    pub(crate) fn save(&self, disk: &dyn Disk, dir: &Path, peers: &[NodeId]) -> io::Result<()> {
        let mut saved = lock(&self.saved);
        lock(&self.seen).retain(|peer, _| peers.contains(peer));
        let seen = lock(&self.seen).clone();
        if seen != *saved {
            let line = |(
                peer,
                Seen {
                    directory,
                    run,
                    written,
                },
            ): (&NodeId, &Seen)| {
                format!("{peer} {directory} {run} {written}\n")
            };
            let lines: String = seen.iter().map(line).collect();
            write_whole(
                disk,
                &dir.join(NAME),
                &[with_checksum(format!("{TITLE}\n{lines}")).as_bytes()],
            )?;
            *saved = seen;
        }
        Ok(())
    }
}

fn parse(bytes: &[u8]) -> Option<BTreeMap<NodeId, Seen>> {
    let mut lines = without_checksum(bytes).ok()?.lines();
    lines.next().filter(|title| *title == TITLE)?;
    let peer = |line: &str| {
        let mut numbers = line.split(' ');
        let mut next = || numbers.next()?.parse().ok();
        Some((
            NodeId(next()?),
            Seen {
                directory: next()?,
                run: next()?,
                written: next()?,
            },
        ))
    };
    lines.map(peer).collect()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::RealDisk;

    #[test]
    fn only_a_start_with_less_than_was_written_is_old_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let messages = [
            ("first contact", [7, 1, 0, 50], false),
            ("overtaken within a run", [7, 1, 0, 40], false),
            ("a restart", [7, 2, 50, 90], false),
            ("a copy from the first run", [7, 3, 40, 0], true),
            ("it writes on", [7, 3, 40, 200], true),
            ("a copy from between the runs", [7, 4, 50, 0], true),
            ("the original goes on", [7, 2, 50, 95], false),
            ("an older program", [7, 0, 0, 0], false),
            ("a copy that lacks one byte", [7, 5, 94, 0], true),
            ("the id's next directory", [8, 6, 0, 10], false),
        ];
        for (what, [directory, run, log_found, log_written], is_old) in messages {
            let copies = OldCopies::open(&RealDisk, dir.path());
            let envelope = Envelope {
                from: 2,
                directory,
                run,
                log_found,
                log_written,
                ..Envelope::default()
            };
            assert_eq!(copies.is_old(&envelope), is_old, "{what}");
            copies.save(&RealDisk, dir.path(), &[NodeId(2)]).unwrap();
        }
    }
}
