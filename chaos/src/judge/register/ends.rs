//! Enters releases, extensions, cancels and reports.

use super::money::FirstReports;
use super::{At, Charge, Entered, Register, Status, require};
use crate::judge::Check;
use crate::judge::logs::Position;
use weir_admission::limits::RELEASED_MEMORY;
use weir_admission::{
    AskName, CancelOutcome, Extend, ExtendOutcome, Release, ReleaseOutcome, Released, Report,
    ReportOutcome,
};

impl<'a> Register<'a> {
    /// These targets are judged before any grant expires.
    fn open_grant(&mut self, grant: Position) -> Option<&mut Charge<'a>> {
        self.charges
            .get_mut(&grant)
            .filter(|it| it.status == Status::Open)
    }

    pub(super) fn release(&mut self, at: At, release: &'a Release, released: Released) -> Entered {
        self.end_grant(at, release, released)?;
        let charge = self.charges.get(&release.grant);
        let charge = charge.filter(|_| released.outcome != ReleaseOutcome::Unknown);
        require(
            charge.is_none_or(|it| it.may_cost(released.price)),
            Check::LedgerAddsUp,
            "a release names a wrong price",
        )
    }

    fn end_grant(&mut self, at: At, release: &'a Release, released: Released) -> Entered {
        let is_applied = released.outcome == ReleaseOutcome::Applied;
        let Some(charge) = self.open_grant(release.grant) else {
            return require(
                !is_applied,
                Check::GrantEndsOnce,
                "a grant that is not held is released",
            );
        };
        require(
            is_applied,
            Check::GrantEndsOnce,
            "a grant has ended by itself",
        )?;
        charge.note_activity(at, release.sent_late);
        charge.response = release.response.as_deref();
        charge.booked = released.price;
        charge.settle(at, release.outcome, &release.actual);
        Ok(())
    }

    pub(super) fn extend(&mut self, at: At, extend: &Extend, outcome: ExtendOutcome) -> Entered {
        let was_held = self
            .open_grant(extend.grant)
            .map(|it| it.note_activity(at, extend.sent_late))
            .is_some();
        let is_extended = matches!(outcome, ExtendOutcome::Extended { .. });
        require(
            was_held == is_extended,
            Check::GrantEndsOnce,
            "exactly the grants that are held can be extended",
        )
    }

    pub(super) fn cancel(&mut self, at: At, name: &'a AskName, outcome: CancelOutcome) -> Entered {
        let admission = self.admission(at, &name.admission_id);
        if matches!(outcome, CancelOutcome::Nothing | CancelOutcome::Stale) {
            return Ok(());
        }
        // A refunded grant may be that of an earlier attempt, while a newer one waits.
        if outcome == CancelOutcome::PlaceDropped {
            admission.place = None;
        }
        let (attempt, charge) = self.attempt(&name.admission_id, name.attempt);
        let is_newest = name.ask >= attempt.ask;
        attempt.ask = name.ask;
        if outcome == CancelOutcome::PlaceDropped {
            return require(
                is_newest,
                Check::OnePlace,
                "a cancel drops the place of a later ask",
            );
        }
        let charge = charge.filter(|it| it.status == Status::Open);
        charge
            .ok_or((Check::GrantEndsOnce, "a grant that is not held is refunded"))?
            .end(Status::Refunded, at.now_us);
        require(
            is_newest,
            Check::GrantEndsOnce,
            "a cancel refunds the grant of a later ask",
        )
    }

    pub(super) fn report(
        &mut self,
        at: At,
        report: &'a Report,
        outcome: ReportOutcome,
        first_reports: &FirstReports<'_>,
    ) -> Entered {
        let admission = self.admission(at, &report.admission_id);
        admission.is_reported = true;
        // The place is dropped, unless it is another attempt's.
        admission.place = admission.place.map(|(ticket, _)| (ticket, at.now_us));
        let (attempt, charge) = self.attempt(&report.admission_id, report.attempt);
        // A node reports an ungated answer that was lost too. If the attempt has ended as not sent, that is the last word.
        if outcome == ReportOutcome::Already && charge.as_ref().is_some_and(|it| it.is_returned) {
            return Ok(());
        }
        let charge = charge.filter(|it| it.status != Status::Refunded);
        if outcome != ReportOutcome::Charged {
            let charge = charge.ok_or((Check::OneEffect, "a reported call is never charged"))?;
            if charge.status == Status::Open && outcome == ReportOutcome::Settled {
                charge.settle(at, report.outcome, &report.actual);
            }
            return Ok(());
        }
        let is_kept =
            |it: &Charge<'_>| it.status == Status::Reported && it.rules.corrects_bookings();
        let is_first = charge.is_none_or(|it| !is_kept(it) && at.now_us >= attempt.known_until_us);
        attempt.charge = Some(at.position);
        attempt.known_until_us = at.now_us + RELEASED_MEMORY;
        let mut charge = Charge::reported(at, report, self.policy);
        charge.accounts = self.accounts_of(at, charge.caller);
        let overtaken = self.overtaken_policy(&charge, report, first_reports);
        charge.priced_by = overtaken.unwrap_or(self.policy);
        self.charges.insert(at.position, charge);
        require(
            is_first,
            Check::OneEffect,
            "a reported call is charged twice",
        )
    }
}
