//! The newest responses of a few workers, and what they agree on.
//!
//! One worker may have a wrong key, a broken proxy or a bug. So a claim is *confirmed* only when two reporters make it,
//! or the only one does, and numbers are medians.

use super::reported::Vote;
use crate::encoding::codec::{canonical, canonical_tags};
use crate::limits::{REPORTER_MEMORY, REPORTER_RESPONSES, REPORTERS_MAX};
use crate::types::time::Time;
use crate::{HoldCause, Micros};

/// What the rules keep of one response.
#[derive(Clone, Debug)]
pub(super) struct Report {
    pub(super) reporter: u64,
    /// That of its call.
    pub(super) start: Time,
    pub(super) received_at: Time,
    /// False if its caller passed on only an outcome, which says nothing against the readings of others.
    pub(super) has_headers: bool,
    pub(super) readings: Vec<Seen>,
    /// The hold that it asks for, by its end.
    pub(super) hold: Option<(Time, HoldCause)>,
    /// The id of the limit that a 429 is blamed on, because no reading explains it.
    pub(super) blamed: Option<u64>,
}

/// A reading, compared with our own use.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    /// The id of the limit that it is about.
    pub(super) id: u64,
    pub(super) limit: u64,
    pub(super) outside: u64,
}

/// The reports that count.
#[derive(Debug, Default)]
pub(super) struct Reporters {
    /// One for each of at most [`REPORTERS_MAX`] reporters, with its number among all responses.
    newest: Vec<(u64, Report)>,
    responses: u64,
    dissent: Option<Dissent>,
}

/// A reporter that says what the others do not confirm.
#[derive(Clone, Copy, Debug)]
struct Dissent {
    reporter: u64,
    since: Time,
    last: Time,
}

canonical!(Report {
    reporter,
    start,
    received_at,
    has_headers,
    readings,
    hold,
    blamed
});
canonical!(Seen { id, limit, outside });
canonical!(Reporters {
    newest,
    responses,
    dissent
});
canonical!(Dissent {
    reporter,
    since,
    last
});
canonical_tags!(HoldCause, "a cause of a hold" { RetryAfter = 0, Exhausted = 1, Unpaid = 2 });

/// Questions.
impl Reporters {
    pub(super) fn len(&self) -> usize {
        self.newest.len()
    }

    /// True if the end of any call was ever reported, with or without headers.
    pub(super) fn has_reports(&self) -> bool {
        self.responses > 0
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = &Report> {
        self.newest.iter().map(|(_, report)| report)
    }

    /// The number of reporters that confirm a claim.
    fn quorum(&self) -> usize {
        self.len().clamp(1, 2)
    }

    /// Number of reporters that could have readings.
    pub(super) fn with_headers(&self) -> usize {
        self.reports().filter(|it| it.has_headers).count()
    }

    /// The readings of the limit with this id, each with when it was received.
    pub(super) fn readings(&self, id: u64) -> impl Iterator<Item = (Time, &Seen)> {
        self.reports().filter_map(move |report| {
            let seen = report.readings.iter().find(|seen| seen.id == id)?;
            Some((report.received_at, seen))
        })
    }

    /// What they say of a limit; `None` if too few say anything. Of two middle values the generous one counts: too high
    /// a cap is soon refuted, and too low a one is not.
    pub(super) fn vote(&self, now: Time, id: u64, per: Micros) -> Option<Vote> {
        let (mut limits, mut outside): (Vec<_>, Vec<_>) = self
            .readings(id)
            .map(|(at, seen)| {
                (
                    seen.limit,
                    if now.since(at) < per { seen.outside } else { 0 },
                )
            })
            .unzip();
        let count = limits.len();
        limits.sort_unstable();
        outside.sort_unstable();
        let vote = Vote {
            limit: *limits.get(count / 2)?,
            outside: *outside.get(count.saturating_sub(1) / 2)?,
            is_alone: count == 1,
        };
        (count >= self.with_headers().min(2)).then_some(vote)
    }

    /// The longest hold that is confirmed.
    pub(super) fn hold(&self) -> Option<(Time, HoldCause)> {
        let mut holds: Vec<_> = self.reports().filter_map(|it| it.hold).collect();
        holds.sort_by_key(|(until, _)| *until);
        holds.into_iter().nth_back(self.quorum().saturating_sub(1))
    }

    /// True if the blame on a limit is confirmed by calls whose starts have `tested` it.
    pub(super) fn confirm_blame(&self, id: u64, tested: impl Fn(Time) -> bool) -> bool {
        let blames = |it: &&Report| it.blamed == Some(id) && tested(it.start);
        self.reports().filter(blames).count() >= self.quorum()
    }

    /// For how long one reporter has disagreed with the others.
    pub(super) fn outvoted_for(&self, now: Time) -> Micros {
        let current = self.dissent.filter(|it| !it.is_over(now));
        current.map_or(0, |it| it.last.since(it.since))
    }
}

/// Changes.
impl Reporters {
    /// Counts a report, unless those of later calls leave no place for it.
    pub(super) fn add(&mut self, now: Time, report: Report) {
        self.responses = self.responses.saturating_add(1);
        self.expire(now);
        let own = self.reports().position(|it| it.reporter == report.reporter);
        let oldest = || {
            let places = self.reports().enumerate();
            let oldest = places.min_by_key(|(_, it)| (it.start, it.reporter));
            oldest.filter(|_| self.len() >= REPORTERS_MAX)
        };
        let place = own.or_else(|| oldest().map(|(place, _)| place));
        match place.and_then(|place| self.newest.get_mut(place)) {
            Some((number, known)) if known.start > report.start => {
                // Its worker is alive, and only its calls end in another order than they started.
                if known.reporter == report.reporter {
                    *number = self.responses;
                }
            }
            Some(known) => *known = (self.responses, report),
            None => self.newest.push((self.responses, report)),
        }
    }

    /// Drops the reports of workers that have fallen silent, so that they do not outvote those that are left.
    pub(super) fn expire(&mut self, now: Time) {
        self.newest.retain(|(number, report)| {
            self.responses.saturating_sub(*number) <= REPORTER_RESPONSES
                && now.since(report.received_at) < REPORTER_MEMORY
        });
    }

    /// Forgets the holds that they have asked for.
    pub(super) fn forget_holds(&mut self) {
        self.newest.iter_mut().for_each(|(_, it)| it.hold = None);
    }

    /// Notes whether a reporter's last response `agrees` with what is believed. Only the one that has disagreed longest
    /// is tracked.
    pub(super) fn note_agreement(&mut self, now: Time, reporter: u64, agrees: bool) {
        self.dissent = match self.dissent.filter(|it| !it.is_over(now)) {
            Some(other) if other.reporter != reporter => Some(other),
            Some(_) | None if agrees => None,
            known => Some(Dissent {
                reporter,
                since: known.map_or(now, |it| it.since),
                last: now,
            }),
        };
    }
}

impl Dissent {
    fn is_over(&self, now: Time) -> bool {
        now.since(self.last) >= REPORTER_MEMORY
    }
}
