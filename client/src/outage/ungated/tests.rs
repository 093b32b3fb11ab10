use super::*;
use std::time::Duration;

fn target(name: &str) -> TargetName {
    TargetName::new(name).unwrap()
}

fn key(name: &str, id: u64) -> UngatedKey {
    UngatedKey::new(&target(name), &format!("id{id:05}"), id)
}

fn call(key: UngatedKey, tokens: u64, sent_at: Instant) -> Arc<UngatedCall> {
    let ask = v1::AdmitRequest {
        tenant: "acme".into(),
        priority: "p1".into(),
        cost: BTreeMap::from([("requests".into(), 1), ("tokens".into(), tokens)]),
        ..v1::AdmitRequest::default()
    };
    UngatedCall::new(key, ask, sent_at, false)
}

/// Keeps a call of the target `a`, and returns it as its guard has it.
fn running(ungated: &mut Ungated, id: u64) -> Arc<UngatedCall> {
    let mut call = call(key("a", id), 10, Instant::now());
    assert!(ungated.keep(&mut call));
    call
}

fn ended(outcome: CallOutcome, tokens: u64) -> UngatedEnd {
    let actual = BTreeMap::from([("tokens".into(), tokens)]);
    UngatedEnd::new(outcome, actual.clone(), None, actual)
}

