//! A simulated in-memory disk with power cuts.
//!
//! A power cut loses unsynced data as a real disk would: each file keeps a random prefix of its unsynced writes,
//! the last one possibly torn, and unsynced creations, renames and removals are undone. A seed decides.
//!
//! raft-engine finds its files and takes its lock with direct system calls, so file names are mirrored as empty
//! files in a real directory. File contents stay in memory.
#![expect(clippy::disallowed_methods, reason = "the names are mirrored")]

use super::{Capacity, Disk, DiskFile, DiskLock, Open};
use crate::limits::DISK_RESERVE_BYTES;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The size that the disk claims to have.
const TOTAL_BYTES: u64 = 1 << 40;

/// A fault to inject.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fault {
    /// No fault.
    #[default]
    None,
    /// Every read.
    Reads,
    /// Every write.
    Writes,
    /// Every sync.
    Syncs,
    /// Every sync; what a file's sync should have stored is served until the power is cut, but never stored.
    LostSyncs,
    /// No call fails, but the sync of a file stores nothing: its bytes are only in the page cache.
    FalseSyncs,
    /// No call fails, but half of a node's reserve is used up.
    NearlyFull,
    /// Everything that needs space.
    Full,
    /// Everything: the process or the machine has died, and changes nothing any more.
    Dead,
}

/// What a power cut did with the writes that were not synced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unsynced {
    /// Stored whole.
    pub kept: u64,
    /// Stored in part.
    pub torn: u64,
    /// Not stored.
    pub lost: u64,
}

/// A simulated disk. Clones share it.
#[derive(Clone, Default)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    names: BTreeMap<PathBuf, FileRef>,
    durable_names: BTreeMap<PathBuf, FileRef>,
    locks: BTreeSet<PathBuf>,
    fault: Fault,
    /// Incremented by each power cut; files opened before it return errors.
    power: u64,
    writes: u64,
    syncs: u64,
    refusals: u64,
    /// Operations that succeed before the disk is dead.
    dies_after: Option<u32>,
}

type FileRef = Arc<Mutex<Content>>;

#[derive(Clone, Default)]
struct Content {
    bytes: Vec<u8>,
    durable: Vec<u8>,
    unsynced: Vec<Change>,
}

