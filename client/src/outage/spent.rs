//! What the cluster's answers have shown to be spent, so that an outage does not reopen it. No socket, no clock.
//!
//! An answer that names a limit of our own (`own_limit`) says when its call could start. Until then, an outage holds:
//!
//! - **that call**, whatever else is admitted. Its [ticket](crate::Ticket) says so too, for other processes.
//! - **the tenant's other calls** in the limit's extent, which would queue behind it. One that has an answer of its own from
//!   the same limit goes by that.
//! - **other tenants' calls** in the extent of a shared limit, but only until its account has room, or where the answer does not
//!   say that, for one call's part of the wait. The queue is fair, so they would not wait for all that is ahead.
//!
//! The last two are forgotten when the cluster admits a call in the extent that the limit counts, and when the holder
//! learns of a top-up. None of this is consulted while the cluster answers.

mod recent;

use self::recent::Recent;
use crate::clock::micros;
use crate::limits::{HOLD_MAX, SPENT_ACCOUNTS_MAX, SPENT_CALLS_MAX, SPENT_SCOPES_MAX};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::LabelName;
use weir_proto::convert::admit::is_spent;
use weir_proto::frame::CallTerms;
use weir_proto::v1::{AdmitRequest, Deferred, Extent, RejectReason, Rejected};

/// A call, as far as limits tell calls apart.
pub struct Subject<'a, T = AdmitRequest> {
    /// The call's target, tenant, priority and labels.
    pub terms: &'a T,
    /// The call's id.
    pub id: &'a str,
}

impl<T> Copy for Subject<'_, T> {}

impl<T> Clone for Subject<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

/// An answer that names a limit of our own.
pub struct Shown<'a> {
    /// The limit's name.
    pub limit: &'a str,
    /// Which other calls the limit counts together with this one.
    pub extent: &'a Extent,
    /// The call's first possible start.
    pub earliest_in: Duration,
    /// The calls ahead; `None` if the call was rejected.
    pub place: Option<u64>,
    /// True if the call was rejected because too many wait, which holds for calls with any deadline.
    pub is_full: bool,
    /// True if the call was rejected because the limit's cap is 0.
    pub is_closed: bool,
}

