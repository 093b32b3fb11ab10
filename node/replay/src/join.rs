//! Joins the events of a recording into calls.

use crate::borrow;
use crate::demand::{Decision, Demand, Fate, Leaving, ReplayedCall, Ungated, scaled};
use crate::limits::{LEAD_IN_MAX, LEAD_IN_PART, ORIGIN};
use crate::record::event::{Answer, Ask, CallKey, Caller, Deferral, Ending, Event};
use crate::record::{Cut, Recording};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::LeanSort as _;
use weir_admission::limits::{EXPIRE_MIN, HEARTBEATS_PER_TTL, RETRY_IN_MAX};
use weir_admission::{
    Amounts, Billing, CallOutcome, EstimateCause, GrantId, LabelName, LabelValue, Micros,
    PriorityName, TenantName,
};

type LabelList = Vec<(LabelName, LabelValue)>;

/// What is known of a call's caller while events are read.
struct Presence {
    attempt: u16,
    /// When the caller was last heard from, and for how long it may then be silent.
    last_seen: Micros,
    silent_for: Option<Micros>,
}

#[derive(Default)]
struct Join {
    start: Option<Micros>,
    positions: BTreeMap<(TenantName, PriorityName, LabelList), usize>,
    callers: Vec<Caller>,
    calls: Vec<ReplayedCall>,
    fates: Vec<Fate>,
    presences: Vec<Presence>,
    ungated: Vec<Ungated>,
    /// The ungated calls that a later report can correct.
    running: BTreeMap<CallKey, usize>,
    by_key: BTreeMap<CallKey, usize>,
    /// The calls that a later attempt has replaced in `by_key`, by their own attempts.
    replaced: BTreeMap<(CallKey, u16), usize>,
    by_grant: BTreeMap<GrantId, usize>,
    /// The calls of each caller's last grant on an ask for several; 0 if that was an ordinary one.
    last_prepaid: BTreeMap<usize, u32>,
    first_repeats: BTreeMap<CallKey, Micros>,
    /// A call that has waited since before the recording shows in it before this time.
    earlier_calls_seen_by: Micros,
    left_out: BTreeSet<CallKey>,
    /// True if an event belongs to a call from before the start.
    has_earlier_calls: bool,
}

impl Demand {
    /// The calls of a recording. Takes time in proportion to its size.
    pub fn of(recording: &Recording) -> Demand {
        // Calls from before that belong to a deleted target of the same name.
        let created = (recording.marks.created).filter(|it| *it >= recording.from);
        let (from, is_new) = (
            created.unwrap_or(recording.from) + ORIGIN,
            created.is_some(),
        );
        let end = recording.until + ORIGIN;
        let lost_until = recording.repeats_lost_until.map(|it| it + ORIGIN);
        let mut join = Join::default();
        if !is_new {
            join.earlier_calls_seen_by =
                from.max(lost_until.unwrap_or(0)) + RETRY_IN_MAX + EXPIRE_MIN;
        }
        for (at, event) in recording.repeats() {
            if let Event::Repeat(key, _) = event {
                join.first_repeats.entry(key).or_insert(at);
            }
        }
        for (at, event) in recording.calls().chain(recording.repeats()) {
            if at >= from {
                join.add(at, event);
            } else {
                join.has_earlier_calls = true;
            }
        }
        join.find_absent(end, lost_until);
        borrow::endings(&mut join.calls, &join.fates, &join.callers, end);
        borrow::patience(&mut join.calls, &join.fates, &join.callers, end);
        let arrivals = join.calls.iter().map(|it| it.arrival);
        let reports = join.ungated.iter().map(|it| it.at);
        let start = arrivals.chain(reports).min().unwrap_or(end);
        let may_lack_calls = join.has_earlier_calls || recording.cut == Cut::Room;
        let is_cut = !is_new && may_lack_calls && start - from.min(start) < LEAD_IN_MAX;
        let lead_in = ((end - start) / LEAD_IN_PART).min(LEAD_IN_MAX);
        let mut counts = vec![0_usize; join.callers.len()];
        join.calls.iter().for_each(|it| counts[it.charged_as] += 1);
        let mut busiest = Vec::from_iter(0..counts.len());
        busiest.lean_sort_by_key(|caller| Reverse(counts[*caller]));
        Demand {
            recorded_from: from,
            start,
            compared_from: if is_cut { start + lead_in } else { start },
            end,
            cut: (is_cut || join.calls.is_empty()).then_some(recording.cut),
            is_new,
            marks: recording.marks,
            callers: join.callers,
            busiest,
            calls: join.calls,
            observed: join.fates,
            ungated: join.ungated,
            left_out: join.left_out.len(),
        }
    }
}

