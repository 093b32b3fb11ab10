//! Writes events as bytes, and reads them back.

use super::buffer::{EventBuffer, Reader};
use super::event::{Answer, Ask, CallKey, Caller, Deferral, Ending, Event, Wish, limit_of};
use crate::limits::{CLOCK_ASKS_FROM, FIRST_ASK_IN_STRIDES};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use weir_admission::limits::UNITS_MAX;
use weir_admission::{
    Admit, AdmitOutcome, Amounts, AskName, Billing, CallOutcome, DimensionName, EstimateCause,
    GrantId, LabelName, LabelValue, Labels, LimitName, Micros, PriorityName, ProviderCounts,
    Release, Report, Routing, TenantName,
};

const ASK: u8 = 1;
const RELEASE: u8 = 2;
const CANCEL: u8 = 3;
const REPORT: u8 = 4;
const REPEAT: u8 = 5;
const HEARTBEAT: u8 = 6;
const STEP: u8 = 7;

/// The answer to an ask that was granted and charged exactly its cost, which is then not repeated.
const GRANTED_AS_ASKED: u8 = 4;

/// The flag of an ask that lists upstreams. They follow its labels, and its grant ends with the one that was chosen.
const ROUTED: u8 = 8;

fn key_of(tenant: &TenantName, id: &[u8]) -> CallKey {
    foldhash::quality::FixedState::default().hash_one((tenant, id))
}

/// Each method writes one event of the entry that [`EventBuffer::begin`] has named.
impl EventBuffer {
    /// An ask at this `offset` of its entry, which was refused if it has no `outcome`.
    pub(super) fn ask(&mut self, ask: &Admit, offset: u32, outcome: Option<&AdmitOutcome>) {
        self.byte(ASK);
        self.bytes(key_of(&ask.tenant, &ask.admission_id).to_le_bytes());
        self.bytes((ask.attempt as u16).to_le_bytes());
        let may_be_first = matches!(ask.ask, 1 | FIRST_ASK_IN_STRIDES | CLOCK_ASKS_FROM..);
        let calls = match outcome {
            Some(AdmitOutcome::Admitted(admitted)) => admitted.calls,
            Some(AdmitOutcome::Deferred(_) | AdmitOutcome::Rejected(_)) | None => ask.calls,
        };
        let flags = u8::from(may_be_first) | u8::from(ask.wake) << 1 | u8::from(calls > 0) << 2;
        self.byte(flags | if ask.routing.is_some() { ROUTED } else { 0 });
        if calls > 0 {
            self.number(calls.into());
        }
        self.caller(&ask.tenant, &ask.priority, &ask.labels);
        if let Some(routing) = &ask.routing {
            self.upstreams(routing.upstreams.iter());
            self.upstreams(routing.avoid.iter());
            self.number(routing.affinity);
        }
        self.amounts(&ask.cost);
        self.amounts(&ask.cost_max);
        self.number(ask.answer_within);
        self.optional(ask.deadline);
        match outcome {
            Some(AdmitOutcome::Admitted(admitted)) => {
                let is_as_asked = admitted.charged == ask.cost;
                self.byte(if is_as_asked { GRANTED_AS_ASKED } else { 0 });
                self.number(offset.into());
                self.number(admitted.start_in);
                self.number(admitted.extend_every);
                if !is_as_asked {
                    self.amounts(&admitted.charged);
                }
                if ask.routing.is_some() {
                    self.upstreams(admitted.upstream.iter());
                }
            }
            Some(AdmitOutcome::Deferred(deferred)) => {
                self.byte(1);
                self.number(deferred.retry_in);
                self.limit(deferred.limit.as_ref());
            }
            Some(AdmitOutcome::Rejected(rejected)) => {
                self.byte(2);
                self.limit(limit_of(rejected));
            }
            None => self.byte(3),
        }
    }

    pub(super) fn release(&mut self, release: &Release) {
        self.byte(if release.prepaid.is_some() {
            STEP
        } else {
            RELEASE
        });
        self.grant(release.grant);
        if let Some(prepaid) = &release.prepaid {
            self.number(prepaid.started.into());
            self.amounts(&prepaid.running);
            self.amounts(&prepaid.counted);
        }
        self.end(release.outcome, &release.actual, &release.billing);
        self.optional(release.sent_late);
        let Some(response) = &release.response else {
            return self.optional(None);
        };
        let readings = response.readings.iter();
        let reserved = readings.filter(|it| it.counts == ProviderCounts::Reservation);
        self.optional(Some(reserved.clone().count() as u64));
        reserved.for_each(|it| self.name(it.dimension.as_str()));
        self.amounts(&response.counted);
    }

    pub(super) fn cancel(&mut self, ask: &AskName) {
        self.byte(CANCEL);
        self.bytes(key_of(&ask.tenant, &ask.admission_id).to_le_bytes());
        self.bytes((ask.attempt as u16).to_le_bytes());
    }

