//! An outage does not reopen a limit of our own that is known to be spent.

use super::fake::{Act, Fake, admit};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use weir_client::wire::admit_response::Decision;
use weir_client::wire::{self, Deferred, Extent, Rejected};
use weir_client::{
    Answer, Call, Client, Error, Mode, Outcome, QueueFullCause, RejectReason, Rejection,
};

const SECOND: Duration = Duration::from_secs(1);
const HOUR_US: u64 = 3_600_000_000;

fn call(tenant: &str) -> Call {
    Call::new("openai", tenant, "p1")
        .cost("requests", 1)
        .label("model", "large")
}

fn each_tenant() -> Option<Extent> {
    Some(Extent {
        room_in_us: Some(0),
        each: "tenant".into(),
        ..Extent::default()
    })
}

fn deferred(earliest_in_us: u64, own_limit: Option<Extent>) -> Act {
    Act::Decide(Decision::Deferred(Deferred {
        retry_in_us: 1_000_000,
        earliest_in_us,
        limit: "budget".into(),
        own_limit,
        ..Deferred::default()
    }))
}

fn queue_full(cause: wire::QueueFullCause, own_limit: Option<Extent>) -> Act {
    Act::Decide(Decision::Rejected(Rejected {
        reason: wire::RejectReason::QueueFull.into(),
        cause: cause.into(),
        limit: "budget".into(),
        earliest_in_us: HOUR_US,
        own_limit,
        ..Rejected::default()
    }))
}

async fn rejection(client: &Client, call: Call) -> Rejection {
    match client.admit_wait(&call).await {
        Err(Error::Rejected(rejection)) => rejection,
        other => panic!("{other:?}"),
    }
}

/// Takes the quorum away, and returns when a call of another tenant has gone out ungated.
async fn begin_outage(fake: &Fake, client: &Client) {
    fake.world().no_quorum = true;
    assert!(
        client
            .admit_wait(&call("other"))
            .await
            .unwrap()
            .is_ungated()
    );
}

