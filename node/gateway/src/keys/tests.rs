//! The clock is paused, and the cluster is a table.

use super::*;
use crate::request::wishes_of;
use futures::future::join_all;
use std::time::UNIX_EPOCH;
use weir_client::wire::{Principal, Token};

const ROUND_TRIP: Duration = Duration::from_millis(2);

#[derive(Default)]
struct Cluster {
    keys: Vec<&'static str>,
    is_open: bool,
    hangs: bool,
    denies: bool,
    look_ups: usize,
}

fn names(all: &[&str]) -> Vec<String> {
    all.iter().map(|it| (*it).to_owned()).collect()
}

fn token() -> Token {
    Token {
        id: "id".to_owned(),
        ..Token::default()
    }
}

fn gateway(keys: &[&'static str], is_exposed: bool) -> (Arc<Keys>, Arc<Mutex<Cluster>>) {
    let cluster = Arc::new(Mutex::new(Cluster {
        keys: keys.to_vec(),
        ..Cluster::default()
    }));
    let state = cluster.clone();
    let look_up = move |digest| -> BoxFuture<'static, _> {
        let mut cluster = lock(&state);
        cluster.look_ups += 1;
        let is_known = cluster.keys.iter().any(|it| Digest::of(Some(it)) == digest);
        let answer = LookUpKeyResponse {
            enabled: !cluster.is_open,
            principal: is_known.then(Principal::default),
            token: is_known.then(token),
            not_a_caller: false,
        };
        let message = String::new();
        let answer = Some(answer).filter(|_| !cluster.denies);
        let takes = if cluster.hangs {
            KEY_KEPT_FOR
        } else {
            ROUND_TRIP
        };
        Box::pin(async move {
            sleep(takes).await;
            answer.ok_or(Error::Denied { message })
        })
    };
    (Keys::new(Box::new(look_up), is_exposed), cluster)
}

/// The status that a caller with this key gets, and how long that takes.
async fn show(keys: &Arc<Keys>, key: Option<&str>, is_suspect: bool) -> (u16, Duration) {
    let began = Instant::now();
    let found = keys.find(Digest::of(key), is_suspect).await;
    let status = found.map_or_else(|it| it.cause.status().as_u16(), |_| 200);
    (status, began.elapsed())
}

async fn status(keys: &Arc<Keys>, key: &str) -> u16 {
    show(keys, Some(key), false).await.0
}

#[tokio::test(start_paused = true)]
async fn a_key_in_use_is_looked_up_seldom_and_delays_only_its_first_calls() {
    let (keys, cluster) = gateway(&["a"], true);
    let first = join_all((0..100).map(|_| status(&keys, "a"))).await;
    assert_eq!((first, lock(&cluster).look_ups), (vec![200; 100], 1));
    for _ in 0..100 {
        sleep(Duration::from_millis(200)).await;
        assert_eq!(show(&keys, Some("a"), false).await, (200, Duration::ZERO));
    }
    assert!(lock(&cluster).look_ups <= 9);
}

#[tokio::test(start_paused = true)]
async fn a_revocation_holds_after_five_seconds_and_a_new_key_at_once() {
    let (keys, cluster) = gateway(&["a"], true);
    assert_eq!(
        [status(&keys, "a").await, status(&keys, "early").await],
        [200, 401]
    );
    lock(&cluster).keys = vec!["new", "early"];
    assert_eq!(status(&keys, "new").await, 200);
    sleep(KEY_REFUSED_FOR).await;
    assert_eq!(status(&keys, "early").await, 200);
    sleep(Duration::from_secs(5) - KEY_REFUSED_FOR).await;
    assert_eq!(status(&keys, "a").await, 401);
}

#[tokio::test(start_paused = true)]
async fn known_keys_outlast_ten_minutes_of_silence() {
    let (keys, cluster) = gateway(&["a", "b", "unused"], true);
    assert_eq!(
        [status(&keys, "a").await, status(&keys, "b").await],
        [200; 2]
    );
    lock(&cluster).hangs = true;
    sleep(Duration::from_secs(580)).await;
    assert_eq!(show(&keys, Some("a"), false).await, (200, LOOK_UP_PATIENCE));
    assert_eq!(show(&keys, Some("b"), false).await, (200, Duration::ZERO));
    assert_eq!(status(&keys, "unused").await, 503);
    sleep(Duration::from_secs(20)).await;
    assert_eq!(status(&keys, "a").await, 503);
    lock(&cluster).hangs = false;
    sleep(ROUND_TRIP).await;
    assert_eq!(status(&keys, "a").await, 200);
}

