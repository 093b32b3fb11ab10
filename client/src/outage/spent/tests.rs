use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// From "tenant priority user model".
fn terms(text: &str) -> AdmitRequest {
    let words = Vec::from_iter(text.split(' ').map(str::to_owned));
    let labels = ["user", "model"].map(str::to_owned);
    AdmitRequest {
        target: "t".into(),
        tenant: words[0].clone(),
        priority: words[1].clone(),
        labels: labels.into_iter().zip(words[2..].to_vec()).collect(),
        ..AdmitRequest::default()
    }
}

struct Rig {
    spent: Spent,
    now: Instant,
    extent: Extent,
}

impl Rig {
    fn new(each: &str, only: &str) -> Rig {
        let (each, only) = (each.into(), only.into());
        Rig {
            spent: Spent::default(),
            now: Instant::now(),
            extent: Extent {
                each,
                only,
                ..Extent::default()
            },
        }
    }

    fn learn(&mut self, call: &str, id: &str, seconds: u32, place: Option<u64>) {
        let shown = Shown {
            is_closed: false,
            limit: "budget",
            extent: &self.extent,
            earliest_in: SECOND * seconds,
            place,
            is_full: place.is_none(),
        };
        let terms = &terms(call);
        self.spent
            .learn(None, Subject { terms, id }, &shown, self.now);
    }

    fn admit(&mut self, call: &str, id: &str) {
        let terms = &terms(call);
        self.spent
            .admitted(Subject { terms, id }, self.now, |name| name == "requests");
    }

    /// Seconds, and whether it is rejected.
    fn hold(&self, call: &str, id: &str) -> Option<(u64, bool)> {
        let terms = &terms(call);
        let hold = self.spent.hold(Subject { terms, id }, None, self.now)?;
        Some(((hold.until - self.now).as_secs(), hold.rejects))
    }
}

#[test]
fn new_calls_are_held_in_the_extent_and_nowhere_else() {
    let others = ["b p u m", "a q u m", "a p v m", "a p u n", "a p"];
    let rows = [
        ("", "", [true, true, true, true, true]),
        ("", "model", [true, true, true, false, false]),
        ("", "priority", [true, false, true, true, true]),
        ("tenant", "", [false, true, true, true, true]),
        ("user", "", [false, true, false, true, false]),
        ("user", "model", [false, true, false, false, false]),
    ];
    for (each, only, expected) in rows {
        let mut rig = Rig::new(each, only);
        rig.learn("a p u m", "1", 60, Some(0));
        assert_eq!(rig.hold("a p u m", "2"), Some((60, false)));
        let held = others.map(|call| rig.hold(call, "2").is_some());
        assert_eq!(held, expected, "each {each:?}, only {only:?}");
        rig.now += SECOND * 60;
        assert_eq!(rig.hold("a p u m", "1"), None);
    }
}

#[test]
fn a_backlog_holds_each_of_its_calls_for_its_own_wait_and_other_tenants_briefly() {
    let mut rig = Rig::new("", "");
    rig.learn("a p", "last", 100, Some(99));
    rig.learn("a p", "second", 2, Some(1));
    assert_eq!(rig.hold("b p", "new"), Some((1, false)));
    assert_eq!(rig.hold("a p", "new"), Some((100, false)));
    assert_eq!(rig.hold("a p", "second"), Some((2, false)));
    rig.now += SECOND * 2;
    assert_eq!(rig.hold("a p", "second"), None);
    assert_eq!(rig.hold("a p", "last"), Some((98, false)));
}

#[test]
fn a_full_queue_rejects_only_calls_without_a_place() {
    let mut rig = Rig::new("tenant", "");
    rig.learn("a p", "refused", 60, None);
    rig.learn("a p", "waiting", 50, Some(0));
    assert_eq!(rig.hold("a p", "waiting"), Some((50, false)));
    assert_eq!(rig.hold("a p", "refused"), Some((60, true)));
    assert_eq!(rig.hold("a p", "new"), Some((60, true)));
}

#[test]
fn a_wait_for_a_refund_holds_until_there_is_room_without_one() {
    let mut rig = Rig::new("tenant", "");
    rig.extent.room_in_us = Some(600_000_000);
    rig.learn("a p", "refused", 2, None);
    assert_eq!(rig.hold("a p", "new"), Some((600, true)));
}

#[test]
fn only_a_grant_that_the_limit_counts_reopens_it() {
    for (dimension, hold) in [("micro_usd", Some((60, true))), ("requests", None)] {
        let mut rig = Rig::new("tenant", "");
        rig.extent.dimension = dimension.into();
        rig.learn("a p", "paid", 60, None);
        rig.now += Duration::from_nanos(1);
        rig.admit("a p", "free");
        rig.now -= Duration::from_nanos(1);
        assert_eq!(rig.hold("a p", "new"), hold);
    }
}

#[test]
fn a_later_grant_reopens_the_extent_but_not_the_calls_that_wait() {
    let mut rig = Rig::new("tenant", "");
    rig.learn("a p", "waiting", 60, Some(0));
    rig.admit("a p", "took the last");
    assert!(rig.hold("a p", "new").is_some());
    rig.now += SECOND;
    rig.admit("b p", "of another tenant");
    assert!(rig.hold("a p", "new").is_some());
    rig.admit("a p", "after a payment");
    assert_eq!(rig.hold("a p", "new"), None);
    assert_eq!(rig.hold("a p", "waiting"), Some((59, false)));
    rig.admit("a p", "waiting");
    assert!(rig.spent.is_empty());
}

#[test]
fn the_oldest_holds_make_room() {
    let mut rig = Rig::new("tenant", "");
    for tenant in 0..=SPENT_ACCOUNTS_MAX.max(SPENT_CALLS_MAX) {
        rig.learn(&format!("{tenant} p"), "1", 60, None);
    }
    assert_eq!(rig.spent.calls.by_age.len(), SPENT_CALLS_MAX);
    assert_eq!(rig.spent.targets["t"].accounts, SPENT_ACCOUNTS_MAX);
    assert_eq!(rig.hold("0 p", "1"), None);
    assert!(rig.hold("1 p", "1").is_some());
}

#[test]
fn a_spent_window_holds_all_tenants_until_it_has_room() {
    let mut rig = Rig::new("", "");
    rig.extent.room_in_us = Some(3_599_000_000);
    rig.learn("a p", "1", 3_600, Some(999));
    assert_eq!(rig.hold("b p", "2"), Some((3_599, false)));
}

#[test]
fn a_holder_displaces_only_its_own_holds() {
    let mut rig = Rig::new("user", "");
    rig.learn("quiet p u", "1", 60, None);
    let shown = Shown {
        limit: "budget",
        extent: &rig.extent,
        earliest_in: SECOND,
        place: None,
        is_full: true,
        is_closed: false,
    };
    for user in 0..=SPENT_ACCOUNTS_MAX {
        let (terms, id) = (&terms(&format!("loud p {user}")), &user.to_string());
        let call = Subject { terms, id };
        rig.spent.learn(Some("loud"), call, &shown, rig.now);
    }
    assert_eq!(rig.spent.calls.by_age.len(), SPENT_CALLS_MAX / 8 + 1);
    assert_eq!(rig.spent.targets["t"].accounts, SPENT_ACCOUNTS_MAX / 8 + 1);
    assert_eq!(rig.hold("quiet p u", "2"), Some((60, true)));
    assert_eq!(rig.hold("loud p 0", "new"), None);
}
