//! The values behind the stored fixtures. Existing values must never change; new ones may be added.

use std::collections::BTreeMap;
use weir_admission::{
    AdminOperation, Admit, Amounts, AskName, Blocks, BranchId, CallOutcome, DeletePolicy,
    DimensionName, EnforcedBy, Estimate, Extend, GrantId, Headroom, InitialUse, Kind, Limit,
    LimitName, Operation, Policy, Principal, Priority, PriorityName, ProviderCounts, PutPolicy,
    RegionName, Release, Renew, Report, Rules, Stamp, SystemOperation, TargetName, TenantName,
    WorkerOperation,
};

/// A stored batch.
pub(crate) struct Fixture {
    /// The fixture's file name.
    pub(crate) name: &'static str,
    pub(crate) stamp: Stamp,
    pub(crate) operations: Vec<Operation>,
}

/// Every fixture of format 1: each kind of operation, and edge cases.
pub(crate) fn batches_v1() -> Vec<Fixture> {
    let throttled = CallOutcome::Throttled {
        retry_after: 2_500_000,
    };
    vec![
        batch("empty", 0, vec![]),
        batch("admit", 1_700_000, vec![asked(admit())]),
        batch("admit_plain", 250, vec![asked(admit_plain())]),
        batch("release_ok", 251, vec![released(CallOutcome::Ok)]),
        batch("release_throttled", 65_535, vec![released(throttled)]),
        batch(
            "release_failed",
            65_536,
            vec![released(CallOutcome::Failed)],
        ),
        batch(
            "release_not_sent",
            1 << 40,
            vec![released(CallOutcome::NotSent)],
        ),
        batch(
            "cancel",
            5,
            vec![Operation::Worker(WorkerOperation::Cancel(Box::new(
                ask_name(),
            )))],
        ),
        batch(
            "extend",
            6,
            vec![Operation::Worker(WorkerOperation::Extend(extend()))],
        ),
        batch("report", 7, vec![Operation::from(report())]),
        batch("put_policy", 8, vec![Operation::from(put_policy())]),
        batch("put_policy_small", 9, vec![Operation::from(put_small())]),
        batch(
            "delete_policy",
            10,
            vec![Operation::Admin(AdminOperation::DeletePolicy(
                delete_policy(),
            ))],
        ),
        batch(
            "seed",
            1 << 60,
            vec![Operation::System(SystemOperation::Seed(
                *b"0123456789abcdef",
            ))],
        ),
        batch("mixed", 11, mixed()),
        batch(
            "unwake",
            12,
            vec![Operation::Worker(WorkerOperation::Unwake(Box::new(
                ask_name(),
            )))],
        ),
    ]
}

/// Every fixture of format 2: each new kind and field, and all operations of format 1 beside a new one.
pub(crate) fn batches_v2() -> Vec<Fixture> {
    let admit = Admit {
        answer_within: 45_000,
        ..admit()
    };
    let release = Release {
        sent_late: Some(30_000),
        ..release(CallOutcome::Ok)
    };
    let extend = Extend {
        sent_late: Some(1),
        ..extend()
    };
    let mut put = put_policy();
    put.policy.hold_max = Some(600_000_000);
    put.policy.limits[1].provider_counts = ProviderCounts::Reservation;
    let upgrade = Operation::System(SystemOperation::Upgrade(Rules::V2));
    let older = batches_v1().into_iter().flat_map(|batch| batch.operations);
    vec![
        batch("upgrade", 1, vec![upgrade.clone()]),
        batch(
            "resume",
            2,
            vec![Operation::Admin(AdminOperation::Resume(target(
                "openai/gpt-5",
            )))],
        ),
        batch("admit_window", 3, vec![asked(admit)]),
        batch("release_late", 4, vec![Operation::from(release)]),
        batch(
            "extend_late",
            5,
            vec![Operation::Worker(WorkerOperation::Extend(extend))],
        ),
        batch("put_reserving", 6, vec![Operation::from(put)]),
        batch("older", 7, older.chain([upgrade]).collect()),
    ]
}

