//! Fine steps, and the times that a node says it knows.

use super::*;
use crate::limits::{HISTORY_FINE_MINUTES, HISTORY_KEYS_MAX};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::ops::Range;
use weir_proto::peer::v1::HistoryRow;

const START_S: u64 = START * 60;

/// Admitted calls after the start of their step, and the known ranges. Times count from [`START_S`].
type Seen = (Vec<(u64, u64)>, Vec<(u64, u64)>);

fn steps(range: Range<u64>, step_s: u64) -> ReadHistory {
    ReadHistory {
        from_s: START_S + range.start,
        to_s: START_S + range.end,
        step_s,
        ..all(HistoryBy::Nothing)
    }
}

impl Fixture {
    /// Leads in these seconds, and admits one call in each.
    fn lead(&self, seconds: Range<u64>) {
        let mut before = BTreeMap::new();
        for second in seconds {
            self.at_s(START_S + second);
            before = self.shared().leads(&[SHARD], &before);
            self.count("ann", 1);
        }
    }

    async fn seen(&self, read: ReadHistory) -> Seen {
        let answer = self.history.read(read, SHARD).await.unwrap();
        let point = |it: &wire::HistoryPoint| (it.start_unix_s - START_S, it.admitted);
        let span = |it: &wire::TimeSpan| (it.from_unix_s - START_S, it.to_unix_s - START_S);
        let points = answer.points.iter().map(point).collect();
        (points, answer.recorded.iter().map(span).collect())
    }
}

#[tokio::test]
async fn a_crash_leaves_only_the_unwritten_seconds_unknown() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, config) = (dir.path().join("history"), HistoryConfig::default());
    let fixture = Fixture::open(&dir, config, START).await;
    fixture.lead(52..63);
    // Unlike a write alone, this flushes.
    let flushed = fixture.history.ask(|it| it.change(|_| Ok(())));
    assert_eq!(flushed.await, Ok(Some(())));
    fixture.lead(63..70);
    let all = (vec![(50, 3), (55, 5), (60, 5), (65, 5)], vec![(52, 70)]);
    assert_eq!(fixture.seen(steps(0..120, 5)).await, all);
    drop(fixture);
    let fixture = Fixture::open(&dir, config, START + 1).await;
    let known = vec![(52, 63)];
    let fine = (vec![(45, 8), (60, 3)], known.clone());
    assert_eq!(fixture.seen(steps(0..120, 15)).await, fine);
    let minutes = (vec![(0, 8), (60, 3)], known);
    assert_eq!(fixture.seen(steps(0..120, 60)).await, minutes);
    let elsewhere = ReadHistory {
        target: TargetName::new("other/shard").unwrap(),
        ..steps(0..120, 5)
    };
    let elsewhere = fixture.history.read(elsewhere, ShardId(0)).await;
    assert_eq!(elsewhere.unwrap().recorded, []);
    fixture.close().await;
}

#[tokio::test]
async fn a_node_claims_neither_a_freeze_nor_what_it_has_trimmed() {
    let dir = tempfile::tempdir().unwrap();
    let config = HistoryConfig {
        retention_hours: 2,
        ..HistoryConfig::default()
    };
    let fixture = Fixture::start(&dir.path().join("history"), config, START);
    let mut before = BTreeMap::new();
    for second in [0, 3, 4, 20, 21] {
        fixture.at_s(START_S + second);
        before = fixture.shared().leads(&[SHARD], &before);
    }
    let known = (vec![], vec![(0, 5), (20, 22)]);
    assert_eq!(fixture.seen(steps(0..60, 5)).await, known);
    fixture.at(START + u64::from(HISTORY_FINE_MINUTES) + 1);
    fixture.write().await;
    assert_eq!(fixture.seen(steps(0..60, 5)).await, Seen::default());
    assert_eq!(fixture.seen(steps(0..60, 60)).await, known);
    fixture.at(START + 130);
    fixture.write().await;
    assert_eq!(fixture.seen(steps(0..60, 60)).await, Seen::default());
    fixture.close().await;
}

#[tokio::test]
async fn a_branch_does_not_claim_the_time_of_its_leader() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::start(&dir.path().join("history"), HistoryConfig::default(), START);
    let key = CountsKey::of(&target(), &TenantName::new("ann").unwrap(), &priority(0));
    (fixture.shared().recorded().minutes.at(START_S).row(key))
        .starts
        .block += 1;
    for (step_s, by) in [
        (5, HistoryBy::Nothing),
        (60, HistoryBy::Nothing),
        (60, HistoryBy::Tenant),
    ] {
        let read = ReadHistory {
            by,
            ..steps(0..60, step_s)
        };
        assert_eq!(fixture.seen(read).await, (vec![(0, 0)], vec![]));
    }
    fixture.close().await;
}

