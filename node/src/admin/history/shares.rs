//! Compares the share of a target that each priority and tenant got with the one that it was owed.
//!
//! What is owed is the weighted max-min division of all that was used: first among the priorities, and then among the tenants
//! of each. A tenant's demand is not recorded, so it is taken as its use, and one further call for each time that a shared limit
//! deferred it for long. A tenant that waited once in an hour is thus not owed a whole share.

use std::collections::BTreeMap;
use weir_admission::lean::{IntoTree as _, LeanSort as _};
use weir_admission::{State, TargetName};
use weir_proto::v1 as wire;

/// The terms by which a target's priorities and tenants share its capacity; `None` if it has no policy.
pub(super) fn terms(state: &State, target: &TargetName) -> Option<wire::ShareTerms> {
    let view = state.borrowed_view(target, Default::default())?;
    let policy = view.policy;
    let priorities = policy.priorities.iter().map(|it| wire::PriorityTerms {
        name: it.name.to_string(),
        weight: (!it.strict).then_some(it.weight),
        starvation_limit: it.starvation_limit,
    });
    let caps = policy.limits.iter().map(|it| wire::SharedCap {
        dimension: it.dimension.to_string(),
        cap: it.cap,
        per_us: it.per,
    });
    let weights = policy.tenant_weights.iter();
    Some(wire::ShareTerms {
        version: view.version,
        priorities: priorities.collect(),
        tenant_weights: weights
            .map(|(name, it)| (name.to_string(), *it))
            .into_tree(),
        default_tenant_weight: policy.default_tenant_weight,
        caps: caps.collect(),
    })
}

/// The part of a priority or a tenant, in units of the dimension.
#[derive(Clone, Copy, Debug, Default)]
struct Part {
    used: f64,
    admitted: u64,
    backlogged: u64,
    /// The most that the priority or tenant would have used besides.
    unmet: f64,
    owed: f64,
}

impl Part {
    fn add(&mut self, more: &Part) {
        self.used += more.used;
        self.admitted = self.admitted.saturating_add(more.admitted);
        self.backlogged = self.backlogged.saturating_add(more.backlogged);
        self.unmet += more.unmet;
        self.owed += more.owed;
    }

    fn demand(&self) -> f64 {
        self.used + self.unmet
    }

    fn share(&self, name: &str, weight: Option<u32>, total: f64) -> wire::Share {
        // Without any use, this converts a NaN to 0.
        let ppm = |units: f64| (units / total * 1e6).round() as u32;
        wire::Share {
            name: name.into(),
            weight,
            got_ppm: ppm(self.used),
            owed_ppm: ppm(self.owed),
            is_backlogged: self.backlogged > 0,
            used: self.used as u64,
            admitted: self.admitted,
        }
    }
}

fn sum<'a>(parts: impl IntoIterator<Item = &'a Part>) -> Part {
    let mut sum = Part::default();
    parts.into_iter().for_each(|it| sum.add(it));
    sum
}

/// Divides `units` among parts with weights. Those without a backlog are owed what they used.
fn divide(mut units: f64, parts: Vec<(&mut Part, u32)>) {
    let mut backlogged = Vec::new();
    for (part, weight) in parts {
        if part.backlogged > 0 {
            backlogged.push((part, f64::from(weight.max(1))));
        } else {
            part.owed = part.used;
            units -= part.used;
        }
    }
    backlogged.lean_sort_by(|a, b| (a.0.demand() / a.1).total_cmp(&(b.0.demand() / b.1)));
    let mut weights: f64 = backlogged.iter().map(|it| it.1).sum();
    for (part, weight) in backlogged {
        part.owed = part.demand().min(units.max(0.0) * weight / weights);
        units -= part.owed;
        weights -= weight;
    }
}

/// Divides `units` among priorities, of which the strict ones come first.
fn divide_priorities(mut units: f64, terms: &[wire::PriorityTerms], mut parts: &mut [Part]) {
    let mut terms = terms.iter().peekable();
    while let Some(strict) = terms.next_if(|it| it.weight.is_none())
        && let Some(part) = parts.split_off_first_mut()
    {
        // What the lower ones got without waiting, this one has left to them.
        let unhindered = sum(parts.iter().filter(|it| it.backlogged == 0)).used;
        let turns = (strict.starvation_limit).map_or(0.0, |it| units / (f64::from(it) + 1.0));
        let theirs = turns.min(sum(&*parts).demand()).max(unhindered);
        part.owed = match part.backlogged {
            0 => part.used,
            1.. => part.demand().min((units - theirs).max(0.0)),
        };
        units -= part.owed;
    }
    let weights = terms.map(|it| it.weight.unwrap_or(1));
    divide(units, parts.iter_mut().zip(weights).collect());
}

