//! What a backup keeps of accounts and money.

use super::*;
use crate::backup::{expect, options_in, start_written, within};
use crate::ctl::ctl_json;
use weir_client::TenantUpdate;
use weir_raft::FeatureLevel;

/// All that a tenant is told, except times.
async fn left(gate: &Gate, tenant: &str) -> Quota {
    let mut quota = gate.quota(tenant).await;
    quota.limits.iter_mut().for_each(|it| it.resets_in = None);
    quota
}

#[tokio::test]
async fn slots_terms_accounts_and_the_ledger_are_restored_to_the_last_unit() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, file) = (dir.path(), within(dir.path(), "weir.backup"));
    let old = Cluster::start(options_in(dir, "old", 1)).await.unwrap();
    old.ready(PATIENCE).await.unwrap();
    let slots = "limit = [{ name = 'running', dimension = 'requests', kind = 'slots', cap = 1, ttl = '5m' },";
    let keys = PLANS
        .replace("limit = [", slots)
        .replace("'1'", "'0.000001'");
    let gate = Gate::with(&old, TARGET, &keys).await;
    let terms = TenantUpdate::new(TARGET, "acme").tier("premium");
    gate.client
        .update_tenant(terms.cap("budget", 49_990_000))
        .await
        .unwrap();
    gate.spend("acme", "large", [1, 1]).await;
    let mut billed = gate.client.read_ledger(TARGET).await.unwrap();
    gate.client.take_ledger(&mut billed).await.unwrap();
    assert_eq!(gate.spend("acme", "small", [7, 1]).await, 4 * MICRO + 7);
    let call = |gate: &Gate, id| wire::AdmitRequest {
        labels: [("model".into(), "small".into())].into(),
        ..gate.call(id, "globex", &[("requests", 1)])
    };
    let running = gate.admitted(&mut call(&gate, "running")).await;
    let before = (left(&gate, "acme").await, gate.ledger().await);
    ctl_json(&old, &["backup", &file]).await;
    old.shutdown().await;

    let restore = ["restore", &file, "--trust-above", "0s"];
    expect(dir, "new", &restore, (0, "is billed twice")).await;
    let new = start_written(dir, "new").await;
    let gate = Gate::at(&new, TARGET);
    assert_eq!((left(&gate, "acme").await, gate.ledger().await), before);
    assert_eq!(gate.client.read_ledger(TARGET).await.unwrap().takes(), 1);
    let mut next = call(&gate, "next");
    assert_eq!(gate.deferred(&mut next).await.limit, "running");
    let price = gate.release(&running, &[("input", 3), ("output", 0)]).await;
    assert_eq!(price, Some(3));
    gate.in_turn(&mut next).await;
    new.shutdown().await;
}

#[tokio::test]
async fn below_feature_level_5_a_reset_says_that_the_limit_stays_closed() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, file) = (dir.path(), within(dir.path(), "weir.backup"));
    let old = Cluster::start_with(options_in(dir, "old", 1), |config| {
        config.membership.feature_level_max = Some(FeatureLevel::ACCOUNTS);
    });
    let old = old.await.unwrap();
    old.ready(PATIENCE).await.unwrap();
    Gate::with(&old, "api", PLANS).await;
    ctl_json(&old, &["backup", &file]).await;
    old.shutdown().await;

    expect(dir, "new", &["restore", &file], (0, "begin used up")).await;
    let new = start_written(dir, "new").await;
    let (reset, warning) = ("tenant api acme --reset budget", "does not open limit");
    let said = commands::expect(&new, reset, 0, &["`weir ctl upgrade` first"]).await;
    assert_eq!(said.matches(warning).count(), 1, "{said}");
    let update = wire::UpdateTenantRequest {
        target: "api".into(),
        tenant: "acme".into(),
        reset_all: true,
        ..Default::default()
    };
    let gate = Gate::at(&new, "api");
    let answer = gate.client.send_update_tenant(update).await.unwrap();
    assert!(answer.warnings.concat().contains(warning), "{answer:?}");
    new.shutdown().await;
}
