//! The values behind the stored fixtures of format 5. Existing values must never change; new ones may be added.

use crate::fixtures::{Fixture, amounts, batch};
use crate::fixtures_v4::{self, batches_v4};
use weir_admission::{
    AdjustTenant, Admit, Billing, Calendar, CalendarPeriod, CalendarUnit, CallOutcome, Clearing,
    DeletePolicy, Delivered, Estimate, EstimateCause, Labels, Limit, NoticeKey, Operation, Policy,
    PrepaidBill, PriceDetails, PriceRow, ProviderLimit, PutPolicy, Release, Report, ResetLimit,
    Response, Routing, Rules, ScopedLimit, Stamp, SystemOperation, TakeLedger, Transfer,
    UnwakeInherited, UpdateTenant, Upstream, Verdict, WalkTenant, WorkerOperation,
};

macro_rules! name {
    ($kind:ident, $text:literal) => {
        weir_admission::$kind::new($text).unwrap()
    };
}

/// Each new field and key, and all older fixtures in this format.
pub(crate) fn batches_v5() -> Vec<Fixture> {
    let upgrade = Operation::System(SystemOperation::Upgrade(Rules::V5));
    let unwake = UnwakeInherited {
        target: name!(TargetName, "llm"),
        until: Stamp::from_micros(7),
    };
    let older = batches_v4().into_iter().flat_map(|batch| batch.operations);
    vec![
        batch("release_billed", 1, releases()),
        batch("report_billed", 2, vec![report().into()]),
        batch("prepaid_bill", 3, vec![step().into()]),
        batch("take_refund", 4, vec![take().into()]),
        batch("put_prices", 5, vec![put().into()]),
        batch("older", 6, older.chain([upgrade, take().into()]).collect()),
        batch("tenants", 7, tenants()),
        batch("further_fields", 8, further_fields()),
        batch("put_credit", 9, vec![put_credit().into()]),
        batch("routing", 10, routing()),
        batch("unwake_inherited", 11, vec![unwake.into()]),
    ]
}

/// A policy with an upstream, a routed ask, and a release after a failed connection.
fn routing() -> Vec<Operation> {
    let (mut put, model) = (put(), name!(LabelValue, "large"));
    let label = name!(LabelName, "model");
    let entry = [(name!(DimensionName, "tokens"), 5)].into();
    let details = PriceDetails {
        estimated: true,
        ..PriceDetails::default()
    };
    let limit = (name!(LimitName, "tokens"), name!(DimensionName, "tokens"));
    let upstream = Upstream {
        profile: Some(name!(ProviderName, "azure")),
        models: [model.clone()].into(),
        spill_after: 2_000_000,
        only: [(name!(LabelName, "region"), [name!(LabelValue, "eu")].into())].into(),
        provider_limits: vec![ProviderLimit::new(limit.0, limit.1, 60_000_000)],
        prices: [(label, [(model.clone(), entry)].into())].into(),
        price_details: [(model.clone(), details)].into(),
        price_aliases: [(name!(LabelValue, "bot"), model)].into(),
        ..Upstream::new(name!(LabelValue, "east"))
    };
    put.policy = Policy {
        provider: Some(name!(ProviderName, "any")),
        upstreams: vec![upstream],
        affinity_wait: 5_000_000,
        ..Policy::new(Vec::new(), put.policy.priorities)
    };
    let mut older = batches_v4().into_iter().flat_map(|batch| batch.operations);
    let ask = older.find_map(|operation| {
        let Operation::Worker(WorkerOperation::Admit(ask)) = operation else {
            return None;
        };
        Some(*ask)
    });
    let ask = Admit {
        routing: Some(Box::new(Routing {
            upstreams: [name!(LabelValue, "east"), name!(LabelValue, "west")].into(),
            avoid: [name!(LabelValue, "west")].into(),
            affinity: u64::MAX,
        })),
        labels: Labels::NONE,
        ..ask.unwrap()
    };
    let release = Release {
        outcome: CallOutcome::NotSent,
        response: Some(Box::new(Response {
            verdict: Verdict::Failed,
            is_fault: true,
            ..Response::default()
        })),
        prepaid: None,
        ..step()
    };
    vec![put.into(), ask.into(), release.into()]
}

fn step() -> Release {
    let Some(Operation::Worker(WorkerOperation::Release(mut step))) = fixtures_v4::prepaid().pop()
    else {
        panic!("the last operation is a step")
    };
    step.prepaid.as_mut().unwrap().bill = Some(PrepaidBill {
        settled: 4_500_000_000,
        estimated: 70_000,
        estimated_calls: 3,
        own: amounts(&[("tokens", 60_300)]),
    });
    Release::clone(&step)
}

/// One for each cause of an estimate, and a settled one.
fn releases() -> Vec<Operation> {
    use EstimateCause::{Background, DefaultPrice, Expired, NoResponse, NoUsage, Partial, Running};
    let causes = [
        NoUsage,
        Partial,
        NoResponse,
        Expired,
        Running,
        Background,
        DefaultPrice,
    ];
    let release = |estimated: Option<EstimateCause>| {
        let billing = Billing {
            price: (estimated != Some(NoResponse)).then_some(6_000_000_000),
            estimated,
            is_whole: estimated.is_none(),
            output: (estimated == Some(Partial)).then_some(250),
            is_refused: estimated.is_none(),
            is_confined: false,
        };
        Operation::from(Release {
            prepaid: None,
            billing,
            ..step()
        })
    };
    causes
        .map(Some)
        .into_iter()
        .chain([None])
        .map(release)
        .collect()
}