impl Join {
    fn add(&mut self, at: Micros, event: Event) {
        self.start.get_or_insert(at);
        match event {
            Event::Ask(ask) => self.ask(at, ask),
            Event::Release(grant, mut ending) => {
                let call = self.by_grant.get(&grant).copied();
                if call.is_some_and(|it| self.calls[it].prepaid.is_some()) {
                    // Without a step, it is that of one response and not of all calls.
                    ending.counted = None;
                }
                self.end(at, call, ending)
            }
            Event::Step(grant, started, ending) => self.step(at, grant, started, ending),
            Event::Cancel(key, attempt) => self.cancel(at, key, attempt),
            Event::Report {
                key,
                ending,
                settles: true,
                ..
            } => match self.running.remove(&key) {
                Some(position) => self.ungated[position].ending = ending,
                None => self.end(at, self.by_key.get(&key).copied(), ending),
            },
            Event::Report {
                key,
                caller,
                costs,
                ending,
                age,
                settles: false,
            } => {
                if let Some(call) = self.waiting(key) {
                    self.leave(call, at, Leaving::Cancels);
                }
                if ending.billing.estimated.is_some_and(EstimateCause::is_open) {
                    self.running.insert(key, self.ungated.len());
                }
                let caller = self.position_of(caller);
                self.ungated.push(Ungated {
                    at,
                    caller,
                    costs,
                    ending,
                    age,
                });
            }
            Event::Repeat(key, deferral) => self.repeat(at, key, &deferral),
            Event::Heartbeat(grant) => {
                if let Some(&call) = self.by_grant.get(&grant) {
                    self.presences[call].last_seen = at;
                }
            }
        }
    }

    fn position_of(&mut self, caller: Caller) -> usize {
        let labels = caller.labels.as_slice().to_vec();
        let key = (caller.tenant.clone(), caller.priority.clone(), labels);
        *self.positions.entry(key).or_insert_with(|| {
            self.callers.push(caller);
            self.callers.len() - 1
        })
    }

    fn waiting(&self, key: CallKey) -> Option<usize> {
        let call = *self.by_key.get(&key)?;
        self.fates[call].decided.is_none().then_some(call)
    }

    /// The call that an ask continues: one that waits, or one whose grant came too late for the same attempt.
    fn continued_by(&self, ask: &Ask) -> Option<usize> {
        let call = *self.by_key.get(&ask.key)?;
        let fate = &self.fates[call];
        let is_unused = fate.start().is_some() && fate.released.is_none();
        let is_again = is_unused && self.presences[call].attempt == ask.attempt;
        (fate.decided.is_none() || is_again).then_some(call)
    }

    fn ask(&mut self, at: Micros, ask: Ask) {
        let call = self
            .continued_by(&ask)
            .unwrap_or_else(|| self.open(at, &ask));
        if let Answer::Granted {
            upstream: Some(upstream),
            ..
        } = &ask.answer
        {
            let charged_as = self.position_of(ask.caller.at(Some(upstream)));
            self.calls[call].charged_as = charged_as;
        }
        let (fate, presence) = (&mut self.fates[call], &mut self.presences[call]);
        (presence.attempt, presence.last_seen) = (ask.attempt, at);
        match ask.answer {
            Answer::Granted {
                grant,
                start_in,
                extend_every,
                charged,
                upstream,
            } => {
                let start = at + start_in;
                fate.upstream = upstream;
                fate.decided = Some((at, Decision::Admitted { start, charged }));
                presence.silent_for =
                    (extend_every > 0).then_some(extend_every * HEARTBEATS_PER_TTL);
                self.by_grant.insert(grant, call);
                let call = &mut self.calls[call];
                if call.prepaid.is_some() || ask.calls > 0 {
                    self.last_prepaid.insert(call.caller, ask.calls);
                }
                call.prepaid = Some(ask.calls).filter(|calls| *calls > 0);
            }
            Answer::Deferred(deferral) => {
                fate.was_deferred = true;
                fate.hold(deferral.limit.as_ref());
                presence.silent_for = Some(deferral.retry_in);
            }
            Answer::Rejected(limit) => {
                fate.hold(limit.as_ref());
                fate.decided = Some((at, Decision::Rejected));
            }
            Answer::Refused => {
                fate.decided = Some((at, Decision::Rejected));
                self.calls[call].is_refused = true;
            }
        }
    }

    fn open(&mut self, at: Micros, ask: &Ask) -> usize {
        let start = self.start.unwrap_or(at);
        let is_unseen = !self.by_key.contains_key(&ask.key);
        let repeated = self.first_repeats.get(&ask.key).filter(|_| is_unseen);
        let seen = repeated.map_or(at, |it| at.min(*it)).max(start.min(at));
        // Otherwise its first ask was lost on its way.
        let is_early =
            is_unseen && (seen < at || !ask.may_be_first) && seen < self.earlier_calls_seen_by;
        self.has_earlier_calls |= is_early;
        let caller = self.position_of(ask.caller.clone());
        // An ask names only the most that it wants, which may be far more than any grant has.
        let usual = self.last_prepaid.get(&caller).copied().unwrap_or(1);
        self.calls.push(ReplayedCall {
            prepaid: (ask.calls > 1 && usual > 0).then(|| ask.calls.min(usual)),
            total: None,
            arrival: if is_early { start.min(at) } else { seen },
            caller,
            charged_as: caller,
            wish: ask.wish.clone(),
            deadline: ask.deadline.map(|it| at + it),
            leaves: None,
            lasts: Micros::MAX,
            ending: None,
            is_refused: false,
            is_early,
        });
        let mut fate = Fate::default();
        fate.was_deferred = is_early;
        self.fates.push(fate);
        self.presences.push(Presence {
            attempt: ask.attempt,
            last_seen: at,
            silent_for: None,
        });
        if let Some(earlier) = self.by_key.insert(ask.key, self.calls.len() - 1) {
            let attempt = self.presences[earlier].attempt;
            self.replaced.insert((ask.key, attempt), earlier);
        }
        self.calls.len() - 1
    }

