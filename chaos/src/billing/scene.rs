//! What these callers share: the setting, randomness and the record.

use super::provider::{Handled, Request};
use super::record::{BilledCall, Bills, Keeper};
use super::tariff::Model;
use super::{Ending, LAST_CALL, LATE_ENDS, Route, Setting, UNGATED_CALLS_END};
use crate::workload::record::now_us;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};
use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::sleep;

/// When bursts of prepaid calls begin, in seconds. The last one meets a healthy cluster.
pub(super) const BURSTS_AT_S: [u64; 3] = [2, 21, 45];
/// How long a burst lasts.
pub(super) const BURST: Duration = Duration::from_millis(900);
/// One in so many prepaid calls is dealt an ending, and the others are served. Each refusal ends a grant.
const PREPAID_DEALT_EVERY: u64 = 3;

pub(super) struct Scene {
    pub(super) setting: Setting,
    /// `host:port` of each node's client API.
    pub(super) endpoints: Vec<String>,
    /// True once the target exists.
    pub(super) is_open: Cell<bool>,
    rng: RefCell<StdRng>,
    /// The endings that are left to deal, so that a run misses none.
    decks: RefCell<BTreeMap<Route, Vec<Ending>>>,
    bills: RefCell<Bills>,
    serial: Cell<u64>,
}

/// A call that the provider has handled, and whose end the cluster has yet to learn.
pub(super) struct Started {
    pub(super) route: Route,
    pub(super) ending: Ending,
    pub(super) handled: Handled,
    tenant: String,
    /// Its position among the tenant's calls.
    position: usize,
}

impl Scene {
    pub(super) fn new(setting: Setting, endpoints: Vec<String>) -> Scene {
        Scene {
            rng: RefCell::new(StdRng::seed_from_u64(setting.seed)),
            setting,
            endpoints,
            is_open: Cell::new(false),
            decks: RefCell::default(),
            bills: RefCell::default(),
            serial: Cell::new(0),
        }
    }

    /// True while new calls may begin.
    pub(super) fn goes_on(&self) -> bool {
        now() < LAST_CALL
    }

    pub(super) fn draw(&self, range: Range<u64>) -> u64 {
        self.rng.borrow_mut().random_range(range)
    }

    /// The index of a random node.
    pub(super) fn any_node(&self) -> usize {
        self.rng.borrow_mut().random_range(0..self.endpoints.len())
    }

    pub(super) async fn pause_ms(&self, range: Range<u64>) {
        sleep(Duration::from_millis(self.draw(range))).await;
    }

    pub(super) fn next_serial(&self) -> u64 {
        self.serial.replace(self.serial.get() + 1)
    }

    /// A new tenant, and its request.
    pub(super) fn new_tenant(&self, prepayer: Option<Keeper>) -> (String, Request) {
        let name = format!("t{}", self.next_serial());
        self.bills()
            .tenants
            .entry(name.clone())
            .or_default()
            .prepayer = prepayer;
        // A prepaid grant brings only the prices of the request's name.
        let mut models = Model::ALL.to_vec();
        models.retain(|it| prepayer.is_none() || *it != Model::Renamed);
        // Only a burst at a healthy cluster is sure to be settled exactly, and a guessed price would waste that.
        let is_exact = prepayer.is_some() && now() >= self.setting.healed_at;
        models.retain(|it| !is_exact || *it != Model::Unlisted);
        let model = models.choose(&mut *self.rng.borrow_mut()).copied();
        (name, Request::draw(self, model.unwrap_or(Model::Chat)))
    }

    /// The ending of the next call on a route. A call of a burst that has to ask singly is served.
    pub(super) fn deal(&self, route: Route, is_in_burst: bool) -> Ending {
        let is_prepaid = matches!(route, Route::LibraryPrepaid | Route::HttpPrepaid);
        if is_in_burst && !(is_prepaid && self.draw(0..PREPAID_DEALT_EVERY) == 0) {
            return Ending::Served;
        }
        let mut decks = self.decks.borrow_mut();
        let deck = decks.entry(route).or_default();
        if deck.is_empty() {
            *deck = route.endings();
            deck.shuffle(&mut *self.rng.borrow_mut());
        }
        deck.pop().unwrap_or(Ending::Served)
    }

    /// Hands a call to the provider, and records it.
    pub(super) fn start(
        &self,
        (tenant, request): (&str, &Request),
        (route, ending): (Route, Ending),
        start: Keeper,
    ) -> Started {
        let handled = request.send(self, ending);
        let mut bills = self.bills();
        let calls = &mut bills.tenants.entry(tenant.into()).or_default().calls;
        calls.push(BilledCall {
            route,
            ending,
            invoice: handled.invoice,
            due: handled.due.clone(),
            bounds: request.bounds(),
            start,
            end: None,
        });
        Started {
            route,
            ending,
            handled,
            tenant: tenant.into(),
            position: calls.len() - 1,
        }
    }

    /// Records an ask that may have been granted, although its caller will never know.
    pub(super) fn unanswered(&self, whose: (&str, &Request), route: Route) {
        self.start(whose, (route, Ending::Unanswered), Keeper::Unsure);
    }

    /// Changes what is recorded of a call.
    pub(super) fn amend(&self, started: &Started, change: impl FnOnce(&mut BilledCall)) {
        let mut bills = self.bills();
        let tenant = bills.tenants.get_mut(&started.tenant);
        if let Some(call) = tenant.and_then(|it| it.calls.get_mut(started.position)) {
            change(call);
        }
    }

    /// Waits until it is time for a call's last answer.
    pub(super) async fn wait_for_end(&self, started: &Started) {
        let is_late = started.ending == Ending::Late
            || (started.ending == Ending::Background && self.draw(0..2) == 0);
        // A caller that reports by itself has told the cluster of a late call's start, which fixes the prices.
        let has_prices = started.route.is_gated() || started.route == Route::HttpReported;
        match (is_late, has_prices) {
            (false, _) => self.pause_ms(1..100).await,
            (true, true) => self.wait_until(LATE_ENDS).await,
            // The report of its start may be lost, and a first report gets the prices of the moment.
            (true, false) => self.wait_until(UNGATED_CALLS_END).await,
        }
    }

    /// Waits until it is time to repeat a call's end: at once, or long after all retries have ended.
    pub(super) async fn wait_for_repeat(&self, started: &Started) {
        match (self.draw(0..3), started.route == Route::HttpUngated) {
            (0, _) => {}
            (_, false) => self.wait_until(LATE_ENDS).await,
            // If a node has lost the first end, this becomes the call's first report.
            (_, true) => self.wait_until(UNGATED_CALLS_END).await,
        }
    }

    async fn wait_until(&self, time: Duration) {
        sleep_until(time).await;
        self.pause_ms(0..500).await;
    }

    pub(super) fn bills(&self) -> RefMut<'_, Bills> {
        self.bills.borrow_mut()
    }

    pub(super) fn finish(&self) -> Bills {
        self.bills.take()
    }
}

/// The time since the run began.
pub(super) fn now() -> Duration {
    Duration::from_micros(now_us())
}

pub(super) async fn sleep_until(time: Duration) {
    sleep(time.saturating_sub(now())).await;
}
