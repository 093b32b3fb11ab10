//! The cache of one hot key, and its task, which sends the asks and steps that the cache calls for.

use super::Prepaid;
use crate::access::Caller;
use crate::delegate::admit::Admitting;
use crate::delegate::identity::Identity;
use crate::delegate::outage::{Watch, is_silence};
use crate::delegate::{Delegate, lock, micros};
use crate::limits::{ASK_PAUSE_MIN, PREPAID_CALL_FOR, PREPAID_STEP_PAUSE_MAX, SETTLE_WITHIN};
use crate::operation::Setting;
use crate::request::Context;
use std::convert::Infallible;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use weir_client::prepaid::{
    Action, Ask, Biller, Costs, GrantCache, Granted, PrepaidKey, Refusal, Unknown,
};
use weir_proto::call::{Cancel, Release};
use weir_proto::convert::admit;
use weir_proto::error::{Reason, WireError};
use weir_proto::v1::{self, admit_response::Decision};

/// The name of this module in log filters, as it was released.
const LOG: &str = "weir_node::delegate::prepaid::supply";

/// A hot key.
pub(super) struct HotKey {
    /// Weak, because the delegate has its keys.
    delegate: Weak<Delegate>,
    pub(super) key: Arc<PrepaidKey>,
    watch: Arc<Watch>,
    /// The time that the key's callers need from an answer until they send.
    margin: Duration,
    state: Mutex<State>,
    news: Notify,
}

pub(super) struct State {
    /// No call waits in it.
    pub(super) cache: GrantCache<Infallible>,
    /// The key's newest caller, in whose name asks and steps are sent.
    pub(super) caller: Caller,
    /// How responses are read, by the newest grant. The node may have no replica that could tell.
    pub(super) setting: Option<Arc<Setting>>,
    /// True if the calls of the newest grant have prices, and are billed one by one.
    pub(super) is_priced: bool,
    /// The time that the key's last decision took. The shard's average may be that of other targets' answers from blocks.
    round_trip: Duration,
    /// Cancelled once the step with the newest 429 has been delivered.
    refusal_told: CancellationToken,
}

/// The state of a key. Wakes the key's task at its end, if the cache has work for that.
pub(super) struct Locked<'a>(MutexGuard<'a, State>, &'a Notify);

impl Deref for Locked<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.0
    }
}

impl DerefMut for Locked<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.0
    }
}

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        if self.0.cache.wants_poll() {
            self.1.notify_one();
        }
    }
}

/// Why an ask has brought no prepaid grant.
enum NoGrant {
    Refused(Refusal),
    /// A node is overloaded, and has named this pause.
    Overloaded(Duration),
}

/// What the tasks of a key work with.
#[derive(Clone)]
pub(super) struct Worker {
    pub(super) delegate: Arc<Delegate>,
    pub(super) prepaid: Arc<Prepaid>,
    hot_key: Arc<HotKey>,
}

impl HotKey {
    /// For the key of a call, which has the costs `first`. Its task removes it from the table in the end.
    pub(super) fn start(
        call: &Admitting<'_>,
        prepaid: &Prepaid,
        (entry, key): (Unknown, Arc<PrepaidKey>),
        first: &Costs,
    ) -> Arc<HotKey> {
        let cache = GrantCache::new(key.clone(), first, micros(call.send_within), prepaid.now());
        let (caller, refusal_told) = (call.caller.clone(), CancellationToken::new());
        refusal_told.cancel();
        let hot_key = Arc::new(HotKey {
            delegate: Arc::downgrade(call.delegate),
            key,
            watch: call.watch.clone(),
            margin: call.send_within,
            state: Mutex::new(State {
                cache,
                caller,
                setting: None,
                is_priced: false,
                round_trip: Duration::ZERO,
                refusal_told,
            }),
            news: Notify::new(),
        });
        if let Some(worker) = hot_key.worker() {
            worker.spawn(worker.clone().keep(entry));
        }
        hot_key
    }

    pub(super) fn lock(&self) -> Locked<'_> {
        Locked(lock(&self.state), &self.news)
    }

    /// `None` once the node has ended.
    pub(super) fn worker(self: &Arc<Self>) -> Option<Worker> {
        let delegate = self.delegate.upgrade()?;
        Some(Worker {
            prepaid: delegate.prepaid.clone()?,
            delegate,
            hot_key: self.clone(),
        })
    }

    /// Sends an ask in the background. `is_first` if it is not known whether such calls are prepaid.
    pub(super) fn ask(self: &Arc<Self>, ask: Ask, is_first: bool) {
        if let Some(worker) = self.worker() {
            worker.spawn(worker.clone().ask(ask, is_first));
        }
    }
}

impl Worker {
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<Option<()>> {
        let task = self.delegate.cut.clone().run_until_cancelled_owned(task);
        self.prepaid.tasks.spawn(task)
    }

    fn context(&self, within: Duration) -> Context {
        self.delegate.context(&self.hot_key.lock().caller, within)
    }

