//! The threads over which a node spreads its shards and its clients' connections.
//!
//! Each has a single-threaded runtime of its own, and a task stays on the thread that it was started on. So the tasks of a
//! group, or of a connection, wake each other without a system call, which a runtime that steals work would not ensure.

use super::{Threads, runtime_builder};
use crate::limits::THREADS_PAUSE_WITHIN;
use std::cell::OnceCell;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use weir_admission::ShardId;

thread_local! {
    /// Set on the threads that serve clients.
    static CLIENT_THREAD: OnceCell<Spawner> = const { OnceCell::new() };
}

/// How many threads do what. The main thread is the one that starts the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ThreadPlan {
    /// Threads that run shards, of which the main thread is the first.
    pub shards: usize,
    /// Further threads that serve the connections of clients. With none, the main thread does.
    pub clients: usize,
}

impl ThreadPlan {
    /// The threads besides the main one.
    pub fn further(self) -> usize {
        self.shards.saturating_sub(1) + self.clients
    }
}

/// Starts tasks on one thread; by default on that of its caller. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Spawner(Option<Arc<Runtime>>);

#[derive(Debug)]
struct Runtime {
    /// The thread's number among those of its kind, from 0.
    number: usize,
    handle: Handle,
}

impl Spawner {
    /// The spawner of the calling thread, if that thread serves only clients.
    pub fn of_client_thread() -> Option<Spawner> {
        CLIENT_THREAD.with(|it| it.get().cloned())
    }

    /// The [number](Spawner::number) of the calling thread if that serves only clients, and otherwise 0.
    pub fn client_thread_number() -> usize {
        CLIENT_THREAD.with(|it| it.get().map_or(0, Spawner::number))
    }

    /// The position of the spawner's thread among those of the same kind, from 0.
    pub fn number(&self) -> usize {
        self.0.as_ref().map_or(0, |it| it.number)
    }

    /// Starts a task. If the thread has ended, the task is dropped.
    pub fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        match &self.0 {
            Some(runtime) => runtime.handle.spawn(task),
            None => tokio::spawn(task),
        }
    }

    /// Starts a task that ends with a set.
    pub(crate) fn spawn_in(
        &self,
        set: &mut JoinSet<()>,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        match &self.0 {
            Some(runtime) => set.spawn_on(task, &runtime.handle),
            None => set.spawn(task),
        };
    }

    /// Runs work on the thread, so that the tasks which it starts stay there.
    ///
    /// # Errors
    /// The work has panicked, or the thread has ended.
    pub(crate) async fn run<F>(&self, work: F) -> io::Result<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        match &self.0 {
            Some(runtime) => runtime.handle.spawn(work).await.map_err(io::Error::other),
            None => Ok(work.await),
        }
    }
}

/// The spawners of a [`ThreadPool`].
#[derive(Debug)]
pub struct Spawners {
    shards: Vec<Spawner>,
    clients: Vec<Spawner>,
}

impl Threads {
    /// The spawner of the thread that runs `shard`, out of this many `shards`. Call it, and use the result, on the main
    /// thread.
    pub fn of_shard(&self, shard: ShardId, shards: u32) -> Spawner {
        let Threads::Pooled(spawners) = self else {
            return Spawner::default();
        };
        let number = thread_of(shard, shards, spawners.shards.len());
        spawners.shards.get(number).cloned().unwrap_or_default()
    }

    /// The threads that serve.
    pub fn plan(&self) -> ThreadPlan {
        let (shards, clients) = match self {
            Threads::Pooled(spawners) => (spawners.shards.len(), spawners.clients.len()),
            Threads::Real | Threads::Simulated(_) => (1, 0),
        };
        ThreadPlan { shards, clients }
    }

    /// The spawners of the threads that serve the connections of clients: at least one, in the order of their numbers.
    pub fn of_clients(&self) -> Vec<Spawner> {
        match self {
            Threads::Pooled(spawners) if !spawners.clients.is_empty() => spawners.clients.clone(),
            Threads::Pooled(_) | Threads::Real | Threads::Simulated(_) => vec![Spawner::default()],
        }
    }

