//! What is left of a confined principal's claims.

use super::*;
use tokio::time::advance;
use weir_admission::{
    Amounts, Billing, CallOutcome, Certainty, ProviderCounts, ProviderWindow, Response, Verdict,
};

const SECOND: Micros = 1_000_000;
const DAY: Micros = 86_400 * SECOND;

/// A target that these principals use. All but `fleet` are confined, and those that begin with `key` stand for tenants of a gateway.
fn used_by(principals: &[&str]) -> Claims {
    let claims = Claims::new();
    for name in principals {
        claims.note_use(
            &TargetName::new("llm").unwrap(),
            &Principal::new(name).unwrap(),
        );
    }
    claims
}

/// The response as it enters the log. The state has other tenants if the principal's name ends in a digit.
fn weighed(claims: &Claims, principal: &str, model: &str, response: Response) -> Response {
    let mut release = Release {
        target: TargetName::new("llm").unwrap(),
        principal: Principal::new(principal).unwrap(),
        grant: GrantId {
            index: 1,
            offset: 0,
        },
        actual: Amounts::default(),
        outcome: response.outcome(),
        sent_late: None,
        response: Some(Box::new(response)),
        prepaid: None,
        billing: Billing::default(),
    };
    let model = LabelValue::new(model).ok();
    let subject = Subject {
        account: Account {
            provider: None,
            model,
        },
        tenant: TenantName::new(principal).ok(),
        has_neighbours: principal.ends_with(char::is_numeric),
        key: None,
        slow_after: Some(SECOND),
    };
    match principal.starts_with("key") {
        true => claims.weigh_billing(&mut release, &subject),
        false => claims.weigh(&mut release, &subject, principal != "fleet"),
    }
    let response = *release.response.unwrap();
    if let CallOutcome::Throttled { retry_after } = release.outcome {
        assert!(retry_after <= response.wait);
    }
    response
}

fn refused(
    claims: &Claims,
    principal: &str,
    model: &str,
    verdict: Verdict,
    wait: Micros,
) -> (Verdict, Micros) {
    let response = Response {
        verdict,
        wait,
        ..Response::default()
    };
    let response = weighed(claims, principal, model, response);
    (response.verdict, response.wait)
}

