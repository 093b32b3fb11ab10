//! A fleet of workers, run like the activities of a workflow engine.
//!
//! Each workflow makes one call after another. A call waits in a shared queue for a *slot* of a worker process, where
//! an [`Activity`] runs. The activity either completes the call or returns it: this frees the slot, and a durable timer
//! or a signal, with realistic delays, queues the call again. An activity that waits internally keeps its slot
//! occupied.

pub(super) mod chat;
pub(super) mod gated;
pub(super) mod tally;
pub(super) mod ungated;
pub(super) mod workload;

use super::fleet::tally::{Figures, Tally};
use super::fleet::workload::Workload;
use hdrhistogram::CreationError;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The released name of this module in log filters.
const LOG: &str = "weir::demo::fleet";

/// The code that runs in a slot.
pub(crate) trait Activity: Send + Sync + 'static {
    /// State that a call keeps between runs until it is done.
    type Memory: Default + Send;

    /// Tries to make one call from a slot of this worker. Returns early once `stop` is cancelled.
    fn run(
        &self,
        worker: usize,
        call: &mut DemoCall<Self::Memory>,
        stop: &CancellationToken,
    ) -> impl Future<Output = Step> + Send;
}

/// The result of a run.
pub(crate) enum Step {
    /// The provider served the call.
    Done,
    /// Free the slot and run the call again after this.
    Again(Duration),
    /// Free the slot and run the call again when this resolves.
    When(Pin<Box<dyn Future<Output = ()> + Send>>),
}

/// One call of a workflow.
#[derive(Debug)]
pub(crate) struct DemoCall<M> {
    /// The call's tenant.
    pub(crate) tenant: &'static str,
    /// The call's priority.
    pub(crate) priority: &'static str,
    /// The call's id, unique in the run.
    pub(crate) id: String,
    /// Tokens of the call's prompt.
    pub(crate) prompt_tokens: u64,
    /// The most tokens that the call's completion may have.
    pub(crate) max_tokens: u64,
    /// State of the activity.
    pub(crate) memory: M,
}

/// A workflow and its current call.
struct Workflow<M> {
    index: usize,
    class: usize,
    calls: u64,
    rng: StdRng,
    call: DemoCall<M>,
}

struct Shared<A: Activity> {
    activity: Arc<A>,
    workload: Workload,
    queue: mpsc::Sender<Box<Workflow<A::Memory>>>,
    ready: tokio::sync::Mutex<mpsc::Receiver<Box<Workflow<A::Memory>>>>,
    tally: Mutex<Tally>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

/// A running fleet.
pub(crate) struct Fleet<A: Activity> {
    shared: Arc<Shared<A>>,
}

impl<A: Activity> Fleet<A> {
    /// Starts the workers and all workflows. Measurement begins at `warm`.
    pub(crate) fn start(
        workload: Workload,
        activity: Arc<A>,
        warm: Instant,
    ) -> Result<Fleet<A>, CreationError> {
        // Each workflow is in the queue at most once, so sends never block.
        let (queue, ready) = mpsc::channel(workload.workflows().max(1));
        let shared = Arc::new(Shared {
            tally: Mutex::new(Tally::new(&workload, warm)?),
            activity,
            queue,
            ready: tokio::sync::Mutex::new(ready),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            workload,
        });
        for worker in 0..shared.workload.workers {
            for _slot in 0..shared.workload.slots {
                shared.tasks.spawn(Arc::clone(&shared).slot(worker));
            }
        }
        for workflow in workflows::<A::Memory>(&shared.workload) {
            shared.put_back(workflow, Duration::ZERO);
        }
        Ok(Fleet { shared })
    }

