//! Starts the calls that have no id on prepaid grants which this node holds, if `http.prepaid` is set.
//!
//! The clients' own bookkeeping says which keys are hot, what to ask for and what to report. A key here also has the principal, who
//! owns its grants, and the time that its callers need from the answer until they send. No call starts unless that much of the
//! grant's reply window is left, and each counts as sent at the end of that time.
//!
//! | file | job |
//! |---|---|
//! | `hot_key.rs` | The task of a hot key, which sends its asks and steps. |
//! | `running.rs` | The calls that have started and are not yet released. |
//! | `settle.rs` | Takes a release or an extension to the node that has the call, and applies it there. |
//!
//! # Only what is free
//!
//! No ask for a prepaid grant takes a place in the queue, and no call waits for one. A call that finds no cached grant asks singly. So
//! while a limit binds, calls have their places, their deadlines and the reasons of their refusals as without this module.
//!
//! # Regions
//!
//! If the cluster spans regions, asks and steps go through this node's branch, like all its requests. The branch relays an ask
//! if the target lends no blocks, and otherwise answers with an ordinary grant, after which the key's calls ask singly.
//!
//! # The cap is safe whatever is lost
//!
//! The rules count a whole grant until this node reports less. A release that is lost, a step that is lost and a node that dies
//! therefore leave estimates charged, and never free what was used.
//!
//! # Bills
//!
//! From feature level 5 the cache prices each call when it ends, and a step has the totals. Those never fall, so a call that ends
//! without its use, because its release is late or it has started background work, stays in the total of estimates.

mod hot_key;
mod running;
mod settle;

use self::hot_key::HotKey;
use self::running::Running;
use super::admit::{Admitting, Permit};
use super::seal::{Grant, PrepaidCall};
use super::{Delegate, lock, micros};
use crate::limits::{PREPAID_CALL_FOR, PREPAID_SWEEP_EVERY};
use std::sync::{Arc, Mutex, Once};
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;
use weir_admission::Micros;
use weir_client::Outcome;
use weir_client::prepaid::{self, Costs, Miss, PrepaidKey, Table};
use weir_proto::frame::CallTerms as _;
use weir_proto::v1;

/// A node's state for prepaid calls. Its locks are taken in this order: `keys`, that of a key, `running`.
pub(super) struct Prepaid {
    /// Tells this run of the node from its earlier ones, whose calls had the same numbers.
    run: u64,
    origin: Instant,
    keys: Mutex<Table<Arc<HotKey>>>,
    running: Mutex<Running<Started>>,
    /// The tasks for which a graceful stop waits.
    tasks: TaskTracker,
    /// Limits the warning that a call cannot be prepaid here to the first such call.
    warned: Once,
}

/// A call, and the key on whose cache it has started.
struct Started {
    hot_key: Arc<HotKey>,
    permit: prepaid::Permit,
}

impl Prepaid {
    pub(super) fn new(run: u64) -> Arc<Prepaid> {
        let tasks = TaskTracker::new();
        // A closed tracker still takes tasks, and `wait` ends whenever it has none.
        tasks.close();
        Arc::new(Prepaid {
            run,
            origin: Instant::now(),
            keys: Mutex::default(),
            running: Mutex::default(),
            tasks,
            warned: Once::new(),
        })
    }

    fn now(&self) -> Micros {
        micros(self.origin.elapsed())
    }
}

