//! The loads of the benchmark `callers`, each with the name of its row.

use super::{Answers, Back, Cap, Counts, Dimension, Group, Load, MS, Output, Referee, SECOND};
use weir_admission::{Kind, Micros};

/// Loads with their names.
pub type Table = Vec<(&'static str, Load)>;

/// A cap on requests, for a period in seconds.
pub fn requests(units: u64, seconds: u64) -> Cap {
    let (of, per) = (Dimension::Requests, seconds * SECOND);
    Cap { of, units, per }
}

/// A cap on tokens, for a period in seconds.
pub fn tokens(units: u64, seconds: u64) -> Cap {
    Cap {
        of: Dimension::Tokens,
        ..requests(units, seconds)
    }
}

/// Sleepers of three priorities with weights 5, 3 and 2, and two tenants each. It is judged for `seconds`, after the
/// first burst has passed.
pub fn three_priorities(cap: Cap, callers: [usize; 3], seconds: u64) -> Load {
    let group = |(priority, callers)| Group {
        priority,
        callers,
        tenants: vec![100; 2],
        ..Group::default()
    };
    let from = (2 * cap.per).max(20 * SECOND);
    let groups = callers.into_iter().enumerate().map(group).collect();
    Load {
        weights: vec![5, 3, 2],
        ..one_priority(cap, groups, from..from + seconds * SECOND)
    }
}

pub(crate) fn one_priority(cap: Cap, groups: Vec<Group>, judged: std::ops::Range<Micros>) -> Load {
    Load {
        caps: vec![cap],
        scoped: Vec::new(),
        change: None,
        reply_window: None,
        weights: vec![1],
        strict: Vec::new(),
        referee: None,
        groups,
        judged,
    }
}

/// Moves one in `part` of each group's callers to a group of their own, which is changed.
fn split(mut load: Load, part: usize, change: impl Fn(&mut Group)) -> Load {
    let others = load.clone().with(|it| it.callers /= part).with(change);
    load = load.with(|it| it.callers -= it.callers / part);
    load.groups.extend(others.groups);
    load
}

/// Callers who sleep, and want more than the cap.
pub fn sleepers() -> Table {
    let fleet =
        |cap: Cap| three_priorities(cap, [16, 16, 24], if cap.per > SECOND { 900 } else { 200 });
    let usual = || fleet(requests(100, 10));
    let noisy = |it: &mut Group| (it.bounds, it.tokens) = (400..=1_000, 400..=940);
    let late = |it: &mut Group| (it.late, it.callers) = (10 * MS..=SECOND, 3 * it.callers);
    let lost = |it: &mut Group| (it.lost_percent, it.callers) = (20, 4 * it.callers);
    let unequal = |it: &mut Group| it.tenants = vec![100, 400];
    let loose = Group {
        callers: 20,
        bounds: 800..=128_800,
        tokens: 1_000..=1_500,
        service: 500 * MS..=1_500 * MS,
        ..Group::default()
    };
    let mut large =
        fleet(tokens(20_000, 10)).with(|it| (it.bounds, it.tokens) = (400..=400, 400..=400));
    let half = &mut large.groups[1];
    (half.callers, half.bounds, half.tokens) = (2, 10_000..=10_000, 10_000..=10_000);
    vec![
        ("exact, 1 s", fleet(requests(60, 1))),
        ("exact, 10 s", usual()),
        ("exact, 60 s", fleet(requests(600, 60))),
        (
            "half of them woken",
            split(usual(), 2, |it| it.back = Back::Woken),
        ),
        ("noisy costs, 1 s", fleet(tokens(12_000, 1)).with(noisy)),
        ("noisy costs, 10 s", fleet(tokens(20_000, 10)).with(noisy)),
        ("timers up to 1 s late", usual().with(late)),
        (
            "timers up to 1 s late, tenants 1:4",
            usual().with(late).with(unequal),
        ),
        ("20 % never return", usual().with(lost)),
        (
            "20 % never return, tenants 1:4",
            usual().with(lost).with(unequal),
        ),
        ("some calls take half the cap", large),
        (
            "upper bound 100 times the use",
            one_priority(tokens(100_000, 10), vec![loose], 0..90 * SECOND),
        ),
    ]
}

/// Woken callers of a language model who want more than its cap of tokens, by how the provider counts. Half of their
/// answers have at most 130 tokens, one in a hundred has more than 1 000, and each token takes 30 ms. A 429
/// asks for a pause of a second.
pub fn answers(kind: Kind, input: u64, minutes: u64) -> Table {
    let fleet = |counts| {
        let group = Group {
            callers: 100,
            back: Back::Woken,
            bounds: input..=input + 4_096,
            answers: Some(Answers {
                output: Output::Skewed {
                    median: 130,
                    tail: 8.0,
                },
                per_token: 30 * MS,
            }),
            ..Group::default()
        };
        let cap = tokens(400 * (input + 200), 60);
        Load {
            referee: Some(Referee {
                kind,
                counts,
                retry_after: Some(SECOND),
            }),
            ..one_priority(cap, vec![group], 0..minutes * 60 * SECOND)
        }
    };
    Counts::ALL
        .map(|counts| (counts.name(), fleet(counts)))
        .into()
}

/// Few workflows on an engine whose timers take a second, with clients that name no reply window.
pub fn workflows() -> Table {
    let fleet = |back: Back, step: Micros, round_trip: Micros, tail: f64| {
        three_priorities(requests(30, 2), [4, 8, 16], 200).with(|it| {
            (it.back, it.late, it.pause) = (back, step / 2..=2 * step, step / 2..=2 * step);
            (it.round_trip, it.tail, it.name_windows) = (round_trip, tail, false);
            it.service = 100 * MS..=300 * MS;
        })
    };
    let timer = Back::Timer { at_least: SECOND };
    vec![
        (
            "woken, steps of 20 ms",
            fleet(Back::WokenInEngine, 20 * MS, 4 * MS, 4.0),
        ),
        ("timer, steps of 20 ms", fleet(timer, 20 * MS, 4 * MS, 4.0)),
        (
            "woken, steps of 80 ms",
            fleet(Back::WokenInEngine, 80 * MS, 15 * MS, 6.0),
        ),
        ("timer, steps of 80 ms", fleet(timer, 80 * MS, 15 * MS, 6.0)),
    ]
}

/// Callers who come after others have died. They are the first group.
pub fn survivors() -> Table {
    let from = |callers, at: Micros| Group {
        callers,
        begin: at..=at,
        ..Group::default()
    };
    let dead = |callers, end| Group {
        callers,
        end,
        ..Group::default()
    };
    let lone = Group {
        pause: 600 * SECOND..=600 * SECOND,
        ..from(1, 2 * SECOND)
    };
    let polling = Group {
        back: Back::Polling(500 * MS),
        ..from(5, 5 * SECOND)
    };
    let raised = one_priority(
        requests(10, 60),
        vec![polling, dead(15, 201 * MS)],
        5 * SECOND..20 * SECOND,
    );
    let killed = vec![from(5, 62 * SECOND), from(10, 0), dead(200, 60 * SECOND)];
    vec![
        (
            "one caller behind 1 500 dead",
            one_priority(
                requests(600, 60),
                vec![lone, dead(1_500, 201 * MS)],
                0..600 * SECOND,
            ),
        ),
        (
            "one timer behind 60 dead, room after 10 s",
            behind_the_dead(60, Back::Timer { at_least: 0 }, true),
        ),
        (
            "the same behind 10 000 dead",
            behind_the_dead(10_000, Back::Timer { at_least: 0 }, true),
        ),
        (
            "five poll for 15 s after a raise from 10 to 100",
            Load {
                change: Some((5 * SECOND, 100)),
                ..raised
            },
        ),
        (
            "five begin after 200 of 210 died",
            one_priority(requests(100, 10), killed, 60 * SECOND..90 * SECOND),
        ),
    ]
}

/// One live caller behind sleepers that asked for one call a second and died. There is room for it after ten seconds.
pub fn behind_the_dead(dead: usize, back: Back, shares_their_queue: bool) -> Load {
    let live = Group {
        back,
        begin: 300 * MS..=300 * MS,
        pause: 600 * SECOND..=600 * SECOND,
        ..Group::default()
    };
    let dead = Group {
        priority: usize::from(!shares_their_queue),
        // The first ten are admitted, and two tenants have room for all the others.
        callers: dead + 10,
        tenants: vec![100; if dead < 5_000 { 1 } else { 2 }],
        end: 201 * MS,
        pause: SECOND..=SECOND,
        ..Group::default()
    };
    Load {
        weights: vec![1, 1],
        ..one_priority(requests(10, 10), vec![live, dead], 0..90 * SECOND)
    }
}

/// A new target whose callers name four times its cap as their upper bound, and use half a percent of it.
pub fn oversized(callers: usize, back: Back, service: Micros) -> Load {
    let group = Group {
        callers,
        back,
        bounds: 1..=32_000,
        tokens: 40..=40,
        service: service..=service,
        pause: 600 * SECOND..=600 * SECOND,
        ..Group::default()
    };
    one_priority(tokens(8_000, 60), vec![group], 0..130 * SECOND)
}

/// A strict priority and a lower one, each of which wants more than the cap. The lower one is the first group.
pub fn strict() -> Table {
    let fleet = |per_second: u64, back, limit| {
        let group = |priority| Group {
            priority,
            callers: 2 * per_second as usize,
            tenants: vec![100; 2],
            back,
            ..Group::default()
        };
        let judged = 20 * SECOND..(20 + 2_000 / per_second) * SECOND;
        Load {
            weights: vec![1, 1],
            strict: vec![limit],
            ..one_priority(
                requests(10 * per_second, 10),
                vec![group(1), group(0)],
                judged,
            )
        }
    };
    let timer = Back::Timer { at_least: 0 };
    vec![
        ("limit 3, woken", fleet(20, Back::Woken, Some(3))),
        ("limit 3, timers", fleet(20, timer, Some(3))),
        ("limit 3, timers, 200 a second", fleet(200, timer, Some(3))),
        ("no limit, woken", fleet(20, Back::Woken, None)),
        ("no limit, timers", fleet(20, timer, None)),
    ]
}

/// Woken callers whose answers take long, by period and median round trip. They want more than the cap.
pub fn distant() -> Table {
    let fleet = |seconds: u64, trip_ms: u64, callers: usize| {
        three_priorities(requests(100 * seconds, seconds), [callers; 3], 60).with(|it| {
            (it.back, it.round_trip, it.service) = (Back::Woken, trip_ms * MS, 100 * MS..=300 * MS);
        })
    };
    let wide = |it: &mut Group| it.tail = 10.0;
    let long = |it: &mut Group| it.service = 2 * SECOND..=6 * SECOND;
    let engine = Load {
        caps: vec![requests(30, 2)],
        reply_window: Some(100 * MS),
        ..fleet(2, 50, 20)
    };
    let engine = engine.with(|it| (it.back, it.late) = (Back::WokenInEngine, 30 * MS..=300 * MS));
    vec![
        ("1 s, 3 ms", fleet(1, 3, 60)),
        (
            "1 s, 3 ms, stalls of 0.2 s",
            fleet(1, 3, 60).with(|it| it.stall = 200 * MS),
        ),
        ("1 s, 30 ms", fleet(1, 30, 60)),
        ("1 s, 30 ms, p99 tenfold", fleet(1, 30, 60).with(wide)),
        (
            "1 s, 30 ms, p99 tenfold, calls of 2 to 6 s",
            fleet(1, 30, 400).with(wide).with(long),
        ),
        (
            "1 s, 3 ms, a quarter 200 ms",
            split(fleet(1, 3, 60), 4, |it| it.round_trip = 200 * MS),
        ),
        ("1 s, 300 ms", fleet(1, 300, 150)),
        (
            "2 s, 50 ms, p99 tenfold, engine up to 300 ms late",
            engine.with(wide),
        ),
        ("10 s, 30 ms, p99 tenfold", fleet(10, 30, 60).with(wide)),
        ("60 s, 300 ms", fleet(60, 300, 150)),
    ]
}
