//! One file of keys or certificates: its bytes, its items, and what is said about it.

use crate::certificate::Certificate;
use crate::files::item::{Item, Kind, Wanted};
use crate::files::{pem, pipe};
use crate::limits::FILE_BYTES_MAX;
use rustls::pki_types::PrivateKeyDer;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Why a file cannot be used. It never quotes the file, which may hold a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{option} {place} must be {must_be}{}", cause.as_ref().map(|it| format!(": {it}")).unwrap_or_default())]
pub struct FileError {
    /// `ca`, `cert` or `key`.
    pub option: &'static str,
    /// What is required of the file. For a client's files, this also says what is wrong and what helps.
    pub must_be: &'static str,
    place: String,
    cause: Option<String>,
}

impl FileError {
    /// The rest of the message: the file's name, and the line or cause if one is known.
    pub fn detail(&self) -> String {
        match &self.cause {
            Some(cause) => format!("{}: {cause}", self.place),
            None => self.place.clone(),
        }
    }

    pub(crate) fn because(self, cause: impl ToString) -> FileError {
        let cause = Some(cause.to_string());
        FileError { cause, ..self }
    }
}

/// The bytes of a file at one time.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct File {
    option: &'static str,
    path: PathBuf,
    bytes: Vec<u8>,
    is_pipe: bool,
}

/// The items of a file, in its order. It has at least one of those that are wanted.
#[derive(Default)]
pub(crate) struct Items {
    pub(crate) certificates: Vec<Certificate>,
    pub(crate) keys: Vec<PrivateKeyDer<'static>>,
}

impl File {
    /// Reads the file that `option` names. `earlier` is what the last reading gave, if this is a reload.
    pub(crate) fn read(
        option: &'static str,
        path: &Path,
        earlier: Option<&File>,
    ) -> Result<File, FileError> {
        if let Some(pipe) = earlier.filter(|it| it.is_pipe) {
            return Ok(pipe.clone());
        }
        let mut file = File {
            option,
            path: path.to_owned(),
            bytes: Vec::new(),
            is_pipe: false,
        };
        let name = path.to_string_lossy();
        // In base64, DER begins with M.
        let is_bare = name.starts_with('M') && pem::has_fragment(&name) && !path.exists();
        if is_bare || name.contains("-----BEGIN") || name.contains(pem::BEGIN_IN_BASE64) {
            file.path = "...".into();
            return Err(file.error("the name of a file, not its contents; write them to a file"));
        }
        file.fill(earlier.is_none())
            .map_err(|error| file.unreadable(&error))?;
        if file.bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(file.error("at most 1 MiB"));
        }
        Ok(file)
    }

    fn fill(&mut self, may_be_pipe: bool) -> io::Result<()> {
        let path = self.path.as_path();
        (self.bytes, self.is_pipe) = match std::fs::metadata(path) {
            Ok(it) if it.is_file() && path != Path::new(pipe::STDIN) => {
                (pipe::bounded(std::fs::File::open(path)?)?, false)
            }
            Ok(it) if it.is_dir() => return Err(ErrorKind::IsADirectory.into()),
            Ok(it) if may_be_pipe => (pipe::read(path, &it)?, true),
            Ok(_) => return Err(io::Error::other("it has become a pipe or device")),
            Err(error) => (pipe::recall(path).ok_or(error)?, true),
        };
        Ok(())
    }

    fn unreadable(&self, error: &io::Error) -> FileError {
        let known = [
            (ErrorKind::NotFound, "a file that exists"),
            (
                ErrorKind::IsADirectory,
                "a regular file or a pipe, not a directory; name the file in it",
            ),
            (
                ErrorKind::PermissionDenied,
                "a regular file that this user may read; check its owner and mode, and those of its directories",
            ),
            (
                ErrorKind::TimedOut,
                "a regular file, or a pipe that something writes and closes",
            ),
        ];
        match known.iter().find(|(kind, _)| *kind == error.kind()) {
            Some((_, must_be)) => self.error(must_be),
            None => self.error("a regular file that can be read").because(error),
        }
    }

    /// The file's certificates and keys. Anything else adds a warning, or fails if it is of a kind that is `refused`.
    pub(crate) fn items(
        &self,
        wanted: Wanted,
        refused: &[Kind],
        warnings: &mut Vec<String>,
    ) -> Result<Items, FileError> {
        let (mut items, mut others) = (Items::default(), Vec::new());
        for (line, item) in pem::items(&self.bytes) {
            match item {
                Item::Certificate(certificate) => items.certificates.push(certificate),
                Item::Key(key) => items.keys.push(key),
                Item::Other(kind) => others.push((line, kind)),
            }
        }
        let instead = match (wanted, items.certificates.len(), items.keys.len()) {
            (Wanted::Certificates, 1.., _) | (Wanted::Key, _, 1..) => None,
            (Wanted::Certificates, 0, 1..) => Some(Kind::Key),
            (Wanted::Key, 1.., 0) => Some(Kind::Certificate),
            (_, 0, 0) if self.bytes.trim_ascii().is_empty() => Some(Kind::Nothing),
            (_, 0, 0) => Some(Kind::Text),
        };
        let mut faults = others.iter().copied();
        let fault = faults.find(|(_, kind)| instead.is_some() || refused.contains(kind));
        if let Some((line, kind)) = fault.or(instead.map(|kind| (None, kind))) {
            let place = self.place(line);
            let error = self.error(kind.in_place_of(wanted));
            return Err(FileError { place, ..error });
        }
        warnings.extend(others.iter().map(|(line, kind)| {
            let (option, place) = (self.option, self.place(*line));
            format!("{option} {place}: ignoring {}", kind.text())
        }));
        Ok(items)
    }

    fn place(&self, line: Option<usize>) -> String {
        match line {
            Some(line) => format!("{:?} (line {line})", self.path),
            None => format!("{:?}", self.path),
        }
    }

    pub(crate) fn warning(&self, text: impl Display) -> String {
        format!("{} {}: {text}", self.option, self.place(None))
    }

    pub(crate) fn error(&self, must_be: &'static str) -> FileError {
        FileError {
            option: self.option,
            must_be,
            place: self.place(None),
            cause: None,
        }
    }
}
