//! The asks of one key that are under way: when to send another, for how many calls, and when to pause.
//!
//! While no limit binds, one ask covers a validity, and is sent shortly before the cached grants end. Once the cluster defers or cuts
//! an ask, grants are small, and capacity goes to whoever is queued when it comes. A tenant with two asks queued would
//! get two grants for each round trip, whatever its weight. So the key then keeps its whole demand in the queue.
//!
//! After a refusal for overload, a key has one ask at a time until one is decided.

use super::demand::Demand;
use super::{Costs, PrepaidKey};
use crate::limits::{
    PREPAID_ASKS_MAX, PREPAID_ASKS_MIN, PREPAID_CALLS_MAX, PREPAID_CONTENDED_US,
    PREPAID_LEAD_MIN_US, PREPAID_PAUSE_MAX_US, PREPAID_PAUSE_US, PREPAID_VALIDITIES_AHEAD_MAX,
};
use std::collections::BTreeMap;
use weir_admission::Micros;
use weir_admission::limits::UNITS_MAX;
use weir_proto::v1::AdmitRequest;

/// Identifies an ask among those of its cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AskId(u64);

/// An ask for a prepaid grant. Repeat it while it is deferred, and tell the cache how it ends.
#[derive(Debug)]
pub struct Ask {
    /// Identifies the ask when its end is passed back.
    pub id: AskId,
    /// The request, without id, attempt and numbers. Give it an admission id that nothing else has.
    pub request: AdmitRequest,
}

/// Why an ask has brought no prepaid grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The answer was an ordinary grant: calls like this are not prepaid.
    Ordinary,
    /// The ask was rejected, failed, or was given up.
    Failed,
}

/// An ask without its last answer.
pub(super) struct Pending {
    calls: u32,
    pub(super) costs: Costs,
    sent_at: Micros,
    /// The ask's estimated start, once it was deferred.
    pub(super) expected_at: Option<Micros>,
    /// True if the ask was under way during a pause for overload, so that its time is no round trip.
    was_held_up: bool,
}

#[derive(Default)]
pub(super) struct Asks {
    pending: BTreeMap<AskId, Pending>,
    sent: u64,
    /// True from a prepaid grant until the next pause, while the key is known to be prepaid. Otherwise only a call's
    /// own ask may find that out.
    pub(super) is_proven: bool,
    pub(super) not_before: Micros,
    /// The last pause after an ordinary grant; zero after a prepaid one.
    pause: Micros,
    round_trip: Micros,
    contended_until: Micros,
    /// While contended: the size to which the last grant was cut, and how many asks the queue has taken.
    cut_to: Option<u32>,
    places: Option<usize>,
    /// True from a refusal for overload until the next decision.
    is_backing_off: bool,
}

impl Asks {
    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// How long before it is needed a grant is asked for.
    pub(super) fn lead(&self) -> Micros {
        PREPAID_LEAD_MIN_US + self.round_trip + self.round_trip / 2
    }

    /// When the first grant is expected, if all asks are deferred.
    pub(super) fn expected_at(&self) -> Option<Micros> {
        self.pending.values().map(|it| it.expected_at).min()?
    }

    fn is_contended(&self, now: Micros) -> bool {
        now < self.contended_until || self.pending.values().any(|it| it.expected_at.is_some())
    }

    /// The calls that the cache and the asks together should cover, and the size of a further ask.
    pub(super) fn plan(&mut self, demand: &Demand, waiting: u64, now: Micros) -> (u64, u64) {
        let calls = demand.calls;
        let during_lead = calls.saturating_mul(self.lead()) / demand.validity;
        let during_lead = during_lead.min(calls.saturating_mul(PREPAID_VALIDITIES_AHEAD_MAX));
        if self.is_contended(now) {
            let wanted = calls.max(during_lead) + waiting;
            return (wanted, wanted.div_ceil(PREPAID_ASKS_MIN));
        }
        (self.cut_to, self.places) = (None, None);
        let wanted = (calls / 5).max(during_lead).max(1);
        (wanted + waiting, calls + waiting)
    }

