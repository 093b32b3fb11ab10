//! Writing to stdout.

use std::io::{self, Write as _, stdout};

/// Writes a command's whole output. A reader that closes the pipe early, such as `head`, is not an error.
pub(crate) fn print(text: impl AsRef<[u8]>) -> io::Result<()> {
    let mut out = stdout().lock();
    let written = out.write_all(text.as_ref()).and_then(|()| out.flush());
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}
