//! How Rust wakes Python without the interpreter lock.

use crate::lock;
use pyo3::prelude::*;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex, OnceLock};
use std::task::{Wake, Waker};
use std::time::Duration;

/// The tokens of the operations that should be polled again. A thread waits for them with `wait`, an event loop by a
/// file descriptor.
#[pyclass(frozen, module = "weir_client._native")]
pub(crate) struct Wakeups(Arc<Queue>);

#[derive(Default)]
struct Queue {
    /// Bounded by the operations that wait: each is woken once by each thing that it waits for.
    tokens: Mutex<Vec<usize>>,
    filled: Condvar,
    /// Reader and writer, once `fileno` was called. They then take the place of `filled`.
    sockets: OnceLock<(UnixStream, UnixStream)>,
}

struct TokenWaker {
    queue: Arc<Queue>,
    token: usize,
}

#[pymethods]
impl Wakeups {
    #[new]
    fn new() -> Wakeups {
        Wakeups(Arc::default())
    }

    /// A file descriptor that becomes readable when a token arrives; not for those that came before the first call.
    /// That call opens two, or raises `OSError`.
    fn fileno(&self) -> io::Result<RawFd> {
        if let Some((reader, _)) = self.0.sockets.get() {
            return Ok(reader.as_raw_fd());
        }
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        let (reader, _) = self.0.sockets.get_or_init(|| (reader, writer));
        Ok(reader.as_raw_fd())
    }

    /// Waits for tokens without the interpreter lock, and removes them. False if none came in time. Signals do not
    /// interrupt it.
    fn wait(&self, py: Python<'_>, milliseconds: u64) -> bool {
        let (queue, longest) = (&self.0, Duration::from_millis(milliseconds));
        py.detach(|| {
            let is_empty = |tokens: &mut Vec<usize>| tokens.is_empty();
            drop(
                queue
                    .filled
                    .wait_timeout_while(lock(&queue.tokens), longest, is_empty),
            );
        });
        !self.take().is_empty()
    }

    fn take(&self) -> Vec<usize> {
        // Read first: a token that arrives in between then causes a wakeup too many, not one too few.
        if let Some((reader, _)) = self.0.sockets.get() {
            let _maybe_empty = (&*reader).read(&mut [0; 16]);
        }
        std::mem::take(&mut lock(&self.0.tokens))
    }
}

impl Wakeups {
    pub(crate) fn waker(&self, token: usize) -> Waker {
        let queue = self.0.clone();
        Waker::from(Arc::new(TokenWaker { queue, token }))
    }
}

impl Wake for TokenWaker {
    fn wake(self: Arc<Self>) {
        let is_first = {
            let mut tokens = lock(&self.queue.tokens);
            tokens.push(self.token);
            tokens.len() == 1
        };
        if !is_first {
            return;
        }
        match self.queue.sockets.get() {
            // If the socket is full, it is readable already.
            Some((_, writer)) => drop((&*writer).write(&[0])),
            None => self.queue.filled.notify_one(),
        }
    }
}