#[tokio::test(start_paused = true)]
async fn an_outage_lets_in_no_key_that_was_revoked_before_it_however_long_that_was_idle() {
    for idle_s in (0..1_300).step_by(37) {
        let (keys, cluster) = gateway(&["kept", "revoked"], true);
        let caller = async {
            assert_eq!(status(&keys, "kept").await, 200);
            assert_eq!(status(&keys, "revoked").await, 200);
            sleep(Duration::from_secs(idle_s)).await;
            lock(&cluster).keys = vec!["kept"];
            sleep(2 * KEY_FRESH_FOR + Duration::from_secs(1)).await;
            lock(&cluster).hangs = true;
            [status(&keys, "kept").await, status(&keys, "revoked").await]
        };
        let statuses = tokio::select! {
            statuses = caller => statuses,
            () = keys.recheck_idle() => unreachable!(),
        };
        assert!(lock(&cluster).look_ups <= 2 * 121 + 2, "{idle_s}");
        // A key that nobody has shown for ten minutes is forgotten.
        if idle_s < 580 {
            assert_eq!(statuses, [200, 401], "{idle_s}");
        } else {
            assert_ne!(statuses[1], 200, "{idle_s}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn guessing_is_slow_bounded_and_in_nobodys_way() {
    let (keys, cluster) = gateway(&["old", "new"], true);
    assert_eq!(status(&keys, "old").await, 200);
    let guess = |first: usize| {
        let keys = &keys;
        async move {
            for number in (first..2 * KEYS_PER_SWEEP).step_by(256) {
                assert_eq!(show(keys, Some(&number.to_string()), true).await.0, 401);
            }
        }
    };
    let meanwhile = async {
        sleep(Duration::from_secs(6)).await;
        assert!(lock(&cluster).look_ups < 6 * 800);
        for key in ["old", "new"] {
            assert_eq!(show(&keys, Some(key), false).await, (200, ROUND_TRIP));
        }
    };
    tokio::join!(join_all((0..256).map(guess)), meanwhile);
    let table = lock(&keys.table);
    assert!(table.entries.len() <= KEYS_PER_SWEEP + 800);
    assert!(table.entries.contains_key(&Digest::of(Some("old"))));
}

#[tokio::test(start_paused = true)]
async fn without_access_control_only_loopback_lets_callers_in() {
    for (is_open, is_exposed, expected) in [
        (true, false, [200, 200, 200]),
        (true, true, [500, 500, 500]),
        (false, false, [401, 401, 200]),
    ] {
        let (keys, cluster) = gateway(&["a"], is_exposed);
        lock(&cluster).is_open = is_open;
        let shown = [None, Some("other"), Some("a")].map(|it| show(&keys, it, false));
        let statuses = Vec::from_iter(join_all(shown).await.into_iter().map(|it| it.0));
        assert_eq!(statuses, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn silence_lets_no_stranger_in_once_access_control_is_on() {
    let (keys, cluster) = gateway(&["a"], false);
    lock(&cluster).is_open = true;
    assert!(keys.reach_cluster().await);
    assert_eq!(status(&keys, "stranger").await, 200);
    lock(&cluster).is_open = false;
    assert_eq!(status(&keys, "a").await, 200);
    lock(&cluster).hangs = true;
    for stranger in ["stranger", "another"] {
        assert_eq!(status(&keys, stranger).await, 503);
    }
}

#[tokio::test(start_paused = true)]
async fn a_gateway_that_is_denied_refuses_calls_until_it_is_not() {
    let (keys, cluster) = gateway(&["a"], true);
    for (denies, expected) in [(false, 200), (true, 500), (false, 200)] {
        lock(&cluster).denies = denies;
        sleep(KEY_FRESH_FOR).await;
        assert_eq!(keys.reach_cluster().await, !denies);
        assert_eq!(status(&keys, "a").await, expected);
    }
}

#[test]
fn a_key_decides_tenant_priority_and_target() {
    let service = Principal {
        name: "shop".to_owned(),
        targets: names(&["llm*"]),
        tenants: names(&["c-*", "caf\u{e9}"]),
        priorities: names(&["low", "high"]),
        ..Principal::default()
    };
    let bound = Principal {
        bound_tenant: "acme".to_owned(),
        ..service.clone()
    };
    let rows = [
        (&service, "llm", None, None, Some(("shop", "low"))),
        (
            &service,
            "llm-2",
            Some("c-1"),
            Some("high"),
            Some(("c-1", "high")),
        ),
        (
            &service,
            "llm",
            Some("cafe\u{301}"),
            None,
            Some(("cafe\u{301}", "low")),
        ),
        (&service, "llm", Some("acme"), None, None),
        (&service, "llm", None, Some("top"), None),
        (&service, "search", None, None, None),
        (&bound, "llm", None, None, Some(("acme", "low"))),
        (&bound, "llm", Some("acme"), None, Some(("acme", "low"))),
        (&bound, "llm", Some("c-1"), None, None),
        (&bound, "llm", Some("shop"), None, None),
    ];
    for (row, (principal, target, tenant, priority, expected)) in rows.into_iter().enumerate() {
        let mut wishes = wishes_of(&http::HeaderMap::new()).ok().unwrap();
        (wishes.tenant, wishes.priority) = (tenant.map(Into::into), priority.map(Into::into));
        let identity = CallerKey::new(principal.clone(), token())
            .identity(target, &wishes)
            .ok();
        let identity = identity.as_ref().map(|it| (&*it.tenant, &*it.priority));
        assert_eq!(identity, expected, "row {row}");
    }
}

#[test]
fn only_a_key_with_several_tenants_is_named_in_its_calls() {
    let service = Principal {
        name: "shop".to_owned(),
        targets: names(&["*"]),
        tenants: names(&["c-*"]),
        ..Principal::default()
    };
    let bound = Principal {
        bound_tenant: "acme".to_owned(),
        ..service.clone()
    };
    let wishes = wishes_of(&http::HeaderMap::new()).ok().unwrap();
    let keys = [
        CallerKey::new(service, token()),
        CallerKey::new(bound, token()),
        CallerKey::anonymous(),
    ];
    let named = keys.map(|it| it.identity("llm", &wishes).ok().unwrap().key_name);
    assert_eq!(named, [Some("shop".into()), None, None]);
}

#[test]
fn a_key_expires_at_its_second() {
    for (expires_unix_s, is_valid) in [(0, true), (101, true), (100, false)] {
        let key = CallerKey::new(
            Principal::default(),
            Token {
                expires_unix_s,
                ..token()
            },
        );
        let now = UNIX_EPOCH + Duration::from_secs(100);
        assert_eq!(key.check_expiry(now).is_ok(), is_valid, "{expires_unix_s}");
    }
}
