//! The laws, one in each file, and the loop that tries a law on many seeds.

mod books;
mod harmless;
mod released;
mod stored;
mod waiting;

use crate::fleet::play;
use crate::log::Log;
use crate::scenario::Scenario;
use weir_admission::{Micros, Rules};

/// Scenarios that begin and end under the newest rules.
pub(crate) const NEWEST: (Rules, Rules) = (Rules::NEWEST, Rules::NEWEST);
/// The last entries that a failure prints. The first one, with the policy, is printed too.
const ENTRIES_SHOWN: usize = 400;

/// What a log has done against a law, and when.
struct Breach {
    at: Micros,
    what: String,
}

type Verdict = Result<(), Breach>;

fn ensure(holds: bool, at: Micros, what: impl FnOnce() -> String) -> Verdict {
    if holds {
        Ok(())
    } else {
        Err(Breach { at, what: what() })
    }
}

/// The seeds in `LAW_SEEDS`, or else the `usual` number of them.
pub(crate) fn seeds(usual: u64) -> Vec<u64> {
    let text = std::env::var("LAW_SEEDS").unwrap_or_else(|_| format!("0..{usual}"));
    let number = |it: &str| {
        it.trim()
            .parse::<u64>()
            .expect("LAW_SEEDS is like 7,100..200")
    };
    let ranges = text.split(',').map(|part| match part.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => number(part)..number(part) + 1,
    });
    ranges.flatten().collect()
}

/// Fails unless a `law` holds in the scenario of each seed, under these first and last `rules`.
fn check(usual_seeds: u64, rules: (Rules, Rules), law: impl Fn(&Log) -> Verdict) {
    let breach = |scenario: &Scenario| law(&play(scenario)).err();
    let mut failed = seeds(usual_seeds);
    failed.retain(|seed| breach(&Scenario::draw(*seed, rules)).is_some());
    let Some(seed) = failed.first() else {
        return;
    };
    let (mut scenario, mut tried) = (Scenario::draw(*seed, rules), 0);
    // Each round goes on where the last one has succeeded, since what comes before is probably still needed.
    loop {
        let mut smaller = Vec::from_iter(scenario.smaller().into_iter().enumerate());
        let start = tried.min(smaller.len());
        smaller.rotate_left(start);
        match smaller.into_iter().find(|(_, it)| breach(it).is_some()) {
            Some(found) => (tried, scenario) = found,
            None => break,
        }
    }
    let log = play(&scenario);
    let Breach { at, what } = law(&log).unwrap_err();
    let before = &log.entries[1..log.entries.partition_point(|it| it.now <= at).max(1)];
    let shown = &before[before.len().saturating_sub(ENTRIES_SHOWN)..];
    let shown = String::from_iter(shown.iter().map(|entry| entry.to_string()));
    let (first, at) = (&log.entries[0], crate::log::seconds(at));
    panic!("{first}{shown}\nunder {rules:?}, at {at}: {what}\nthese seeds fail: {failed:?}");
}
