//! Quotas and the terms of tenants, between Python and the Rust client.

pub(crate) mod adjustment;
pub(crate) mod list;

use crate::Value;
use crate::answer::Instance;
use crate::argument::Argument;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use weir_client::{Client, Error, LimitLeft, QuotaQuery, TenantUpdate};

/// The dimension of money.
const MICRO_USD: &str = "micro_usd";

pub(crate) fn query(given: &Value<'_>) -> PyResult<QuotaQuery> {
    let field = |name| given.get_item(name).map(|it| Argument::new(name, it));
    let mut query = QuotaQuery::new(field("target")?.text()?, field("tenant")?.name()?);
    query = field("priority")?.apply(Argument::text, query, QuotaQuery::priority)?;
    let labels = field("labels")?.items(Argument::text)?.into_iter();
    Ok(labels.fold(query, |query, (name, value)| query.label(name, value)))
}

/// `None` removes a cap.
fn cap_of(given: &Argument<'_>) -> PyResult<Option<u64>> {
    given.optional(Argument::units)
}

/// An update, with the limits whose caps were given in dollars.
pub(crate) struct Update {
    target: String,
    update: TenantUpdate,
    in_dollars: Vec<String>,
}

impl Update {
    pub(crate) fn of(given: &Value<'_>) -> PyResult<Update> {
        let field = |name| given.get_item(name).map(|it| Argument::new(name, it));
        let target = field("target")?.text()?;
        let mut update = TenantUpdate::new(&target, field("tenant")?.name()?);
        update = field("tier")?.apply(Argument::text, update, TenantUpdate::tier)?;
        for (limit, cap) in field("caps")?.items(cap_of)? {
            update = match cap {
                Some(units) => update.cap(limit, units),
                None => update.remove_cap(limit),
            };
        }
        for (limit, caps) in field("member_caps")?.items(|it| it.items(cap_of))? {
            for (value, cap) in caps {
                update = match cap {
                    Some(units) => update.member_cap(&limit, value, units),
                    None => update.remove_member_cap(&limit, value),
                };
            }
        }
        if let Some(day) = field("billing_day")?.given() {
            // The cluster refuses a day that no month has.
            update = update.billing_day(day.units()?.try_into().unwrap_or(u8::MAX));
        }
        if field("all_values")?.flag()? {
            update = update.all_values();
        }
        let reset = field("reset")?;
        update = match reset.value.extract() {
            Ok(true) => update.reset_all(),
            Ok(false) => update,
            Err(_) => reset.texts()?.into_iter().fold(update, TenantUpdate::reset),
        };
        for (name, value) in field("labels")?.items(Argument::text)? {
            update = update.label(name, value);
        }
        let in_dollars = field("in_dollars")?.texts()?;
        Ok(Update {
            target,
            update,
            in_dollars,
        })
    }

    /// Refuses dollars for a limit of anything else: "$5" would otherwise allow five million requests.
    pub(crate) async fn send(self, client: Client) -> Result<weir_client::Terms, Error> {
        if !self.in_dollars.is_empty() {
            let policy = client.get_target(&self.target).await?.policy;
            for limit in policy.unwrap_or_default().scoped_limits {
                let (name, dimension) = (limit.name, limit.dimension);
                if dimension != MICRO_USD && self.in_dollars.contains(&name) {
                    let message = format!(
                        "caps[{name:?}] must be an int: that limit counts {dimension:?}, not dollars"
                    );
                    return Err(Error::Invalid { message });
                }
            }
        }
        client.update_tenant(self.update).await
    }
}

pub(crate) fn terms(py: Python<'_>, terms: weir_client::Terms) -> PyResult<Value<'_>> {
    let object = Instance::of(py, "Terms")?
        .with("tier", terms.tier)?
        .with("billing_day", terms.billing_day)?;
    Ok(object.with("caps", terms.caps)?.0)
}

pub(crate) fn quota(py: Python<'_>, quota: weir_client::Quota) -> PyResult<Value<'_>> {
    let limits = by_name(py, &quota.limits)?;
    let quota = Instance::of(py, "Quota")?
        .with("tier", quota.tier)?
        .with("terms", terms(py, quota.terms)?)?
        .with("limits", limits)?
        .with("policy_version", quota.policy_version)?;
    Ok(quota.0)
}

pub(crate) fn by_name<'py>(py: Python<'py>, limits: &[LimitLeft]) -> PyResult<Bound<'py, PyDict>> {
    let all = PyDict::new(py);
    for limit in limits {
        all.set_item(&limit.name, limit_left(py, limit)?.0)?;
    }
    Ok(all)
}

pub(crate) fn limit_left<'py>(py: Python<'py>, limit: &LimitLeft) -> PyResult<Instance<'py>> {
    Instance::of(py, "LimitLeft")?
        .with("name", &limit.name)?
        .with("dimension", &limit.dimension)?
        .with("kind", limit.kind)?
        .with("each", &limit.each)?
        .with("value", &limit.value)?
        .with("only", &limit.only)?
        .with("enforce", limit.enforce)?
        .with("cap", limit.cap)?
        .with("used", limit.used)?
        .with("remaining", limit.remaining)?
        .with("added", limit.added)?
        .with("credit", limit.is_credit)?
        .with("restored", limit.is_restored)?
        .with("resets_in", limit.resets_in.map(|it| it.as_secs_f64()))
}
