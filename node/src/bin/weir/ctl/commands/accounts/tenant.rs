//! `quota` and `tenant`: what one tenant has left, its terms and its members.

use super::amounts::{self, ForLimit};
use crate::ctl::args::LabelArgs;
use crate::ctl::{CtlError, Form, confirm, show};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use weir_admission::LabelName;
use weir_admission::limits::BILLING_DAY_MAX;
use weir_client::{Client, LimitLeft, Quota, QuotaQuery, Terms};
use weir_node::admin::json::TenantTerms;
use weir_node::admin::targets::summary::stays_closed;
use weir_proto::spelling::composed;
use weir_proto::v1 as wire;
use weir_raft::FeatureLevel;

/// Stands for all limits in `--reset`.
const ALL: &str = "*";

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct QuotaArgs {
    /// The target.
    target: String,
    /// The tenant.
    #[arg(long)]
    tenant: String,
    /// Leave out the limits that count only other priorities.
    #[arg(long)]
    priority: Option<String>,
    #[command(flatten)]
    labels: LabelArgs,
}

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct TenantArgs {
    /// The target.
    target: String,
    /// The tenant. It need not have called yet.
    tenant: String,
    /// Put the tenant into this tier of the policy.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    tier: Option<String>,
    /// Return the tenant to the tier that the policy gives it, if any.
    #[arg(long, conflicts_with = "tier")]
    no_tier: bool,
    /// Give the tenant its own cap in a limit with `each`: rpm=600, or for money budget=49.99usd or 'budget=$49.99'. May be
    /// repeated.
    #[arg(long, value_name = "LIMIT=CAP", value_parser = ForLimit::parse)]
    cap: Vec<ForLimit>,
    /// Remove its own cap in this limit. May be repeated.
    #[arg(long, value_name = "LIMIT")]
    remove_cap: Vec<String>,
    /// Apply --cap, --remove-cap and --reset to one member of the tenant, such as a user, and show that member's accounts. This
    /// concerns limits whose `each` is a label.
    #[arg(
        long = "for",
        value_name = "MEMBER",
        value_parser = NonEmptyStringValueParser::new(),
        conflicts_with_all = ["tier", "no_tier", "billing_day", "no_billing_day", "label", "all_values", "members"]
    )]
    member: Option<String>,
    /// Begin its months on this day, 1 to 31, in limits that follow billing days. What it has used stays.
    #[arg(long, value_name = "DAY", value_parser = clap::value_parser!(u32).range(1..=i64::from(BILLING_DAY_MAX)))]
    billing_day: Option<u32>,
    /// Begin its months on the first again.
    #[arg(long, conflicts_with = "billing_day")]
    no_billing_day: bool,
    /// Forget its use of this limit, or of all limits with `each` except slots and credit. Choose the accounts of members with --for, --label or --all-values. The ledger stays. May be repeated.
    #[arg(long, value_name = "LIMIT", num_args = 0..=1, default_missing_value = ALL)]
    reset: Vec<String>,
    /// Reset the accounts of all its members.
    #[arg(long, requires = "reset", conflicts_with = "label")]
    all_values: bool,
    #[command(flatten)]
    labels: LabelArgs,
    /// Also list what each of its members has left.
    #[arg(long)]
    members: bool,
    /// Remove its terms and accounts, after confirmation on a terminal. Its rows in the ledger stay. The name can call again as a new tenant, so revoke its keys too.
    #[arg(
        long,
        conflicts_with_all = [
            "tier", "no_tier", "cap", "remove_cap", "member", "billing_day", "no_billing_day", "reset", "all_values", "label",
            "members",
        ]
    )]
    pub(in crate::ctl) delete: bool,
    /// Delete it even if it has credit or a debt, which is then lost.
    #[arg(long, requires = "delete")]
    drop_credit: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(in crate::ctl) async fn quota(
    client: &Client,
    args: QuotaArgs,
    form: Form,
) -> Result<String, CtlError> {
    let mut query = QuotaQuery::new(&args.target, &args.tenant);
    if let Some(priority) = args.priority {
        query = query.priority(priority);
    }
    for (name, value) in args.labels.read()? {
        query = query.label(name, value);
    }
    let quota = client.quota(query).await?;
    Ok(show::quota(&args.target, &args.tenant, &quota, form))
}