    pub(super) fn report(&mut self, report: &Report, settles: bool) {
        self.byte(REPORT);
        self.bytes(key_of(&report.tenant, &report.admission_id).to_le_bytes());
        self.caller(&report.tenant, &report.priority, &report.labels);
        self.amounts(&report.cost);
        self.amounts(&report.cost_max);
        self.end(report.outcome, &report.actual, &report.billing);
        self.number(report.age);
        self.byte(settles.into());
    }

    pub(super) fn repeat(&mut self, ask: &Admit, retry_in: Micros, limit: Option<&LimitName>) {
        self.byte(REPEAT);
        self.bytes(key_of(&ask.tenant, &ask.admission_id).to_le_bytes());
        self.number(retry_in);
        self.limit(limit);
    }

    pub(super) fn heartbeat(&mut self, grant: GrantId) {
        self.byte(HEARTBEAT);
        self.grant(grant);
    }

    /// What a release and a report both say of a call's end. Its first byte tells whether a bill follows, which most lack.
    fn end(&mut self, outcome: CallOutcome, actual: &Amounts, billing: &Billing) {
        let outcome = match outcome {
            CallOutcome::Ok => 0,
            CallOutcome::Failed => 1,
            CallOutcome::NotSent => 2,
            CallOutcome::Throttled { retry_after } => retry_after.saturating_add(3),
        };
        let is_billed = *billing != Billing::default();
        self.number(outcome.saturating_mul(2) | u64::from(is_billed));
        self.amounts(actual);
        if is_billed {
            let mut causes = (0..).zip(EstimateCause::ALL);
            let cause = causes.find(|(_, it)| billing.estimated == Some(*it));
            self.optional(cause.map(|(position, _)| position));
            self.optional(billing.price);
            self.optional(billing.output);
            self.byte(billing.is_whole.into());
            self.byte(billing.is_refused.into());
            self.byte(billing.is_confined.into());
        }
    }

    fn grant(&mut self, grant: GrantId) {
        self.number(self.index().wrapping_sub(grant.index));
        self.number(grant.offset.into());
    }

    fn optional(&mut self, number: Option<u64>) {
        self.number(number.map_or(0, |it| it.saturating_add(1)));
    }

    fn limit(&mut self, limit: Option<&LimitName>) {
        self.byte(limit.is_some().into());
        if let Some(limit) = limit {
            self.name(limit.as_str());
        }
    }

    fn caller(&mut self, tenant: &TenantName, priority: &PriorityName, labels: &Labels) {
        self.name(tenant.as_str());
        self.name(priority.as_str());
        self.number(labels.as_slice().len() as u64);
        for (name, value) in labels.as_slice() {
            self.name(name.as_str());
            self.name(value.as_str());
        }
    }

    fn upstreams<'a>(&mut self, names: impl ExactSizeIterator<Item = &'a LabelValue>) {
        self.number(names.len() as u64);
        names.for_each(|it| self.name(it.as_str()));
    }

    fn amounts(&mut self, amounts: &Amounts) {
        self.number(amounts.len() as u64);
        for (dimension, units) in amounts.iter() {
            self.name(dimension.as_str());
            self.number(units);
        }
    }
}