impl<'a> Shown<'a> {
    /// What a deferral shows; `None` unless a limit of our own has deferred the call.
    pub fn of_deferral(deferred: &'a Deferred) -> Option<Shown<'a>> {
        Some(Shown {
            limit: &deferred.limit,
            extent: deferred.own_limit.as_ref()?,
            earliest_in: Duration::from_micros(deferred.earliest_in_us),
            place: Some(deferred.place),
            is_full: false,
            is_closed: false,
        })
    }

    /// What a rejection shows; `None` unless a limit of our own has rejected the call, and is spent. The
    /// reservations of running calls do not spend it, since their calls may end at any moment.
    pub fn of_rejection(rejected: &'a Rejected) -> Option<Shown<'a>> {
        Some(Shown {
            limit: &rejected.limit,
            extent: (rejected.own_limit.as_ref()).filter(|_| rejected.spent != Some(false))?,
            earliest_in: Duration::from_micros(rejected.earliest_in_us),
            place: None,
            is_full: rejected.reason() == RejectReason::QueueFull,
            is_closed: rejected.reason() == RejectReason::NeverFits,
        })
    }

    /// True if the limit tells upstreams apart. No answer says at which one it has kept a routed call out, so that call has to be
    /// noted [at each](at_upstream) where it may have.
    pub fn is_by_upstream(&self) -> bool {
        self.extent.only == LabelName::PROVIDER || self.extent.each == LabelName::PROVIDER
    }

    fn is_spent(&self) -> bool {
        self.place.is_none() || is_spent(self.extent, micros(self.earliest_in))
    }

    /// How long the call cannot start in an outage, in which no running call is refunded.
    pub fn wait(&self) -> Duration {
        let room_in = Duration::from_micros(self.extent.room_in_us.unwrap_or(0));
        self.earliest_in.max(room_in)
    }
}

/// Why a call cannot go out ungated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    /// When the call can go out.
    pub until: Instant,
    /// The name of the limit that is spent; empty if unknown.
    pub limit: Arc<str>,
    /// True if the cluster would reject the call, because too many wait.
    pub rejects: bool,
    /// True if the cluster would reject the call even if it had a place, because the limit's cap is 0.
    pub is_closed: bool,
    /// True if a ticket may carry the hold. That is so only for the hold of a scoped limit: released clients cannot
    /// read such a ticket, and may share tickets with this one as long as the policy has no key that they do not know.
    pub travels: bool,
    /// What the last answer said of the limit; `None` if only a ticket tells of the hold.
    pub own_limit: Option<Arc<Extent>>,
    /// False if only other calls, running or waiting, were in the way in that answer.
    pub is_spent: bool,
    /// When that answer came.
    pub learned_at: Instant,
}

impl Hold {
    /// What any rejection because of this hold says of its limit, as the cluster would. Reason and message are left open.
    pub fn rejected(&self, wait: Duration) -> Rejected {
        let wait_us = micros(wait);
        let spent_limit = self.own_limit.as_deref().filter(|_| self.is_spent);
        Rejected {
            limit: self.limit.to_string(),
            earliest_in_us: wait_us,
            own_limit: spent_limit.map(|it| Extent {
                room_in_us: it.room_in_us.and(Some(wait_us)),
                ..it.clone()
            }),
            spent: spent_limit.is_some().then_some(true),
            ..Rejected::default()
        }
    }
}

/// The holds of one client.
#[derive(Default)]
pub struct Spent {
    /// The last answer of each call. It stays after its time, to show that the call is no new one.
    calls: Recent<Hold, SPENT_CALLS_MAX>,
    accounts: Recent<SpentAccount, SPENT_ACCOUNTS_MAX>,
    /// The limits of each target that have shown to be spent, the latest last. A target is removed with its last
    /// account.
    targets: BTreeMap<Arc<str>, Scopes>,
    /// When the holder has last made a top-up or a refund for each tenant.
    topped_up_at: Recent<Instant, SPENT_ACCOUNTS_MAX>,
}

#[derive(Default)]
struct Scopes {
    limits: Vec<(Arc<str>, Extent)>,
    accounts: usize,
}

struct SpentAccount {
    target: Arc<str>,
    hold: Hold,
}

/// Whose calls in an extent are meant.
#[derive(Clone, Copy)]
enum Of {
    Tenant,
    AllTenants,
}

impl Of {
    fn all_in(extent: &Extent) -> &'static [Of] {
        if extent.each.is_empty() {
            &[Of::Tenant, Of::AllTenants]
        } else {
            &[Of::Tenant]
        }
    }
}

impl<T: CallTerms> Subject<'_, T> {
    fn key(self) -> u64 {
        digest((self.terms.target(), self.terms.tenant(), self.id))
    }

    fn account(self, limit: &str, extent: &Extent, of: Of) -> u64 {
        let terms = self.terms;
        let tenant = match of {
            Of::Tenant => terms.tenant(),
            Of::AllTenants => "",
        };
        let label = |name: &str| terms.labels().find(|it| it.0 == name).map_or("", |it| it.1);
        let each = match extent.each.as_str() {
            LabelName::TENANT => "",
            name => label(name),
        };
        let only = match extent.only.as_str() {
            LabelName::PRIORITY => terms.priority(),
            name => label(name),
        };
        digest((terms.target(), limit, tenant, each, only))
    }
}

/// A routed call as one that names this upstream as its `provider`, which is how limits count it.
pub fn at_upstream(call: &AdmitRequest, upstream: &str) -> AdmitRequest {
    let mut call = AdmitRequest {
        upstreams: Vec::new(),
        avoid: Vec::new(),
        affinity: 0,
        ..call.clone()
    };
    (call.labels).insert(LabelName::PROVIDER.to_owned(), upstream.to_owned());
    call
}

