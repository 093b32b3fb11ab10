//! What another upstream would give. The truth is a second fleet that really has it.

use crate::fleet::{Fleet, FleetCall};
use crate::names::*;
use weir_admission::*;
use weir_replay::Comparison;

const END: Micros = 40 * SECOND;

fn name(text: &str) -> LabelValue {
    LabelValue::new(text).unwrap()
}

fn with_upstreams(names: &[&str]) -> Policy {
    Policy {
        limits: Vec::new(),
        provider: Some(ProviderName::new("any").unwrap()),
        upstreams: names.iter().map(|it| Upstream::new(name(it))).collect(),
        ..policy(1, 1)
    }
}

/// Ten calls a second that list these upstreams, and can wait for two seconds. Each upstream takes two calls a second.
fn fleet(policy: &Policy, listed: &[&str], avoid: &[&str]) -> Fleet {
    let names = |all: &[&str]| all.iter().map(|it| name(it)).collect();
    let calls = Vec::from_iter((1..400).map(|id| {
        let mut ask = ask(id, "acme", "high", "m");
        ask.deadline = Some(2 * SECOND);
        ask.routing = (!listed.is_empty()).then(|| {
            Box::new(Routing {
                upstreams: names(listed),
                avoid: names(avoid),
                affinity: id,
            })
        });
        FleetCall::new(id * 100 * MS, ask)
    }));
    let mut fleet = Fleet::new(policy, &calls);
    fleet.reported = Some(20);
    fleet.run_until(END);
    fleet
}

#[track_caller]
fn assert_near(replayed: u64, real: u64) {
    assert!(
        real > 0 && replayed.abs_diff(real) <= real / 5,
        "replayed {replayed}, really {real}"
    );
}

fn has_note(comparison: &Comparison, part: &str) -> bool {
    comparison.notes.iter().any(|it| it.contains(part))
}

#[test]
fn one_more_upstream_gives_what_it_really_would() {
    let (two, three) = (["a", "b"], ["a", "b", "c"]);
    let recorded = fleet(&with_upstreams(&two), &two, &[]);
    let comparison = recorded.what_if(&with_upstreams(&three));
    let real = fleet(&with_upstreams(&three), &three, &[]);
    assert_near(comparison.current.all.admitted, recorded.waits.len() as u64);
    assert_near(comparison.proposed.all.admitted, real.waits.len() as u64);
    assert!(has_note(&comparison, r#"The new upstream "c" is taken"#));
    for (summary, count) in [(&comparison.observed, 2), (&comparison.proposed, 3)] {
        assert_eq!(summary.upstreams.len(), count);
        let each = summary.upstreams.iter().map(|it| it.calls.admitted);
        assert_eq!(each.sum::<u64>(), summary.all.admitted);
    }
    // The three are alike.
    let added = &comparison.proposed.upstreams[2];
    assert_near(added.calls.admitted, real.waits.len() as u64 / 3);
    assert_eq!(added.used[&dimension("requests")], added.calls.admitted);

    // With a cap that is large enough, it takes all that the others leave.
    let mut large = with_upstreams(&three);
    let requests = LimitName::new("large").unwrap();
    large.upstreams[2].provider_limits = vec![ProviderLimit {
        cap: Some(1200),
        ..ProviderLimit::new(requests, dimension("requests"), 60 * SECOND)
    }];
    assert_near(recorded.what_if(&large).proposed.all.admitted, 399);
}

#[test]
fn recorded_calls_keep_their_pins_and_what_they_avoid() {
    let (two, three) = (["a", "b"], ["a", "b", "c"]);
    let pinned = fleet(&with_upstreams(&two), &["a"], &[]);
    let comparison = pinned.what_if(&with_upstreams(&three));
    assert_eq!(comparison.proposed.upstreams[2].calls.admitted, 0);
    assert_near(comparison.proposed.all.admitted, pinned.waits.len() as u64);

    let avoiding = fleet(&with_upstreams(&two), &two, &["b"]);
    let same = avoiding.what_if(&with_upstreams(&two));
    assert_near(same.current.all.admitted, avoiding.waits.len() as u64);
    assert!(has_note(
        &avoiding.what_if(&with_upstreams(&[])),
        "it has no upstream for their calls"
    ));
}

#[test]
fn a_targets_first_upstreams_get_the_calls_that_were_not_routed() {
    let two = ["a", "b"];
    let comparison = fleet(&with_upstreams(&[]), &[], &[]).what_if(&with_upstreams(&two));
    let real = fleet(&with_upstreams(&two), &two, &[]);
    assert_near(comparison.proposed.all.admitted, real.waits.len() as u64);
}