#[derive(Clone)]
enum Change {
    Write(u64, Vec<u8>),
    Truncate(u64),
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SimDisk {
    /// A disk without files.
    pub fn new() -> Self {
        Self::default()
    }

    /// Injects a fault until the next call, and returns the one before.
    pub fn set_fault(&self, fault: Fault) -> Fault {
        std::mem::replace(&mut lock(&self.state).fault, fault)
    }

    /// The fault in force.
    pub fn fault(&self) -> Fault {
        lock(&self.state).fault
    }

    /// Lets this many more operations through and is then [`Fault::Dead`], so that the next power cut falls between
    /// two of them, such as a write and its sync.
    pub fn die_after(&self, operations: u32) {
        lock(&self.state).dies_after = Some(operations);
    }

    /// Operations that failed so far because of a fault.
    pub fn refusals(&self) -> u64 {
        lock(&self.state).refusals
    }

    /// Writes and syncs so far.
    pub fn counts(&self) -> (u64, u64) {
        let state = lock(&self.state);
        (state.writes, state.syncs)
    }

    /// Cuts the power. Open files return errors from now on. Call this before dropping the process under test: what
    /// it does while shutting down must not reach the disk.
    ///
    /// # Errors
    ///
    /// The real directory that mirrors the names could not be changed.
    pub fn cut_power(&self, seed: u64) -> io::Result<Unsynced> {
        let mut state = lock(&self.state);
        let mut dice = SplitMix64(seed);
        let mut unsynced = Unsynced::default();
        state.power += 1;
        state.dies_after = None;
        if state.fault == Fault::Dead {
            state.fault = Fault::None;
        }
        state.locks.clear();
        for name in state.names.keys() {
            if !state.durable_names.contains_key(name) && name.exists() {
                std::fs::remove_file(name)?;
            }
        }
        for (name, file) in &state.durable_names {
            if !state.names.contains_key(name) {
                std::fs::File::create(name)?;
            }
            lock(file).lose(&mut dice, &mut unsynced);
        }
        state.names = state.durable_names.clone();
        Ok(unsynced)
    }

    /// Every file with its current bytes, for comparing two runs.
    pub fn contents(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let state = lock(&self.state);
        let files = state.names.iter();
        files
            .map(|(name, file)| (name.clone(), lock(file).bytes.clone()))
            .collect()
    }

    /// Corrupts the stored bytes of a file.
    ///
    /// # Errors
    ///
    /// The file does not exist.
    pub fn damage(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        let state = lock(&self.state);
        let file = state.names.get(path).ok_or_else(not_found)?;
        let mut content = lock(file);
        change(&mut content.bytes);
        content.durable = content.bytes.clone();
        content.unsynced.clear();
        Ok(())
    }
}

fn not_found() -> io::Error {
    io::Error::from(io::ErrorKind::NotFound)
}

impl State {
    /// Begins an operation, which fails under these faults and on a dead disk.
    fn refuse(&mut self, faults: &[Fault]) -> io::Result<()> {
        match &mut self.dies_after {
            Some(0) => self.fault = Fault::Dead,
            Some(left) => *left -= 1,
            None => {}
        }
        if self.fault != Fault::Dead && !faults.contains(&self.fault) {
            return Ok(());
        }
        self.refusals += 1;
        if self.fault == Fault::Full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Err(io::Error::other("input/output error (simulated)"))
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: Open) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = lock(&self.state);
        state.refuse(&[])?;
        let found = state.names.get(path).cloned();
        let file = match (found, mode) {
            (Some(file), _) => file,
            (None, Open::Read | Open::Write) => return Err(not_found()),
            (None, Open::Create) => {
                state.refuse(&[Fault::Full])?;
                std::fs::File::create(path)?;
                let file = FileRef::default();
                state.names.insert(path.to_path_buf(), file.clone());
                file
            }
        };
        Ok(Arc::new(SimFile {
            file,
            power: state.power,
            state: self.state.clone(),
        }))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = lock(&self.state);
        state.refuse(&[])?;
        state.names.remove(path).ok_or_else(not_found)?;
        std::fs::remove_file(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = lock(&self.state);
        state.refuse(&[])?;
        let file = state.names.remove(from).ok_or_else(not_found)?;
        state.names.insert(to.to_path_buf(), file);
        std::fs::rename(from, to)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let state = lock(&self.state);
        let inside = state.names.keys().filter(|name| name.parent() == Some(dir));
        let names = inside.filter_map(|name| name.file_name()?.to_str());
        Ok(names.map(str::to_owned).collect())
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        std::fs::create_dir_all(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        let mut state = lock(&self.state);
        if !state.locks.insert(path.to_path_buf()) {
            return Ok(None);
        }
        Ok(Some(Box::new(SimLock {
            path: path.to_path_buf(),
            power: state.power,
            state: self.state.clone(),
        })))
    }

    fn capacity(&self, _dir: &Path) -> io::Result<Capacity> {
        let state = lock(&self.state);
        let available = if state.fault == Fault::Full {
            0
        } else if state.fault == Fault::NearlyFull {
            DISK_RESERVE_BYTES / 2
        } else {
            TOTAL_BYTES
        };
        Ok(Capacity {
            available,
            total: TOTAL_BYTES,
        })
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = lock(&self.state);
        state.refuse(&[Fault::Syncs, Fault::LostSyncs])?;
        let State {
            names,
            durable_names,
            ..
        } = &mut *state;
        let inside = |name: &Path| name.parent() == Some(dir);
        durable_names.retain(|name, _| !inside(name));
        let now = names.iter().filter(|(name, _)| inside(name));
        durable_names.extend(now.map(|(name, file)| (name.clone(), file.clone())));
        Ok(())
    }
}

struct SimLock {
    path: PathBuf,
    power: u64,
    state: Arc<Mutex<State>>,
}

impl DiskLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = lock(&self.state);
        if state.power == self.power {
            state.locks.remove(&self.path);
        }
    }
}