/// Every fixture of format 3, likewise.
pub(crate) fn batches_v3() -> Vec<Fixture> {
    let tokens =
        |units| Amounts::new(vec![(DimensionName::new("tokens").unwrap(), units)]).unwrap();
    let renew = Operation::from(Renew {
        target: target("openai/gpt-5"),
        branch: BranchId {
            node: 4,
            start: 1 << 56,
        },
        region: RegionName::new("eu").unwrap(),
        number: 300,
        answered: 299,
        policy_version: 2,
        call: tokens(500),
        holds: tokens(70_000),
        used: vec![0, 123_456],
        used_by_age: Vec::new(),
        alone: true,
    });
    let (mut off, mut alone) = (put_policy(), put_small());
    (off.policy.blocks, off.policy.home) = (Blocks::Off, RegionName::new("us-west").ok());
    alone.policy.alone_for = 120_000_000;
    for limit in &mut alone.policy.limits {
        (limit.kind, limit.per, limit.burst) = (Kind::Sliding, 60_000_000, None);
    }
    let puts = [off, alone].map(Operation::from);
    let older = batches_v2().into_iter().flat_map(|batch| batch.operations);
    vec![
        batch("renew", 1, vec![renew.clone()]),
        batch("put_regional", 2, puts.into()),
        batch(
            "older",
            3,
            older
                .chain([
                    Operation::System(SystemOperation::Upgrade(Rules::V3)),
                    renew,
                ])
                .collect(),
        ),
    ]
}

pub(crate) fn batch(name: &'static str, stamp_us: u64, operations: Vec<Operation>) -> Fixture {
    Fixture {
        name,
        stamp: Stamp::from_micros(stamp_us),
        operations,
    }
}

fn asked(admit: Admit) -> Operation {
    Operation::from(admit)
}

fn released(outcome: CallOutcome) -> Operation {
    Operation::from(release(outcome))
}

fn mixed() -> Vec<Operation> {
    vec![
        asked(admit()),
        asked(admit_plain()),
        released(CallOutcome::Ok),
        Operation::Worker(WorkerOperation::Extend(extend())),
    ]
}

fn target(text: &str) -> TargetName {
    TargetName::new(text).unwrap()
}

fn tenant(text: &str) -> TenantName {
    TenantName::new(text).unwrap()
}

fn principal(text: &str) -> Principal {
    Principal::new(text).unwrap()
}

fn priority(text: &str) -> PriorityName {
    PriorityName::new(text).unwrap()
}

pub(crate) fn amounts(list: &[(&str, u64)]) -> Amounts {
    let list = list
        .iter()
        .map(|(name, units)| (DimensionName::new(name).unwrap(), *units));
    Amounts::new(list.collect()).unwrap()
}

/// An ask with every field set.
pub(crate) fn admit() -> Admit {
    Admit {
        target: target("openai/gpt-5"),
        tenant: tenant("übung"),
        principal: principal("spiffe://fleet/worker"),
        priority: priority("interactive"),
        admission_id: Box::from(&b"3f1c9a52-order-17"[..]),
        attempt: 0xfeed_beef_dead_cafe,
        ask: 3,
        cost: amounts(&[("requests", 1), ("tokens", 1_200)]),
        cost_max: amounts(&[("tokens", 5_296)]),
        labels_digest: 0x0123_4567_89ab_cdef,
        deadline: Some(30_000_000),
        dry_run: true,
        wake: false,
        answer_within: 0,
        labels: weir_admission::Labels::NONE,
        calls: 0,
        routing: None,
        asker: Default::default(),
    }
}

/// An ask with as few fields set as possible.
fn admit_plain() -> Admit {
    Admit {
        target: target("t"),
        tenant: tenant("u"),
        principal: principal("anonymous"),
        priority: priority("p1"),
        admission_id: Box::from(&b"a"[..]),
        attempt: 1,
        ask: 1,
        cost: amounts(&[("requests", 1)]),
        cost_max: Amounts::default(),
        labels_digest: 0,
        deadline: None,
        dry_run: false,
        wake: false,
        answer_within: 0,
        labels: weir_admission::Labels::NONE,
        calls: 0,
        routing: None,
        asker: Default::default(),
    }
}