#[tokio::test]
async fn a_successor_knows_what_it_was_handed_also_by_an_older_program() {
    let dir = tempfile::tempdir().unwrap();
    let start = |name| Fixture::start(&dir.path().join(name), HistoryConfig::default(), START);
    let (leaving, staying) = (start("leaving"), start("staying"));
    leaving.lead(0..7);
    staying.lead(7..10);
    staying.at(START + 5);
    assert_eq!(staying.seen(steps(0..60, 5)).await.1, [(7, 10)]);
    leaving.give_to(&staying).await;
    assert_eq!(leaving.seen(steps(0..60, 5)).await, Seen::default());
    let both = (vec![(0, 5), (5, 5)], vec![(0, 10)]);
    assert_eq!(staying.seen(steps(0..60, 5)).await, both);
    let older = store::rows(START + 2, 3).into_iter().map(|it| HistoryRow {
        key: it.key.into(),
        counts: it.value.into(),
        table: String::new(),
    });
    let older = Vec::from_iter(older);
    staying.history.take_over(&older).await.unwrap();
    let all = (vec![(0, 10), (120, 3)], vec![(0, 10), (120, 180)]);
    assert_eq!(staying.seen(steps(0..300, 60)).await, all);
    assert_eq!(staying.seen(steps(0..300, 5)).await, both);
    // The minute of an upgrade.
    staying.lead(170..175);
    assert_eq!(staying.seen(steps(120..180, 60)).await.1, [(120, 180)]);
    tokio::join!(leaving.close(), staying.close());
}

#[tokio::test]
async fn a_tenant_without_a_row_is_unknown_and_its_target_is_still_right() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::start(&dir.path().join("history"), HistoryConfig::default(), START);
    fixture.at_s(START_S);
    // One tenant fills the rows of the minute, and more than a thousand targets overflow.
    let ann = TenantName::new("ann").unwrap();
    for number in 0..HISTORY_KEYS_MAX + 2_000 {
        let target = TargetName::new(&format!("t/{number}")).unwrap();
        fixture.count_for(CountsKey::of(&target, &ann, &priority(0)), 1);
    }
    fixture.lead(0..120);
    let whole = (vec![(0, 60), (60, 60)], vec![(0, 120)]);
    let of = |tenant: Option<&str>, by| ReadHistory {
        tenant: tenant.map(|it| TenantName::new(it).unwrap()),
        by,
        ..steps(0..120, 60)
    };
    for by in [HistoryBy::Nothing, HistoryBy::Priority, HistoryBy::Tenant] {
        assert_eq!(fixture.seen(of(None, by)).await, whole);
    }
    let own = fixture.seen(of(Some("ann"), HistoryBy::Nothing)).await;
    assert_eq!(own, (vec![(60, 60)], vec![(60, 120)]));
    let idle = fixture.seen(of(Some("bob"), HistoryBy::Nothing)).await;
    assert_eq!(idle, (vec![], vec![(60, 120)]));
}

#[tokio::test]
async fn the_size_limit_holds_for_all_tables_together() {
    let dir = tempfile::tempdir().unwrap();
    let config = HistoryConfig {
        max_mib: 1,
        ..HistoryConfig::default()
    };
    let fixture = Fixture::start(&dir.path().join("history"), config, START);
    for minute in 0..3 {
        fixture.lead(minute * 60..minute * 60 + 60);
        for tenant in 0..3_000 {
            fixture.count(&format!("{tenant:0>128}"), 1);
        }
        fixture.write().await;
    }
    let bytes = fixture.history.ask(|it| it.change(|it| Ok(it.bytes())));
    assert!(bytes.await.unwrap().unwrap() <= 1024 * 1024);
    let whole = (vec![(0, 3 * 3_060)], vec![(0, 180)]);
    assert_eq!(fixture.seen(steps(0..180, 180)).await, whole);
    let by_tenant = ReadHistory {
        by: HistoryBy::Tenant,
        ..steps(0..180, 180)
    };
    assert_eq!(fixture.seen(by_tenant).await.1, [(60, 180)]);
    fixture.close().await;
}

/// Seconds of leading, whether they are written, and then the start and the step of a read.
type Poll = (u64, bool, u64, u64);

async fn check_polls(polls: &[Poll]) -> Result<(), TestCaseError> {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::start(&dir.path().join("history"), HistoryConfig::default(), START);
    let mut now = 0;
    for (seconds, is_written, from, step) in polls.iter().copied() {
        fixture.lead(now..now + seconds);
        now += seconds;
        if is_written {
            fixture.write().await;
        }
        let (from, to) = (
            from * step,
            (now + 1).next_multiple_of(60).max(from * step + 60),
        );
        let starts = (from..now).step_by(step as usize);
        let points = Vec::from_iter(starts.map(|it| (it, step.min(now - it))));
        let known = Vec::from_iter((from < now).then_some((from, now)));
        prop_assert_eq!(fixture.seen(steps(from..to, step)).await, (points, known));
    }
    fixture.close().await;
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_polled_chart_has_the_same_points_as_a_new_one(
        polls in prop::collection::vec((1..20u64, any::<bool>(), 0..3u64, prop::sample::select(&[5, 15, 60][..])), 1..12),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(check_polls(&polls))?;
    }
}