    /// The calls that the pending asks will probably bring.
    pub(super) fn expected_calls(&self) -> u64 {
        let calls = |it: &Pending| u64::from(it.calls.min(self.cut_to.unwrap_or(u32::MAX)));
        self.pending.values().map(calls).sum()
    }

    pub(super) fn has_room(&self) -> bool {
        if self.is_backing_off {
            return self.pending.is_empty();
        }
        self.pending.len() < self.places.unwrap_or(PREPAID_ASKS_MAX)
    }

    pub(super) fn send(&mut self, key: &PrepaidKey, calls: u64, costs: &Costs, now: Micros) -> Ask {
        let largest = costs.max.into_iter().fold(1, u64::max);
        let calls = u32::try_from(calls.min(UNITS_MAX / largest)).unwrap_or(u32::MAX);
        let calls = calls.clamp(2, PREPAID_CALLS_MAX);
        self.sent += 1;
        let pending = Pending {
            calls,
            costs: *costs,
            sent_at: now,
            expected_at: None,
            was_held_up: false,
        };
        self.pending.insert(AskId(self.sent), pending);
        Ask {
            id: AskId(self.sent),
            request: key.request(calls, costs),
        }
    }

    pub(super) fn deferred(&mut self, id: AskId, expected_at: Micros) {
        if let Some(ask) = self.pending.get_mut(&id) {
            ask.expected_at = Some(expected_at);
            self.is_backing_off = false;
        }
    }

    /// A node is overloaded: no further ask before `until`, and then only one.
    pub(super) fn back_off(&mut self, until: Micros) {
        self.is_backing_off = true;
        self.delay(until);
        for ask in self.pending.values_mut() {
            ask.was_held_up = true;
        }
    }

    /// Forgets an ask that has had no effect.
    pub(super) fn withdraw(&mut self, id: AskId) {
        self.pending.remove(&id);
    }

    /// Notes that an ask was granted this many `calls`, and returns the ask; `None` if it was cancelled.
    pub(super) fn granted(&mut self, id: AskId, calls: u32, now: Micros) -> Option<Pending> {
        let ask = self.pending.remove(&id)?;
        (self.is_proven, self.is_backing_off, self.pause) = (true, false, 0);
        if calls < ask.calls {
            self.cut_to = Some(calls);
        } else if self.cut_to.is_some_and(|it| it < calls) {
            self.cut_to = None;
        }
        if calls < ask.calls || ask.expected_at.is_some() {
            self.contended_until = now + PREPAID_CONTENDED_US;
        }
        if ask.expected_at.is_none() && !ask.was_held_up {
            let took = now.saturating_sub(ask.sent_at);
            self.round_trip = match self.round_trip {
                0 => took,
                before => (3 * before + took) / 4,
            };
        }
        Some(ask)
    }

    /// Returns for how long the key's calls should ask singly, if they should.
    pub(super) fn refused(&mut self, id: AskId, refusal: Refusal, now: Micros) -> Option<Micros> {
        self.pending.remove(&id)?;
        match refusal {
            Refusal::Ordinary => {
                self.pause = (2 * self.pause).clamp(PREPAID_PAUSE_US, PREPAID_PAUSE_MAX_US);
                Some(self.pause)
            }
            Refusal::Failed if self.pending.is_empty() => Some(PREPAID_PAUSE_US),
            // Perhaps the queue is short, and the others have filled it.
            Refusal::Failed => {
                self.places = Some(self.pending.len());
                self.contended_until = now + PREPAID_CONTENDED_US;
                None
            }
        }
    }

    /// No ask before `until`, and then only that of a call.
    pub(super) fn pause(&mut self, until: Micros) {
        self.is_proven = false;
        self.delay(until);
    }

    /// No ask before `until`.
    pub(super) fn delay(&mut self, until: Micros) {
        self.not_before = self.not_before.max(until);
    }

    /// Forgets all pending asks, and returns them.
    pub(super) fn cancel(&mut self) -> impl Iterator<Item = AskId> + use<> {
        std::mem::take(&mut self.pending).into_keys()
    }
}
