//! Where a backup is read from: a file, a pipe, or standard input.
//!
//! A backup is read twice, to check all of it before anything is written, and it may be larger than memory. So what comes
//! from a pipe is first copied to a file. That has no name, so that no copy of the secrets outlives the process.
#![expect(clippy::disallowed_methods, reason = "no node runs yet")]

use crate::process::exit::Exit;
use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};
use weir_raft::backup::{BackupFile, RestoreError};
use weir_raft::disk::RealDisk;

/// Why there is no backup.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{}: {source}; name a file written by `weir ctl backup`, or - for standard input", path.display())]
    Open { path: PathBuf, source: io::Error },
    #[error(
        "{}: is a directory; name a file written by `weir ctl backup`, or give data directories to `weir recover`",
        .0.display()
    )]
    Directory(PathBuf),
    #[error("standard input is a terminal; pipe a backup into it, or name a file")]
    Terminal,
    #[error("{}: is empty; check the command that was to write it", .0.display())]
    Empty(PathBuf),
    #[error("{}: cannot be copied to a temporary file: {source}; save it as a file, and name that", path.display())]
    Copy { path: PathBuf, source: io::Error },
    #[error(
        "{0}; name a whole file written by `weir ctl backup`, and unpack a compressed one, as in \
         `zcat weir.backup.gz | weir restore -`"
    )]
    Unfit(RestoreError),
    #[error(transparent)]
    Read(RestoreError),
}

impl Error {
    pub(super) fn exit(&self) -> Exit {
        match self {
            Error::Directory(_) | Error::Terminal | Error::Empty(_) | Error::Unfit(_) => {
                Exit::Usage
            }
            Error::Open { .. } | Error::Copy { .. } | Error::Read(_) => Exit::Failed,
        }
    }
}

/// Opens and checks the backup at `path`, where `-` is standard input. Blocks.
pub(super) fn open(path: &Path, data_dir: &Path) -> Result<BackupFile, Error> {
    // Opening /dev/stdin fails if it is a socket, or another user's pipe.
    if path == Path::new("-") || path == Path::new("/dev/stdin") {
        let (stdin, name) = (io::stdin(), Path::new("standard input"));
        if stdin.is_terminal() {
            return Err(Error::Terminal);
        }
        return check(spool(stdin.lock(), name, data_dir)?, name);
    }
    let unopened = |source| Error::Open {
        path: path.to_owned(),
        source,
    };
    let file = File::open(path).map_err(unopened)?;
    let kind = file.metadata().map_err(unopened)?.file_type();
    if kind.is_dir() {
        Err(Error::Directory(path.to_owned()))
    } else if kind.is_file() {
        check(file, path)
    } else {
        check(spool(file, path, data_dir)?, path)
    }
}

/// Copies a stream. The volume of the data directory is tried first: it has to have room for the data anyway, while a
/// container may have no temporary directory.
fn spool(mut stream: impl Read, name: &Path, data_dir: &Path) -> Result<File, Error> {
    let data_dir = std::path::absolute(data_dir).unwrap_or_default();
    let nearest = data_dir.ancestors().find(|dir| dir.is_dir());
    let beside = nearest.and_then(|dir| tempfile::tempfile_in(dir).ok());
    let copied = beside
        .map_or_else(tempfile::tempfile, Ok)
        .and_then(|mut file| {
            BackupFile::copy(&mut stream, &mut file)?;
            Ok(file)
        });
    copied.map_err(|source| Error::Copy {
        path: name.to_owned(),
        source,
    })
}

fn check(file: File, name: &Path) -> Result<BackupFile, Error> {
    if file.metadata().is_ok_and(|it| it.len() == 0) {
        return Err(Error::Empty(name.to_owned()));
    }
    BackupFile::read(RealDisk::adopt(file), name).map_err(|error| {
        if matches!(error, RestoreError::Unfit { .. }) {
            Error::Unfit(error)
        } else {
            Error::Read(error)
        }
    })
}
