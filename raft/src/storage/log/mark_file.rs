//! The file `log.mark`, which stores the [durable mark](super::durable_mark).
//!
//! It is written after each sync of the log but synced only now and then. After a power cut it may lag, but it is never
//! ahead. Two copies are written alternately, so that a torn write leaves the other intact.

use super::OpenError;
use crate::storage::disk::{Disk, DiskFile, Open};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const MAGIC: [u8; 8] = *b"WEIRMARK";
const FORMAT: u32 = 1;
const COPY_BYTES: usize = 56;
/// Copies are in separate pages, so that one torn page damages one copy.
const COPY_STRIDE: u64 = 4096;
const COPIES: u64 = 2;

/// The two kinds of log files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// New records.
    Append,
    /// Old records that are still needed, moved here so that their file can be removed.
    Rewrite,
}

/// A log file, by kind and number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogFile {
    pub(super) kind: Kind,
    pub(super) seq: u64,
}

impl LogFile {
    /// Parses a path; `None` if it is not a log file.
    pub(super) fn parse(path: &Path) -> Option<Self> {
        let kind = match path.extension()?.to_str()? {
            "raftlog" => Kind::Append,
            "rewrite" => Kind::Rewrite,
            _ => return None,
        };
        let seq = path.file_stem()?.to_str()?.parse().ok()?;
        Some(Self { kind, seq })
    }

    fn name(self) -> String {
        match self.kind {
            Kind::Append => format!("{:016}.raftlog", self.seq),
            Kind::Rewrite => format!("{:016}.rewrite", self.seq),
        }
    }
}

/// True if a directory holds any log file.
pub(super) fn has_log_files(disk: &dyn Disk, log_dir: &Path) -> io::Result<bool> {
    let names = disk.list(log_dir)?;
    Ok(names
        .iter()
        .any(|name| LogFile::parse(Path::new(name)).is_some()))
}

/// The newest file of a kind and how many of its bytes are durable. Numbers start at 1; 0 means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Point {
    seq: u64,
    synced: u64,
}

/// The open file, and what it says.
pub(super) struct MarkFile {
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    generation: u64,
    append: Point,
    rewrite: Point,
    unsynced: bool,
}

impl MarkFile {
    /// Opens the mark of a log directory, or creates it if there is no log yet.
    pub(super) fn open(disk: &dyn Disk, path: PathBuf, log_dir: &Path) -> Result<Self, OpenError> {
        let at = |source| OpenError::Io {
            path: path.clone(),
            source,
        };
        match disk.open(&path, Open::Write) {
            Ok(file) => Self::load(path, file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if has_log_files(disk, log_dir).map_err(at)? {
                    return Err(OpenError::MarkMissing {
                        path,
                        log_dir: log_dir.to_path_buf(),
                    });
                }
                Self::create(disk, path.clone()).map_err(at)
            }
            Err(error) => Err(at(error)),
        }
    }

    /// Writes and syncs both copies first, so that later neither is missing and the file never grows: a full disk
    /// cannot stop the mark.
    pub(super) fn create(disk: &dyn Disk, path: PathBuf) -> io::Result<Self> {
        let temporary = path.with_extension("tmp");
        let file = disk.open(&temporary, Open::Create)?;
        let mut mark = Self {
            file,
            generation: 0,
            append: Point::default(),
            rewrite: Point::default(),
            unsynced: false,
            path,
        };
        for _ in 0..COPIES {
            mark.write()?;
        }
        mark.unsynced = false;
        mark.file.sync()?;
        disk.rename(&temporary, &mark.path)?;
        if let Some(dir) = mark.path.parent() {
            disk.sync_dir(dir)?;
        }
        Ok(mark)
    }

    /// True as long as nothing in the log was ever durable.
    pub(super) fn is_new(&self) -> bool {
        (self.append, self.rewrite) == (Point::default(), Point::default())
    }

    pub(super) fn load(path: PathBuf, file: Arc<dyn DiskFile>) -> Result<Self, OpenError> {
        let mut newest: Option<MarkCopy> = None;
        for copy in 0..COPIES {
            let mut bytes = [0; COPY_BYTES];
            let read = file.read_at(&mut bytes, copy * COPY_STRIDE);
            let read = read.map_err(|source| OpenError::Io {
                path: path.clone(),
                source,
            })?;
            let copy = (read == COPY_BYTES)
                .then(|| MarkCopy::decode(&bytes))
                .flatten();
            if let Some(copy) = copy.filter(|s| newest.is_none_or(|n| n.generation < s.generation))
            {
                newest = Some(copy);
            }
        }
        let Some(copy) = newest else {
            return Err(OpenError::MarkUnreadable { path });
        };
        if copy.format != FORMAT {
            return Err(OpenError::MarkFormat {
                path,
                found: copy.format,
                newest: FORMAT,
            });
        }
        Ok(Self {
            path,
            file,
            generation: copy.generation,
            append: copy.append,
            rewrite: copy.rewrite,
            unsynced: false,
        })
    }

