//! The backup file: the part of the head, then that of every shard in order.
//!
//! The node that has the data computes the checksum, so it also covers the way to the file. A part, little endian:
//!
//! | bytes | what |
//! |---|---|
//! | 8 | `WEIRBACK` |
//! | 4 | format, 1 |
//! | 16 | the cluster's id |
//! | 4 | 0 for the head, otherwise the shard plus 1 |
//! | 8, 8 | term and index of the shard's last entry; 0 for the head |
//! | 8 | bytes of the body |
//! | 4 | CRC-32 of everything else in the part |
//! | | the body: the [`Head`], encoded like the catalog, or the shard's encoded state |

use super::{Head, RestoreError, at, unfit};
use crate::limits::{SHARDS_MAX, SNAPSHOT_BYTES};
use crate::membership::catalog::{GroupId, LogPosition, codec};
use crate::storage::disk::{Disk, DiskFile, Open};
use bytes::{Buf, BufMut, Bytes};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use weir_admission::{ShardId, State};

const MAGIC: &[u8] = b"WEIRBACK";
const FORMAT: u32 = 1;
const HEADER_BYTES: usize = 60;
/// The offset in a header at which the length of the body is stored.
const LENGTH_AT: usize = 48;

/// The head or one shard.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) cluster: u128,
    pub(super) group: GroupId,
    pub(super) position: LogPosition,
    pub(super) body: Bytes,
}

impl Part {
    /// The part's bytes in the file: header and body.
    pub(super) fn encode(&self) -> [Bytes; 2] {
        let mut header = MAGIC.to_vec();
        header.put_u32_le(FORMAT);
        header.put_u128_le(self.cluster);
        header.put_u32_le(self.group.number());
        header.put_u64_le(self.position.term);
        header.put_u64_le(self.position.index);
        header.put_u64_le(self.body.len() as u64);
        let mut crc = crc32fast::Hasher::new();
        crc.update(&header);
        crc.update(&self.body);
        header.put_u32_le(crc.finalize());
        [header.into(), self.body.clone()]
    }

    /// Reads the part of a `group`, and moves the `offset` past it.
    fn read(
        file: &dyn DiskFile,
        path: &Path,
        offset: &mut u64,
        group: GroupId,
    ) -> Result<Part, RestoreError> {
        let begin = *offset;
        let wrong = |why: &str| {
            unfit(
                path,
                format!("{why} (the part of {group}, from byte {begin})"),
            )
        };
        let size = file.size().map_err(at(path))?;
        let mut take = |len: u64| {
            if len > size.saturating_sub(*offset).min(SNAPSHOT_BYTES) {
                return Err(wrong("not a whole backup"));
            }
            let mut bytes = vec![0; len as usize];
            file.read_at(&mut bytes, *offset).map_err(at(path))?;
            *offset += len;
            Ok(Bytes::from(bytes))
        };
        let header = take(HEADER_BYTES as u64)?;
        let mut fields = header
            .strip_prefix(MAGIC)
            .ok_or_else(|| wrong("not a backup"))?;
        let format = fields.get_u32_le();
        if format != FORMAT {
            return Err(wrong(&format!(
                "format {format}; this version reads {FORMAT}"
            )));
        }
        let part = Part {
            cluster: fields.get_u128_le(),
            group: GroupId::from_number(fields.get_u32_le()),
            position: LogPosition {
                term: fields.get_u64_le(),
                index: fields.get_u64_le(),
            },
            body: take(fields.get_u64_le())?,
        };
        let [expected, _] = part.encode();
        if header != expected {
            return Err(wrong("its checksum does not match"));
        }
        if part.group != group {
            return Err(wrong("its parts are out of order"));
        }
        Ok(part)
    }
}

/// A backup that was found whole. Calls block, and hold one shard in memory at a time.
pub struct BackupFile {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    head: Head,
    /// The offset in the file at which each shard's part begins.
    offsets: Vec<u64>,
}

impl BackupFile {
    /// Reads a file and checks all of its parts.
    ///
    /// # Errors
    /// `Io`, or `Unfit` if it is damaged, incomplete or of a newer format.
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<BackupFile, RestoreError> {
        BackupFile::read(disk.open(path, Open::Read).map_err(at(path))?, path)
    }

    /// Copies a backup from a stream, which can be read only once, so that [`BackupFile::read`] can check the copy. It stops
    /// after the first bytes that cannot belong to a backup, so that an endless stream does not fill the disk.
    ///
    /// # Errors
    /// An I/O error.
    pub fn copy(stream: &mut impl Read, to: &mut impl Write) -> io::Result<()> {
        // The head, every shard, and what must not follow them.
        for _ in 0..SHARDS_MAX + 2 {
            let mut header = Vec::new();
            stream
                .by_ref()
                .take(HEADER_BYTES as u64)
                .read_to_end(&mut header)?;
            to.write_all(&header)?;
            let length = header.get(LENGTH_AT..).and_then(|rest| rest.first_chunk());
            match length.copied().map(u64::from_le_bytes) {
                Some(length) if header.starts_with(MAGIC) && length <= SNAPSHOT_BYTES => {
                    io::copy(&mut stream.by_ref().take(length), to)?;
                }
                Some(_) | None => break,
            }
        }
        Ok(())
    }

    /// Like [`BackupFile::open`], for a file that is open already. Errors call it `path`.
    ///
    /// # Errors
    /// See [`BackupFile::open`].
    pub fn read(file: Arc<dyn DiskFile>, path: &Path) -> Result<BackupFile, RestoreError> {
        file.drop_cache();
        let mut offset = 0;
        let first = Part::read(&*file, path, &mut offset, GroupId::Catalog)?;
        let head: Head = codec::decode(&first.body).map_err(|why| unfit(path, why))?;
        if !(1..=SHARDS_MAX).contains(&head.shards) {
            return Err(unfit(path, format!("it has {} shards", head.shards)));
        }
        let mut offsets = Vec::new();
        for group in (0..head.shards).map(ShardId).map(GroupId::Shard) {
            offsets.push(offset);
            if Part::read(&*file, path, &mut offset, group)?.cluster != first.cluster {
                return Err(unfit(path, format!("{group} is of another cluster")));
            }
        }
        if offset != file.size().map_err(at(path))? {
            return Err(unfit(path, "bytes follow its last shard"));
        }
        Ok(BackupFile {
            file,
            path: path.to_owned(),
            head,
            offsets,
        })
    }

    /// Everything that the backup holds besides the shards.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// The state of a shard, and the last entry that it includes.
    ///
    /// # Errors
    /// `Io`, or `Unfit` if there is no such shard or this version cannot decode it.
    pub fn shard(&self, shard: ShardId) -> Result<(LogPosition, State), RestoreError> {
        let (path, group) = (&self.path, GroupId::Shard(shard));
        let offset = self.offsets.get(shard.0 as usize);
        let mut offset = *offset.ok_or_else(|| unfit(path, format!("it has no {group}")))?;
        let part = Part::read(&*self.file, path, &mut offset, group)?;
        let state =
            State::decode(&part.body).map_err(|why| unfit(path, format!("{group}: {why}")))?;
        Ok((part.position, state))
    }
}
