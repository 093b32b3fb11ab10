//! A provider that counts output when calls end has room for the input of every call that is admitted, however wrong the
//! estimates are. That holds across snapshots, and across policies with other margins.

use crate::history::cases;
use crate::make;
use proptest::prelude::*;
use std::collections::BTreeMap;
use weir_admission::{
    Admit, AdmitOutcome, CallOutcome, GrantId, Labels, Operation, Outcome, Policy, Release, Rules,
    Stamp, State, WorkerOutcome,
};

const CAP: u64 = 2_000;
const PER: u64 = 1_000_000;
const OUTPUT_MAX: u64 = 600;

#[derive(Clone, Copy, Debug)]
struct LateCall {
    /// The time since the call before.
    gap: u64,
    input: u64,
    output: u64,
    lasts: u64,
    /// The reply window of a policy that is put before it, on a state that was restored from a snapshot.
    change: Option<u64>,
}

fn call() -> impl Strategy<Value = LateCall> {
    let output = (0..=OUTPUT_MAX, 0..4u32).prop_map(|(most, shift)| most >> shift);
    let change = prop::option::weighted(0.03, 0..100_000u64);
    (0..PER / 10, 1..200u64, output, 1..2 * PER, change).prop_map(
        |(gap, input, output, lasts, change)| LateCall {
            gap,
            input,
            output,
            lasts,
            change,
        },
    )
}

fn put(reply_window: Option<u64>) -> Operation {
    let policy = make::policy(vec![make::limit("tokens", CAP, PER)], &[("high", 1)]);
    make::put(
        "api/x",
        Policy {
            reply_window,
            ..policy
        },
    )
}

/// An ask that does not wait.
fn ask(id: u64, input: u64) -> Operation {
    Operation::from(Admit {
        target: make::target("api/x"),
        tenant: make::tenant("t"),
        principal: make::principal(),
        priority: make::priority("high"),
        admission_id: id.to_le_bytes().into(),
        attempt: 1,
        ask: 1,
        cost: make::amounts(&[("tokens", input)]),
        cost_max: make::amounts(&[("tokens", input + OUTPUT_MAX)]),
        labels_digest: 0,
        labels: Labels::default(),
        deadline: Some(0),
        dry_run: false,
        wake: false,
        answer_within: 0,
        calls: 0,
        routing: None,
        asker: Default::default(),
    })
}

fn release(grant: GrantId, call: LateCall) -> Operation {
    Operation::from(Release {
        target: make::target("api/x"),
        principal: make::principal(),
        grant,
        actual: make::amounts(&[("tokens", call.input + call.output)]),
        outcome: CallOutcome::Ok,
        sent_late: None,
        response: None,
        prepaid: None,
        billing: Default::default(),
    })
}

/// The most that the provider had counted with the input of an admitted call, of the calls that had ended by its ask.
fn fullest(rules: Rules, calls: &[LateCall]) -> u64 {
    let (mut state, mut index) = (State::with_rules(rules), 0);
    let mut apply = |state: &mut State, now, operation| {
        index += 1;
        state
            .apply(index, Stamp::from_micros(now), &[operation])
            .remove(0)
    };
    apply(&mut state, 0, put(None));
    let (mut now, mut fullest) = (0, 0);
    let (mut running, mut counted) = (BTreeMap::new(), Vec::new());
    for (id, &call) in (0..).zip(calls) {
        now += call.gap;
        for ((end, grant), call) in running.extract_if(.., |(end, _), _| *end <= now) {
            apply(&mut state, end, release(grant, call));
            counted.push((end, call.output));
        }
        if call.change.is_some() {
            state = State::decode(&state.encode()).unwrap();
            apply(&mut state, now, put(call.change));
        }
        if let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) =
            apply(&mut state, now, ask(id, call.input))
        {
            let start = now + admitted.start_in;
            counted.push((start, call.input));
            running.insert((start + call.lasts, admitted.grant.unwrap()), call);
            let window = counted.iter().filter(|(at, _)| at + PER > start);
            fullest = fullest.max(window.map(|(_, units)| units).sum());
        }
    }
    fullest
}

#[test]
fn earlier_rules_forget_the_output_of_long_calls() {
    let call = LateCall {
        gap: PER / 20,
        input: 50,
        output: OUTPUT_MAX,
        lasts: 3 * PER / 2,
        change: None,
    };
    assert!(fullest(Rules::V3, &[call; 100]) > CAP);
    assert!((CAP / 10..=CAP).contains(&fullest(Rules::NEWEST, &[call; 100])));
}

proptest! {
    #![proptest_config(cases(64))]

    #[test]
    fn output_that_is_counted_at_the_end_leaves_room(calls in prop::collection::vec(call(), 1..200)) {
        prop_assert!(fullest(Rules::NEWEST, &calls) <= CAP);
    }
}
