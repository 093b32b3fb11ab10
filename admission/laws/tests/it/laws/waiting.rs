//! A call that fits starts within a bounded time and number of asks, and no capacity stays idle while a caller could use it.
//!
//! All three depend on when a call *has room*: each of its limits could take it now, and none is saving up for another call.

use super::{NEWEST, Verdict, check, ensure};
use crate::log::{Log, seconds};
use crate::observer::{AttemptKey, Caller, Observer, Waiter, Watched};
use crate::units::{MINUTE, MS, SECOND};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::{
    Admit, AdmitOutcome, EnforcedBy, LabelName, Micros, Operation, Outcome, ScopedKind,
    WorkerOperation, WorkerOutcome,
};

/// How long a caller that is there may be kept from room that nobody else uses. Callers ahead of it have this long to come.
const IDLE_MAX: Micros = 5 * SECOND;
/// The longest that a caller is told to sleep, and so the longest that its turn can be kept for it.
const SLEEP_MAX: Micros = MINUTE + IDLE_MAX;
/// Asks for one call: these at first, and then these for each second that it has waited. A caller on timers has to poll for a
/// slot, and sleeps a millisecond longer each time. With longer sleeps it would lose its turns to callers that can be woken.
const ASKS_AT_FIRST: u64 = 110;
const ASKS_PER_SECOND: u64 = 5;
/// How often the room of waiting calls is looked at between entries.
const LOOK_EVERY: Micros = 500 * MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Room {
    /// A budget or credit is too small for the call, so no turn would help it.
    Spent,
    /// A rate, a short window or a hold may keep the call waiting for now.
    Later,
    /// The rest of a budget is enough for the call, but not for all that wait for it.
    Contested,
    Free,
}

/// The callers that an ask may turn out to be: itself, or one for each upstream.
fn callers_of(observer: &Observer, ask: &Admit) -> Vec<Caller> {
    let upstreams = observer.policy.upstreams.iter();
    let at = |upstream: &weir_admission::Upstream| Caller {
        labels: ask.labels.at_upstream(&upstream.name),
        ..Caller::of(ask)
    };
    match ask.routing {
        Some(_) => upstreams.map(at).collect(),
        None => vec![Caller::of(ask)],
    }
}

fn limits_of<'a>(observer: &'a Observer, caller: &'a Caller) -> impl Iterator<Item = &'a Watched> {
    (observer.limits.iter()).filter(|it| it.keys.enforce && it.counts(caller))
}

fn room(observer: &Observer, ask: &Admit) -> Room {
    let callers = callers_of(observer, ask);
    let rooms = callers.iter().flat_map(|caller| {
        let in_limits = limits_of(observer, caller).map(|it| room_in(observer, it, (ask, caller)));
        in_limits.chain([room_at_provider(observer, caller)])
    });
    rooms.min().unwrap()
}

fn room_in(observer: &Observer, limit: &Watched, (ask, caller): (&Admit, &Caller)) -> Room {
    let (account, index) = (observer.account(limit, caller), limit.index());
    let (left, need) = (
        account.balance(),
        observer.need(ask, &caller.labels)[index].high,
    );
    // A call that cannot fit into the rest of a fixed window gains nothing if others leave that rest unused. In a provider's
    // window it does, since late calls count in the next one too.
    let is_own_window =
        limit.keys.kind == ScopedKind::Fixed && limit.keys.enforced_by == EnforcedBy::Us;
    let is_rival = |least: i64| !is_own_window || least <= left.high;
    let wanted = observer.waiting.values().map(|other| {
        let callers = callers_of(observer, &other.ask).into_iter();
        let needs = callers.filter(|it| limit.counts_with(caller, it));
        let needs = needs.map(|it| observer.need(&other.ask, &it.labels)[index]);
        let most = needs.filter(|it| is_rival(it.low)).map(|it| it.high).max();
        most.unwrap_or(0) * i64::from(other.ask.calls.max(1))
    });
    let has_enough_for_all = wanted.sum::<i64>() <= left.low;
    let is_free = match limit.keys.kind {
        ScopedKind::Fixed if need > left.low && limit.keys.calendar.is_some() => {
            return Room::Spent;
        }
        ScopedKind::Fixed if need > left.low => false,
        ScopedKind::Fixed if !has_enough_for_all && !is_own_window => match limit.keys.calendar {
            Some(_) => return Room::Spent,
            None => false,
        },
        ScopedKind::Fixed if !has_enough_for_all => return Room::Contested,
        ScopedKind::Fixed => true,
        ScopedKind::Slots => need <= left.low,
        ScopedKind::Bucket => account.used().high == 0,
        ScopedKind::Sliding => {
            let is_at_pace = !limit.is_paced() || account.level() == 0;
            is_at_pace && (has_enough_for_all || account.used().high == 0)
        }
    };
    match is_free {
        _ if account.cap().low <= 0 => Room::Spent,
        true => Room::Free,
        false => Room::Later,
    }
}

