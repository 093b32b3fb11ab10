//! What is valid in a policy, but has no effect or is probably a slip.

use std::collections::BTreeSet;
use weir_proto::v1 as wire;

/// A sentence for each such key or name of a policy as it was written, in the terms of a file.
pub(crate) fn of(target: &str, policy: &wire::Policy) -> Vec<String> {
    let mut doubts = without_effect(policy);
    doubts.extend(padded_names(target, policy));
    doubts.extend(twin_dimensions(policy));
    doubts
}

fn without_effect(policy: &wire::Policy) -> Vec<String> {
    let counts_starts = |limit: &wire::Limit| limit.enforced_by() == wire::EnforcedBy::Us;
    let doubts = [
        (
            policy.send_spread_us.is_some() && policy.limits.iter().all(counts_starts),
            "send_spread has no effect, since every limit has enforced_by = \"us\"",
        ),
        (
            policy.estimate_sigmas_milli.is_some() && policy.estimate() == wire::Estimate::Reserve,
            "estimate_sigmas_milli has no effect with estimate = \"reserve\"",
        ),
        (
            policy.headroom() == wire::Headroom::On && policy.priorities.len() == 1,
            "headroom = \"on\" has no effect with a single priority",
        ),
    ];
    let that_hold = doubts.into_iter().filter(|(holds, _)| *holds);
    that_hold.map(|(_, doubt)| doubt.to_owned()).collect()
}

/// Names are compared exactly, and nobody sees a space at the end of one.
fn padded_names<'a>(target: &'a str, policy: &'a wire::Policy) -> impl Iterator<Item = String> {
    let dimensions = policy.limits.iter().map(|it| ("dimension", &*it.dimension));
    let priorities = policy.priorities.iter().map(|it| ("priority", &*it.name));
    let tenants = policy.tenant_weights.keys().map(|it| ("tenant", &**it));
    let names = dimensions.chain(priorities).chain(tenants);
    let names = BTreeSet::from_iter(names.chain([("name", target)]));
    let padded = names.into_iter().filter(|(_, name)| name.trim() != *name);
    padded.map(|(key, name)| {
        format!(
            "{key} {name:?} begins or ends with a space, and matches only calls that have it too"
        )
    })
}

/// A limit on `token` beside one on `tokens` restricts nothing, since no call names it.
fn twin_dimensions(policy: &wire::Policy) -> Vec<String> {
    let stem = |name: &str| name.trim().to_lowercase().trim_end_matches('s').to_owned();
    let names = BTreeSet::from_iter(policy.limits.iter().map(|it| it.dimension.as_str()));
    let pairs = names
        .iter()
        .flat_map(|one| names.iter().map(move |other| (one, other)));
    pairs
        .filter(|(one, other)| one < other && stem(one) == stem(other))
        .map(|(one, other)| {
            format!("{one:?} and {other:?} are different dimensions; a limit counts only calls that name its own")
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use crate::parse;

    fn warnings(target: &str, limit: &str, second_dimension: &str) -> Vec<String> {
        let text = format!(
            "[[target]]\nname = \"a\"\n{target}\n\
             [[target.limit]]\ndimension = \"tokens\"\ncap = 1\nper = \"1s\"\n{limit}\n\
             [[target.limit]]\ndimension = \"{second_dimension}\"\ncap = 1\nper = \"1s\"\n{limit}\n\
             [[target.priority]]\nname = \"p\"\nweight = 1\n"
        );
        parse(&text).unwrap()[0].warnings()
    }

    #[test]
    fn each_doubt_draws_one_warning() {
        let ours = "enforced_by = \"us\"";
        for (target, limit, dimension, expected) in [
            (
                "send_spread = \"1s\"",
                ours,
                "requests",
                "send_spread has no effect",
            ),
            (
                "estimate = \"reserve\"\nestimate_sigmas_milli = 9",
                "",
                "requests",
                "estimate_sigmas_milli has no effect",
            ),
            (
                "headroom = \"on\"",
                "",
                "requests",
                "headroom = \"on\" has no effect",
            ),
            (
                "tenant_weights = { \"acme \" = 5 }",
                "",
                "requests",
                "tenant \"acme \" begins",
            ),
            ("", "", " requests", "dimension \" requests\" begins"),
            ("", "", "Token", "\"Token\" and \"tokens\" are different"),
        ] {
            let found = warnings(target, limit, dimension);
            assert!(
                found.len() == 1 && found[0].starts_with(expected),
                "{expected}: {found:?}"
            );
        }
    }

    #[test]
    fn keys_that_take_effect_draw_none() {
        for (target, limit) in [
            ("", ""),
            ("send_spread = \"1s\"\nestimate_sigmas_milli = 9", ""),
            (
                "estimate = \"reserve\"\nheadroom = \"off\"",
                "enforced_by = \"us\"",
            ),
        ] {
            assert_eq!(warnings(target, limit, "input tokens"), [""; 0], "{target}");
        }
    }
}
