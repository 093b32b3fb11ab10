//! Opens the log: checks, recovery, and the threads that serve it.

use super::durable_mark::DurableMark;
use super::engine::{self, Engine, Sizes};
use super::group::GroupState;
use super::mark_file::MarkFile;
use super::record::{self, HardState};
use super::writer::{Command, Counters, SharedGroup, Writer, live_bytes};
use super::{EngineCell, LogStore, Shared};
use crate::host::Threads;
use crate::storage::disk::{Disk, Open, RealDisk};
use crate::{Host, Retention, limits};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// Where a log is stored and how it is written.
#[derive(Clone)]
pub struct LogOptions {
    /// The data directory.
    pub dir: PathBuf,
    /// Number of groups. A node has one for each shard, and the catalog's as if it were the next shard.
    pub shards: u32,
    /// The disk that holds the directory.
    pub disk: Arc<dyn Disk>,
    /// The threads that run the writer.
    pub threads: Threads,
    /// Bytes of one log file; see [`limits::LOG_FILE_BYTES`].
    pub file_bytes: u64,
    /// Bytes of all log files above which old ones are reused; at least two files.
    pub files_bytes: u64,
    /// How often to check for unneeded files; see [`limits::LOG_PURGE_EVERY_MS`].
    pub purge_every: Duration,
    /// Bytes of log tails cached in memory; see [`limits::LOG_CACHE_BYTES`].
    pub cache_bytes: usize,
}

impl LogOptions {
    /// The log of a node: a group for each shard, and one for the catalog.
    pub(crate) fn of_node(host: &Host, retention: Retention, dir: &Path, shards: u32) -> Self {
        Self {
            disk: Arc::clone(&host.disk),
            threads: host.threads.clone(),
            file_bytes: retention.file_bytes,
            files_bytes: retention.file_bytes.saturating_mul(limits::LOG_FILES),
            cache_bytes: retention.cache_bytes,
            ..Self::new(dir, shards + 1)
        }
    }

    /// The log of a data directory on the real disk, written by a thread, with the defaults of [`limits`].
    pub fn new(dir: impl Into<PathBuf>, shards: u32) -> Self {
        Self {
            dir: dir.into(),
            shards,
            disk: Arc::new(RealDisk),
            threads: Threads::Real,
            file_bytes: limits::LOG_FILE_BYTES,
            files_bytes: limits::LOG_FILE_BYTES * limits::LOG_FILES,
            purge_every: Duration::from_millis(limits::LOG_PURGE_EVERY_MS),
            cache_bytes: limits::LOG_CACHE_BYTES,
        }
    }
}

/// Why a log was not opened. Durable data was not changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// An I/O error.
    #[error("{path}: {source}", path = path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// Durable bytes are missing or unreadable. Treat the node as lost: see `docs/operate/runbook.md`.
    #[error(
        "{path}: unreadable from byte {offset}, but {synced} bytes were durable; \
         acknowledged entries or votes may be lost",
        path = path.display()
    )]
    Lost {
        /// The log file.
        path: PathBuf,
        /// First byte that is missing or unreadable.
        offset: u64,
        /// Bytes that were durable.
        synced: u64,
    },
    /// A log file is damaged in its durable part.
    #[error("{path}: damaged near byte {near}: {why}", path = path.display())]
    Damaged {
        /// The log file.
        path: PathBuf,
        /// The offset at which the last read of the file started. The damage is in this block.
        near: u64,
        /// What is wrong with the file.
        why: String,
    },
    /// The engine failed before it read anything; most likely another process has the log open.
    #[error("{dir}: {why}", dir = dir.display())]
    Engine {
        /// The engine's directory.
        dir: PathBuf,
        /// The engine's message.
        why: String,
    },
    /// The files are intact, but a group's data in them is inconsistent.
    #[error("{dir}: log of shard {group}: {why}", dir = dir.display())]
    Group {
        /// The engine's directory.
        dir: PathBuf,
        /// The shard.
        group: u64,
        /// What is wrong with the group's data.
        why: String,
    },
    /// There is a log, but no durable mark that says how much of it was durable.
    #[error(
        "{path} is missing, but {log_dir} holds a log; without it a loss cannot be seen",
        path = path.display(), log_dir = log_dir.display()
    )]
    MarkMissing {
        /// The mark.
        path: PathBuf,
        /// The engine's directory.
        log_dir: PathBuf,
    },
    /// Both copies of the mark are damaged.
    #[error("{path} is damaged", path = path.display())]
    MarkUnreadable {
        /// The mark.
        path: PathBuf,
    },
    /// The mark was written by a newer version.
    #[error("{path}: format {found}; this version reads {newest}", path = path.display())]
    MarkFormat {
        /// The mark.
        path: PathBuf,
        /// The mark's format.
        found: u32,
        /// The newest format that this version reads.
        newest: u32,
    },
}

