//! Answers about single calls.

use super::*;
use weir_proto::v1::admit_response::Decision;

fn request() -> wire::AdmitRequest {
    wire::AdmitRequest {
        target: "openai/gpt-5".into(),
        admission_id: "job-7".into(),
        attempt: u64::MAX,
        ask: 1,
        ..wire::AdmitRequest::default()
    }
}

fn answer(decision: Decision) -> wire::AdmitResponse {
    wire::AdmitResponse {
        home_within_us: 0,
        decision: Some(decision),
        policy_version: 4,
    }
}

#[test]
fn decisions_show_what_to_do_next() {
    let admitted = answer(Decision::Admitted(wire::Admitted {
        start_in_us: 12_345,
        reply_window_us: 100_000,
        grant: Some(a_grant()),
        charged: [("tokens".to_owned(), 500), ("requests".to_owned(), 1)].into(),
        confirm_after_us: 0,
        extend_every_us: 0,
        would_hold: String::new(),
        calls: 0,
        validity_us: 0,
        usage_rules: None,
        expires_in_us: 0,
        remaining: Vec::new(),
        upstream: String::new(),
    }));
    check_both("admitted", |form| decision(&request(), &admitted, form));
    check("admitted.quiet", &grant_only(&admitted));
    let deferred = answer(Decision::Deferred(wire::Deferred {
        retry_in_us: 812_000,
        earliest_in_us: 790_000,
        place: 4,
        limit: "rpm".into(),
        place_until_us: 10_812_000,
        own_limit: None,
    }));
    check_both("deferred", |form| decision(&request(), &deferred, form));
    check("deferred.quiet", &grant_only(&deferred));
    let dry = wire::AdmitRequest {
        dry_run: true,
        ..request()
    };
    let text = decision(&dry, &deferred, Form::Table);
    check("deferred-dry-run.txt", &text);
    let rejected = answer(Decision::Rejected(wire::Rejected {
        reason: wire::RejectReason::NeverFits.into(),
        limit: "rpm".into(),
        message: "the cost of 700 is above the cap of 600 of limit \"rpm\"".into(),
        cap: 600,
        cost: 700,
        earliest_in_us: 0,
        cause: Default::default(),
        own_limit: None,
        spent: None,
        money: Some(false),
    }));
    check_both("rejected", |form| decision(&request(), &rejected, form));
    let late = wire::AdmitResponse {
        home_within_us: 0,
        decision: Some(Decision::Rejected(wire::Rejected {
            reason: wire::RejectReason::Deadline.into(),
            message: "the earliest start is after the deadline".into(),
            earliest_in_us: 12_300_000,
            ..wire::Rejected::default()
        })),
        policy_version: 0,
    };
    check_both("too-late", |form| decision(&request(), &late, form));
}

#[test]
fn releases_show_the_resulting_status() {
    for status in [
        wire::ReleaseStatus::Applied,
        wire::ReleaseStatus::Already,
        wire::ReleaseStatus::Expired,
        wire::ReleaseStatus::Unknown,
    ] {
        let name = format!("release-{}", word(status.as_str_name(), "RELEASE_STATUS_"));
        let answer = wire::ReleaseResponse {
            status: status.into(),
            price_pico_usd: None,
            retry_in_us: 0,
            verdict: 0,
            ..Default::default()
        };
        check_both(&name, |form| released(&answer, form));
    }
}

fn known(holds: wire::Holding, grant: Option<wire::Grant>) -> wire::KnownCall {
    wire::KnownCall {
        attempt: u64::MAX,
        ask: 2,
        holds: holds.into(),
        grant,
    }
}

fn a_grant() -> wire::Grant {
    wire::Grant {
        shard: 2,
        index: 120,
        offset: 3,
    }
}

fn queue(name: &str, waiting: u64, ahead: u64, share_ns: u64) -> wire::PriorityAhead {
    wire::PriorityAhead {
        name: name.into(),
        waiting,
        ahead,
        share_ns,
        here: waiting / 4,
        ahead_here: ahead / 7,
    }
}

#[test]
fn explanations_show_the_binding_limit_and_calls_ahead() {
    let limit = |name: &str, dimension: &str, used, cap, ahead, earliest_in_us| wire::LimitAhead {
        name: name.into(),
        dimension: dimension.into(),
        cap,
        used,
        lent: if name == "rpm" { 6 } else { 0 },
        ahead,
        cost: 1,
        earliest_in_us,
    };
    let request = wire::ExplainRequest {
        target: "openai/gpt-5".into(),
        tenant: "acme".into(),
        priority: "batch".into(),
        ..wire::ExplainRequest::default()
    };
    let explained_as = |name: &str, decision, waits, held_for_us, known| {
        let answer = wire::ExplainResponse {
            answer: Some(answer(decision)),
            waits,
            known,
            held_for_us,
            limits: vec![
                limit("rpm", "requests", 600, 600, 17, 12_300_000),
                limit("daily", "tokens", 1_200_000, 400_000_000, 8_500, 0),
            ],
            priorities: vec![
                queue("interactive", 2, 2, 200_000_000),
                queue("batch", 20, 15, 1_500_000_000),
            ],
            returns_percent: waits.then_some(31),
            scoped_limits: Vec::new(),
            upstreams: Vec::new(),
        };
        check_both(name, |form| {
            explained(&request, &answer, (None, None), form)
        });
    };
    let deferred = |limit: &str| {
        Decision::Deferred(wire::Deferred {
            retry_in_us: 12_200_000,
            earliest_in_us: 12_300_000,
            place: 17,
            limit: limit.into(),
            place_until_us: 22_000_000,
            own_limit: None,
        })
    };
    let place = Some(known(wire::Holding::Place, None));
    explained_as("explain-deferred", deferred("rpm"), true, 0, place);
    explained_as("explain-held", deferred(""), false, 12_300_000, None);
    let admitted = wire::Admitted {
        start_in_us: 5_000,
        ..wire::Admitted::default()
    };
    let granted = Some(known(wire::Holding::Grant, Some(a_grant())));
    let admitted = Decision::Admitted(admitted);
    explained_as("explain-admitted", admitted, false, 0, granted);
    let rejected = wire::Rejected {
        reason: wire::RejectReason::NeverFits.into(),
        limit: "rpm".into(),
        message: "the cost of 700 is above the cap of 600 of limit \"rpm\"".into(),
        cap: 600,
        cost: 700,
        ..wire::Rejected::default()
    };
    let nothing = Some(known(wire::Holding::Nothing, None));
    let rejected = Decision::Rejected(rejected);
    explained_as("explain-rejected", rejected, false, 0, nothing);
}

#[test]
fn cancels_show_the_resulting_status() {
    for status in [
        wire::CancelStatus::PlaceDropped,
        wire::CancelStatus::GrantRefunded,
        wire::CancelStatus::Nothing,
        wire::CancelStatus::Stale,
    ] {
        let word = word(status.as_str_name(), "CANCEL_STATUS_");
        let answer = wire::CancelResponse {
            status: status.into(),
        };
        check_both(&format!("cancel-{word}"), |form| cancelled(&answer, form));
    }
}
