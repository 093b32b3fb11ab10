//! The background task shared by all clones of a client: releases, cancels, probes, reports, routes,
//! policies and pings, and the timer for calls that wait in line and for liveness checks.
//!
//! Its subtasks end with it. It sleeps unless a job is queued, a shard is out, a report or a release is pending or routes
//! are needed or old.

use crate::limits::{
    CANCEL_RETRY_MAX, DRAIN_MAX, JOBS_IN_FLIGHT_MAX, JOBS_QUEUED_MAX, PROBE_MAX, PROBE_MIN,
    REFRESH_MAX, REFRESH_MIN, RETRY_IN_MAX, RETRY_MAX, TICK,
};
use crate::lock::lock;
use crate::outage::liveness;
use crate::outage::ungated::Batch;
use crate::routing::shard_table::{Probe, ProbeResult, ShardKey, ShardRecord};
use crate::shared::{Destination, Shared, follow_hints};
use crate::transport::connections::Try;
use crate::transport::failure::{Cause, Failure, Silence};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep_until};
use weir_admission::TargetName;
use weir_proto::frame::Charged;
use weir_proto::v1::{
    AdmitRequest, CancelRequest, GetTargetRequest, ReleaseRequest, ReportRequest,
};

/// A request that must reach the cluster although no caller waits for it.
pub(crate) struct BackgroundJob {
    pub(crate) target: TargetName,
    pub(crate) kind: BackgroundJobKind,
    /// True if the request was sent before and not answered.
    pub(crate) again: bool,
    /// The job is tried for [`RETRY_MAX`] from then. A release or a private cancel may outlast that.
    pub(crate) queued_at: Instant,
}

pub(crate) enum BackgroundJobKind {
    /// With the grant's charge, which is needed to [amend](Shared::amend) it.
    Release(Box<ReleaseRequest>, Charged),
    Cancel(CancelRequest),
    /// Of an attempt whose ticket no caller has. Nobody can repeat its last ask, so it is safe however late it arrives.
    CancelPrivate(CancelRequest),
    /// Sent only once: the next ask undoes the grant anyway.
    CancelOnce(CancelRequest),
}

/// The kind of subtask that ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subtask {
    Job { shard: ShardKey, delivered: bool },
    Routes { learned: bool },
    Other,
}

/// A subtask whose end needs no bookkeeping.
async fn other(work: impl Future<Output = ()>) -> Subtask {
    work.await;
    Subtask::Other
}

struct Background {
    shared: Arc<Shared>,
    work: JoinSet<Subtask>,
    /// Jobs taken from the queue, by shard: one that does not answer must not hold up the others.
    jobs: BTreeMap<ShardKey, ShardJobs>,
    jobs_taken: usize,
    /// The routes are not fetched again before this; `None` while they are being fetched.
    fetch_routes_after: Option<Instant>,
}

#[derive(Default)]
struct ShardJobs {
    waiting: VecDeque<BackgroundJob>,
    in_flight: usize,
    /// How many jobs may be in flight, once the shard's window of asks was narrowed. Like that, it starts at one and grows by one
    /// with each answer. Slow disks lift it: they refuse hasty asks so often that it would stay at one.
    window: Option<usize>,
    /// The narrowing at which it started.
    narrowings: u64,
}

/// Runs until every owner is dropped, then delivers what is pending, for at most [`DRAIN_MAX`].
pub(crate) async fn run(shared: Arc<Shared>, mut queue: mpsc::Receiver<BackgroundJob>) {
    let mut background = Background {
        shared: shared.clone(),
        work: JoinSet::new(),
        jobs: BTreeMap::new(),
        jobs_taken: 0,
        fetch_routes_after: Some(Instant::now()),
    };
    // Aborted when it is dropped.
    let mut reload = JoinSet::new();
    follow_certificates(&shared, &mut reload);
    let mut timer = JoinSet::new();
    timer.spawn(keep_time(shared.clone()));
    let mut refresh = interval_at(Instant::now() + REFRESH_MAX, REFRESH_MAX);
    refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        background.start_due_work();
        let busy = background.is_busy();
        tokio::select! {
            biased;
            Some(ended) = background.work.join_next() => background.ended(ended.ok()),
            job = queue.recv(), if background.jobs_taken < JOBS_QUEUED_MAX => match job {
                Some(job) => background.take_job(job),
                None => break,
            },
            () = shared.wake_background.notified() => {}
            () = tokio::time::sleep(TICK), if busy => {}
            // The reload task ends only by tokio's panic when no thread can be started to read the files.
            Some(_) = reload.join_next() => follow_certificates(&shared, &mut reload),
            // A client that was never used stays silent.
            _ = refresh.tick() => {
                shared.routes_wanted.fetch_or(shared.shards().is_some(), Ordering::Relaxed);
            }
        }
    }
    background.drain().await;
}

