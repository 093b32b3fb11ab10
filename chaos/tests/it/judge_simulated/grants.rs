//! Caps, the life of a grant, and what a caller may send.

use super::harness::Judged;
use super::workload::{HEALTHY, Run};
use weir_admission::{
    AdmitOutcome, Amounts, CancelOutcome, Outcome, ReleaseOutcome, ReportOutcome, WorkerOutcome,
};
use weir_chaos::judge::Check;
use weir_chaos::workload::record::CrowdCall;
use weir_client::Mode;
use weir_kit::history::Basis;

#[test]
fn windows_and_buckets_that_are_too_full() {
    for mode in [None, Some(Mode::Closed), Some(Mode::Open)] {
        HEALTHY.finds(Check::CapByArrivals, |run| {
            run.sends(mode).for_each(|it| it.at_us /= 3)
        });
    }
    HEALTHY.finds(Check::CapByArrivals, |run| {
        *run.sends(None)
            .last()
            .unwrap()
            .costs
            .get_mut("tokens")
            .unwrap() = 400
    });
    HEALTHY.finds(Check::CapByCharges, |run| {
        run.entries_from(0)
            .for_each(|it| it.stamp_us -= it.stamp_us / 20)
    });
}

#[test]
fn second_effects_and_places() {
    HEALTHY.finds(Check::OneEffect, |run| {
        run.calls(None)
            .next()
            .unwrap()
            .arrivals
            .extend_from_within(..)
    });
    HEALTHY.finds(Check::OneEffect, |run| {
        run.replace_outcomes(
            &Outcome::Worker(WorkerOutcome::Report(ReportOutcome::Already)),
            &Outcome::Worker(WorkerOutcome::Report(ReportOutcome::Charged)),
        )
    });
    HEALTHY.finds(Check::OneEffect, |run| {
        run.change_outcomes(|position, outcome| {
            if let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) = outcome
            {
                admitted.grant = Some(position);
            }
        })
    });
    HEALTHY.finds(Check::OnePlace, |run| {
        run.change_outcomes(|position, outcome| {
            if let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred))) = outcome
            {
                deferred.ticket = Some(position.index);
            }
        })
    });
}

#[test]
fn grants_that_end_wrongly() {
    let applied = Outcome::Worker(WorkerOutcome::Release(ReleaseOutcome::Applied.into()));
    for (old, new) in [
        (
            &Outcome::Worker(WorkerOutcome::Release(ReleaseOutcome::Already.into())),
            &applied,
        ),
        (
            &Outcome::Worker(WorkerOutcome::Release(ReleaseOutcome::Unknown.into())),
            &applied,
        ),
        (
            &applied,
            &Outcome::Worker(WorkerOutcome::Release(ReleaseOutcome::Unknown.into())),
        ),
        (
            &Outcome::Worker(WorkerOutcome::Cancel(CancelOutcome::Stale)),
            &Outcome::Worker(WorkerOutcome::Cancel(CancelOutcome::GrantRefunded)),
        ),
    ] {
        HEALTHY.finds(Check::GrantEndsOnce, |run| run.replace_outcomes(old, new));
    }
}

#[test]
fn charges_that_do_not_add_up() {
    HEALTHY.finds(Check::AllOrNothing, |run| {
        run.change_outcomes(|_, outcome| {
            if let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) = outcome
            {
                let (dimension, units) = admitted.charged.iter().next().unwrap();
                admitted.charged = Amounts::new(vec![(dimension.clone(), units)]).unwrap();
            }
        })
    });
    for error in [-1, 1] {
        HEALTHY.finds(Check::UseAddsUp, |run| {
            // In several entries: the judge cannot be exact in one in which a charge is about to expire.
            let used = run.entries_from(100).flat_map(|it| &mut it.used);
            let tokens = used.filter_map(|(_, limits)| limits.get_mut(1));
            for tokens in tokens.take(10) {
                *tokens = tokens.saturating_add_signed(error);
            }
        });
    }
}

#[test]
fn sends_that_nothing_allowed() {
    let closed = Some(Mode::Closed);
    HEALTHY.finds(Check::SentInTime, |run| {
        run.sends(closed).last().unwrap().sent_us += 50_000
    });
    HEALTHY.finds(Check::SentInTime, |run| {
        run.sends(None).last().unwrap().sent_us -= 100_000
    });
    HEALTHY.finds(Check::SentInTime, |run| {
        run.sends(Some(Mode::Open))
            .for_each(|it| it.basis = Basis::Granted)
    });
    HEALTHY.finds(Check::OutageMode, |run| {
        run.sends(Some(Mode::Open)).nth(5).unwrap().basis = Basis::Ungated
    });
    HEALTHY.finds(Check::OutageMode, |run| {
        run.sends(closed).last().unwrap().basis = Basis::Ungated
    });
    HEALTHY.finds(Check::OutageMode, |run| {
        run.calls(Some(Mode::Open))
            .for_each(|it| it.mode = Some(Mode::Local))
    });
}

#[test]
fn calls_that_go_out_ungated_beside_a_quorum() {
    let never_cut_off = |run: &mut Run| run.setting.quorum_lives_until = run.setting.end;
    HEALTHY.finds(Check::GatedWithQuorum, never_cut_off);
    HEALTHY.finds(Check::GatedWithQuorum, |run| {
        run.record.crowd.push(CrowdCall {
            sent_us: 9_000_000,
            at_us: 9_000_000,
            is_ungated: true,
        })
    });
}