    /// Resolves once each thread of the pool has run a task, and so not while one of them hangs.
    pub async fn roll_call(&self) {
        let Threads::Pooled(spawners) = self else {
            return;
        };
        let all = spawners.shards.iter().chain(&spawners.clients);
        // An error means that the node is ending.
        futures::future::join_all(all.map(|it| it.run(async {}))).await;
    }
}

/// Neighbours share a thread. Nodes lead the shards in turn, so by remainder one thread could get all that its node leads.
fn thread_of(shard: ShardId, shards: u32, threads: usize) -> usize {
    shard.0 as usize * threads / shards.max(1) as usize
}

/// A node's threads besides the main one. Dropping it drops their tasks, as the end of a process would.
///
/// A task may hold a timer or a socket of another thread's runtime, and panics if it polls one whose runtime is gone. So all
/// threads pause before any runtime ends, and the main thread must poll no task after it has dropped the pool.
pub struct ThreadPool {
    /// Dropping the senders in `pause` makes the threads pause, and dropping those in `end` makes them end.
    pause: Vec<oneshot::Sender<()>>,
    end: Vec<SyncSender<()>>,
    /// Nothing is sent on `paused` and `ended`. They are disconnected once all threads have paused, and ended.
    paused: Receiver<()>,
    ended: Receiver<()>,
    end_within: Duration,
}

/// One thread's ends of the channels of its pool.
struct Life {
    pause: oneshot::Receiver<()>,
    paused: SyncSender<()>,
    end: Receiver<()>,
    _ended: SyncSender<()>,
    end_within: Duration,
}

impl ThreadPool {
    /// Starts the threads of a plan, and makes `threads` hand them out. A simulated host gets none. Dropping the pool waits
    /// for blocking work, such as a snapshot, for at most `end_within`.
    ///
    /// # Errors
    /// The system has no thread or file descriptor left.
    pub fn start(
        threads: &mut Threads,
        plan: ThreadPlan,
        end_within: Duration,
    ) -> io::Result<ThreadPool> {
        let ((has_paused, paused), (has_ended, ended)) = (sync_channel(0), sync_channel(0));
        let mut pool = ThreadPool {
            pause: Vec::new(),
            end: Vec::new(),
            paused,
            ended,
            end_within,
        };
        // Declared after the pool, so that after an error its drop does not wait for these.
        let senders = [has_paused, has_ended];
        if plan.further() == 0 || matches!(threads, Threads::Simulated(_)) {
            return Ok(pool);
        }
        let (mut shards, mut clients) = (vec![Spawner::default()], Vec::new());
        for number in 1..plan.shards {
            shards.push(pool.add(threads, false, number, senders.clone())?);
        }
        for number in 0..plan.clients {
            clients.push(pool.add(threads, true, number, senders.clone())?);
        }
        *threads = Threads::Pooled(Arc::new(Spawners { shards, clients }));
        Ok(pool)
    }

    fn add(
        &mut self,
        threads: &Threads,
        serves_clients: bool,
        number: usize,
        [paused, ended]: [SyncSender<()>; 2],
    ) -> io::Result<Spawner> {
        let ((must_pause, pause), (must_end, end)) = (oneshot::channel(), sync_channel(0));
        self.pause.push(must_pause);
        self.end.push(must_end);
        let life = Life {
            pause,
            paused,
            end,
            _ended: ended,
            end_within: self.end_within,
        };
        let (tell, started) = sync_channel(1);
        // Linux keeps 15 bytes of a name.
        let kind = if serves_clients { "clients" } else { "shards" };
        threads.spawn(&format!("weir-{kind}-{}", number + 1), move || {
            let _abort = AbortOnPanic;
            let runtime = match runtime_builder().build() {
                Ok(runtime) => runtime,
                Err(error) => return drop(tell.send(Err(error))),
            };
            let handle = runtime.handle().clone();
            let spawner = Spawner(Some(Arc::new(Runtime { number, handle })));
            if serves_clients {
                CLIENT_THREAD.with(|it| drop(it.set(spawner.clone())));
            }
            drop(tell.send(Ok(spawner)));
            life.run(runtime);
        })?;
        started.recv().map_err(io::Error::other)?
    }
}

