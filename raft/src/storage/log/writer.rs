//! The single writer of a node's log.
//!
//! It takes what all groups have queued, writes and syncs it once, and then completes the commands. The next round
//! queues up in the meantime.

use super::LogOptions;
use super::durable_mark::{DurableMark, lock};
use super::engine::{Engine, Round};
use super::group::GroupState;
use super::record::{self, HardState};
use crate::host::Work;
use crate::limits;
use crate::peak::Peak;
use crate::types::{Entry, LogId, TypeConfig, Vote};
use openraft::storage::IOFlushed;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::Instant;
use weir_admission::lean::IntoTree as _;
use weir_admission::planted::Bug;

/// A group's state, shared with its readers.
pub(super) type SharedGroup = Arc<Mutex<GroupState>>;

/// Encoded bytes of the entries that these groups still hold.
pub(super) fn live_bytes(groups: &BTreeMap<u64, SharedGroup>) -> u64 {
    groups.values().map(|state| lock(state).bytes()).sum()
}

/// A group's command to the writer. Each group's commands are executed in order.
pub(super) enum Command {
    Append {
        group: u64,
        entries: Vec<Entry>,
        bytes: usize,
        /// The group's truncation count when this was sent.
        truncations: u64,
        /// Held until the entries are written.
        room: OwnedSemaphorePermit,
        done: IOFlushed<TypeConfig>,
    },
    Vote {
        group: u64,
        vote: Vote,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Removes all entries from this index on.
    Truncate {
        group: u64,
        end: u64,
    },
    Purge {
        group: u64,
        upto: LogId,
    },
    /// Removes all but the vote.
    Clear {
        group: u64,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Writes what was queued before it, then ends the writer.
    Close,
}

/// Counters since the log was opened.
#[derive(Debug)]
pub(super) struct Counters {
    pub(super) rounds: AtomicU64,
    pub(super) appends: AtomicU64,
    /// Rises when a round begins and when it ends, so it is odd during one.
    pub(super) phase: AtomicU64,
    /// The times of recent rounds, for each of their syncs.
    pub(super) syncs: Peak,
}

impl Default for Counters {
    fn default() -> Self {
        Counters {
            rounds: AtomicU64::new(0),
            appends: AtomicU64::new(0),
            phase: AtomicU64::new(0),
            syncs: Peak::new(limits::SYNC_PEAK_PERIOD),
        }
    }
}

/// The writer's view of a group: what is durable, or will be after the current round.
struct Written {
    hard: HardState,
    /// The entries that the engine holds, including invalid ones.
    span: Range<u64>,
}

/// Turns the queued commands of all groups into rounds of one write and one sync.
pub(super) struct Writer {
    engine: Arc<Engine>,
    mark: Arc<DurableMark>,
    pub(super) groups: BTreeMap<u64, SharedGroup>,
    written: BTreeMap<u64, Written>,
    counters: Arc<Counters>,
}

impl Written {
    /// Drops the engine's entries before an index. Compacting past the last entry leaves none, as in the engine.
    fn compact(&mut self, group: u64, index: u64, round: &mut Round) {
        if self.span.is_empty() || index <= self.span.start {
            return;
        }
        self.span = index..self.span.end.max(index);
        round.compact(group, index);
    }
}

/// Whether the writer continues.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    Go,
    End,
}

/// Takes what is queued, up to the limits of one round.
fn gather(first: Command, queue: &mut mpsc::Receiver<Command>) -> (Vec<Command>, Next) {
    let mut commands = Vec::new();
    let mut room = limits::LOG_WRITE_BYTES;
    let mut next = Some(first);
    while let Some(command) = next {
        match &command {
            Command::Close => return (commands, Next::End),
            Command::Append { bytes, .. } => room = room.saturating_sub(*bytes),
            Command::Vote { .. }
            | Command::Truncate { .. }
            | Command::Purge { .. }
            | Command::Clear { .. } => {}
        }
        commands.push(command);
        if room == 0 || commands.len() >= limits::LOG_QUEUE_COMMANDS {
            break;
        }
        next = queue.try_recv().ok();
    }
    (commands, Next::Go)
}

/// Commands to complete after a round, in order of arrival.
#[derive(Default)]
struct Waiters {
    appends: Vec<Appended>,
    votes: Vec<Voted>,
    clears: Vec<oneshot::Sender<io::Result<()>>>,
}

struct Appended {
    group: u64,
    end: u64,
    truncations: u64,
    room: OwnedSemaphorePermit,
    done: IOFlushed<TypeConfig>,
}

struct Voted {
    group: u64,
    vote: Vote,
    done: oneshot::Sender<io::Result<()>>,
}

impl Writer {
    pub(super) fn new(
        engine: Arc<Engine>,
        mark: Arc<DurableMark>,
        groups: BTreeMap<u64, SharedGroup>,
        hard_states: BTreeMap<u64, HardState>,
        counters: Arc<Counters>,
    ) -> Self {
        let written = hard_states
            .into_iter()
            .map(|(group, hard)| {
                let span = engine.span(group).unwrap_or(0..0);
                (group, Written { hard, span })
            })
            .into_tree();
        Self {
            engine,
            mark,
            groups,
            written,
            counters,
        }
    }

