//! Where blocking work runs, and when a simulated node gets to run at all.

use super::Spawners;
use crate::limits::BLOCKING_THREAD_IDLE_MAX;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::runtime::Builder;
use tokio::time::{Sleep, sleep};

/// A host's threads.
#[derive(Clone)]
pub enum Threads {
    /// Threads of the operating system do the work that blocks. All tasks run on the thread that starts the node.
    Real,
    /// Like `Real`, with the threads of a [`ThreadPool`](super::ThreadPool) for shards and clients.
    Pooled(Arc<Spawners>),
    /// There are no threads, since their order cannot be replayed. Everything runs on the node's runtime, and takes as
    /// long as the scheduler says.
    Simulated(Arc<dyn Scheduler>),
}

/// Decides how slow a simulated node is.
pub trait Scheduler: Send + Sync {
    /// How long work that could begin now has to wait.
    fn delay(&self, work: Work) -> Duration;
}

/// A kind of work that a [`Scheduler`] can delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// One step of a task, up to its next wait.
    Step,
    /// One write and sync of the log.
    Sync,
    /// A part of taking, reading or installing a snapshot.
    Blocking,
}

/// The builder of the runtime for a node's main thread, and for each thread of its pool.
///
/// Its threads for [blocking work](Threads::offload) end as soon as they are idle, because that frees their memory. They
/// allocate few and large buffers, such as the parts of a snapshot, and another thread frees them. mimalloc leaves such a
/// buffer with the thread that allocated it, until that has ended or has fetched memory another hundred times. By default
/// tokio keeps a thread for ten idle seconds and gives work to all in turn, so the checks of the disk would keep up to forty
/// alive, each with the buffers of many past snapshots.
pub fn runtime_builder() -> Builder {
    let mut builder = Builder::new_current_thread();
    builder
        .enable_all()
        .thread_name("weir-blocking")
        .thread_keep_alive(BLOCKING_THREAD_IDLE_MAX);
    builder
}

impl Threads {
    /// Starts a named thread.
    ///
    /// # Errors
    /// The system has none left, or the host is simulated.
    #[expect(clippy::disallowed_methods, reason = "this is the real host")]
    pub fn spawn(
        &self,
        name: &str,
        run: impl FnOnce() + Send + 'static,
    ) -> io::Result<JoinHandle<()>> {
        match self {
            Threads::Real | Threads::Pooled(_) => {
                std::thread::Builder::new().name(name.to_owned()).spawn(run)
            }
            Threads::Simulated(_) => Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "a simulated host has no threads",
            )),
        }
    }

    /// Runs blocking work without holding up the runtime.
    #[expect(clippy::disallowed_methods, reason = "this is the real host")]
    pub async fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        match self {
            Threads::Real | Threads::Pooled(_) => tokio::task::spawn_blocking(work)
                .await
                .map_err(io::Error::other)?,
            Threads::Simulated(_) => {
                self.wait(Work::Blocking).await;
                work()
            }
        }
    }

    /// Waits until the scheduler lets this work begin.
    pub(crate) async fn wait(&self, work: Work) {
        let mut scheduler_wait = self.scheduler_wait();
        poll_fn(|cx| scheduler_wait.poll(work, cx)).await;
    }

    /// Wraps a task so that the scheduler of a simulation can delay each of its steps.
    pub(crate) fn scheduled<F: Future>(&self, task: F) -> impl Future<Output = F::Output> + use<F> {
        let mut scheduler_wait = self.scheduler_wait();
        async move {
            let mut task = pin!(task);
            poll_fn(|cx| {
                ready!(scheduler_wait.poll(Work::Step, cx));
                task.as_mut().poll(cx)
            })
            .await
        }
    }

    /// Lets the scheduler delay something that is polled by hand, such as a socket.
    pub fn scheduler_wait(&self) -> SchedulerWait {
        SchedulerWait {
            threads: self.clone(),
            delay: None,
        }
    }
}

/// Waits for the scheduler, any number of times. On real threads it is always ready.
pub struct SchedulerWait {
    threads: Threads,
    delay: Option<Pin<Box<Sleep>>>,
}

impl SchedulerWait {
    /// Ready when this work may begin.
    pub fn poll(&mut self, work: Work, cx: &mut Context<'_>) -> Poll<()> {
        if let (None, Threads::Simulated(scheduler)) = (&self.delay, &self.threads) {
            let delay = scheduler.delay(work);
            self.delay = (!delay.is_zero()).then(|| Box::pin(sleep(delay)));
        }
        if let Some(delay) = &mut self.delay {
            ready!(delay.as_mut().poll(cx));
            self.delay = None;
        }
        Poll::Ready(())
    }
}
