//! Loads with scoped limits, each with the figures that it should reach: the benchmark `quotas`.
//!
//! The target allows 2,000 tokens a second, and a *call* in a figure is 100 tokens: so 20 calls a second, whatever the
//! real [`Costs`]. All callers always have work.

use super::loads::{one_priority, requests, tokens};
use super::names::{dimension, model_label, valid};
use super::{Back, Dimension, Figures, Group, Load, SECOND};
use weir_admission::{
    EnforcedBy, InitialUse, LabelName, LabelValue, LimitName, Micros, Rules, ScopedKind,
    ScopedLimit,
};

/// The tokens of a call on average.
const CALL: u64 = 100;

/// The TTL of slots.
const TTL: Micros = 30 * SECOND;

/// What the calls of a load cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Costs {
    /// The same, known in advance.
    Equal,
    /// Half of the average in every other group and a half more in the others, known in advance.
    Unequal,
    /// Anything from a fifth to nearly twice the average, known only at the end.
    Estimated,
}

/// A load, and what it should show.
pub struct Case {
    /// What it shows.
    pub name: &'static str,
    /// Its target and callers.
    pub load: Load,
    /// What each figure is, and the value that a fair and fully used target gives.
    pub expected: Vec<(&'static str, f64)>,
    measure: fn(&Load, &Figures) -> Vec<f64>,
}

impl Case {
    /// The means of its figures over some seeds, and the asks for each call.
    pub fn run(&self, costs: Costs, back: Back, seeds: &[u64]) -> (Vec<f64>, f64) {
        let mut load = self.load.clone().with(|group| group.back = back);
        for (number, group) in load.groups.iter_mut().enumerate() {
            let unequal = CALL / 2 + CALL * (number as u64 % 2);
            (group.bounds, group.tokens) = match costs {
                Costs::Equal => (CALL..=CALL, CALL..=CALL),
                Costs::Unequal => (unequal..=unequal, unequal..=unequal),
                Costs::Estimated => (20..=400, 20..=180),
            };
        }
        let (mut means, mut asks) = (vec![0.0; self.expected.len()], 0.0);
        for seed in seeds {
            let figures = load.run(Rules::NEWEST, *seed);
            for (mean, figure) in means.iter_mut().zip((self.measure)(&load, &figures)) {
                *mean += figure / seeds.len() as f64;
            }
            asks += figures.asks / seeds.len() as f64;
        }
        (means, asks)
    }
}

/// All cases.
pub fn cases() -> Vec<Case> {
    vec![
        at_its_quota(),
        after_a_reset(),
        shared_model(),
        used_up_model(),
        beside_two_backlogs(),
        in_two_models(),
        slots("8 slots, and calls of 2 and of 20 s", 0),
    ]
}

fn at_its_quota() -> Case {
    let groups = vec![
        callers(200, 0, "a"),
        callers(10, 1, "a"),
        callers(10, 2, "a"),
    ];
    Case {
        name: "a tenant with 200 callers and 2 a second, beside two others",
        load: load(vec![first_tenant(ScopedKind::Bucket, 10, 5)], groups),
        expected: vec![
            ("its calls a second", 2.0),
            ("all", 20.0),
            ("the others' wait p95, s", 1.1),
        ],
        measure: |load, seen| {
            let rates = rates(load, seen);
            let wait = seen.groups[1].wait_p95.max(seen.groups[2].wait_p95);
            vec![rates[0], rates.iter().sum(), wait as f64 / SECOND as f64]
        },
    }
}

fn after_a_reset() -> Case {
    let groups = vec![callers(200, 0, "a"), callers(10, 1, "a")];
    Case {
        name: "the 10 s after a tenant's quota has reset",
        load: Load {
            judged: 60 * SECOND..70 * SECOND,
            ..load(vec![first_tenant(ScopedKind::Fixed, 200, 60)], groups)
        },
        expected: vec![("its calls a second", 10.0), ("its neighbour's", 9.8)],
        measure: rates,
    }
}

fn shared_model() -> Case {
    let groups = vec![
        callers(100, 0, "a"),
        callers(8, 1, "a"),
        Group {
            priority: 1,
            ..callers(20, 0, "a")
        },
    ];
    Case {
        name: "a model with 6 a second, and weights of 5 to 1",
        load: Load {
            weights: vec![5, 1],
            ..load(vec![model("a", 360, 60)], groups)
        },
        expected: vec![
            ("a tenant with 100 callers", 2.5),
            ("one with 8", 2.5),
            ("the lower priority", 1.0),
        ],
        measure: rates,
    }
}

fn used_up_model() -> Case {
    let limits = vec![
        first_tenant(ScopedKind::Bucket, 20, 5),
        model("a", 5, 86_400),
    ];
    Case {
        name: "a tenant with 4 a second, one of whose models is used up",
        load: load(limits, vec![callers(20, 0, "a"), callers(20, 0, "b")]),
        expected: vec![("that model", 0.0), ("the other", 4.0)],
        measure: rates,
    }
}

fn beside_two_backlogs() -> Case {
    let groups = vec![
        callers(100, 0, "a"),
        callers(100, 0, "b"),
        callers(10, 1, "a"),
    ];
    Case {
        name: "a tenant beside one with a backlog in two models",
        load: load(vec![model("a", 900, 60), model("b", 900, 60)], groups),
        expected: vec![("its calls a second", 20.0 / 3.0)],
        measure: |load, seen| vec![rates(load, seen)[2]],
    }
}

fn in_two_models() -> Case {
    let limits = vec![
        first_tenant(ScopedKind::Bucket, 20, 5),
        model("a", 900, 60),
        model("b", 900, 60),
    ];
    Case {
        name: "a tenant with 4 a second in two models",
        load: load(limits, vec![callers(20, 0, "a"), callers(20, 0, "b")]),
        expected: vec![("its calls a second", 4.0), ("% of them in one", 50.0)],
        measure: |load, seen| {
            let calls = [0, 1].map(|group| seen.groups[group].calls as f64);
            vec![
                rates(load, seen).iter().sum(),
                100.0 * calls[0] / (calls[0] + calls[1]),
            ]
        },
    }
}

/// Two tenants, one with calls that are ten times as long. This percentage of calls is never released.
pub fn slots(name: &'static str, unreleased_percent: u64) -> Case {
    let group = |number, time: Micros| Group {
        service: time * 3 / 4..=time * 5 / 4,
        unreleased_percent,
        ..callers(20, number, "a")
    };
    let limit = ScopedLimit {
        kind: ScopedKind::Slots,
        ttl: Some(TTL),
        ..ScopedLimit::new(
            valid(LimitName::new("slots")),
            dimension(Dimension::Requests),
            8,
        )
    };
    let mut load = load(
        vec![limit],
        vec![group(0, 2 * SECOND), group(1, 20 * SECOND)],
    );
    load.caps.push(requests(10_000, 10));
    load.judged = 100 * SECOND..1_100 * SECOND;
    Case {
        name,
        load,
        expected: vec![("% of the time for the long ones", 50.0), ("% used", 99.0)],
        measure: |load, seen| {
            let [short, long] = [0, 1].map(|group| {
                let (dead, got) = (
                    load.groups[group].unreleased_percent as f64 / 100.0,
                    seen.groups[group],
                );
                got.service as f64 * (1.0 - dead) + got.calls as f64 * dead * TTL as f64
            });
            vec![
                100.0 * long / (short + long),
                100.0 * (short + long) / 8.0 / (load.judged.end - load.judged.start) as f64,
            ]
        },
    }
}

/// Calls a second of each group.
fn rates(load: &Load, seen: &Figures) -> Vec<f64> {
    let seconds = (load.judged.end - load.judged.start) as f64 / SECOND as f64;
    seen.groups
        .iter()
        .map(|group| group.tokens as f64 / CALL as f64 / seconds)
        .collect()
}

fn load(scoped: Vec<ScopedLimit>, groups: Vec<Group>) -> Load {
    Load {
        scoped,
        ..one_priority(tokens(1_200 * CALL, 60), groups, 120 * SECOND..360 * SECOND)
    }
}

fn callers(callers: usize, first_tenant: usize, model: &'static str) -> Group {
    Group {
        callers,
        first_tenant,
        model: Some(model),
        ..Group::default()
    }
}

fn limit(name: &str, calls: u64, seconds: u64) -> ScopedLimit {
    ScopedLimit {
        per: Some(seconds * SECOND),
        initial_use: InitialUse::Empty,
        ..ScopedLimit::new(
            valid(LimitName::new(name)),
            dimension(Dimension::Tokens),
            calls * CALL,
        )
    }
}

/// A limit for each tenant, which only the first one can reach.
fn first_tenant(kind: ScopedKind, calls: u64, seconds: u64) -> ScopedLimit {
    ScopedLimit {
        kind,
        each: Some(valid(LabelName::new(LabelName::TENANT))),
        enforced_by: EnforcedBy::Us,
        caps: [(
            valid(LabelValue::new(super::names::tenant(0, 0).as_str())),
            calls * CALL,
        )]
        .into(),
        ..limit("tenant", 100 * seconds, seconds)
    }
}

/// The provider's limit for one model.
fn model(name: &str, calls: u64, seconds: u64) -> ScopedLimit {
    let only = [(model_label(), [valid(LabelValue::new(name))].into())].into();
    ScopedLimit {
        only,
        ..limit(name, calls, seconds)
    }
}