impl LogStore {
    /// Opens the log of a data directory, or creates it.
    ///
    /// With simulated threads it must be called inside a runtime. Blocks for up to [`limits::LOCK_WITHIN`] while another
    /// process has the log open.
    ///
    /// # Errors
    ///
    /// See [`OpenError`]; durable data was not changed.
    pub fn open(options: &LogOptions) -> Result<LogStore, OpenError> {
        let dir = options.dir.join(super::DIR);
        let disk = options.disk.clone();
        let at = |source| OpenError::Io {
            path: dir.clone(),
            source,
        };
        disk.create_dir(&dir).map_err(at)?;
        disk.sync_dir(&options.dir).map_err(at)?;
        let mark_file = MarkFile::open(disk.as_ref(), options.dir.join(super::MARK), &dir)?;
        let mark = Arc::new(DurableMark::new(mark_file));
        mark.check_files(&dir, options.file_bytes, |path| {
            disk.open(path, Open::Read)?.size()
        })?;
        let sizes = Sizes {
            file: options.file_bytes,
            files: options.files_bytes,
        };
        let engine = Arc::new(Engine::open(&dir, disk, mark.clone(), sizes)?);
        let extent = mark
            .extent
            .clone()
            .measured(&*options.disk, &dir)
            .map_err(at)?;
        let (groups, hard_states) = load(&engine, &mark, &dir, options)?;
        super::orphans::delete(&*options.disk, &dir);
        let counters = Arc::new(Counters::default());
        let writer = Writer::new(
            engine.clone(),
            mark.clone(),
            groups.clone(),
            hard_states,
            counters.clone(),
        );
        let (sender, queue) = mpsc::channel(limits::LOG_QUEUE_COMMANDS);
        let cell = Arc::new(EngineCell(RwLock::new(Some(engine))));
        let ended = match options.threads {
            Threads::Real | Threads::Pooled(_) => {
                start_threads(writer, queue, cell.clone(), mark.clone(), options)
            }
            Threads::Simulated(_) => Ok(start_task(
                writer,
                queue,
                cell.clone(),
                mark.clone(),
                options,
            )),
        };
        Ok(LogStore {
            shared: Arc::new(Shared {
                queue: sender,
                room: Arc::new(Semaphore::new(limits::LOG_QUEUE_BYTES)),
                mark,
                engine: cell,
                counters,
            }),
            groups,
            extent,
            ended: ended.map_err(at)?,
        })
    }
}

type Loaded = (BTreeMap<u64, SharedGroup>, BTreeMap<u64, HardState>);

/// Reads every entry of every group once, so that damage is found now and not when a peer needs the entry.
fn load(
    engine: &Engine,
    mark: &DurableMark,
    dir: &Path,
    options: &LogOptions,
) -> Result<Loaded, OpenError> {
    let wrong = |group, why| OpenError::Group {
        dir: dir.to_path_buf(),
        group,
        why,
    };
    let shards = u64::from(options.shards);
    if let Some(group) = engine.groups().into_iter().find(|&group| group >= shards) {
        return Err(wrong(group, format!("there are only {shards} shards")));
    }
    let cache_limit = options.cache_bytes / options.shards.max(1) as usize;
    let mut groups = BTreeMap::new();
    let mut hard_states = BTreeMap::new();
    for group in 0..shards {
        let hard = load_hard(engine, group).map_err(|why| wrong(group, why))?;
        let state = load_entries(engine, group, &hard, cache_limit).map_err(|why| {
            let why = format!("shard {group}, {why}");
            engine::locate_error(dir, mark, mark.last_read(), why)
        })?;
        groups.insert(group, Arc::new(Mutex::new(state)));
        hard_states.insert(group, hard);
    }
    Ok((groups, hard_states))
}