/// Changes a tenant's terms. Without a flag it only shows them.
pub(in crate::ctl) async fn tenant(
    client: &Client,
    args: TenantArgs,
    form: Form,
) -> Result<String, CtlError> {
    if args.delete {
        return delete(client, &args, form).await;
    }
    // Clap lets a flag go without the one that it requires if a third one conflicts with that.
    if args.drop_credit {
        return Err(CtlError::usage("--drop-credit needs --delete"));
    }
    let (target, tenant) = (&args.target, &args.tenant);
    // The quota tells which limits count money, and which have members.
    let mut quota = client.quota(QuotaQuery::new(target, tenant)).await?;
    let update = update(&args, &quota)?;
    let reset = if update.reset_all {
        args.reset.clone()
    } else {
        update.reset.clone()
    };
    let (mut terms, mut warnings) = (quota.terms.clone(), Vec::new());
    if update != unchanged(&args) {
        let told = confirm_futile_reset(client, &update, &quota, args.yes).await?;
        let answer = client.send_update_tenant(update).await?;
        terms = Terms::from(answer.terms.unwrap_or_default());
        warnings = answer.warnings;
        warnings.retain(|it| !told.contains(it));
        quota = client.quota(QuotaQuery::new(target, tenant)).await?;
    }
    warn(tenant, &warnings);
    let (value_caps, members) = members(client, &args, &quota, form).await?;
    let shown = TenantTerms {
        target,
        tenant,
        terms: &terms,
        is_tier_gone: terms.tier.is_some() && terms.tier != quota.tier,
        limits: &quota.limits,
        reset: &reset,
        all_values: args.all_values,
        value_caps: &value_caps,
        members: members.as_deref(),
    };
    Ok(show::terms(&shown, form))
}

/// Warns and asks before a reset that would leave a limit closed, since the use that it forgets does not come back. Returns
/// the warnings that it has printed.
async fn confirm_futile_reset(
    client: &Client,
    update: &wire::UpdateTenantRequest,
    quota: &Quota,
    yes: bool,
) -> Result<Vec<String>, CtlError> {
    let closed = (quota.limits.iter())
        .filter(|it| it.is_restored && it.each.is_some() && it.kind != "slots")
        .filter(|it| update.reset_all || update.reset.contains(&it.name));
    let warnings = Vec::from_iter(closed.map(|it| stays_closed(&it.name)));
    // A cluster that cannot open a limit refuses a reset of all members by itself.
    if warnings.is_empty() || update.all_values {
        return Ok(Vec::new());
    }
    let level = FeatureLevel(client.routes().await?.feature_level);
    if level.rules().sells_credit() {
        return Ok(Vec::new());
    }
    for warning in &warnings {
        eprintln!("warning: {warning}");
    }
    confirm::unless(yes, "forget the use, although the limit stays closed?")?;
    Ok(warnings)
}

/// Prints the warning about a tenant's name, and those that the cluster has given.
pub(super) fn warn(tenant: &str, warnings: &[String]) {
    let own = weir_policy::literal_tenant(tenant);
    let own = own.filter(|own| !warnings.iter().any(|it| it.contains(own.as_str())));
    for warning in own.iter().chain(warnings) {
        eprintln!("warning: {warning}");
    }
}

async fn delete(client: &Client, args: &TenantArgs, form: Form) -> Result<String, CtlError> {
    let (target, tenant) = (&args.target, &args.tenant);
    warn(tenant, &[]);
    let loss = if args.drop_credit {
        ", and lose its credit"
    } else {
        ""
    };
    let question = format!("delete tenant {tenant:?} at {target:?}{loss}?");
    confirm::unless(args.yes, &question)?;
    let request = wire::DeleteTenantRequest {
        target: target.clone(),
        tenant: tenant.clone(),
        drop_credit: args.drop_credit,
    };
    let answer = client.send_delete_tenant(request).await?;
    for warning in &answer.warnings {
        eprintln!("warning: {warning}");
    }
    Ok(show::tenant_deleted(target, tenant, answer.existed, form))
}

/// The label whose values are the members in a limit; `None` if it has none.
fn member_label(limit: &LimitLeft) -> Option<&String> {
    limit.each.as_ref().filter(|it| *it != LabelName::TENANT)
}

