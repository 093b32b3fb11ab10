//! What callers sent, against what they were allowed to.

use super::logs::Position;
use super::register::{Admission, Charge, Register, Registers};
use super::{Check, Findings, Promises, Run, Violation, judge};
use crate::workload::record::micros;
use crate::workload::targets::{LOCAL_SHARE_PPM, UNGATED_AFTER};
use weir_admission::limits::RELEASED_MEMORY;
use weir_client::Mode;
use weir_kit::history::{Arrival, Basis, End, RecordedCall};
use weir_kit::stats::worst_window;

pub(super) fn check(run: &Run<'_>, registers: &Registers<'_>, found: &mut Findings) {
    let promises = Promises {
        all_served: true,
        ..Promises::default()
    };
    for violation in judge(&run.record.history, &promises) {
        let is_unserved = matches!(violation, Violation::NeverServed { .. });
        if let Violation::NeverServed { admission, .. } = &violation
            && may_wait_for_a_late_reset(run, admission)
        {
            continue;
        }
        found.add(
            if is_unserved {
                Check::AllServed
            } else {
                Check::OneEffect
            },
            violation.to_string(),
        );
    }
    for call in run
        .record
        .history
        .calls
        .iter()
        .filter(|call| call.end == End::Rejected)
    {
        found.add(
            Check::Expected,
            format!("{} fits, but was rejected", call.admission),
        );
    }
    for call in run
        .record
        .history
        .calls
        .iter()
        .filter(|call| call.is_refused)
    {
        if admission_of(registers, call).is_some_and(|it| it.is_granted) {
            found.add(
                Check::RefusedNeverHappens,
                format!(
                    "{} was granted, but told that nothing happened",
                    call.admission
                ),
            );
        }
    }
    for (call, sent) in run.record.history.arrivals() {
        if let Some((check, what)) = objection(run, registers, call, sent) {
            found.add(
                check,
                format!("{} was sent at {} us {what}", call.admission, sent.sent_us),
            );
        }
    }
    if let Some(at_us) = registers
        .get(run.targets.lenient.as_str())
        .and_then(|it| over_local_share(run, it))
    {
        found.add(
            Check::OutageMode,
            format!("more than the local share was sent in the period from {at_us} us"),
        );
    }
}

/// Clocks that go back can make a fixed window last two periods, which is beyond the end of the run.
fn may_wait_for_a_late_reset(run: &Run<'_>, admission: &str) -> bool {
    let mut calls = run.record.history.calls.iter();
    !run.setting.clocks_are_right
        && calls.any(|it| it.admission == admission && it.target == run.targets.hosted)
}

/// What the log has of a call.
pub(super) fn admission_of<'a>(
    registers: &'a Registers<'_>,
    call: &'a RecordedCall,
) -> Option<&'a Admission> {
    registers
        .get(call.target.as_str())?
        .admissions
        .get(call.admission.as_bytes())
}

/// The grant under which a call was sent. The library does not name it, but uses the last that it got.
pub(super) fn grant_of<'a>(
    register: &'a Register<'_>,
    call: &RecordedCall,
    sent: &Arrival,
) -> Option<(Position, &'a Charge<'a>)> {
    let grant = match sent.basis {
        Basis::Grant((_, index, offset)) => Position { index, offset },
        Basis::Granted => {
            let grants = register
                .admissions
                .get(call.admission.as_bytes())?
                .grants
                .iter();
            // A straggling ask may get one more when the call is long forgotten.
            grants
                .rev()
                .find(|(_, applied_us)| *applied_us < sent.sent_us + RELEASED_MEMORY)?
                .0
        }
        Basis::Ungated => return None,
    };
    Some((grant, register.charges.get(&grant)?))
}

fn objection(
    run: &Run<'_>,
    registers: &Registers<'_>,
    call: &RecordedCall,
    sent: &Arrival,
) -> Option<(Check, String)> {
    if sent.basis == Basis::Ungated {
        let mode = call.mode?;
        let is_allowed = mode != Mode::Closed
            && sent.sent_us >= answered_after_us(run, call) + micros(UNGATED_AFTER);
        return (!is_allowed).then(|| {
            (
                Check::OutageMode,
                format!("without a grant, in mode {mode:?}"),
            )
        });
    }
    let grant = registers
        .get(call.target.as_str())
        .and_then(|it| grant_of(it, call, sent));
    let Some((grant, charge)) = grant.filter(|(_, it)| it.permits_a_call()) else {
        return Some((Check::SentInTime, "under no grant that is charged".into()));
    };
    // A tick between caller and leader, and one between that and the replica that applied first.
    let slack_us = 2 * micros(run.setting.tick);
    let first_us = match sent.basis {
        Basis::Grant(_) => charge.starts_after_us.saturating_sub(slack_us),
        // The grant that `grant_of` takes for the library's may be a later one.
        Basis::Granted | Basis::Ungated => 0,
    };
    let last_us = charge.started_by_us + charge.within_us + slack_us;
    (!(first_us..=last_us).contains(&sent.sent_us)).then(|| {
        (
            Check::SentInTime,
            format!(
                "under a grant of entry {} that was good from {first_us} to {last_us} us",
                grant.index
            ),
        )
    })
}

/// A time after which the client of this call still got an answer: when its last granted call began. A client that may
/// send ungated has one worker, and is the only one in its mode.
fn answered_after_us(run: &Run<'_>, call: &RecordedCall) -> u64 {
    let granted = run
        .record
        .history
        .arrivals()
        .filter(|(other, sent)| other.mode == call.mode && sent.basis == Basis::Granted);
    let began_us = granted.map(|(other, _)| other.asked_us);
    began_us
        .filter(|at_us| *at_us < call.asked_us)
        .max()
        .unwrap_or(0)
}

/// In any period the local mode starts at most three quarters of its share, and a quarter or one call.
fn over_local_share(run: &Run<'_>, register: &Register<'_>) -> Option<u64> {
    let limit = register.policy.limits.first()?;
    let quarter_ppm = limit.cap * u64::from(LOCAL_SHARE_PPM) / 4;
    let allowed = (3 * quarter_ppm + quarter_ppm.max(1_000_000)) / 1_000_000;
    let local = run
        .record
        .history
        .arrivals()
        .filter(|(call, sent)| call.mode == Some(Mode::Local) && sent.basis == Basis::Ungated);
    let worst = worst_window(local.map(|(_, sent)| (sent.sent_us, 1)), limit.per);
    (worst.units > allowed).then_some(worst.from)
}
