//! Pipes and standard input, which can be read only once.
//!
//! A process remembers what they held: one pipe may serve as `cert` and `key`, and the Python client reads its files
//! again after each fork.

use crate::limits::{FILE_BYTES_MAX, PIPE_ENDS_WITHIN, PIPE_OPENS_WITHIN, PIPES_MAX};
use std::collections::VecDeque;
use std::fs::Metadata;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;
use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) const STDIN: &str = "/dev/stdin";

struct Remembered {
    path: PathBuf,
    inode: Option<u64>,
    bytes: Vec<u8>,
}

fn remembered() -> MutexGuard<'static, VecDeque<Remembered>> {
    static NEWEST_FIRST: Mutex<VecDeque<Remembered>> = Mutex::new(VecDeque::new());
    NEWEST_FIRST.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The path that a command means by a file's name: `-` is standard input.
pub fn stdin_if_dash(path: &Path) -> PathBuf {
    let is_dash = path == Path::new("-");
    if is_dash { STDIN.into() } else { path.into() }
}

/// The bytes that were read from a pipe of this name, which may have been closed since.
pub(crate) fn recall(path: &Path) -> Option<Vec<u8>> {
    let all = remembered();
    let found = all.iter().find(|it| it.path == path);
    found.map(|it| it.bytes.clone())
}

/// The contents, cut off one byte after [`FILE_BYTES_MAX`]. Fails with `TimedOut` if nobody writes them.
pub(crate) fn read(path: &Path, metadata: &Metadata) -> io::Result<Vec<u8>> {
    // A name such as /dev/fd/63 is used again for other pipes.
    let inode = inode(metadata);
    let is_same = |it: &&Remembered| it.path == path && it.inode == inode;
    if let Some(known) = remembered().iter().find(is_same) {
        return Ok(known.bytes.clone());
    }
    let bytes = read_in_time(path.to_owned())?;
    // A named pipe whose writer failed deserves another try.
    if !bytes.is_empty() {
        let mut all = remembered();
        all.push_front(Remembered {
            path: path.to_owned(),
            inode,
            bytes: bytes.clone(),
        });
        all.truncate(PIPES_MAX);
    }
    Ok(bytes)
}

#[cfg(unix)]
fn inode(metadata: &Metadata) -> Option<u64> {
    Some(std::os::unix::fs::MetadataExt::ino(metadata))
}

#[cfg(not(unix))]
fn inode(_: &Metadata) -> Option<u64> {
    None
}

/// Opening and reading cannot be interrupted, so a thread does both, and is left behind if they take too long.
fn read_in_time(path: PathBuf) -> io::Result<Vec<u8>> {
    let (opened, has_opened) = sync_channel(1);
    let (ended, has_ended) = sync_channel(1);
    std::thread::Builder::new().spawn(move || {
        let pipe = open(&path);
        let _nobody_waits = opened.send(());
        let _nobody_waits = ended.send(pipe.and_then(bounded));
    })?;
    let late = |_| io::Error::from(io::ErrorKind::TimedOut);
    has_opened.recv_timeout(PIPE_OPENS_WITHIN).map_err(late)?;
    has_ended.recv_timeout(PIPE_ENDS_WITHIN).map_err(late)?
}

fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    // Standard input may be a socket, which cannot be opened by name.
    if path == Path::new(STDIN) {
        return Ok(Box::new(io::stdin()));
    }
    Ok(Box::new(std::fs::File::open(path)?))
}

/// Reads to the end, or one byte beyond [`FILE_BYTES_MAX`].
pub(crate) fn bounded(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}