/// Does what the shard table has to do at certain times. It sleeps while all shards are well.
async fn keep_time(shared: Arc<Shared>) {
    let mut checks = JoinSet::new();
    loop {
        let (due, next_at) = shared.shard_table.tick(Instant::now());
        for check in due {
            let shared = shared.clone();
            checks.spawn(async move {
                let finding = liveness::check(shared.clone(), check.clone()).await;
                if shared.shard_table.checked(&check, finding, Instant::now()) {
                    shared.wake_background.notify_one();
                }
            });
        }
        tokio::select! {
            biased;
            Some(_) = checks.join_next() => {}
            () = shared.shard_table.timer_moved.notified() => {}
            () = sleep_until(next_at.unwrap_or_else(Instant::now)), if next_at.is_some() => {}
        }
    }
}

fn follow_certificates(shared: &Arc<Shared>, tasks: &mut JoinSet<()>) {
    if let Some(tls) = shared.connections.dialer.tls.clone() {
        let shared = shared.clone();
        tasks.spawn(tls.follow(move || shared.connections.reconnect_all()));
    }
}

impl Background {
    fn is_busy(&self) -> bool {
        self.shared.shard_table.out_count() > 0
            || lock(&self.shared.ungated).len() > 0
            || !lock(&self.shared.kept).is_empty()
            || self.shared.routes_wanted.load(Ordering::Relaxed)
    }

    fn start_due_work(&mut self) {
        let now = Instant::now();
        let shared = self.shared.clone();
        let reports_left = lock(&shared.ungated).len() > 0;
        for probe in shared.shard_table.due_probes(reports_left, now) {
            self.work.spawn(other(send_probe(shared.clone(), probe)));
        }
        for (node, shard) in lock(&shared.measurements).take_due() {
            self.work.spawn(other(shared.clone().ping(node, shard)));
        }
        self.start_kept_releases(now);
        self.start_reports(now, false);
        let next_wanted = || lock(&shared.shares).next_wanted();
        while self.work.len() < 2 * JOBS_IN_FLIGHT_MAX
            && let Some(target) = next_wanted()
        {
            self.work.spawn(other(read_policy(shared.clone(), target)));
        }
        if self.fetch_routes_after.is_some_and(|at| at <= now)
            && shared.routes_wanted.swap(false, Ordering::Relaxed)
        {
            self.fetch_routes_after = None;
            self.work.spawn(fetch_routes(shared));
        }
    }

    fn start_kept_releases(&mut self, now: Instant) {
        for (shard, release) in self.shared.due_releases(now) {
            let send = self.shared.clone().send_kept(shard, release);
            self.work.spawn(other(send));
        }
    }

    /// Sends the reports that are due. `is_draining`: without their pace, and also to shards that are out.
    fn start_reports(&mut self, now: Instant, is_draining: bool) {
        let mut ungated = lock(&self.shared.ungated);
        lock(&self.shared.counts).reports_lost += ungated.expire(now);
        let due = ungated.due_targets();
        drop(ungated);
        for target in due {
            let Some(shard) = self.shared.shard_of(&target) else {
                continue;
            };
            let shard_table = &self.shared.shard_table;
            let is_out = shard_table.is_out(Some(shard));
            if is_out && !is_draining || !shard_table.may_report(Some(shard), now) {
                continue;
            }
            let is_billed = self.shared.bills_calls();
            let batch = lock(&self.shared.ungated).next_report(&target, is_billed, now);
            if let Some(batch) = batch {
                if !is_draining {
                    shard_table.pace_reports(Some(shard), batch.calls.len(), now);
                }
                self.work
                    .spawn(other(send_report(self.shared.clone(), batch)));
            }
        }
    }

    fn take_job(&mut self, job: BackgroundJob) {
        let shard = self.shared.shard_of(&job.target);
        // The releases of one shard must not fill the queue that all share.
        let is_crowded = self.jobs_taken >= JOBS_QUEUED_MAX / 2
            && (self.jobs.get(&shard)).is_some_and(|it| !it.waiting.is_empty());
        if is_crowded && self.shared.keep_release(&job, None) {
            return;
        }
        self.jobs_taken += 1;
        self.jobs.entry(shard).or_default().waiting.push_back(job);
        self.start_jobs(shard);
    }

