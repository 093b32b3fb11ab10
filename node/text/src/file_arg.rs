//! Files that are named on the command line. Each may also be `-` for standard input or output, or a pipe: a FIFO,
//! `/dev/stdin`, `/dev/stdout`, or what a shell makes of `<(...)` and `>(...)`. All calls block.
#![expect(
    clippy::disallowed_methods,
    reason = "files of the process, not of a node"
)]

use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, IsTerminal as _, Read as _};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

/// Stands for standard input or output. A file of that name is `./-`.
const DASH: &str = "-";
/// Where the open descriptors of a process have names.
const DESCRIPTORS: [&str; 2] = ["/dev/fd", "/proc/self/fd"];

/// Opens a file or a pipe for reading.
///
/// # Errors
/// It cannot be opened, or it is standard input and another argument has taken that.
pub fn open(path: &Path) -> io::Result<File> {
    static IS_STDIN_TAKEN: AtomicBool = AtomicBool::new(false);
    let Some(stdin) = standard(path, io::stdin())? else {
        return File::open(path);
    };
    if IS_STDIN_TAKEN.swap(true, Ordering::Relaxed) {
        return Err(io::Error::other(
            "standard input is named twice, but can be read only once; name a file for one of them",
        ));
    }
    Ok(stdin)
}

/// All bytes of a file or a pipe.
///
/// # Errors
/// Those of [`open`]; reading fails; or it has more than `bytes_max`.
pub fn read(path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    let file = open(path)?;
    // A file tells its length, so the wrong one is refused unread.
    let length = file.metadata().map_or(0, |it| it.len());
    let room = usize::try_from(length).ok().filter(|it| *it <= bytes_max);
    let mut bytes = Vec::with_capacity(room.unwrap_or_default());
    let mut limited = file.take((bytes_max as u64).saturating_add(1));
    if room.is_none() || limited.read_to_end(&mut bytes)? > bytes_max {
        let rule = format!("must be at most {bytes_max} bytes; is it the right file?");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, rule));
    }
    Ok(bytes)
}

/// True if the path is a name for standard input.
pub fn is_stdin(path: &Path) -> bool {
    standard(path, io::stdin()).is_ok_and(|stdin| stdin.is_some())
}

/// True if the file cannot be read again: that would find nothing, or wait for another writer.
pub fn is_read_once(path: &Path) -> bool {
    let is_special = |it: Metadata| !it.is_file() && !it.is_dir();
    path == Path::new(DASH) || is_descriptor(path) || path.metadata().is_ok_and(is_special)
}

/// Where binary output goes.
#[derive(Debug)]
pub enum Output {
    /// A regular file, or none yet. It is not opened, so that the caller can replace it once the new one is whole.
    File,
    /// Standard output, which is then no place for messages.
    Stdout(File),
    /// Another pipe, a device or an inherited descriptor.
    Pipe(File),
}

impl Output {
    /// Finds out what `path` is. With a FIFO it waits for the reader.
    ///
    /// # Errors
    /// It is a terminal, a directory or a link to a file, or it cannot be opened.
    pub fn open(path: &Path) -> io::Result<Output> {
        let is_pipe = |it: Metadata| it.file_type().is_fifo() || it.file_type().is_char_device();
        if let Some(stdout) = standard(path, io::stdout())? {
            no_terminal(stdout).map(Output::Stdout)
        } else if is_descriptor(path) || path.metadata().is_ok_and(is_pipe) {
            no_terminal(OpenOptions::new().append(true).open(path)?).map(Output::Pipe)
        } else if path.symlink_metadata().is_ok_and(|it| !it.is_file()) {
            Err(io::Error::other(
                "it is not a regular file or a pipe; name one, or - for standard output",
            ))
        } else {
            Ok(Output::File)
        }
    }
}

fn no_terminal(file: File) -> io::Result<File> {
    if file.is_terminal() {
        return Err(io::Error::other(
            "it is a terminal, and the output is binary; name a file, or redirect it (with ssh, docker or kubectl: \
             without -t)",
        ));
    }
    Ok(file)
}

/// The standard `stream` if `path` is a name for it. Opening that name would fail if the stream is a socket, or a pipe of
/// another user, as under systemd and sudo.
fn standard(path: &Path, stream: impl AsFd) -> io::Result<Option<File>> {
    let stream = File::from(stream.as_fd().try_clone_to_owned()?);
    let id = |it: Metadata| (it.dev(), it.ino());
    let is_named = is_descriptor(path) && path.metadata().map(id)? == stream.metadata().map(id)?;
    Ok((path == Path::new(DASH) || is_named).then_some(stream))
}

/// True for the name of something that the process has inherited open.
fn is_descriptor(path: &Path) -> bool {
    let standard = ["/dev/stdin", "/dev/stdout"].map(Path::new);
    standard.contains(&path) || DESCRIPTORS.iter().any(|dir| path.starts_with(dir))
}