    /// Processes a queue on the current thread until it is closed.
    pub(super) fn run(mut self, mut queue: mpsc::Receiver<Command>) {
        while let Some(first) = queue.blocking_recv() {
            let (commands, next) = gather(first, &mut queue);
            self.round(self.begin_round(), commands, BTreeSet::new());
            if next == Next::End {
                break;
            }
        }
        self.finish(queue);
    }

    /// Processes a queue as a task, and blocks the runtime during disk I/O: for simulation, where threads would not
    /// be deterministic.
    pub(super) async fn run_task(
        mut self,
        mut queue: mpsc::Receiver<Command>,
        options: &LogOptions,
    ) {
        let (threads, every) = (&options.threads, options.purge_every);
        let is_full = || {
            options
                .disk
                .capacity(&options.dir)
                .is_ok_and(|it| it.available == 0)
        };
        let mut purge_at = Instant::now() + every;
        loop {
            match tokio::time::timeout_at(purge_at, queue.recv()).await {
                Ok(Some(first)) => {
                    // What arrives during this sync has to wait for the next.
                    let (commands, next) = gather(first, &mut queue);
                    let began = self.begin_round();
                    threads.wait(Work::Sync).await;
                    // As a thread would within its write.
                    while is_full() {
                        tokio::time::sleep(limits::DISK_CHECK_EVERY).await;
                    }
                    self.round(began, commands, BTreeSet::new());
                    if next == Next::End {
                        break;
                    }
                }
                Ok(None) => break,
                Err(_elapsed) => {
                    if !is_full() {
                        self.engine.purge_files(live_bytes(&self.groups));
                    }
                    self.mark.sync();
                    purge_at = Instant::now() + every;
                }
            }
        }
        self.finish(queue);
    }

    /// Writes the last committed positions, so that a clean restart need not learn them from a leader; rejects what
    /// is still queued.
    fn finish(mut self, mut queue: mpsc::Receiver<Command>) {
        let unwritten = |(group, written): (&u64, &Written)| {
            let committed = lock(self.groups.get(group)?).committed;
            (committed != written.hard.committed).then_some(*group)
        };
        let touched = self.written.iter().filter_map(unwritten).into_tree();
        self.round(self.begin_round(), Vec::new(), touched);
        queue.close();
        let mut waiters = Waiters::default();
        while let Ok(command) = queue.try_recv() {
            // Nothing of this round is written; it only collects the commands to reject.
            let _ = self.take(
                command,
                &mut Round::default(),
                &mut BTreeSet::new(),
                &mut waiters,
            );
        }
        self.complete(waiters, Err(io::Error::other("the log is closed")));
    }

    fn begin_round(&self) -> Instant {
        self.counters.phase.fetch_add(1, Ordering::Relaxed);
        self.counters.syncs.begin()
    }

    /// Makes one write and one sync for these commands and the hard state of these groups.
    fn round(&mut self, began: Instant, commands: Vec<Command>, touched: BTreeSet<u64>) {
        let mut waiters = Waiters::default();
        let syncs_before = self.mark.syncs_done.load(Ordering::Relaxed);
        let result = self.write(commands, touched, &mut waiters);
        let syncs = self.mark.syncs_done.load(Ordering::Relaxed) - syncs_before;
        self.counters.phase.fetch_add(1, Ordering::Relaxed);
        // Before the waiters go on, whose next timeouts depend on it.
        self.counters
            .syncs
            .record(began.elapsed() / u32::try_from(syncs).unwrap_or(1).max(1));
        self.complete(waiters, result);
    }

