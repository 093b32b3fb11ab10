//! Policies, calls and random numbers for the tests.

use weir_admission::*;

pub(crate) const MS: Micros = 1_000;
pub(crate) const SECOND: Micros = 1_000_000;
pub(crate) const DAY: Micros = 86_400 * SECOND;
/// The wall clock when cluster time is 0: the tenth day of a month.
pub(crate) const WALL: WallTime = (700 * 30 + 9) * DAY;

/// In these tests every month has 30 days.
pub(crate) fn ends(period: &CalendarPeriod, wall: WallTime) -> Option<[WallTime; 3]> {
    let length = if period.unit == CalendarUnit::Day {
        DAY
    } else {
        30 * DAY
    };
    Some([1, 2, 3].map(|number| (wall / length + number) * length))
}

pub(crate) fn target() -> TargetName {
    TargetName::new("llm").unwrap()
}

pub(crate) fn dimension(name: &str) -> DimensionName {
    DimensionName::new(name).unwrap()
}

pub(crate) fn amounts(list: &[(&str, u64)]) -> Amounts {
    Amounts::new(list.iter().map(|it| (dimension(it.0), it.1)).collect()).unwrap()
}

pub(crate) fn limit(of: &str, cap: u64, per: Micros) -> Limit {
    Limit::new(LimitName::new(of).unwrap(), dimension(of), cap, per)
}

pub(crate) fn scoped(name: &str, of: &str, cap: u64) -> ScopedLimit {
    ScopedLimit {
        enforced_by: EnforcedBy::Us,
        initial_use: InitialUse::Empty,
        ..ScopedLimit::new(LimitName::new(name).unwrap(), dimension(of), cap)
    }
}

pub(crate) fn monthly(name: &str, of: &str, cap: u64, each: Option<&str>) -> ScopedLimit {
    ScopedLimit {
        kind: ScopedKind::Fixed,
        calendar: Some(CalendarUnit::Month),
        each: each.map(|it| LabelName::new(it).unwrap()),
        ..scoped(name, of, cap)
    }
}

/// With the priorities `high` and `low`.
pub(crate) fn policy(requests: u64, tokens: u64) -> Policy {
    let priority = |name, weight| Priority::new(PriorityName::new(name).unwrap(), weight);
    let limits = [("requests", requests), ("tokens", tokens)];
    let limits = limits.map(|(of, cap)| limit(of, cap, 10 * SECOND));
    Policy::new(limits.into(), vec![priority("high", 3), priority("low", 1)])
}

/// Lets each token of these models cost one micro-USD.
pub(crate) fn prices(models: &[&str]) -> Prices {
    let price = |it: &&str| {
        (
            LabelValue::new(it).unwrap(),
            [(dimension("tokens"), 1_000_000)].into(),
        )
    };
    [(
        LabelName::new("model").unwrap(),
        models.iter().map(price).collect(),
    )]
    .into()
}

pub(crate) fn put(target: TargetName, policy: &Policy) -> Operation {
    Operation::from(PutPolicy {
        target,
        principal: Principal::new("tester").unwrap(),
        policy: policy.clone(),
        expected_version: None,
        drop_credit: false,
    })
}

/// The first ask for a call of 100 tokens.
pub(crate) fn ask(id: u64, tenant: &str, priority: &str, model: &str) -> Admit {
    let label = (
        LabelName::new("model").unwrap(),
        LabelValue::new(model).unwrap(),
    );
    Admit {
        target: target(),
        tenant: TenantName::new(tenant).unwrap(),
        principal: Principal::new("tester").unwrap(),
        priority: PriorityName::new(priority).unwrap(),
        admission_id: id.to_string().as_bytes().into(),
        attempt: 1,
        ask: 1,
        cost: amounts(&[("requests", 1), ("tokens", 100)]),
        cost_max: Amounts::default(),
        labels_digest: 0,
        deadline: None,
        dry_run: false,
        wake: true,
        answer_within: 50 * MS,
        labels: Labels::new(vec![label]).unwrap(),
        calls: 0,
        routing: None,
        asker: Default::default(),
    }
}

/// SplitMix64.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }
}
