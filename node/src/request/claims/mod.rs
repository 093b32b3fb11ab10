//! Keeps what one confined principal says of the provider from stopping the other tenants.
//!
//! A wait, a billing error, an overload or a lowered limit in a release acts on all who share the target, and nobody can check it.
//! So the leader compares such a *claim* with those of other principals before the release enters the log:
//!
//! | other principals | what is left of a confined principal's claim |
//! |---|---|
//! | none has used the target for [`SHARED_USE_FOR`] | all, but a wait lasts a minute at most |
//! | one has claimed the like within [`CLAIM_CONFIRMS_FOR`] | as much as any of them has claimed |
//! | otherwise | nothing |
//!
//! A gateway is trusted, but its callers are not: a provider may repeat their words in an error, or refuse the bill of only one.
//! So in a cluster with keys, the same table holds among tenants for a spent quota and a billing error.
//!
//! The call is billed as it was reported, and its caller is told what its response means, in every case. The claims are in the
//! leader's memory. The tenants are in the replicated state, so a new leader knows at once that a target is shared.

mod release;
#[cfg(test)]
mod tests;

use self::release::{Refused, Trouble};
use crate::access::{Share, Shares};
use crate::limits::{
    CLAIM_CONFIRMS_FOR, CLAIMS_MAX, HOLD_LOGGED_EVERY, ISOLATION_SWEEP_EVERY, SHARED_USE_FOR,
    UNCONFIRMED_WAIT_MAX_US,
};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::{
    DimensionName, GrantId, LabelName, LabelValue, Micros, Principal, ProviderName, Reading,
    Release, State, TargetName, TenantName,
};

/// What the principals have lately done at the targets that this node leads.
pub(super) struct Claims(Mutex<Known>);

struct Known {
    targets: BTreeMap<TargetName, OfTarget>,
    /// When the last wait that was logged for a principal at a target ends.
    logged: BTreeMap<(TargetName, Principal), Instant>,
    room: Room,
    swept_at: Option<Instant>,
}

/// Bounds the claims of all targets.
struct Room {
    taken: usize,
    shares: Shares,
}

#[derive(Default)]
struct OfTarget {
    users: Latest<()>,
    /// The spent quotas and billing errors that keys have met, each with its call's tenant.
    billing: Latest<((Account, Trouble), TenantName), TenantName>,
    /// Each claim is the end of its wait; `None` if it has none.
    troubles: Table<(Account, Trouble), Option<Instant>>,
    readings: Table<Limit, Reading>,
    /// The sizes that a confined principal has read while it was alone, and that have therefore entered the log unconfirmed.
    /// Any other principal may raise them, or the first caller of a quiet target could keep it slow for all.
    unconfirmed: BTreeMap<Limit, (Principal, u64, Share)>,
}

/// One of the provider's limits, with its dimension and its period.
type Limit = (Account, DimensionName, Micros);

/// The claims about each subject, with the room that they take from the principal that has made the first.
type Table<K, T> = BTreeMap<K, (Latest<T>, Share)>;

/// The provider and the model that a claim is about. Both are missing if it is about the whole target.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Account {
    provider: Option<LabelValue>,
    model: Option<LabelValue>,
}

/// What the replica knows of the call that a release ends.
#[derive(Default)]
pub(super) struct Subject {
    account: Account,
    tenant: Option<TenantName>,
    /// True if another tenant has lately used the target.
    has_neighbours: bool,
    /// The name of the call's key, if that can choose among tenants.
    key: Option<TenantName>,
    /// The policy's `slow_after`.
    slow_after: Option<Micros>,
}

impl Subject {
    pub(super) fn of(state: &State, target: &TargetName, grant: GrantId) -> Subject {
        let policy = state.policy(target);
        let tenant = state.tenant_of(target, grant).cloned();
        let has_neighbours = (tenant.as_ref()).is_some_and(|it| state.has_other_tenant(target, it));
        let Some(provider) = policy.and_then(|it| it.provider.as_ref()) else {
            return Subject {
                tenant,
                has_neighbours,
                ..Subject::default()
            };
        };
        let labels = state.pricing_basis(target, grant).map(|it| it.labels);
        let label = |name: &str| labels?.named(name).cloned();
        let is_by_label = provider.as_str() == ProviderName::ANY;
        Subject {
            account: Account {
                provider: label(LabelName::PROVIDER).filter(|_| is_by_label),
                model: label(LabelName::MODEL),
            },
            tenant,
            has_neighbours,
            key: label(LabelName::GATEWAY_KEY).and_then(|it| TenantName::new(it.as_str()).ok()),
            slow_after: policy.and_then(|it| it.slow_after),
        }
    }