#[tokio::test(start_paused = true)]
async fn a_refusal_holds_others_only_as_far_as_a_second_principal_confirms_it() {
    use Verdict::{Exhausted, Failed, Overloaded, Throttled, Unpaid};
    let claims = used_by(&["fleet", "acme", "acme", "acme"]);
    for (seconds, principal, model, claimed, left) in [
        (0, "acme", "a", (Throttled, DAY), (Failed, 0)),
        (0, "acme", "a", (Throttled, DAY), (Failed, 0)),
        (0, "acme", "a", (Overloaded, 0), (Failed, 0)),
        (
            0,
            "fleet",
            "a",
            (Throttled, 9 * SECOND),
            (Throttled, 9 * SECOND),
        ),
        (4, "acme", "a", (Throttled, DAY), (Throttled, 5 * SECOND)),
        (0, "acme", "b", (Throttled, DAY), (Failed, 0)),
        (0, "acme", "a", (Exhausted, 0), (Failed, 0)),
        (56, "acme", "a", (Throttled, DAY), (Failed, 0)),
        (0, "acme", "a", (Unpaid, 0), (Failed, 0)),
        (0, "globex", "b", (Unpaid, 0), (Unpaid, 0)),
        // Nobody else has used the target for ten minutes.
        (540, "acme", "a", (Throttled, DAY), (Throttled, 60 * SECOND)),
        (0, "acme", "a", (Unpaid, 0), (Unpaid, 60 * SECOND)),
        (0, "fleet", "a", (Throttled, DAY), (Throttled, DAY)),
    ] {
        advance(Duration::from_secs(seconds)).await;
        let found = refused(&claims, principal, model, claimed.0, claimed.1);
        assert_eq!(found, left, "{principal} {model} {claimed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_principal_weakens_nothing_on_which_two_others_agree() {
    let claims = used_by(&["globex", "initech", "acme"]);
    let wait_of = |principal, wait| refused(&claims, principal, "a", Verdict::Throttled, wait).1;
    let passes = |principal, limit| {
        let response = weighed(&claims, principal, "a", headers(DAY, limit, 0));
        !response.readings.is_empty()
    };
    assert_eq!((wait_of("globex", DAY), passes("globex", 1000)), (0, false));
    for principal in ["initech", "globex", "initech"] {
        for _repeat in 0..3 {
            assert_eq!((wait_of("acme", 1), passes("acme", 7)), (1, false));
        }
        assert_eq!(
            (wait_of(principal, DAY), passes(principal, 1000)),
            (DAY, true)
        );
    }
}

fn headers(per: Micros, limit: u64, remaining: u64) -> Response {
    let reading = Reading {
        dimension: DimensionName::new("tokens").unwrap(),
        per,
        per_is: Certainty::Stated,
        window: ProviderWindow::Bucket,
        counts: ProviderCounts::Reservation,
        limit,
        remaining: Some(remaining),
        reset: None,
        rounding: 0,
    };
    Response {
        headers_after: 5 * SECOND,
        readings: vec![reading],
        ..Response::default()
    }
}

#[tokio::test(start_paused = true)]
async fn headers_lower_no_limit_below_what_another_principal_has_read() {
    let claims = used_by(&["fleet", "acme"]);
    let of_acme = |limit, remaining| {
        let response = weighed(&claims, "acme", "a", headers(DAY, limit, remaining));
        let reading = response.readings.first().map(|it| (it.limit, it.remaining));
        (reading, response.headers_after)
    };
    assert_eq!(of_acme(1000, 900), (None, 0));
    let fast = Response {
        headers_after: 1,
        ..headers(DAY, 1000, 800)
    };
    assert_eq!(weighed(&claims, "fleet", "a", fast.clone()), fast);
    assert_eq!(of_acme(1, 0), (None, 0));
    assert_eq!(of_acme(1000, 0), (Some((1000, Some(800))), SECOND));
    assert_eq!(of_acme(1000, 900), (Some((1000, Some(900))), SECOND));
}

#[tokio::test(start_paused = true)]
async fn a_limit_that_was_read_alone_is_raised_by_the_next_principal() {
    let claims = used_by(&["acme"]);
    let passes = |principal, limit| {
        let response = weighed(&claims, principal, "a", headers(DAY, limit, limit));
        !response.readings.is_empty()
    };
    assert!(passes("acme", 10));
    advance(2 * CLAIM_CONFIRMS_FOR).await;
    claims.note_use(
        &TargetName::new("llm").unwrap(),
        &Principal::new("globex").unwrap(),
    );
    assert!(!passes("acme", 11));
    assert!(!passes("globex", 9));
    assert!(passes("globex", 1000));
}

#[tokio::test(start_paused = true)]
async fn one_principal_leaves_room_for_the_claims_of_others() {
    let claims = used_by(&["fleet", "acme"]);
    for per in 0..CLAIMS_MAX as u64 / 4 {
        weighed(&claims, "acme", "a", headers(per, 1, 0));
    }
    assert_eq!(claims.lock().0.room.taken, CLAIMS_MAX / 8);
    refused(&claims, "globex", "a", Verdict::Throttled, DAY);
    let second = refused(&claims, "initech", "a", Verdict::Throttled, DAY);
    assert_eq!(second, (Verdict::Throttled, DAY));
    advance(SHARED_USE_FOR).await;
    assert!(claims.lock().0.targets.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_that_has_had_no_ask_believes_no_single_tenant() {
    use Verdict::{Failed, Unpaid};
    for [one, other] in [["key1", "key2"], ["confined1", "confined2"]] {
        let claims = Claims::new();
        assert_eq!(refused(&claims, one, "a", Unpaid, 0), (Failed, 0));
        assert_eq!(refused(&claims, other, "a", Unpaid, 0), (Unpaid, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_billing_error_holds_other_tenants_only_once_a_second_has_met_it() {
    use Verdict::{Exhausted, Failed, Unpaid};
    let claims = used_by(&["key1", "key2"]);
    #[rustfmt::skip]
    let rows = [
        (0, "key1", "a", Unpaid, Failed), (0, "key1", "b", Unpaid, Failed), (59, "key2", "c", Unpaid, Unpaid),
        (60, "key1", "a", Unpaid, Failed), (0, "key2", "a", Exhausted, Failed), (0, "key1", "b", Exhausted, Failed),
        (0, "key1", "a", Exhausted, Exhausted),
    ];
    for (seconds, tenant, model, claimed, left) in rows {
        advance(Duration::from_secs(seconds)).await;
        assert_eq!(
            refused(&claims, tenant, model, claimed, 0),
            (left, 0),
            "{tenant} {model} {claimed:?}"
        );
    }
    assert_eq!(
        refused(&used_by(&["key"]), "key", "a", Unpaid, 0),
        (Unpaid, 60 * SECOND)
    );
}