    /// How many bytes of a file are known to be durable.
    pub(super) fn synced(&self, file: LogFile) -> u64 {
        let point = self.point(file.kind);
        if point.seq == file.seq {
            point.synced
        } else {
            0
        }
    }

    /// True if all of a file is durable: it was synced before the next one was begun.
    pub(super) fn is_past(&self, file: LogFile) -> bool {
        file.seq < self.point(file.kind).seq
    }

    fn point(&self, kind: Kind) -> Point {
        match kind {
            Kind::Append => self.append,
            Kind::Rewrite => self.rewrite,
        }
    }

    /// The files that must exist, with their minimum length.
    pub(super) fn expected(&self) -> impl Iterator<Item = (String, u64)> {
        let append = (Kind::Append, self.append);
        let rewrite = (Kind::Rewrite, self.rewrite);
        [append, rewrite]
            .into_iter()
            .filter(|(_, point)| point.seq > 0)
            .map(|(kind, point)| {
                let file = LogFile {
                    kind,
                    seq: point.seq,
                };
                (file.name(), point.synced)
            })
    }

    /// The files to which was appended before the newest, from new to old. The oldest ones no longer exist.
    pub(super) fn filled(&self) -> impl Iterator<Item = String> {
        let kind = Kind::Append;
        (1..self.append.seq)
            .rev()
            .map(move |seq| LogFile { kind, seq }.name())
    }

    /// Durable bytes of the file to which is appended.
    pub(super) fn appended(&self) -> u64 {
        self.append.synced
    }

    /// Notes that the first `synced` bytes of a file are durable.
    pub(super) fn raise(&mut self, file: LogFile, synced: u64) -> io::Result<()> {
        let point = match file.kind {
            Kind::Append => &mut self.append,
            Kind::Rewrite => &mut self.rewrite,
        };
        if (file.seq, synced) <= (point.seq, point.synced) {
            return Ok(());
        }
        *point = Point {
            seq: file.seq,
            synced,
        };
        self.write()
    }

    /// The file, if it has been written since the last call. Syncing it makes the mark itself durable.
    pub(super) fn take_unsynced(&mut self) -> Option<Arc<dyn DiskFile>> {
        std::mem::take(&mut self.unsynced).then(|| Arc::clone(&self.file))
    }

    fn write(&mut self) -> io::Result<()> {
        self.generation += 1;
        let copy = MarkCopy {
            format: FORMAT,
            generation: self.generation,
            append: self.append,
            rewrite: self.rewrite,
        };
        self.unsynced = true;
        let offset = (self.generation % COPIES) * COPY_STRIDE;
        self.file.write_at(&copy.encode(), offset)
    }
}

/// One stored copy: magic 8, format 4, generation 8, append 16, rewrite 16, CRC-32 4; little endian.
#[derive(Clone, Copy)]
struct MarkCopy {
    format: u32,
    generation: u64,
    append: Point,
    rewrite: Point,
}

impl MarkCopy {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(COPY_BYTES);
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&self.format.to_le_bytes());
        for number in [
            self.generation,
            self.append.seq,
            self.append.synced,
            self.rewrite.seq,
            self.rewrite.synced,
        ] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8; COPY_BYTES]) -> Option<Self> {
        let (body, crc) = bytes.split_last_chunk::<4>()?;
        if crc32fast::hash(body) != u32::from_le_bytes(*crc) {
            return None;
        }
        let (format, numbers) = body.strip_prefix(&MAGIC)?.split_first_chunk::<4>()?;
        let mut numbers = numbers
            .as_chunks::<8>()
            .0
            .iter()
            .copied()
            .map(u64::from_le_bytes);
        let mut next = || numbers.next();
        Some(Self {
            format: u32::from_le_bytes(*format),
            generation: next()?,
            append: Point {
                seq: next()?,
                synced: next()?,
            },
            rewrite: Point {
                seq: next()?,
                synced: next()?,
            },
        })
    }
}
