//! The share of the caps that one client may use on its own in a long outage. No socket, no clock.
//!
//! **The rule.** For every limit of the last known policy, a client's share is `cap * local_share_ppm / 1 000
//! 000` per period (margin included). It is enforced by a token bucket that holds a quarter of the share, starts
//! empty when the outage begins, and refills with three quarters of the share per period. A call larger than
//! the bucket may go when the bucket is full, and leaves it in debt. Calls are charged their upper bounds, and
//! nothing is refunded.
//!
//! So in any period, however aligned, one client starts at most three quarters of its share plus the larger of
//! a quarter of the share and its largest call: at most the share, if no call takes more than a quarter of it.
//! N clients with a share of 1/N each stay within the cap. In the first period of an outage, calls granted
//! before it are added.
//!
//! **Scoped limits.** Shared and fixed ones are treated alike, for the calls that they count. Of slots, a client's ungated
//! calls hold at most its share, or one. Limits with `each` are left to the reports, because a share of one tenant's small
//! cap would be nothing; only a cap of 0 refuses. So is credit, whose cap says nothing of a balance. See [`scoped`].
//!
//! **Followed limits.** Under a `provider`, each limit of each provider account is shared too, at the pace that it had when
//! the target was last read. See [`followed`].
//!
//! **Routed calls.** The policies that are kept here also serve to draw their [`upstreams`], in the open mode too.

mod followed;
mod scoped;
mod upstreams;

use self::followed::Models;
pub(crate) use self::scoped::LocalSlots;
use self::scoped::{Occupied, Prices, spelt};
pub(crate) use self::upstreams::Candidate;
use crate::clock::is_due;
use crate::limits::{LOCAL_TARGETS_MAX, POLICY_REFRESH, POLICY_TRY_MIN};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::lean::IntoTree as _;
use weir_admission::limits::PERIOD_MAX;
use weir_admission::{DimensionName, TargetName, limits::UNITS_MAX};
use weir_proto::convert::policy::read_unchecked;
use weir_proto::v1::{
    AdmitRequest, CalendarUnit, Names, Policy, ScopedKind, ScopedLimit, Target, UpstreamUse,
    UpstreamWeight,
};

/// The local shares of all targets in use.
#[derive(Debug)]
pub(crate) struct LocalShares {
    share_ppm: u32,
    targets: BTreeMap<TargetName, Shares>,
    /// Targets whose policy must be read.
    wanted: BTreeSet<TargetName>,
    /// Policies that are being read.
    reading: usize,
    /// False if the cluster is before feature level 5, and so matches a label's value only with an equal name.
    pub(crate) has_patterns: bool,
}

#[derive(Debug, Default)]
struct Shares {
    /// When the policy was last requested.
    asked_at: Option<Instant>,
    /// The policy's version; `None` until the policy was first read.
    policy_version: Option<u64>,
    /// The target's policy, with those of its scoped limits that are enforced and are no credit.
    policy: Policy,
    /// The `only` of all scoped limits, by their names.
    selectors: BTreeMap<String, BTreeMap<String, Names>>,
    prices: Prices,
    limits: Vec<Bucket>,
    /// The provider accounts that have buckets.
    accounts: Vec<Models>,
    /// What the target has said of the sizes of its upstreams.
    upstreams: Vec<UpstreamUse>,
    weights: Vec<UpstreamWeight>,
    /// The slots that ungated calls hold, by the name of their limit.
    occupied: BTreeMap<String, Occupied>,
}

/// A token bucket. Its level is in fractions of a unit: one unit is `4_000_000 * per_us` of them, so that the
/// refill of a microsecond, `3 * cap * share_ppm`, is an integer. The largest level, a full cost of 2^46 units
/// over 31 days, is below 2^111.
#[derive(Debug, Default)]
struct Bucket {
    name: String,
    dimension: String,
    only: BTreeMap<String, Names>,
    counts: Counts,
    cap: u64,
    per_us: u64,
    level: i128,
    /// When the level was computed; `None` before the first outage.
    at: Option<Instant>,
}