/// The observer does not know what the rules have learned of a provider, only that an unused account has room.
fn room_at_provider(observer: &Observer, caller: &Caller) -> Room {
    let (now, is_followed) = (observer.now.time, observer.policy.provider.is_some());
    let held_for = if is_followed { 10 * MINUTE } else { 2 * SECOND };
    let upstream = caller.labels.named(LabelName::PROVIDER);
    let mut charges = observer.charges.values();
    let is_used = is_followed
        && charges.any(|it| {
            let last = it
                .ended
                .map_or(it.start, |(_, last)| last.time.max(it.start));
            it.caller.labels.named(LabelName::PROVIDER) == upstream && now < last + SLEEP_MAX
        });
    match observer.last_refusal {
        Some(at) if now < at + held_for && is_followed => Room::Spent,
        Some(at) if now < at + held_for => Room::Later,
        _ if is_used => Room::Later,
        _ => Room::Free,
    }
}

/// The longest that a call may wait while its budgets have room: each other worker may go first as often as its weights
/// allow, and take a whole turn of the slowest limit. Then the caller may still have to wake up.
fn wait_max(observer: &Observer, ask: &Admit, workers: u64) -> Micros {
    let (policy, callers) = (&observer.policy, callers_of(observer, ask));
    let turn = |limit: &Watched| limit.keys.per.or(limit.keys.ttl).unwrap_or(0);
    let turns = callers
        .iter()
        .flat_map(|it| limits_of(observer, it).map(turn));
    let turn = turns
        .chain(policy.provider.as_ref().map(|_| MINUTE))
        .max()
        .unwrap_or(0);
    let ratio = |weights: Vec<u32>, own: u32| weights.into_iter().fold(own, u32::max).div_ceil(own);
    let priority = policy
        .priorities
        .iter()
        .find(|it| it.name == ask.priority)
        .unwrap();
    let of_priority = ratio(
        policy.priorities.iter().map(|it| it.weight).collect(),
        priority.weight,
    );
    let (weights, usual) = (&policy.tenant_weights, policy.default_tenant_weight);
    let own = weights.get(&ask.tenant).copied().unwrap_or(usual);
    let of_tenant = ratio(weights.values().copied().chain([usual]).collect(), own);
    workers * u64::from(of_priority * of_tenant) * (turn + turn / 4 + 2 * SECOND) + SLEEP_MAX
}

/// Since when a waiting call has had each kind of room without a break.
#[derive(Default)]
struct Spell {
    fits_since: Option<Micros>,
    contested_since: Option<Micros>,
    free_since: Option<Micros>,
}

/// Shows each waiting call to a `judge`, after every entry and in between. Callers that never come back are left out.
fn watch(log: &Log, judge: impl Fn(&Observer, &Waiter, &Spell) -> Verdict) -> Verdict {
    let last_heard = last_heard(log);
    let (mut observer, mut spells) = (Observer::default(), BTreeMap::<AttemptKey, Spell>::new());
    let look = |observer: &Observer,
                spells: &mut BTreeMap<AttemptKey, Spell>,
                is_due: &dyn Fn(&Waiter, &Spell) -> bool| {
        let now = observer.now.time;
        spells.retain(|key, _| observer.waiting.contains_key(key));
        for (key, waiter) in observer
            .waiting
            .iter()
            .filter(|(key, _)| now < last_heard[*key])
        {
            let spell = spells.entry(key.clone()).or_default();
            if !is_due(waiter, spell) {
                continue;
            }
            let (room, is_here) = (
                room(observer, &waiter.ask),
                waiter.is_wakeable || waiter.asked_at == now,
            );
            let since = |known: Option<Micros>, least| {
                known.or(is_here.then_some(now)).filter(|_| room >= least)
            };
            spell.fits_since = since(spell.fits_since, Room::Later);
            spell.contested_since = since(spell.contested_since, Room::Contested);
            spell.free_since = since(spell.free_since, Room::Free);
            judge(observer, waiter, spell)?;
        }
        Ok(())
    };
    let mut next_look = 0;
    for entry in &log.entries {
        while next_look < entry.now && !spells.is_empty() {
            observer.advance(next_look);
            look(&observer, &mut spells, &|_, _| true)?;
            next_look += LOOK_EVERY;
        }
        next_look = next_look.max(entry.now);
        observer.observe_entry(entry);
        let mut has_started = false;
        for (operation, outcome) in entry.answered() {
            let is_grant = matches!(
                outcome,
                Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(_)))
            );
            has_started |= is_grant;
            for spell in spells.values_mut() {
                spell.contested_since.take_if(|_| is_grant);
                spell
                    .fits_since
                    .take_if(|_| jumps_the_queue(&observer, operation, is_grant));
            }
            // After a change, sleepers learn of their new room only when they are due.
            if matches!(operation, Operation::Admin(_)) {
                spells.values_mut().for_each(|it| it.fits_since = None);
            }
        }
        let is_due = |waiter: &Waiter, spell: &Spell| match spell.free_since {
            Some(_) => has_started,
            None => waiter.asked_at == entry.now && !waiter.is_wakeable,
        };
        look(&observer, &mut spells, &is_due)?;
    }
    Ok(())
}

