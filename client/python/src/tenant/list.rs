//! The lists of tenants and of members, between Python and the Rust client.

use crate::Value;
use crate::answer::{Instance, list};
use crate::argument::Argument;
use crate::tenant::{by_name, limit_left, terms};
use pyo3::prelude::*;
use weir_client::{LastRefusal, TenantQuery, TenantSummary};

pub(crate) fn query(given: &Value<'_>) -> PyResult<TenantQuery> {
    let field = |name| given.get_item(name).map(|it| Argument::new(name, it));
    let mut query = TenantQuery::new(field("target")?.text()?).prefix(field("prefix")?.text()?);
    if field("refused")?.flag()? {
        query = query.refused();
    }
    if let Some(size) = field("page_size")?.given() {
        // The cluster refuses a page that is too large.
        query = query.page_size(size.units()?.try_into().unwrap_or(u32::MAX));
    }
    query = field("page_token")?.apply(Argument::text, query, TenantQuery::page_token)?;
    Ok(query)
}

pub(crate) fn page(py: Python<'_>, page: weir_client::TenantPage) -> PyResult<Value<'_>> {
    let page = Instance::of(py, "TenantPage")?
        .with("tenants", list(py, page.tenants, summary)?)?
        .with("next_page_token", page.next_page_token)?;
    Ok(page.0)
}

fn summary(py: Python<'_>, tenant: TenantSummary) -> PyResult<Value<'_>> {
    let refusal = tenant.last_refusal.map(|it| last_refusal(py, it));
    let summary = Instance::of(py, "TenantSummary")?
        .with("name", tenant.name)?
        .with("tier", tenant.tier)?
        .with("terms", terms(py, tenant.terms)?)?
        .with("limits", by_name(py, &tenant.limits)?)?
        .with("last_refusal", refusal.transpose()?)?;
    Ok(summary.0)
}

fn last_refusal(py: Python<'_>, it: LastRefusal) -> PyResult<Value<'_>> {
    let refusal = Instance::of(py, "LastRefusal")?
        .with("limit", it.limit)?
        .with("spent", it.is_spent)?
        .with("message", it.message)?
        .with("age", it.age.as_secs_f64())?
        .with("count", it.count)?
        .with("admitted_since", it.admitted_since)?;
    Ok(refusal.0)
}

pub(crate) fn members(py: Python<'_>, members: weir_client::Members) -> PyResult<Value<'_>> {
    let accounts = list(py, members.accounts, |py, it| Ok(limit_left(py, &it)?.0))?;
    let members = Instance::of(py, "Members")?
        .with("accounts", accounts)?
        .with("caps", members.caps)?;
    Ok(members.0)
}