    fn start_jobs(&mut self, shard: ShardKey) {
        let Some(jobs) = self.jobs.get_mut(&shard) else {
            return;
        };
        let state = |it: &mut ShardRecord| (it.window.narrowings(), it.growth() > 1);
        let (narrowings, is_slow) = self.shared.shard_table.with(shard, state);
        if let Some(narrowings) = narrowings.filter(|it| *it != jobs.narrowings) {
            (jobs.window, jobs.narrowings) = (Some(1), narrowings);
        }
        let window = jobs.window.filter(|_| !is_slow);
        while jobs.in_flight < window.unwrap_or(JOBS_IN_FLIGHT_MAX)
            && let Some(job) = jobs.waiting.pop_front()
        {
            jobs.in_flight += 1;
            self.work.spawn(run_job(self.shared.clone(), shard, job));
        }
    }

    fn ended(&mut self, ended: Option<Subtask>) {
        match ended {
            Some(Subtask::Job { shard, delivered }) => {
                self.jobs_taken = self.jobs_taken.saturating_sub(1);
                if let Some(jobs) = self.jobs.get_mut(&shard) {
                    jobs.in_flight = jobs.in_flight.saturating_sub(1);
                    let wider = jobs.window.map(|size| size + usize::from(delivered));
                    jobs.window = wider.filter(|size| *size < JOBS_IN_FLIGHT_MAX);
                }
                self.start_jobs(shard);
            }
            Some(Subtask::Routes { learned }) => {
                let pause = if learned {
                    REFRESH_MIN
                } else {
                    self.shared.rng.between(PROBE_MIN, PROBE_MAX)
                };
                self.fetch_routes_after = Some(Instant::now() + pause);
            }
            Some(Subtask::Other) | None => {}
        }
        self.shared.progress.notify_waiters();
    }

    async fn drain(mut self) {
        let until = Instant::now() + DRAIN_MAX;
        while Instant::now() < until && self.shared.has_deliveries() {
            self.start_kept_releases(Instant::now());
            // There is no time for the probes that end an outage.
            self.start_reports(Instant::now(), true);
            tokio::select! {
                biased;
                Some(ended) = self.work.join_next() => self.ended(ended.ok()),
                () = tokio::time::sleep(TICK) => {}
            }
        }
        let unreported = lock(&self.shared.ungated).len();
        let unsent = self.shared.jobs_pending.load(Ordering::Relaxed);
        if unreported > 0 || unsent > 0 {
            tracing::warn!(
                unreported,
                unsent,
                "client stopped before everything was delivered"
            );
        }
    }
}

async fn run_job(shared: Arc<Shared>, shard: ShardKey, mut job: BackgroundJob) -> Subtask {
    let destination = Destination::Target(job.target.clone());
    let until = job.queued_at + RETRY_MAX;
    let try_timeout = shared.options.try_timeout;
    let undelivered = match &mut job.kind {
        BackgroundJobKind::Release(request, charged) => loop {
            let sent = shared.deliver_release(&destination, request, until, job.again);
            match sent.await {
                Err(failure) if shared.amend(request, &failure, charged.get()) => {}
                delivered => break delivered.err(),
            }
        },
        BackgroundJobKind::Cancel(request) => {
            let sent = shared.deliver_on(&destination, &*request, try_timeout, until, job.again);
            sent.await.err()
        }
        // A lost cancel leaves a grant that is billed although nothing was sent, so this one outlasts a slow shard.
        BackgroundJobKind::CancelPrivate(request) => loop {
            let heard_at = || shared.shard_table.heard_at(shard);
            let (since, end) = (heard_at(), job.queued_at + CANCEL_RETRY_MAX);
            let until = until.max(since + RETRY_MAX).min(end);
            let sent = shared.deliver_on(&destination, &*request, try_timeout, until, job.again);
            let failure = sent.await.err();
            let is_unanswered = failure.as_ref().is_some_and(|it| !it.is_answer());
            if !is_unanswered || heard_at() <= since || Instant::now() + PROBE_MIN >= end {
                break failure;
            }
            job.again = true;
            tokio::time::sleep(PROBE_MIN).await;
        },
        BackgroundJobKind::CancelOnce(request) => {
            let timeout = shared.try_timeout(shard) * 2;
            if let Err(failure) = shared.send_to(&destination, &*request, timeout).await {
                tracing::debug!(?failure, "a late grant was not returned at once");
            }
            None
        }
    };
    let delivered = undelivered.is_none();
    match undelivered {
        None => shared.job_done(true),
        Some(failure) if shared.keep_release(&job, Some(&failure)) => {}
        Some(failure) => {
            let error = failure.into_error();
            tracing::debug!(%error, "a release or cancel was not delivered");
            shared.job_done(false);
        }
    }
    Subtask::Job { shard, delivered }
}

