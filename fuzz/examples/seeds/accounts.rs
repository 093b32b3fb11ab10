//! A plan with every key and operation of accounts.

use weir_fuzz::plan::{Kind, LimitPlan, Number, PolicyPlan, ScopedLimitPlan, ScopedPlan, Step};

const SECOND_US: u64 = 1_000_000;

/// Calls fill the accounts and the queue, some end, and an operator sets terms and takes the ledger.
pub(crate) fn plan() -> Vec<u8> {
    let policy = PolicyPlan {
        priorities: [1, 1, 0, 0],
        others: 100,
        sigmas: 255,
        ..PolicyPlan::default()
    };
    let mut bytes = [
        step(Kind::Put, Step::SCOPED, 0).bytes(),
        policy.bytes(),
        scoped().bytes(),
    ]
    .concat();
    let ask = |id: u8| Step {
        who: (id << 4) | ((id & 1) << 2),
        cost: [Number::of_units(1), Number::of_units(50)],
        dimensions: 0x10,
        ..step(Kind::Admit, Step::LABELLED | ((id >> 1) & 1), 0x11)
    };
    let mut steps = vec![step(Kind::Time, 0, 0)];
    steps.extend((0..8).map(ask));
    steps.extend([
        step(Kind::Extend, 0, 1),
        step(Kind::Release, Step::ONE_COST, 0),
        Step {
            what: step(Kind::Report, 0, 0).what,
            ..ask(7)
        },
        Step {
            dimensions: 0x10,
            cost: [Number::of_units(5), Number(0)],
            ..step(Kind::Account, Step::LABELLED, 0x1a)
        },
        step(Kind::Time, Step::OTHER, 0),
        step(Kind::Account, Step::OTHER, 1),
    ]);
    bytes.extend(steps.iter().flat_map(Step::bytes));
    bytes
}

pub(crate) fn step(kind: Kind, flags: u8, number: u8) -> Step {
    let place = Step::KINDS.iter().position(|listed| *listed == kind);
    Step {
        what: place.expect("every kind is listed") as u8,
        flags,
        number,
        wait: Number::of_span(SECOND_US / 10),
        ..Step::default()
    }
}

fn scoped() -> ScopedPlan {
    let limit = |name, cap, shape, scope, keys| ScopedLimitPlan {
        limit: LimitPlan {
            name,
            cap: Number::of_units(cap),
            per: Number::of_span(10 * SECOND_US),
            shape,
        },
        scope,
        keys,
        exceptions: [Number::of_units(2 * cap), Number::of_units(3 * cap)],
    };
    ScopedPlan {
        // A quota, a bucket for each user, a limit of two models, a monthly budget, a window that only counts, and slots.
        limits: vec![
            limit(0x10, 2, 0, 0x01, 0),
            limit(0x20, 2, LimitPlan::BUCKET, 0x02, 3),
            limit(0x01, 200, 0, 0x08, 0),
            limit(0x0f, 1_000, 0, 0xe1, 1),
            limit(0x30, 1, 0, 0x1c, ScopedLimitPlan::UNENFORCED),
            limit(0x40, 2, 0, 0x30, 0),
        ],
        tiers: 0xf4,
        strict: (2 << 2) | 1,
        queue: (3 << 2) | 2,
        priced: 0x10,
        prices: [75_000, 300_000, 1_000].map(Number::of_units),
    }
}
