//! What one call was charged in its accounts.

use super::lease::Lease;
use super::positions::AccountPlace;
use super::route::AccountRoute;
use super::scope::AccountKey;
use crate::encoding::codec::canonical;
use crate::estimate::{Charge, Forecast};
use crate::ledger::Bill;
use crate::limits::HEARTBEATS_PER_TTL;
use crate::meters::{Passing, Start};
use crate::providers::{self, Party, Sent};
use crate::types::time::Time;
use crate::types::units::Units;
use crate::{Admitted, GrantId, LabelName, LabelValue, Labels, LimitName, Micros};

/// The record of what one granted call was charged in its accounts. The grant keeps it, so that the charges can be
/// corrected and the call's slots freed when the call ends.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Debits {
    pub(crate) labels: Labels,
    /// The hash of the tenant's name under the target's secret key.
    pub(crate) digest: u128,
    /// What the granted call was charged in each scoped limit that counted it, one entry for each limit.
    pub(in crate::accounts) list: Vec<Debit>,
    /// The places that the granted call had in the queues of its accounts. When the call ends, its tenant's turn in
    /// each of those queues is corrected by what it really used.
    pub(crate) places: Vec<AccountPlace>,
    /// When the grant loses its slots in limits on running calls unless a heartbeat comes; `None` if it never took any.
    pub(in crate::accounts) lease: Option<Lease>,
    /// When the grant ends unless a heartbeat comes; `None` unless it has a price, and its caller has promised heartbeats.
    pub(in crate::accounts) watch: Option<Lease>,
    pub(crate) bill: Option<Bill>,
    /// The first limit with `enforce = false` that would have made the call wait, if any.
    pub(in crate::accounts) would_hold: Option<LimitName>,
    /// The call's charge in the account that follows the provider's limits. `None` if it has none, or once a response
    /// or a refund has settled it.
    pub(in crate::accounts) provider: Option<providers::Debit>,
    /// `None` for a grant of rules that bill a call for its charge. It ends as it would have under those.
    pub(crate) basis: Option<Basis>,
    /// True if the rules have chosen the label `provider`, so that the caller has to be told.
    pub(in crate::accounts) is_routed: bool,
}

/// What a call is billed by, beside its prices.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Basis {
    /// The version of the policy that has admitted the call.
    pub(crate) policy_version: u64,
    /// The attempt, by which a report finds the call's booking.
    pub(crate) attempt: u64,
    /// What one call is expected to use.
    pub(crate) forecast: Forecast,
}

canonical!(Basis {
    policy_version,
    attempt,
    forecast
});

/// What one granted call was charged in one account of one scoped limit. It is kept so that the charge can be
/// corrected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Debit {
    /// The id of the limit that was charged.
    pub(crate) limit: u64,
    pub(crate) account: AccountKey,
    pub(crate) units: u64,
    /// The part of `units` above the call's lowest possible cost, which its release may refund. It is kept only for a
    /// fixed window, and is 0 once the grant has ended.
    pub(crate) refundable: u64,
    /// Lets a correction find this charge again: the creation time of the account's counter, which changes when an
    /// operator resets it, and the mark that [`Counter::charge`](super::counter::Counter::charge) returned.
    pub(crate) mark: (Time, u64),
}

canonical!(Debits {
    labels,
    digest,
    list,
    places,
    lease,
    bill,
    would_hold,
    provider; V5: basis, is_routed; V6: watch
});
canonical!(Debit {
    limit,
    account,
    units,
    refundable,
    mark
});

/// The details of a new grant, the permission to send one call, that are needed to charge it to its accounts.
#[derive(Clone, Copy)]
pub(crate) struct Granted<'a> {
    pub(crate) id: GrantId,
    pub(crate) start: Start,
    /// The grant's reply window: how long after its start the call may still be sent.
    pub(crate) window: Micros,
    /// The call's lowest possible cost in each dimension, if its caller gave a range (`cost` to `cost_max`); else
    /// `None`.
    pub(crate) least: Option<&'a Units>,
    /// What the shared limits do for small calls beside large ones.
    pub(crate) passing: Passing,
}

impl Debits {
    /// The record of a call that was sent without a grant, before its charges.
    pub(crate) fn of_ungated(route: &AccountRoute, bill: Option<Bill>, basis: Basis) -> Debits {
        Debits {
            labels: route.labels.clone(),
            digest: route.digest,
            bill,
            basis: Some(basis),
            ..Debits::default()
        }
    }

    /// The part that a correction needs once the call is over; `None` if there is nothing to correct.
    pub(crate) fn for_correction(self) -> Option<Debits> {
        (self.bill.is_some() || !self.list.is_empty()).then_some(Debits {
            places: Vec::new(),
            lease: None,
            watch: None,
            would_hold: None,
            provider: None,
            ..self
        })
    }

    /// The upstream that the rules have chosen for the call; `None` if it is not routed.
    pub(crate) fn upstream(&self) -> Option<&LabelValue> {
        (self.is_routed).then(|| self.labels.named(LabelName::PROVIDER))?
    }

    /// Fills in three fields of the answer to an admitted call: how often it must send a heartbeat to keep its slots (0
    /// if it has none), the first unenforced limit that would have made it wait, and its upstream.
    pub(crate) fn tell(&self, admitted: &mut Admitted) {
        admitted.extend_every = self.lease.map_or(0, |lease| lease.ttl / HEARTBEATS_PER_TTL);
        admitted.would_hold.clone_from(&self.would_hold);
        admitted.upstream = self.upstream().cloned();
    }

    pub(crate) fn is_leased_only_to(&self, grant: GrantId) -> bool {
        self.lease
            .iter()
            .chain(&self.watch)
            .all(|it| it.grant == grant)
    }

    /// When the grant ends unless a heartbeat comes; `None` unless it is watched.
    pub(crate) fn silent_at(&self) -> Option<Time> {
        self.watch?.until
    }

    /// For how long a watched call has run from its `start` at most, if it has ended with its heartbeats.
    pub(crate) fn heard_for(&self, start: Time) -> Option<Micros> {
        let Lease { ttl, until, .. } = self.watch?;
        Some(
            until?
                .since(start)
                .saturating_sub(ttl)
                .saturating_add(ttl / HEARTBEATS_PER_TTL),
        )
    }

    pub(crate) fn is_watched(&self) -> bool {
        self.watch.is_some()
    }

    pub(crate) fn holds_slots(&self) -> bool {
        self.lease.is_some_and(|lease| lease.until.is_some())
    }

    /// Describes one call of a prepaid grant to the provider account, which takes that call's response as a sample of
    /// `stands_for` calls. The grant stays charged. `None` if it has no charge in a provider account.
    pub(crate) fn sample<'a>(
        &self,
        start: Start,
        charge: &'a Charge,
        stands_for: u32,
    ) -> Option<Sent<'a>> {
        Some(Sent {
            debit: self.provider?,
            start,
            charge,
            late: None,
            stands_for,
            is_confined: false,
            party: Party::of(self.digest, &self.labels),
        })
    }

    /// Removes and returns the grant's charge in a provider account, so that it is settled only once; `None` if it has
    /// none left. `late` is an upper bound on how long after its `start` the call was sent, if known.
    pub(crate) fn take_sent<'a>(
        &mut self,
        start: Start,
        charge: &'a Charge,
        late: Option<Micros>,
    ) -> Option<Sent<'a>> {
        let sent = self.sample(start, charge, 1)?;
        self.provider = None;
        Some(Sent { late, ..sent })
    }
}
