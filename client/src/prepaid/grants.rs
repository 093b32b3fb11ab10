//! The grants of one key, their windows, and when their steps are due.
//!
//! A grant is *open* while calls may start on it. Calls that have started may be checked again until its window ends or its
//! first step is sent, which tells the time of the last check. It is forgotten with the step that follows its last call.

use super::billing::Bill;
use super::sums::Sums;
use super::{Biller, CallBill, Costs, PrepaidKey, Used};
use crate::Outcome;
use crate::call::guard::release_of;
use crate::limits::{PREPAID_EXTEND_EVERY_US, PREPAID_REFUSAL_LEAD_US, PREPAID_STEP_EVERY_US};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use weir_admission::planted::Bug;
use weir_admission::{DimensionName, Micros};
use weir_proto::v1::{self, ProviderResponse, ReleaseRequest};
use weir_usage::Ended;

/// A prepaid grant whose start has come.
#[derive(Clone, Debug)]
pub struct Granted {
    /// The grant's id, from the answer.
    pub grant: v1::Grant,
    /// The number of calls that the answer has prepaid; at least 1.
    pub calls: u32,
    /// The units that the answer has charged for all calls together, by dimension.
    pub charged: BTreeMap<String, u64>,
    /// The answer's reply window.
    pub reply_window_us: Micros,
    /// The answer's validity, within which the calls may start.
    pub validity_us: Micros,
    /// The limit that would have held the ask if it were enforced, if the answer names one.
    pub would_hold: Option<Arc<str>>,
    /// The time since the ask that it answers was sent, less `start_in_us`. Too small a value breaks the cap.
    pub late_us: Micros,
    /// What bills its calls one by one; `None` if the cluster prices their sums.
    pub biller: Option<Arc<Biller>>,
}

/// A call that has started on a prepaid grant. Give it back with [`super::GrantCache::end_with_bill`].
#[derive(Debug)]
#[must_use = "its grant lives until it is ended"]
pub struct Permit {
    serial: u64,
    costs: Costs,
    would_hold: Option<Arc<str>>,
    is_billed: bool,
}

impl Permit {
    /// The first limit with `enforce = false` that would have held its grant.
    pub fn would_hold(&self) -> Option<&str> {
        self.would_hold.as_deref()
    }

    /// True if the call's grant has a [`Biller`].
    pub fn is_billed(&self) -> bool {
        self.is_billed
    }

    /// Whether the call may have output; `None` if its costs do not say.
    pub fn allows_output(&self, key: &PrepaidKey) -> Option<bool> {
        let names = [DimensionName::OUTPUT_TOKENS, DimensionName::OUTPUT];
        let index = names.into_iter().find_map(|it| key.index_of(it))?;
        Some(*self.costs.max.get(index)? > 0)
    }
}

/// How a call has ended.
#[derive(Debug)]
pub struct End {
    /// The call's outcome. With a response, it is the caller's own reading of that.
    pub outcome: Outcome,
    /// Valid amounts. In other dimensions the call counts for its part of the charge. With a [`Biller`], these are only what
    /// the caller has stated.
    pub used: Used,
    /// What the response says of the call's use, for a [`Biller`].
    pub ended: Option<Box<Ended>>,
    /// The provider's response, whose usage is not read here. If it is partial, the call counts for at least its part
    /// of the charge.
    pub response: Option<Box<ProviderResponse>>,
}

impl From<Outcome> for End {
    fn from(outcome: Outcome) -> End {
        End {
            outcome,
            used: Used::default(),
            ended: None,
            response: None,
        }
    }
}

/// Why no call was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lack {
    Empty,
    /// The call does not fit a grant that is still whole.
    TooLarge,
}

struct Live {
    id: v1::Grant,
    would_hold: Option<Arc<str>>,
    sums: Sums,
    bill: Option<Bill>,
    received_at: Micros,
    late_at_first: Micros,
    window: Micros,
    /// No call starts from this time, and none is sent from the next.
    closes_at: Micros,
    ends_at: Micros,
    last_sent_at: Micros,
    is_open: bool,
    /// True once no call may be sent any more, whatever the time.
    is_sealed: bool,
    steps: u32,
    stepped_at: Micros,
    due_at: Micros,
    /// No step becomes due before this. One that overtook that of an error would make the cluster ignore its Retry-After.
    not_before: Micros,
    /// The newest call since the last step; one with a response is preferred.
    sample: Option<(Outcome, Option<Box<ProviderResponse>>)>,
}

#[derive(Default)]
pub(super) struct Grants {
    /// The time that a call needs from its start or check until it is sent.
    margin: Micros,
    /// There is one for each running call at most, beside the open ones.
    live: BTreeMap<u64, Box<Live>>,
    /// The oldest first.
    open: VecDeque<u64>,
    due: BTreeSet<(Micros, u64)>,
    received: u64,
    /// Calls started and granted, of the grants whose time ran out since these were last taken.
    pub(super) expired: Vec<(u64, u64)>,
    /// Set when a step has become due earlier than was known.
    pub(super) has_news: bool,
}