fn release(outcome: CallOutcome) -> Release {
    Release {
        target: target("openai/gpt-5"),
        principal: principal("anonymous"),
        grant: GrantId {
            index: 9_000_000_000,
            offset: 511,
        },
        actual: amounts(&[("tokens", 1 << 46)]),
        outcome,
        sent_late: None,
        response: None,
        prepaid: None,
        billing: Default::default(),
    }
}

fn ask_name() -> AskName {
    AskName {
        target: target("payments/charge"),
        tenant: tenant("acme"),
        principal: principal("anonymous"),
        admission_id: Box::from([0xff_u8; 128]),
        attempt: u64::MAX,
        ask: u32::MAX,
    }
}

fn extend() -> Extend {
    Extend {
        target: target("payments/charge"),
        principal: principal("anonymous"),
        grant: GrantId {
            index: 1,
            offset: 0,
        },
        sent_late: None,
    }
}

fn report() -> Report {
    Report {
        target: target("payments/charge"),
        tenant: tenant("acme"),
        principal: principal("anonymous"),
        priority: priority("batch"),
        admission_id: Box::from(&b"17"[..]),
        attempt: 77,
        actual: amounts(&[("requests", 1)]),
        age: 4_000_000,
        labels: weir_admission::Labels::NONE,
        outcome: Default::default(),
        cost: Default::default(),
        cost_max: Default::default(),
        billing: Default::default(),
    }
}

/// A policy with every field set.
pub(crate) fn put_policy() -> PutPolicy {
    let limit = |name: &str, dimension: &str, kind, enforced_by, initial_use| Limit {
        kind,
        enforced_by,
        burst: Some(6_000_000),
        initial_use,
        ..Limit::new(
            LimitName::new(name).unwrap(),
            DimensionName::new(dimension).unwrap(),
            500,
            60_000_000,
        )
    };
    let policy = Policy {
        limits: vec![
            limit(
                "rpm",
                "requests",
                Kind::Sliding,
                EnforcedBy::Provider,
                InitialUse::Full,
            ),
            limit(
                "tpm",
                "tokens",
                Kind::Bucket,
                EnforcedBy::Us,
                InitialUse::Empty,
            ),
        ],
        priorities: vec![
            Priority::new(priority("interactive"), 700),
            Priority::new(priority("batch"), 300),
        ],
        tenant_weights: BTreeMap::from([(tenant("acme"), 10_000), (tenant("übung"), 1)]),
        default_tenant_weight: 50,
        reply_window: Some(250_000),
        send_spread: Some(0),
        horizon: 1_000_000,
        headroom: Headroom::On,
        estimate: Estimate::Reserve,
        rejected_counts: false,
        estimate_sigmas_milli: 1_250,
        ..Policy::default()
    };
    PutPolicy {
        target: target("openai/gpt-5"),
        principal: principal("operator"),
        policy,
        expected_version: Some(7),
        drop_credit: false,
    }
}

/// The smallest policy; everything else has the defaults of the time when it was frozen.
fn put_small() -> PutPolicy {
    let policy = Policy {
        limits: vec![Limit {
            kind: Kind::Sliding,
            enforced_by: EnforcedBy::Provider,
            burst: None,
            initial_use: InitialUse::Full,
            ..Limit::new(
                LimitName::new("rps").unwrap(),
                DimensionName::new("requests").unwrap(),
                0,
                1_000_000,
            )
        }],
        priorities: vec![Priority::new(priority("p1"), 1)],
        tenant_weights: BTreeMap::new(),
        default_tenant_weight: 100,
        reply_window: None,
        send_spread: None,
        horizon: 30_000,
        headroom: Headroom::Off,
        estimate: Estimate::Learned,
        rejected_counts: true,
        estimate_sigmas_milli: 2_500,
        ..Policy::default()
    };
    PutPolicy {
        target: target("t"),
        principal: principal("p"),
        policy,
        expected_version: None,
        drop_credit: false,
    }
}

fn delete_policy() -> DeletePolicy {
    DeletePolicy {
        target: target("openai/gpt-5"),
        expected_version: Some(0),
        drop_credit: false,
    }
}
