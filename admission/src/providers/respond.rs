//! Updates a provider account when a call ends: settles the call's charge, and learns from the provider's response.

use super::account::ProviderAccountState;
use super::limit::{Followed, Origin};
use super::reporters::{Report, Seen};
use super::setup::Setup;
use super::{AccountKey, Debit, Party, Providers};
use crate::estimate::Charge;
use crate::limits::UNITS_MAX;
use crate::meters::Start;
use crate::types::time::Time;
use crate::types::units::at;
use crate::{DimensionName, HoldCause, LabelValue, Micros, Reading, Response, Rules, Verdict};
use std::collections::BTreeSet;

/// A response's rate-limit headers explain its 429 if a limit had less left than the call's cost plus the limit divided
/// by this number. The slack is needed because the provider estimates the cost differently than we do.
const NEARLY_SPENT_PART: u64 = 64;

/// For how long a model is not paused by billing errors of the provider's other models, after a call to it has
/// succeeded during such a pause. It may be a free model.
const PAID_MEMORY: Micros = 3_600_000_000;

/// A call that was charged to a provider account, with what is needed to correct that charge when it ends: where and
/// what it was charged, its start, and how late it was sent.
#[derive(Clone, Copy)]
pub(crate) struct Sent<'a> {
    pub(crate) debit: Debit,
    pub(crate) start: Start,
    pub(crate) charge: &'a Charge,
    /// How long after its start the call was sent, if the caller has said so.
    pub(crate) late: Option<Micros>,
    /// The number of calls that this call's response represents. It is 1, except for a prepaid grant (one grant for
    /// many calls), whose caller passes on one response as a sample of several.
    pub(crate) stands_for: u32,
    /// See [`Billing::is_confined`](crate::Billing::is_confined).
    pub(crate) is_confined: bool,
    pub(crate) party: Party,
}

impl Sent<'_> {
    /// The time up to which our own use is summed, to compare it with the provider's count in this call's response.
    /// That is the call's start, but for a prepaid grant (one for many calls) the end of its window. Its response is
    /// from one of its last calls, and by then later grants have begun, whose use must not be mistaken for that of
    /// others.
    fn read_at(&self) -> Time {
        let within = self.start.within.filter(|_| self.charge.calls > 0);
        self.start.at.after(within.unwrap_or(0))
    }
}

impl Providers {
    /// Settles a call's charge by the provider's response, and updates the account's limits and hold from that
    /// response. If `counts` is false, the charge is refunded. Returns the keys of the accounts that have changed,
    /// which for a billing error include the provider's other models.
    pub(crate) fn respond(
        &mut self,
        now: Time,
        sent: Sent<'_>,
        response: &Response,
        counts: bool,
        rules: Rules,
    ) -> Vec<AccountKey> {
        let position = self
            .accounts
            .iter()
            .position(|it| it.id == sent.debit.account);
        let account = position.and_then(|position| self.accounts.get_mut(position));
        let Some((account, setup)) = account.zip(self.following.0.as_ref()) else {
            return Vec::new();
        };
        let was_unpaid = account.hold.is_unpaid(now);
        // Settle only an ordinary call here. A prepaid grant is settled by its steps, which report the sums of all its
        // calls.
        if sent.charge.calls == 0 {
            let counted = counts.then_some((response, rules));
            account.settle(now, sent, counted);
            if response.verdict != Verdict::Ok {
                // A confined caller could delay all others by large calls that cost it nothing. So could any tenant, for a whole
                // period, by a call that is larger than the limit.
                let is_oversized = response.verdict == Verdict::TooLarge && rules.confines_pauses();
                let most = if sent.is_confined || is_oversized {
                    1
                } else {
                    u64::MAX
                };
                account.keep_pace(now, sent, counted, most);
            }
        }
        account.record_response(now, sent, response, setup, rules);
        let (key, provider) = (account.key, account.name.provider.clone());
        let mut changed = vec![key];
        let is_paid = was_unpaid && account.paid_at == Some(now);
        let unpaid_for = account.hold.is_unpaid(now).then(|| account.hold.left(now));
        let unpaid_for =
            unpaid_for.filter(|_| response.verdict == Verdict::Unpaid && self.is_unpaid(&provider));
        // A billing error holds all models of the provider, except those whose probe has lately succeeded. A successful
        // probe ends all these holds.
        let others = self.accounts.iter_mut();
        for other in others.filter(|it| it.key != key && it.name.provider == provider) {
            let is_exempt = other.paid_at.is_some_and(|at| now.since(at) < PAID_MEMORY);
            match unpaid_for {
                None if is_paid && other.hold.is_unpaid(now) => other.end_hold(),
                Some(left) if !is_exempt && !other.hold.is_unpaid(now) => {
                    other.hold.extend(now, (now.after(left), HoldCause::Unpaid));
                }
                Some(_) | None => continue,
            }
            changed.push(other.key);
        }
        changed
    }

