//! A restart changes no decision, and an upgrade loses no money.

use super::{Breach, NEWEST, Verdict, check, ensure};
use crate::log::{Log, brief};
use crate::units::target;
use weir_admission::{
    DecodeError, LedgerPage, Operation, Rules, State, SystemOperation, TakeLedger,
};

/// A snapshot takes far longer than an entry.
const RESTART_EVERY: usize = 24;
/// More than any scenario's ledger has.
const ROWS_MAX: usize = 1_000;
const OLDER: [Rules; 4] = [Rules::V1, Rules::V3, Rules::V4, Rules::V5];

/// A replica that often goes on from its snapshot has to answer as the one that made the log.
fn survives_restarts(log: &Log) -> Verdict {
    let [mut live, mut restarted] = [(); 2].map(|()| State::with_rules(log.rules));
    for (nth, entry) in log.entries.iter().enumerate() {
        let at = entry.now;
        let [expected, answers] = [&mut live, &mut restarted].map(|it| entry.apply_to(it));
        ensure(answers == expected, at, || {
            format!("after a restart, the answer is {}", brief(&answers))
        })?;
        let is_of_operator = entry
            .batch
            .iter()
            .any(|it| matches!(it, Operation::Admin(_)));
        if is_of_operator || nth % RESTART_EVERY == 0 || nth + 1 == log.entries.len() {
            let snapshot = restarted.encode();
            ensure(snapshot == live.encode(), at, || {
                "after a restart, the snapshot differs".into()
            })?;
            let breach = |error: DecodeError| Breach {
                at,
                what: error.to_string(),
            };
            restarted = State::decode(&snapshot).map_err(breach)?;
        }
    }
    Ok(())
}

/// The calls and the pico-USD in the ledger.
fn total(state: &State) -> (u64, i128) {
    let rows = state
        .ledger(&target(), 0, ROWS_MAX)
        .into_iter()
        .flat_map(|it| it.rows);
    rows.fold((0, 0), |(calls, amount), row| {
        let net = (row.settled + row.estimated) as i128 - row.refund as i128;
        (calls + row.calls, amount + net)
    })
}

fn keeps_the_ledger(log: &Log) -> Verdict {
    let mut state = State::with_rules(log.rules);
    for entry in &log.entries {
        let is_upgrade = matches!(
            entry.batch[..],
            [Operation::System(SystemOperation::Upgrade(_))]
        );
        let before = is_upgrade.then(|| total(&state));
        entry.apply_to(&mut state);
        // An entry may also sweep, and so book a call that has expired.
        if let Some(before) = before.filter(|_| entry.bookings.is_empty()) {
            let after = total(&state);
            ensure(before == after, entry.now, || {
                format!("the upgrade makes {after:?} of {before:?}")
            })?;
        }
    }
    let end = state.now();
    if let Some(LedgerPage { rows, takes, .. }) = state.ledger(&target(), 0, ROWS_MAX) {
        let take = TakeLedger {
            target: target(),
            number: takes + 1,
            rows,
        };
        state.apply(u64::MAX, end, &[take.into()]);
    }
    let left = state
        .ledger(&target(), 0, 1)
        .filter(|it| !it.rows.is_empty());
    ensure(left.is_none(), end.as_micros(), || {
        format!("the ledger keeps {left:?}")
    })
}

#[test]
fn a_restart_changes_no_decision() {
    check(150, NEWEST, survives_restarts);
}

#[test]
fn after_an_upgrade_a_snapshot_opens_and_the_whole_ledger_can_be_taken() {
    for older in OLDER {
        check(40, (older, Rules::NEWEST), |log| {
            survives_restarts(log).and_then(|()| keeps_the_ledger(log))
        });
    }
}
