//! Puts openraft on a host.
//!
//! openraft calls its runtime through functions without `self`, so the host travels in a task-local, from the task that
//! creates a group to all that descend from it.

use super::{Host, Random, Threads};
use openraft::AsyncRuntime;
use openraft_rt_tokio::TokioRuntime;
use rand_next::SeedableRng;
use rand_next::rngs::SmallRng;
use std::time::Duration;

tokio::task_local! {
    /// The host of the current task; `None` in the tasks that openraft starts for a peer's request. They only pass
    /// messages on.
    static HOST: Option<Host>;
}

/// tokio, with the randomness and the scheduler of a [`Host`].
#[derive(Debug)]
pub struct HostRuntime(TokioRuntime);

impl HostRuntime {
    /// Runs a future, and every task that openraft starts from it, on a host.
    pub(crate) async fn enter<F: Future>(host: Host, future: F) -> F::Output {
        HOST.scope(Some(host), future).await
    }
}

fn current() -> Option<Host> {
    HOST.try_with(Clone::clone).ok().flatten()
}

impl AsyncRuntime for HostRuntime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: Send + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + Send> = tokio::time::Timeout<T>;
    type ThreadLocalRng = SmallRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: Send + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        let host = current();
        let threads = host.as_ref().map_or(&Threads::Real, |host| &host.threads);
        // Boxed, so that tokio's task is compiled once for each output, not for each future.
        let task = threads.scheduled(futures::FutureExt::boxed(future));
        tokio::spawn(HOST.scope(host, task))
    }

    fn thread_rng() -> SmallRng {
        let random = current().map_or_else(Random::system, |host| host.random);
        SmallRng::seed_from_u64(random.draw())
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + Send>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(error)
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}
