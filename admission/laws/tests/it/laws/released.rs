//! Under the rules of a release, today's program answers and stores what the released one does.

use super::{Breach, Verdict, check, ensure};
use crate::log::Log;
use crate::units::target;
use weir_admission::{DecodeError, Rules, State};
use weir_proto::stored::encode_batch;
use weir_released::Replica;

/// A snapshot takes far longer than an entry, and a difference stays in the state.
const SNAPSHOT_EVERY: usize = 32;

fn decides_as_released(log: &Log) -> Verdict {
    let mut state = State::with_rules(log.rules);
    let mut released = Replica::decode(&state.encode()).unwrap();
    for (nth, entry) in log.entries.iter().enumerate() {
        let at = entry.now;
        let batch = encode_batch(entry.stamp(), &entry.batch).unwrap();
        let expected = (released.apply(entry.index, &batch)).map_err(|what| Breach { at, what })?;
        let answers = format!("{:?} {:?}", entry.apply_to(&mut state), state.bookings());
        // A policy now shows a key that the release lacks.
        let answers = answers.replace(", overdraft: false", "");
        ensure(answers == expected, at, || {
            format!("the release answers {expected}")
        })?;
        let notices = state.notices(&target(), (0, 100), state.now());
        let expected = released.chores(target().as_str());
        let chores = format!("{notices:?} {:?}", state.calendar_periods());
        ensure(chores == expected, at, || {
            format!("the release reads {expected}")
        })?;
        if nth % SNAPSHOT_EVERY == 0 || nth + 1 == log.entries.len() {
            let snapshot = released.encode();
            ensure(state.encode() == snapshot, at, || {
                "the release stores other bytes".into()
            })?;
            // Both go on from the snapshot now and then, as after a restart.
            if nth % (4 * SNAPSHOT_EVERY) == 0 {
                let what = |error: DecodeError| error.to_string();
                state = State::decode(&snapshot).map_err(|it| Breach { at, what: what(it) })?;
                // The release refuses a few of its own snapshots.
                released = Replica::decode(&snapshot).unwrap_or(released);
            }
        }
    }
    Ok(())
}

fn released_rules() -> impl DoubleEndedIterator<Item = Rules> {
    (1..=Replica::newest_rules()).map(|number| Rules::from_number(number).unwrap())
}

#[test]
fn the_newest_released_rules_are_unchanged() {
    let newest = released_rules().next_back().unwrap();
    check(400, (newest, newest), decides_as_released);
}

#[test]
fn older_rules_and_their_upgrades_are_unchanged() {
    let newest = released_rules().next_back().unwrap();
    for rules in released_rules().filter(|it| *it != newest) {
        // Rules with accounts have far more to get wrong.
        let seeds = if rules.has_accounts() { 120 } else { 20 };
        check(seeds, (rules, rules), decides_as_released);
        check(seeds / 2, (rules, newest), decides_as_released);
    }
}
