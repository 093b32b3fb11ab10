//! The answers to `quota` and `tenant`.

use super::{amount, scope};
use crate::ctl::Form;
use crate::ctl::commands::direct::micros;
use crate::ctl::show::{json, json_text, lines, span, table};
use weir_admission::LabelName;
use weir_client::{LimitLeft, Quota, Terms};
use weir_node::plural::quoted;

/// Shows what a tenant has left.
pub(in crate::ctl) fn quota(target: &str, tenant: &str, quota: &Quota, form: Form) -> String {
    if form == Form::Json {
        return json_text(&json::quota(target, tenant, quota));
    }
    let mut table = table(&[
        "LIMIT",
        "DIMENSION",
        "USED",
        "REMAINING",
        "CAP",
        "RESETS IN",
        "KIND",
        "SCOPE",
    ]);
    for limit in &quota.limits {
        let amount = |units| amount(&limit.dimension, units);
        table.add_row([
            limit.name.clone(),
            limit.dimension.clone(),
            amount(limit.used),
            amount(limit.remaining),
            amount(limit.cap),
            limit.resets_in.map_or("-".into(), |it| span(micros(it))),
            limit.kind.to_owned(),
            account(limit),
        ]);
    }
    let tier = (quota.tier.as_ref()).map_or("no tier".into(), |tier| format!("tier {tier}"));
    let version = quota.policy_version;
    let title = format!("tenant {tenant} at {target}, {tier}, policy version {version}");
    if quota.limits.is_empty() {
        return format!(
            "{title}\n\nno limit of the policy counts these calls; `weir ctl target` shows those of a provider, which all \
             tenants share\n"
        );
    }
    format!("{title}\n\n{}", lines(&table))
}

fn account(limit: &LimitLeft) -> String {
    let each = limit.each.as_ref().map(|each| match &limit.value {
        _ if each == LabelName::TENANT => each.clone(),
        Some(value) => format!("{each} ({value})"),
        None => format!("{each} (calls without it; add --label)"),
    });
    let only = limit.only.as_ref().map(|label| format!("some of {label}"));
    let enforced = if limit.enforce { "" } else { ", not enforced" };
    scope(each.as_deref(), only) + enforced
}

/// A tenant's terms after a command.
pub(in crate::ctl) struct TenantTerms<'a> {
    pub(in crate::ctl) target: &'a str,
    pub(in crate::ctl) tenant: &'a str,
    pub(in crate::ctl) terms: &'a Terms,
    /// The policy no longer has the tier in its terms.
    pub(in crate::ctl) is_tier_gone: bool,
    /// The limits that can count its calls.
    pub(in crate::ctl) limits: &'a [LimitLeft],
    /// The limits whose use the command has reset; `*` stands for all.
    pub(in crate::ctl) reset: &'a [String],
}

/// Shows the tier and the caps that are set for a tenant outside the policy.
pub(in crate::ctl) fn terms(shown: &TenantTerms<'_>, form: Form) -> String {
    let TenantTerms {
        target,
        tenant,
        terms,
        is_tier_gone,
        limits,
        reset,
    } = *shown;
    if form == Form::Json {
        return json_text(&json::terms(target, tenant, terms, is_tier_gone, reset));
    }
    let tier = terms.tier.as_deref().unwrap_or("as in the policy");
    let gone = is_tier_gone.then_some(
        ", but the policy has no such tier now, so it has no effect; choose another with --tier, or --no-tier",
    );
    let gone = gone.unwrap_or_default();
    let mut text = format!("tenant {tenant} at {target}\ntier   {tier}{gone}\n");
    for (name, cap) in &terms.caps {
        let cap = match limits.iter().find(|limit| limit.name == *name) {
            Some(limit) => amount(&limit.dimension, *cap),
            None => format!("{cap}, but the policy has no such limit now"),
        };
        text += &format!("cap    {name} = {cap}\n");
    }
    if terms.caps.is_empty() {
        text += "caps   as in the policy\n";
    }
    if reset.iter().any(|limit| limit == "*") {
        text += "reset  all limits with each, except slots\n";
        let by_label = |limit: &&LimitLeft| {
            limit.kind != "slots" && limit.each.as_ref().is_some_and(|each| each != "tenant")
        };
        for limit in limits.iter().filter(by_label) {
            text += &format!(
                "       in {}, only the one account that --label selects\n",
                limit.name
            );
        }
    } else if !reset.is_empty() {
        text += &format!("reset  {}\n", quoted(reset.iter().map(String::as_str)));
    }
    text
}
