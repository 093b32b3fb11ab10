//! The payments and terms of the sample tenants that buy credit.

use weir_client::{Adjustment, Client, Error, TenantUpdate};

/// The target in `policies.toml` that has credit.
pub(super) const TARGET: &str = "demo/credit";
/// A cent in micro-USD.
const CENT: u32 = 10_000;

/// Each top-up's tenant, id and cents. `hooli` has taken its payment back, and that of `umbrella` lasts for about an hour.
const PAYMENTS: [(&str, &str, i64); 5] = [
    ("acme", "pay_1001", 20_000),
    ("umbrella", "pay_1002", 400),
    ("hooli", "pay_1003", 2_000),
    ("acme", "pay_1004", 30_000),
    ("hooli", "chargeback_1003", -2_000),
];

/// The members of each tenant at a `target`, each with its part of the calls; empty if calls name none.
pub(super) fn members_at(target: &str) -> &'static [(&'static str, u32)] {
    match target {
        TARGET => &[("ann", 5), ("bob", 2), ("carla", 1)],
        _ => &[],
    }
}

/// Tops up and refunds the tenants, and sets their terms. The ids keep a later run with the same data from paying twice.
pub(super) async fn prepare(client: &Client) -> Result<(), Error> {
    for (tenant, id, cents) in PAYMENTS {
        let payment = Adjustment::new(TARGET, tenant, id);
        let payment = payment.add_micro_usd("credit", cents * i64::from(CENT));
        client.adjust(payment).await?;
    }
    let of_ann = |id: &str| {
        let adjustment = Adjustment::new(TARGET, "acme", id);
        adjustment.label("model", "large").label("user", "ann")
    };
    let cent = u64::from(CENT);
    client
        .adjust(of_ann("import_7").charge(1_250 * cent))
        .await?;
    client.adjust(of_ann("ticket_71").refund(40 * cent)).await?;
    let terms = TenantUpdate::new(TARGET, "acme").billing_day(17);
    let terms = terms.member_cap("member", "ann", 25_000 * cent);
    client.update_tenant(terms).await.map(drop)
}
