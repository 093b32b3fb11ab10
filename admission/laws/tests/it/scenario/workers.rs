//! Draws the workers of a fleet, each with the calls that it makes one after another.

use crate::random::Random;
use crate::units::{INPUT, LARGE_CALL, MODELS, MS, OUTPUT, SECOND, TENANTS, UPSTREAMS, USERS};
use weir_admission::{Micros, Policy};

#[derive(Clone, Debug)]
pub(crate) struct Worker {
    pub(crate) tenant: &'static str,
    /// A position among the policy's priorities.
    pub(crate) priority: usize,
    pub(crate) starts_at: Micros,
    /// False if it can only sleep on timers.
    pub(crate) is_wakeable: bool,
    /// How much later than told its timers fire.
    pub(crate) lateness: Micros,
    /// The reply window that it names, or 0.
    pub(crate) reply_window: Micros,
    pub(crate) is_confined: bool,
    pub(crate) calls: Vec<DrawnCall>,
    /// How often it goes through its calls, if the scenario lasts that long.
    pub(crate) rounds: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct DrawnCall {
    /// The time between the end of the worker's last call and this one's first ask.
    pub(crate) pause: Micros,
    pub(crate) model: Option<&'static str>,
    pub(crate) user: Option<&'static str>,
    pub(crate) route: Route,
    pub(crate) input: u64,
    /// The output that it will use, and its upper bound; `None` if the caller knows the output beforehand.
    pub(crate) output: (u64, Option<u64>),
    pub(crate) duration: Micros,
    pub(crate) deadline: Option<Micros>,
    /// With 2 or more, it asks for a prepaid grant.
    pub(crate) prepaid_calls: u32,
    /// True if each of its messages arrives twice.
    pub(crate) is_duplicated: bool,
    /// True if it has the id of the worker's last call, of which it is a further attempt.
    pub(crate) is_retry: bool,
    pub(crate) ending: Ending,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Route {
    Unnamed,
    Pinned(&'static str),
    Routed {
        avoid: Option<&'static str>,
        affinity: u64,
    },
}

/// What becomes of a call, unless the rules reject it or the provider refuses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Served,
    /// It is served, and the leader prices it with a fee that the plain prices lack.
    ServedWithFee,
    /// It uses three times the output that it has named.
    Overrun,
    WithoutUsage,
    Stopped,
    TimedOut,
    Throttled,
    NotSent,
    /// Its first grant comes too late, so it asks again.
    GrantedLate,
    /// It is released as background work, and again when that has ended.
    Background,
    ReleasedAfterExpiry,
    NeverReleased,
    /// Its caller cancels it when it has to wait, or else its grant.
    Cancelled,
    DiesWaiting,
    /// It is sent in an outage without an ask, and reported when it has ended.
    Ungated,
    /// The same, but it is also reported while it runs.
    UngatedRunning,
    /// Its first answer is lost in an outage. It is sent anyway, and reported after this time.
    AnswerLost(Micros),
}

const MISHAPS: [Ending; 19] = [
    Ending::ServedWithFee,
    Ending::Overrun,
    Ending::WithoutUsage,
    Ending::Stopped,
    Ending::TimedOut,
    Ending::Throttled,
    Ending::NotSent,
    Ending::GrantedLate,
    Ending::Background,
    Ending::ReleasedAfterExpiry,
    Ending::NeverReleased,
    Ending::Cancelled,
    Ending::DiesWaiting,
    Ending::DiesWaiting,
    Ending::Ungated,
    Ending::UngatedRunning,
    Ending::AnswerLost(0),
    Ending::AnswerLost(30 * SECOND),
    Ending::AnswerLost(700 * SECOND),
];

/// What the calls of one fleet tend to do. Chances are in percent.
struct Habits {
    mishaps: u64,
    endings: [Ending; 3],
    deadlines: u64,
    /// The chance of an upper bound that is far above the use, as with a model's default `max_tokens`.
    loose_bounds: u64,
}

impl Worker {
    /// Lets it make short calls without a pause.
    pub(super) fn hurry(&mut self) {
        (self.starts_at, self.rounds) = (self.starts_at / 20, 40 / self.calls.len());
        for call in &mut self.calls {
            (call.pause, call.duration) = (call.pause % (5 * MS), call.duration / 100);
        }
    }
}

pub(super) fn draw(random: &mut Random, policy: &Policy) -> Vec<Worker> {
    let tenants = &TENANTS[..random.within(1..=3) as usize];
    let wakeable = random.pick(&[0, 0, 50, 100]);
    let habits = Habits {
        mishaps: random.pick(&[0, 10, 40]),
        // Few kinds in each scenario, and the most common ones in many.
        endings: [
            random.pick(&MISHAPS),
            random.pick(&MISHAPS),
            random.pick(&[Ending::WithoutUsage, Ending::Ungated, Ending::DiesWaiting]),
        ],
        deadlines: random.pick(&[0, 8, 40]),
        loose_bounds: random.pick(&[0, 0, 30]),
    };
    let count = random.within(2..=9);
    let worker = |_| {
        // A steady stream of small calls is what could starve a large one.
        let is_stream = random.percent(25);
        let calls = (0..random.within(1..=5)).map(|_| call(random, policy, is_stream, &habits));
        Worker {
            calls: calls.collect(),
            rounds: if is_stream { 30 } else { random.pick(&[1, 4]) },
            tenant: random.pick(tenants),
            priority: random.within(0..=2) as usize,
            starts_at: random.pick(&[0, 0, SECOND, 40 * SECOND]) + random.within(1..=SECOND),
            is_wakeable: random.percent(wakeable),
            lateness: random.pick(&[0, 200, 200, 200, 3 * MS, 300 * MS]),
            reply_window: random.pick(&[0, 0, 0, 20 * MS, 900 * MS, 3 * SECOND]),
            is_confined: random.percent(15),
        }
    };
    (0..count).map(worker).collect()
}

fn call(random: &mut Random, policy: &Policy, is_small: bool, habits: &Habits) -> DrawnCall {
    let mishaps = habits.mishaps;
    let part = if is_small { 4 } else { 1 };
    let most = random.within(1..=LARGE_CALL[OUTPUT] / part);
    let bound = random
        .maybe(habits.loose_bounds, &[100 * most])
        .unwrap_or(most);
    let route = match random.within(0..=9) {
        _ if policy.upstreams.is_empty() => Route::Unnamed,
        0..=2 => Route::Pinned(random.pick(&UPSTREAMS[..policy.upstreams.len()])),
        _ => Route::Routed {
            avoid: random.maybe(15, &UPSTREAMS),
            affinity: random.pick(&[0, 0, 1, 2, 3]),
        },
    };
    let pauses: &[_] = if is_small {
        &[0, 100]
    } else {
        &[0, 500, 9_000]
    };
    DrawnCall {
        pause: random.pick(pauses) * MS + random.within(1..=20 * MS),
        model: random.maybe(90, &MODELS),
        user: random.maybe(80, &USERS),
        route,
        input: random.within(1..=LARGE_CALL[INPUT] / part),
        output: (random.within(0..=most), random.maybe(60, &[bound])),
        duration: random.pick(&[50 * MS, 700 * MS, 4 * SECOND]),
        deadline: random.maybe(habits.deadlines, &[0, SECOND, 30 * SECOND]),
        prepaid_calls: random.maybe(5, &[2, 8]).unwrap_or(0),
        is_duplicated: random.percent(mishaps / 2),
        is_retry: random.percent(mishaps / 2),
        ending: random
            .maybe(mishaps, &habits.endings)
            .unwrap_or(Ending::Served),
    }
}