fn digest(parts: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    parts.hash(&mut hasher);
    hasher.finish()
}

impl Spent {
    /// True if nothing was ever learned, or all of it is forgotten.
    pub fn is_empty(&self) -> bool {
        self.targets.is_empty() && self.calls.by_key.is_empty()
    }

    /// Notes an answer that names a limit of our own. What a `holder` is told has only a share of the memory, and beyond that
    /// displaces only its own.
    pub fn learn(
        &mut self,
        holder: Option<&str>,
        call: Subject<'_, impl CallTerms>,
        shown: &Shown<'_>,
        now: Instant,
    ) {
        let holder = holder.map(digest);
        let (wait, limit) = (shown.wait().min(HOLD_MAX), Arc::from(shown.limit));
        let own_limit = Arc::new(shown.extent.clone());
        let hold = |wait| Hold {
            until: now + wait,
            limit: Arc::clone(&limit),
            rejects: shown.is_full || shown.is_closed,
            is_closed: shown.is_closed,
            travels: shown.extent.room_in_us.is_some(),
            own_limit: Some(Arc::clone(&own_limit)),
            is_spent: shown.is_spent(),
            learned_at: now,
        };
        if shown.extent.credit && shown.place.is_none() {
            // The account's hold covers this call too, and ends with the first admission after a top-up.
            self.answered(call);
        } else {
            self.calls.insert(call.key(), hold(wait), holder);
        }
        let target: Arc<str> = call.terms.target().into();
        for &of in Of::all_in(shown.extent) {
            let calls =
                u32::try_from(shown.place.unwrap_or(0).saturating_add(1)).unwrap_or(u32::MAX);
            let mut hold = hold(match (of, shown.extent.room_in_us) {
                (Of::Tenant, _) => wait,
                (Of::AllTenants, Some(room_in)) if !shown.is_full => {
                    wait.min(Duration::from_micros(room_in))
                }
                (Of::AllTenants, _) => wait / calls,
            });
            let key = call.account(shown.limit, shown.extent, of);
            if let Some(known) = self.forget(key).filter(|known| now < known.until) {
                hold.until = hold.until.max(known.until);
                // Calls that have a place are still deferred when the queue is full.
                hold.rejects |= known.rejects;
            }
            let scopes = self.targets.entry(target.clone()).or_default();
            scopes.add(&limit, shown.extent);
            let account = SpentAccount {
                target: target.clone(),
                hold,
            };
            if let Some(evicted) = self.accounts.insert(key, account, holder) {
                self.uncount(&evicted);
            }
        }
    }

    /// Notes any other answer about a call.
    pub fn answered(&mut self, call: Subject<'_, impl CallTerms>) {
        self.calls.remove(call.key());
    }

    /// Notes that an ask sent at `asked_at` was granted. What was learned since then stays: that grant may have taken the
    /// last of it. So does what the grant was not `charged` for, as the budget is by a call to a free model.
    pub fn admitted(
        &mut self,
        call: Subject<'_, impl CallTerms>,
        asked_at: Instant,
        charged: impl Fn(&str) -> bool,
    ) {
        self.answered(call);
        self.forget_if(call, |hold| {
            let dimension = hold
                .own_limit
                .as_ref()
                .map_or("", |it| it.dimension.as_str());
            hold.learned_at < asked_at && (dimension.is_empty() || charged(dimension))
        });
    }

    /// Notes that the holder has just made a top-up or a refund for a call's tenant.
    pub fn note_top_up(&mut self, call: Subject<'_, impl CallTerms>, now: Instant) {
        self.topped_up_at
            .insert(Subject { id: "", ..call }.key(), now, None);
    }

