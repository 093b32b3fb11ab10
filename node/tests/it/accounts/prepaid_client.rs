//! The Rust client's prepaid calls, against the real rules.

use super::*;
use tokio::task::JoinSet;
use tokio::time::Instant;
use weir_client::{Call, Error, Guard, Mode, Outcome};

fn prepaying(cluster: &Cluster) -> Client {
    let options = Options::new(cluster.client_addresses())
        .try_timeout(Duration::from_secs(10))
        .ungated_after(PATIENCE)
        .mode(Mode::Closed)
        .prepaid(true);
    Client::new(options).unwrap()
}

fn request(tenant: &str) -> Call {
    Call::new(TARGET, tenant, "high").cost("requests", 1)
}

/// Makes calls in 32 tasks while `goes_on` says so, and returns when each was sent.
async fn flood(
    client: Client,
    call: impl Fn() -> Call + Clone + Send + 'static,
    goes_on: impl Fn(&Client) -> bool + Clone + Send + 'static,
    used: &'static [(&'static str, u64)],
) -> Vec<Instant> {
    let caller = |_| {
        let (client, call, goes_on) = (client.clone(), call.clone(), goes_on.clone());
        async move {
            let mut sent = Vec::new();
            while goes_on(&client) {
                let guard = match client.admit_wait(&call()).await {
                    Ok(guard) => guard,
                    Err(Error::Rejected(_) | Error::DeadlinePassed) => break,
                    Err(error) => panic!("{error}"),
                };
                // Between two good checks, however long this thread is stalled.
                let at = Instant::now();
                if guard.is_current() {
                    sent.push(at);
                    guard.settle(Outcome::Ok, used.to_vec()).await.unwrap();
                } else {
                    guard.not_sent().await.unwrap();
                }
            }
            sent
        }
    };
    let sent = JoinSet::from_iter((0..32).map(caller)).join_all().await;
    assert!(client.prepaid_stats().calls > 0, "nothing was prepaid");
    let all = async { while client.clone().shutdown().await.releases_pending > 0 {} };
    timeout(PATIENCE, all).await.unwrap();
    sent.concat()
}

#[tokio::test]
async fn the_ledger_has_every_call_and_a_budget_is_used_to_its_end() {
    let cluster = start(1).await;
    let gate = Gate::with(&cluster, TARGET, PLANS).await;
    let call = || {
        let call = request("globex").label("model", "small");
        let call = call.cost("input", 100).cost("output", 0);
        call.cost_max("output", 50).deadline(PATIENCE)
    };
    let used = &[("input", 90), ("output", 20)];
    // The tier has 2,000 calls. One that is turned away while others hold prepaid grants finds room when those are back.
    let mut sent = flood(prepaying(&cluster), call, |_| true, used).await.len();
    while let Ok(guard) = gate.client.admit_wait(&call()).await {
        guard.settle(Outcome::Ok, used.to_vec()).await.unwrap();
        sent += 1;
    }
    let ledger = gate.client.read_ledger(TARGET).await.unwrap();
    let [row] = ledger.rows() else {
        panic!("{ledger:?}")
    };
    assert_eq!(row.calls, sent as u64);
    assert_eq!(row.total_pico_usd(), sent as u128 * 170_000_000);
    // A period of the quota may have ended meanwhile.
    assert!((2_000..=4_000).contains(&sent), "{sent}");
    cluster.shutdown().await;
}

#[tokio::test]
async fn no_window_has_more_than_the_cap_and_the_heavier_tenant_gets_more() {
    const CAP: usize = 1_000;
    let cluster = start(1).await;
    let keys = format!(
        "{HIGH}\ntenant_weights = {{ light = 100, heavy = 300 }}
        limit = [{{ dimension = 'requests', cap = {CAP}, per = '1s' }}]"
    );
    let gate = Gate::at(&cluster, TARGET);
    let policy = wire::Policy {
        reply_window_us: None,
        ..parsed(&keys)
    };
    gate.client.put_target(TARGET, policy, None).await.unwrap();
    let clients = [prepaying(&cluster), prepaying(&cluster)];
    let both = clients.clone();
    let goes_on = move |_: &Client| {
        let calls = both.each_ref().map(|it| it.prepaid_stats().calls);
        calls.contains(&0) || calls.iter().sum::<u64>() < 3 * CAP as u64
    };
    let [light, heavy] = clients;
    let (light, heavy) = tokio::join!(
        flood(light, || request("light"), goes_on.clone(), &[]),
        flood(heavy, || request("heavy"), goes_on, &[]),
    );
    let mut all = [light.as_slice(), &heavy].concat();
    all.sort();
    for window in all.windows(CAP + 1) {
        assert!(window[CAP] - window[0] >= Duration::from_secs(1));
    }
    // `race binding` measures the shares. A machine that is too slow to reach the cap has none.
    let is_bound = all[all.len() - 1] - all[0] < Duration::from_millis(5 * all.len() as u64 / 4);
    let counts = (light.len(), heavy.len());
    assert!(!is_bound || 2 * counts.1 > 3 * counts.0, "{counts:?}");
    cluster.shutdown().await;
}

/// Makes calls in bursts until one is prepaid.
async fn first_prepaid(client: &Client) -> Guard {
    let bursts = async {
        loop {
            let mut calls = JoinSet::new();
            for client in vec![client.clone(); 32] {
                calls.spawn(async move { client.admit_wait(&request("acme")).await.unwrap() });
            }
            let guards = calls.join_all().await;
            if let Some(guard) = guards.into_iter().find(Guard::is_prepaid) {
                break guard;
            }
        }
    };
    timeout(PATIENCE, bursts).await.unwrap()
}

fn roomy() -> String {
    format!("{HIGH}\nlimit = [{{ dimension = 'requests', cap = 9_000_000, per = '60s' }}]")
}

#[tokio::test]
async fn a_call_above_the_cap_and_a_deleted_target_get_their_own_errors() {
    let cluster = start(1).await;
    let gate = Gate::with(&cluster, TARGET, &roomy()).await;
    let client = prepaying(&cluster);
    drop(first_prepaid(&client).await);
    let huge = request("acme").cost("requests", 9_000_001);
    let refused = client.admit_wait(&huge).await;
    assert!(matches!(refused, Err(Error::Rejected(it)) if it.cost == 9_000_001));
    gate.client.delete_target(TARGET, None).await.unwrap();
    let first_error = async {
        loop {
            if let Err(error) = client.admit_wait(&request("acme")).await {
                break error;
            }
        }
    };
    let error = timeout(PATIENCE, first_error).await.unwrap();
    assert!(matches!(error, Error::TargetUnknown { .. }), "{error}");
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_429_holds_the_target_at_once() {
    let cluster = start(1).await;
    let gate = Gate::with(&cluster, TARGET, &roomy()).await;
    let client = prepaying(&cluster);
    let throttled = Outcome::Throttled {
        retry_after: Duration::from_secs(50),
        dimension: None,
    };
    let guard = first_prepaid(&client).await;
    guard.settle(throttled, [("requests", 1)]).await.unwrap();
    assert!(client.start_prepaid(&request("acme")).is_none());
    client.clone().shutdown().await;
    for client in [&client, &gate.client] {
        let call = request("acme").deadline(Duration::from_secs(10));
        let refused = client.admit_wait(&call).await;
        assert!(matches!(refused, Err(Error::Rejected(_))), "{refused:?}");
    }
    cluster.shutdown().await;
}