    /// What a claim of this kind is about. Billing refuses all models of a provider.
    fn of_trouble(&self, trouble: Trouble) -> (Account, Trouble) {
        let mut account = self.account.clone();
        account.model.take_if(|_| trouble == Trouble::Unpaid);
        (account, trouble)
    }
}

/// The newest entry of each of the last three principals or tenants, the newest first. However much one says, it cannot push out
/// the two that confirm each other.
struct Latest<T, By = Principal>([Option<(By, Instant, T)>; 3]);

impl<T, By> Default for Latest<T, By> {
    fn default() -> Latest<T, By> {
        Latest([None, None, None])
    }
}

impl<T, By: Clone + PartialEq> Latest<T, By> {
    fn put(&mut self, by: &By, now: Instant, value: T) {
        let mut moved = Some((by.clone(), now, value));
        for place in &mut self.0 {
            std::mem::swap(place, &mut moved);
            if moved.as_ref().is_none_or(|(it, ..)| it == by) {
                break;
            }
        }
    }

    /// The values of all but `own` that are younger than `age`, the newest first.
    fn of_others(&self, own: &By, now: Instant, age: Duration) -> impl Iterator<Item = &T> {
        let entries = self.0.iter().flatten();
        let others = entries.filter(move |(it, at, _)| it != own && now - *at < age);
        others.map(|(.., value)| value)
    }

    fn is_recent(&self, now: Instant, age: Duration) -> bool {
        self.0.iter().flatten().any(|(_, at, _)| now - *at < age)
    }
}

/// Enters the claims of one release.
struct Witness<'a> {
    principal: Principal,
    is_confined: bool,
    now: Instant,
    room: &'a mut Room,
}

impl Witness<'_> {
    /// Takes the room for one more entry, if there is any.
    fn take_room(&mut self) -> Option<Share> {
        if self.room.taken >= CLAIMS_MAX {
            return None;
        }
        let holder = self.is_confined.then_some(&self.principal);
        let share = self.room.shares.take(holder, 1).ok()?;
        self.room.taken += 1;
        Some(share)
    }

    /// Remembers a claim if there is room, and returns the like of other principals, the newest first.
    fn compare<K: Ord, T: Clone>(&mut self, table: &mut Table<K, T>, key: K, claim: T) -> Vec<T> {
        let (claims, _) = match table.entry(key) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => match self.take_room() {
                Some(share) => new.insert((Latest::default(), share)),
                None => return Vec::new(),
            },
        };
        claims.put(&self.principal, self.now, claim);
        let others = claims.of_others(&self.principal, self.now, CLAIM_CONFIRMS_FOR);
        others.cloned().collect()
    }
}

impl Claims {
    pub(super) fn new() -> Claims {
        Claims(Mutex::new(Known {
            targets: BTreeMap::new(),
            logged: BTreeMap::new(),
            room: Room {
                taken: 0,
                shares: Shares::new("reported waits and limits", CLAIMS_MAX),
            },
            swept_at: None,
        }))
    }

    /// Notes that a principal uses a target. The target must exist, which bounds the memory.
    pub(super) fn note_use(&self, target: &TargetName, principal: &Principal) {
        let (mut known, now) = self.lock();
        let of_target = known.targets.entry(target.clone()).or_default();
        of_target.users.put(principal, now, ());
    }

    /// True if a release says that a quota is spent, or that billing has refused its call.
    pub(super) fn are_about_billing(release: &Release) -> bool {
        Refused::of(release).is_some_and(|it| it.trouble.is_of_billing())
    }

