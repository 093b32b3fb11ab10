//! Three simulated regions. The bench `regions` runs more seeds, longer loads and real processes.

use std::ops::Range;
use std::time::Duration;
use weir_chaos::regions::Region::{Au, Eu, Us};
use weir_chaos::regions::{Fault, Figures, Layout, Load, Plan, Region, in_simulation};

fn seconds(range: Range<u64>) -> Range<Duration> {
    Duration::from_secs(range.start)..Duration::from_secs(range.end)
}

/// Figures and leaders of a run, in which the cap must hold.
fn play(plan: &Plan, measured: Range<Duration>) -> (Figures, Vec<Region>) {
    let run = in_simulation(plan).unwrap();
    let figures = run.starts.figures(plan, measured);
    println!("{plan:?}\n{figures:?}\nled in {:?}", run.leaders);
    assert!(figures.worst_window <= 1.0);
    (figures, run.leaders)
}

/// 600 calls a minute.
fn by_the_minute(end_s: u64) -> Plan {
    Plan {
        cap: 600,
        per: Duration::from_secs(60),
        end: Duration::from_secs(end_s),
        ..Plan::calm(Layout::Central, Load::Even)
    }
}

#[test]
fn the_first_priority_starts_on_blocks_while_the_others_share_the_rest() {
    let (figures, _) = play(&by_the_minute(240), seconds(120..240));
    assert!(figures.first_local >= 0.9);
    assert!(figures.cap_used >= 0.95);
    assert!(figures.fairness >= 0.97);
}

#[test]
#[ignore = "simulates for long; .ci/nightly runs it"]
fn the_cap_holds_through_faults_and_is_used_again() {
    let plan = Plan::stormy(1);
    let (figures, _) = play(&plan, plan.end - 2 * plan.per..plan.end);
    assert!(figures.cap_used >= 0.9);
    assert!(figures.by_region.iter().all(|calls| *calls >= 100));
}

#[test]
#[ignore = "simulates for long; .ci/nightly runs it"]
fn a_region_that_is_cut_off_goes_on_only_if_it_may() {
    // Connected, it makes about 100 calls in 30 s.
    for (alone_for, expected) in [(0, 0..3), (60, 60..120)] {
        let plan = Plan {
            alone_for: Duration::from_secs(alone_for),
            faults: vec![(seconds(85..125), Fault::Cut(Au))],
            ..by_the_minute(140)
        };
        let [.., calls] = play(&plan, seconds(95..125)).0.by_region;
        assert!(expected.contains(&calls));
    }
}

#[test]
#[ignore = "simulates for long; .ci/nightly runs it"]
fn the_leader_follows_the_policy_or_else_the_demand() {
    for (home, expected) in [(Some(Eu), [Us, Eu]), (None, [Us, Au])] {
        let plan = Plan {
            home,
            end: Duration::from_secs(110),
            ..Plan::calm(Layout::Spread, Load::Far)
        };
        let (_, leaders) = play(&plan, seconds(20..110));
        assert!(leaders.ends_with(&expected));
    }
}

#[test]
#[ignore = "simulates for long; .ci/nightly runs it"]
fn the_cap_holds_for_prepaid_calls_while_the_policy_and_the_leader_change() {
    // Bursts begin every 17 s from 20 s on. The second has the changes of policy, and the next two a fault each. Two
    // more follow, since the far region gets only a few grants in one.
    let plan = Plan {
        prepays: true,
        home: None,
        faults: vec![
            (seconds(56..60), Fault::Leader(Eu)),
            (seconds(73..78), Fault::Held(Au)),
        ],
        end: Duration::from_secs(110),
        ..Plan::calm(Layout::Spread, Load::Below)
    };
    let run = in_simulation(&plan).unwrap();
    assert!(run.leaders.contains(&Eu), "{:?}", run.leaders);
    let [all, last] = [0, 88].map(|from| run.prepayers.figures(Duration::from_secs(from)));
    println!("{all:?}\n{last:?}");
    assert!((0.8..=1.0).contains(&all.worst_window));
    assert!(last.by_library.iter().all(|calls| *calls >= 100));
    assert!(all.by_node.iter().all(|calls| *calls > 0));
}
