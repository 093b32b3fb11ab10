//! Lists the tenants of a target, and the adjustments and members of one tenant.
//!
//! A shard decides no call while it is read. So a list begins with one read that a quorum confirms, and then takes the rest
//! from this node's replica in bounded steps.

use super::unnamed::Omission;
use crate::access::Caller;
use crate::admin::{Admin, Authorized};
use crate::limits::{TENANT_NAMES_PER_STEP, TENANTS_PER_STEP};
use prost::Message;
use tokio::task::yield_now;
use weir_admission::lean::LeanSort as _;
use weir_admission::{Rules, State, TargetName, TenantName};
use weir_proto::convert::needs::lists_need;
use weir_proto::convert::tenants::{
    TenantsQuery, read_adjustments, read_members, read_tenants, tenant_token, write_adjustments,
    write_members, write_tenant,
};
use weir_proto::error::WireError;
use weir_proto::limits::PAGE_BYTES_MAX;
use weir_proto::spelling::composed;
use weir_proto::v1 as wire;

/// Each fails with `TARGET_UNKNOWN` if the target has no policy, with `RULES_TOO_OLD` before feature level 5, and with
/// `NOT_LEADER` or `NO_QUORUM` unless this node leads its shard.
impl Admin {
    /// One page of the tenants that the caller may see. Its token names no other tenant either.
    pub(crate) async fn list_tenants(
        &self,
        Authorized { caller, .. }: Authorized,
        mut request: wire::ListTenantsRequest,
    ) -> Result<wire::ListTenantsResponse, WireError> {
        self.resolve_names(&caller, &mut request)?;
        request.prefix = composed(&request.prefix).into_owned();
        let query = read_tenants(&request)?;
        let target = &query.target;
        self.begin_list(&caller, target).await?;
        let mut names = self.find_tenants(&caller, &query, request.refused).await;
        if !request.refused {
            let with_keys = self
                .shards
                .access()
                .tenants_with_keys(target.as_str())
                .into_iter();
            names.extend(with_keys.filter(|it| {
                it.as_str().starts_with(&request.prefix)
                    && Some(it) >= query.from.as_ref()
                    && caller.sees_tenant(it.as_str())
            }));
            names.lean_sort_by_key(Clone::clone);
            names.dedup();
        }
        let refusals = self.shards.refusals(self.shards.shard_of(target));
        let (mut tenants, mut bytes) = (Vec::new(), 0);
        let wanted = &names[..names.len().min(query.most)];
        'page: for some in wanted.chunks(TENANTS_PER_STEP) {
            let views = self.peek_shard(target, |state, now| {
                let views = some.iter().map(|it| state.tenant(target, it, now));
                views.collect::<Option<Vec<_>>>()
            });
            for view in views.ok_or_else(|| self.unknown(&caller, target))? {
                let tenant = wire::TenantSummary {
                    last_refusal: refusals.and_then(|it| it.last(target, &view.name)),
                    ..write_tenant(&view)
                };
                bytes += tenant.encoded_len();
                if bytes > PAGE_BYTES_MAX && !tenants.is_empty() {
                    break 'page;
                }
                tenants.push(tenant);
            }
            yield_now().await;
        }
        let next = names.get(tenants.len());
        // The leader remembers refusals by name, whatever the accounts know.
        let warnings = if request.refused {
            Vec::new()
        } else {
            self.left_out(target, Omission::Tenants)
        };
        Ok(wire::ListTenantsResponse {
            tenants,
            warnings,
            next_page_token: next.map(tenant_token).unwrap_or_default(),
        })
    }

    /// One page of a tenant's adjustments, newest first.
    pub(crate) async fn list_adjustments(
        &self,
        Authorized { caller, .. }: Authorized,
        mut request: wire::ListAdjustmentsRequest,
    ) -> Result<wire::ListAdjustmentsResponse, WireError> {
        self.resolve_names(&caller, &mut request)?;
        let query = read_adjustments(&request)?;
        let (target, mut most) = (&query.target, query.most);
        self.begin_list(&caller, target).await?;
        loop {
            let page = self.peek_shard(target, |state, _| {
                let page = state.adjustments(target, &query.tenant, (query.from, most))?;
                Some(write_adjustments(&page))
            });
            let page = page.ok_or_else(|| self.unknown(&caller, target))?;
            // Only adjustments with many long names fill a page.
            if page.encoded_len() <= PAGE_BYTES_MAX || most == 1 {
                return Ok(page);
            }
            most /= 2;
            yield_now().await;
        }
    }

    /// One page of what a tenant's members have left.
    pub(crate) async fn list_tenant_members(
        &self,
        Authorized { caller, .. }: Authorized,
        mut request: wire::ListTenantMembersRequest,
    ) -> Result<wire::ListTenantMembersResponse, WireError> {
        self.resolve_names(&caller, &mut request)?;
        let query = read_members(&request)?;
        let (target, tenant) = (&query.target, &query.tenant);
        self.begin_list(&caller, target).await?;
        let found = self.peek_shard(target, |state, now| {
            // A member's account can give a row for each of these limits.
            let limits = state.policy(target)?.scoped_limits.iter();
            let rows = limits.filter(|it| it.member_label().is_some()).count();
            let most = (query.most / rows.max(1)).max(1);
            let page = state.members(target, tenant, (query.from, most), now)?;
            let caps = match query.from {
                0 => state.value_caps(target, tenant)?,
                _ => Vec::new(),
            };
            Some((page, caps))
        });
        let (page, caps) = found.ok_or_else(|| self.unknown(&caller, target))?;
        Ok(wire::ListTenantMembersResponse {
            warnings: self.left_out(target, Omission::Members),
            ..write_members(&page, &caps)
        })
    }

    /// Checks that this node leads a target whose accounts know their names. Its replica then has all that was answered before.
    async fn begin_list(&self, caller: &Caller, target: &TargetName) -> Result<(), WireError> {
        let exists = |state: &State, _| state.policy(target).is_some();
        if !self.read_shard(target, exists).await? {
            return Err(self.unknown(caller, target));
        }
        self.switch_rules(target, Rules::V5, lists_need).await
    }

    /// The names for a page in order, and the first of the next page if there is one.
    async fn find_tenants(
        &self,
        caller: &Caller,
        query: &TenantsQuery,
        only_refused: bool,
    ) -> Vec<TenantName> {
        let target = &query.target;
        let prefix = query.prefix.as_ref().map_or("", TenantName::as_str);
        let (mut found, mut from) = (Vec::new(), query.from.clone());
        loop {
            let (first, most) = (from.as_ref(), TENANT_NAMES_PER_STEP + 1);
            let names = if only_refused {
                let refusals = self.shards.refusals(self.shards.shard_of(target));
                refusals.map(|it| it.tenant_names(target, first, most))
            } else {
                self.peek_shard(target, |state, _| {
                    let names = state.tenant_names(target, first, most)?;
                    Some(Vec::from_iter(names.into_iter().cloned()))
                })
            };
            let mut names = names.unwrap_or_default();
            names.retain(|it| it.as_str().starts_with(prefix));
            from = if names.len() == most {
                names.pop()
            } else {
                None
            };
            names.retain(|it| caller.sees_tenant(it.as_str()));
            found.append(&mut names);
            if from.is_none() || found.len() > query.most {
                return found;
            }
            yield_now().await;
        }
    }
}
