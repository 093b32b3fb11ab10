//! Follows each attempt from its first ask to what its caller has last said of it.

use super::{Moment, Observer, Range};
use crate::units::{MONEY, OUTPUT, PICO_PER_MICRO, SECOND, Tariff, Units, units_or};
use weir_admission::{
    Admit, AdmitOutcome, Admitted, Amounts, Billing, CallOutcome, Labels, Limit, Micros, Outcome,
    Policy, PriorityName, Release, Report, TenantName, WorkerOperation, WorkerOutcome,
};

/// How long a grant lasts without a word from its caller.
const GRANT_TTL: Micros = 600 * SECOND;

/// An admission id and the number of an attempt.
pub(crate) type AttemptKey = (Box<[u8]>, u64);

/// What decides in which accounts a call counts.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) tenant: TenantName,
    pub(crate) priority: PriorityName,
    pub(crate) labels: Labels,
}

/// A call that was deferred, and has had no other answer since.
pub(crate) struct Waiter {
    pub(crate) ask: Admit,
    pub(crate) since: Micros,
    /// The number of its asks since then.
    pub(crate) asks: u32,
    /// The time of its last ask.
    pub(crate) asked_at: Micros,
    pub(crate) is_wakeable: bool,
}

/// An attempt that was granted or reported.
pub(crate) struct Charge {
    pub(crate) caller: Caller,
    pub(crate) charged_at: Moment,
    pub(crate) start: Micros,
    /// The time of its grant or of its last heartbeat; `None` if it has no grant, and so no slot.
    pub(crate) last_heard: Option<Micros>,
    /// When its caller first told of its end, and when last.
    pub(crate) ended: Option<(Moment, Moment)>,
    /// The number of its calls that the ledger counts.
    pub(crate) calls: u32,
    /// The most that all its calls were charged or have used.
    pub(crate) most: Units,
    /// The units that it is billed for.
    pub(crate) used: [Range; 4],
    /// Its price in pico-USD; `None` without prices.
    pub(crate) price: Option<Range>,
    /// True once its caller has told all its use, so that its price is no estimate.
    pub(crate) is_settled: bool,
    pub(crate) is_confined: bool,
    pub(crate) is_prepaid: bool,
    is_final: bool,
    /// False under a policy that keeps no bookings open.
    can_be_corrected: bool,
    tariff: Option<Tariff>,
    /// The lower and the upper bound of one call.
    bounds: [Units; 2],
}

/// What a release or a report says.
struct End<'a> {
    outcome: CallOutcome,
    actual: &'a Amounts,
    billing: Billing,
}

/// The lower and the upper bound of a call, without its price.
pub(crate) fn bounds(cost: &Amounts, cost_max: &Amounts) -> [Units; 2] {
    let lower = units_or(cost, Units::default());
    [lower, units_or(cost_max, lower)]
}

fn has_accounts(policy: &Policy) -> bool {
    let reserves = |it: &Limit| it.estimate.is_some() || it.reserve_max.is_some();
    !policy.scoped_limits.is_empty()
        || policy.has_prices()
        || policy.provider.is_some()
        || policy.queue_max.is_some()
        || policy.limits.iter().any(reserves)
}

impl Charge {
    fn new(observer: &Observer, caller: Caller, bounds: [Units; 2], start: Micros) -> Charge {
        let mut charge = Charge {
            tariff: Tariff::of(&observer.policy, &caller.labels),
            caller,
            charged_at: observer.now,
            start,
            last_heard: None,
            ended: None,
            calls: 1,
            most: Units::default(),
            used: Default::default(),
            price: None,
            is_settled: false,
            is_confined: false,
            is_prepaid: false,
            is_final: false,
            can_be_corrected: has_accounts(&observer.policy),
            bounds,
        };
        charge.bill(bounds, None);
        charge
    }

