//! What all callers share: the setting, randomness, the provider and the record.

use super::changing_provider::ChangingProvider;
use super::provider::Provider;
use super::record::{
    CrowdCall, Exchange, Expect, HttpExchange, HttpReply, Moment, Prepaid, Record, Reply, Request,
    Responded, micros, now_us,
};
use super::targets::{REQUESTS, Targets, Tenant};
use super::{SCOPED_DRAIN, Setting};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};
use serde_json::Value;
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use weir_client::Mode;
use weir_kit::history::{Arrival, Basis, Costs, End, RecordedCall};
use weir_proto::v1;

pub(super) struct Scene {
    pub(super) setting: Setting,
    pub(super) targets: Targets,
    provider: Provider,
    pub(super) changing_provider: RefCell<ChangingProvider>,
    rng: RefCell<StdRng>,
    record: RefCell<Record>,
    /// Numbers moments and admissions.
    serial: Cell<u64>,
    /// True once the targets exist ...
    is_open: watch::Sender<bool>,
    /// ... and false while those with accounts wait for an upgrade.
    has_accounts: watch::Sender<bool>,
}

/// Where a call is in the record.
#[derive(Clone, Copy)]
pub(super) struct CallId(usize);

/// Where an exchange is in the record.
#[derive(Clone, Copy)]
pub(super) struct ExchangeId(usize);

/// Likewise for one over HTTP.
#[derive(Clone, Copy)]
pub(super) struct HttpId(usize);

/// Time and choices.
impl Scene {
    pub(super) fn new(setting: &Setting) -> Scene {
        let mut rng = StdRng::seed_from_u64(setting.seed);
        Scene {
            setting: setting.clone(),
            targets: Targets::new(setting),
            provider: Provider::new(&mut rng),
            changing_provider: RefCell::default(),
            rng: RefCell::new(rng),
            record: RefCell::default(),
            serial: Cell::new(0),
            is_open: watch::Sender::new(false),
            has_accounts: watch::Sender::new(!setting.begins_at_level_3),
        }
    }

    pub(super) fn open(&self) {
        self.is_open.send_replace(true);
    }

    pub(super) async fn opened(&self) {
        // It cannot fail, because the sender is here.
        let _ = self.is_open.subscribe().wait_for(|is_open| *is_open).await;
    }

    pub(super) fn open_accounts(&self) {
        self.has_accounts.send_replace(true);
    }

    pub(super) fn has_accounts(&self) -> bool {
        *self.has_accounts.borrow()
    }

    pub(super) async fn accounts_opened(&self) {
        let _ = self.has_accounts.subscribe().wait_for(|has| *has).await;
    }

    /// True while new calls may begin.
    pub(super) fn goes_on(&self) -> bool {
        !until(self.setting.last_call()).is_zero()
    }

    /// The same for targets with scoped limits.
    pub(super) fn goes_on_scoped(&self) -> bool {
        !until(self.setting.end.saturating_sub(SCOPED_DRAIN)).is_zero()
    }

    /// True once the faults are over.
    pub(super) fn is_healed(&self) -> bool {
        until(self.setting.faults.end).is_zero()
    }

    /// The longest time that a healthy cluster takes for so many round trips.
    pub(super) fn round_trips(&self, count: u32) -> Duration {
        (self.setting.latency_max + self.setting.tick) * 2 * count
    }

    pub(super) fn draw(&self, range: Range<u64>) -> u64 {
        self.rng.borrow_mut().random_range(range)
    }

    pub(super) fn choose<T: Copy>(&self, choices: &[T]) -> Option<T> {
        choices.choose(&mut *self.rng.borrow_mut()).copied()
    }

    pub(super) fn shuffled<T, const N: usize>(&self, mut items: [T; N]) -> [T; N] {
        items.shuffle(&mut *self.rng.borrow_mut());
        items
    }

    pub(super) async fn pause_ms(&self, range: Range<u64>) {
        sleep(Duration::from_millis(self.draw(range))).await;
    }

    pub(super) fn new_admission(&self) -> String {
        format!("call-{}", self.next_serial())
    }

    /// The first ask of a new admission for one request.
    pub(super) fn new_ask(&self, target: &str, tenant: Tenant) -> v1::AdmitRequest {
        v1::AdmitRequest {
            target: target.into(),
            tenant: tenant.name.into(),
            priority: tenant.priority.into(),
            admission_id: self.new_admission(),
            attempt: 1,
            ask: 1,
            cost: [(REQUESTS.into(), 1)].into(),
            answer_within_us: micros(self.round_trips(3)),
            ..v1::AdmitRequest::default()
        }
    }

