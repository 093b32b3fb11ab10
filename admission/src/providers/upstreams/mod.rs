//! What routing needs to know of the provider accounts of upstreams: whether they work, how large they are, and how full.

mod breaker;
mod party;
mod silence;

pub(super) use breaker::Breaker;
pub(crate) use breaker::Circuit;
pub(crate) use party::Party;

use super::limit::Followed;
use super::reporters::Report;
use super::setup::Name;
use super::{AccountKey, ProviderAccountState, Providers, Sent, scaled};
use crate::estimate::Bounds;
use crate::limits::PROVIDER_USUAL_PERIOD;
use crate::types::time::Time;
use crate::types::units::{Units, at};
use crate::{
    DimensionName, LabelName, LabelValue, Labels, ProviderCounts, Response, UpstreamUse, Verdict,
};
use breaker::Trial;

/// The part of a cap that is used, in millionths.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fullness(u64);

impl Fullness {
    pub(crate) fn of(used: u64, cap: u64) -> Fullness {
        Fullness(used.saturating_mul(1_000_000).checked_div(cap).unwrap_or(0))
    }
}

/// The size of an account's tightest limit in some dimensions, without what outside use or overload take of it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Size {
    /// True if neither the policy nor the provider names a cap or a start, so that this is only how far the search has got.
    is_searched: bool,
    /// Units in a minute; at least 1.
    per_minute: u64,
}

/// The dimensions that give an account's size in tokens. Some providers limit only input and output apart, and input is then
/// the larger part.
const TOKENS: [&str; 2] = [DimensionName::TOKENS, DimensionName::INPUT_TOKENS];

/// The lesser of the caps that the policy and the provider name for a limit.
fn named_cap(limit: &Followed) -> Option<u64> {
    let caps = limit.known.cap.into_iter().chain(limit.reported.limit);
    caps.min()
}

fn per_minute(limit: &Followed, cap: u64) -> u64 {
    scaled(cap, PROVIDER_USUAL_PERIOD, limit.known.per).max(1)
}

impl Providers {
    /// A key that stands for the model in these labels at all upstreams; 0 if the policy has no provider.
    pub(crate) fn model_key(&self, labels: &Labels) -> AccountKey {
        self.key_for(None, labels)
    }

    /// The key of the account of an upstream for the model in these labels; 0 if the policy has no provider.
    pub(crate) fn upstream_key(&self, upstream: &LabelValue, labels: &Labels) -> AccountKey {
        self.key_for(Some(upstream.clone()), labels)
    }

    fn key_for(&self, provider: Option<LabelValue>, labels: &Labels) -> AccountKey {
        let model = labels.named(LabelName::MODEL).cloned();
        let setup = self.following.0.as_ref();
        setup.map_or(0, |it| it.key(&it.rename(Name { provider, model })))
    }

    /// True if the label `provider` names an upstream of the policy.
    #[inline]
    pub(crate) fn names_upstream(&self, labels: &Labels) -> bool {
        let setup = self.following.0.as_ref().filter(|it| it.has_upstreams());
        setup.is_some_and(|it| it.is_upstream(labels.named(LabelName::PROVIDER)))
    }

    /// Counts a call that could not connect, which this worker has reported. Returns the key of its account, if that is an
    /// upstream's.
    pub(crate) fn note_unreachable(
        &mut self,
        now: Time,
        sent: Sent<'_>,
        reporter: u64,
    ) -> Option<AccountKey> {
        let setup = self.following.0.as_ref()?;
        let mut accounts = self.accounts.iter_mut();
        let account = accounts.find(|it| it.id == sent.debit.account)?;
        (setup.is_upstream(account.name.provider.as_ref())).then_some(())?;
        let report = Report {
            reporter,
            is_confined: sent.is_confined,
            start: sent.start.at,
            received_at: now,
            has_headers: false,
            readings: Vec::new(),
            hold: None,
            blamed: None,
            is_fault: true,
        };
        account.reporters.add(now, report);
        let trial = Trial {
            party: sent.is_confined.then_some(sent.party),
            ..trial_of(sent)
        };
        (account.breaker).fail(now, trial, account.reporters.confirm_fault());
        Some(account.key)
    }

    /// Sums up the accounts of an upstream. `waiting` gives the number of calls that wait for an account. The share and the
    /// slots are left to the caller.
    pub(crate) fn upstream_use(
        &self,
        now: Time,
        name: &LabelValue,
        waiting: impl Fn(AccountKey) -> u64,
    ) -> UpstreamUse {
        let is_own = |it: &&ProviderAccountState| it.name.provider.as_ref() == Some(name);
        let own = || self.accounts.iter().filter(is_own);
        let sum = |of: &dyn Fn(&ProviderAccountState) -> Option<u64>| {
            own().filter_map(of).reduce(u64::saturating_add)
        };
        let health = own().map(|it| it.breaker.health(it.sole_user)).max();
        UpstreamUse {
            name: name.clone(),
            health: health.unwrap_or_default(),
            held_for: own().map(|it| it.held_for(now)).max().unwrap_or(0),
            waiting: sum(&|it| Some(waiting(it.key))).unwrap_or(0),
            requests: sum(&|it| it.last_minute(now, DimensionName::REQUESTS)).unwrap_or(0),
            tokens: sum(&|it| it.last_minute(now, DimensionName::TOKENS)).unwrap_or(0),
            share_permille: 0,
            requests_cap: sum(&|it| Some(it.size(&[DimensionName::REQUESTS])?.per_minute)),
            tokens_cap: sum(&|it| Some(it.size(&TOKENS)?.per_minute)),
            slots: None,
        }
    }
}

