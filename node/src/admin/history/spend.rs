//! Checks requests for spend, and answers them for this node.

use super::{Sheet, read_error};
use crate::access::{Caller, Method};
use crate::admin::{Admin, Authorized};
use crate::error::{internal, malformed};
use crate::limits::{SPEND_DAYS_MAX, SPEND_PAGE_DEFAULT, SPEND_PAGE_MAX};
use crate::operation::normalize::normalize;
use std::sync::Arc;
use weir_admission::{LabelValue, NameError, TargetName, TenantName};
use weir_history::History;
use weir_history::limits::{SPEND_ROWS_BYTES_MAX, SPEND_ROWS_MAX};
use weir_history::spend::{Day, ReadSpend, Reader};
use weir_proto::error::{Reason, WireError};
use weir_proto::v1::{self as wire, SpendBy};

impl Admin {
    /// All rows of what this node has counted, without those of targets and tenants that are not the caller's.
    ///
    /// # Errors
    /// The query is invalid or has too many rows; `OVERLOADED` if too many wait; the node is stopping.
    pub(crate) async fn export_spend(
        &self,
        Authorized { caller, .. }: Authorized,
        mut query: wire::ExportSpendRequest,
    ) -> Result<wire::ExportSpendResponse, WireError> {
        let read = self.check_spend(&caller, &mut query)?;
        // The totals of a ledger would tell a confined caller what the others have spent.
        let is_confined = read.confined.is_some();
        let mut answer = self.recorded_spend(read).await?;
        if is_confined {
            answer.ledgers.clear();
        }
        Ok(answer)
    }

    /// Like [`Admin::export_spend`], with the ledgers for every caller. It is for a coordinator, which does not pass them on.
    pub(crate) async fn export_spend_with_ledgers(
        &self,
        Authorized { caller, .. }: Authorized,
        mut query: wire::ExportSpendRequest,
    ) -> Result<wire::ExportSpendResponse, WireError> {
        let read = self.check_spend(&caller, &mut query)?;
        self.recorded_spend(read).await
    }

    async fn recorded_spend(
        &self,
        read: ReadSpend,
    ) -> Result<wire::ExportSpendResponse, WireError> {
        let (groups, wanted) = (self.groups().clone(), read.clone());
        let present = move || Ok(History::present_ledgers(&groups, &wanted));
        let present = self.threads().offload(present).await;
        let present = present.map_err(|error| internal(&error.to_string()))?;
        let rows = self.history.read_spend(read, present).await;
        rows.map_err(|error| read_error(error, too_many_rows))
    }

    /// One page of what [`Admin::export_spend`] returns.
    pub(crate) async fn read_spend(
        &self,
        Authorized { caller, .. }: Authorized,
        query: wire::ReadSpendRequest,
    ) -> Result<wire::ReadSpendResponse, WireError> {
        let (mut all, offset, size) = split_request(query)?;
        let read = self.check_spend(&caller, &mut all)?;
        let part = self.recorded_spend(read.clone()).await?;
        let node = self.shards.identity().node;
        let page = move || Ok(Sheet::of_node(node.0, part, &read).page(offset, size));
        let page = self.threads().offload(page).await;
        page.map_err(|error| internal(&error.to_string()))
    }

    /// Checks a request, and fills in its days so that all nodes read the same.
    pub(crate) fn check_spend(
        &self,
        caller: &Caller,
        query: &mut wire::ExportSpendRequest,
    ) -> Result<ReadSpend, WireError> {
        let caller = self.authorize(caller, Method::ExportSpend)?;
        caller.confine_filters(&query.target, &mut query.tenant)?;
        let mut names = wire::ReadHistoryRequest {
            target: query.target.clone(),
            tenant: query.tenant.clone(),
            ..Default::default()
        };
        // Spend is served without a quorum too; names are then taken as they are.
        drop(normalize(&self.shards, &mut names));
        let to = day("to_day", &mut query.to_day, Day::of(self.now_unix_s()))?;
        let from = day("from_day", &mut query.from_day, to.month())?;
        if to < from || to.0 - from.0 >= SPEND_DAYS_MAX {
            let rule = format!(
                "must be {to} or up to {} days before it",
                SPEND_DAYS_MAX - 1
            );
            return Err(malformed("from_day", rule));
        }
        let unknown = |_| malformed("by", "must be one that this node knows".into());
        let by = SpendBy::try_from(query.by).map_err(unknown)?;
        // An older node would ignore the filter, and answer with all its rows.
        if (by == SpendBy::Label || !query.label.is_empty())
            && !self.groups().feature_level().rules().sells_credit()
        {
            let message = "the spend by label needs feature level 5; run `weir ctl upgrade`";
            return Err(WireError::new(Reason::RulesTooOld, message));
        }
        let sees_all = caller.sees_all_targets() && caller.sees_all_tenants();
        Ok(ReadSpend {
            from,
            to,
            target: filter("target", &names.target, TargetName::new)?,
            tenant: filter("tenant", &names.tenant, TenantName::new)?,
            model: filter("model", &query.model, LabelValue::new)?,
            label: filter("label", &query.label, LabelValue::new)?,
            by,
            confined: (!sees_all).then(|| Arc::new(caller) as Arc<dyn Reader>),
        })
    }
}

impl Reader for Caller {
    fn sees(&self, target: &str) -> bool {
        Caller::sees(self, target)
    }

    fn sees_all_targets(&self) -> bool {
        Caller::sees_all_targets(self)
    }

    fn sees_tenant(&self, tenant: &str) -> bool {
        Caller::sees_tenant(self, tenant)
    }

    fn sees_all_tenants(&self) -> bool {
        Caller::sees_all_tenants(self)
    }

    fn confinement(&self) -> String {
        Caller::confinement(self)
    }
}

fn day(field: &str, text: &mut String, default: Day) -> Result<Day, WireError> {
    if text.is_empty() {
        *text = default.to_string();
    }
    let rule = "must be a day since 1970, written as 2026-03-31";
    Day::parse(text).ok_or_else(|| malformed(field, rule.into()))
}

fn filter<N>(
    field: &str,
    text: &str,
    new: impl Fn(&str) -> Result<N, NameError>,
) -> Result<Option<N>, WireError> {
    let name = (!text.is_empty()).then(|| new(text)).transpose();
    name.map_err(|error| malformed(field, error.to_string()))
}

fn too_many_rows() -> WireError {
    let rule = format!(
        "must give fewer rows, since a node has more than {SPEND_ROWS_MAX} of them or {} MiB; split by one column only, \
         ask for fewer days, or name a target, a tenant or a model",
        SPEND_ROWS_BYTES_MAX >> 20
    );
    malformed("by", rule)
}

/// The request for all rows, and the offset and size of the page.
pub(crate) fn split_request(
    query: wire::ReadSpendRequest,
) -> Result<(wire::ExportSpendRequest, usize, usize), WireError> {
    let size = match query.page_size as usize {
        0 => SPEND_PAGE_DEFAULT,
        size @ 1..=SPEND_PAGE_MAX => size,
        _ => {
            return Err(malformed(
                "page_size",
                format!("must be at most {SPEND_PAGE_MAX}"),
            ));
        }
    };
    let all = wire::ExportSpendRequest {
        from_day: query.from_day,
        to_day: query.to_day,
        target: query.target,
        tenant: query.tenant,
        model: query.model,
        label: query.label,
        by: query.by,
        partial: false,
    };
    Ok((all, query.offset as usize, size))
}
