//! How much room a node has on its disk.
//!
//! A node leaves a reserve free, and gives up its work in two steps as that is used up: see [`Room`]. Another program
//! can take all space between two looks, so the log also [waits](super::wait_for_space) if a write finds none.

use crate::limits::{DISK_RESERVE_BYTES, DISK_RESERVE_PART};
use std::sync::Arc;
use tokio::sync::watch;

/// The size of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// Bytes that an unprivileged process can still write.
    pub available: u64,
    /// The size of the whole file system in bytes; 0 if it does not tell.
    pub total: u64,
}

/// What a node can do with the space that is left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Room {
    /// Everything.
    #[default]
    Enough,
    /// Less than the reserve is free. The node neither leads nor takes requests, but still votes and replicates.
    Low,
    /// Less than a quarter of it is free, or a write has found no space or hangs. To its groups the node is down.
    Exhausted,
}

impl Capacity {
    /// Bytes that a node leaves free.
    pub fn reserve(self) -> u64 {
        DISK_RESERVE_BYTES.min(self.total / DISK_RESERVE_PART)
    }

    /// The room of a node that had this much `before`. A step back takes twice the space, so that a log file that comes
    /// and goes does not move leaders.
    pub fn room(self, before: Room) -> Room {
        let below = |bytes: u64, was: bool| self.available < if was { 2 * bytes } else { bytes };
        if below(self.reserve() / 4, before == Room::Exhausted) {
            Room::Exhausted
        } else if below(self.reserve(), before != Room::Enough) {
            Room::Low
        } else {
            Room::Enough
        }
    }
}

/// What a node knows about its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceReport {
    /// The last measurement; `None` while nothing watches the disk.
    pub capacity: Option<Capacity>,
    measured: Room,
    /// Writes that wait for space. A quota or a lack of inodes shows only here.
    waiting: usize,
    is_hung: bool,
}

impl SpaceReport {
    /// What the node can do.
    pub fn room(&self) -> Room {
        if self.waiting > 0 || self.is_hung {
            Room::Exhausted
        } else {
            self.measured
        }
    }

    /// True while the node lacks space.
    pub fn is_full(&self) -> bool {
        self.waiting > 0 || self.measured != Room::Enough
    }

    /// True while a write of the log does not return, although there is space.
    pub fn hangs(&self) -> bool {
        self.is_hung && !self.is_full()
    }

    /// Why the node takes no requests, as what follows "the disk"; `None` if it does take them.
    pub fn fault(&self) -> Option<&'static str> {
        (self.is_full().then_some("is full")).or(self.is_hung.then_some("hangs"))
    }
}

/// A node's current [`SpaceReport`]. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Space(Arc<watch::Sender<SpaceReport>>);

impl Space {
    /// The report now.
    pub fn get(&self) -> SpaceReport {
        *self.0.borrow()
    }

    /// Follows changes of the [`Room`].
    pub fn watch(&self) -> watch::Receiver<SpaceReport> {
        self.0.subscribe()
    }

    /// Takes a measurement.
    pub fn measured(&self, capacity: Capacity) {
        self.change(|report| {
            report.capacity = Some(capacity);
            report.measured = capacity.room(report.measured);
        });
    }

    /// Notes whether a write of the log hangs.
    pub(crate) fn set_hung(&self, is_hung: bool) {
        self.change(|report| report.is_hung = is_hung);
    }

    /// Forgets the last measurement, because the node has ended and nothing measures any more.
    pub(crate) fn unwatched(&self) {
        self.change(|report| report.capacity = None);
    }

    /// Counts a write as waiting for space while it runs.
    pub(super) fn waiting<T>(&self, write: impl FnOnce() -> T) -> T {
        self.change(|report| report.waiting += 1);
        let result = write();
        self.change(|report| report.waiting -= 1);
        result
    }

    fn change(&self, change: impl FnOnce(&mut SpaceReport)) {
        self.0.send_if_modified(|report| {
            let before = (report.room(), report.fault());
            change(report);
            (report.room(), report.fault()) != before
        });
    }
}

#[cfg(test)]
mod tests {
    use super::Room::{Enough, Exhausted, Low};
    use super::*;

    #[test]
    fn room_shrinks_at_the_reserve_and_returns_at_twice_as_much() {
        let space = Space::default();
        let down = [(64, Enough), (63, Low), (16, Low), (15, Exhausted)];
        let up = [(31, Exhausted), (32, Low), (127, Low), (128, Enough)];
        for (mib, room) in down.into_iter().chain(up) {
            space.measured(Capacity {
                available: mib << 20,
                total: 1 << 40,
            });
            assert_eq!(space.get().room(), room, "{mib} MiB");
        }
    }

    #[test]
    fn a_file_system_that_is_small_or_tells_no_size_is_not_full() {
        for (available, total) in [(2 << 20, 16 << 20), (0, 0)] {
            assert_eq!(Capacity { available, total }.room(Exhausted), Enough);
        }
    }
}
