//! Draws policies whose limits bind, and changes of them.
//!
//! Keys are drawn with little regard for each other, and a policy is drawn again until it is valid under the rules in force.

use crate::random::Random;
use crate::units::{
    INPUT, LARGE_CALL, MINUTE, MONEY, MS, OUTPUT, PRIORITIES, REQUESTS, SECOND, TENANTS, UPSTREAMS,
    dimension, index_of, name, value,
};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::{
    Blocks, CalendarUnit, EnforcedBy, Estimate, Headroom, InitialUse, Kind, LabelName, LabelValue,
    Limit, Micros, Policy, PriceDetails, PriceRow, Prices, Priority, ProviderCounts, ProviderLimit,
    ProviderWindow, Rules, ScopedKind, ScopedLimit, Upstream, WhenFull,
};

const PERIODS: [Micros; 5] = [2 * SECOND, 2 * SECOND, 10 * SECOND, 10 * SECOND, MINUTE];
const COUNTS: [ProviderCounts; 2] = [ProviderCounts::Use, ProviderCounts::Reservation];
const ESTIMATES: [Estimate; 2] = [Estimate::Learned, Estimate::Reserve];

/// A kind of change that an operator makes to a policy.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Edit {
    Caps,
    /// Each limit gets another name, with the same stem before a `-`.
    Names,
    /// Some scoped limits get another period, and keep their names.
    Periods,
    Add,
    Remove,
    /// A limit leaves and another one comes, now and then under the same name.
    Replace,
    /// Weights, prices and other keys beside the limits.
    Settings,
}

/// A policy that `suits`, unless older `rules` seem to have none.
pub(super) fn draw(random: &mut Random, rules: Rules, suits: fn(&Policy) -> bool) -> Policy {
    let tries = if rules.is_newest() { 100_000 } else { 1_000 };
    let suitable = (0..tries).map(|_| draw_any(random, rules)).find(suits);
    assert!(
        suitable.is_some() || !rules.is_newest(),
        "no policy suits a focus"
    );
    suitable.unwrap_or_else(|| draw_any(random, rules))
}

/// Gives the target's own limits the room for dozens of calls in a second.
pub(super) fn speed_up(policy: &mut Policy) {
    for limit in &mut policy.limits {
        limit.cap *= 5 * limit.per / SECOND;
    }
}

fn draw_any(random: &mut Random, rules: Rules) -> Policy {
    let has_accounts = rules.has_accounts() && random.percent(85);
    let is_followed = has_accounts && random.percent(35);
    let is_routed = is_followed && rules.routes_calls() && random.percent(60);
    let is_priced = has_accounts && random.percent(65);
    let (plain, scoped) = match has_accounts {
        true => (random.pick(&[0, 0, 1]), random.pick(&[0, 1, 1, 2, 2, 3, 4])),
        false => (random.within(1..=3), 0),
    };
    loop {
        let mut policy = Policy {
            priorities: priorities(random, has_accounts),
            ..Policy::default()
        };
        if is_priced {
            policy.prices = prices(random, &["m0", "m1", "*"]);
        }
        if is_followed {
            follow_provider(random, &mut policy, is_routed);
        }
        for nth in 0..plain {
            let limit = plain_limit(random, &policy, nth, rules);
            policy.limits.push(limit);
        }
        for nth in 0..scoped.max(u64::from(plain == 0 && !is_followed)) {
            let limit = scoped_limit(random, &policy, nth, rules);
            policy.scoped_limits.push(limit);
        }
        vary_settings(random, &mut policy, rules);
        if has_accounts {
            vary_accounts(random, &mut policy, rules);
        }
        if is_valid(&policy, rules) {
            return policy;
        }
    }
}

fn is_valid(policy: &Policy, rules: Rules) -> bool {
    policy.violations().is_empty() && rules.includes(policy.rules_needed())
}

