//! Conversion of the requests about one tenant: its quota and its terms. Also those about the ledger, from `ledger.rs`.

use crate::convert::call::admit::write_extent;
use crate::convert::fields::{Fields, entry};
use crate::convert::{Violations, labels, outcome};
use crate::error::{Reason, WireError};
use crate::v1;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::IntoTree as _;
use weir_admission::limits::{
    ACCOUNTS_MAX, ADJUSTMENTS_MAX, CALENDAR_ZONES_MAX, SCOPED_LIMITS_MAX, TENANT_TERMS_MAX,
    UNITS_MAX, VALUE_CAPS_MAX, VALUE_CAPS_PER_TENANT_MAX, VALUE_CAPS_PER_UPDATE_MAX,
};
use weir_admission::{
    AccountsView, AdminOutcome, LabelValue, Labels, LimitLeft, LimitName, Outcome, PriorityName,
    Quota, ScopedUse, TargetName, TenantName, TenantOutcome, TenantRefusal, TenantTable, Terms,
    UpdateTenant,
};

pub use super::ledger::{
    LedgerQuery, answer_take, read_ledger, read_row, read_take, write_ledger, write_row,
};

/// Whose quota is asked for: the arguments of [`State::quota`](weir_admission::State::quota).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuotaQuery {
    /// The target.
    pub target: TargetName,
    /// The tenant.
    pub tenant: TenantName,
    /// The priority, if one is given.
    pub priority: Option<PriorityName>,
    /// The labels that have a value.
    pub labels: Labels,
}

/// Reads a request for a quota.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read_quota(request: &v1::GetQuotaRequest) -> Result<QuotaQuery, Violations> {
    let mut fields = Fields::new();
    let target = fields.name("target", &request.target);
    let tenant = fields.name("tenant", &request.tenant);
    let priority = fields.optional_name("priority", &request.priority);
    let labels = labels::read(&mut fields, &request.labels);
    let query = target.zip(tenant).map(|(target, tenant)| QuotaQuery {
        target,
        tenant,
        priority,
        labels,
    });
    fields.finish(query)
}

/// Converts a quota.
pub fn write_quota(quota: &Quota) -> v1::GetQuotaResponse {
    v1::GetQuotaResponse {
        tier: text_of(quota.tier.as_ref()),
        terms: Some(write_terms(&quota.terms)),
        limits: quota.limits.iter().map(write_left).collect(),
        policy_version: quota.policy_version,
    }
}

/// Converts what is left of one limit.
pub fn write_left(limit: &LimitLeft) -> v1::LimitLeft {
    v1::LimitLeft {
        name: limit.name.to_string(),
        dimension: limit.dimension.to_string(),
        kind: super::keys::wire_number(limit.kind.number()),
        extent: Some(write_extent(&limit.extent)),
        value: text_of(limit.value.as_ref()),
        enforce: limit.enforce,
        cap: limit.cap,
        used: limit.used,
        remaining: limit.remaining,
        resets_in_us: limit.resets_in,
        added: limit.added,
        credit: limit.is_credit,
        restored: limit.is_restored,
        reserved: limit.reserved,
        held: limit.held.map(|it| v1::HeldUse {
            units: it.units,
            returns_in_us: it.returns_in,
            partial: it.is_partial,
        }),
    }
}

/// Converts a tenant's terms.
pub fn write_terms(terms: &Terms) -> v1::Terms {
    let caps = terms.caps.iter();
    v1::Terms {
        tier: text_of(terms.tier.as_ref()),
        caps: caps
            .map(|(limit, cap)| (limit.to_string(), *cap))
            .into_tree(),
        billing_day: terms.billing_day.map(u32::from),
    }
}

/// A name that may be missing, which is empty on the wire.
pub(in crate::convert) fn text_of(name: Option<&impl ToString>) -> String {
    name.map(ToString::to_string).unwrap_or_default()
}

/// Reads an update of a tenant.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read_update(request: &v1::UpdateTenantRequest) -> Result<UpdateTenant, Violations> {
    let mut fields = Fields::new();
    let target = fields.name("target", &request.target);
    let tenant = fields.name("tenant", &request.tenant);
    let tier = (request.tier.as_ref()).map(|tier| fields.optional_name("tier", tier));
    let caps = read_caps(&mut fields, request);
    let reset = read_limits(&mut fields, "reset", &request.reset);
    let labels = labels::read(&mut fields, &request.labels);
    if !labels.is_empty() && request.reset.is_empty() && !request.reset_all {
        let rule = "must be empty without reset or reset_all: a tier and caps apply to all accounts of the tenant";
        fields.refuse("labels", rule);
    }
    if request.all_values && (!labels.is_empty() || (reset.is_empty() && !request.reset_all)) {
        fields.refuse("all_values", "needs reset or reset_all, and no labels");
    }
    let billing_day = request
        .billing_day
        .map(|day| (day > 0).then(|| day.try_into().unwrap_or(u8::MAX)));
    let value_caps = read_value_caps(&mut fields, &request.value_caps);
    let update = target.zip(tenant).map(|(target, tenant)| UpdateTenant {
        target,
        tenant,
        tier,
        caps,
        reset,
        reset_all: request.reset_all,
        labels,
        billing_day,
        value_caps,
    });
    if let Some((field, rule)) = update.as_ref().and_then(UpdateTenant::violation) {
        fields.refuse(field, rule);
    }
    fields.finish(update)
}