    /// True if the answer to an ask that was sent at `asked_at` may be from before a top-up, and so shows nothing.
    pub fn is_overtaken(&self, call: Subject<'_, impl CallTerms>, asked_at: Instant) -> bool {
        self.topped_up_at
            .get(Subject { id: "", ..call }.key())
            .is_some_and(|it| asked_at <= *it)
    }

    /// Forgets those holds of a call and of its accounts that are outdated, as by a top-up.
    pub fn forget_if(
        &mut self,
        call: Subject<'_, impl CallTerms>,
        is_outdated: impl Fn(&Hold) -> bool,
    ) {
        if self.calls.get(call.key()).is_some_and(&is_outdated) {
            self.answered(call);
        }
        let outdated = self.accounts_of(call);
        let outdated = outdated.filter(|(_, it)| is_outdated(&it.hold));
        for key in Vec::from_iter(outdated.map(|(key, _)| key)) {
            self.forget(key);
        }
    }

    /// The hold that keeps a call from going out in an outage, if any. `ticket_until` is the time in the call's ticket.
    pub fn hold(
        &self,
        call: Subject<'_, impl CallTerms>,
        ticket_until: Option<Instant>,
        now: Instant,
    ) -> Option<Hold> {
        let last = self.calls.get(call.key());
        let of_ticket = ticket_until.map(|until| Hold {
            until,
            limit: last.map_or_else(Arc::default, |it| it.limit.clone()),
            rejects: false,
            is_closed: false,
            travels: true,
            own_limit: last.and_then(|it| it.own_limit.clone()),
            is_spent: last.is_some_and(|it| it.is_spent),
            learned_at: last.map_or(now, |it| it.learned_at),
        });
        let has_place = of_ticket.is_some() || last.is_some_and(|it| !it.rejects);
        let accounts = self.accounts_of(call).map(|(_, account)| &account.hold);
        let accounts = accounts
            .filter(|hold| last.is_none_or(|last| last.rejects || last.limit != hold.limit));
        let holds = accounts.chain(last).chain(&of_ticket);
        let holds = Vec::from_iter(holds.filter(|hold| now < hold.until));
        let longest = holds.iter().max_by_key(|hold| hold.until)?;
        if let Some(closed) = holds.iter().find(|hold| hold.is_closed) {
            return Some(Hold::clone(closed));
        }
        Some(Hold {
            rejects: !has_place && holds.iter().any(|hold| hold.rejects),
            ..Hold::clone(longest)
        })
    }

    fn accounts_of(
        &self,
        call: Subject<'_, impl CallTerms>,
    ) -> impl Iterator<Item = (u64, &SpentAccount)> {
        let scopes = self.targets.get(call.terms.target());
        let limits = scopes.into_iter().flat_map(|scopes| &scopes.limits);
        let keys = limits.flat_map(move |(limit, extent)| {
            let whose = Of::all_in(extent).iter();
            whose.map(move |of| call.account(limit, extent, *of))
        });
        keys.filter_map(|key| Some((key, self.accounts.get(key)?)))
    }

    fn forget(&mut self, key: u64) -> Option<Hold> {
        let account = self.accounts.remove(key)?;
        self.uncount(&account);
        Some(account.hold)
    }

    fn uncount(&mut self, account: &SpentAccount) {
        if let Some(scopes) = self.targets.get_mut(&account.target) {
            scopes.accounts -= 1;
            if scopes.accounts == 0 {
                self.targets.remove(&account.target);
            }
        }
    }
}

impl Scopes {
    /// Counts an account of this limit.
    fn add(&mut self, limit: &Arc<str>, extent: &Extent) {
        self.accounts += 1;
        self.limits.retain(|(known, _)| known != limit);
        if self.limits.len() >= SPENT_SCOPES_MAX {
            self.limits.remove(0);
        }
        self.limits.push((limit.clone(), extent.clone()));
    }
}

#[cfg(test)]
mod tests;