impl Reader<'_> {
    /// The event that begins with this byte.
    pub(super) fn event(&mut self, tag: u8) -> Option<Event> {
        Some(match tag {
            ASK => Event::Ask(self.ask()?),
            RELEASE => Event::Release(self.grant()?, self.ending()?),
            STEP => self.step()?,
            CANCEL => Event::Cancel(self.key()?, u16::from_le_bytes(self.bytes()?)),
            REPORT => Event::Report {
                key: self.key()?,
                caller: self.caller()?,
                costs: (self.amounts()?, self.amounts()?),
                ending: self.end()?,
                age: self.number()?,
                settles: self.byte()? != 0,
            },
            REPEAT => Event::Repeat(self.key()?, self.deferral()?),
            HEARTBEAT => Event::Heartbeat(self.grant()?),
            _ => return None,
        })
    }

    fn ask(&mut self) -> Option<Ask> {
        let (key, attempt) = (self.key()?, u16::from_le_bytes(self.bytes()?));
        let flags = self.byte()?;
        let calls = match flags & 4 {
            0 => 0,
            _ => self.number()?.try_into().ok()?,
        };
        let caller = self.caller()?;
        let routing = match flags & ROUTED {
            0 => None,
            _ => Some(Box::new(Routing {
                upstreams: self.upstreams()?,
                avoid: self.upstreams()?,
                affinity: self.number()?,
            })),
        };
        let wish = Wish {
            routing,
            cost: self.amounts()?,
            cost_max: self.amounts()?,
            wake: flags & 2 != 0,
            answer_within: self.number()?,
        };
        Some(Ask {
            key,
            attempt,
            may_be_first: flags & 1 != 0,
            calls,
            caller,
            deadline: self.number()?.checked_sub(1),
            answer: self.answer(&wish)?,
            wish,
        })
    }

    fn step(&mut self) -> Option<Event> {
        let (grant, started) = (self.grant()?, self.number()?.try_into().ok()?);
        let (running, counted, mut ending) = (self.amounts()?, self.amounts()?, self.ending()?);
        let with_running = |mut sums: BTreeMap<_, u64>| {
            for (name, units) in running.iter() {
                let sum = sums.entry(name).or_default();
                *sum = (*sum + units).min(UNITS_MAX);
            }
            let sums = sums
                .into_iter()
                .map(|(name, units)| (DimensionName::clone(name), units));
            Amounts::new(sums.collect()).unwrap_or_else(|_| running.clone())
        };
        let actual = with_running(ending.actual.iter().collect());
        // What its response has counted is that of one call.
        ending.counted = Some(with_running(
            ending.actual.iter().chain(counted.iter()).collect(),
        ));
        Some(Event::Step(grant, started, Ending { actual, ..ending }))
    }

    fn answer(&mut self, wish: &Wish) -> Option<Answer> {
        Some(match self.byte()? {
            kind @ (0 | GRANTED_AS_ASKED) => Answer::Granted {
                grant: GrantId {
                    index: self.index(),
                    offset: self.number()?.try_into().ok()?,
                },
                start_in: self.number()?,
                extend_every: self.number()?,
                charged: if kind == GRANTED_AS_ASKED {
                    wish.cost.clone()
                } else {
                    self.amounts()?
                },
                upstream: match wish.routing {
                    Some(_) => self.upstreams()?.pop_first(),
                    None => None,
                },
            },
            1 => Answer::Deferred(self.deferral()?),
            2 => Answer::Rejected(self.limit()?),
            _ => Answer::Refused,
        })
    }

    fn deferral(&mut self) -> Option<Deferral> {
        Some(Deferral {
            retry_in: self.number()?,
            limit: self.limit()?,
        })
    }

    fn end(&mut self) -> Option<Ending> {
        let first = self.number()?;
        let outcome = match first / 2 {
            0 => CallOutcome::Ok,
            1 => CallOutcome::Failed,
            2 => CallOutcome::NotSent,
            number => CallOutcome::Throttled {
                retry_after: number - 3,
            },
        };
        let mut ending = Ending::plain(outcome, self.amounts()?);
        if first & 1 == 1 {
            let cause = usize::try_from(self.number()?).ok()?.checked_sub(1);
            ending.billing = Billing {
                estimated: cause.and_then(|at| EstimateCause::ALL.get(at).copied()),
                price: self.number()?.checked_sub(1),
                output: self.number()?.checked_sub(1),
                is_whole: self.byte()? != 0,
                is_refused: self.byte()? != 0,
                is_confined: self.byte()? != 0,
            };
        }
        Some(ending)
    }

    fn ending(&mut self) -> Option<Ending> {
        let mut ending = self.end()?;
        ending.sent_late = self.number()?.checked_sub(1);
        if let Some(count) = self.number()?.checked_sub(1) {
            let reserved = (0..count).map(|_| self.dimension());
            ending.reserved = reserved.collect::<Option<_>>()?;
            ending.counted = Some(self.amounts()?);
        }
        Some(ending)
    }

    fn key(&mut self) -> Option<CallKey> {
        self.bytes().map(u64::from_le_bytes)
    }

    fn grant(&mut self) -> Option<GrantId> {
        Some(GrantId {
            index: self.index().wrapping_sub(self.number()?),
            offset: self.number()?.try_into().ok()?,
        })
    }

    fn limit(&mut self) -> Option<Option<LimitName>> {
        match self.byte()? {
            0 => Some(None),
            _ => LimitName::new(self.name()?).ok().map(Some),
        }
    }

    fn caller(&mut self) -> Option<Caller> {
        let tenant = TenantName::new(self.name()?).ok()?;
        let priority = PriorityName::new(self.name()?).ok()?;
        let labels = (0..self.number()?).map(|_| {
            let name = LabelName::new(self.name()?).ok()?;
            Some((name, LabelValue::new(self.name()?).ok()?))
        });
        Some(Caller {
            tenant,
            priority,
            labels: Labels::new(labels.collect::<Option<_>>()?)?,
        })
    }

    fn upstreams(&mut self) -> Option<BTreeSet<LabelValue>> {
        let names = (0..self.number()?).map(|_| LabelValue::new(self.name()?).ok());
        names.collect()
    }

    fn amounts(&mut self) -> Option<Amounts> {
        let list = (0..self.number()?).map(|_| Some((self.dimension()?, self.number()?)));
        Amounts::new(list.collect::<Option<_>>()?).ok()
    }
}