/// The dimension whose use is nearest to a cap; empty if no limit counts any.
fn dimension<'a>(terms: &'a wire::ShareTerms, sums: &[wire::TenantSum]) -> &'a str {
    let load = |limit: &'a wire::SharedCap| {
        let used = sums.iter().filter_map(|it| it.used.get(&limit.dimension));
        let used: f64 = used.map(|it| *it as f64).sum();
        let load = used * limit.per_us as f64 / limit.cap.max(1) as f64;
        (load > 0.0).then_some((load, limit.dimension.as_str()))
    };
    let loads = terms.caps.iter().rev().filter_map(load);
    let nearest = loads.max_by(|a, b| a.0.total_cmp(&b.0));
    nearest.map_or("", |it| it.1)
}

/// The parts by priority and tenant.
fn parts<'a>(
    sums: &'a [wire::TenantSum],
    dimension: &str,
) -> BTreeMap<&'a str, BTreeMap<&'a str, Part>> {
    let mut parts = BTreeMap::<_, BTreeMap<_, Part>>::new();
    for it in sums {
        let used = match dimension {
            "" => it.admitted as f64,
            name => it.used.get(name).map_or(0.0, |used| *used as f64),
        };
        let part = Part {
            used,
            admitted: it.admitted,
            backlogged: it.backlogged,
            ..Part::default()
        };
        let tenants = parts.entry(it.priority.as_str()).or_default();
        tenants.entry(it.tenant.as_str()).or_default().add(&part);
    }
    let all = sum(parts.values().flat_map(BTreeMap::values));
    for part in parts.values_mut().flat_map(BTreeMap::values_mut) {
        // The refund of a charge from before the range can outweigh the rest.
        part.used = part.used.max(0.0);
        let like = if part.used > 0.0 { *part } else { all };
        part.unmet = like.used.max(0.0) / like.admitted.max(1) as f64 * part.backlogged as f64;
    }
    parts
}