    /// Bills the attempt for units between two `bounds`, at the tariff unless the leader has named a `price`.
    fn bill(&mut self, mut bounds: [Units; 2], price: Option<u64>) {
        let prices = (self.tariff).map(|it| bounds.map(|units| price.unwrap_or(it.price(units))));
        self.price = prices.map(|[low, high]| Range::of(low, high));
        for (units, price) in bounds.iter_mut().zip(prices.unwrap_or_default()) {
            units[MONEY] = price.div_ceil(PICO_PER_MICRO);
        }
        // Each prepaid call may be rounded up by itself.
        bounds[1][MONEY] += u64::from(self.calls.saturating_sub(1));
        self.used = std::array::from_fn(|it| Range::of(bounds[0][it], bounds[1][it]));
        self.most = std::array::from_fn(|it| self.most[it].max(bounds[1][it]));
    }

    fn bill_calls(&mut self, calls: u32) {
        self.calls = calls;
        let of_all = (self.bounds).map(|units| units.map(|it| it * u64::from(calls)));
        self.bill(of_all, None);
    }

    fn end(&mut self, now: Moment, end: &End<'_>) {
        if self.is_final {
            return;
        }
        self.ended = Some((self.ended.map_or(now, |(first, _)| first), now));
        self.is_final =
            !(self.can_be_corrected && end.billing.estimated.is_some_and(|it| it.is_open()));
        self.is_confined = end.billing.is_confined;
        let is_billed = matches!(end.outcome, CallOutcome::Ok | CallOutcome::Failed);
        if !is_billed || end.billing.is_refused {
            self.is_settled = true;
            self.bill_calls(0);
            self.calls = is_billed.into();
            return;
        }
        let mut known = self.bounds.map(|bound| units_or(end.actual, bound));
        if let Some(arrived) = end.billing.output.filter(|_| known[1][OUTPUT] > 0) {
            known[0][OUTPUT] = arrived;
        }
        self.is_settled = end.billing.estimated.is_none() && !end.actual.is_empty();
        self.bill(known, end.billing.price);
    }
}

impl Observer {
    pub(super) fn observe_call(&mut self, operation: &WorkerOperation, outcome: &Outcome) {
        let answer = match outcome {
            Outcome::Worker(answer) => Some(answer),
            _ => None,
        };
        match (operation, answer) {
            (WorkerOperation::Admit(ask), _) => self.asked(ask, answer),
            (WorkerOperation::Release(release), Some(_)) => self.released(release),
            (WorkerOperation::Report(report), Some(_)) => self.reported(report),
            (WorkerOperation::Extend(extend), Some(_)) => {
                let charge = self.charges.get_mut(&self.grants[&extend.grant]);
                charge.unwrap().last_heard = Some(self.now.time);
            }
            (WorkerOperation::Cancel(name), Some(_)) => {
                let key = (name.admission_id.clone(), name.attempt);
                self.waiting.remove(&key);
                // Workers cancel only what they have not sent. That must not be billed, whatever the answer says.
                self.refund(&key);
            }
            (WorkerOperation::Unwake(name), _) => {
                let waiter = (self.waiting).get_mut(&(name.admission_id.clone(), name.attempt));
                waiter.into_iter().for_each(|it| it.is_wakeable = false);
            }
            _ => {}
        }
    }

    fn refund(&mut self, key: &AttemptKey) {
        let unsent = End {
            outcome: CallOutcome::NotSent,
            actual: &Amounts::default(),
            billing: Billing::default(),
        };
        if let Some(charge) = self.charges.get_mut(key) {
            charge.end(self.now, &unsent);
        }
    }

    fn asked(&mut self, ask: &Admit, answer: Option<&WorkerOutcome>) {
        use AdmitOutcome::{Admitted, Deferred, Rejected};
        let key = (ask.admission_id.clone(), ask.attempt);
        let answer = match answer {
            Some(WorkerOutcome::Admit(Rejected(weir_admission::Rejected::Stale))) => return,
            Some(WorkerOutcome::Admit(answer)) => answer,
            _ => {
                self.waiting.remove(&key);
                return;
            }
        };
        if let Admitted(admitted) = answer
            && self.grants.contains_key(&admitted.grant.unwrap())
        {
            return;
        }
        // A new ask shows that the attempt's grant was not used, and takes over the place of an earlier attempt.
        self.refund(&key);
        let (since, asks) = (self.waiting.get(&key)).map_or((self.now.time, 1), |it| {
            (it.since, it.asks + ask.ask - it.ask.ask)
        });
        self.waiting.retain(|(id, _), _| *id != key.0);
        match answer {
            Admitted(admitted) => self.granted(key, ask, admitted),
            Deferred(_) => {
                let waiter = Waiter {
                    ask: ask.clone(),
                    since,
                    asks,
                    asked_at: self.now.time,
                    is_wakeable: ask.wake,
                };
                self.waiting.insert(key, waiter);
            }
            Rejected(_) => {}
        }
    }