fn tokens(batch: &Batch) -> Vec<u64> {
    batch
        .calls
        .iter()
        .filter_map(|call| call.actual.get("tokens").copied())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_call_is_reported_once_with_its_actual_use() {
    let start = Instant::now();
    let mut ungated = Ungated::default();
    let mut first = call(key("a/x", 1), 10, start);
    assert!(ungated.keep(&mut first));
    assert!(
        ungated.keep(&mut call(key("a/x", 1), 99, start)),
        "the same attempt again"
    );
    assert!(ungated.keep(&mut call(key("a/y", 2), 20, start)));
    assert!(ungated.end(&first, ended(CallOutcome::Ok, 7)));

    let now = start + Duration::from_secs(5);
    let batch = ungated.next_report(&target("a/x"), false, now).unwrap();
    assert_eq!(tokens(&batch), [7, 20]);
    assert!(
        batch
            .calls
            .iter()
            .all(|call| call.age_us == 5_000_000 && call.actual["requests"] == 1)
    );
    assert!(
        ungated.next_report(&target("a/x"), false, now).is_none(),
        "all calls are in flight"
    );
    assert!(ungated.due_targets().is_empty());

    let statuses = [ReportStatus::Charged, ReportStatus::Settled];
    assert_eq!(
        ungated.answered(&batch.keys, &statuses),
        Reported { done: 2, lost: 0 }
    );
    assert_eq!(ungated.len(), 0);
    let again = ungated.end(&first, ended(CallOutcome::Ok, 7));
    assert!(!again, "already reported");
    assert_eq!(
        ungated.answered(&batch.keys, &statuses),
        Reported::default()
    );
}

#[tokio::test(start_paused = true)]
async fn reports_cover_one_pool_and_are_bounded() {
    let start = Instant::now();
    let mut ungated = Ungated::default();
    for id in 0..300 {
        ungated.keep(&mut call(key("a/x", id), 1, start));
        ungated.keep(&mut call(key("b/x", id), 1, start));
    }
    let names: Vec<String> = ungated
        .due_targets()
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(names, ["a/x", "b/x"]);
    let batch = ungated.next_report(&target("a/x"), false, start).unwrap();
    assert_eq!(batch.calls.len(), REPORT_CALLS_MAX);
    assert!(batch.calls.iter().all(|call| call.target == "a/x"));
    assert_eq!(
        ungated.due_targets(),
        [target("b/x")],
        "one report per pool at a time"
    );
}

#[tokio::test(start_paused = true)]
async fn a_report_without_effect_is_repeated_indefinitely() {
    let start = Instant::now();
    let mut ungated = Ungated::default();
    ungated.keep(&mut call(key("a", 1), 1, start));
    for minute in 0..60 {
        let now = start + Duration::from_secs(60 * minute);
        let batch = ungated.next_report(&target("a"), false, now).unwrap();
        assert_eq!(
            ungated.unanswered(&batch.keys, false, now, now),
            Reported::default()
        );
    }
    assert_eq!(ungated.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_report_that_may_have_been_charged_is_dropped_in_time() {
    let start = Instant::now();
    let mut ungated = Ungated::default();
    ungated.keep(&mut call(key("a", 1), 1, start));
    let mut now = start;
    for _ in 0..2 {
        let batch = ungated.next_report(&target("a"), false, now).unwrap();
        let sent_at = now;
        now += Duration::from_secs(3);
        assert_eq!(
            ungated.unanswered(&batch.keys, true, sent_at, now),
            Reported::default()
        );
    }
    let batch = ungated.next_report(&target("a"), false, now).unwrap();
    now = start + RETRY_MAX;
    let reported = ungated.unanswered(&batch.keys, false, now, now);
    assert_eq!(reported, Reported { done: 0, lost: 1 });
    assert_eq!(ungated.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_unsent_call_is_removed_unless_its_report_was_sent() {
    let start = Instant::now();
    let mut ungated = Ungated::default();
    let (call, not_sent) = (running(&mut ungated, 1), || ended(CallOutcome::NotSent, 0));
    assert!(ungated.end(&call, not_sent()));
    assert_eq!(ungated.len(), 0);
    let call = running(&mut ungated, 1);
    let batch = ungated.next_report(&target("a"), false, start).unwrap();
    assert!(!ungated.end(&call, not_sent()));
    let statuses = [ReportStatus::Dropped];
    assert_eq!(
        ungated.answered(&batch.keys, &statuses),
        Reported { done: 0, lost: 1 }
    );
}

#[tokio::test(start_paused = true)]
async fn an_unsent_call_that_may_have_a_grant_is_reported_but_not_counted() {
    let (now, mut ungated) = (Instant::now(), Ungated::default());
    let mut call = UngatedCall::new(key("a", 1), v1::AdmitRequest::default(), now, true);
    ungated.keep(&mut call);
    assert!(ungated.end(&call, ended(CallOutcome::NotSent, 0)));
    let batch = ungated.next_report(&target("a"), true, now).unwrap();
    assert_eq!(batch.calls[0].outcome(), CallOutcome::NotSent);
    let reported = ungated.answered(&batch.keys, &[ReportStatus::Settled]);
    assert_eq!((reported, ungated.len()), (Reported::default(), 0));
}

#[tokio::test(start_paused = true)]
async fn a_use_that_comes_during_its_report_is_not_promised_but_is_in_the_next_one() {
    let start = Instant::now();
    for may_have_happened in [false, true] {
        let mut ungated = Ungated::default();
        let call = running(&mut ungated, 1);
        let batch = ungated.next_report(&target("a"), false, start).unwrap();
        assert!(!ungated.end(&call, ended(CallOutcome::Ok, 7)));
        ungated.unanswered(&batch.keys, may_have_happened, start, start);
        let is_promised = ungated.end(&call, ended(CallOutcome::Ok, 7));
        assert_eq!(is_promised, !may_have_happened);
        let again = ungated.next_report(&target("a"), false, start).unwrap();
        assert_eq!(tokens(&again), [7]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_queue_is_bounded() {
    let start = Instant::now();
    let mut ungated = Ungated::default();
    for id in 0..UNGATED_MAX as u64 {
        assert!(ungated.keep(&mut call(key("a", id), 1, start)));
    }
    assert!(!ungated.keep(&mut call(key("a", u64::MAX), 1, start)));
    assert!(
        ungated.keep(&mut call(key("a", 0), 1, start)),
        "already queued"
    );
    assert_eq!(ungated.len(), UNGATED_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_report_fits_into_one_message_however_long_its_names_are() {
    let start = Instant::now();
    let mut ungated = Ungated::default();
    let name = "x".repeat(128);
    let names = || (0..8).map(|n| format!("{n}{}", &name[1..]));
    let ask = v1::AdmitRequest {
        tenant: name.clone(),
        priority: name.clone(),
        labels: names().map(|it| (it, name.clone())).collect(),
        cost: names().map(|it| (it, u64::MAX)).collect(),
        ..v1::AdmitRequest::default()
    };
    for attempt in 0..300 {
        let key = UngatedKey::new(&target(&name), &name, attempt);
        ungated.keep(&mut UngatedCall::new(key, ask.clone(), start, false));
    }
    let mut reported = 0;
    while let Some(target) = ungated.due_targets().pop() {
        let batch = ungated.next_report(&target, false, start).unwrap();
        let request = weir_proto::v1::ReportRequest {
            calls: batch.calls.clone(),
        };
        assert!(request.encoded_len() <= weir_proto::limits::MESSAGE_BYTES_MAX);
        let statuses = vec![ReportStatus::Charged; batch.calls.len()];
        reported += ungated.answered(&batch.keys, &statuses).done;
    }
    assert_eq!(reported, 300);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_cannot_be_reported_costs_no_other_call() {
    let start = Instant::now();
    let mut ungated = Ungated::default();
    for id in 0..300 {
        ungated.keep(&mut call(key("a", id), 1, start));
    }
    let (mut total, mut refusals) = (Reported::default(), 0);
    while let Some(target) = ungated.due_targets().pop() {
        let batch = ungated.next_report(&target, false, start).unwrap();
        let reported = if batch.keys.contains(&key("a", 77)) {
            refusals += 1;
            ungated.refused(&batch.keys)
        } else {
            ungated.answered(&batch.keys, &vec![ReportStatus::Charged; batch.keys.len()])
        };
        total.done += reported.done;
        total.lost += reported.lost;
    }
    assert_eq!(total, Reported { done: 299, lost: 1 });
    assert!(refusals <= 20, "{refusals} refusals");
}

#[tokio::test(start_paused = true)]
async fn a_report_is_not_sent_once_the_first_one_may_be_forgotten() {
    let start = Instant::now();
    let mut ungated = Ungated::default();
    ungated.keep(&mut call(key("a", 1), 1, start));
    ungated.keep(&mut call(key("a", 2), 1, start));
    let batch = ungated.next_report(&target("a"), false, start).unwrap();
    assert_eq!(batch.until, None);
    ungated.unanswered(&batch.keys[..1], true, start, start);
    ungated.unanswered(&batch.keys[1..], false, start, start);
    let again = ungated.next_report(&target("a"), false, start).unwrap();
    assert_eq!(again.until, Some(start + RETRY_MAX));
    assert_eq!(ungated.expire(start + RETRY_MAX), 0, "in flight");
    ungated.unanswered(&again.keys, false, start, start);
    assert_eq!(ungated.expire(start + RETRY_MAX), 1);
    assert_eq!(ungated.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_running_call_corrects_its_report_and_counts_once() {
    let (now, charged) = (Instant::now(), [ReportStatus::Charged]);
    for outcome in [CallOutcome::Ok, CallOutcome::NotSent] {
        for ends_in_flight in [false, true] {
            let mut ungated = Ungated::default();
            let call = running(&mut ungated, 1);
            let first = ungated.next_report(&target("a"), true, now).unwrap();
            assert!(first.calls[0].running && first.calls[0].actual.is_empty());
            assert_eq!(first.calls[0].cost["tokens"], 10);
            if ends_in_flight {
                assert!(ungated.end(&call, ended(outcome, 7)));
            }
            assert_eq!(ungated.answered(&first.keys, &charged).done, 1);
            if !ends_in_flight {
                assert_eq!(ungated.len(), 0);
                assert!(ungated.end(&call, ended(outcome, 7)));
            }
            let last = ungated.next_report(&target("a"), true, now).unwrap();
            let told = &last.calls[0];
            assert_eq!(
                (told.running, told.outcome(), tokens(&last)),
                (false, outcome, vec![7])
            );
            assert_eq!(ungated.answered(&last.keys, &charged), Reported::default());
            assert_eq!(ungated.len(), 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_remembers_reports_gets_them_again_after_a_long_outage() {
    let (start, mut ungated) = (Instant::now(), Ungated::default());
    running(&mut ungated, 1);
    let batch = ungated.next_report(&target("a"), true, start).unwrap();
    ungated.unanswered(&batch.keys, true, start, start);
    assert_eq!(ungated.expire(start + Duration::from_secs(3_600)), 0);
    assert_eq!(ungated.expire(start + REPORT_RETRY_MAX), 1);
}

#[tokio::test(start_paused = true)]
async fn responses_beyond_their_bound_keep_only_their_status() {
    let (mut ungated, mut reported) = (Ungated::default(), Vec::new());
    let response = v1::ProviderResponse {
        status: 200,
        usage: "u".repeat(8_000),
        headers: [("date".into(), "today".into())].into(),
        ..v1::ProviderResponse::default()
    };
    for id in 0..1_100 {
        let (call, response) = (running(&mut ungated, id), Some(Box::new(response.clone())));
        let end = UngatedEnd::new(CallOutcome::Ok, BTreeMap::new(), response, BTreeMap::new());
        ungated.end(&call, end);
    }
    while let Some(batch) = ungated.next_report(&target("a"), true, Instant::now()) {
        ungated.answered(&batch.keys, &vec![ReportStatus::Charged; batch.keys.len()]);
        reported.extend(batch.calls.into_iter().map(|it| it.response.unwrap()));
    }
    assert!(
        reported
            .iter()
            .all(|it| it.status == 200 && it.headers.is_empty())
    );
    let whole = reported.iter().filter(|it| !it.usage.is_empty()).count();
    assert_eq!(
        (reported.len(), whole),
        (1_100, UNGATED_RESPONSES_BYTES_MAX / 8_006)
    );
    assert_eq!(ungated.response_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_call_counts_if_the_cluster_was_upgraded_between_two_tries_to_report_it() {
    let (now, mut ungated) = (Instant::now(), Ungated::default());
    let call = running(&mut ungated, 1);
    let before = ungated.next_report(&target("a"), false, now).unwrap();
    ungated.unanswered(&before.keys, false, now, now);
    let after = ungated.next_report(&target("a"), true, now).unwrap();
    ungated.answered(&after.keys, &[ReportStatus::Charged]);

    assert!(ungated.end(&call, ended(CallOutcome::Ok, 7)));
    let last = ungated.next_report(&target("a"), true, now).unwrap();
    assert_eq!(tokens(&last), [7]);
}