/// The caps of single members, and the members' accounts if a flag asks for them. With `--for`, only that member's.
async fn members(
    client: &Client,
    args: &TenantArgs,
    quota: &Quota,
    form: Form,
) -> Result<(Vec<wire::ValueCap>, Option<Vec<LimitLeft>>), CtlError> {
    let mut request = wire::ListTenantMembersRequest {
        target: args.target.clone(),
        tenant: args.tenant.clone(),
        // The caps come with the first page, however small.
        page_size: u32::from(!args.members),
        page_token: String::new(),
    };
    let labels = Vec::from_iter(quota.limits.iter().filter_map(member_label));
    if !args.members && labels.is_empty() {
        return Ok((Vec::new(), None));
    }
    let mut all = match client.list_members(request.clone()).await {
        Ok(page) => page,
        // A cluster below feature level 5 has no such caps, and says so in several ways.
        Err(error) if !args.members && !error.is_retryable() => Default::default(),
        Err(error) => return Err(error.into()),
    };
    if let Some(member) = &args.member {
        let query = QuotaQuery::new(&args.target, &args.tenant);
        let query = (labels.into_iter()).fold(query, |query, label| query.label(label, member));
        let mut accounts = client.quota(query).await?.limits;
        accounts.retain(|it| member_label(it).is_some());
        (all.value_caps).retain(|it| composed(&it.value) == composed(member));
        return Ok((all.value_caps, Some(accounts)));
    }
    request.page_token = all.next_page_token;
    while args.members && !request.page_token.is_empty() {
        let page = client.list_members(request.clone()).await?;
        all.accounts.extend(page.accounts);
        request.page_token = page.next_page_token;
    }
    for warning in all.warnings.iter().filter(|_| args.members) {
        eprintln!("warning: {warning}");
    }
    if all.accounts.is_empty() && !all.warnings.is_empty() && form == Form::Table {
        // An empty table would deny that any member has an account.
        return Ok((all.value_caps, None));
    }
    (all.accounts).sort_by(|one, other| (&one.value, &one.name).cmp(&(&other.value, &other.name)));
    let accounts = Quota::from(wire::GetQuotaResponse {
        limits: all.accounts,
        ..wire::GetQuotaResponse::default()
    });
    Ok((all.value_caps, args.members.then_some(accounts.limits)))
}

/// The update that changes nothing.
fn unchanged(args: &TenantArgs) -> wire::UpdateTenantRequest {
    wire::UpdateTenantRequest {
        target: args.target.clone(),
        tenant: args.tenant.clone(),
        ..wire::UpdateTenantRequest::default()
    }
}

fn update(args: &TenantArgs, quota: &Quota) -> Result<wire::UpdateTenantRequest, CtlError> {
    let limits = (args.cap.iter().map(|cap| &cap.limit)).chain(&args.remove_cap);
    amounts::each_once("--cap and --remove-cap name", limits)?;
    let mut update = wire::UpdateTenantRequest {
        tier: (args.tier.clone()).or(args.no_tier.then(String::new)),
        billing_day: args.billing_day.or(args.no_billing_day.then_some(0)),
        remove_caps: args.remove_cap.clone(),
        reset: Vec::from_iter(args.reset.iter().filter(|it| *it != ALL).cloned()),
        reset_all: args.reset.iter().any(|it| it == ALL),
        all_values: args.all_values,
        labels: args.labels.read()?,
        ..unchanged(args)
    };
    for cap in &args.cap {
        update.caps.insert(cap.limit.clone(), cap.cap(quota)?);
        if cap.is_for_budget(quota) {
            update.expect_budgets.push(cap.limit.clone());
        }
    }
    if let Some(member) = &args.member {
        narrow(&mut update, member, quota)?;
    }
    Ok(update)
}

/// Lets the caps and resets of an `update` concern only one `member` of the tenant.
fn narrow(
    update: &mut wire::UpdateTenantRequest,
    member: &str,
    quota: &Quota,
) -> Result<(), CtlError> {
    let with_members = || quota.limits.iter().filter(|it| member_label(it).is_some());
    if with_members().next().is_none() {
        let message =
            "--for needs a limit whose each is a label, such as user; the target has none";
        return Err(CtlError::usage(message));
    }
    let set = std::mem::take(&mut update.caps).into_iter();
    let removed = std::mem::take(&mut update.remove_caps).into_iter();
    let caps = (set.map(|(limit, cap)| (limit, Some(cap)))).chain(removed.map(|it| (it, None)));
    update.value_caps = Vec::from_iter(caps.map(|(limit, cap)| wire::ValueCap {
        limit,
        value: member.to_owned(),
        cap,
    }));
    if std::mem::take(&mut update.reset_all) {
        let all = with_members().filter(|it| it.kind != "slots" && !it.is_credit);
        update.reset.extend(all.map(|it| it.name.clone()));
        if update.reset.is_empty() {
            let message = "--reset finds nothing: the limits of members are all slots or credit";
            return Err(CtlError::usage(message));
        }
    }
    // The cluster refuses an unknown limit, and lists those that it has.
    for limit in (update.reset.iter()).filter_map(|name| amounts::find(quota, name)) {
        let label = member_label(limit).ok_or_else(|| {
            let name = &limit.name;
            CtlError::Usage(format!("--reset {name:?} has no members; leave out --for"))
        })?;
        update.labels.insert(label.clone(), member.to_owned());
    }
    Ok(())
}
