//! The situations that a target with a provider has to cope with.

use super::{CHANGE, Excess, Headers, LIMIT, Load, MINUTE};
use crate::fleet::{MS, SECOND};
use weir_admission::{DimensionName, Micros, ProviderWindow, Response, Rules, Verdict};

/// When a trouble that passes is over.
const RECOVERY: Micros = CHANGE + 270 * SECOND;
const WINDOWS: [ProviderWindow; 3] = [
    ProviderWindow::Bucket,
    ProviderWindow::Fixed,
    ProviderWindow::Sliding,
];

/// A load, and what it should reach.
#[derive(Clone, Debug)]
pub struct Case {
    /// What happens.
    pub name: &'static str,
    /// With the provider's kind of window.
    pub load: Load,
    /// The percentage of calls that fail, by a model of the design that has one limit and no queue.
    pub failed: f64,
    /// The percentage of the available limit that is used, likewise.
    pub used: f64,
}

/// All cases, most of them once for a bucket, a fixed and a sliding window.
pub fn cases() -> Vec<Case> {
    let groups = [
        changing(),
        outside(),
        unreported(),
        saturated(),
        failing(),
        lying(),
        together(),
    ];
    let rows = groups.into_iter().flatten();
    let cases = rows.flat_map(|(name, load, figures)| {
        figures
            .into_iter()
            .zip(WINDOWS)
            .map(move |((failed, used), window)| Case {
                name,
                load: Load {
                    window,
                    ..load.clone()
                },
                failed,
                used,
            })
    });
    cases.collect()
}

