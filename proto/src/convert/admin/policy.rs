//! Conversion of policies.

use super::weights;
use crate::convert::Violations;
use crate::convert::fields::Fields;
use crate::v1;
use weir_admission::limits::{HORIZON_DEFAULT, LIMITS_MAX, SIGMAS_MILLI_DEFAULT};
use weir_admission::{
    Blocks, EnforcedBy, Estimate, Headroom, InitialUse, Kind, Limit, Policy, ProviderCounts,
};

/// Reads a policy; unset fields get their defaults.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read(policy: &v1::Policy) -> Result<Policy, Violations> {
    let mut fields = Fields::new();
    let policy = read_into(&mut fields, policy);
    fields.finish(Some(policy))
}

/// Reads a nested policy. The result is valid only if no violation was reported.
pub(in crate::convert) fn read_into(fields: &mut Fields<'_>, policy: &v1::Policy) -> Policy {
    let policy = Policy {
        limits: read_limits(fields, &policy.limits),
        priorities: weights::read_priorities(fields, &policy.priorities),
        tenant_weights: weights::read_tenants(fields, &policy.tenant_weights),
        default_tenant_weight: weights::read_default(policy.default_tenant_weight),
        reply_window: policy.reply_window_us,
        send_spread: policy.send_spread_us,
        horizon: if policy.horizon_us == 0 {
            HORIZON_DEFAULT
        } else {
            policy.horizon_us
        },
        headroom: read_headroom(fields, policy.headroom),
        estimate: read_estimate(fields, policy.estimate),
        rejected_counts: read_rejected_counts(fields, policy.rejected_counts),
        estimate_sigmas_milli: policy.estimate_sigmas_milli.unwrap_or(SIGMAS_MILLI_DEFAULT),
        hold_max: policy.hold_max_us,
        blocks: read_blocks(fields, policy.blocks),
        alone_for: policy.alone_for_us.unwrap_or(0),
        home: policy
            .home
            .as_ref()
            .and_then(|home| fields.name("home", home)),
    };
    for violation in policy.violations() {
        fields.refuse(&violation.field, &violation.description);
    }
    policy
}

/// Refuses buckets that hold less than one unit and so would reject every call; a cap of 0 does that on purpose.
///
/// Not among [`Policy::violations`], because stored policies may have such buckets and must stay readable.
pub(in crate::convert) fn check_depths(fields: &mut Fields<'_>, policy: &Policy) {
    for (i, limit) in policy.limits.iter().enumerate() {
        let (Kind::Bucket, Some(burst), 1..) = (limit.kind, limit.burst, limit.cap) else {
            continue;
        };
        let least = limit.per.div_ceil(limit.cap);
        if burst < least {
            let rule = format!(
                "must be at least {least} microseconds: with {burst} microseconds the bucket holds less than one unit"
            );
            fields.refuse(&format!("limits[{i}].burst_us"), &rule);
        }
    }
}

fn read_limits(fields: &mut Fields<'_>, list: &[v1::Limit]) -> Vec<Limit> {
    if list.len() > LIMITS_MAX {
        let rule = format!("must have 1 to {LIMITS_MAX} limits, has {}", list.len());
        fields.refuse("limits", &rule);
    }
    let mut limits = Vec::with_capacity(list.len().min(LIMITS_MAX));
    for (i, limit) in list.iter().take(LIMITS_MAX).enumerate() {
        limits.extend(read_limit(fields, &format!("limits[{i}]"), limit));
    }
    limits
}

fn read_limit(fields: &mut Fields<'_>, path: &str, limit: &v1::Limit) -> Option<Limit> {
    let name = fields.name_or_stand_in(&format!("{path}.name"), &limit.name);
    let dimension = fields.name_or_stand_in(&format!("{path}.dimension"), &limit.dimension);
    let kind = read_kind(fields, path, limit.kind);
    let enforced_by = read_enforced_by(fields, path, limit.enforced_by);
    Some(Limit {
        name: name?,
        dimension: dimension?,
        cap: limit.cap,
        per: limit.per_us,
        kind,
        enforced_by,
        burst: limit.burst_us,
        initial_use: read_initial_use(fields, path, limit.initial_use, enforced_by),
        provider_counts: read_provider_counts(fields, path, limit.provider_counts),
    })
}

