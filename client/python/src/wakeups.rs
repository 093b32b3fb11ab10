//! How Rust wakes Python without the interpreter lock.

use crate::lock;
use pyo3::prelude::*;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex};
use std::task::{Wake, Waker};

/// The tokens of the operations that should be polled again, and a file descriptor that is readable while there are
/// any. One for each event loop or waiting thread.
#[pyclass(frozen, module = "weir_client._native")]
pub(crate) struct Wakeups(Arc<Queue>);

struct Queue {
    /// Bounded by the operations that wait: each is woken once by each thing that it waits for.
    tokens: Mutex<Vec<usize>>,
    reader: UnixStream,
    writer: UnixStream,
}

struct TokenWaker {
    queue: Arc<Queue>,
    token: usize,
}

#[pymethods]
impl Wakeups {
    #[new]
    fn new() -> io::Result<Wakeups> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Wakeups(Arc::new(Queue {
            tokens: Mutex::default(),
            reader,
            writer,
        })))
    }

    fn fileno(&self) -> RawFd {
        self.0.reader.as_raw_fd()
    }

    fn take(&self) -> Vec<usize> {
        // Read first: a token that arrives in between then causes a wakeup too many, not one too few.
        let _maybe_empty = (&self.0.reader).read(&mut [0; 16]);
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
        if is_first {
            // If the socket is full, it is readable already.
            let _maybe_full = (&self.queue.writer).write(&[0]);
        }
    }
}