fn report() -> Report {
    Report {
        outcome: CallOutcome::Failed,
        cost: amounts(&[("input", 280)]),
        cost_max: amounts(&[("output", 4_096)]),
        billing: Billing {
            price: Some(22_500_000),
            estimated: Some(EstimateCause::Partial),
            is_whole: false,
            output: Some(17),
            is_refused: false,
            is_confined: false,
        },
        ..fixtures_v4::report()
    }
}

fn take() -> TakeLedger {
    let mut take = fixtures_v4::take();
    take.rows[1].refund = (1 << 64) + 2;
    take
}

fn put() -> PutPolicy {
    let mut put = fixtures_v4::put();
    let policy = &mut put.policy;
    let input = || name!(DimensionName, "input");
    let details = PriceDetails {
        estimated: true,
        extra: [(name!(DimensionName, "web_searches"), 10_000_000_000)].into(),
        when: vec![PriceRow {
            service_tier: Some(name!(LabelValue, "flex")),
            above_input_tokens: Some(200_000),
            from_day: Some(20_819),
            prices: [(input(), 40_000)].into(),
        }],
    };
    policy.price_details = [(name!(LabelValue, "*"), details)].into();
    policy.price_aliases = [(name!(LabelValue, "support-bot"), name!(LabelValue, "*"))].into();
    policy.use_stated_cost = true;
    policy.limits = vec![Limit {
        estimate: Some(Estimate::Reserve),
        reserve_max: Some(8_000),
        ..Limit::new(name!(LimitName, "tpm"), input(), 900_000, 60_000_000)
    }];
    let mut daily = policy.scoped_limits[0].clone();
    (daily.name, daily.begins_empty) = (name!(LimitName, "fresh"), true);
    daily.estimate = Some(Estimate::Learned);
    let budget = &mut policy.scoped_limits[0];
    (budget.estimate, budget.reserve_max) = (Some(Estimate::Reserve), Some(250));
    budget.inherits = Some(name!(LimitName, "monthly"));
    policy.scoped_limits.push(daily);
    put
}

/// The operations on tenants' accounts.
fn tenants() -> Vec<Operation> {
    let (target, tenant) = (|| name!(TargetName, "llm"), || name!(TenantName, "acme"));
    let (limit, ann) = (|| name!(LimitName, "credit"), || name!(LabelValue, "ann"));
    let adjust = |transfer| {
        Operation::from(AdjustTenant {
            target: target(),
            tenant: tenant(),
            id: name!(AdjustmentId, "pay_8f2"),
            principal: name!(Principal, "billing"),
            at: 1_700_000_000_000_000,
            add: [(limit(), -20_000_000)].into(),
            transfer,
            labels: Labels::new(vec![(name!(LabelName, "user"), ann())]).unwrap(),
        })
    };
    let walk = |clearing| {
        Operation::from(WalkTenant {
            target: target(),
            tenant: tenant(),
            clearing,
            from: 1 << 100,
        })
    };
    let notices = vec![NoticeKey {
        account: 3,
        id: u128::MAX,
    }];
    vec![
        adjust(None),
        adjust(Some(Transfer::Charge(400_000))),
        adjust(Some(Transfer::Refund(300_000))),
        walk(None),
        walk(Some(Clearing::Reset {
            limits: [limit()].into(),
            all: true,
        })),
        walk(Some(Clearing::Delete { drop_credit: true })),
        ResetLimit {
            target: target(),
            limit: limit(),
        }
        .into(),
        Delivered {
            target: target(),
            notices,
        }
        .into(),
    ]
}

/// The fields that older operations have gained for credit.
fn further_fields() -> Vec<Operation> {
    let (target, tenant) = (|| name!(TargetName, "llm"), || name!(TenantName, "acme"));
    let (limit, ann) = (|| name!(LimitName, "member"), || name!(LabelValue, "ann"));
    let update = UpdateTenant {
        billing_day: Some(Some(17)),
        value_caps: [((limit(), ann()), Some(50))].into(),
        ..UpdateTenant::new(target(), tenant())
    };
    let week = CalendarPeriod {
        unit: CalendarUnit::Week,
        zone: None,
        starts: Some(7),
    };
    let mut take = take();
    take.rows.retain(|row| row.tenant.is_some());
    take.rows[0].label = Some(ann());
    let mut report = report();
    report.billing.is_confined = true;
    vec![
        update.into(),
        DeletePolicy {
            target: target(),
            expected_version: None,
            drop_credit: true,
        }
        .into(),
        Calendar {
            wall: 1,
            ends: [(week, [2, 3, 4])].into(),
            ends_downtime: true,
        }
        .into(),
        take.into(),
        report.into(),
    ]
}

fn put_credit() -> PutPolicy {
    let mut put = fixtures_v4::put();
    let monthly = put.policy.scoped_limits[0].clone();
    let per = |name, unit| ScopedLimit {
        name,
        calendar: Some(unit),
        zone: None,
        ..monthly.clone()
    };
    put.policy.scoped_limits = vec![
        ScopedLimit {
            refuse_with: Some(402),
            notify_below: Some(5),
            ..per(name!(LimitName, "credit"), CalendarUnit::Never)
        },
        ScopedLimit {
            follows_billing_day: true,
            notify_at: [80, 95].into(),
            ..per(name!(LimitName, "plan"), CalendarUnit::Month)
        },
        ScopedLimit {
            starts: Some(7),
            ..per(name!(LimitName, "week"), CalendarUnit::Week)
        },
        per(name!(LimitName, "quarter"), CalendarUnit::Quarter),
        per(name!(LimitName, "year"), CalendarUnit::Year),
    ];
    put.policy.ledger_label = Some(name!(LabelName, "user"));
    put.drop_credit = true;
    put
}
