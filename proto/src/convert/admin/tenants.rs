//! Conversion of the requests that adjust, list and delete tenants, and that reset a limit.
//!
//! The page token of a list of tenants is the name at which the next page begins. It is written in hexadecimal digits, so
//! that it needs no escaping in a URL. The other lists have tokens like those of a ledger.

use super::accounts::{refused, text_of, write_left, write_terms};
use super::ledger::{read_position, token};
use crate::convert::fields::{Fields, entry};
use crate::convert::{Violations, labels, outcome};
use crate::error::{Reason, WireError};
use crate::limits::{PAGE_ROWS_MAX, PAGE_TENANTS_DEFAULT};
use crate::v1;
use std::collections::BTreeMap;
use weir_admission::lean::IntoTree as _;
use weir_admission::limits::{ADJUSTMENT_MAX, SCOPED_LIMITS_MAX};
use weir_admission::{
    AdjustTenant, AdjustmentId, AdminOutcome, Clearing, LimitLeft, LimitName, Outcome, Page,
    Principal, ResetLimit, TargetName, TenantName, TenantOutcome, TenantRefusal, TenantView,
    Transfer, ValueCap, WalkTenant, WallTime,
};

const MICROS_PER_MILLI: u64 = 1_000;

/// Reads an adjustment that `principal` has sent at this time.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read_adjust(
    request: &v1::AdjustTenantRequest,
    principal: &Principal,
    at: WallTime,
) -> Result<AdjustTenant, Violations> {
    let mut fields = Fields::new();
    let target = fields.name("target", &request.target);
    let tenant = fields.name("tenant", &request.tenant);
    let id = AdjustmentId::new(&request.id);
    if let Err(rule) = &id {
        fields.refuse("id", &rule.to_string());
    }
    let add = read_additions(&mut fields, &request.add);
    let transfer = match (request.charge, request.refund) {
        (0, 0) => None,
        (charge, 0) => Some(Transfer::Charge(charge)),
        (0, refund) => Some(Transfer::Refund(refund)),
        (_, _) => {
            let rule = "must not be given together with charge; send the difference";
            fields.refuse("refund", rule);
            None
        }
    };
    if request.add.is_empty() && (request.charge, request.refund) == (0, 0) {
        fields.refuse("add", "is required unless charge or refund is above 0");
    }
    let labels = labels::read(&mut fields, &request.labels);
    let adjust = || {
        Some(AdjustTenant {
            target: target?,
            tenant: tenant?,
            id: id.ok()?,
            principal: principal.clone(),
            at,
            add,
            transfer,
            labels,
        })
    };
    let adjust = fields.finish(adjust())?;
    let mut fields = Fields::new();
    if let Some((field, rule)) = adjust.violation() {
        fields.refuse(field, rule);
    }
    fields.finish(Some(adjust))
}

fn read_additions(
    fields: &mut Fields<'_>,
    written: &BTreeMap<String, i64>,
) -> BTreeMap<LimitName, i64> {
    let (mut add, count) = (BTreeMap::new(), written.len());
    if count > SCOPED_LIMITS_MAX {
        let rule = format!("must name at most {SCOPED_LIMITS_MAX} limits, names {count}");
        fields.refuse("add", &rule);
        return add;
    }
    for (text, units) in written {
        let field = entry("add", text);
        if *units == 0 {
            fields.refuse(&field, "must not be 0");
        } else if units.unsigned_abs() > ADJUSTMENT_MAX {
            let most = crate::money::micro_usd(ADJUSTMENT_MAX);
            let rule = format!("must add or take at most {ADJUSTMENT_MAX} units, or {most}");
            fields.refuse(&field, &rule);
        }
        if let Some(limit) = fields.name(&field, text) {
            add.insert(limit, *units);
        }
    }
    add
}

fn tenant_outcome(outcome: Outcome, target: &TargetName) -> Result<TenantOutcome, WireError> {
    let Outcome::Admin(AdminOutcome::Tenant(outcome)) = outcome else {
        return Err(outcome::error(outcome, target, ""));
    };
    Ok(outcome)
}

fn mismatched() -> WireError {
    let message = "the outcome is that of another operation on tenants";
    WireError::new(Reason::Internal, message)
}