impl Life {
    fn run(self, runtime: tokio::runtime::Runtime) {
        let _dropped = runtime.block_on(self.pause);
        drop(self.paused);
        let _dropped = self.end.recv();
        runtime.shutdown_timeout(self.end_within);
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        self.pause.clear();
        let pause_within = self.end_within.max(THREADS_PAUSE_WITHIN);
        let _disconnected = self.paused.recv_timeout(pause_within);
        self.end.clear();
        let _disconnected = self.ended.recv_timeout(self.end_within);
    }
}

/// Ends the process if a runtime itself panics, also in a build that unwinds. The supervisors of its groups would be gone with
/// it, and the node would live on without them.
struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::process::abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    fn start(shards: usize, clients: usize) -> (Threads, ThreadPool) {
        let mut threads = Threads::Real;
        let pool = ThreadPool::start(&mut threads, ThreadPlan { shards, clients }, PATIENCE);
        (threads, pool.unwrap())
    }

    async fn name_of(spawner: Spawner) -> (String, Option<usize>) {
        let named = spawner.run(async {
            let name = std::thread::current().name().unwrap().to_owned();
            (name, Spawner::of_client_thread().map(|it| it.number()))
        });
        named.await.unwrap()
    }

    #[tokio::test]
    async fn work_runs_on_the_thread_that_it_is_meant_for() {
        let own = name_of(Spawner::default()).await;
        let (threads, _pool) = start(2, 2);
        assert_eq!(name_of(threads.of_shard(ShardId(1), 4)).await, own);
        let second = name_of(threads.of_shard(ShardId(2), 4)).await;
        assert_eq!(second, ("weir-shards-2".into(), None));
        let last = name_of(threads.of_clients().pop().unwrap()).await;
        assert_eq!(last, ("weir-clients-2".into(), Some(1)));
        let (threads, _pool) = start(1, 0);
        assert_eq!(name_of(threads.of_clients().pop().unwrap()).await, own);
    }

    #[tokio::test]
    async fn a_roll_call_waits_for_a_thread_that_hangs() {
        let (threads, _pool) = start(2, 1);
        for spawner in [
            threads.of_shard(ShardId(1), 2),
            threads.of_clients().remove(0),
        ] {
            let (release, released) = sync_channel::<()>(0);
            spawner.spawn(async move { released.recv() });
            let mut roll_call = std::pin::pin!(threads.roll_call());
            let early = tokio::time::timeout(Duration::from_millis(20), &mut roll_call);
            assert!(early.await.is_err());
            drop(release);
            roll_call.await;
        }
    }

    #[test]
    fn the_shards_that_one_node_leads_are_spread_over_its_threads() {
        for (nodes, threads) in [(3, 3), (3, 2), (5, 5), (4, 2), (1, 7)] {
            let mut led = vec![0_u32; threads];
            for shard in (0..64).step_by(nodes) {
                led[thread_of(ShardId(shard), 64, threads)] += 1;
            }
            let (least, most) = (led.iter().min().unwrap(), led.iter().max().unwrap());
            assert!(most - least <= 1, "{nodes} nodes: {led:?}");
        }
    }

    #[tokio::test]
    async fn no_task_outlives_the_pool_or_meets_a_runtime_that_has_ended() {
        let (threads, pool) = start(1, 4);
        let spawners = threads.of_clients();
        let mut tasks = Vec::new();
        for (of_timer, of_task) in spawners.iter().zip(spawners.iter().rev()) {
            let timer = of_timer.run(async { [Box::pin(tokio::time::sleep(PATIENCE * 10))] });
            let [mut timer] = timer.await.unwrap();
            tasks.push(of_task.spawn(async move {
                while futures::poll!(&mut timer).is_pending() {
                    tokio::task::yield_now().await;
                }
            }));
        }
        drop(pool);
        for task in tasks {
            assert!(task.is_finished());
            assert!(task.await.unwrap_err().is_cancelled());
        }
    }
}