struct SimFile {
    file: FileRef,
    power: u64,
    state: Arc<Mutex<State>>,
}

impl SimFile {
    fn powered(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = lock(&self.state);
        if state.power != self.power {
            return Err(io::Error::other("the power was cut (simulated)"));
        }
        Ok(state)
    }
}

impl DiskFile for SimFile {
    fn size(&self) -> io::Result<u64> {
        let _state = self.powered()?;
        Ok(lock(&self.file).bytes.len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.powered()?.refuse(&[Fault::Reads])?;
        let content = lock(&self.file);
        let from = usize::try_from(offset).map_err(io::Error::other)?;
        let bytes = content.bytes.get(from..).unwrap_or_default();
        let mut read = 0;
        for (to, byte) in buffer.iter_mut().zip(bytes) {
            *to = *byte;
            read += 1;
        }
        Ok(read)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.powered()?;
        state.writes += 1;
        let mut content = lock(&self.file);
        if offset + bytes.len() as u64 > content.bytes.len() as u64 {
            state.refuse(&[Fault::Writes, Fault::Full])?;
        } else {
            state.refuse(&[Fault::Writes])?;
        }
        content.change(Change::Write(offset, bytes.to_vec()))
    }

    fn reserve(&self, offset: u64, len: u64) -> io::Result<()> {
        self.powered()?.refuse(&[Fault::Full])?;
        self.truncate(self.size()?.max(offset + len))
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.powered()?.refuse(&[Fault::Writes])?;
        lock(&self.file).change(Change::Truncate(len))
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.powered()?;
        state.syncs += 1;
        let mut content = lock(&self.file);
        if matches!(state.fault, Fault::LostSyncs | Fault::FalseSyncs) {
            content.unsynced.clear();
        }
        state.refuse(&[Fault::Syncs, Fault::LostSyncs])?;
        for change in std::mem::take(&mut content.unsynced) {
            change.apply(&mut content.durable)?;
        }
        Ok(())
    }

    fn drop_cache(&self) {
        let mut content = lock(&self.file);
        if content.unsynced.is_empty() {
            content.bytes = content.durable.clone();
        }
    }
}

impl Content {
    fn change(&mut self, change: Change) -> io::Result<()> {
        change.apply(&mut self.bytes)?;
        self.unsynced.push(change);
        Ok(())
    }

    /// Keeps part of the unsynced changes.
    fn lose(&mut self, dice: &mut SplitMix64, unsynced: &mut Unsynced) {
        let mut changes = std::mem::take(&mut self.unsynced);
        let mut rest = changes.split_off(dice.up_to(changes.len()));
        unsynced.kept += changes.len() as u64;
        if let Some(Change::Write(_, bytes)) = rest.first_mut()
            && dice.up_to(1) == 1
        {
            bytes.truncate(dice.up_to(bytes.len().saturating_sub(1)));
            changes.push(rest.remove(0));
            unsynced.torn += 1;
        }
        unsynced.lost += rest.len() as u64;
        for change in changes {
            // The change succeeded once, so it succeeds again.
            let _ = change.apply(&mut self.durable);
        }
        self.bytes = self.durable.clone();
    }
}

impl Change {
    fn apply(&self, to: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Change::Truncate(len) => to.resize(usize::try_from(*len).map_err(io::Error::other)?, 0),
            Change::Write(offset, bytes) => {
                let from = usize::try_from(*offset).map_err(io::Error::other)?;
                let end = from + bytes.len();
                if to.len() < end {
                    to.resize(end, 0);
                }
                if let Some(place) = to.get_mut(from..end) {
                    place.copy_from_slice(bytes);
                }
            }
        }
        Ok(())
    }
}

/// SplitMix64 (Steele and Vigna): small, and the same on every platform.
struct SplitMix64(u64);

impl SplitMix64 {
    fn up_to(&mut self, most: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        usize::try_from(mixed % (most as u64 + 1)).unwrap_or(most)
    }
}
