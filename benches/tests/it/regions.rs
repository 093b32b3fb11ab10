//! What a fleet in three regions gets from blocks.

use weir_admission::Rules;
use weir_benches::fleet::SECOND;
use weir_benches::fleet::regions::loads::{self, Table};
use weir_benches::fleet::regions::{Figures, Load};

/// Runs a load, which has to keep its caps.
fn run(table: Table, name: &str, alone_for: u64) -> Figures {
    let (_, load) = table.into_iter().find(|(row, _)| *row == name).unwrap();
    let seen = Load { alone_for, ..load }.run(1);
    assert!(seen.worst_window <= 1.0, "{name}: {seen:?}");
    seen
}

#[test]
fn below_the_cap_no_call_waits_for_another_region() {
    for name in ["85 % of the cap", "80 %, all far from home", "bursts"] {
        let seen = run(loads::steady(), name, 0);
        assert!(seen.local > 0.99, "{name}: {seen:?}");
    }
}

#[test]
fn above_the_cap_the_first_priority_starts_at_once_and_the_rest_is_shared_fairly() {
    for name in [
        "above the cap",
        "90 % of it far from home",
        "moves every 30 s",
        "tokens here, requests there",
    ] {
        let seen = run(loads::steady(), name, 0);
        assert_eq!(seen.first_wait_p95, 0, "{name}: {seen:?}");
        assert!(seen.used > 0.97 && seen.fairness > 0.97, "{name}: {seen:?}");
        assert!(seen.messages < 6.5, "{name}: {seen:?}");
    }
}

#[test]
fn a_region_that_is_cut_off_goes_on_only_if_it_may() {
    for name in ["cut off for 60 s", "no leader for 60 s"] {
        let [stops, goes_on] =
            [0, 120 * SECOND].map(|it| run(loads::faulty(), name, it).during_fault);
        assert!(stops < 0.05 && goes_on > 0.75, "{name}: {stops}, {goes_on}");
    }
}

#[test]
fn a_region_that_goes_on_alone_does_not_stall_the_others() {
    let pause = |rules| {
        let table = loads::faulty().into_iter();
        let table = table.map(|(name, load)| (name, Load { rules, ..load }));
        run(table.collect(), "cut off for 60 s", 120 * SECOND)
            .pause
            .unwrap()
    };
    let [before, now] = [Rules::V3, Rules::NEWEST].map(pause);
    assert!(before > 10 * SECOND && now < SECOND, "{before}, {now}");
}

#[test]
fn no_mix_of_faults_passes_the_cap() {
    for seed in 0..24 {
        let seen = loads::storm(seed).run(seed);
        assert!(seen.worst_window <= 1.0, "seed {seed}: {seen:?}");
    }
}