#[tokio::test(start_paused = true)]
async fn seven_seconds_without_a_quorum_let_nothing_through_a_spent_budget() {
    for mode in [Mode::Open, Mode::Local, Mode::Closed] {
        let fake = Fake::start();
        let mut left = 0..5;
        fake.script(move |_| {
            left.next()
                .map_or_else(|| deferred(HOUR_US, each_tenant()), |_| admit())
        });
        let client = Client::new(fake.options().mode(mode)).unwrap();
        let mut calls = JoinSet::new();
        let mut start = |count| {
            for _ in 0..count {
                let client = client.clone();
                calls.spawn(
                    async move { client.admit_wait(&call("acme")).await.unwrap().is_ungated() },
                );
            }
        };
        start(105);
        sleep(SECOND).await;
        fake.world().no_quorum = true;
        sleep(SECOND * 5).await;
        start(10);
        sleep(SECOND * 2).await;
        assert_eq!(client.stats().shards_out, 1);
        let ended = std::iter::from_fn(|| calls.try_join_next()).map(Result::unwrap);
        assert_eq!(Vec::from_iter(ended), [false; 5], "{mode:?}");

        fake.world().no_quorum = false;
        fake.script(|_| admit());
        let rest = timeout(SECOND * 3, calls.join_all()).await.unwrap();
        assert_eq!(rest, [false; 110], "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hold_ends_with_its_wait_and_a_providers_limit_has_none() {
    for (own_limit, seconds) in [(each_tenant(), 20..21), (None, 3..6)] {
        let fake = Fake::start();
        fake.script(move |_| deferred(20_000_000, own_limit.clone()));
        let (client, call, began) = (fake.client(), call("acme"), Instant::now());
        assert!(matches!(
            client.try_admit(&call, None).await,
            Ok(Answer::Deferred(_))
        ));
        fake.world().no_quorum = true;
        assert!(client.admit_wait(&call).await.unwrap().is_ungated());
        assert!(
            seconds.contains(&began.elapsed().as_secs()),
            "{:?}",
            began.elapsed()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_ticket_holds_its_call_in_another_process() {
    let fake = Fake::start();
    fake.script(|_| deferred(HOUR_US, each_tenant()));
    let call = call("acme");
    let Ok(Answer::Deferred(mut deferral)) = fake.client().try_admit(&call, None).await else {
        panic!("not deferred");
    };
    fake.world().no_quorum = true;
    let other = fake.client();
    let until = Instant::now() + SECOND * 20;
    while Instant::now() < until {
        let stored = deferral.ticket.to_string().parse().unwrap();
        deferral = match other.try_admit(&call, Some(stored)).await.unwrap() {
            Answer::Deferred(deferral) => deferral,
            other => panic!("{other:?}"),
        };
        sleep(deferral.retry_in).await;
    }
    assert!(deferral.is_local() && deferral.earliest_in > SECOND * 3_000);
    let hurried = other
        .try_admit(&call.deadline(SECOND * 60), Some(deferral.ticket))
        .await;
    assert!(matches!(hurried, Ok(Answer::Rejected(it)) if it.reason == RejectReason::Deadline));
}

#[tokio::test(start_paused = true)]
async fn calls_that_were_rejected_are_rejected_until_one_is_admitted() {
    for has_paid in [false, true] {
        let fake = Fake::start();
        let client = fake.client();
        fake.acts([queue_full(wire::QueueFullCause::QueueMax, each_tenant())]);
        let first = rejection(&client, call("acme")).await;
        sleep(SECOND).await;
        if has_paid {
            drop(client.admit_wait(&call("acme")).await.unwrap());
        }
        begin_outage(&fake, &client).await;
        if has_paid {
            assert!(client.admit_wait(&call("acme")).await.unwrap().is_ungated());
            continue;
        }
        let again = rejection(&client, call("acme")).await;
        assert_eq!((again.cause(), again.limit), (first.cause(), first.limit));
        assert!(again.earliest_in.abs_diff(first.earliest_in) < SECOND * 10);
    }
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_repeats_a_lost_one_does_not_reopen_a_spent_limit() {
    let fake = Fake::start();
    let client = fake.client();
    let spent = queue_full(wire::QueueFullCause::QueueMax, each_tenant());
    fake.acts([Act::Silent(Box::new(admit())), spent]);
    let last = call("acme");
    let (granted, _) = tokio::join!(client.admit_wait(&last), async {
        sleep(SECOND / 100).await;
        rejection(&client, call("acme")).await
    });
    assert!(!granted.unwrap().is_ungated());
    begin_outage(&fake, &client).await;
    assert_eq!(rejection(&client, call("acme")).await.limit, "budget");
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_tells_its_cause() {
    let rows = [
        (wire::QueueFullCause::Unspecified, None),
        (
            wire::QueueFullCause::QueueMax,
            Some(QueueFullCause::QueueMax),
        ),
        (wire::QueueFullCause::Shed, Some(QueueFullCause::Shed)),
        (
            wire::QueueFullCause::AccountsFull,
            Some(QueueFullCause::AccountsFull),
        ),
    ];
    let fake = Fake::start();
    for (sent, cause) in rows {
        fake.acts([queue_full(sent, None)]);
        let rejection = rejection(&fake.client(), call("acme")).await;
        assert_eq!(
            (rejection.reason, rejection.cause()),
            (RejectReason::QueueFull, cause)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_report_of_an_ungated_call_has_its_labels() {
    let fake = Fake::start();
    let client = fake.client();
    fake.world().no_quorum = true;
    let guard = client.admit_wait(&call("acme")).await.unwrap();
    let receipt = guard
        .settle_with_receipt(Outcome::Ok, [("tokens", 1)])
        .await;
    assert_eq!(receipt.unwrap().price_pico_usd, None);
    fake.world().no_quorum = false;
    client.shutdown().await;
    assert_eq!(fake.world().reports[0].calls[0].labels["model"], "large");
}

#[tokio::test(start_paused = true)]
async fn the_call_that_asks_for_a_prepaid_grant_gets_a_held_ticket_too() {
    let fake = Fake::start();
    fake.script(|_| deferred(HOUR_US, each_tenant()));
    let client = Client::new(fake.options().prepaid(true)).unwrap();
    let first = client.try_admit(&call("acme"), None).await;
    assert!(matches!(first, Ok(Answer::Deferred(_))));
    begin_outage(&fake, &client).await;
    for number in 0..100 {
        let Ok(Answer::Deferred(deferral)) = client.try_admit(&call("acme"), None).await else {
            panic!("call {number} was not deferred");
        };
        assert!(deferral.ticket.held_for() > SECOND * 3_000, "call {number}");
        sleep(SECOND / 1_000).await;
    }
    assert_eq!(client.prepaid_stats().keys, 1);
}

#[tokio::test(start_paused = true)]
async fn an_outage_keeps_a_cap_of_zero_and_forgets_reservations() {
    let (closed, full) = (wire::RejectReason::NeverFits, wire::RejectReason::QueueFull);
    for (reason, spent) in [(closed, true), (full, false)] {
        let fake = Fake::start();
        fake.script(move |_| {
            Act::Decide(Decision::Rejected(Rejected {
                reason: reason.into(),
                limit: "budget".into(),
                earliest_in_us: HOUR_US,
                own_limit: each_tenant(),
                spent: Some(spent),
                ..Rejected::default()
            }))
        });
        let client = fake.client();
        let first = rejection(&client, call("acme")).await;
        let pauses = Vec::from_iter((0..20).filter_map(|_| first.ask_again_in()));
        assert_eq!(pauses.len(), if spent { 0 } else { 20 });
        assert!(pauses.iter().all(|it| (SECOND / 2..=SECOND).contains(it)));
        assert!(spent || pauses.iter().min() < pauses.iter().max());
        begin_outage(&fake, &client).await;
        match client.admit_wait(&call("acme")).await {
            Ok(guard) => assert!(guard.is_ungated() && !spent),
            Err(Error::Rejected(held)) => assert_eq!(
                (held.reason, &*held.limit, spent),
                (RejectReason::NeverFits, "budget", true)
            ),
            Err(error) => panic!("{error}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejection_tells_if_a_restore_has_closed_its_limit() {
    let fake = Fake::start();
    let client = fake.client();
    for (restored, refuse_with) in [(true, None), (true, Some(402)), (false, Some(402))] {
        fake.acts([Act::Decide(Decision::Rejected(Rejected {
            reason: wire::RejectReason::QueueFull.into(),
            own_limit: Some(Extent {
                restored,
                refuse_with,
                ..Extent::default()
            }),
            spent: Some(true),
            ..Rejected::default()
        }))]);
        let told = rejection(&client, call("acme")).await;
        assert_eq!((told.is_restored(), told.is_spent()), (restored, true));
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_keeps_the_status_of_spent_credit_until_a_call_is_admitted() {
    let credit = Extent {
        room_in_us: Some(HOUR_US),
        each: "tenant".into(),
        refuse_with: Some(402),
        credit: true,
        ..Extent::default()
    };
    let rejected = |spent| {
        Act::Decide(Decision::Rejected(Rejected {
            reason: wire::RejectReason::QueueFull.into(),
            cause: wire::QueueFullCause::QueueMax.into(),
            earliest_in_us: HOUR_US,
            own_limit: Some(credit.clone()),
            spent: Some(spent),
            ..Rejected::default()
        }))
    };
    let told = |it: Rejection| (it.is_spent(), it.needs_top_up(), it.refuse_with());
    let fake = Fake::start();
    let (client, job) = (fake.client(), call("paid").id("job"));
    fake.acts([rejected(false), rejected(true), rejected(true)]);
    assert_eq!(
        told(rejection(&client, call("acme")).await),
        (false, false, None)
    );
    assert_eq!(
        told(rejection(&client, call("acme")).await),
        (true, true, Some(402))
    );
    assert!(rejection(&client, job.clone()).await.is_spent());
    sleep(SECOND).await;
    let paid = client
        .admit_wait(&call("paid").with_remaining())
        .await
        .unwrap();
    assert_eq!(
        Vec::from_iter(paid.remaining().iter().map(|it| it.remaining)),
        [7]
    );
    drop(paid);

    begin_outage(&fake, &client).await;
    assert_eq!(
        told(rejection(&client, call("acme")).await),
        (true, true, Some(402))
    );
    assert!(client.admit_wait(&job).await.unwrap().is_ungated());
}