    /// Takes such a claim out of a release, unless a second tenant has met the like, or no other uses the target.
    pub(super) fn weigh_billing(&self, release: &mut Release, subject: &Subject) {
        let (mut known, now) = self.lock();
        let of_target = of_release(&mut known.targets, release, subject, now);
        let Some(((OfTarget { billing, .. }, tenant), refused)) =
            (of_target.zip(subject.tenant.as_ref())).zip(Refused::of(release))
        else {
            return release::shorten_wait(release, UNCONFIRMED_WAIT_MAX_US);
        };
        let claim = subject.of_trouble(refused.trouble);
        // A key must not confirm its own error in the name of a second tenant, nor a tenant its own with a second key.
        let party = subject.key.as_ref().unwrap_or(tenant);
        let is_confirmed = (billing.of_others(party, now, CLAIM_CONFIRMS_FOR))
            .any(|it| it.0 == claim && it.1 != *tenant);
        billing.put(party, now, (claim, tenant.clone()));
        match (is_confirmed, subject.has_neighbours) {
            (true, _) => {}
            (false, true) => release::withhold_refusal(release),
            (false, false) => release::shorten_wait(release, UNCONFIRMED_WAIT_MAX_US),
        }
    }

    /// True if [`Claims::weigh`] could find a claim in a release.
    pub(super) fn are_in(release: &Release) -> bool {
        release.response.is_some() || Refused::of(release).is_some()
    }

    /// Remembers the claims in a release. If its principal `is_confined`, it also takes out those that nobody confirms.
    pub(super) fn weigh(&self, release: &mut Release, subject: &Subject, is_confined: bool) {
        let (mut known, now) = self.lock();
        let Known { targets, room, .. } = &mut *known;
        let mut is_shared = false;
        if let Some(of_target) = of_release(targets, release, subject, now) {
            let users = &of_target.users;
            is_shared = subject.has_neighbours
                || (users
                    .of_others(&release.principal, now, SHARED_USE_FOR)
                    .next())
                .is_some();
            let mut witness = Witness {
                principal: release.principal.clone(),
                is_confined,
                now,
                room,
            };
            let filters = is_confined && is_shared;
            of_target.weigh_refusal(release, subject, &mut witness, filters);
            of_target.weigh_headers(release, subject, &mut witness, filters);
        }
        if is_confined && !is_shared {
            release::shorten_wait(release, UNCONFIRMED_WAIT_MAX_US);
        }
    }

    /// Logs who has reported the wait in a release that the rules have applied, if it has one.
    pub(super) fn log_hold(&self, release: &Release) {
        let Some(refused) = Refused::of(release).filter(Refused::may_hold) else {
            return;
        };
        let (mut known, now) = self.lock();
        let until = now + Duration::from_micros(refused.wait.unwrap_or(0));
        let key = (release.target.clone(), release.principal.clone());
        if known
            .logged
            .get(&key)
            .is_some_and(|last| until < *last + HOLD_LOGGED_EVERY)
        {
            return;
        }
        known.logged.insert(key, until);
        drop(known);
        tracing::info!(
            target_name = release.target.as_str(),
            principal = release.principal.as_str(),
            cause = ?refused.trouble,
            wait_ms = refused.wait.map(|it| it.div_ceil(1000)),
            "a wait was reported, and may hold calls"
        );
    }

    /// What is known now, and the time.
    fn lock(&self) -> (MutexGuard<'_, Known>, Instant) {
        // A poisoned table at worst lacks a claim.
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if known
            .swept_at
            .is_none_or(|at| now - at >= ISOLATION_SWEEP_EVERY)
        {
            known.sweep(now);
        }
        (known, now)
    }
}

/// What is known of a release's target. A new leader may get a release before any ask, and has to compare its claims all the same.
fn of_release<'a>(
    targets: &'a mut BTreeMap<TargetName, OfTarget>,
    release: &Release,
    subject: &Subject,
    now: Instant,
) -> Option<&'a mut OfTarget> {
    if subject.has_neighbours && !targets.contains_key(&release.target) {
        let new = targets.entry(release.target.clone()).or_default();
        new.users.put(&release.principal, now, ());
    }
    targets.get_mut(&release.target)
}

