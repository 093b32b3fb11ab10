//! Conversion of policies.
//!
//! The lists below pair each key of the rules with its field on the wire. Everything else follows from the key's row in
//! `weir-admission` and from the two types: its default, its checks, and its place in a policy file.

use super::keys::{KeyPlace, Message, Wire, choices, message};
use crate::convert::Violations;
use crate::convert::fields::Fields;
use crate::v1;
use weir_admission::{
    Blocks, CalendarUnit, EnforcedBy, Estimate, Headroom, InitialUse, Kind, Limit, Policy,
    PolicyKey, Priority, ProviderCounts, ProviderLimit, ProviderWindow, ScopedKind, ScopedLimit,
    Upstream, WhenFull,
};

pub use super::keys::{Field, WireTable, wire_choices};
pub use super::maps::{
    read_price_details, read_unit_prices, write_price_details, write_unit_prices,
};

message! {
    Policy {
        limits => limits,
        priorities => priorities,
        tenant_weights => tenant_weights,
        default_tenant_weight => default_tenant_weight,
        reply_window => reply_window_us,
        send_spread => send_spread_us,
        horizon => horizon_us,
        headroom => headroom,
        estimate => estimate,
        rejected_counts => rejected_counts,
        estimate_sigmas_milli => estimate_sigmas_milli,
        hold_max => hold_max_us,
        blocks => blocks,
        alone_for => alone_for_us,
        home => home,
        scoped_limits => scoped_limits,
        tiers => tiers,
        queue_max => queue_max,
        when_full => when_full,
        prices => prices,
        provider => provider,
        share => share,
        slow_after => slow_after_us,
        provider_limits => provider_limits,
        prepaid => prepaid,
        price_details => price_details,
        price_aliases => price_aliases,
        use_stated_cost => use_stated_cost,
        ledger_label => ledger_label,
        upstreams => upstreams,
        affinity_wait => affinity_wait_us,
    }
    fields [strict_priorities]
}

message! {
    Limit {
        name => name,
        dimension => dimension,
        cap => cap,
        per => per_us,
        kind => kind,
        enforced_by => enforced_by,
        burst => burst_us,
        initial_use => initial_use,
        provider_counts => provider_counts,
        estimate => estimate,
        reserve_max => reserve_max,
    }
}

message! {
    ScopedLimit {
        name => name,
        dimension => dimension,
        cap => cap,
        kind => kind,
        per => per_us,
        calendar => calendar,
        zone => zone,
        ttl => ttl_us,
        each => each,
        only => only,
        caps => caps,
        tier_caps => tier_caps,
        queue_max => queue_max,
        enforce => enforce,
        enforced_by => enforced_by,
        burst => burst_us,
        initial_use => initial_use,
        provider_counts => provider_counts,
        estimate => estimate,
        reserve_max => reserve_max,
        inherits => inherits,
        begins_empty => begins_empty,
        starts => starts,
        follows_billing_day => follows_billing_day,
        refuse_with => refuse_with,
        notify_at => notify_at,
        notify_below => notify_below,
        overdraft => overdraft,
    }
}

message! {
    ProviderLimit {
        name => name,
        dimension => dimension,
        per => per_us,
        cap => cap,
        start_cap => start_cap,
        min_cap => min_cap,
        window => window,
        only => only,
        provider_counts => provider_counts,
    }
}

message! {
    Upstream {
        name => name,
        profile => profile,
        models => models,
        spill_after => spill_after_us,
        only => only,
        provider_limits => provider_limits,
        prices => prices,
        price_details => price_details,
        price_aliases => price_aliases,
    }
}

message! {
    Priority {
        name => name,
        weight => weight,
    }
    keys [strict, starvation_limit]
}

choices! {
    Kind: LimitKind;
    EnforcedBy: EnforcedBy;
    InitialUse: InitialUse;
    ProviderCounts: ProviderCounts;
    Headroom: Headroom;
    Estimate: Estimate;
    Blocks: Blocks;
    WhenFull: WhenFull;
    ScopedKind: ScopedKind;
    CalendarUnit: CalendarUnit;
    ProviderWindow: ProviderWindow;
}

/// Choices that may be unset, each with any one of its variants.
macro_rules! optional_choices {
    ($($choice:ident::$any:ident),+) => {$(
        impl Wire<i32> for Option<$choice> {
            fn read(&mut self, wire: &i32, at: &mut KeyPlace<'_, '_>) {
                if *wire != 0 {
                    self.insert($choice::$any).read(wire, at);
                }
            }

            fn write(&self, key: &PolicyKey) -> i32 {
                self.map_or(0, |choice| choice.write(key))
            }
        }
    )+};
}

optional_choices!(
    CalendarUnit::Day,
    Estimate::Learned,
    ProviderWindow::Sliding,
    ProviderCounts::Use
);

/// Reads a policy; unset fields get their defaults.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read(policy: &v1::Policy) -> Result<Policy, Violations> {
    let mut fields = Fields::new();
    let policy = read_into(&mut fields, policy);
    fields.finish(Some(policy))
}

/// Reads as much of a policy as can be read, to tell which keys it uses. It may be invalid.
pub fn read_unchecked(policy: &v1::Policy) -> Policy {
    read_into(&mut Fields::new(), policy)
}