    fn write(
        &mut self,
        commands: Vec<Command>,
        mut touched: BTreeSet<u64>,
        waiters: &mut Waiters,
    ) -> io::Result<()> {
        let mut round = Round::default();
        for command in commands {
            // Take every command even after an error, so that all are completed.
            if let Err(error) = self.take(command, &mut round, &mut touched, waiters) {
                self.mark.fail("log writer", &error);
            }
        }
        self.mark.check_health()?;
        if touched.is_empty() {
            return Ok(());
        }
        // The first round too, since a crash or an older version may have begun the file.
        if self.engine.file_is_full() || self.counters.rounds.load(Ordering::Relaxed) == 0 {
            self.repeat_hard_states(&touched, &mut round)?;
        }
        self.put_hard_states(touched, &mut round)?;
        self.engine.write(&mut round)?;
        self.counters.rounds.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Adds a command to the round.
    fn take(
        &mut self,
        command: Command,
        round: &mut Round,
        touched: &mut BTreeSet<u64>,
        waiters: &mut Waiters,
    ) -> io::Result<()> {
        match command {
            Command::Append {
                group,
                entries,
                bytes: _,
                truncations,
                room,
                done,
            } => {
                touched.insert(group);
                let end = entries.last().map_or(0, |entry| entry.log_id.index + 1);
                waiters.appends.push(Appended {
                    group,
                    end,
                    truncations,
                    room,
                    done,
                });
                self.append(group, &entries, round)
            }
            Command::Vote { group, vote, done } => {
                if !Bug::VoteNotSynced.is_planted() {
                    touched.insert(group);
                }
                waiters.votes.push(Voted { group, vote, done });
                self.written_mut(group)?.hard.vote = Some(vote);
                Ok(())
            }
            Command::Truncate { group, end } => {
                touched.insert(group);
                self.written_mut(group)?.hard.end = end;
                Ok(())
            }
            Command::Purge { group, upto } => {
                touched.insert(group);
                let written = self.written_mut(group)?;
                let start = upto.index + 1;
                written.hard.purged = Some(upto);
                written.hard.start = start;
                written.hard.end = written.hard.end.max(start);
                written.compact(group, start, round);
                Ok(())
            }
            Command::Clear { group, done } => {
                touched.insert(group);
                waiters.clears.push(done);
                let written = self.written_mut(group)?;
                written.hard = HardState {
                    vote: written.hard.vote,
                    ..HardState::default()
                };
                written.span = 0..0;
                round.clear(group);
                Ok(())
            }
            Command::Close => Ok(()),
        }
    }

    fn append(&mut self, group: u64, entries: &[Entry], round: &mut Round) -> io::Result<()> {
        let Some((first, last)) = entries.first().zip(entries.last()) else {
            return Ok(());
        };
        let (first, end) = (first.log_id.index, last.log_id.index + 1);
        let mut records = Vec::with_capacity(entries.len());
        for entry in entries {
            records.push(record::encode(entry).map_err(io::Error::other)?);
        }
        let written = self.written_mut(group)?;
        if written.hard.start == written.hard.end {
            written.hard.start = first;
        }
        // Compacts away entries left behind by an earlier purge, or all of them if the log continues at another
        // index: the engine does not allow gaps.
        written.compact(group, written.hard.start, round);
        if !(written.span.start..=written.span.end).contains(&first) {
            written.compact(group, written.span.end, round);
        }
        if written.span.is_empty() {
            written.span.start = first;
        }
        written.span.end = end;
        written.hard.end = end;
        round.append(group, records)
    }

    /// Adds the hard state of groups, each with its last known committed position.
    fn put_hard_states(&mut self, groups: BTreeSet<u64>, round: &mut Round) -> io::Result<()> {
        for group in groups {
            let committed = self
                .groups
                .get(&group)
                .and_then(|state| lock(state).committed);
            let written = self.written_mut(group)?;
            // The position may be ahead of this round's entries; then it must not be stored yet.
            if let Some(committed) = committed.filter(|id| id.index < written.hard.end) {
                written.hard.committed = Some(committed);
            }
            let hard = written.hard.encode().map_err(io::Error::other)?;
            round.put_hard(group, hard)?;
        }
        Ok(())
    }

    /// Adds the hard state of the groups that a round does not touch. Then the newest file, which the mark protects,
    /// has the vote and the bounds of every group, and an idle one cannot vanish with an older file unnoticed.
    fn repeat_hard_states(&self, touched: &BTreeSet<u64>, round: &mut Round) -> io::Result<()> {
        for (group, Written { hard, .. }) in &self.written {
            if !touched.contains(group) && *hard != HardState::default() {
                round.put_hard(*group, hard.encode().map_err(io::Error::other)?)?;
            }
        }
        Ok(())
    }

    fn written_mut(&mut self, group: u64) -> io::Result<&mut Written> {
        self.written
            .get_mut(&group)
            .ok_or_else(|| io::Error::other(format!("the log has no group {group}")))
    }

    /// Completes the commands of a round.
    fn complete(&self, waiters: Waiters, result: io::Result<()>) {
        let copy = || match &result {
            Ok(()) => Ok(()),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        };
        for waiter in waiters.appends {
            if let Some(state) = self.groups.get(&waiter.group).filter(|_| result.is_ok()) {
                lock(state).written(waiter.end, waiter.truncations);
            }
            self.counters.appends.fetch_add(1, Ordering::Relaxed);
            drop(waiter.room);
            waiter.done.io_completed(copy());
        }
        for done in waiters.clears {
            let _ = done.send(copy());
        }
        for waiter in waiters.votes {
            if let Some(state) = self.groups.get(&waiter.group).filter(|_| result.is_ok()) {
                lock(state).vote = Some(waiter.vote);
            }
            // The caller may have given up.
            let _ = waiter.done.send(copy());
        }
    }
}