/// Whose calls a bucket counts, of those that its `only` selects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Counts {
    #[default]
    All,
    Account(Models),
    /// The calls of the provider accounts that were unknown when the target was read: of one upstream, or else of all other
    /// providers.
    OtherAccounts(Option<String>),
}

/// Whether a call fits the share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Take {
    /// The call fits and was charged.
    Go,
    /// The call may fit after this time; zero if it waits only for a slot.
    Wait(Duration),
    /// The call never fits: a cap or the share is zero, or no policy is known.
    Never,
}

const PARTS_PER_UNIT_AND_US: i128 = 4_000_000;

const DAY_US: u64 = 86_400_000_000;

/// The upper bounds of a call, with its price.
struct Charge<'a> {
    call: &'a AdmitRequest,
    policy: &'a Policy,
    units: BTreeMap<String, u64>,
    has_patterns: bool,
}

impl<'a> Charge<'a> {
    fn of(
        call: &'a AdmitRequest,
        policy: &'a Policy,
        prices: &Prices,
        has_patterns: bool,
    ) -> Charge<'a> {
        let mut units = call.cost.clone();
        units.extend(call.cost_max.clone());
        if policy.provider.is_some() {
            // As in the cluster: the provider counts a request whether or not the caller names it.
            let requests = units.entry(DimensionName::REQUESTS.to_owned()).or_default();
            *requests = (*requests).max(1);
        }
        if let Some(price) = scoped::micro_usd(&units, call, prices, has_patterns) {
            units.insert(DimensionName::MICRO_USD.to_owned(), price);
        }
        Charge {
            call,
            policy,
            units,
            has_patterns,
        }
    }

    /// The part that a limit counts, in whichever spelling the caller names the dimension.
    fn counted(&self, dimension: &str, only: &BTreeMap<String, Names>) -> u64 {
        let units = spelt(&self.units, dimension).copied();
        let is_counted = |_: &u64| scoped::selects(only, self.call, self.policy, self.has_patterns);
        units.filter(is_counted).unwrap_or(0)
    }
}

fn is_shared_slots(limit: &ScopedLimit) -> bool {
    limit.each.is_none() && limit.kind() == ScopedKind::Slots
}

/// An empty bucket for each limit of a target that has a period and one account.
fn buckets_of(read: &Target, policy: &Policy) -> Vec<Bucket> {
    let bucket = |name: &String, dimension: &String, cap: u64, per_us: u64| {
        let used = read.limits.iter().find(|used| used.name == *name);
        let guard_us = used.map_or(0, |used| used.guard_us);
        Bucket::new(name, dimension, cap, per_us.saturating_add(guard_us))
    };
    let plain = policy.limits.iter();
    let plain = plain.map(|it| bucket(&it.name, &it.dimension, it.cap, it.per_us));
    let shared = policy.scoped_limits.iter();
    let shared = shared.filter(|it| it.each.is_none() && !is_shared_slots(it));
    let shared = shared.map(|it| {
        let per_us = it.per_us.unwrap_or(match it.calendar() {
            // The longest of each.
            CalendarUnit::Day => DAY_US + DAY_US / 24,
            CalendarUnit::Week => 7 * DAY_US + DAY_US / 24,
            CalendarUnit::Month | CalendarUnit::Unspecified => PERIOD_MAX,
            CalendarUnit::Quarter => 92 * DAY_US,
            CalendarUnit::Year | CalendarUnit::Never => 366 * DAY_US,
        });
        Bucket {
            only: it.only.clone(),
            ..bucket(&it.name, &it.dimension, it.cap, per_us)
        }
    });
    let followed = followed::buckets_of(read, policy);
    plain.chain(shared).chain(followed).collect()
}

impl Bucket {
    fn new(name: &str, dimension: &str, cap: u64, per_us: u64) -> Bucket {
        Bucket {
            name: name.to_owned(),
            dimension: dimension.to_owned(),
            cap: cap.min(UNITS_MAX),
            per_us: per_us.clamp(1, 1 << 42),
            ..Bucket::default()
        }
    }