/// True if an operation takes capacity out of turn, which no order of the queue can make up for.
fn jumps_the_queue(observer: &Observer, operation: &Operation, is_grant: bool) -> bool {
    let mut strict = observer.policy.priorities.iter().filter(|it| it.strict);
    match operation {
        Operation::Worker(WorkerOperation::Admit(ask)) => {
            is_grant && strict.any(|it| it.name == ask.priority)
        }
        Operation::Worker(WorkerOperation::Report(_)) => true,
        Operation::System(it) => matches!(it, weir_admission::SystemOperation::Renew(_)),
        _ => false,
    }
}

/// The time of the last ask or cancel of each attempt.
fn last_heard(log: &Log) -> BTreeMap<AttemptKey, Micros> {
    let messages = log.entries.iter().flat_map(|entry| {
        entry
            .batch
            .iter()
            .filter_map(|operation| match operation.as_worker()? {
                WorkerOperation::Admit(it) => {
                    Some(((it.admission_id.clone(), it.attempt), entry.now))
                }
                WorkerOperation::Cancel(it) => {
                    Some(((it.admission_id.clone(), it.attempt), entry.now))
                }
                _ => None,
            })
    });
    messages.collect()
}

fn name_of(waiter: &Waiter) -> String {
    String::from_utf8_lossy(&waiter.ask.admission_id).into_owned()
}

fn lasts_at_most(
    most: Micros,
    since: Option<Micros>,
    (observer, waiter): (&Observer, &Waiter),
    what: &str,
) -> Verdict {
    let (now, since) = (observer.now.time, since.unwrap_or(observer.now.time));
    ensure(now - since <= most, now, || {
        format!("{} {what} since {}", name_of(waiter), seconds(since))
    })
}

#[test]
fn a_call_that_fits_starts_in_bounded_time() {
    check(300, NEWEST, |log| {
        let asks = log
            .entries
            .iter()
            .flat_map(|it| &it.batch)
            .filter_map(|it| match it {
                Operation::Worker(WorkerOperation::Admit(ask)) => Some(&ask.principal),
                _ => None,
            });
        let workers = BTreeSet::from_iter(asks).len() as u64;
        watch(log, |observer, waiter, spell| {
            let (most, call) = (wait_max(observer, &waiter.ask, workers), (observer, waiter));
            lasts_at_most(most, spell.fits_since, call, "has been overtaken")?;
            lasts_at_most(
                SLEEP_MAX,
                spell.contested_since,
                call,
                "has room, and nobody has started",
            )
        })
    });
}

#[test]
fn a_call_starts_after_a_bounded_number_of_asks() {
    check(300, NEWEST, |log| {
        let mut observer = Observer::default();
        log.entries.iter().try_for_each(|entry| {
            observer.observe_entry(entry);
            observer.waiting.values().try_for_each(|waiter| {
                let most = ASKS_AT_FIRST + ASKS_PER_SECOND * (entry.now - waiter.since) / SECOND;
                let what = || {
                    format!(
                        "{} has asked {most} times since {}",
                        name_of(waiter),
                        seconds(waiter.since)
                    )
                };
                ensure(u64::from(waiter.asks) <= most, entry.now, what)
            })
        })
    });
}

#[test]
fn no_capacity_stays_idle_while_a_caller_could_use_it() {
    check(320, NEWEST, |log| {
        watch(log, |observer, waiter, spell| {
            lasts_at_most(
                IDLE_MAX,
                spell.free_since,
                (observer, waiter),
                "has had free room",
            )
        })
    });
}