    async fn keep(self, entry: Unknown) {
        self.delegate.metrics.prepaid.keys.inc();
        let mut actions = Vec::new();
        loop {
            let due_at = (self.hot_key.lock().cache).poll(self.prepaid.now(), &mut actions);
            for action in actions.drain(..) {
                match action {
                    Action::Ask(ask) => self.hot_key.ask(ask, false),
                    Action::Step(step) => drop(self.send(step, &mut self.hot_key.lock())),
                    // The ask has no place to give up, and its task gives back a grant that the cache no longer takes.
                    Action::Cancel(_) => {}
                    Action::Start(nobody, _) | Action::AskSingly(nobody) => match nobody {},
                }
            }
            let Some(due_at) = due_at else { break };
            let due_at = self.prepaid.origin + Duration::from_micros(due_at);
            let _is_due = timeout_at(due_at, self.hot_key.news.notified()).await;
        }
        lock(&self.prepaid.keys).remove(entry);
        self.delegate.metrics.prepaid.keys.dec();
    }

    async fn ask(self, Ask { id, request }: Ask, is_first: bool) {
        let mut identity = Identity::fresh([self.delegate.draw(), self.delegate.draw()]);
        let request = v1::AdmitRequest {
            ask: identity.next_ask(),
            attempt: identity.attempt,
            admission_id: identity.id,
            // With so short a deadline, the ask never gets a place in the queue.
            deadline_us: 1,
            ..request
        };
        let mut may_have_grant = false;
        let obtained = self.obtain(&request, is_first, &mut may_have_grant).await;
        let is_taken = match obtained {
            Ok((mut granted, began_at)) => {
                let (mut state, now) = (self.hot_key.lock(), self.prepaid.now());
                granted.late_us = micros(began_at.elapsed());
                state.cache.granted(id, granted, now).is_ok()
            }
            Err(NoGrant::Refused(refusal)) => {
                (self.hot_key.lock().cache).refused(id, refusal, self.prepaid.now());
                false
            }
            Err(NoGrant::Overloaded(told)) => {
                let pause = micros(told + self.delegate.part_of(told));
                let cache = &mut self.hot_key.lock().cache;
                cache.back_off(pause, self.prepaid.now());
                cache.withdraw(id);
                false
            }
        };
        if is_taken {
            self.delegate.metrics.prepaid.grants.inc();
        } else if may_have_grant {
            self.cancel(request).await;
        }
    }

    /// The reply window that leaves a caller its time. The cache allows for a clock that is a twelfth slow.
    fn least_window(&self) -> Duration {
        self.hot_key.margin * 12 / 11
    }

    /// A grant whose start has come, and the earliest time at which its reply window may have begun. Sets `may_have_grant` unless the
    /// ask has certainly got nothing.
    async fn obtain(
        &self,
        request: &v1::AdmitRequest,
        is_first: bool,
        may_have_grant: &mut bool,
    ) -> Result<(Granted, Instant), NoGrant> {
        if is_first {
            self.try_one(request).await?;
        }
        let asked_at = Instant::now();
        let decided = self.decide(request.clone()).await;
        *may_have_grant = match &decided {
            Ok(decision) => !matches!(decision, Some(Decision::Rejected(_))),
            Err(error) => is_silence(error),
        };
        if let Ok(Some(admitted @ Decision::Admitted(_))) = &decided {
            self.delegate
                .outages
                .learn(None, request, admitted, asked_at, |_| Vec::new());
        }
        let admitted = self.usable(admitted_in(decided)?)?;
        if let Some(rules) = &admitted.usage_rules {
            let setting = Arc::new(Setting::of_prepaid(rules));
            let is_priced = rules
                .billing
                .as_ref()
                .is_some_and(|it| it.details.is_some());
            let mut state = self.hot_key.lock();
            (state.setting, state.is_priced) = (Some(setting), is_priced);
        }
        let start_in = Duration::from_micros(admitted.start_in_us);
        if !start_in.is_zero() {
            sleep(start_in).await;
        }
        let would_hold = Some(admitted.would_hold).filter(|it| !it.is_empty());
        let granted = Granted {
            grant: admitted.grant.ok_or(NoGrant::Refused(Refusal::Failed))?,
            calls: admitted.calls,
            charged: admitted.charged,
            reply_window_us: admitted.reply_window_us,
            validity_us: admitted.validity_us,
            would_hold: would_hold.map(Into::into),
            late_us: 0,
            biller: admitted.usage_rules.as_deref().and_then(Biller::of),
        };
        Ok((granted, asked_at + start_in))
    }

    /// Finds out by a dry run whether one such call could start now, and without a slot. Otherwise an ask would be in vain,
    /// or take a slot from the calls themselves.
    async fn try_one(&self, request: &v1::AdmitRequest) -> Result<(), NoGrant> {
        let dry_run = v1::AdmitRequest {
            dry_run: true,
            calls: 0,
            ..request.clone()
        };
        match admitted_in(self.decide(dry_run).await)?.extend_every_us {
            0 => Ok(()),
            1.. => Err(NoGrant::Refused(Refusal::Ordinary)),
        }
    }