fn trial_of(sent: Sent<'_>) -> Trial {
    Trial {
        party: Some(sent.party),
        is_confined: sent.is_confined,
        start: sent.start.at,
    }
}

impl ProviderAccountState {
    /// Whether the account takes the routed calls of this party.
    pub(crate) fn circuit(&self, now: Time, party: Party) -> Circuit {
        self.breaker.circuit(now, party)
    }

    /// True if the account is held, or down for some tenant.
    pub(crate) fn is_stalled(&self, now: Time) -> bool {
        self.held_for(now) > 0 || !self.breaker.is_up()
    }

    /// How full the fullest limit would be with these units.
    pub(crate) fn fullness(&self, now: Time, units: &Units) -> Fullness {
        let each = self.bounded().map(|limit| {
            let used = limit.meter.used(now).saturating_add(at(units, limit.index));
            Fullness::of(used, limit.meter.rates().0)
        });
        each.max().unwrap_or_default()
    }

    /// True if this account would count a call with the `stated` bounds for the charge that it has at the `other` one. Money
    /// depends on the upstream's prices, so that is never certain of an account that counts any.
    pub(crate) fn charges_like(&self, other: &ProviderAccountState, stated: &Bounds) -> bool {
        let is_money = |it: &Followed| it.known.dimension.as_str() == DimensionName::MICRO_USD;
        let mut bounds = stated.lower.iter().zip(&stated.upper).enumerate();
        !self.limits.iter().any(is_money)
            && bounds.all(|(index, (lower, upper))| {
                lower == upper || self.charging(index, *upper) == other.charging(index, *upper)
            })
    }

    /// All that a reservation and an estimate ask of an account, in an open dimension with this `upper` bound. No estimate
    /// exceeds that bound, so all caps above it have the same effect.
    fn charging(&self, index: usize, upper: u64) -> ([bool; 3], u64) {
        let reserves = |it: &Followed| it.index == index && it.counts_reservations();
        let reservations = [
            self.limits.iter().any(reserves),
            self.has_limit(index, |has_cap, _| has_cap),
            self.has_limit(index, |_, counts| counts == ProviderCounts::Reservation),
        ];
        let largest = self.largest_fitting(index).min(upper.saturating_add(1));
        (reservations, largest)
    }

    /// The tightest cap on tokens that the policy or the provider names, in a minute; at least 1. A `start_cap` is none.
    pub(crate) fn named_tokens_cap(&self) -> Option<u64> {
        let limits = (self.bounded()).filter(|it| TOKENS.contains(&it.known.dimension.as_str()));
        let caps = limits.filter_map(|it| Some(per_minute(it, named_cap(it)?)));
        caps.min()
    }

    fn size(&self, dimensions: &[&str]) -> Option<Size> {
        let is_meant = |it: &&Followed| dimensions.contains(&it.known.dimension.as_str());
        let sizes = self.bounded().filter(is_meant).map(|limit| {
            let named = named_cap(limit);
            Size {
                is_searched: named.or(limit.known.start_cap).is_none(),
                per_minute: per_minute(limit, named.unwrap_or(limit.search.found)),
            }
        });
        sizes.min()
    }

    /// The use in the limit by the minute that every account has in this dimension.
    fn last_minute(&self, now: Time, dimension: &str) -> Option<u64> {
        let mut limits = self.limits.iter();
        let limit = limits.find(|it| {
            it.known.per == PROVIDER_USUAL_PERIOD && it.known.dimension.as_str() == dimension
        });
        limit.map(|it| it.meter.used(now))
    }

    /// Records that a call of this party was granted as a probe, with this `start`.
    pub(crate) fn note_probe(&mut self, now: Time, party: Party, start: Time) {
        self.breaker.probed(now, party, start);
    }

    /// Lets the breaker wait for the answer to a call of this party.
    #[inline]
    pub(crate) fn await_answer(&mut self, party: Party, start: Time) {
        self.breaker.silence.watch(party, start);
    }

    /// Tells the breaker that no answer to a call will come.
    pub(super) fn forgo_answer(&mut self, sent: Sent<'_>) {
        self.breaker.silence.withdraw(sent.party, sent.start.at);
    }

    /// Lets the breaker count a response that the reporters already have, and whose report `is_fault`.
    pub(super) fn judge(&mut self, now: Time, sent: Sent<'_>, response: &Response, is_fault: bool) {
        // A call also counts as failed if its caller has given it up, so that verdict proves no answer.
        if response.verdict == Verdict::Failed {
            self.forgo_answer(sent);
        } else {
            self.breaker.silence.answered(sent.start.at);
        }
        if response.verdict == Verdict::Ok {
            self.breaker.succeed(trial_of(sent));
            // A confined caller could make the calls of others look overdue, and a prepaid grant's time is not a call's.
            if !sent.is_confined && sent.charge.calls == 0 {
                self.breaker.silence.learn(now.since(sent.start.at));
            }
        } else if response.is_fault {
            (self.breaker).fail(now, trial_of(sent), self.reporters.confirm_fault());
        } else if is_fault {
            (self.breaker).throttle(now, trial_of(sent), self.reporters.confirm_fault());
        }
    }
}
