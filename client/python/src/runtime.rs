//! The tokio runtime of a process, and values that must not leave that process.

use crate::dimensions::Dimensions;
use crate::limits::RUNTIME_DESCRIPTORS;
use crate::log::{Log, Record};
use crate::operation::Operation;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use tokio::runtime::{Builder, Handle};
use tokio_util::task::TaskTracker;
use tracing::Dispatch;
use tracing::dispatcher::with_default;
use weir_client::limits::DRAIN_MAX;

/// Made once in each process, and never ended.
#[pyclass(frozen, module = "weir_client._native")]
#[derive(Clone, Copy)]
pub(crate) struct Runtime(&'static Parts);

struct Parts {
    process: u32,
    handle: Handle,
    log: Arc<Log>,
    /// Not the global one, which a forked child could not replace.
    dispatch: Dispatch,
    before_exit: TaskTracker,
    dimensions: Dimensions,
}

#[pymethods]
impl Runtime {
    /// Raises `OSError` if the process lacks file descriptors or threads, and then leaves nothing behind.
    #[new]
    fn new() -> io::Result<Runtime> {
        // Tokio would panic for lack of some of them.
        spare_descriptors(RUNTIME_DESCRIPTORS)?;
        let tokio = Builder::new_current_thread().enable_all().build()?;
        let log = Arc::new(Log::default());
        let parts = Parts {
            process: std::process::id(),
            handle: tokio.handle().clone(),
            dispatch: Dispatch::new(log.clone()),
            log,
            before_exit: tracker(),
            dimensions: Dimensions::default(),
        };
        let dispatch = parts.dispatch.clone();
        let run = move || tokio.block_on(std::future::pending::<()>());
        let thread = std::thread::Builder::new().name("weir".into());
        thread.spawn(move || with_default(&dispatch, run))?;
        Ok(Runtime(Box::leak(Box::new(parts))))
    }

    /// Waits until there may be logs to take.
    fn logged(&self) -> Operation {
        Operation::unit(*self, self.0.log.added())
    }

    fn take_logs(&self) -> Vec<Record> {
        self.0.log.take()
    }

    /// Waits for the tasks that should end before the process does.
    fn drain(&self) -> Operation {
        let tasks = &self.0.before_exit;
        Operation::unit(*self, async {
            let _given_up = tokio::time::timeout(DRAIN_MAX, tasks.wait()).await;
        })
    }
}

impl Runtime {
    /// Runs `work` on this thread, with the runtime's timers and log.
    pub(crate) fn enter<R>(self, work: impl FnOnce() -> R) -> R {
        let _inside = self.0.handle.enter();
        with_default(&self.0.dispatch, work)
    }

    /// Starts a task that [`Runtime::drain`] waits for.
    pub(crate) fn spawn(self, task: impl Future<Output = ()> + Send + 'static) {
        self.0.before_exit.spawn_on(task, &self.0.handle);
    }

    pub(crate) fn dimensions(self) -> &'static Dimensions {
        &self.0.dimensions
    }

    fn is_inherited(self) -> bool {
        self.0.process != std::process::id()
    }
}

/// Fails unless this many file descriptors, rounded up to pairs, can be opened now.
pub(crate) fn spare_descriptors(count: usize) -> io::Result<()> {
    let pairs = (0..count.div_ceil(2)).map(|_| UnixStream::pair());
    pairs.collect::<io::Result<Vec<_>>>().map(drop)
}

/// A tracker whose `wait` ends whenever it is empty. Being closed, it still accepts tasks.
pub(crate) fn tracker() -> TaskTracker {
    let tracker = TaskTracker::new();
    tracker.close();
    tracker
}

/// A value that a forked child neither uses nor drops: its locks may be held by a thread that the child does not
/// have, and its grants and sockets are the parent's.
pub(crate) struct ProcessLocal<T> {
    pub(crate) runtime: Runtime,
    /// `None` only while it is dropped.
    value: Option<T>,
}

impl<T> ProcessLocal<T> {
    pub(crate) fn new(runtime: Runtime, value: T) -> ProcessLocal<T> {
        let value = Some(value);
        ProcessLocal { runtime, value }
    }

    /// Fails in a forked child.
    pub(crate) fn get(&self) -> PyResult<&T> {
        let value = self.value.as_ref().filter(|_| !self.runtime.is_inherited());
        let message = "a grant or turn cannot be used after fork: it belongs to the parent";
        value.ok_or_else(|| PyRuntimeError::new_err(message))
    }
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        let value = self.value.take();
        if self.runtime.is_inherited() {
            std::mem::forget(value);
        } else {
            self.runtime.enter(|| drop(value));
        }
    }
}