    /// What has to stay the same in a new policy for the bucket to keep its level.
    fn key(&self) -> (&str, &str, u64, &Counts) {
        (&self.name, &self.dimension, self.per_us, &self.counts)
    }

    fn parts(&self, units: u64) -> i128 {
        i128::from(units.min(UNITS_MAX)) * i128::from(self.per_us) * PARTS_PER_UNIT_AND_US
    }

    fn refill_per_us(&self, share_ppm: u32) -> i128 {
        3 * i128::from(self.cap) * i128::from(share_ppm)
    }

    fn depth(&self, share_ppm: u32) -> i128 {
        i128::from(self.cap) * i128::from(share_ppm) * i128::from(self.per_us)
    }

    /// Updates the level to `now`. Credit from before `since`, the beginning of the outage, is discarded: the
    /// cluster has already granted that capacity.
    fn refill(&mut self, share_ppm: u32, since: Instant, now: Instant) {
        let from = match self.at {
            Some(at) if at >= since => at,
            Some(at) => {
                let restored = self.refilled(share_ppm, since.saturating_duration_since(at));
                self.level = restored.min(0);
                since
            }
            None => since,
        };
        let now = now.max(from);
        self.level = self.refilled(share_ppm, now.saturating_duration_since(from));
        self.at = Some(now);
    }

    fn refilled(&self, share_ppm: u32, time: Duration) -> i128 {
        let us = i128::try_from(time.as_micros()).unwrap_or(i128::MAX);
        let gained = self.refill_per_us(share_ppm).saturating_mul(us);
        self.level.saturating_add(gained).min(self.depth(share_ppm))
    }

    /// How long a call of `units` has to wait: zero if it fits now, `None` if it never will.
    fn wait(&self, share_ppm: u32, units: u64) -> Option<Duration> {
        let needed = self.parts(units).min(self.depth(share_ppm));
        let missing = needed - self.level;
        if units == 0 || (missing <= 0 && needed > 0) {
            return Some(Duration::ZERO);
        }
        let rate = self.refill_per_us(share_ppm);
        let us = missing.checked_add(rate - 1)?.checked_div(rate)?;
        Some(Duration::from_micros(u64::try_from(us).unwrap_or(u64::MAX)))
    }
}

impl LocalShares {
    pub(crate) fn new(share_ppm: u32) -> LocalShares {
        LocalShares {
            share_ppm,
            targets: BTreeMap::new(),
            wanted: BTreeSet::new(),
            reading: 0,
            has_patterns: true,
        }
    }

    /// Notes that the cluster decided a call by this policy version. True if the policy must be read now, to
    /// have it in the next outage.
    pub(crate) fn note_policy(&mut self, target: &TargetName, version: u64, now: Instant) -> bool {
        if let Some(shares) = self.targets.get_mut(target) {
            let is_known = shares.policy_version == Some(version);
            let pause = if is_known {
                POLICY_REFRESH
            } else {
                POLICY_TRY_MIN
            };
            if !is_due(&mut shares.asked_at, pause, now) {
                return false;
            }
        } else {
            if self.targets.len() >= LOCAL_TARGETS_MAX {
                self.forget_oldest();
            }
            self.targets.entry(target.clone()).or_default().asked_at = Some(now);
        }
        self.wanted.insert(target.clone());
        true
    }

    /// The next target whose policy must be read.
    pub(crate) fn next_wanted(&mut self) -> Option<TargetName> {
        self.wanted.pop_first().inspect(|_| self.reading += 1)
    }

    /// Notes that the reading of a wanted policy has ended, whether or not it was learned.
    pub(crate) fn read_ended(&mut self) {
        self.reading = self.reading.saturating_sub(1);
    }

    /// True while a policy is yet to be read.
    pub(crate) fn awaits_policy(&self) -> bool {
        self.reading > 0 || !self.wanted.is_empty()
    }