/// Reads a nested policy. The result is valid only if no violation was reported.
pub(in crate::convert) fn read_into(fields: &mut Fields<'_>, wire: &v1::Policy) -> Policy {
    let mut policy = Policy::default();
    policy.read_keys_of(wire, "", fields);
    if wire.strict_priorities.len() > wire.priorities.len() {
        fields.refuse(
            "strict_priorities",
            "must not have more entries than priorities",
        );
    }
    for (priority, strict) in policy.priorities.iter_mut().zip(&wire.strict_priorities) {
        (priority.strict, priority.starvation_limit) = (true, strict.starvation_limit);
        // A strict priority may leave its weight out.
        priority.weight = priority.weight.max(1);
    }
    for violation in policy.violations() {
        fields.refuse(&violation.field, &violation.description);
    }
    policy
}

/// Converts a policy, with its defaults written out.
pub fn write(policy: &Policy) -> v1::Policy {
    let strict = policy
        .priorities
        .iter()
        .take_while(|priority| priority.strict);
    let strict = strict.map(
        |&Priority {
             starvation_limit, ..
         }| v1::StrictPriority { starvation_limit },
    );
    v1::Policy {
        strict_priorities: strict.collect(),
        ..policy.to_message()
    }
}

impl Wire<Vec<v1::Limit>> for Vec<Limit> {
    fn read(&mut self, wire: &Vec<v1::Limit>, at: &mut KeyPlace<'_, '_>) {
        *self = at.tables(wire, |path, wire| {
            let name = Fields::stand_in(&format!("{path}name"))?;
            let dimension = Fields::stand_in(&format!("{path}dimension"))?;
            let mut limit = Limit::new(name, dimension, 0, 0);
            // The one default that depends on another key.
            if wire.enforced_by() == v1::EnforcedBy::Us {
                limit.initial_use = InitialUse::Empty;
            }
            Some(limit)
        });
    }

    fn write(&self, _: &PolicyKey) -> Vec<v1::Limit> {
        self.iter().map(Limit::to_message).collect()
    }
}

impl Wire<Vec<v1::ScopedLimit>> for Vec<ScopedLimit> {
    fn read(&mut self, wire: &Vec<v1::ScopedLimit>, at: &mut KeyPlace<'_, '_>) {
        *self = at.tables(wire, |path, wire| {
            let name = Fields::stand_in(&format!("{path}name"))?;
            let dimension = Fields::stand_in(&format!("{path}dimension"))?;
            let mut limit = ScopedLimit::new(name, dimension, 0);
            let is_ours = match wire.enforced_by() {
                v1::EnforcedBy::Unspecified => {
                    wire.each.is_some() || wire.calendar() == v1::CalendarUnit::Never
                }
                v1::EnforcedBy::Provider => false,
                v1::EnforcedBy::Us => true,
            };
            if is_ours {
                limit.enforced_by = EnforcedBy::Us;
                limit.initial_use = InitialUse::Empty;
            }
            Some(limit)
        });
    }

    fn write(&self, _: &PolicyKey) -> Vec<v1::ScopedLimit> {
        self.iter().map(ScopedLimit::to_message).collect()
    }
}

impl Wire<Vec<v1::ProviderLimit>> for Vec<ProviderLimit> {
    fn read(&mut self, wire: &Vec<v1::ProviderLimit>, at: &mut KeyPlace<'_, '_>) {
        *self = at.tables(wire, |path, _| {
            let name = Fields::stand_in(&format!("{path}name"))?;
            let dimension = Fields::stand_in(&format!("{path}dimension"))?;
            Some(ProviderLimit::new(name, dimension, 0))
        });
    }

    fn write(&self, _: &PolicyKey) -> Vec<v1::ProviderLimit> {
        self.iter().map(ProviderLimit::to_message).collect()
    }
}

impl Wire<Vec<v1::Upstream>> for Vec<Upstream> {
    fn read(&mut self, wire: &Vec<v1::Upstream>, at: &mut KeyPlace<'_, '_>) {
        *self = at.tables(wire, |path, _| {
            Some(Upstream::new(Fields::stand_in(&format!("{path}name"))?))
        });
    }

    fn write(&self, _: &PolicyKey) -> Vec<v1::Upstream> {
        self.iter().map(Upstream::to_message).collect()
    }
}

impl Wire<Vec<v1::Priority>> for Vec<Priority> {
    fn read(&mut self, wire: &Vec<v1::Priority>, at: &mut KeyPlace<'_, '_>) {
        *self = at.tables(wire, |path, _| {
            Some(Priority::new(Fields::stand_in(&format!("{path}name"))?, 0))
        });
    }

    fn write(&self, _: &PolicyKey) -> Vec<v1::Priority> {
        self.iter().map(Priority::to_message).collect()
    }
}

/// Refuses buckets that hold less than one unit and so would reject every call; a cap of 0 does that on purpose.
///
/// Not among [`Policy::violations`], because stored policies may have such buckets and must stay readable.
pub(in crate::convert) fn check_depths(fields: &mut Fields<'_>, policy: &Policy) {
    for (i, limit) in policy.limits.iter().enumerate() {
        let depth = match limit.kind {
            Kind::Bucket => limit.burst,
            Kind::Sliding => None,
        };
        let (Some(burst), 1..) = (depth, limit.cap) else {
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
