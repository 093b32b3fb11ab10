//! Tells the holder of a key what its tenant has left: on request, and in the refusal for a spent budget.

use crate::config::Config;
use crate::keys::CallerKey;
use crate::limits::{
    BUSY_RETRY_AFTER, QUOTA_EVERY, QUOTA_MEMORY, QUOTAS_MAX, REFUSAL_LOOKUP_WITHIN,
};
use crate::refusal::{Cause, Refusal};
use crate::request::Wishes;
use crate::shared::{Shared, lock};
use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Response};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};
use time::OffsetDateTime;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep_until, timeout};
use weir_admission::{DimensionName, LabelName};
use weir_client::{LimitLeft, QuotaQuery};
use weir_proto::money;

/// Where a key's holder asks.
pub(super) const PATH: &str = "/weir/quota";

/// The own limits of a tenant and of its key at one target.
type Read = Result<Arc<[LimitLeft]>, Refusal>;
type ByKeyTargetAndTenant = BTreeMap<[String; 3], (Instant, Arc<OnceCell<Read>>)>;

/// The latest read of each quota, with its beginning. A request joins only one that has yet to begin, and so sees all earlier changes.
#[derive(Default)]
pub(crate) struct Quotas(Mutex<ByKeyTargetAndTenant>);

async fn read(shared: &Shared, asker: &CallerKey, (target, tenant): (&str, &str)) -> Read {
    let (begins_at, cell) = {
        let (mut all, key) = (
            lock(&shared.quotas.0),
            [&asker.id, target, tenant].map(str::to_owned),
        );
        all.retain(|_, (at, _)| at.elapsed() < QUOTA_MEMORY);
        let own = all.keys().filter(|[id, ..]| *id == asker.id).count();
        if (own >= QUOTAS_MAX.0 || all.len() >= QUOTAS_MAX.1) && !all.contains_key(&key) {
            return Err(
                Refusal::new(Cause::Overloaded, "too many tenants ask for their quotas")
                    .retry_after(BUSY_RETRY_AFTER),
            );
        }
        let now = Instant::now();
        let next = all.entry(key).and_modify(|next| {
            if next.0 <= now {
                *next = (now.max(next.0 + QUOTA_EVERY), Arc::default());
            }
        });
        next.or_insert_with(|| (now, Arc::default())).clone()
    };
    let ask = || async {
        sleep_until(begins_at).await;
        let query = QuotaQuery::new(target, tenant).label(LabelName::GATEWAY_KEY, &*asker.name);
        let quota = shared.client.quota(query).await;
        let limits = quota
            .map_err(|error| Refusal::of_client(&error, target))?
            .limits
            .into_iter();
        // What is left of a shared limit would tell what the other tenants use.
        Ok(limits
            .filter(|it| {
                it.enforce
                    && matches!(
                        it.each.as_deref(),
                        Some(LabelName::TENANT | LabelName::GATEWAY_KEY)
                    )
            })
            .collect())
    };
    cell.get_or_init(ask).await.clone()
}

/// The answer at [`PATH`]: the tenant's own limits at each target to which its key may call.
pub(super) async fn answer(
    shared: &Shared,
    config: &Config,
    key: &CallerKey,
    wishes: &Wishes,
) -> Result<Response<Bytes>, Refusal> {
    let targets = BTreeSet::from_iter(config.routes.iter().map(|it| it.target.as_str()));
    let (permitted, refused): (Vec<_>, Vec<_>) = (targets.into_iter())
        .map(|target| key.identity(target, wishes).map(|it| (target, it.tenant)))
        .partition(Result::is_ok);
    let (mut tenant, mut limits) = (key.tenant.clone(), Vec::new());
    for found in if permitted.is_empty() {
        refused
    } else {
        permitted
    } {
        let target;
        (target, tenant) = found?;
        limits.extend(
            read(shared, key, (target, &tenant))
                .await?
                .iter()
                .map(|it| as_json(target, it)),
        );
    }
    let mut response =
        Response::new(format!("{:#}\n", json!({"tenant": &*tenant, "limits": limits})).into());
    let headers = [
        (CONTENT_TYPE, "application/json"),
        (CACHE_CONTROL, "no-store"),
    ];
    response
        .headers_mut()
        .extend(headers.map(|(name, it)| (name, HeaderValue::from_static(it))));
    Ok(response)
}

fn as_json(target: &str, limit: &LimitLeft) -> Value {
    json!({
        "target": target, "name": limit.name, "dimension": limit.dimension, "cap": limit.cap, "used": limit.used,
        "reserved": limit.reserved,
        "remaining": limit.remaining, "resets_in_s": limit.resets_in.map(|it| it.as_secs()), "summary": summary(limit),
    })
}

/// Puts amounts into the refusal for a tenant's own spent limit, if the cluster tells them soon.
pub(super) async fn explain(
    shared: &Shared,
    key: &CallerKey,
    account: (&str, &str),
    refusal: &mut Refusal,
) {
    let limits = timeout(REFUSAL_LOOKUP_WITHIN, read(shared, key, account)).await;
    let limits = limits.ok().and_then(Result::ok).unwrap_or_default();
    if let Some(limit) = limits
        .iter()
        .find(|it| Some(&it.name) == refusal.limit.as_ref())
    {
        let remedy = match limit.remaining {
            0 => "",
            _ => {
                " While a call runs, the cost of a long answer is held for it, so a lower max_tokens may fit."
            }
        };
        refusal.replace_detail(&(summary(limit) + remedy));
    }
}

/// Such as "$19.90 of $20.00 is used. It resets on 2027-02-01 at 00:00 UTC."
fn summary(limit: &LimitLeft) -> String {
    let amount = |units: u64| match limit.dimension.as_str() {
        DimensionName::MICRO_USD => money::micro_usd(units),
        dimension => format!("{units} {dimension}"),
    };
    let held = limit.held.map(|it| {
        format!(
            ", of which {} is held for calls without a known end",
            amount(it.units)
        )
    });
    let next = match limit.resets_in {
        Some(wait) if limit.kind == "fixed" => format!(" It resets on {} UTC.", minute_after(wait)),
        None if limit.is_credit => " A top-up adds to it.".to_owned(),
        Some(_) | None => String::new(),
    };
    let reserved = (limit.reserved > 0)
        .then(|| format!(" Running calls reserve {} more.", amount(limit.reserved)));
    format!(
        "{} of {} is used{}.{}{next}",
        amount(limit.used.saturating_sub(limit.reserved)),
        amount(limit.cap),
        held.unwrap_or_default(),
        reserved.unwrap_or_default()
    )
}

/// The minute that is nearest to the end of a `wait`.
fn minute_after(wait: Duration) -> String {
    let at = OffsetDateTime::from(SystemTime::now() + wait + Duration::from_secs(30));
    format!("{} at {:02}:{:02}", at.date(), at.hour(), at.minute())
}