    /// Stores a policy that was read. Limits whose name, dimension and period are unchanged keep their level.
    pub(crate) fn learn(&mut self, target: &TargetName, read: &Target) {
        let (Some(shares), Some(mut policy)) = (self.targets.get_mut(target), read.policy.clone())
        else {
            return;
        };
        policy.tenant_weights.clear();
        let selector = |it: &ScopedLimit| (it.name.clone(), it.only.clone());
        shares.selectors = policy.scoped_limits.iter().map(selector).into_tree();
        (policy.scoped_limits)
            .retain(|it| it.enforce != Some(false) && it.calendar() != CalendarUnit::Never);
        let mut limits = buckets_of(read, &policy);
        for bucket in &mut limits {
            if let Some(before) = shares.limits.iter().find(|it| it.key() == bucket.key()) {
                (bucket.level, bucket.at) = (before.level, before.at);
            }
        }
        let slots = policy.scoped_limits.iter().filter(|it| is_shared_slots(it));
        let occupied = |name| shares.occupied.get(name).cloned().unwrap_or_default();
        shares.occupied = slots
            .map(|it| (it.name.clone(), occupied(&it.name)))
            .into_tree();
        shares.accounts = followed::accounts_of(read);
        shares.upstreams = read.upstreams.clone();
        // An older node sends none.
        shares.weights = match read.weights.is_empty() {
            true => weir_proto::weights::of(read),
            false => read.weights.clone(),
        };
        shares.prices = read_unchecked(&policy);
        policy.prices.clear();
        shares.policy = policy;
        shares.limits = limits;
        shares.policy_version = Some(read.version);
    }

    /// Charges a call to all limits, or to none, and adds its slots to `slots`. `since` is when the outage began.
    pub(crate) fn take(
        &mut self,
        target: &TargetName,
        call: &AdmitRequest,
        slots: &mut LocalSlots,
        since: Instant,
        now: Instant,
    ) -> Take {
        let share_ppm = self.share_ppm;
        let shares = self.targets.get_mut(target);
        let Some(shares) = shares.filter(|it| it.policy_version.is_some()) else {
            return Take::Never;
        };
        let charge = Charge::of(call, &shares.policy, &shares.prices, self.has_patterns);
        let (mut wanted, mut lacks_slots) = (Vec::new(), false);
        for limit in &shares.policy.scoped_limits {
            let units = charge.counted(&limit.dimension, &limit.only);
            if units > 0 && scoped::cap_of(limit, call, &shares.policy) == 0 {
                return Take::Never;
            }
            if let Some(occupied) = shares.occupied.get(&limit.name).filter(|_| units > 0) {
                lacks_slots |= !occupied.has_room(limit.cap, share_ppm, units);
                wanted.push((occupied, units));
            }
        }
        let mut longest = Duration::ZERO;
        let account = followed::account_of(&shares.accounts, call, &shares.policy);
        let applies = |it: &&mut Bucket| it.counts == Counts::All || it.counts == account;
        for bucket in shares.limits.iter_mut().filter(applies) {
            bucket.refill(share_ppm, since, now);
            let units = charge.counted(&bucket.dimension, &bucket.only);
            match bucket.wait(share_ppm, units) {
                Some(wait) => longest = longest.max(wait),
                None => return Take::Never,
            }
        }
        if lacks_slots || longest > Duration::ZERO {
            return Take::Wait(longest);
        }
        for bucket in shares.limits.iter_mut().filter(applies) {
            let units = charge.counted(&bucket.dimension, &bucket.only);
            bucket.level -= bucket.parts(units);
        }
        for (occupied, units) in wanted {
            slots.take(occupied, units);
        }
        Take::Go
    }

    fn forget_oldest(&mut self) {
        let oldest = self.targets.iter().min_by_key(|(_, it)| it.asked_at);
        if let Some(name) = oldest.map(|(name, _)| name.clone()) {
            self.targets.remove(&name);
            self.wanted.remove(&name);
        }
    }
}

#[cfg(test)]
mod tests;