impl Edit {
    /// The `policy` after such a change; the same one if few tries find no valid change.
    pub(crate) fn apply(self, random: &mut Random, policy: &Policy, rules: Rules) -> Policy {
        let mut tries = (0..20).map(|_| {
            let mut changed = policy.clone();
            self.change(random, &mut changed, rules);
            changed
        });
        (tries.find(|it| is_valid(it, rules))).unwrap_or_else(|| policy.clone())
    }

    fn change(self, random: &mut Random, policy: &mut Policy, rules: Rules) {
        let nth = random.within(0..=4);
        let is_scoped = rules.has_accounts() && random.percent(75);
        match self {
            Edit::Caps => {
                let plain = (policy.limits.iter_mut()).map(|it| (&mut it.cap, &it.dimension));
                let scoped = policy.scoped_limits.iter_mut();
                for (cap, dimension) in plain.chain(scoped.map(|it| (&mut it.cap, &it.dimension))) {
                    let other = draw_cap(random, index_of(dimension));
                    random.vary(cap, 60, &[other]);
                }
            }
            Edit::Names => {
                let renamed = |old: &str| name!(LimitName, format!("{}-{nth}", &old[..2]));
                for limit in &mut policy.limits {
                    limit.name = renamed(limit.name.as_str());
                }
                for limit in &mut policy.scoped_limits {
                    let new = renamed(limit.name.as_str());
                    let old = std::mem::replace(&mut limit.name, new);
                    let names_old = limit.is_quota() && rules.inherits_from_predecessors();
                    limit.inherits = random.maybe(40, &[old]).filter(|_| names_old);
                    limit.begins_empty = false;
                }
            }
            Edit::Periods => {
                for limit in policy
                    .scoped_limits
                    .iter_mut()
                    .filter(|it| it.per.is_some())
                {
                    random.vary(&mut limit.per, 70, &PERIODS.map(Some));
                }
            }
            Edit::Add if is_scoped => {
                let limit = scoped_limit(random, policy, nth, rules);
                policy.scoped_limits.push(limit);
            }
            Edit::Add => {
                let limit = plain_limit(random, policy, nth, rules);
                policy.limits.push(limit);
            }
            Edit::Remove | Edit::Replace => {
                let stem = format!("{}{nth}", if is_scoped { 's' } else { 'p' });
                let before = policy.limits.len() + policy.scoped_limits.len();
                (policy.limits).retain(|it| !it.name.as_str().starts_with(&stem));
                (policy.scoped_limits).retain(|it| !it.name.as_str().starts_with(&stem));
                if policy.limits.len() + policy.scoped_limits.len() == before {
                    // An invalid policy asks for another try.
                    policy.priorities.clear();
                } else if matches!(self, Edit::Replace) {
                    Edit::Add.change(random, policy, rules);
                }
            }
            Edit::Settings => {
                vary_settings(random, policy, rules);
                if !policy.prices.is_empty() {
                    policy.prices = prices(random, &["m0", "m1", "*"]);
                    vary_accounts(random, policy, rules);
                }
            }
        }
    }
}

/// A cap for one large call in this dimension, or a few.
pub(crate) fn draw_cap(random: &mut Random, index: usize) -> u64 {
    LARGE_CALL[index] * random.pick(&[1, 1, 2, 2, 3, 5, 12])
}

fn draw_dimension(random: &mut Random, policy: &Policy) -> usize {
    let money = if policy.has_prices() { MONEY } else { INPUT };
    random.pick(&[REQUESTS, REQUESTS, INPUT, OUTPUT, money, money])
}

fn priorities(random: &mut Random, may_be_strict: bool) -> Vec<Priority> {
    let names = &PRIORITIES[..random.pick(&[1, 1, 2, 3])];
    let weighted = |it: &&str| Priority::new(name!(PriorityName, it), random.pick(&[1, 1, 2, 3]));
    let mut priorities = Vec::from_iter(names.iter().map(weighted));
    if may_be_strict && random.percent(20) {
        let first = &mut priorities[0];
        (first.strict, first.weight) = (true, 1);
        first.starvation_limit = random.maybe(60, &[1, 3]);
    }
    priorities
}