/// The shares of all priorities and of the `top` tenants, from the sums of all nodes.
pub(crate) fn shares(
    terms: &wire::ShareTerms,
    sums: &[wire::TenantSum],
    top: usize,
) -> wire::Shares {
    let dimension = dimension(terms, sums);
    let mut parts = parts(sums, dimension);
    let total = sum(parts.values().flat_map(BTreeMap::values)).used;
    let of = |name: &str| sum(parts.get(name).into_iter().flat_map(BTreeMap::values));
    let mut priorities = Vec::from_iter(terms.priorities.iter().map(|it| of(&it.name)));
    // Priorities that the policy no longer has are owed what they used.
    divide_priorities(sum(&priorities).used, &terms.priorities, &mut priorities);
    let weight = |tenant: &str| {
        let own = terms.tenant_weights.get(tenant).copied();
        own.unwrap_or(terms.default_tenant_weight)
    };
    let named = || terms.priorities.iter().zip(&priorities);
    let mut tenants = BTreeMap::<&str, Part>::new();
    for (priority, parts) in &mut parts {
        let owed = named()
            .find(|it| it.0.name == *priority)
            .map(|it| it.1.owed);
        let (units, all) = (
            owed.unwrap_or(sum(parts.values()).used),
            sum(parts.values()),
        );
        // Nothing tells how many the tenants without a name are, so they keep their part of the priority.
        let others = parts.remove("").filter(|it| it.used > 0.0);
        let others = others.map_or(0.0, |it| units * it.used / all.used);
        let weighted = parts.iter_mut().map(|(name, part)| (part, weight(name)));
        divide(units - others, weighted.collect());
        for (name, part) in parts {
            tenants.entry(name).or_default().add(part);
        }
    }
    let mut tenants = Vec::from_iter(tenants);
    // A tenant that is starved belongs at the top too.
    let size = |it: &Part| it.used.max(it.owed);
    tenants.lean_sort_by(|a, b| size(&b.1).total_cmp(&size(&a.1)));
    let tenant = |(name, part): &(&str, Part)| part.share(name, Some(weight(name)), total);
    wire::Shares {
        priorities: Vec::from_iter(
            named().map(|(it, part)| part.share(&it.name, it.weight, total)),
        ),
        tenants: tenants.iter().take(top).map(tenant).collect(),
        tenant_count: tenants.len() as u64,
        dimension: dimension.into(),
        missing_nodes: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Priority, tenant, calls of ten tokens, and deferrals by a shared limit.
    type Case<'a> = (&'a str, &'a str, u64, u64);

    fn of(starvation_limit: Option<u32>, cases: &[Case<'_>]) -> wire::Shares {
        let priority = |name: &str, weight| wire::PriorityTerms {
            name: name.into(),
            weight,
            starvation_limit,
        };
        let cap = |dimension: &str, cap| wire::SharedCap {
            dimension: dimension.into(),
            cap,
            per_us: 60,
        };
        let terms = wire::ShareTerms {
            version: 1,
            priorities: vec![
                priority("strict", None),
                priority("high", Some(3)),
                priority("low", Some(1)),
            ],
            tenant_weights: BTreeMap::from([("big".into(), 4)]),
            default_tenant_weight: 1,
            caps: vec![cap("requests", 100), cap("tokens", 500)],
        };
        let sum = |&(priority, tenant, admitted, backlogged): &Case<'_>| wire::TenantSum {
            priority: priority.into(),
            tenant: tenant.into(),
            admitted,
            backlogged,
            used: BTreeMap::from(
                [("requests", 1), ("tokens", 10)]
                    .map(|(name, each)| (name.into(), each * admitted as i64)),
            ),
        };
        shares(&terms, &Vec::from_iter(cases.iter().map(sum)), 10)
    }

    /// Name, got and owed in per cent.
    fn told(shares: &[wire::Share]) -> String {
        let told = |it: &wire::Share| {
            format!(
                "{} {}/{}",
                it.name,
                it.got_ppm / 10_000,
                it.owed_ppm / 10_000
            )
        };
        Vec::from_iter(shares.iter().map(told)).join(", ")
    }

    #[test]
    fn what_is_owed_follows_the_weights_and_the_backlogs() {
        #[rustfmt::skip]
        let cases: &[(Option<u32>, &[Case<'_>], &str, &str)] = &[
            (None, &[], "strict 0/0, high 0/0, low 0/0", ""),
            (None, &[("high", "a", 50, 99), ("low", "b", 50, 99)], "strict 0/0, high 50/75, low 50/25", "a 50/75, b 50/25"),
            (None, &[("high", "a", 10, 0), ("low", "b", 90, 99)], "strict 0/0, high 10/10, low 90/90", "b 90/90, a 10/10"),
            (None, &[("high", "a", 10, 2), ("low", "b", 90, 99)], "strict 0/0, high 10/12, low 90/88", "b 90/88, a 10/12"),
            (None, &[("low", "a", 100, 99), ("low", "big", 0, 99)], "strict 0/0, high 0/0, low 100/100", "a 100/20, big 0/80"),
            (None, &[("strict", "a", 60, 99), ("low", "b", 40, 99)], "strict 60/100, high 0/0, low 40/0", "a 60/100, b 40/0"),
            (Some(4), &[("strict", "a", 60, 99), ("low", "b", 40, 99)], "strict 60/80, high 0/0, low 40/20", "a 60/80, b 40/20"),
            (None, &[("gone", "a", 20, 9), ("low", "", 50, 99), ("low", "b", 30, 99)], "strict 0/0, high 0/0, low 80/80", "b 30/30, a 20/20"),
        ];
        for (limit, case, priorities, tenants) in cases {
            let shares = of(*limit, case);
            assert_eq!(told(&shares.priorities), *priorities, "{case:?}");
            assert_eq!(told(&shares.tenants), *tenants, "{case:?}");
            assert_eq!(
                shares.dimension,
                if case.is_empty() { "" } else { "tokens" }
            );
        }
    }

    proptest! {
        #[test]
        fn all_that_was_used_is_owed_to_some_priority(
            limit in prop::option::of(1..9u32),
            cases in prop::collection::vec((0..3usize, 0..3usize, 1..50u64, prop_oneof![Just(0), 0..99u64]), 1..9),
        ) {
            let named = |(priority, tenant, calls, deferred): (usize, usize, u64, u64)| {
                (["strict", "high", "low"][priority], ["a", "b", "big"][tenant], calls, deferred)
            };
            let shares = of(limit, &Vec::from_iter(cases.into_iter().map(named)));
            let owed: u32 = shares.priorities.iter().map(|it| it.owed_ppm).sum();
            prop_assert!(owed.abs_diff(1_000_000) <= 3, "{shares:?}");
            for it in shares.priorities.iter().chain(&shares.tenants) {
                prop_assert!(it.is_backlogged || it.owed_ppm == it.got_ppm, "{shares:?}");
            }
        }
    }
}
