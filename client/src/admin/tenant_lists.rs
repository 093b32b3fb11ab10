//! Lists the tenants of a target, and the members of a tenant.

use super::tenants::{if_set, limit_left};
use crate::{Client, Error, LimitLeft, Terms, wire};
use std::collections::BTreeMap;
use std::time::Duration;
use weir_admission::lean::LeanSort as _;

impl Client {
    /// Reads one page of the tenants that have terms or accounts, in order of their names.
    ///
    /// ```no_run
    /// # async fn list(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let mut query = weir_client::TenantQuery::new("llm");
    /// loop {
    ///     let page = client.tenants(query.clone()).await?;
    ///     page.tenants.iter().for_each(|it| println!("{}", it.name));
    ///     let Some(token) = page.next_page_token else { break };
    ///     query = query.page_token(token);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::TargetUnknown`]; [`Error::Invalid`] for a wrong page size or token, and before feature level 5.
    pub async fn tenants(&self, query: TenantQuery) -> Result<TenantPage, Error> {
        let (target, is_first) = (query.0.target.clone(), query.0.page_token.is_empty());
        let page = self.list_tenants(query.0).await?;
        for warning in page.warnings.iter().filter(|_| is_first) {
            tracing::warn!(%target, "{warning}");
        }
        Ok(TenantPage {
            tenants: page.tenants.into_iter().map(summary).collect(),
            next_page_token: if_set(page.next_page_token),
        })
    }

    /// Like [`Client::tenants`], with the messages of the schema.
    pub async fn list_tenants(
        &self,
        request: wire::ListTenantsRequest,
    ) -> Result<wire::ListTenantsResponse, Error> {
        self.ask_leader(&request.target.clone(), request).await
    }

    /// Reads what all members of a tenant have left, and the caps that are set for single ones.
    ///
    /// # Errors
    /// [`Error::TargetUnknown`]; [`Error::Invalid`] for a wrong name, and before feature level 5.
    pub async fn tenant_members(&self, target: &str, tenant: &str) -> Result<Members, Error> {
        let request = |page_token| wire::ListTenantMembersRequest {
            target: target.to_owned(),
            tenant: tenant.to_owned(),
            page_token,
            ..wire::ListTenantMembersRequest::default()
        };
        let mut members = Members::default();
        let read = self.ask_for_pages(target, "members", request, |page| {
            (members.accounts).extend(page.accounts.into_iter().map(limit_left));
            for it in page.value_caps {
                let of_limit = members.caps.entry(it.limit).or_default();
                of_limit.insert(it.value, it.cap.unwrap_or(0));
            }
            let is_last = page.next_page_token.is_empty();
            for warning in page.warnings.iter().filter(|_| is_last) {
                tracing::warn!(%target, "{warning}");
            }
            page.next_page_token
        });
        read.await?;
        (members.accounts)
            .lean_sort_by(|one, next| (&one.name, &one.value).cmp(&(&next.name, &next.value)));
        Ok(members)
    }

    /// Reads one page of [`Client::tenant_members`], with the messages of the schema.
    pub async fn list_members(
        &self,
        request: wire::ListTenantMembersRequest,
    ) -> Result<wire::ListTenantMembersResponse, Error> {
        self.ask_leader(&request.target.clone(), request).await
    }
}

/// The page that [`Client::tenants`] reads.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct TenantQuery(wire::ListTenantsRequest);

impl TenantQuery {
    /// The first 100 tenants of a target.
    pub fn new(target: impl Into<String>) -> TenantQuery {
        TenantQuery(wire::ListTenantsRequest {
            target: target.into(),
            ..wire::ListTenantsRequest::default()
        })
    }

    /// Only tenants whose names begin like this.
    pub fn prefix(mut self, prefix: impl Into<String>) -> TenantQuery {
        self.0.prefix = prefix.into();
        self
    }

    /// Only tenants with a [last refusal](TenantSummary::last_refusal), whether or not they have terms or accounts.
    pub fn refused(mut self) -> TenantQuery {
        self.0.refused = true;
        self
    }

    /// The most tenants in the page, up to 1000.
    pub fn page_size(mut self, tenants: u32) -> TenantQuery {
        self.0.page_size = tenants;
        self
    }

    /// Goes on after the page that had this [token](TenantPage::next_page_token).
    pub fn page_token(mut self, token: impl Into<String>) -> TenantQuery {
        self.0.page_token = token.into();
        self
    }
}

/// One page of a target's tenants.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TenantPage {
    /// Those that the caller may see. There may be fewer than asked for although more follow.
    pub tenants: Vec<TenantSummary>,
    /// For the next [query](TenantQuery::page_token); `None` on the last page.
    pub next_page_token: Option<String>,
}

/// One tenant of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TenantSummary {
    /// The tenant's name.
    pub name: String,
    /// Its tier, from its terms or else from the policy.
    pub tier: Option<String>,
    /// What is set for it outside the policy.
    pub terms: Terms,
    /// The limits with an account for each tenant, in the policy's order.
    pub limits: Vec<LimitLeft>,
    /// `None` if the leader remembers none. A new leader knows of no earlier ones.
    pub last_refusal: Option<LastRefusal>,
}

/// The latest call of a tenant that was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastRefusal {
    /// The limit that has rejected it, if one has.
    pub limit: Option<String>,
    /// True if that limit is one that we enforce, and had no room even without running calls.
    pub is_spent: bool,
    /// The sentence that the caller got.
    pub message: String,
    /// The time since.
    pub age: Duration,
    /// The tenant's rejections that the leader has counted.
    pub count: u64,
    /// True if a call of the tenant has been admitted since.
    pub admitted_since: bool,
}

/// The members of a tenant: the values of the labels for which limits have an account each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Members {
    /// Their accounts, sorted by limit and value.
    pub accounts: Vec<LimitLeft>,
    /// The caps that are set for single members, in units, by limit and then by value.
    pub caps: BTreeMap<String, BTreeMap<String, u64>>,
}

fn summary(tenant: wire::TenantSummary) -> TenantSummary {
    TenantSummary {
        name: tenant.name,
        tier: if_set(tenant.tier),
        terms: tenant.terms.unwrap_or_default().into(),
        limits: tenant.limits.into_iter().map(limit_left).collect(),
        last_refusal: tenant.last_refusal.map(|it| LastRefusal {
            limit: if_set(it.limit),
            is_spent: it.spent,
            message: it.message,
            age: Duration::from_micros(it.age_us),
            count: it.count,
            admitted_since: it.admitted_since,
        }),
    }
}