    fn step(&mut self, at: Micros, grant: GrantId, started: u32, mut ending: Ending) {
        let position = self.by_grant.get(&grant).copied();
        if let Some((call, fate)) = position.map(|it| (&mut self.calls[it], &mut self.fates[it])) {
            if let Some((_, Decision::Admitted { charged, .. })) = &mut fate.decided {
                *charged = scaled(charged, started, call.count());
            }
            call.prepaid = Some(started);
            let earlier = call.ending.as_ref().map(|it| it.outcome);
            ending.outcome = match (started, earlier, ending.outcome) {
                (0, ..) => CallOutcome::NotSent,
                // A 429 holds the target, whichever step has it.
                (_, _, it @ CallOutcome::Throttled { .. })
                | (_, Some(it @ CallOutcome::Throttled { .. }), _) => it,
                _ => CallOutcome::Ok,
            };
        }
        self.end(at, position, ending);
    }

    fn end(&mut self, at: Micros, call: Option<usize>, mut ending: Ending) {
        let Some(call) = call else {
            self.has_earlier_calls = true;
            return;
        };
        if let Some(start) = self.fates[call].start() {
            self.fates[call].released = Some(at);
            let call = &mut self.calls[call];
            if let Some(calls) = &mut call.prepaid {
                *calls *= u32::from(ending.outcome != CallOutcome::NotSent);
                let mean = scaled(&ending.actual, 1, *calls);
                ending.billing = Billing::default();
                call.total = Some(std::mem::replace(&mut ending.actual, mean));
                ending.counted = ending.counted.map(|it| scaled(&it, 1, *calls));
            }
            (call.lasts, call.ending) = (at.saturating_sub(start), Some(ending));
        }
    }

    fn cancel(&mut self, at: Micros, key: CallKey, attempt: u16) {
        let is_newest = |call: &usize| self.presences[*call].attempt == attempt;
        let (newest, replaced) = (
            self.by_key.get(&key).copied(),
            self.replaced.get(&(key, attempt)),
        );
        let replaced = replaced
            .copied()
            .filter(|_| !newest.as_ref().is_some_and(is_newest));
        match self.waiting(key).filter(|_| replaced.is_none()) {
            Some(call) => self.leave(call, at, Leaving::Cancels),
            None => {
                let ending = Ending::plain(CallOutcome::NotSent, Amounts::default());
                self.end(at, replaced.or(newest), ending);
            }
        }
    }

    fn leave(&mut self, call: usize, at: Micros, how: Leaving) {
        self.calls[call].leaves = Some((at, how));
        self.fates[call].decided = Some((at, Decision::GivenUp));
    }

    fn repeat(&mut self, at: Micros, key: CallKey, deferral: &Deferral) {
        let Some(&call) = self.by_key.get(&key) else {
            self.has_earlier_calls = true;
            self.left_out.insert(key);
            return;
        };
        let (fate, presence) = (&mut self.fates[call], &mut self.presences[call]);
        // The repeats are read last, and may belong to an earlier call with the same id.
        if at < self.calls[call].arrival {
            return;
        }
        fate.was_deferred = true;
        if !matches!(fate.decided, Some((_, Decision::Rejected))) || fate.limit().is_none() {
            fate.hold(deferral.limit.as_ref());
        }
        if fate.decided.is_none() && at >= presence.last_seen {
            (presence.last_seen, presence.silent_for) = (at, Some(deferral.retry_in));
        }
    }

    /// Finds the callers that have stopped asking, or sending heartbeats. Up to `lost_until`, that is unknown.
    fn find_absent(&mut self, end: Micros, lost_until: Option<Micros>) {
        for call in 0..self.calls.len() {
            let (fate, presence) = (&self.fates[call], &self.presences[call]);
            let Some(silent_for) = presence.silent_for.filter(|_| fate.released.is_none()) else {
                continue;
            };
            let (last_seen, due) = match lost_until.filter(|it| *it > presence.last_seen) {
                Some(lost_until) => (lost_until, lost_until + silent_for.max(RETRY_IN_MAX)),
                None => (presence.last_seen, presence.last_seen + silent_for),
            };
            if let Some(start) = fate.start().filter(|_| due < end) {
                self.calls[call].lasts = last_seen.saturating_sub(start);
            } else if fate.decided.is_none() && due + EXPIRE_MIN < end {
                self.leave(call, due, Leaving::Vanishes);
            }
        }
    }
}
