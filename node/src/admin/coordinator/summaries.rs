//! The answers that consoles poll: summaries of all shards, and brief policies.

use super::leaders::Listing;
use super::relay::decode;
use super::{Coordinator, encoded};
use crate::access::{Caller, Method};
use crate::admin::overview::select::Window;
use crate::admin::overview::{BudgetsQuery, OverviewQuery, TenantQuery, abridge, add_totals};
use bytes::Bytes;
use std::cmp::Ordering;
use weir_proto::error::{Reason, WireError};
use weir_proto::v1 as wire;

/// Each checks its request itself, since there may be no leader to do so.
impl Coordinator {
    pub(crate) async fn read_overview(
        &self,
        caller: &Caller,
        request: wire::ReadOverviewRequest,
    ) -> Result<wire::ReadOverviewResponse, WireError> {
        let query = OverviewQuery::read(&request)?;
        let page = query.window;
        let mut answer = self.merge(caller, &(request, query), page, None).await?;
        answer.totals.get_or_insert_default();
        Ok(answer)
    }

    pub(crate) async fn read_tenant(
        &self,
        caller: &Caller,
        request: wire::ReadTenantRequest,
    ) -> Result<wire::ReadTenantResponse, WireError> {
        let query = TenantQuery::read(caller, &request)?;
        let mut answer = self.merge(caller, &request, query.window, None).await?;
        answer.tenant = query.tenant.to_string();
        Ok(answer)
    }

    pub(crate) async fn read_budgets(
        &self,
        caller: &Caller,
        request: wire::ReadBudgetsRequest,
    ) -> Result<wire::ReadBudgetsResponse, WireError> {
        let query = self.admin.budgets_query(caller, &request)?;
        let only = query.only.map(|(_, shard)| shard);
        self.merge(caller, &request, query.window, only).await
    }
}

impl Coordinator {
    /// The encoded answer of `whole`, which is `GetTarget` or `ListVersions`, or of its `brief` counterpart. All four have
    /// requests with the same field, and a brief answer only adds one.
    pub(crate) async fn read_policies(
        &self,
        caller: &Caller,
        whole: Method,
        brief: Method,
        request: wire::ReadTargetRequest,
    ) -> Result<Bytes, WireError> {
        let target = request.target;
        let named = wire::GetTargetRequest { target };
        if request.brief {
            match self.read(caller, brief, &named).anywhere().await {
                Err(error) if error.reason == Reason::RulesTooOld => {}
                answer => return answer,
            }
        }
        let answer = self.read(caller, whole, &named).anywhere().await?;
        if !request.brief {
            return Ok(answer);
        }
        let length = answer.len();
        (self.offload_if_long(length, move || abridged(whole, answer))).await?
    }
}

/// Does for a leader of an older release what a newer one does itself.
fn abridged(method: Method, answer: Bytes) -> Result<Bytes, WireError> {
    if method == Method::GetTarget {
        let mut answer: wire::ReadTargetResponse = decode(answer)?;
        answer.omitted = answer.target.as_mut().map(|it| abridge(&mut it.policy));
        return Ok(encoded(answer));
    }
    let mut answer: wire::ReadVersionsResponse = decode(answer)?;
    let versions = answer.versions.iter_mut();
    answer.omitted = versions.map(|it| abridge(&mut it.policy)).collect();
    Ok(encoded(answer))
}

impl Listing for (wire::ReadOverviewRequest, OverviewQuery) {
    type Request = wire::ReadOverviewRequest;
    type Answer = wire::ReadOverviewResponse;
    type Row = wire::TargetSummary;

    const METHOD: Method = Method::ReadOverview;

    fn request(&self, part: wire::Part, window: Window) -> Self::Request {
        wire::ReadOverviewRequest {
            offset: window.offset,
            page_size: window.rows,
            part: Some(part),
            ..self.0.clone()
        }
    }

    fn parts(answer: &mut Self::Answer) -> (&mut Vec<Self::Row>, &mut Option<wire::Coverage>) {
        (&mut answer.targets, &mut answer.coverage)
    }

    fn add(sum: &mut Self::Answer, more: &Self::Answer) {
        sum.matching += more.matching;
        add_totals(
            sum.totals.get_or_insert_default(),
            &more.totals.unwrap_or_default(),
        );
    }

    fn compare(&self, one: &Self::Row, other: &Self::Row) -> Ordering {
        self.1.compare(one, other)
    }
}

impl Listing for wire::ReadTenantRequest {
    type Request = Self;
    type Answer = wire::ReadTenantResponse;
    type Row = wire::TenantInTarget;

    const METHOD: Method = Method::ReadTenant;

    fn request(&self, part: wire::Part, window: Window) -> Self {
        wire::ReadTenantRequest {
            offset: window.offset,
            page_size: window.rows,
            part: Some(part),
            ..self.clone()
        }
    }

    fn parts(answer: &mut Self::Answer) -> (&mut Vec<Self::Row>, &mut Option<wire::Coverage>) {
        (&mut answer.targets, &mut answer.coverage)
    }

    fn add(sum: &mut Self::Answer, more: &Self::Answer) {
        sum.matching += more.matching;
    }

    fn compare(&self, one: &Self::Row, other: &Self::Row) -> Ordering {
        let rank = TenantQuery::rank;
        rank(one.is_known, &one.target).cmp(&rank(other.is_known, &other.target))
    }
}

impl Listing for wire::ReadBudgetsRequest {
    type Request = Self;
    type Answer = wire::ReadBudgetsResponse;
    type Row = wire::BudgetForecast;

    const METHOD: Method = Method::ReadBudgets;

    fn request(&self, part: wire::Part, window: Window) -> Self {
        wire::ReadBudgetsRequest {
            target: self.target.clone(),
            page_size: window.rows,
            part: Some(part),
        }
    }

    fn parts(answer: &mut Self::Answer) -> (&mut Vec<Self::Row>, &mut Option<wire::Coverage>) {
        (&mut answer.budgets, &mut answer.coverage)
    }

    fn add(sum: &mut Self::Answer, more: &Self::Answer) {
        sum.at_risk += more.at_risk;
        sum.in_use += more.in_use;
    }

    fn compare(&self, one: &Self::Row, other: &Self::Row) -> Ordering {
        BudgetsQuery::compare(one, other)
    }
}
