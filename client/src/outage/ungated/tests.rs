use super::*;
use std::time::Duration;

fn target(name: &str) -> TargetName {
    TargetName::new(name).unwrap()
}

fn key(name: &str, id: u64) -> UngatedKey {
    UngatedKey::new(&target(name), &format!("id{id:05}"), id)
}

fn used(tokens: u64, sent_at: Instant) -> UngatedUse {
    UngatedUse {
        tenant: "acme".into(),
        priority: "p1".into(),
        labels: BTreeMap::new(),
        actual: BTreeMap::from([("requests".into(), 1), ("tokens".into(), tokens)]),
        sent_at,
    }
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
    assert_eq!(ungated.keep(key("a/x", 1), used(10, start)), Kept::Yes);
    assert_eq!(
        ungated.keep(key("a/x", 1), used(99, start)),
        Kept::Yes,
        "the same attempt again"
    );
    assert_eq!(ungated.keep(key("a/y", 2), used(20, start)), Kept::Yes);
    assert!(ungated.settle(&key("a/x", 1), &BTreeMap::from([("tokens".into(), 7)])));

    let now = start + Duration::from_secs(5);
    let batch = ungated.next_report(&target("a/x"), now).unwrap();
    assert_eq!(tokens(&batch), [7, 20]);
    assert!(
        batch
            .calls
            .iter()
            .all(|call| call.age_us == 5_000_000 && call.actual["requests"] == 1)
    );
    assert!(
        ungated.next_report(&target("a/x"), now).is_none(),
        "all calls are in flight"
    );
    assert!(ungated.due_targets().is_empty());

    let statuses = [ReportStatus::Charged, ReportStatus::Settled];
    assert_eq!(
        ungated.answered(&batch.keys, &statuses),
        Reported { done: 2, lost: 0 }
    );
    assert_eq!(ungated.len(), 0);
    assert!(
        !ungated.settle(&key("a/x", 1), &BTreeMap::new()),
        "already reported"
    );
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
        ungated.keep(key("a/x", id), used(1, start));
        ungated.keep(key("b/x", id), used(1, start));
    }
    let names: Vec<String> = ungated
        .due_targets()
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(names, ["a/x", "b/x"]);
    let batch = ungated.next_report(&target("a/x"), start).unwrap();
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
    ungated.keep(key("a", 1), used(1, start));
    for minute in 0..60 {
        let now = start + Duration::from_secs(60 * minute);
        let batch = ungated.next_report(&target("a"), now).unwrap();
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
    ungated.keep(key("a", 1), used(1, start));
    let mut now = start;
    for _ in 0..2 {
        let batch = ungated.next_report(&target("a"), now).unwrap();
        let sent_at = now;
        now += Duration::from_secs(3);
        assert_eq!(
            ungated.unanswered(&batch.keys, true, sent_at, now),
            Reported::default()
        );
    }
    let batch = ungated.next_report(&target("a"), now).unwrap();
    now = start + RETRY_MAX;
    let reported = ungated.unanswered(&batch.keys, false, now, now);
    assert_eq!(reported, Reported { done: 0, lost: 1 });
    assert_eq!(ungated.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_unsent_call_is_removed_unless_its_report_was_sent() {
    let start = Instant::now();
    let mut ungated = Ungated::default();
    ungated.keep(key("a", 1), used(1, start));
    assert!(ungated.forget(&key("a", 1)));
    assert_eq!(ungated.len(), 0);
    ungated.keep(key("a", 1), used(1, start));
    let batch = ungated.next_report(&target("a"), start).unwrap();
    assert!(!ungated.forget(&key("a", 1)));
    let statuses = [ReportStatus::Dropped];
    assert_eq!(
        ungated.answered(&batch.keys, &statuses),
        Reported { done: 0, lost: 1 }
    );
}

#[tokio::test(start_paused = true)]
async fn a_use_that_comes_during_its_report_is_not_promised_but_is_in_the_next_one() {
    let (start, actual) = (Instant::now(), BTreeMap::from([("tokens".into(), 7)]));
    for may_have_happened in [false, true] {
        let mut ungated = Ungated::default();
        ungated.keep(key("a", 1), used(10, start));
        let batch = ungated.next_report(&target("a"), start).unwrap();
        assert!(!ungated.settle(&key("a", 1), &actual));
        ungated.unanswered(&batch.keys, may_have_happened, start, start);
        let is_promised = ungated.settle(&key("a", 1), &BTreeMap::new());
        assert_eq!(is_promised, !may_have_happened);
        let again = ungated.next_report(&target("a"), start).unwrap();
        assert_eq!(tokens(&again), [7]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_queue_is_bounded() {
    let start = Instant::now();
    let mut ungated = Ungated::default();
    for id in 0..UNGATED_MAX as u64 {
        assert_eq!(ungated.keep(key("a", id), used(1, start)), Kept::Yes);
    }
    assert_eq!(ungated.keep(key("a", u64::MAX), used(1, start)), Kept::Full);
    assert_eq!(
        ungated.keep(key("a", 0), used(1, start)),
        Kept::Yes,
        "already queued"
    );
    assert_eq!(ungated.len(), UNGATED_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_report_fits_into_one_message_however_long_its_names_are() {
    let start = Instant::now();
    let mut ungated = Ungated::default();
    let name = "x".repeat(128);
    let call = UngatedUse {
        tenant: name.clone(),
        priority: name.clone(),
        labels: (0..8)
            .map(|n| (format!("{n}{}", &name[1..]), name.clone()))
            .collect(),
        actual: (0..8)
            .map(|n| (format!("{n}{}", &name[1..]), u64::MAX))
            .collect(),
        sent_at: start,
    };
    for attempt in 0..300 {
        let key = UngatedKey::new(&target(&name), &name, attempt);
        ungated.keep(key, call.clone());
    }
    let mut reported = 0;
    while let Some(target) = ungated.due_targets().pop() {
        let batch = ungated.next_report(&target, start).unwrap();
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
        ungated.keep(key("a", id), used(1, start));
    }
    let (mut total, mut refusals) = (Reported::default(), 0);
    while let Some(target) = ungated.due_targets().pop() {
        let batch = ungated.next_report(&target, start).unwrap();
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
    ungated.keep(key("a", 1), used(1, start));
    ungated.keep(key("a", 2), used(1, start));
    let batch = ungated.next_report(&target("a"), start).unwrap();
    assert_eq!(batch.until, None);
    ungated.unanswered(&batch.keys[..1], true, start, start);
    ungated.unanswered(&batch.keys[1..], false, start, start);
    let again = ungated.next_report(&target("a"), start).unwrap();
    assert_eq!(again.until, Some(start + RETRY_MAX));
    assert_eq!(ungated.expire(start + RETRY_MAX), 0, "in flight");
    ungated.unanswered(&again.keys, false, start, start);
    assert_eq!(ungated.expire(start + RETRY_MAX), 1);
    assert_eq!(ungated.len(), 1);
}