fn read_kind(fields: &mut Fields<'_>, path: &str, kind: i32) -> Kind {
    match v1::LimitKind::try_from(kind) {
        Ok(v1::LimitKind::Sliding) => Kind::Sliding,
        Ok(v1::LimitKind::Bucket) => Kind::Bucket,
        Ok(v1::LimitKind::Unspecified) | Err(_) => {
            let rule = "must be LIMIT_KIND_SLIDING or LIMIT_KIND_BUCKET";
            fields.refuse(&format!("{path}.kind"), rule);
            Kind::Sliding
        }
    }
}

fn read_enforced_by(fields: &mut Fields<'_>, path: &str, enforced_by: i32) -> EnforcedBy {
    match v1::EnforcedBy::try_from(enforced_by) {
        Ok(v1::EnforcedBy::Provider) => EnforcedBy::Provider,
        Ok(v1::EnforcedBy::Us) => EnforcedBy::Us,
        Ok(v1::EnforcedBy::Unspecified) | Err(_) => {
            let rule = "must be ENFORCED_BY_PROVIDER or ENFORCED_BY_US";
            fields.refuse(&format!("{path}.enforced_by"), rule);
            EnforcedBy::Provider
        }
    }
}

fn read_initial_use(
    fields: &mut Fields<'_>,
    path: &str,
    initial_use: i32,
    enforced_by: EnforcedBy,
) -> InitialUse {
    match v1::InitialUse::try_from(initial_use) {
        Ok(v1::InitialUse::Full) => InitialUse::Full,
        Ok(v1::InitialUse::Empty) => InitialUse::Empty,
        Ok(v1::InitialUse::Unspecified) => match enforced_by {
            EnforcedBy::Provider => InitialUse::Full,
            EnforcedBy::Us => InitialUse::Empty,
        },
        Err(_) => {
            let rule = "must be INITIAL_USE_FULL, INITIAL_USE_EMPTY or unset";
            fields.refuse(&format!("{path}.initial_use"), rule);
            InitialUse::Full
        }
    }
}

fn read_provider_counts(fields: &mut Fields<'_>, path: &str, counts: i32) -> ProviderCounts {
    match v1::ProviderCounts::try_from(counts) {
        Ok(v1::ProviderCounts::Use | v1::ProviderCounts::Unspecified) => ProviderCounts::Use,
        Ok(v1::ProviderCounts::Reservation) => ProviderCounts::Reservation,
        Err(_) => {
            let rule = "must be PROVIDER_COUNTS_USE, PROVIDER_COUNTS_RESERVATION or unset";
            fields.refuse(&format!("{path}.provider_counts"), rule);
            ProviderCounts::Use
        }
    }
}

fn read_headroom(fields: &mut Fields<'_>, headroom: i32) -> Headroom {
    match v1::Headroom::try_from(headroom) {
        Ok(v1::Headroom::Auto | v1::Headroom::Unspecified) => Headroom::Auto,
        Ok(v1::Headroom::On) => Headroom::On,
        Ok(v1::Headroom::Off) => Headroom::Off,
        Err(_) => {
            let rule = "must be HEADROOM_AUTO, HEADROOM_ON, HEADROOM_OFF or unset";
            fields.refuse("headroom", rule);
            Headroom::Auto
        }
    }
}

fn read_estimate(fields: &mut Fields<'_>, estimate: i32) -> Estimate {
    match v1::Estimate::try_from(estimate) {
        Ok(v1::Estimate::Learned | v1::Estimate::Unspecified) => Estimate::Learned,
        Ok(v1::Estimate::Reserve) => Estimate::Reserve,
        Err(_) => {
            fields.refuse(
                "estimate",
                "must be ESTIMATE_LEARNED, ESTIMATE_RESERVE or unset",
            );
            Estimate::Learned
        }
    }
}

