//! A plan in which a target follows a provider.

use crate::accounts::step;
use weir_fuzz::plan::{Kind, Number, PolicyPlan, Step};

const SECOND_US: u64 = 1_000_000;

/// Calls to several models get every verdict from several reporters, with limits of requests and tokens.
pub(crate) fn plan() -> Vec<u8> {
    let policy = PolicyPlan {
        priorities: [1, 0, 0, 0],
        others: 100,
        sigmas: 255,
        ..PolicyPlan::default()
    };
    let put = Step {
        cost: [Number::of_units(20), Number(0)],
        ..step(Kind::Put, Step::FOLLOWS, 0)
    };
    let mut bytes = [put.bytes(), policy.bytes()].concat();
    for call in 0..16_u8 {
        let ask = Step {
            who: (call & 7) << 4,
            cost: [Number::of_units(1), Number::of_units(50)],
            dimensions: 0x10,
            wait: Number::of_span(2 * SECOND_US),
            ..step(Kind::Admit, Step::LABELLED, 0x11 + (call >> 3))
        };
        let release = Step {
            who: ((call >> 1) << 4) | ((call & 3) << 2),
            cost: ask.cost,
            cost_max: [600, 400].map(Number::of_units),
            dimensions: 0x10,
            span: Number::of_span(SECOND_US),
            ..step(Kind::Release, Step::RESPONDS | ((call & 7) << 3) | 2, 0)
        };
        bytes.extend([ask, release].iter().flat_map(Step::bytes));
    }
    bytes
}