    /// True if a billing error of this provider is confirmed: the newest responses of two workers show one, on any of
    /// its models, or that of the only worker does. It is also true if no response is stored.
    fn is_unpaid(&self, provider: &Option<LabelValue>) -> bool {
        let accounts = self
            .accounts
            .iter()
            .filter(|it| it.name.provider == *provider);
        let (mut all, mut unpaid) = (BTreeSet::new(), BTreeSet::new());
        for report in accounts.flat_map(|account| account.reporters.reports()) {
            all.insert((report.reporter, report.is_confined));
            if matches!(report.hold, Some((_, HoldCause::Unpaid))) {
                unpaid.insert((report.reporter, report.is_confined));
            }
        }
        let trusted = |of: &BTreeSet<(u64, bool)>| of.iter().filter(|(_, it)| !it).count();
        unpaid.len() >= all.len().min(2) || trusted(&unpaid) >= trusted(&all).clamp(1, 2)
    }
}

/// Methods that settle the charge of a call.
impl ProviderAccountState {
    /// The limits that a grant was charged to: those that already existed when the debit was made.
    pub(super) fn debited(&mut self, debit: Debit) -> impl Iterator<Item = &mut Followed> {
        let limits = self.limits.iter_mut();
        limits.filter(move |limit| limit.id < debit.limits_end)
    }

    /// Tells the limits that counted a call how late after its start it was really sent. They then stop counting it for
    /// the extra time by which it might have been later still. Returns the account's key.
    pub(crate) fn confirm(&mut self, now: Time, sent: Sent<'_>) -> AccountKey {
        for limit in self.debited(sent.debit) {
            let meters = &mut limit.meter.meters;
            meters.confirm(now, sent.start, sent.charge, sent.late);
        }
        self.key
    }

    /// Refunds the whole charge of a call, as when it was never sent. Returns the account's key.
    pub(crate) fn refund(&mut self, now: Time, sent: Sent<'_>) -> AccountKey {
        self.settle(now, sent, None);
        self.forgo_answer(sent);
        self.key
    }

    /// Delays the next start by the time that the refunded units of a failed call, up to `most`, would have taken at the limit's pace.
    /// Otherwise the next call would start at once, and the more calls the provider refused, the more it would get.
    fn keep_pace(
        &mut self,
        now: Time,
        sent: Sent<'_>,
        response: Option<(&Response, Rules)>,
        most: u64,
    ) {
        for limit in self.debited(sent.debit) {
            let charged = at(&sent.charge.units, limit.index);
            let counted = response.map_or(0, |(it, rules)| limit.counted(it, charged, rules));
            limit
                .meter
                .delay(now, charged.saturating_sub(counted).min(most));
        }
    }

    /// Replaces a call's charge in each limit by what the provider has counted according to its response. Without a
    /// response, the whole charge is refunded. A call that the provider refused is not recorded as served.
    fn settle(&mut self, now: Time, sent: Sent<'_>, response: Option<(&Response, Rules)>) {
        let Sent { start, charge, .. } = sent;
        for limit in self.debited(sent.debit) {
            let charged = at(&charge.units, limit.index);
            let counted = response.map_or(0, |(it, rules)| limit.counted(it, charged, rules));
            let meters = &mut limit.meter.meters;
            match response {
                Some(_) => meters.settle(now, start, charge, &[counted; _], sent.late),
                None => meters.refund(now, start, charge),
            }
            let is_served = response.is_some_and(|(it, _)| !it.verdict.is_refusal());
            let served = if is_served { counted } else { 0 };
            let (per, running) = (limit.known.per, charge.at(limit.index).cost.units);
            limit.history.replace(now, per, start.at, running, served);
        }
    }
}

impl Followed {
    /// The units that this limit finally counts for a call that was `charged` these units and got this response: the
    /// use that the response names, or else the charge. It is at least the charge if the response is partial. So it is
    /// for a success if the provider counts reservations, unless its headers show a lower total use.
    fn counted(&self, response: &Response, charged: u64, rules: Rules) -> u64 {
        let counted = response.counted.get(&self.known.dimension);
        if response.is_partial {
            counted.unwrap_or(0).max(charged)
        } else if self.counts_reservations() && response.verdict == Verdict::Ok {
            // Headers alone must not lift a cap of the policy, whatever the provider has counted.
            let is_typed = self.known.cap.is_some() && rules.keeps_unnamed_use_under_typed_caps();
            counted
                .unwrap_or(if is_typed { charged } else { 0 })
                .max(charged.min(self.shown_use(response)))
        } else {
            counted.unwrap_or(charged)
        }
    }