fn read_blocks(fields: &mut Fields<'_>, blocks: i32) -> Blocks {
    match v1::Blocks::try_from(blocks) {
        Ok(v1::Blocks::On | v1::Blocks::Unspecified) => Blocks::On,
        Ok(v1::Blocks::Off) => Blocks::Off,
        Err(_) => {
            fields.refuse("blocks", "must be BLOCKS_ON, BLOCKS_OFF or unset");
            Blocks::On
        }
    }
}

fn read_rejected_counts(fields: &mut Fields<'_>, rejected_counts: i32) -> bool {
    match v1::RejectedCounts::try_from(rejected_counts) {
        Ok(v1::RejectedCounts::Yes | v1::RejectedCounts::Unspecified) => true,
        Ok(v1::RejectedCounts::No) => false,
        Err(_) => {
            let rule = "must be REJECTED_COUNTS_YES, REJECTED_COUNTS_NO or unset";
            fields.refuse("rejected_counts", rule);
            true
        }
    }
}

/// Converts a policy, with all defaults written out.
pub fn write(policy: &Policy) -> v1::Policy {
    let headroom = match policy.headroom {
        Headroom::Auto => v1::Headroom::Auto,
        Headroom::On => v1::Headroom::On,
        Headroom::Off => v1::Headroom::Off,
    };
    let estimate = match policy.estimate {
        Estimate::Learned => v1::Estimate::Learned,
        Estimate::Reserve => v1::Estimate::Reserve,
    };
    let rejected_counts = match policy.rejected_counts {
        true => v1::RejectedCounts::Yes,
        false => v1::RejectedCounts::No,
    };
    let blocks = match policy.blocks {
        Blocks::On => v1::Blocks::On,
        Blocks::Off => v1::Blocks::Off,
    };
    v1::Policy {
        limits: policy.limits.iter().map(write_limit).collect(),
        priorities: weights::write_priorities(&policy.priorities),
        tenant_weights: weights::write_tenants(&policy.tenant_weights),
        default_tenant_weight: policy.default_tenant_weight,
        reply_window_us: policy.reply_window,
        send_spread_us: policy.send_spread,
        horizon_us: policy.horizon,
        headroom: headroom.into(),
        estimate: estimate.into(),
        rejected_counts: rejected_counts.into(),
        estimate_sigmas_milli: Some(policy.estimate_sigmas_milli),
        hold_max_us: policy.hold_max,
        blocks: blocks.into(),
        alone_for_us: Some(policy.alone_for).filter(|us| *us > 0),
        home: policy.home.as_ref().map(ToString::to_string),
    }
}

fn write_limit(limit: &Limit) -> v1::Limit {
    let kind = match limit.kind {
        Kind::Sliding => v1::LimitKind::Sliding,
        Kind::Bucket => v1::LimitKind::Bucket,
    };
    let enforced_by = match limit.enforced_by {
        EnforcedBy::Provider => v1::EnforcedBy::Provider,
        EnforcedBy::Us => v1::EnforcedBy::Us,
    };
    let initial_use = match limit.initial_use {
        InitialUse::Full => v1::InitialUse::Full,
        InitialUse::Empty => v1::InitialUse::Empty,
    };
    let provider_counts = match limit.provider_counts {
        ProviderCounts::Use => v1::ProviderCounts::Use,
        ProviderCounts::Reservation => v1::ProviderCounts::Reservation,
    };
    v1::Limit {
        name: limit.name.to_string(),
        dimension: limit.dimension.to_string(),
        cap: limit.cap,
        per_us: limit.per,
        kind: kind.into(),
        enforced_by: enforced_by.into(),
        burst_us: limit.burst,
        initial_use: initial_use.into(),
        provider_counts: provider_counts.into(),
    }
}