    /// Stops dispatching, waits up to `drain` for calls in flight, and returns the results.
    pub(crate) async fn stop(self, drain: Duration) -> Figures {
        let ended = Instant::now();
        self.shared.stop.cancel();
        self.shared.tasks.close();
        if tokio::time::timeout(drain, self.shared.tasks.wait())
            .await
            .is_err()
        {
            tracing::warn!(target: LOG, "calls were still in flight when the fleet stopped");
        }
        self.shared.tally().figures(ended)
    }
}

impl<A: Activity> Shared<A> {
    async fn slot(self: Arc<Self>, worker: usize) {
        while let Some(mut workflow) = self.next().await {
            let taken = Instant::now();
            let step = self
                .activity
                .run(worker, &mut workflow.call, &self.stop)
                .await;
            let now = Instant::now();
            self.tally().slot_held(workflow.class, taken, now);
            match step {
                Step::Done => {
                    self.tally().done(workflow.index, workflow.class, now);
                    workflow.next_call(&self.workload);
                    self.put_back(workflow, Duration::ZERO);
                }
                Step::Again(delay) => self.put_back(workflow, delay),
                Step::When(turn) => self.put_back_when(workflow, turn),
            }
        }
    }

    /// The next call in the queue; `None` once the fleet stops.
    async fn next(&self) -> Option<Box<Workflow<A::Memory>>> {
        let next = async { self.ready.lock().await.recv().await };
        tokio::select! {
            biased;
            () = self.stop.cancelled() => None,
            workflow = next => workflow,
        }
    }

    /// Queues a call, after a durable timer of `delay` if it is not zero.
    fn put_back(self: &Arc<Self>, workflow: Box<Workflow<A::Memory>>, delay: Duration) {
        if delay.is_zero() {
            self.enqueue(workflow);
        } else {
            self.put_back_when(workflow, tokio::time::sleep(delay));
        }
    }

    /// Queues a call once `turn` resolves, plus the engine's own delay.
    fn put_back_when(
        self: &Arc<Self>,
        mut workflow: Box<Workflow<A::Memory>>,
        turn: impl Future<Output = ()> + Send + 'static,
    ) {
        let (least, most) = self.workload.engine_late;
        let late = workflow.rng.random_range(least..=most.max(least));
        let shared = Arc::clone(self);
        self.tasks.spawn(async move {
            let noticed = async {
                turn.await;
                tokio::time::sleep(late).await;
            };
            tokio::select! {
                biased;
                () = shared.stop.cancelled() => {}
                () = noticed => shared.enqueue(workflow),
            }
        });
    }

    fn enqueue(&self, workflow: Box<Workflow<A::Memory>>) {
        if let Err(error) = self.queue.try_send(workflow) {
            tracing::error!(target: LOG, %error, "a workflow was queued twice");
        }
    }

    /// The sums are valid even if a task panicked while holding the lock.
    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<M: Default> Workflow<M> {
    fn next_call(&mut self, workload: &Workload) {
        self.calls += 1;
        let (least, most) = workload.prompt_tokens;
        self.call.id = format!("workflow-{}-call-{}", self.index, self.calls);
        self.call.prompt_tokens = self.rng.random_range(least..=most.max(least));
        self.call.memory = M::default();
    }
}

fn workflows<M: Default>(workload: &Workload) -> Vec<Box<Workflow<M>>> {
    let mut all = Vec::with_capacity(workload.workflows());
    for (class, of) in workload.classes.iter().enumerate() {
        for tenant in of.tenants {
            for _workflow in 0..of.workflows {
                let index = all.len();
                let seed = workload.seed.wrapping_add(index as u64);
                let call = DemoCall {
                    tenant,
                    priority: of.name,
                    id: String::new(),
                    prompt_tokens: 0,
                    max_tokens: workload.max_tokens,
                    memory: M::default(),
                };
                let rng = StdRng::seed_from_u64(seed);
                let mut workflow = Box::new(Workflow {
                    index,
                    class,
                    calls: 0,
                    rng,
                    call,
                });
                workflow.next_call(workload);
                all.push(workflow);
            }
        }
    }
    all
}