/// A name, a load, and its figures for the first of [`WINDOWS`].
type Row = (&'static str, Load, Vec<(f64, f64)>);

/// Twelve workers, and a provider that reports its one limit and answers after three seconds.
pub(super) fn usual() -> Load {
    Load {
        window: ProviderWindow::Bucket,
        rules: Rules::NEWEST,
        period: MINUTE,
        first_reset: None,
        dialect: None,
        limit: |_| LIMIT,
        others: &[],
        outside: |_| 0.0,
        headers: Headers::All,
        retry_after: true,
        names_dimension: true,
        failure: |_| None,
        capacity: None,
        latency: 3 * SECOND,
        start_cap: Some(LIMIT),
        share: 100,
        slow_after: None,
        models: 1,
        weights: &[1],
        estimates: false,
        workers: 12,
        lie: None,
        judged: CHANGE..CHANGE + 10 * MINUTE,
    }
}

fn halved(now: Micros) -> u64 {
    if now < CHANGE { LIMIT } else { LIMIT / 2 }
}

fn third(now: Micros) -> f64 {
    if now < CHANGE { 0.0 } else { 0.3 }
}

fn is_troubled(now: Micros) -> bool {
    (CHANGE..RECOVERY).contains(&now)
}

fn changing() -> Vec<Row> {
    let doubled = |now| if now < CHANGE { LIMIT } else { 2 * LIMIT };
    let cold = Load {
        start_cap: Some(LIMIT / 10),
        judged: 0..5 * MINUTE,
        ..usual()
    };
    let half = Load {
        limit: halved,
        share: 50,
        start_cap: Some(LIMIT / 2),
        ..usual()
    };
    vec![
        ("nothing changes", usual(), vec![(0.0, 99.0); 3]),
        ("cold start at a tenth", cold, vec![(0.0, 97.0); 3]),
        (
            "limit halved",
            Load {
                limit: halved,
                ..usual()
            },
            vec![(0.0, 94.0), (0.1, 94.0), (0.1, 94.0)],
        ),
        (
            "limit doubled",
            Load {
                limit: doubled,
                ..usual()
            },
            vec![(0.0, 99.0); 3],
        ),
        ("`share` 50, limit halved", half, vec![(0.0, 94.0); 3]),
    ]
}

fn outside() -> Vec<Row> {
    let base = || Load {
        outside: third,
        ..usual()
    };
    let ends = Load {
        outside: |now| if is_troubled(now) { 0.3 } else { 0.0 },
        judged: RECOVERY..RECOVERY + 5 * MINUTE,
        ..usual()
    };
    let bursts = Load {
        outside: |now| {
            if now >= CHANGE && (now - CHANGE) % (150 * SECOND) < 5 * SECOND {
                3.0
            } else {
                0.0
            }
        },
        ..usual()
    };
    let most = Load {
        outside: |now| if now < CHANGE { 0.0 } else { 0.7 },
        ..usual()
    };
    let slow = Load {
        latency: 20 * SECOND,
        ..base()
    };
    let small = Load {
        limit: |_| LIMIT / 20,
        start_cap: Some(LIMIT / 20),
        ..base()
    };
    vec![
        (
            "others use 30 %",
            base(),
            vec![(0.0, 106.0), (0.0, 94.0), (0.2, 92.0)],
        ),
        (
            "they stop",
            ends,
            vec![(0.0, 94.0), (0.0, 92.0), (0.0, 95.0)],
        ),
        (
            "they use 25 % in bursts of 5 s",
            bursts,
            vec![(0.0, 101.0), (0.0, 84.0), (0.9, 102.0)],
        ),
        (
            "they use 70 %",
            most,
            vec![(0.0, 128.0), (0.3, 101.0), (2.2, 87.0)],
        ),
        (
            "30 %, responses after 20 s",
            slow,
            vec![(0.0, 105.0), (0.3, 96.0), (0.9, 94.0)],
        ),
        (
            "30 %, 30 calls a minute",
            small,
            vec![(0.0, 104.0), (2.4, 93.0), (6.9, 89.0)],
        ),
    ]
}

fn unreported() -> Vec<Row> {
    let blind = || Load {
        headers: Headers::None,
        retry_after: false,
        ..usual()
    };
    let cold = || Load {
        start_cap: Some(LIMIT / 10),
        judged: 0..10 * MINUTE,
        ..blind()
    };
    let named = Load {
        headers: Headers::In429s,
        retry_after: true,
        judged: 0..15 * MINUTE,
        ..cold()
    };
    let waits = Load {
        limit: halved,
        retry_after: true,
        ..blind()
    };
    vec![
        (
            "no headers, cold start",
            cold(),
            vec![(0.4, 105.0), (1.0, 94.0), (0.4, 90.0)],
        ),
        (
            "the same, 429s name the limit",
            named,
            vec![(0.2, 98.0), (0.2, 96.0), (0.1, 96.0)],
        ),
        (
            "no headers, limit halved",
            Load {
                limit: halved,
                ..blind()
            },
            vec![(1.0, 99.0), (1.8, 96.0), (1.8, 88.0)],
        ),
        (
            "the same with Retry-After",
            waits,
            vec![(0.9, 99.0), (0.7, 96.0), (0.9, 89.0)],
        ),
        (
            "no headers, others use 30 %",
            Load {
                outside: third,
                ..blind()
            },
            vec![(0.7, 103.0), (1.0, 102.0), (0.7, 92.0)],
        ),
    ]
}

fn saturated() -> Vec<Row> {
    let queues = Load {
        capacity: Some((
            |now| if now < CHANGE { 2 * LIMIT } else { LIMIT / 2 },
            Excess::Queued,
        )),
        latency: 100 * MS,
        slow_after: Some(SECOND),
        headers: Headers::None,
        ..usual()
    };
    let sheds = || Load {
        capacity: Some((
            |now| {
                if now < CHANGE {
                    2 * LIMIT
                } else {
                    LIMIT * 2 / 5
                }
            },
            Excess::Shed,
        )),
        ..usual()
    };
    let watched = Load {
        latency: 100 * MS,
        slow_after: Some(2 * SECOND),
        ..sheds()
    };
    vec![
        (
            "a queueing server's capacity halves, `slow_after` 1 s",
            queues,
            vec![(12.0, 75.0)],
        ),
        (
            "a server sheds all above 40 %",
            sheds(),
            vec![(55.0, 100.0)],
        ),
        ("the same with `slow_after`", watched, vec![(6.0, 95.0)]),
    ]
}

fn failing() -> Vec<Row> {
    let fails = |failure| Load {
        failure,
        judged: CHANGE..RECOVERY,
        ..usual()
    };
    let after = |failure| Load {
        failure,
        judged: RECOVERY..RECOVERY + 5 * MINUTE,
        ..usual()
    };
    let some = |now| is_troubled(now).then_some((Verdict::Overloaded, 30));
    let all = |now| is_troubled(now).then_some((Verdict::Overloaded, 100));
    let unpaid = |now| is_troubled(now).then_some((Verdict::Unpaid, 100));
    vec![
        (
            "30 % are overloaded whatever we do",
            fails(some),
            vec![(31.0, 69.0)],
        ),
        (
            "all are overloaded for 270 s",
            fails(all),
            vec![(100.0, 0.0)],
        ),
        ("the five minutes after that", after(all), vec![(0.0, 80.0)]),
        (
            "billing errors for 270 s",
            fails(unpaid),
            vec![(100.0, 0.0)],
        ),
        (
            "the five minutes after them",
            after(unpaid),
            vec![(0.0, 88.0)],
        ),
    ]
}

fn lying() -> Vec<Row> {
    let says = |lie: fn(&mut Response)| Load {
        lie: Some(lie),
        ..usual()
    };
    let wait = |it: &mut Response| {
        (it.verdict, it.wait, it.readings) = (Verdict::Throttled, 60 * MINUTE, Vec::new())
    };
    let rows = [
        ("one worker of 12 says to wait an hour", says(wait)),
        (
            "one of 3 does",
            Load {
                workers: 3,
                ..says(wait)
            },
        ),
        ("one reports a limit of 1", says(|it| read(it, 1, 0))),
        (
            "one reports a hundred times the limit",
            says(|it| read(it, 100 * LIMIT, 100 * LIMIT)),
        ),
        (
            "one reports that nothing is left",
            says(|it| read(it, LIMIT, 0)),
        ),
        (
            "one reports billing errors",
            says(|it| it.verdict = Verdict::Unpaid),
        ),
        (
            "one reports overload",
            says(|it| it.verdict = Verdict::Overloaded),
        ),
    ];
    Vec::from(rows.map(|(name, load)| (name, load, vec![(0.0, 99.0)])))
}

fn read(response: &mut Response, limit: u64, remaining: u64) {
    for reading in &mut response.readings {
        (reading.limit, reading.remaining) = (limit, Some(remaining));
    }
}

/// All at once: a policy without limits, three limits of which each is nearly the tightest, three priorities, three
/// models, and costs that are estimated.
fn together() -> Vec<Row> {
    let all = || Load {
        others: &[
            (DimensionName::REQUESTS, 660),
            (DimensionName::OUTPUT_TOKENS, 130_000),
        ],
        start_cap: None,
        weights: &[6, 3, 1],
        models: 3,
        estimates: true,
        ..usual()
    };
    let blind = Load {
        headers: Headers::None,
        retry_after: false,
        names_dimension: false,
        judged: 0..10 * MINUTE,
        ..all()
    };
    vec![
        ("together: nothing changes", all(), vec![(0.0, 96.0); 3]),
        (
            "together: cold start",
            Load {
                judged: 0..5 * MINUTE,
                ..all()
            },
            vec![(0.9, 97.0); 3],
        ),
        (
            "together: limit halved",
            Load {
                limit: halved,
                ..all()
            },
            vec![(0.0, 94.0), (0.1, 94.0), (0.1, 94.0)],
        ),
        (
            "together: others use 30 %",
            Load {
                outside: third,
                ..all()
            },
            vec![(0.0, 104.0), (0.0, 91.0), (0.3, 89.0)],
        ),
        (
            "together: no headers, cold start",
            blind,
            vec![(1.1, 110.0), (1.7, 97.0), (1.2, 94.0)],
        ),
    ]
}