impl Grants {
    pub(super) fn new(margin: Micros) -> Grants {
        Grants {
            margin,
            ..Grants::default()
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.live.is_empty()
    }

    /// Adds a grant for calls that each cost `each`. False if it has come too late for any.
    pub(super) fn add(
        &mut self,
        key: &PrepaidKey,
        granted: Granted,
        each: &Costs,
        now: Micros,
    ) -> bool {
        // Our clock may be slow.
        let left = granted.reply_window_us.saturating_sub(granted.late_us) / 12 * 11;
        let left = left << (3 * u8::from(Bug::PrepaidOutlivesWindow.is_planted()));
        // The last calls should still be current when they reach their socket.
        let spare = self.margin.max(granted.validity_us.min(left) / 8);
        let closes_at = now + left.saturating_sub(spare);
        let live = Live {
            id: granted.grant,
            would_hold: granted.would_hold,
            sums: Sums::new(granted.calls.max(1), each, granted.charged),
            bill: granted.biller.map(|it| Bill::new(it, key)),
            received_at: now,
            late_at_first: granted.late_us,
            window: granted.reply_window_us,
            closes_at,
            ends_at: now + left,
            last_sent_at: now,
            is_open: true,
            is_sealed: false,
            steps: 0,
            stepped_at: now,
            due_at: closes_at,
            not_before: 0,
            sample: None,
        };
        self.received += 1;
        self.live.insert(self.received, Box::new(live));
        self.open.push_back(self.received);
        self.due.insert((closes_at, self.received));
        now < closes_at
    }

    /// Starts a call on the oldest grant that it fits, and closes those before it.
    #[inline]
    pub(super) fn start(&mut self, costs: &Costs, now: Micros) -> Result<Permit, Lack> {
        loop {
            let serial = *self.open.front().ok_or(Lack::Empty)?;
            let live = self.live.get_mut(&serial).ok_or(Lack::Empty)?;
            if now < live.closes_at {
                if live.sums.start(costs) {
                    live.last_sent_at = live.last_sent_at.max(now + self.margin);
                    let permit = Permit {
                        serial,
                        costs: *costs,
                        would_hold: live.would_hold.clone(),
                        is_billed: live.bill.is_some(),
                    };
                    if live.sums.started() == live.sums.calls() {
                        self.close(serial, now);
                    }
                    return Ok(permit);
                }
                if live.sums.started() == 0 {
                    return Err(Lack::TooLarge);
                }
            }
            self.close(serial, now);
        }
    }

    /// True if the call may be sent now.
    pub(super) fn check(&mut self, permit: &Permit, now: Micros) -> bool {
        let sent_at = now + self.margin;
        let live = self.live.get_mut(&permit.serial);
        let Some(live) = live.filter(|it| !it.is_sealed && sent_at < it.ends_at) else {
            return false;
        };
        live.last_sent_at = live.last_sent_at.max(sent_at);
        true
    }

    pub(super) fn note_sent_by(&mut self, permit: &Permit, sent_by: Micros) {
        if let Some(live) = self.live.get_mut(&permit.serial) {
            live.last_sent_at = live.last_sent_at.max(sent_by);
        }
    }

    pub(super) fn id_of(&self, permit: &Permit) -> Option<v1::Grant> {
        Some(self.live.get(&permit.serial)?.id)
    }

    pub(super) fn charge_of(&self, key: &PrepaidKey, permit: &Permit) -> BTreeMap<String, u64> {
        let live = self.live.get(&permit.serial);
        live.map_or_else(BTreeMap::new, |it| it.sums.charge_of(key, 1, &permit.costs))
    }

    /// Returns the serial number of the call's grant, and the call's bill if it has one.
    #[inline]
    pub(super) fn end(
        &mut self,
        key: &PrepaidKey,
        permit: Permit,
        mut end: End,
    ) -> (u64, Option<CallBill>) {
        let serial = permit.serial;
        let Some(live) = self.live.get_mut(&serial) else {
            return (serial, None);
        };
        let bill = live.bill.as_mut();
        let bill = bill.and_then(|it| it.add(key, &permit.costs, &mut end));
        let is_partial = end.response.as_ref().is_some_and(|it| it.partial);
        live.sums
            .end(key, &permit.costs, &end.outcome, &mut end.used, is_partial);
        let is_sampled = match end.outcome {
            Outcome::NotSent => false,
            Outcome::Throttled { .. } => true,
            Outcome::Ok | Outcome::Failed => {
                let is_answered = end.response.as_ref().is_some_and(|it| it.status > 0);
                is_answered || !matches!(live.sample, Some((_, Some(_))))
            }
        };
        if is_sampled {
            live.sample = Some((end.outcome, end.response));
        }
        if !live.is_open && !live.sums.is_running() {
            self.due_by(serial, 0);
        } else if live.steps > 0 {
            let at = live.stepped_at + PREPAID_STEP_EVERY_US;
            self.due_by(serial, at);
        }
        (serial, bill)
    }

    fn close(&mut self, serial: u64, now: Micros) {
        self.open.retain(|it| *it != serial);
        let Some(live) = self.live.get_mut(&serial).filter(|it| it.is_open) else {
            return;
        };
        live.is_open = false;
        if now >= live.closes_at {
            self.expired.push((live.sums.started(), live.sums.calls()));
        }
        // Short calls end before the window does, and then one step is enough.
        let is_running = live.sums.is_running();
        let at = if is_running { live.ends_at } else { now };
        self.set_due(serial, at);
        self.has_news = true;
    }

    /// Lets no further call start or be sent, and makes a step due for every grant that has something to tell.
    pub(super) fn seal_all(&mut self, now: Micros) {
        self.open.clear();
        let mut told = Vec::new();
        for (serial, live) in &mut self.live {
            (live.is_open, live.is_sealed) = (false, true);
            if live.steps == 0 || live.sample.is_some() || !live.sums.is_running() {
                told.push(*serial);
            }
        }
        for serial in told {
            self.due_by(serial, now);
        }
    }

    /// Lets no further call be sent on any grant, like `seal_all`, and lets no step wait for an earlier one.
    pub(super) fn flush(&mut self, now: Micros) {
        self.live.values_mut().for_each(|it| it.not_before = 0);
        self.seal_all(now);
    }

    /// Lets no further call start, but those that have may still be sent.
    pub(super) fn close_all(&mut self, now: Micros) {
        while let Some(serial) = self.open.pop_front() {
            self.close(serial, now);
        }
    }

    fn due_by(&mut self, serial: u64, at: Micros) {
        let Some(live) = self.live.get(&serial) else {
            return;
        };
        let at = at.max(live.not_before);
        if at < live.due_at {
            self.set_due(serial, at);
            self.has_news = true;
        }
    }

    fn set_due(&mut self, serial: u64, at: Micros) {
        if let Some(live) = self.live.get_mut(&serial) {
            self.due.remove(&(live.due_at, serial));
            self.due.insert((at, serial));
            live.due_at = at;
        }
    }

    pub(super) fn due_at(&self) -> Option<Micros> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Closes the grants whose time is over, and returns the next step that is due.
    pub(super) fn next_step(&mut self, key: &PrepaidKey, now: Micros) -> Option<ReleaseRequest> {
        loop {
            let (_, serial) = *self.due.first().filter(|(at, _)| *at <= now)?;
            if !self.live.get(&serial)?.is_open {
                return self.step(key, serial, now);
            }
            self.close(serial, now);
        }
    }

    /// Seals a grant, and returns its step.
    pub(super) fn step(
        &mut self,
        key: &PrepaidKey,
        serial: u64,
        now: Micros,
    ) -> Option<ReleaseRequest> {
        self.open.retain(|it| *it != serial);
        let live = self.live.get_mut(&serial)?;
        (live.is_open, live.is_sealed) = (false, true);
        (live.steps, live.stepped_at) = (live.steps.saturating_add(1), now);
        let (actual, mut report) = live.sums.report(key, live.steps);
        report.bill = live.bill.as_ref().map(|it| it.totals(key));
        let (outcome, response) = live.sample.take().unwrap_or((Outcome::NotSent, None));
        let has_status = response.as_ref().is_some_and(|it| it.status > 0);
        let is_error = matches!(outcome, Outcome::Failed) && has_status;
        if is_error || matches!(outcome, Outcome::Throttled { .. }) {
            live.not_before = now + PREPAID_REFUSAL_LEAD_US;
        }
        // One more for the fractions that the clock's readings have lost.
        let since = (live.last_sent_at - live.received_at).saturating_mul(12) / 11 + 2;
        let request = ReleaseRequest {
            target: key.target().to_owned(),
            grant: Some(live.id),
            sent_late_us: (live.late_at_first + since).min(live.window).max(1),
            prepaid: Some(Box::new(report)),
            ..release_of(outcome, actual, response)
        };
        if live.sums.is_running() {
            self.set_due(serial, now + PREPAID_EXTEND_EVERY_US);
        } else {
            self.due.remove(&(live.due_at, serial));
            self.live.remove(&serial);
        }
        Some(request)
    }

    /// The cached calls that will still be there when a grant comes that is asked for now, and when that next changes.
    pub(super) fn available(&self, lead: Micros, now: Micros) -> (u64, Option<Micros>) {
        let open = self.open.iter().filter_map(|it| self.live.get(it));
        let lasting = open.filter_map(|it| {
            let stale_at = it.closes_at - lead.min((it.closes_at - it.received_at) / 2);
            (now < stale_at).then(|| (it.sums.calls_left(), stale_at))
        });
        lasting.fold((0, None), |(sum, first), (calls, at)| {
            (sum + calls, Some(first.map_or(at, |it: Micros| it.min(at))))
        })
    }
}