    /// The provider's total count in this limit's dimension, the call's own part included, as a response's rate-limit
    /// headers show it: the lowest if there are several, and `u64::MAX` if none. It bounds what the provider has
    /// reserved for the call.
    fn shown_use(&self, response: &Response) -> u64 {
        let readings = response.readings.iter();
        let own = readings.filter(|reading| reading.dimension == self.known.dimension);
        let used = own.filter_map(|it| {
            Some(
                it.limit
                    .saturating_sub(it.remaining?)
                    .saturating_add(it.rounding),
            )
        });
        used.min().unwrap_or(u64::MAX)
    }

    /// True if a response's `reading` of this limit shows less left than the call's `cost` plus a small slack, which
    /// explains a 429. If it does not say what is left, our own use in the period before `start` is taken off its size.
    fn is_spent(&self, reading: &Reading, start: Time, cost: u64) -> bool {
        let per = self.known.per;
        let ours = || self.history.between(per, start.before(per), start);
        let remaining = reading.remaining;
        let remaining = remaining.unwrap_or_else(|| reading.limit.saturating_sub(ours()));
        let slack = reading
            .rounding
            .saturating_add(reading.limit / NEARLY_SPENT_PART);
        remaining < cost.saturating_add(slack)
    }
}

impl Verdict {
    fn is_refusal(self) -> bool {
        !matches!(self, Verdict::Ok | Verdict::Failed)
    }
}

/// Methods that learn from responses.
impl ProviderAccountState {
    /// Adds a response to the reporters' vote, and updates the hold, the backoff and the caps by the result.
    fn record_response(
        &mut self,
        now: Time,
        sent: Sent<'_>,
        response: &Response,
        setup: &Setup,
        rules: Rules,
    ) {
        let (start, is_ok) = (sent.start.at, response.verdict == Verdict::Ok);
        self.last_used = now;
        self.is_proven |= is_ok;
        let is_slow = setup
            .slow_after
            .is_some_and(|it| response.headers_after > it);
        // A probe is expected to fail. If it lowered the pace, an upstream that returns would have no room for the next one.
        if (response.verdict == Verdict::Overloaded || is_slow)
            && !self.breaker.is_probe(sent.party, start)
        {
            self.backoff
                .count_bad(response.reporter, start, sent.stands_for);
        }
        let report = self.report(now, sent, response, setup, rules);
        if report.has_headers {
            self.last_response = Some(now);
        }
        self.reporters.add(now, report.clone());
        if setup.is_upstream(self.name.provider.as_ref()) {
            self.judge(now, sent, response, report.is_fault);
        }
        let is_contradicted = || self.reporters.hold().is_some_and(|(until, _)| until > now);
        if is_ok && self.hold.is_tested_by(now, start) && !(sent.is_confined && is_contradicted()) {
            if self.hold.is_unpaid(now) {
                self.paid_at = Some(now);
            }
            self.end_hold();
        } else if let Some(hold) = report.hold.and(self.reporters.hold()) {
            self.hold.extend(now, hold);
        }
        for limit in &mut self.limits {
            let search = limit.search;
            if self
                .reporters
                .confirm_blame(limit.id, |it| search.has_tested(it))
            {
                limit.cut(now);
            }
        }
        let lengthenings = rules
            .forgets_reset_use()
            .then(|| self.lengthenings(&report));
        self.forget_misread(&report);
        self.update(now, setup);
        for seen in lengthenings.into_iter().flatten() {
            self.forget_reset_use(now, start, response, seen);
        }
        self.open_total(now, setup);
        let agrees = self.agrees_with(now, &report);
        self.reporters.note_agreement(now, report.reporter, agrees);
    }

    fn report(
        &mut self,
        now: Time,
        sent: Sent<'_>,
        response: &Response,
        setup: &Setup,
        rules: Rules,
    ) -> Report {
        let start = sent.start.at;
        let (mut readings, mut is_explained) = (Vec::new(), false);
        for reading in &response.readings {
            let Some(limit) = self.limit_of(now, reading, &readings, setup) else {
                continue;
            };
            limit.read_as = (reading.window, reading.counts);
            // Assume no outside use if the call started more than a period ago. The history no longer has all of our
            // own use before that start, so it would look like outside use.
            let outside = if now.since(start) <= limit.known.per {
                limit.read_outside_use(reading, sent.read_at(), rules)
            } else {
                0
            };
            let used = reading.limit.saturating_sub(reading.remaining.unwrap_or(0));
            let counted = used.saturating_add(reading.rounding);
            readings.push(Seen {
                id: limit.id,
                limit: reading.limit,
                outside,
                counted: if rules.forgets_reset_use() {
                    counted
                } else {
                    0
                },
            });
            let named = response.dimension.as_ref();
            is_explained |= response.verdict == Verdict::Throttled
                && named.is_none_or(|it| *it == reading.dimension)
                && limit.is_spent(
                    reading,
                    sent.read_at(),
                    at(&sent.charge.of_one(), limit.index),
                );
        }
        // The 429 of a probe does not cut a cap. A probe is expected to fail, and the hold has kept our use far below
        // any limit.
        let is_probe = self.hold.is_tested_by(now, start);
        let is_unexplained = response.verdict == Verdict::Throttled && !is_explained && !is_probe;
        let is_failure = is_unexplained && rules.avoids_refusing_upstreams();
        let cuts = is_unexplained && !(is_failure && self.breaker.is_probe(sent.party, start));
        Report {
            reporter: response.reporter,
            is_confined: sent.is_confined,
            start,
            received_at: now,
            has_headers: response.headers_after > 0 || !response.readings.is_empty(),
            readings,
            hold: hold_for(now, response, setup.hold_max),
            blamed: cuts.then(|| self.blamed(now, response, rules)).flatten(),
            is_fault: (is_failure || (response.is_fault && response.verdict != Verdict::Ok))
                && setup.is_upstream(self.name.provider.as_ref()),
        }
    }