    fn next_serial(&self) -> u64 {
        self.serial.replace(self.serial.get() + 1)
    }
}

/// Recording.
impl Scene {
    pub(super) fn count(&self, event: &'static str) {
        self.add(event, 1);
    }

    pub(super) fn add(&self, event: &'static str, times: u64) {
        if times > 0 {
            *self.record.borrow_mut().counts.entry(event).or_default() += times;
        }
    }

    pub(super) fn reports_lost(&self, count: u64) {
        self.record.borrow_mut().reports_lost += count;
    }

    pub(super) fn prepaid_releases_lost(&self, count: u64) {
        self.record.borrow_mut().prepaid_releases_lost += count;
    }

    pub(super) fn responded(&self, responded: Responded) {
        self.record.borrow_mut().responses.push(responded);
    }

    fn moment(&self) -> Moment {
        Moment {
            order: self.next_serial(),
            at_us: now_us(),
        }
    }

    pub(super) fn requested(&self, node: usize, request: Request, expect: Expect) -> ExchangeId {
        let exchanges = &mut self.record.borrow_mut().exchanges;
        exchanges.push(Exchange {
            node,
            sent: self.moment(),
            request,
            expect,
            reply: None,
        });
        ExchangeId(exchanges.len() - 1)
    }

    pub(super) fn replied(&self, id: ExchangeId, reply: Reply) {
        if let Some(exchange) = self.record.borrow_mut().exchanges.get_mut(id.0) {
            exchange.reply = Some((self.moment(), reply));
        }
    }

    pub(super) fn posted(&self, node: usize, path: &'static str, body: Value) -> HttpId {
        let exchanges = &mut self.record.borrow_mut().http;
        exchanges.push(HttpExchange {
            node,
            sent: self.moment(),
            path,
            body,
            reply: None,
        });
        HttpId(exchanges.len() - 1)
    }

    pub(super) fn answered(&self, id: HttpId, reply: HttpReply) {
        if let Some(exchange) = self.record.borrow_mut().http.get_mut(id.0) {
            exchange.reply = Some((self.moment(), reply));
        }
    }

    /// Records a call, which waits until the end of the run unless it is [ended](Scene::end).
    pub(super) fn begin(
        &self,
        admission: &str,
        target: &str,
        tenant: Tenant,
        mode: Option<Mode>,
    ) -> CallId {
        let calls = &mut self.record.borrow_mut().history.calls;
        calls.push(RecordedCall {
            mode,
            end: End::Waiting {
                for_us: micros(until(self.setting.end)),
            },
            ..RecordedCall::new(admission, target, tenant.name, now_us())
        });
        CallId(calls.len() - 1)
    }

    /// What the provider's clock shows when a call arrives that is sent now.
    pub(super) fn arrival_us(&self) -> u64 {
        self.provider
            .arrival_us(now_us(), &mut *self.rng.borrow_mut())
    }

    pub(super) fn prepaid(&self, call: Prepaid) {
        self.record.borrow_mut().prepaid.push(call);
    }

    /// Sends a call of the crowd to the provider.
    pub(super) fn send_for_crowd(&self, is_ungated: bool) {
        let call = CrowdCall {
            sent_us: now_us(),
            at_us: self.arrival_us(),
            is_ungated,
        };
        self.record.borrow_mut().crowd.push(call);
        self.count(if is_ungated {
            "crowd-call-ungated"
        } else {
            "crowd-call-granted"
        });
    }

    /// Sends a call to the provider.
    pub(super) fn send(&self, id: CallId, attempt: u64, basis: Basis, costs: Costs) {
        let at_us = self.arrival_us();
        let arrival = Arrival {
            attempt,
            sent_us: now_us(),
            at_us,
            basis,
            costs,
        };
        self.amend(id, |call| call.arrivals.push(arrival));
        self.count("call-sent");
    }

    pub(super) fn end(&self, id: CallId, end: End) {
        self.amend(id, |call| call.end = end);
    }

    pub(super) fn amend(&self, id: CallId, change: impl FnOnce(&mut RecordedCall)) {
        if let Some(call) = self.record.borrow_mut().history.calls.get_mut(id.0) {
            change(call);
        }
    }

    pub(super) fn finish(&self) -> Record {
        self.record.take()
    }
}

/// How long it is until a time of the run; zero if it has come.
pub(super) fn until(at: Duration) -> Duration {
    at.saturating_sub(Duration::from_micros(now_us()))
}