fn read_value_caps(
    fields: &mut Fields<'_>,
    list: &[v1::ValueCap],
) -> BTreeMap<(LimitName, LabelValue), Option<u64>> {
    let mut caps = BTreeMap::new();
    if list.len() > VALUE_CAPS_PER_UPDATE_MAX {
        let rule = format!(
            "must be at most {VALUE_CAPS_PER_UPDATE_MAX}, are {}",
            list.len()
        );
        fields.refuse("value_caps", &rule);
        return caps;
    }
    for (i, it) in list.iter().enumerate() {
        let field = |name| format!("value_caps[{i}].{name}");
        if it.cap > Some(UNITS_MAX) {
            fields.refuse(&field("cap"), &format!("must be at most {UNITS_MAX} units"));
        }
        let limit = fields.name(&field("limit"), &it.limit);
        if let Some(key) = limit.zip(fields.name(&field("value"), &it.value))
            && caps.insert(key, it.cap).is_some()
        {
            fields.refuse(
                &field("value"),
                "must not be listed twice for the same limit",
            );
        }
    }
    caps
}

fn read_caps(
    fields: &mut Fields<'_>,
    request: &v1::UpdateTenantRequest,
) -> BTreeMap<LimitName, Option<u64>> {
    let mut caps = BTreeMap::new();
    let count = request.caps.len() + request.remove_caps.len();
    if count > SCOPED_LIMITS_MAX {
        let rule = format!(
            "must name at most {SCOPED_LIMITS_MAX} limits together with remove_caps, names {count}"
        );
        fields.refuse("caps", &rule);
        return caps;
    }
    let removed = read_limits(fields, "remove_caps", &request.remove_caps);
    caps.extend(removed.into_iter().map(|limit| (limit, None)));
    for (text, cap) in &request.caps {
        let field = entry("caps", text);
        if *cap > UNITS_MAX {
            fields.refuse(&field, &format!("must be at most {UNITS_MAX} units"));
        }
        if let Some(limit) = fields.name(&field, text)
            && caps.insert(limit, Some(*cap)).is_some()
        {
            fields.refuse(&field, "must not be in remove_caps too");
        }
    }
    caps
}

fn read_limits(fields: &mut Fields<'_>, field: &str, list: &[String]) -> BTreeSet<LimitName> {
    let count = list.len();
    if count > SCOPED_LIMITS_MAX {
        let rule = format!("must name at most {SCOPED_LIMITS_MAX} limits, names {count}");
        fields.refuse(field, &rule);
        return BTreeSet::new();
    }
    let read = |(i, text): (usize, &String)| fields.name(&format!("{field}[{i}]"), text);
    list.iter().enumerate().filter_map(read).into_tree()
}

/// The response to an update of a tenant.
///
/// # Errors
/// The refusal; a tier or limit that the policy does not have; too many tenants have terms.
pub fn answer_update(
    outcome: Outcome,
    update: &UpdateTenant,
) -> Result<v1::UpdateTenantResponse, WireError> {
    let target = &update.target;
    let Outcome::Admin(AdminOutcome::Tenant(outcome)) = outcome else {
        return Err(outcome::error(outcome, target, ""));
    };
    match outcome {
        TenantOutcome::Updated(terms) => {
            let terms = Some(write_terms(&terms));
            let warnings = Vec::new();
            Ok(v1::UpdateTenantResponse { terms, warnings })
        }
        TenantOutcome::Refused(refusal) => {
            let field_of = |limit: &LimitName| match update.caps.get(limit) {
                _ if matches!(refusal, TenantRefusal::NotResettable(_)) => "reset",
                Some(Some(_)) => "caps",
                _ if update.reset.contains(limit) => "reset",
                Some(None) => "remove_caps",
                None => "value_caps",
            };
            Err(refused(&refusal, target, field_of))
        }
        TenantOutcome::Adjusted { .. } | TenantOutcome::Walked { .. } | TenantOutcome::Reset => {
            Err(WireError::new(
                Reason::Internal,
                "the outcome is not that of an update",
            ))
        }
    }
}

