//! Keeps the newest response of each of a few workers, the *reporters*, and finds what they agree on.
//!
//! One worker may have a wrong key, a broken proxy or a bug. So a claim, such as a hold, is *confirmed* only when two
//! reporters make it, or when the only reporter does. For numbers, the median counts.
//!
//! A confined reporter can confirm a claim, but not undo one: what the others would confirm without it stays confirmed.

use super::reported::Vote;
use crate::encoding::codec::{canonical, canonical_tags};
use crate::limits::{REPORTER_MEMORY, REPORTER_RESPONSES, REPORTERS_MAX};
use crate::types::time::Time;
use crate::{HoldCause, Micros};

/// What is kept of one provider response that a worker (the reporter) has passed on: the limits that it describes, the
/// pause that it asks for, and the limit on which its 429 is blamed.
#[derive(Clone, Debug)]
pub(super) struct Report {
    pub(super) reporter: u64,
    /// See [`Billing::is_confined`](crate::Billing::is_confined).
    pub(super) is_confined: bool,
    /// The start time of the call that got the response.
    pub(super) start: Time,
    pub(super) received_at: Time,
    /// False if the worker passed on only the call's outcome and no headers. That it names no limits then does not
    /// count against the limits that other workers name.
    pub(super) has_headers: bool,
    pub(super) readings: Vec<Seen>,
    /// The pause of all calls that the response asks for, as its end and its cause; `None` if it asks for none.
    pub(super) hold: Option<(Time, HoldCause)>,
    /// For a 429 that the response's rate-limit headers do not explain, the id of the provider account's limit that it
    /// is blamed on. Otherwise `None`, also for a trial call during a hold.
    pub(super) blamed: Option<u64>,
    /// True after a [fault](crate::Response::is_fault), or a 429 that nothing explains. Always false unless the account is an upstream's.
    pub(super) is_fault: bool,
}

/// What one response says of one limit of a provider account: the limit's id, the size that the provider reports, and
/// the estimated units of it that callers outside this target use.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    /// The id of the provider account's limit that this part of a response describes.
    pub(super) id: u64,
    pub(super) limit: u64,
    pub(super) outside: u64,
    /// The most units that the provider had counted against the limit when the call arrived. It is the limit's whole size if the
    /// response does not say what remains, and 0 before version 5 of the rules.
    pub(super) counted: u64,
}

/// The newest provider response of each of a few workers (the reporters) for one model. Limits and pauses are taken
/// from what they agree on, so that one broken worker cannot mislead all.
#[derive(Debug, Default)]
pub(super) struct Reporters {
    /// The newest response of each of at most [`REPORTERS_MAX`] workers. The number with it is the account's total of
    /// responses when that worker last reported, which shows how many have come from others since.
    newest: Vec<(u64, Report)>,
    /// The number of responses that the account has ever got. That of a confined reporter counts only if it is the first.
    responses: u64,
    dissent: Option<Dissent>,
}

/// A worker whose responses disagree with the accepted limits or hold of a provider account, and the times of its first
/// and its last such response.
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
    blamed; V5: is_confined, is_fault
});
canonical!(Seen { id, limit, outside; V5: counted });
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

    /// The groups that can each confirm a hold or a 429: all reporters, and those that are not confined. With each comes the
    /// number that must agree, which is two, or one if the group has fewer.
    fn groups(&self) -> [(impl Iterator<Item = &Report>, usize); 2] {
        [true, false].map(|is_all| {
            let group = || self.reports().filter(move |it| is_all || !it.is_confined);
            (group(), group().count().clamp(1, 2))
        })
    }

    /// The number of workers whose newest kept response came with headers, and so could have described limits.
    pub(super) fn with_headers(&self) -> usize {
        self.reports().filter(|it| it.has_headers).count()
    }

    /// What each worker's newest response says of the limit with this id, with the time at which it was received.
    /// Responses that do not describe that limit are left out.
    pub(super) fn readings(&self, id: u64) -> impl Iterator<Item = (Time, &Seen)> {
        self.reports().filter_map(move |report| {
            let seen = report.readings.iter().find(|seen| seen.id == id)?;
            Some((report.received_at, seen))
        })
    }

    /// The medians, over the workers' newest responses, of the size of the limit with this id and of its outside use
    /// (by callers outside this target). Such use counts as 0 if it was read a period (`per`) ago or more. `None` if no
    /// response describes the limit, or only one although several have headers.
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

    /// The end and the cause of the pause that the workers' newest responses confirm: the second longest that they ask
    /// for, or that of the only worker. `None` if too few ask for one.
    pub(super) fn hold(&self) -> Option<(Time, HoldCause)> {
        let confirmed = self.groups().into_iter().filter_map(|(group, quorum)| {
            let mut holds: Vec<_> = group.filter_map(|it| it.hold).collect();
            holds.sort_by_key(|(until, _)| *until);
            holds.into_iter().nth_back(quorum.saturating_sub(1))
        });
        confirmed.max_by_key(|(until, _)| *until)
    }

    /// True if the newest responses of two workers, or of the only one, blame a 429 on the limit with this id. Only
    /// calls for whose start `tested` is true count, so that 429s from before the cap was last lowered are ignored.
    pub(super) fn confirm_blame(&self, id: u64, tested: impl Fn(Time) -> bool) -> bool {
        let blames = |it: &&Report| it.blamed == Some(id) && tested(it.start);
        (self.groups().into_iter()).any(|(group, quorum)| group.filter(blames).count() >= quorum)
    }

    /// True if the newest responses of two workers, or of the only one, show that the upstream has failed.
    pub(super) fn confirm_fault(&self) -> bool {
        let mut groups = self.groups().into_iter();
        groups.any(|(group, quorum)| group.filter(|it| it.is_fault).count() >= quorum)
    }

    /// For how long one worker's responses have kept disagreeing with the accepted limits or hold, from its first such
    /// response to its last. It is 0 if none does, or if the last is [`REPORTER_MEMORY`] old.
    pub(super) fn outvoted_for(&self, now: Time) -> Micros {
        let current = self.dissent.filter(|it| !it.is_over(now));
        current.map_or(0, |it| it.last.since(it.since))
    }
}

/// Methods that change the reports.
impl Reporters {
    /// Stores a response in place of the same worker's previous one. A new worker's is added, or replaces the one with
    /// the oldest call if [`REPORTERS_MAX`] are stored. It is dropped if the one that it would replace is about a later
    /// call.
    pub(super) fn add(&mut self, now: Time, report: Report) {
        // A confined reporter must not make the others' responses expire by a flood of its own.
        let counts = !report.is_confined || self.responses == 0;
        self.responses = self.responses.saturating_add(counts.into());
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

    /// Drops a worker's stored response once it is [`REPORTER_MEMORY`] old, or once more than [`REPORTER_RESPONSES`]
    /// responses have come from others since. So workers that have fallen silent do not outvote those that are left.
    pub(super) fn expire(&mut self, now: Time) {
        self.newest.retain(|(number, report)| {
            self.responses.saturating_sub(*number) <= REPORTER_RESPONSES
                && now.since(report.received_at) < REPORTER_MEMORY
        });
    }

    /// Clears the request for a hold (a pause of all calls) in every stored response, so that these cannot confirm a
    /// new hold after the present one has ended.
    pub(super) fn forget_holds(&mut self) {
        self.newest.iter_mut().for_each(|(_, it)| it.hold = None);
    }

    /// Records whether a worker's latest response `agrees` with the accepted limits and hold, so that operators can see
    /// a worker that is outvoted. Only one is tracked at a time: the first, until it agrees again or falls silent.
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
