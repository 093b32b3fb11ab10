//! `tenants` and `reset`: the commands about all tenants of a target.

use crate::ctl::{CtlError, Form, confirm, show};
use clap::Args;
use weir_client::Client;
use weir_node::admin::json::ListedTenant;
use weir_proto::v1 as wire;

/// The most tenants that a node puts into a page.
const PAGE_SIZE: u32 = 1_000;

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct TenantsArgs {
    /// The target.
    target: String,
    /// Only tenants whose names begin like this.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Only tenants with a rejected call that the target's leader still remembers.
    #[arg(long)]
    refused: bool,
}

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct ResetArgs {
    /// The target.
    target: String,
    /// A limit that Weir alone enforces, other than slots and credit. What was added to its caps stays, and so does the ledger.
    limit: String,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(in crate::ctl) async fn list(
    client: &Client,
    args: TenantsArgs,
    form: Form,
) -> Result<String, CtlError> {
    let mut request = wire::ListTenantsRequest {
        target: args.target,
        prefix: args.prefix.unwrap_or_default(),
        refused: args.refused,
        page_size: PAGE_SIZE,
        page_token: String::new(),
    };
    let mut all = Vec::new();
    loop {
        let page = client.list_tenants(request.clone()).await?;
        all.extend(page.tenants.into_iter().map(ListedTenant::from));
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            for warning in &page.warnings {
                eprintln!("warning: {warning}");
            }
            if all.is_empty() && !page.warnings.is_empty() && form == Form::Table {
                // An empty table would deny that such tenants have accounts.
                return Ok("no tenant to list\n".to_owned());
            }
            let listed = show::tenants(&request, &all, form);
            return Ok(match form {
                Form::Table => listed + &refused_at_gateways(client, &request).await,
                Form::Json => listed,
            });
        }
    }
}

/// The refusals that may never have reached the target. Older nodes and some roles tell none.
async fn refused_at_gateways(client: &Client, request: &wire::ListTenantsRequest) -> String {
    let listed = client
        .list_gateways(wire::ListGatewaysRequest::default())
        .await
        .unwrap_or_default();
    let all = listed.gateways.iter().flat_map(|it| &it.refusals);
    show::gateway_refusals(all.filter(|it| {
        [&*request.target, ""].contains(&&*it.target)
            && !it.tenant.is_empty()
            && it.tenant.starts_with(&request.prefix)
    }))
}

pub(in crate::ctl) async fn reset(
    client: &Client,
    ResetArgs { target, limit, yes }: ResetArgs,
    form: Form,
) -> Result<String, CtlError> {
    let question = format!("forget what all tenants have used of limit {limit:?} at {target:?}?");
    confirm::unless(yes, &question)?;
    client.reset_limit(&target, &limit).await?;
    Ok(show::limit_reset(&target, &limit, form))
}