/// Repeats an unanswered ask as a dry run. Follows hints, because it probes the shard, not a node.
async fn send_probe(shared: Arc<Shared>, (shard, ask): Probe) {
    let timeout = shared.try_timeout(shard);
    let of = |failure: &Failure| {
        if failure.cause == Cause::Full {
            ProbeResult::Full
        } else if failure.is_answer() || matches!(failure.cause, Cause::Crowd(_)) {
            ProbeResult::Answered
        } else if failure.cause == Cause::Expired
            || failure.cause == Cause::Silent(Silence::Timeout)
            || (failure.cause == Cause::Silent(Silence::Shard) && failure.may_have_happened)
        {
            ProbeResult::Slow
        } else {
            ProbeResult::Missed
        }
    };
    let result = match ask {
        None => match shared.learn_routes(timeout).await {
            Ok(()) => ProbeResult::Answered,
            Err(failure) if failure.cause == Cause::Full => ProbeResult::Full,
            Err(_) => ProbeResult::Missed,
        },
        Some(ask) => {
            let name = shared.rng.next_id();
            let ask = AdmitRequest {
                admission_id: format!("probe-{name:016x}"),
                attempt: name,
                ask: 1,
                dry_run: true,
                ..ask
            };
            let send = || async {
                let node = shared.node_serving::<AdmitRequest>(shard);
                let sent = shared
                    .send_past_breaker(shard, Try::at(&node, timeout), &ask)
                    .await;
                sent.inspect_err(|failure| shared.ask_failed(shard, &node, failure))
            };
            let sent = follow_hints(send).await;
            sent.map_or_else(|failure| of(&failure), |_| ProbeResult::Answered)
        }
    };
    shared.shard_table.probed(shard, result, Instant::now());
}

async fn fetch_routes(shared: Arc<Shared>) -> Subtask {
    let learned = shared.learn_routes(shared.try_timeout(None)).await.is_ok();
    Subtask::Routes { learned }
}

async fn read_policy(shared: Arc<Shared>, target: TargetName) {
    let request = GetTargetRequest {
        target: target.as_str().to_owned(),
    };
    // A client that misses it has no share in the next outage.
    match shared.deliver(&target, &request).await {
        Ok(answer) => {
            if let Some(read) = answer.target {
                let has_patterns = !shared.is_before_billing();
                let mut shares = lock(&shared.shares);
                shares.has_patterns = has_patterns;
                shares.learn(&target, &read);
            }
        }
        Err(error) => {
            tracing::debug!(target_name = %target, %error, "policy for outages not read");
        }
    }
    lock(&shared.shares).read_ended();
}

async fn send_report(shared: Arc<Shared>, batch: Batch) {
    let sent_at = Instant::now();
    let answer_by = sent_at + shared.answer_within(shared.shard_of(&batch.target));
    let until = batch.until.map_or(answer_by, |until| until.min(answer_by));
    let request = ReportRequest { calls: batch.calls };
    let destination = Destination::Target(batch.target.clone());
    let timeout = shared.options.try_timeout;
    let delivered = (shared.deliver_on(&destination, &request, timeout, until, false)).await;
    let named = delivered.as_ref().err().and_then(|it| it.retry_in);
    let named = named.unwrap_or_default().min(RETRY_IN_MAX);
    if let Ok(answer) = &delivered {
        shared.ignored_names.note_report(&request, answer);
    }
    let now = Instant::now();
    let may_pass = delivered
        .as_ref()
        .is_err_and(|it| it.lacks_token && !shared.is_final(it));
    let mut ungated = lock(&shared.ungated);
    let reported = match delivered.map_err(Failure::into_error) {
        Ok(answer) => ungated.answered(&batch.keys, &Vec::from_iter(answer.statuses())),
        Err(error) if error.is_retryable() || may_pass => {
            let shard = shared.shard_of(&batch.target);
            shared.shard_table.delay_reports(shard, named, now);
            ungated.unanswered(&batch.keys, error.may_have_happened(), sent_at, now)
        }
        Err(error) => {
            // A larger report is split, and tried again.
            if batch.keys.len() == 1 {
                tracing::warn!(%error, "an ungated call cannot be reported");
            }
            ungated.refused(&batch.keys)
        }
    };
    drop(ungated);
    lock(&shared.counts).reports_done += reported.done;
    lock(&shared.counts).reports_lost += reported.lost;
}
