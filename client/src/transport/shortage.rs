//! A lack of resources in this process or on its machine: file descriptors, memory, buffers or threads.
//!
//! It says nothing about the cluster, so it must not count towards an outage. Calls that went out ungated would break
//! the cap, and take still more of what is lacking.

use std::error::Error;
use std::io::{self, ErrorKind};

/// The shortage because of which no connection was made, if that is the reason.
pub(crate) fn behind(error: &(dyn Error + 'static)) -> Option<String> {
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    let cause = causes
        .filter_map(|it| it.downcast_ref::<io::Error>())
        .last()?;
    if is_shortage(cause) {
        return Some(cause.to_string());
    }
    let is_of_the_network = [
        ErrorKind::ConnectionRefused,
        ErrorKind::ConnectionReset,
        ErrorKind::HostUnreachable,
        ErrorKind::NetworkUnreachable,
        ErrorKind::TimedOut,
    ];
    if is_of_the_network.contains(&cause.kind()) {
        return None;
    }
    // A resolver that cannot open its files or its socket may report that the name is unknown.
    let lacking = open_descriptors().err().filter(is_shortage)?;
    Some(lacking.to_string())
}

/// True if a thread can be started now.
pub(crate) fn can_start_thread() -> bool {
    let thread = std::thread::Builder::new().spawn(|| {});
    thread.is_ok_and(|it| it.join().is_ok())
}

#[cfg(any(target_os = "linux", target_os = "macos"))]
fn is_shortage(error: &io::Error) -> bool {
    use rustix::io::Errno;
    let shortages = [
        Errno::MFILE,
        Errno::NFILE,
        Errno::NOMEM,
        Errno::NOBUFS,
        // No thread, or no room in the routing cache.
        Errno::AGAIN,
        // Too many sockets are watched by epoll.
        Errno::NOSPC,
    ];
    Errno::from_io_error(error).is_some_and(|it| shortages.contains(&it))
}

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
fn is_shortage(error: &io::Error) -> bool {
    error.kind() == ErrorKind::OutOfMemory
}

/// Opens and closes as many file descriptors as a resolver needs at once.
fn open_descriptors() -> io::Result<()> {
    #[cfg(unix)]
    std::os::unix::net::UnixStream::pair()?;
    Ok(())
}