/// The hard state of a group. Checks that the engine holds the group's entries.
fn load_hard(engine: &Engine, group: u64) -> Result<HardState, String> {
    let span = engine.span(group);
    let hard = match (engine.hard(group), &span) {
        (Some(bytes), _) => HardState::decode(&bytes).map_err(|error| format!("state: {error}"))?,
        (None, None) => HardState::default(),
        (None, Some(span)) => return Err(format!("entries {span:?}, but no vote and no bounds")),
    };
    let HardState { start, end, .. } = hard;
    let span = span.unwrap_or(0..0);
    if start < end && (span.start > start || span.end < end) {
        return Err(format!("entries {:?} expected, {span:?} found", start..end));
    }
    Ok(hard)
}

fn load_entries(
    engine: &Engine,
    group: u64,
    hard: &HardState,
    cache_limit: usize,
) -> Result<GroupState, String> {
    let mut state = GroupState::new(cache_limit, hard.start);
    state.vote = hard.vote;
    state.purged = hard.purged;
    state.last = hard.purged;
    let mut next = hard.start;
    while next < hard.end {
        let records = engine
            .read(group, next..hard.end, Some(limits::LOG_READ_BYTES))
            .map_err(|error| format!("entry {next} or one soon after it: {error}"))?;
        let mut entries = Vec::with_capacity(records.len());
        for record in records {
            let entry = record::decode(record, next).map_err(|e| format!("entry {next}: {e}"))?;
            entries.push(entry);
            next += 1;
        }
        if entries.is_empty() {
            return Err(format!("entry {next} is missing"));
        }
        state.append(&entries).map_err(|error| error.to_string())?;
        state.written(next, state.truncations());
    }
    state.committed = hard.committed.filter(|id| id.index < hard.end);
    Ok(state)
}

fn start_threads(
    writer: Writer,
    queue: mpsc::Receiver<Command>,
    cell: Arc<EngineCell>,
    mark: Arc<DurableMark>,
    options: &LogOptions,
) -> io::Result<oneshot::Receiver<()>> {
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let (done, ended) = oneshot::channel();
    let (purge_cell, purge_mark) = (cell.clone(), mark.clone());
    let (purge_every, groups) = (options.purge_every, writer.groups.clone());
    let purger = options.threads.spawn("weir-log-purge", move || {
        while stopped.recv_timeout(purge_every) == Err(RecvTimeoutError::Timeout) {
            let Ok(engine) = purge_cell.get() else { break };
            engine.purge_files(live_bytes(&groups));
            purge_mark.sync();
        }
    })?;
    options.threads.spawn("weir-log-write", move || {
        // Report a panic of the writer too, so that nothing waits for it forever.
        let run = std::panic::AssertUnwindSafe(|| writer.run(queue));
        if std::panic::catch_unwind(run).is_err() {
            mark.fail("log writer", &"panicked");
        }
        drop(stop);
        if purger.join().is_err() {
            mark.fail("log purge", &"panicked");
        }
        mark.sync();
        cell.empty();
        // Nothing waits if the log was dropped without closing it.
        let _ = done.send(());
    })?;
    Ok(ended)
}

fn start_task(
    writer: Writer,
    queue: mpsc::Receiver<Command>,
    cell: Arc<EngineCell>,
    mark: Arc<DurableMark>,
    options: &LogOptions,
) -> oneshot::Receiver<()> {
    let (done, ended) = oneshot::channel();
    let (threads, options) = (&options.threads, options.clone());
    tokio::spawn(threads.scheduled(async move {
        writer.run_task(queue, &options).await;
        mark.sync();
        cell.empty();
        // Nothing waits if the log was dropped without closing it.
        let _ = done.send(());
    }));
    ended
}