fn plain_limit(random: &mut Random, policy: &Policy, nth: u64, rules: Rules) -> Limit {
    let (index, per) = (draw_dimension(random, policy), random.pick(&PERIODS));
    let (name, cap) = (name!(LimitName, format!("p{nth}")), draw_cap(random, index));
    let mut limit = Limit::new(name, dimension(index), cap, per);
    random.vary(&mut limit.kind, 35, &[Kind::Bucket]);
    random.vary(&mut limit.enforced_by, 40, &[EnforcedBy::Us]);
    random.vary(&mut limit.initial_use, 50, &[InitialUse::Empty]);
    random.vary(&mut limit.provider_counts, 15, &COUNTS);
    limit.burst = random.maybe(30, &[per / 100, per / 2, per]);
    if rules.tells_estimates_apart() {
        limit.estimate = random.maybe(10, &ESTIMATES);
        limit.reserve_max = reserve_max(random, limit.estimate, index);
    }
    limit
}

fn reserve_max(random: &mut Random, estimate: Option<Estimate>, index: usize) -> Option<u64> {
    let half = LARGE_CALL[index].div_ceil(2);
    (random.maybe(50, &[half])).filter(|_| estimate == Some(Estimate::Reserve))
}

fn only(label: &str, values: &[&str]) -> BTreeMap<LabelName, BTreeSet<LabelValue>> {
    let values = values.iter().map(|it| value(it)).collect();
    BTreeMap::from([(name!(LabelName, label), values)])
}

/// A scoped limit that is valid in the `policy`.
fn scoped_limit(random: &mut Random, policy: &Policy, nth: u64, rules: Rules) -> ScopedLimit {
    use ScopedKind::{Bucket, Fixed, Sliding, Slots};
    let kind = random.pick(&[Sliding, Sliding, Bucket, Fixed, Fixed, Fixed, Slots]);
    let each = random.maybe(60, &["tenant", "tenant", "user"]);
    let index = match kind {
        Slots => REQUESTS,
        _ => draw_dimension(random, policy),
    };
    loop {
        let (name, cap) = (name!(LimitName, format!("s{nth}")), draw_cap(random, index));
        let mut limit = ScopedLimit::new(name, dimension(index), cap);
        (limit.kind, limit.each) = (kind, each.map(|it| name!(LabelName, it)));
        vary_period(random, &mut limit, rules);
        vary_scoped_keys(random, &mut limit, rules);
        let alone = Policy {
            scoped_limits: vec![limit.clone()],
            tiers: BTreeMap::from([(name!(TierName, "gold"), BTreeSet::new())]),
            ..Policy::new(Vec::new(), policy.priorities.clone())
        };
        if is_valid(&alone, rules) {
            return limit;
        }
    }
}

fn vary_period(random: &mut Random, limit: &mut ScopedLimit, rules: Rules) {
    use CalendarUnit::{Day, Month, Never, Quarter, Week, Year};
    let per = random.pick(&PERIODS);
    match limit.kind {
        ScopedKind::Slots => limit.ttl = Some(random.pick(&[10 * SECOND, 30 * SECOND])),
        ScopedKind::Fixed if random.percent(60) => {
            let units = [Day, Month, Month, Week, Quarter, Year, Never, Never, Never];
            let known = if rules.sells_credit() { units.len() } else { 2 };
            limit.calendar = Some(random.pick(&units[..known]));
            limit.cap *= random.pick(&[1, 3]);
            limit.zone = random.maybe(15, &[name!(ZoneName, "West")]);
            if rules.sells_credit() {
                limit.starts = random.maybe(20, &[3]);
                limit.follows_billing_day = random.percent(30);
                limit.notify_below = random.maybe(30, &[limit.cap / 2]);
                random.vary(&mut limit.notify_at, 30, &[BTreeSet::from([50, 90])]);
            }
        }
        _ => (limit.per, limit.burst) = (Some(per), random.maybe(25, &[per / 2, per])),
    }
}

