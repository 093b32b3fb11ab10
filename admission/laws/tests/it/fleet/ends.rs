//! How a worker sends a call, and tells what has become of it.

use super::Fleet;
use super::leader::leaders_price;
use crate::scenario::{DrawnCall, Ending};
use crate::units::{
    MINUTE, MS, OUTPUT, SECOND, UPSTREAMS, Units, amounts, index_of, units_or, value,
};
use weir_admission::{
    Admit, Admitted, Amounts, Billing, CallOutcome, EstimateCause, Extend, Labels, Micros,
    PrepaidBill, PrepaidUse, Release, Report, Response, Verdict,
};

/// What a call costs beyond its plain prices if it has a fee, in pico-USD.
const FEE: u64 = 9_000_000;

/// A call on its way to the provider.
struct Sent {
    call: DrawnCall,
    ask: Admit,
    /// The call's labels, with the upstream that it goes to.
    labels: Labels,
    /// What the call uses if it is served, in the dimensions that its ask names.
    usage: Amounts,
}

impl Sent {
    fn units(&self) -> Units {
        units_or(&self.usage, Units::default())
    }
}

impl Fleet<'_> {
    fn sent(&self, worker: usize, upstream: Option<&str>) -> Sent {
        let (call, ask) = self.current(worker);
        let output = match call.ending {
            Ending::Overrun => 3 * call.output.1.unwrap_or(call.output.0),
            _ => call.output.0,
        };
        let usage = ask.cost.iter().map(|(it, units)| match index_of(it) {
            OUTPUT => (OUTPUT, output),
            index => (index, units),
        });
        let at_upstream = upstream.map(|it| ask.labels.at_upstream(&value(it)));
        Sent {
            labels: at_upstream.unwrap_or_else(|| ask.labels.clone()),
            usage: amounts(usage),
            call,
            ask,
        }
    }

    pub(super) fn send_granted(&mut self, worker: usize, admitted: &Admitted) {
        let sent = self.sent(worker, admitted.upstream.as_ref().map(|it| it.as_str()));
        let mut release = Release {
            target: sent.ask.target.clone(),
            principal: sent.ask.principal.clone(),
            grant: admitted.grant.unwrap(),
            actual: sent.usage.clone(),
            outcome: CallOutcome::Ok,
            sent_late: (sent.ask.answer_within > 0).then_some(MS),
            response: None,
            prepaid: None,
            billing: Billing::default(),
        };
        release.billing.is_confined = self.scenario.workers[worker].is_confined;
        let mut ends_in = admitted.start_in + sent.call.duration;
        if admitted.calls > 0 {
            ends_in += admitted.reply_window;
            self.release_in_steps(worker, &sent, (admitted, ends_in), &release);
            return self.go_on(worker, ends_in);
        }
        ends_in = admitted.start_in + self.finish(worker, &sent, admitted.start_in, &mut release);
        let beats = (1..).map(|nth| nth * admitted.extend_every);
        for after in beats.take_while(|after| (1..ends_in).contains(after)) {
            let heartbeat = Extend {
                target: release.target.clone(),
                principal: release.principal.clone(),
                grant: release.grant,
                sent_late: release.sent_late,
            };
            self.tell(worker, after, heartbeat);
        }
        match sent.call.ending {
            Ending::NeverReleased => {}
            Ending::ReleasedAfterExpiry => self.tell(worker, 11 * MINUTE, release),
            Ending::Background if release.outcome == CallOutcome::Ok => {
                let mut first = release.clone();
                (first.actual, first.billing.price) = (Amounts::default(), None);
                first.billing.estimated = Some(EstimateCause::Background);
                self.tell(worker, ends_in, first);
                self.tell(worker, ends_in + 25 * SECOND, release);
            }
            _ => self.tell(worker, ends_in, release),
        }
        self.go_on(worker, ends_in);
    }

    /// Lets a call run from `start_in` on, and enters its end in its `release`. Returns how long it takes.
    fn finish(
        &mut self,
        worker: usize,
        sent: &Sent,
        start_in: Micros,
        release: &mut Release,
    ) -> Micros {
        let (mut duration, ending) = (sent.call.duration, sent.call.ending);
        let mut response = Response {
            counted: sent.usage.clone(),
            headers_after: duration,
            ..Response::default()
        };
        match ending {
            Ending::NotSent => {
                (release.outcome, release.actual) = (CallOutcome::NotSent, Amounts::default());
                return MS;
            }
            Ending::TimedOut => (response.verdict, response.is_fault) = (Verdict::Failed, true),
            Ending::Throttled => (response.verdict, response.wait) = (Verdict::Throttled, SECOND),
            _ if self.policy().provider.is_some() => {
                let arrival = (self.now + start_in, &sent.labels);
                (self.provider).respond(arrival, sent.units(), &mut response);
                duration = response.headers_after;
            }
            _ => {}
        }
        release.outcome = response.outcome();
        if response.verdict != Verdict::Ok || ending == Ending::WithoutUsage {
            (release.actual, response.counted) = Default::default();
            release.billing.is_refused = response.verdict == Verdict::Overloaded;
            release.billing.is_whole = release.billing.is_refused;
        } else if ending == Ending::Stopped {
            let input = sent.usage.iter().map(|(it, units)| (index_of(it), units));
            release.actual = amounts(input.filter(|(index, _)| *index != OUTPUT));
            release.billing.estimated = Some(EstimateCause::Partial);
            release.billing.output = Some(sent.units()[OUTPUT]);
            response.is_partial = true;
        } else {
            let fee = FEE * u64::from(ending == Ending::ServedWithFee);
            release.billing.price =
                leaders_price(self.policy(), &sent.labels, sent.units(), fee > 0)
                    .map(|it| it + fee);
        }
        response.reporter = worker as u64;
        release.response = (self.policy().provider.as_ref()).map(|_| Box::new(response));
        duration
    }

    /// Starts all but one of the calls of a prepaid grant, which end in `ends_in`.
    fn release_in_steps(
        &mut self,
        worker: usize,
        sent: &Sent,
        (admitted, ends_in): (&Admitted, Micros),
        release: &Release,
    ) {
        if sent.call.ending == Ending::NeverReleased {
            return;
        }
        let started = (admitted.calls - 1).max(1);
        let of_all = |one: &Amounts| {
            amounts((one.iter()).map(|(it, units)| (index_of(it), units * u64::from(started))))
        };
        let first = PrepaidUse {
            step: 1,
            started,
            ..PrepaidUse::default()
        };
        let price = leaders_price(
            self.policy(),
            &sent.labels,
            sent.units(),
            worker.is_multiple_of(2),
        );
        let last = PrepaidUse {
            step: 2,
            ended: started,
            reported: started,
            cost: of_all(&sent.ask.cost),
            cost_max: of_all(&sent.ask.cost_max),
            used: of_all(&sent.usage),
            bill: price.map(|it| PrepaidBill {
                settled: it * u64::from(started),
                ..PrepaidBill::default()
            }),
            ..first.clone()
        };
        for (after, step) in [(ends_in - sent.call.duration, first), (ends_in, last)] {
            let step = Release {
                actual: step.used.clone(),
                prepaid: Some(Box::new(step)),
                ..release.clone()
            };
            self.tell(worker, after, step);
        }
    }

    /// Sends a call without a grant, and reports it this long after its end.
    pub(super) fn send_ungated(&mut self, worker: usize, reported_after: Micros) {
        let is_routed = self.current(worker).1.routing.is_some();
        let sent = self.sent(worker, is_routed.then_some(UPSTREAMS[0]));
        let (ask, duration) = (sent.ask, sent.call.duration);
        let mut report = Report {
            target: ask.target,
            tenant: ask.tenant,
            principal: ask.principal,
            priority: ask.priority,
            admission_id: ask.admission_id,
            attempt: ask.attempt,
            actual: sent.usage,
            age: duration + reported_after,
            labels: sent.labels,
            outcome: CallOutcome::Ok,
            cost: ask.cost,
            cost_max: ask.cost_max,
            billing: Billing::default(),
        };
        report.billing.is_confined = self.scenario.workers[worker].is_confined;
        if sent.call.ending == Ending::UngatedRunning {
            let mut running = report.clone();
            (running.actual, running.age) = (Amounts::default(), duration / 2);
            running.billing.estimated = Some(EstimateCause::Running);
            self.tell(worker, running.age, running);
        }
        self.tell(worker, report.age, report);
        self.go_on(worker, duration);
    }
}