impl Known {
    fn sweep(&mut self, now: Instant) {
        self.logged
            .retain(|_, until| now < *until + HOLD_LOGGED_EVERY);
        self.targets
            .retain(|_, it| it.users.is_recent(now, SHARED_USE_FOR));
        (self.room.taken, self.swept_at) = (0, Some(now));
        for it in self.targets.values_mut() {
            it.troubles
                .retain(|_, (claims, _)| claims.is_recent(now, CLAIM_CONFIRMS_FOR));
            it.readings
                .retain(|_, (claims, _)| claims.is_recent(now, CLAIM_CONFIRMS_FOR));
            self.room.taken += it.troubles.len() + it.readings.len() + it.unconfirmed.len();
        }
    }
}

/// These methods remember claims, and change the release only if the leader `filters` it.
impl OfTarget {
    fn weigh_refusal(
        &mut self,
        release: &mut Release,
        subject: &Subject,
        witness: &mut Witness<'_>,
        filters: bool,
    ) {
        let Some(Refused { trouble, wait }) = Refused::of(release) else {
            return;
        };
        let until = wait.map(|it| witness.now + Duration::from_micros(it));
        let others = witness.compare(&mut self.troubles, subject.of_trouble(trouble), until);
        // The longest wait counts, or one principal could shorten what two others have reported.
        match others
            .into_iter()
            .max_by_key(|until| (until.is_none(), *until))
        {
            _ if !filters => {}
            Some(None) => {}
            Some(Some(until)) => {
                let left = until.saturating_duration_since(witness.now).as_micros();
                release::shorten_wait(release, u64::try_from(left).unwrap_or(u64::MAX));
            }
            None => {
                release::withhold_refusal(release);
                // The line is the same each time, so the log counts its repeats.
                tracing::info!(
                    target_name = release.target.as_str(),
                    principal = release.principal.as_str(),
                    "a refusal holds no calls, because no other principal has reported the like"
                );
            }
        }
    }

    /// True if a `size` is above the unconfirmed one of another principal. Remembers one that passes unconfirmed.
    fn corrects(
        &mut self,
        limit: Limit,
        size: u64,
        witness: &mut Witness<'_>,
        filters: bool,
    ) -> bool {
        let is_alone = witness.is_confined && !filters;
        match self.unconfirmed.entry(limit) {
            Entry::Occupied(mut known) if is_alone => {
                let (principal, known, _) = known.get_mut();
                (*principal, *known) = (witness.principal.clone(), size);
            }
            Entry::Occupied(known) if known.get().0 == witness.principal => {}
            Entry::Occupied(known) if size > known.get().1 => return true,
            Entry::Occupied(known) if size == known.get().1 => drop(known.remove()),
            Entry::Vacant(new) if is_alone => {
                if let Some(share) = witness.take_room() {
                    new.insert((witness.principal.clone(), size, share));
                }
            }
            Entry::Occupied(_) | Entry::Vacant(_) => {}
        }
        false
    }

    fn weigh_headers(
        &mut self,
        release: &mut Release,
        subject: &Subject,
        witness: &mut Witness<'_>,
        filters: bool,
    ) {
        let Some(response) = release.response.as_deref_mut() else {
            return;
        };
        response.readings.retain_mut(|reading| {
            let key = (
                subject.account.clone(),
                reading.dimension.clone(),
                reading.per,
            );
            let others = witness.compare(&mut self.readings, key.clone(), reading.clone());
            let is_raise = self.corrects(key, reading.limit, witness, filters);
            !filters
                || is_raise
                || others
                    .into_iter()
                    .any(|other| release::reconcile(reading, other))
        });
        let slow_after = subject.slow_after.filter(|it| response.headers_after > *it);
        let key = || (subject.account.clone(), Trouble::Slow);
        let is_slow =
            slow_after.is_some() && !witness.compare(&mut self.troubles, key(), None).is_empty();
        if !filters || is_slow {
            return;
        }
        if response.readings.is_empty() {
            // Headers that name no limit would be a vote against the limits that others name.
            response.headers_after = 0;
        } else if let Some(most) = slow_after {
            response.headers_after = most;
        }
    }
}