fn vary_scoped_keys(random: &mut Random, limit: &mut ScopedLimit, rules: Rules) {
    let index = index_of(&limit.dimension);
    let selectors = [
        only("model", &["m0"]),
        only("model", &["m0", "m1"]),
        only("model", &["m1*", "m2"]),
        only("priority", &["high"]),
        only("provider", &["east"]),
    ];
    let is_shared = limit.each.is_none();
    random.vary(&mut limit.only, if is_shared { 65 } else { 20 }, &selectors);
    if !is_shared || random.percent(60) {
        limit.enforced_by = EnforcedBy::Us;
    }
    if let Some(each) = &limit.each {
        let whose = value(if each.as_str() == "user" { "u0" } else { "ann" });
        let (own, of_tier) = (draw_cap(random, index), draw_cap(random, index));
        limit.caps.extend(random.maybe(20, &[(whose, own)]));
        (limit.tier_caps).extend(random.maybe(20, &[(name!(TierName, "gold"), of_tier)]));
    }
    limit.queue_max = random.maybe(12, &[0, 2]);
    limit.enforce = random.percent(95);
    random.vary(&mut limit.initial_use, 60, &[InitialUse::Empty]);
    random.vary(&mut limit.provider_counts, 15, &COUNTS);
    if rules.tells_estimates_apart() {
        limit.estimate = random.maybe(30, &ESTIMATES);
        limit.reserve_max = reserve_max(random, limit.estimate, index);
        limit.inherits = random.maybe(5, &[name!(LimitName, "s0")]);
        limit.begins_empty = random.percent(5);
        limit.refuse_with = random.maybe(15, &[402, 429]);
        limit.overdraft = rules.knows_askers()
            && limit.refuse_with.is_some()
            && (limit.kind, limit.enforced_by, limit.estimate)
                == (ScopedKind::Fixed, EnforcedBy::Us, None);
    }
}

fn prices(random: &mut Random, models: &[&str]) -> Prices {
    let mut entry = || {
        let [request, token] = [0..=20_000_000, 300_000..=1_200_000];
        let each = [(REQUESTS, request), (INPUT, token.clone()), (OUTPUT, token)];
        BTreeMap::from(each.map(|(index, range)| (dimension(index), random.within(range))))
    };
    let entries = models.iter().map(|model| (value(model), entry()));
    BTreeMap::from([(name!(LabelName, "model"), entries.collect())])
}

fn price_details(random: &mut Random) -> BTreeMap<LabelValue, PriceDetails> {
    let extra = BTreeMap::from([(name!(DimensionName, "web_searches"), 9_000_000)]);
    let row = PriceRow {
        service_tier: Some(value("flex")),
        prices: extra.clone(),
        ..PriceRow::default()
    };
    let details = PriceDetails {
        estimated: false,
        extra,
        when: Vec::from_iter(random.maybe(50, &[row])),
    };
    BTreeMap::from_iter(random.maybe(25, &[(value("m1"), details)]))
}

fn price_aliases(random: &mut Random) -> BTreeMap<LabelValue, LabelValue> {
    BTreeMap::from_iter(random.maybe(40, &[(value("m2"), value("m1"))]))
}

fn follow_provider(random: &mut Random, policy: &mut Policy, is_routed: bool) {
    policy.provider = Some(name!(
        ProviderName,
        if is_routed { "any" } else { "openai" }
    ));
    policy.provider_limits = provider_limits(random);
    policy.slow_after = random.maybe(15, &[2 * SECOND]);
    random.vary(&mut policy.share, 20, &[60]);
    if !is_routed {
        return;
    }
    random.vary(&mut policy.affinity_wait, 40, &[0, 2 * SECOND]);
    for name in &UPSTREAMS[..random.pick(&[2, 2, 3])] {
        let mut upstream = Upstream::new(value(name));
        upstream.profile = random.maybe(50, &[name!(ProviderName, "azure")]);
        upstream.provider_limits = provider_limits(random);
        random.vary(&mut upstream.spill_after, 25, &[MS, 2 * SECOND]);
        random.vary(&mut upstream.only, 10, &[only("user", &["u0"])]);
        random.vary(&mut upstream.models, 15, &[BTreeSet::from([value("m1*")])]);
        if !policy.prices.is_empty() && random.percent(50) {
            upstream.prices = prices(random, &["m1"]);
            upstream.price_details = price_details(random);
            upstream.price_aliases = price_aliases(random);
        }
        policy.upstreams.push(upstream);
    }
}