    fn granted(&mut self, key: AttemptKey, ask: &Admit, admitted: &Admitted) {
        let mut caller = Caller::of(ask);
        if let Some(upstream) = &admitted.upstream {
            caller.labels = caller.labels.at_upstream(upstream);
        }
        let start = self.now.time + admitted.start_in;
        let mut charge = Charge::new(self, caller, bounds(&ask.cost, &ask.cost_max), start);
        charge.last_heard = Some(self.now.time);
        charge.is_prepaid = admitted.calls > 0;
        charge.bill_calls(admitted.calls.max(1));
        self.grants.insert(admitted.grant.unwrap(), key.clone());
        self.add_charge(key, charge);
    }

    fn add_charge(&mut self, key: AttemptKey, charge: Charge) {
        self.note_charged(&charge.caller);
        // A grant that was not used may still count in a shared rate, so it is kept under an attempt that nobody has.
        if let Some(unused) = self.charges.insert(key.clone(), charge) {
            let number = u64::MAX - unused.charged_at.number as u64;
            self.charges.insert((key.0, number), unused);
        }
    }

    fn released(&mut self, release: &Release) {
        if !matches!(release.outcome, CallOutcome::Ok | CallOutcome::NotSent) {
            self.last_refusal = Some(self.now.time);
        }
        let charge = self.charges.get_mut(&self.grants[&release.grant]).unwrap();
        if let Some(step) = release.prepaid.as_ref().filter(|_| !charge.is_final) {
            charge.bill_calls(step.started);
            if !step.is_last() {
                return;
            }
        }
        let end = End {
            outcome: release.outcome,
            actual: &release.actual,
            billing: release.billing,
        };
        let has_expired = charge
            .last_heard
            .is_some_and(|it| it + GRANT_TTL <= self.now.time);
        let counted = charge.calls * u32::from(has_expired);
        charge.end(self.now, &end);
        // A correction changes the price of a booking, but a count that may have been exported never falls.
        charge.calls = charge.calls.max(counted);
    }

    fn reported(&mut self, report: &Report) {
        let key = (report.admission_id.clone(), report.attempt);
        self.waiting
            .retain(|(id, attempt), _| *id != key.0 || *attempt > key.1);
        let is_unused =
            |it: &Charge| !it.is_final && (it.is_prepaid || it.caller.labels != report.labels);
        let is_new = self.charges.get(&key).is_none_or(is_unused);
        if is_new {
            self.refund(&key);
            let caller = Caller {
                tenant: report.tenant.clone(),
                priority: report.priority.clone(),
                labels: report.labels.clone(),
            };
            let start = self.now.time - report.age;
            let charge = Charge::new(self, caller, bounds(&report.cost, &report.cost_max), start);
            self.add_charge(key.clone(), charge);
        }
        let end = End {
            outcome: report.outcome,
            actual: &report.actual,
            billing: report.billing,
        };
        let charge = self.charges.get_mut(&key).unwrap();
        charge.calls = charge.calls.min(1);
        charge.end(self.now, &end);
    }

    /// The most that a call may be charged when it is granted, if it has these `labels` by then.
    pub(crate) fn need(&self, ask: &Admit, labels: &Labels) -> [Range; 4] {
        let caller = Caller {
            labels: labels.clone(),
            ..Caller::of(ask)
        };
        Charge::new(self, caller, bounds(&ask.cost, &ask.cost_max), 0).used
    }
}

impl Caller {
    pub(crate) fn of(ask: &Admit) -> Caller {
        Caller {
            tenant: ask.tenant.clone(),
            priority: ask.priority.clone(),
            labels: ask.labels.clone(),
        }
    }
}
