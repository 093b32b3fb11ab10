//! Quotas and the terms of tenants, between Python and the Rust client.

use crate::answer::Instance;
use crate::argument::Argument;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use weir_client::{Client, Error, LimitLeft, QuotaQuery, TenantUpdate};

/// The dimension of money.
const MICRO_USD: &str = "micro_usd";

pub(crate) fn query(given: &Bound<'_, PyAny>) -> PyResult<QuotaQuery> {
    let field = |name| given.get_item(name).map(|it| Argument::new(name, it));
    let mut query = QuotaQuery::new(field("target")?.text()?, field("tenant")?.name()?);
    if let Some(priority) = field("priority")?.given() {
        query = query.priority(priority.text()?);
    }
    let labels = field("labels")?.items(Argument::text)?.into_iter();
    Ok(labels.fold(query, |query, (name, value)| query.label(name, value)))
}

/// An update, with the limits whose caps were given in dollars.
pub(crate) struct Update {
    target: String,
    update: TenantUpdate,
    in_dollars: Vec<String>,
}

impl Update {
    pub(crate) fn of(given: &Bound<'_, PyAny>) -> PyResult<Update> {
        let field = |name| given.get_item(name).map(|it| Argument::new(name, it));
        let target = field("target")?.text()?;
        let mut update = TenantUpdate::new(&target, field("tenant")?.name()?);
        if let Some(tier) = field("tier")?.given() {
            update = update.tier(tier.text()?);
        }
        let cap = |it: &Argument<'_>| (!it.value.is_none()).then(|| it.units()).transpose();
        for (limit, cap) in field("caps")?.items(cap)? {
            update = match cap {
                Some(units) => update.cap(limit, units),
                None => update.remove_cap(limit),
            };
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
    pub(crate) async fn send(self, client: Client) -> Result<Terms, Error> {
        if !self.in_dollars.is_empty() {
            let policy = client
                .get_target(&self.target)
                .await?
                .policy
                .unwrap_or_default();
            let mut limits = policy.scoped_limits.iter();
            if let Some(limit) =
                limits.find(|it| it.dimension != MICRO_USD && self.in_dollars.contains(&it.name))
            {
                let (name, dimension) = (&limit.name, &limit.dimension);
                return Err(Error::Invalid {
                    message: format!(
                        "caps[{name:?}] must be an int: that limit counts {dimension:?}, not dollars"
                    ),
                });
            }
        }
        client.update_tenant(self.update).await.map(Terms)
    }
}

pub(crate) struct Terms(weir_client::Terms);

impl<'py> IntoPyObject<'py> for Terms {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let terms = Instance::of(py, "Terms")?.with("tier", self.0.tier)?;
        Ok(terms.with("caps", self.0.caps)?.0)
    }
}

pub(crate) struct Quota(pub(crate) weir_client::Quota);

impl<'py> IntoPyObject<'py> for Quota {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let limits = PyDict::new(py);
        for limit in &self.0.limits {
            limits.set_item(&limit.name, limit_left(py, limit)?.0)?;
        }
        let quota = Instance::of(py, "Quota")?
            .with("tier", self.0.tier)?
            .with("terms", Terms(self.0.terms))?
            .with("limits", limits)?
            .with("policy_version", self.0.policy_version)?;
        Ok(quota.0)
    }
}

fn limit_left<'py>(py: Python<'py>, limit: &LimitLeft) -> PyResult<Instance<'py>> {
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
        .with("resets_in", limit.resets_in.map(|it| it.as_secs_f64()))
}