impl Admitting<'_> {
    /// Starts the call on a cached grant. `None` if it has to ask singly, which also tells it what may be wrong with it.
    pub(super) fn start_prepaid(&self) -> Option<Permit> {
        let (delegate, terms) = (self.delegate, &self.terms);
        let prepaid = delegate.prepaid.as_ref()?;
        // The frontend has authenticated this very request.
        let is_allowed = self.caller.allows(&terms.target, &terms.tenant)
            && self.caller.allows_priority(&terms.priority)
            && !self.caller.is_confined();
        // A prepaid grant is for one upstream, and each routed call gets its own choice.
        let is_routed = terms.routing().is_some();
        if !is_allowed || is_routed || self.identity.is_named() || terms.dry_run {
            return None;
        }
        let (hot_key, costs) = self.hot_key(prepaid)?;
        let mut state = hot_key.lock();
        state.caller.clone_from(self.caller);
        let mut running = lock(&prepaid.running);
        if running.is_full() && !self.is_never_released {
            return None;
        }
        let (at, now) = (Instant::now(), prepaid.now());
        let permit = match state.cache.start(&costs, now) {
            Ok(permit) => permit,
            Err(Miss::Single | Miss::Dry) => return None,
            Err(Miss::First(ask)) => {
                hot_key.ask(*ask, true);
                return None;
            }
        };
        // Asking singly instead would add to the very lag that delays a proxy's answer.
        (state.cache).note_sent_by(&permit, now + micros(self.time_to_send()));
        delegate.metrics.prepaid.calls.inc();
        let admitted = v1::Admitted {
            charged: state.cache.charged(&permit),
            would_hold: permit.would_hold().unwrap_or_default().to_owned(),
            expires_in_us: u64::from(state.is_priced) * micros(PREPAID_CALL_FOR),
            ..v1::Admitted::default()
        };
        let grant = state.cache.grant_of(&permit);
        let number = if self.is_never_released {
            let _no_step = state
                .cache
                .end_with_bill(permit, Outcome::Ok.into(), || now);
            None
        } else {
            let hot_key = hot_key.clone();
            delegate.metrics.prepaid.running.inc();
            Some(running.add(Started { hot_key, permit }, now))
        };
        drop(running);
        drop(state);
        let sealed = number.map(|number| self.sealed(prepaid, number, grant));
        Some(Permit {
            grant: sealed.unwrap_or_default(),
            at,
            send_within: self.send_within,
            admitted,
            is_ungated: false,
            is_prepaid: true,
        })
    }

    /// The call's key, if that is hot or becomes so now, and its costs.
    fn hot_key(&self, prepaid: &Arc<Prepaid>) -> Option<(Arc<HotKey>, Costs)> {
        let (delegate, terms) = (self.delegate, &self.terms);
        let scope = format!("{} {}", micros(self.send_within), self.caller.owner());
        let mut keys = lock(&prepaid.keys);
        let unknown = match keys.find(&scope, terms) {
            Ok((hot_key, costs)) => return Some((hot_key.clone(), costs)),
            Err(unknown) => unknown,
        };
        // Looked at under the lock, so that a stop finds every key.
        if !keys.count(unknown, prepaid.now()) || delegate.stopping.is_cancelled() {
            return None;
        }
        let mut dimensions = terms.cost.keys().chain(terms.cost_max.keys());
        if !dimensions.all(|it| it.is_ascii()) {
            drop(keys);
            prepaid.warned.call_once(|| {
                let target_name = &terms.target;
                let why =
                    "the name of a dimension is not ASCII, and may be charged in another spelling";
                tracing::warn!(target_name, why, "http.prepaid has no effect on some calls");
            });
            return None;
        }
        let ask = v1::AdmitRequest {
            ask: 1,
            ..terms.clone()
        };
        delegate.handler.vet_ask(self.caller, ask.into()).ok()?;
        let key = Arc::new(PrepaidKey::new(&scope, terms));
        let costs = key.costs_of(&scope, terms)?;
        let hot_key = HotKey::start(self, prepaid, (unknown, key.clone()), &costs);
        keys.insert(unknown, key, hot_key.clone());
        Some((hot_key, costs))
    }

    fn sealed(&self, prepaid: &Prepaid, number: u64, grant: Option<v1::Grant>) -> String {
        let call = PrepaidCall {
            node: self.delegate.shards.identity().node.0,
            run: prepaid.run,
            number,
            owner: self.caller.owner().to_string(),
            grant,
        };
        self.delegate.seal.write(&Grant {
            target: self.terms.target.clone(),
            prepaid: Some(Box::new(call)),
            ..Grant::default()
        })
    }
}

impl Delegate {
    /// Ends the calls that nobody has released in time. Never resolves if calls are prepaid.
    pub(super) async fn expire_prepaid(self: Arc<Self>) {
        while let Some(prepaid) = &self.prepaid {
            sleep(PREPAID_SWEEP_EVERY).await;
            let expired = lock(&prepaid.running).expire(prepaid.now());
            self.end_unreleased(expired);
        }
    }

    /// Lets no further call start, and has all grants returned. The calls that still run keep their estimates.
    pub(super) fn close_prepaid(&self) {
        let Some(prepaid) = &self.prepaid else { return };
        for hot_key in lock(&prepaid.keys).entries() {
            hot_key.lock().cache.close(prepaid.now());
        }
        let running = lock(&prepaid.running).expire(Micros::MAX);
        self.end_unreleased(running);
    }

    /// After [`Delegate::stop`], resolves when the cluster has taken back all that this node had not used.
    pub(crate) async fn prepaid_returned(&self) {
        if let Some(prepaid) = &self.prepaid {
            prepaid.tasks.wait().await;
        }
    }

    fn end_unreleased(&self, calls: Vec<Started>) {
        for call in calls {
            self.metrics.prepaid.unreleased.inc();
            let _no_step = call.end(Outcome::Ok.into(), None);
        }
    }
}