    /// The id of the account's limit that a 429 is blamed on: the one with the shortest period in the dimension that
    /// the response names, or else in requests, or in tokens if there were too few requests. `None` if there is no such limit.
    fn blamed(&self, now: Time, response: &Response, rules: Rules) -> Option<u64> {
        let shortest = |dimension: &str| {
            let limits = self.limits.iter();
            let limits = limits.filter(|it| it.known.dimension.as_str() == dimension);
            limits.min_by_key(|it| it.known.per)
        };
        let named = response.dimension.as_ref().map(DimensionName::as_str);
        let guessed = || {
            let requests = shortest(DimensionName::REQUESTS)?;
            // With a low start, the cap on tokens was found on the way up.
            let tokens = shortest(DimensionName::TOKENS).filter(|it| {
                let is_unknown = it.origin == Origin::Usual && it.reported.limit.is_none();
                rules.starts_quickly()
                    && is_unknown
                    && requests.is_cleared(now)
                    && it.is_suspect(now)
            });
            tokens.or(Some(requests))
        };
        named.and_then(shortest).or_else(guessed).map(|it| it.id)
    }

    /// Removes the low default cap on total tokens per minute once the provider has reported separate limits on input
    /// and output tokens. The cap stays if the policy names it, the provider reports it, or a 429 has lowered it.
    fn open_total(&mut self, now: Time, setup: &Setup) {
        let is_in = |limit: &Followed, name| limit.known.dimension.as_str() == name;
        let is_reported = |name| {
            self.limits
                .iter()
                .any(|it| is_in(it, name) && it.reported.limit.is_some())
        };
        if !is_reported(DimensionName::INPUT_TOKENS) || !is_reported(DimensionName::OUTPUT_TOKENS) {
            return;
        }
        let is_searched = |it: &&mut Followed| {
            let is_unknown = it.reported.limit.is_none() && !it.search.was_cut();
            it.origin == Origin::Usual
                && is_in(it, DimensionName::TOKENS)
                && is_unknown
                && !it.is_open()
        };
        if let Some(total) = self.limits.iter_mut().find(is_searched) {
            total.search.found = UNITS_MAX;
            self.update(now, setup);
        }
    }

    /// True if a worker's response agrees with the account's state: it asks for a hold (a pause) only if one is in
    /// force, and gives each limit the size that the account has accepted.
    fn agrees_with(&self, now: Time, report: &Report) -> bool {
        let is_believed = |seen: &Seen| {
            let mut limits = self.limits.iter();
            limits.any(|it| it.id == seen.id && it.reported.limit == Some(seen.limit))
        };
        (report.hold.is_none() || self.hold.cause(now).is_some())
            && report.readings.iter().all(is_believed)
    }
}

/// The pause of all calls that a response asks for, as its end and its cause. It lasts the wait that the response
/// names, at most `hold_max`; a spent quota or a billing error without a wait gets `hold_max`. `None` for a 429 without
/// a wait, for any other verdict (an overload's wait is only for its caller), or if `hold_max` is 0.
fn hold_for(now: Time, response: &Response, hold_max: Micros) -> Option<(Time, HoldCause)> {
    let named = Some(response.wait).filter(|wait| *wait > 0);
    let (wait, cause) = match response.verdict {
        Verdict::Throttled => (named?, HoldCause::RetryAfter),
        Verdict::Exhausted => (named.unwrap_or(hold_max), HoldCause::Exhausted),
        Verdict::Unpaid => (named.unwrap_or(hold_max), HoldCause::Unpaid),
        Verdict::Ok | Verdict::Failed | Verdict::Overloaded | Verdict::TooLarge => return None,
    };
    (hold_max > 0).then(|| (now.after(wait.min(hold_max)), cause))
}