/// The error for an operation on tenants' accounts. `field_of` gives the field of the request that names a limit.
pub fn refused(
    refusal: &TenantRefusal,
    target: &TargetName,
    field_of: impl Fn(&LimitName) -> &'static str,
) -> WireError {
    let (field, rule) = match refusal {
        TenantRefusal::Full(table) => return full(*table, target),
        TenantRefusal::HasCredit(limit) => (
            "drop_credit",
            format!(
                "must be true to delete a tenant that has credit or a debt in limit {limit:?}, or running calls that may leave either"
            ),
        ),
        TenantRefusal::IdConflict => {
            let message = "an earlier adjustment with this id was for another tenant or had other contents; give each payment an id of its own";
            return WireError::new(Reason::IdConflict, message);
        }
        TenantRefusal::TierUnknown(tier) => (
            "tier",
            format!(
                "must be a tier of target {target:?}, {tier:?} is not; add it to the policy's tiers"
            ),
        ),
        TenantRefusal::LimitUnknown(limit) => (
            field_of(limit),
            format!("must name limits of target {target:?} that have each, {limit:?} is not one"),
        ),
        TenantRefusal::NotAdjustable(limit) => (
            "add",
            format!(
                "must name fixed windows of target {target:?} that we enforce, {limit:?} is not one"
            ),
        ),
        TenantRefusal::NoMembers(limit) => (
            "value_caps",
            format!(
                "must name limits whose each is a label, {limit:?} has an account for each tenant; use caps"
            ),
        ),
        TenantRefusal::LabelMissing(limit, label) => (
            "labels",
            format!(
                "must have {label:?}: the limit {limit:?} has an account for each of its values, and the request needs to name one"
            ),
        ),
        TenantRefusal::NotResettable(limit) => (
            field_of(limit),
            format!(
                "must not name {limit:?}: slots are freed when their calls end, credit changes only by adjustments, and a provider's limit keeps its use"
            ),
        ),
    };
    WireError::about(Reason::Malformed, field.into(), rule)
}

/// The error for a table that has no room.
pub(super) fn full(table: TenantTable, target: &TargetName) -> WireError {
    let message = match table {
        TenantTable::Terms => format!(
            "{TENANT_TERMS_MAX} tenants of target {target:?} have their own tier or caps; remove those of some"
        ),
        TenantTable::OwnValueCaps => format!(
            "a tenant can have {VALUE_CAPS_PER_TENANT_MAX} caps for single members; remove some, or set the tenant's own cap, which holds for each member"
        ),
        TenantTable::ValueCaps => format!(
            "the tenants of target {target:?} can have {VALUE_CAPS_MAX} caps for single members together; remove some"
        ),
        TenantTable::Accounts => format!(
            "target {target:?} has all {ACCOUNTS_MAX} accounts in use; delete tenants, or spread them over more targets"
        ),
        TenantTable::Adjustments => format!(
            "target {target:?} remembers {ADJUSTMENTS_MAX} adjustments, each for 35 days; send this one again when older ones have expired"
        ),
        TenantTable::Periods => format!(
            "the shard of target {target:?} would need more than {CALENDAR_ZONES_MAX} different periods; use fewer time zones or billing days"
        ),
    };
    WireError::new(Reason::Full, message)
}

/// Converts the accounts of a target.
pub(super) fn write_view(view: &AccountsView) -> v1::Accounts {
    v1::Accounts {
        limits: view.limits.iter().map(write_use).collect(),
        accounts: view.accounts,
        blocked: view.blocked,
        tenants_with_terms: view.tenants_with_terms,
        shed: view.shed,
        ledger_rows: view.ledger_rows,
        ledger_overflow_calls: view.ledger_overflow_calls,
        booked_pico_usd: view.booked.to_string(),
        reversed_pico_usd: view.reversed.to_string(),
        open_bookings: view.open_bookings,
        adjustments: view.adjustments,
        unnamed: view.unnamed,
    }
}

fn write_use(limit: &ScopedUse) -> v1::ScopedUse {
    let calls = |(tenant, calls): &(TenantName, u64)| v1::TenantCalls {
        tenant: tenant.to_string(),
        calls: *calls,
    };
    v1::ScopedUse {
        name: limit.name.to_string(),
        cap: limit.cap,
        used: limit.used,
        resets_in_us: limit.resets_in,
        held_for_us: limit.held_for,
        held: limit.held,
        would_hold: limit.would_hold,
        would_hold_tenants: limit.would_hold_tenants.iter().map(calls).collect(),
    }
}
