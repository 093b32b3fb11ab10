//! `adjust` and `adjustments`: a tenant's top-ups, charges and refunds.

use super::amounts::{self, ForLimit};
use crate::ctl::args::LabelArgs;
use crate::ctl::{CtlError, Form, show};
use clap::{ArgGroup, Args};
use weir_client::{Client, Quota, QuotaQuery};
use weir_proto::v1 as wire;

#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true)))]
pub(in crate::ctl) struct AdjustArgs {
    /// The target.
    target: String,
    /// The tenant. It need not have called yet.
    tenant: String,
    /// An id that is unique for the tenant, such as the payment's id. Repeating the command within 35 days changes nothing.
    #[arg(long)]
    id: String,
    /// Add to credit, or to another fixed window's cap until it resets: credit=20usd or 'credit=$20', and 'credit=-$20' to take it back. The ledger stays. May be repeated.
    #[arg(long, value_name = "LIMIT=AMOUNT", value_parser = ForLimit::parse, group = "change")]
    add: Vec<ForLimit>,
    /// Book this amount in the ledger, and in every fixed budget that counts a call with these labels: 0.40usd or '$0.40'.
    #[arg(
        long,
        value_name = "DOLLARS",
        allow_hyphen_values = true,
        group = "change"
    )]
    charge: Option<String>,
    /// The reverse of --charge. No use falls below 0.
    #[arg(
        long,
        value_name = "DOLLARS",
        allow_hyphen_values = true,
        group = "change",
        conflicts_with = "charge"
    )]
    refund: Option<String>,
    #[command(flatten)]
    labels: LabelArgs,
}

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct AdjustmentsArgs {
    /// The target.
    target: String,
    /// The tenant.
    tenant: String,
}

pub(in crate::ctl) async fn adjust(
    client: &Client,
    args: AdjustArgs,
    form: Form,
) -> Result<String, CtlError> {
    let dollars = |flag: &str, amount: Option<&str>| {
        amount.map_or(Ok(0), |amount| amounts::dollars(flag, amount))
    };
    amounts::each_once("--add names", args.add.iter().map(|it| &it.limit))?;
    let mut request = wire::AdjustTenantRequest {
        charge: dollars("--charge", args.charge.as_deref())?,
        refund: dollars("--refund", args.refund.as_deref())?,
        labels: args.labels.read()?,
        target: args.target,
        tenant: args.tenant,
        id: args.id,
        ..wire::AdjustTenantRequest::default()
    };
    // The quota tells which limits count money.
    let query = QuotaQuery::new(&request.target, &request.tenant);
    let quota = client.quota(query).await?;
    for add in &args.add {
        request.add.insert(add.limit.clone(), add.addition(&quota)?);
        if add.is_for_budget(&quota) {
            request.expect_budgets.push(add.limit.clone());
        }
    }
    let answer = client.send_adjust(request.clone()).await?;
    super::tenant::warn(&request.tenant, &answer.warnings);
    let is_new = answer.status() != wire::AdjustmentStatus::Already;
    let left = Quota::from(answer.quota.unwrap_or_default());
    Ok(show::adjusted(
        &request,
        is_new,
        &left,
        &answer.warnings,
        form,
    ))
}

pub(in crate::ctl) async fn adjustments(
    client: &Client,
    AdjustmentsArgs { target, tenant }: AdjustmentsArgs,
    form: Form,
) -> Result<String, CtlError> {
    let mut request = wire::ListAdjustmentsRequest {
        target: target.clone(),
        tenant: tenant.clone(),
        ..wire::ListAdjustmentsRequest::default()
    };
    let mut all = Vec::new();
    loop {
        let page = client.list_adjustments(request.clone()).await?;
        all.extend(page.adjustments);
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    // The quota tells which additions are money.
    let quota = client.quota(QuotaQuery::new(&target, &tenant)).await?;
    Ok(show::adjustments(&target, &tenant, &all, &quota, form))
}