/// Whether an adjustment at `target` was applied just now or before.
///
/// # Errors
/// The refusal; a limit that cannot be adjusted; `ID_CONFLICT`; `FULL`.
pub fn answer_adjust(
    outcome: Outcome,
    target: &TargetName,
) -> Result<v1::AdjustmentStatus, WireError> {
    match tenant_outcome(outcome, target)? {
        TenantOutcome::Adjusted { is_new: true } => Ok(v1::AdjustmentStatus::Applied),
        TenantOutcome::Adjusted { is_new: false } => Ok(v1::AdjustmentStatus::Already),
        TenantOutcome::Refused(refusal) => Err(refused(&refusal, target, |_| "add")),
        TenantOutcome::Updated(_) | TenantOutcome::Walked { .. } | TenantOutcome::Reset => {
            Err(mismatched())
        }
    }
}

/// Reads a deletion as the first step through its tenant's accounts.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read_delete(request: &v1::DeleteTenantRequest) -> Result<WalkTenant, Violations> {
    let mut fields = Fields::new();
    let target = fields.name("target", &request.target);
    let tenant = fields.name("tenant", &request.tenant);
    let drop_credit = request.drop_credit;
    let walk = target.zip(tenant).map(|(target, tenant)| WalkTenant {
        target,
        tenant,
        clearing: Some(Clearing::Delete { drop_credit }),
        from: 0,
    });
    fields.finish(walk)
}

/// Where the next step through a tenant's accounts at `target` has to begin; `None` after the last.
///
/// # Errors
/// The refusal; a limit that cannot be reset; credit that would be lost.
pub fn answer_walk(outcome: Outcome, target: &TargetName) -> Result<Option<u128>, WireError> {
    match tenant_outcome(outcome, target)? {
        TenantOutcome::Walked { next } => Ok(next),
        TenantOutcome::Refused(refusal) => Err(refused(&refusal, target, |_| "reset")),
        TenantOutcome::Updated(_) | TenantOutcome::Adjusted { .. } | TenantOutcome::Reset => {
            Err(mismatched())
        }
    }
}

/// Reads the reset of a limit.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read_reset(request: &v1::ResetLimitRequest) -> Result<ResetLimit, Violations> {
    let mut fields = Fields::new();
    let target = fields.name("target", &request.target);
    let limit = fields.name("limit", &request.limit);
    let reset = |(target, limit)| ResetLimit { target, limit };
    fields.finish(target.zip(limit).map(reset))
}

/// The response to the reset of a limit of `target`.
///
/// # Errors
/// The refusal; the policy has no such limit, or it cannot be reset.
pub fn answer_reset(
    outcome: Outcome,
    target: &TargetName,
) -> Result<v1::ResetLimitResponse, WireError> {
    match tenant_outcome(outcome, target)? {
        TenantOutcome::Reset => Ok(v1::ResetLimitResponse {}),
        // Unlike the reset of one tenant, this one may name a limit without `each`.
        TenantOutcome::Refused(TenantRefusal::LimitUnknown(limit)) => {
            let rule = format!("must be a limit of target {target:?}, {limit:?} is not");
            Err(WireError::about(Reason::Malformed, "limit".into(), rule))
        }
        TenantOutcome::Refused(refusal) => Err(refused(&refusal, target, |_| "limit")),
        TenantOutcome::Updated(_)
        | TenantOutcome::Adjusted { .. }
        | TenantOutcome::Walked { .. } => Err(mismatched()),
    }
}

/// Which tenants are asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TenantsQuery {
    /// The target.
    pub target: TargetName,
    /// The beginning of all names; `None` for any.
    pub prefix: Option<TenantName>,
    /// The least name on the page, if there is a prefix or a token.
    pub from: Option<TenantName>,
    /// Most tenants: 1 to [`PAGE_ROWS_MAX`].
    pub most: usize,
}

/// Reads a request for a page of tenants. A larger size than [`PAGE_ROWS_MAX`] gets that many, and the token for the rest.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read_tenants(request: &v1::ListTenantsRequest) -> Result<TenantsQuery, Violations> {
    let mut fields = Fields::new();
    let target = fields.name("target", &request.target);
    let prefix: Option<TenantName> = fields.optional_name("prefix", &request.prefix);
    let from = tenant_in(&request.page_token);
    if from.is_none() && !request.page_token.is_empty() {
        let rule = "must be empty or the next_page_token of a response";
        fields.refuse("page_token", rule);
    }
    let query = target.map(|target| TenantsQuery {
        target,
        from: from.max(prefix.clone()),
        prefix,
        most: match request.page_size as usize {
            0 => PAGE_TENANTS_DEFAULT,
            size => size.min(PAGE_ROWS_MAX),
        },
    });
    fields.finish(query)
}

