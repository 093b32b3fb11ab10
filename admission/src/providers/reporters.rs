//! Keeps the newest response of each of a few workers, the *reporters*, and finds what they agree on.
//!
//! One worker may have a wrong key, a broken proxy or a bug. So a claim, such as a hold, is *confirmed* only when two
//! reporters make it, or when the only reporter does. For numbers, the median counts.

use super::reported::Vote;
use crate::encoding::codec::{canonical, canonical_tags};
use crate::limits::{REPORTER_MEMORY, REPORTER_RESPONSES, REPORTERS_MAX};
use crate::types::time::Time;
use crate::{HoldCause, Micros};

/// What the rules keep of one provider response that a worker has passed on.
#[derive(Clone, Debug)]
pub(super) struct Report {
    pub(super) reporter: u64,
    /// The start time of the call that got the response.
    pub(super) start: Time,
    pub(super) received_at: Time,
    /// False if the worker passed on only the call's outcome and no headers. Its lack of readings then does not count
    /// against the readings of others.
    pub(super) has_headers: bool,
    pub(super) readings: Vec<Seen>,
    /// The hold that the response asks for, as its end and its cause.
    pub(super) hold: Option<(Time, HoldCause)>,
    /// For a 429 that no reading explains, the id of the limit that it is blamed on.
    pub(super) blamed: Option<u64>,
}

/// One reading of a response, matched with a limit: the size that the provider reports, and the outside use that
/// follows from it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    /// The id of the account's limit that the reading is about.
    pub(super) id: u64,
    pub(super) limit: u64,
    pub(super) outside: u64,
}

/// The newest reports of a provider account, which vote on its limits and holds.
#[derive(Debug, Default)]
pub(super) struct Reporters {
    /// The newest report of each of at most [`REPORTERS_MAX`] reporters. Each comes with the value that `responses` had
    /// at the reporter's last response, which tells when it has fallen silent.
    newest: Vec<(u64, Report)>,
    /// The number of responses that the account has ever got.
    responses: u64,
    dissent: Option<Dissent>,
}

/// A reporter whose responses disagree with what is believed, and the times of its first and its last such response.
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

/// Methods that read the reports.
impl Reporters {
    pub(super) fn len(&self) -> usize {
        self.newest.len()
    }

    /// True if the account has ever got a report of a call's end, with or without headers.
    pub(super) fn has_reports(&self) -> bool {
        self.responses > 0
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = &Report> {
        self.newest.iter().map(|(_, report)| report)
    }

    /// The number of reporters that must make a claim to confirm it: two, or one if there is no second reporter.
    fn quorum(&self) -> usize {
        self.len().clamp(1, 2)
    }

    /// The number of reporters whose newest report had response headers, and so could have had readings.
    pub(super) fn with_headers(&self) -> usize {
        self.reports().filter(|it| it.has_headers).count()
    }

    /// Each reporter's newest reading of the limit with this id, with the time at which it was received.
    pub(super) fn readings(&self, id: u64) -> impl Iterator<Item = (Time, &Seen)> {
        self.reports().filter_map(move |report| {
            let seen = report.readings.iter().find(|seen| seen.id == id)?;
            Some((report.received_at, seen))
        })
    }

    /// The median size and outside use that the reporters have read for the limit with this id; `None` if too few have
    /// a reading. Outside use that was read more than a period (`per`) ago counts as 0.
    ///
    /// Of two middle values the more generous one counts, because a 429 soon corrects a cap that is too high, and
    /// nothing corrects one that is too low.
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

    /// The longest hold that enough reporters ask for to confirm it, as its end and its cause.
    pub(super) fn hold(&self) -> Option<(Time, HoldCause)> {
        let mut holds: Vec<_> = self.reports().filter_map(|it| it.hold).collect();
        holds.sort_by_key(|(until, _)| *until);
        holds.into_iter().nth_back(self.quorum().saturating_sub(1))
    }

    /// True if enough reporters blame a 429 on the limit with this id. Only calls for whose start `tested` is true
    /// count, so that 429s from before the last cut are ignored.
    pub(super) fn confirm_blame(&self, id: u64, tested: impl Fn(Time) -> bool) -> bool {
        let blames = |it: &&Report| it.blamed == Some(id) && tested(it.start);
        self.reports().filter(blames).count() >= self.quorum()
    }

    /// For how long one reporter has kept disagreeing with what the others confirm; 0 if none does.
    pub(super) fn outvoted_for(&self, now: Time) -> Micros {
        let current = self.dissent.filter(|it| !it.is_over(now));
        current.map_or(0, |it| it.last.since(it.since))
    }
}

/// Methods that change the reports.
impl Reporters {
    /// Stores a report in place of its reporter's previous one, or of the oldest one if the list is full. It is dropped
    /// if the report that it would replace is about a later call.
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
                // Keep the report on the later call, but note that its worker is alive. Its calls have merely ended in
                // another order than they started.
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

    /// Removes the requests for a hold from all reports, so that they cannot confirm a new hold after this one has
    /// ended.
    pub(super) fn forget_holds(&mut self) {
        self.newest.iter_mut().for_each(|(_, it)| it.hold = None);
    }

    /// Records whether a reporter's latest response `agrees` with what is believed. Only one disagreeing reporter is
    /// tracked at a time: the first, until it agrees again or falls silent.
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
