use super::*;
use crate::call::fault::{self, Fault};
use http::{HeaderMap, StatusCode};
use weir_client::provider::Verdict;

const MS: Duration = Duration::from_millis(1);

/// Each upstream is a letter, and those in upper case are twins.
fn tries(upstreams: &str, home: Home, now: Instant) -> Tries {
    let candidate = |(at, it): (usize, char)| Candidate {
        name: it.to_string(),
        family: if it.is_uppercase() { usize::MAX } else { at },
    };
    let upstreams = upstreams.chars().enumerate().map(candidate).collect();
    Tries {
        upstreams,
        home,
        deadline: now + 30_000 * MS,
        past: Vec::new(),
    }
}

fn error(status: u16, message: &str, verdict: Verdict) -> End {
    let (status, headers) = (StatusCode::from_u16(status).unwrap(), HeaderMap::new());
    let body = serde_json::json!({"error": {"message": message}}).to_string();
    End::Error(UpstreamError {
        status,
        verdict: Some((verdict, Duration::ZERO)),
        fault: Fault::of(status, &headers, body.as_bytes(), ("m", false)),
        is_within_success: false,
        refuses_key: fault::refuses_key(status, &headers, body.as_bytes()),
        objects: fault::names_stream_options(status, body.as_bytes()),
    })
}

/// The ends that a row of the reference's table stands for, by how its first cell begins.
fn ends_of(row: &str) -> Vec<End> {
    let failed = |statuses: &[u16], message| {
        Vec::from_iter(
            statuses
                .iter()
                .map(|it| error(*it, message, Verdict::Failed)),
        )
    };
    match row.split(' ').take(3).collect::<Vec<_>>()[..] {
        ["throttles", ..] => vec![
            error(429, "", Verdict::Throttled),
            error(529, "", Verdict::Overloaded),
        ],
        ["cannot", "be", "reached"] => vec![End::NotSent],
        ["closes", "the", "connection"] => vec![End::Closed(5 * MS)],
        ["closes", "it", "later,"] => {
            [vec![End::Closed(900 * MS)], failed(&[408, 500, 502], "")].concat()
        }
        ["refuses", "the", "gateway's"] => vec![
            error(401, "", Verdict::Failed),
            error(429, "", Verdict::Exhausted),
        ],
        ["refuses", "the", "`stream_options`"] => {
            failed(&[400, 422], "Unknown field: stream_options")
        }
        ["lacks", ..] => failed(&[404], "The model `m` does not exist."),
        ["answers", "with", "another"] => failed(&[403, 404, 405, 410, 451], "No."),
        ["answers", "with", "any"] => failed(&[400, 413, 422], "No."),
        ["answers", "with", "504"] => failed(&[504, 524], ""),
        ["breaks", ..] => vec![End::Void],
        ["says", ..] => failed(&[400], "Your input was flagged."),
        ["stays", "silent", _] => vec![End::Silent],
        _ => panic!("the row {row:?} has no test"),
    }
}

#[test]
fn each_row_of_the_references_table_holds() {
    let page = include_str!("../../../../../docs/reference/gateway.md");
    let table = page
        .split_once("| the upstream | another is tried")
        .unwrap()
        .1;
    let rows = Vec::from_iter(table.lines().skip(2).take_while(|it| !it.is_empty()));
    assert!(rows.len() >= 13);
    for row in rows {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        for end in ends_of(cells[1]) {
            let next = |upstreams| {
                let (now, mut tries) =
                    (Instant::now(), tries(upstreams, Home::None, Instant::now()));
                tries.note("a", end.outcome(tries.prospects("a", true)), now);
                tries.next(&[], now)
            };
            let has_other = next("ab").is_some_and(|it| it.upstreams.contains(&"b".to_owned()));
            let again = next("a").map_or("no", |it| {
                if it.pause.is_zero() {
                    "at once"
                } else {
                    "after"
                }
            });
            assert_eq!(has_other, cells[2].starts_with("yes"), "{row}: {end:?}");
            assert!(cells[3].starts_with(again), "{row}: {end:?}: {again}");
        }
    }
}

/// The upstreams to which a call is sent if the cluster always grants the first that is listed.
fn visits(upstreams: &str, home: Home, outcome: impl Fn(&str) -> Outcome) -> String {
    let (mut now, mut visited) = (Instant::now(), String::new());
    let mut tries = tries(upstreams, home, now);
    while let Some(ask) = tries.next(&[], now) {
        let name = &ask.upstreams[0];
        now += ask.pause;
        if outcome(name) == Outcome::NoRoom {
            tries.note_refusal(&ask, now);
            visited.push('-');
        } else {
            tries.note(name, outcome(name), now);
            visited += name;
        }
    }
    visited
}

#[test]
fn a_call_goes_on_through_its_upstreams_as_far_as_its_home_permits() {
    use Outcome::{Busy, Disowned, Failed, NoRoom, Refused, Served, Unreached};
    // The upstream `z` serves, and all others have the row's outcome.
    #[rustfmt::skip]
    let rows = [
        ("abcdez", Home::None, Failed, "abcdez"),
        ("ABCDz", Home::None, Failed, "ABCDz"),
        ("ABCDz", Home::None, Refused, "ABz"),
        ("abc", Home::None, Refused, "abc"),
        ("ab", Home::None, Unreached, "ababab"),
        ("a", Home::None, Busy(20_000 * MS), "aa"),
        ("za", Home::Preferred(1), Failed, "az"),
        ("za", Home::Preferred(1), NoRoom, "-z"),
        ("ab", Home::Preferred(1), NoRoom, "--"),
        ("za", Home::Pinned(1), Failed, "a"),
        ("za", Home::Pinned(1), NoRoom, "-"),
        ("za", Home::Pinned(1), Disowned, "az"),
    ];
    for (upstreams, home, outcome, expected) in rows {
        let found = visits(
            upstreams,
            home,
            |it| if it == "z" { Served } else { outcome },
        );
        assert_eq!(found, expected, "{upstreams} {home:?} {outcome:?}");
    }
}

#[test]
fn a_request_that_may_have_had_an_effect_is_repeated_only_if_that_is_safe() {
    let prospects = Prospects {
        is_repeatable: false,
        has_other: true,
        may_return: true,
    };
    for end in [
        End::Closed(MS),
        End::Silent,
        error(500, "", Verdict::Failed),
    ] {
        assert_eq!(end.outcome(prospects), Outcome::Final, "{end:?}");
    }
    assert_eq!(End::NotSent.outcome(prospects), Outcome::Unreached);
}