    async fn decide(&self, mut request: v1::AdmitRequest) -> Result<Option<Decision>, WireError> {
        let (watch, asked_at) = (&self.hot_key.watch, Instant::now());
        let round_trip = self.hot_key.lock().round_trip;
        let delay = watch.own_delay().max(round_trip * 3 / 2);
        request.answer_within_us = micros(self.least_window() + delay);
        let context = self.context(watch.patience(false));
        let decided = self.delegate.handler.admit(&context, request.into());
        let response = admit::write(Box::pin(decided).await?);
        let leader_within = Duration::from_micros(response.home_within_us);
        watch.answered(asked_at.elapsed(), leader_within);
        self.hot_key.lock().round_trip = asked_at.elapsed();
        Ok(response.decision)
    }

    /// The grant, if it is prepaid and calls can start on it. The policy may allow no window that is long enough for them.
    fn usable(&self, admitted: v1::Admitted) -> Result<v1::Admitted, NoGrant> {
        let is_usable =
            admitted.calls > 0 && admitted.reply_window_us > micros(self.least_window());
        is_usable
            .then_some(admitted)
            .ok_or(NoGrant::Refused(Refusal::Ordinary))
    }

    async fn cancel(&self, request: v1::AdmitRequest) {
        let mut cancel = Cancel::default();
        (cancel.target, cancel.tenant) = (request.target, request.tenant);
        cancel.admission_id = request.admission_id;
        (cancel.attempt, cancel.ask) = (request.attempt, request.ask);
        let (handler, cancel) = (&self.delegate.handler, &cancel);
        self.deliver(
            |context| async move { handler.cancel(&context, cancel.clone()).await.map(drop) },
        )
        .await;
    }

    /// Sends a step in the background. One without a 429 follows the newest that has one, which another thread may still be
    /// sending: a step that is overtaken has no effect, and its Retry-After would be lost. Steps with a 429 wait for none.
    pub(super) fn send(
        &self,
        step: v1::ReleaseRequest,
        state: &mut State,
    ) -> JoinHandle<Option<()>> {
        let (worker, mut earlier) = (self.clone(), None);
        let told = if step.outcome() == v1::CallOutcome::Throttled {
            state.refusal_told = CancellationToken::new();
            Some(state.refusal_told.clone().drop_guard())
        } else {
            earlier = Some(state.refusal_told.clone());
            None
        };
        self.spawn(async move {
            let _told = told;
            if let Some(earlier) = earlier {
                earlier.cancelled().await;
            }
            let (handler, step) = (&worker.delegate.handler, &Release::from(step));
            let release =
                |context| async move { handler.release(&context, step.clone()).await.map(drop) };
            worker.deliver(release).await;
        })
    }

    /// Repeats a request until it is answered, or its grant may have expired.
    async fn deliver<F: Future<Output = Result<(), WireError>>>(
        &self,
        request: impl Fn(Context) -> F,
    ) {
        let lost = |why: &str| {
            self.delegate.metrics.prepaid.lost_steps.inc();
            let kind = "a prepaid grant cannot be settled, so its estimate stays charged";
            if self.delegate.warned.is_due(kind) {
                tracing::warn!(target: LOG, target_name = self.hot_key.key.target(), why, "{kind}");
            }
        };
        let Ok(_room) = self.delegate.later.try_acquire() else {
            return lost("too many releases are under way");
        };
        let (until, mut pause) = (Instant::now() + PREPAID_CALL_FOR, ASK_PAUSE_MIN);
        while let Err(error) = Box::pin(request(self.context(SETTLE_WITHIN))).await {
            if !self.prepare_retry(&error) || Instant::now() >= until {
                return lost(&error.message);
            }
            let least = overload_pause(&error).unwrap_or_default().max(pause / 2);
            sleep(least + self.delegate.part_of(least)).await;
            pause = PREPAID_STEP_PAUSE_MAX.min(pause * 2);
        }
    }

    /// Gives the key the caller with which a request that has failed may still succeed. False if there is none.
    fn prepare_retry(&self, error: &WireError) -> bool {
        let mut state = self.hot_key.lock();
        let Some(caller) = self.delegate.caller_for_retry(&state.caller, error) else {
            return false;
        };
        state.caller = caller;
        true
    }
}

/// The pause that an error names, if it is that of an overloaded node.
fn overload_pause(error: &WireError) -> Option<Duration> {
    (error.reason == Reason::Overloaded).then(|| error.retry_after.unwrap_or(ASK_PAUSE_MIN))
}

/// The grant in the answer to an ask.
fn admitted_in(decided: Result<Option<Decision>, WireError>) -> Result<v1::Admitted, NoGrant> {
    let failed = NoGrant::Refused(Refusal::Failed);
    match decided {
        Ok(Some(Decision::Admitted(admitted))) => Ok(admitted),
        Ok(_) => Err(failed),
        Err(error) => Err(overload_pause(&error).map_or(failed, NoGrant::Overloaded)),
    }
}