/// The token of the page that begins with this tenant.
pub fn tenant_token(tenant: &TenantName) -> String {
    let digits = tenant.as_str().bytes().map(|byte| format!("{byte:02x}"));
    Vec::from_iter(digits).concat()
}

fn tenant_in(token: &str) -> Option<TenantName> {
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    let bytes: Option<Vec<u8>> = token.as_bytes().chunks(2).map(byte).collect();
    let tenant = TenantName::new(std::str::from_utf8(&bytes?).ok()?).ok();
    tenant.filter(|it| tenant_token(it) == token)
}

/// Converts a tenant, without its last refusal.
pub fn write_tenant(tenant: &TenantView) -> v1::TenantSummary {
    v1::TenantSummary {
        name: tenant.name.to_string(),
        tier: text_of(tenant.tier.as_ref()),
        terms: Some(write_terms(&tenant.terms)),
        limits: tenant.limits.iter().map(write_left).collect(),
        last_refusal: None,
    }
}

/// Which of one tenant's adjustments or members are asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TenantPageQuery {
    /// The target.
    pub target: TargetName,
    /// The tenant.
    pub tenant: TenantName,
    /// 0, or the `next` of the page before.
    pub from: u128,
    /// Most items: 1 to [`PAGE_ROWS_MAX`].
    pub most: usize,
}

/// Reads a request for a page of adjustments.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read_adjustments(it: &v1::ListAdjustmentsRequest) -> Result<TenantPageQuery, Violations> {
    read_page(&it.target, &it.tenant, it.page_size, &it.page_token)
}

/// Reads a request for a page of members.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read_members(it: &v1::ListTenantMembersRequest) -> Result<TenantPageQuery, Violations> {
    read_page(&it.target, &it.tenant, it.page_size, &it.page_token)
}

fn read_page(
    target: &str,
    tenant: &str,
    page_size: u32,
    page_token: &str,
) -> Result<TenantPageQuery, Violations> {
    let mut fields = Fields::new();
    let target = fields.name("target", target);
    let tenant = fields.name("tenant", tenant);
    let from = read_position(&mut fields, page_token);
    let most = match page_size as usize {
        size @ 1..=PAGE_ROWS_MAX => size,
        _ => PAGE_ROWS_MAX,
    };
    let query = || {
        Some(TenantPageQuery {
            target: target?,
            tenant: tenant?,
            from: from?,
            most,
        })
    };
    fields.finish(query())
}

/// Converts a page of adjustments.
pub fn write_adjustments(page: &Page<&AdjustTenant>) -> v1::ListAdjustmentsResponse {
    v1::ListAdjustmentsResponse {
        adjustments: page.items.iter().copied().map(write_adjustment).collect(),
        next_page_token: page.next.map(token).unwrap_or_default(),
    }
}

fn write_adjustment(adjust: &AdjustTenant) -> v1::Adjustment {
    let (charge, refund) = match adjust.transfer {
        None => (0, 0),
        Some(Transfer::Charge(units)) => (units, 0),
        Some(Transfer::Refund(units)) => (0, units),
    };
    let (add, labels) = (adjust.add.iter(), adjust.labels.as_slice().iter());
    v1::Adjustment {
        id: adjust.id.to_string(),
        principal: adjust.principal.to_string(),
        at_unix_ms: adjust.at / MICROS_PER_MILLI,
        add: add.map(|(it, units)| (it.to_string(), *units)).into_tree(),
        charge,
        refund,
        labels: labels
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .into_tree(),
    }
}

/// Converts a page of members, with the caps that are set for single ones.
pub fn write_members(page: &Page<LimitLeft>, caps: &[ValueCap]) -> v1::ListTenantMembersResponse {
    let write = |it: &ValueCap| v1::ValueCap {
        limit: it.limit.to_string(),
        value: it.value.to_string(),
        cap: Some(it.cap),
    };
    v1::ListTenantMembersResponse {
        accounts: page.items.iter().map(write_left).collect(),
        value_caps: caps.iter().map(write).collect(),
        warnings: Vec::new(),
        next_page_token: page.next.map(token).unwrap_or_default(),
    }
}