fn provider_limits(random: &mut Random) -> Vec<ProviderLimit> {
    use ProviderWindow::{Bucket, Fixed, Sliding};
    let index = random.pick(&[REQUESTS, INPUT, OUTPUT]);
    let (name, cap) = (
        name!(LimitName, format!("f{index}")),
        2 * draw_cap(random, index),
    );
    let mut limit = ProviderLimit::new(name, dimension(index), random.pick(&PERIODS));
    limit.cap = random.maybe(60, &[cap]);
    limit.start_cap = random.maybe(40, &[cap / 2]);
    limit.min_cap = random.maybe(30, &[cap / 2]);
    limit.window = random.maybe(40, &[Sliding, Bucket, Fixed]);
    limit.provider_counts = random.maybe(30, &COUNTS);
    random.vary(&mut limit.only, 30, &[only("model", &["m0", "m1"])]);
    Vec::from_iter(random.maybe(50, &[limit]))
}

fn vary_settings(random: &mut Random, policy: &mut Policy, rules: Rules) {
    if random.percent(30) {
        let weights = random.pick(&[[50, 100, 200], [1, 2, 3]]);
        let weight = |it: &str| (name!(TenantName, it), random.pick(&weights));
        policy.tenant_weights = BTreeMap::from(TENANTS.map(weight));
        policy.tenant_weights.pop_last();
    }
    random.vary(&mut policy.default_tenant_weight, 15, &[50, 200]);
    random.vary(&mut policy.reply_window, 20, &[Some(0), Some(200 * MS)]);
    random.vary(&mut policy.send_spread, 20, &[Some(0), Some(200 * MS)]);
    random.vary(&mut policy.horizon, 20, &[10 * MS, 200 * MS]);
    random.vary(&mut policy.headroom, 25, &[Headroom::On, Headroom::Off]);
    random.vary(&mut policy.estimate, 30, &[Estimate::Reserve]);
    random.vary(&mut policy.rejected_counts, 30, &[false]);
    random.vary(&mut policy.estimate_sigmas_milli, 20, &[0, 5_000]);
    if rules.resumes_targets() {
        random.vary(&mut policy.hold_max, 20, &[Some(0), Some(SECOND)]);
    }
    if rules.needs_catalog() {
        random.vary(&mut policy.blocks, 10, &[Blocks::Off]);
        random.vary(&mut policy.home, 10, &[Some(name!(RegionName, "eu"))]);
        if policy.lends_blocks() {
            random.vary(&mut policy.alone_for, 50, &[10 * SECOND]);
        }
    }
}

fn vary_accounts(random: &mut Random, policy: &mut Policy, rules: Rules) {
    use WhenFull::{DropOldest, Refuse, ShedLowest};
    let gold = BTreeSet::from_iter(random.maybe(50, &[name!(TenantName, "bob")]));
    policy.tiers = BTreeMap::from([(name!(TierName, "gold"), gold)]);
    random.vary(&mut policy.prepaid, 15, &[false]);
    if let Some(most) = random.maybe(12, &[0, 2, 4]) {
        policy.queue_max = Some(most);
        policy.when_full = random.pick(&[Refuse, DropOldest, ShedLowest]);
    }
    if !policy.prices.is_empty() && rules.matches_patterns() {
        let family = random.percent(40).then(|| prices(random, &["m*"]));
        let family = family.into_iter().flat_map(Prices::into_values).flatten();
        policy.prices.values_mut().next().unwrap().extend(family);
        policy.price_details = price_details(random);
        policy.price_aliases = price_aliases(random);
        policy.use_stated_cost = random.percent(15);
        policy.ledger_label = random.maybe(25, &[name!(LabelName, "user")]);
    }
}
