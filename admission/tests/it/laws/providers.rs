//! Targets with a provider, under responses that may say anything.

use crate::history::cases;
use crate::make;
use proptest::prelude::*;
use proptest::sample::select;
use weir_admission::limits::{PROVIDER_ACCOUNTS_MAX, UNITS_MAX};
use weir_admission::{
    Admit, AdmitOutcome, Certainty, DimensionName, EnforcedBy, GrantId, LabelName, LabelValue,
    Labels, LimitName, Operation, Outcome, Policy, ProviderCounts, ProviderLimit, ProviderName,
    ProviderWindow, Reading, Rejected, Release, Response, Rules, ScopedLimit, Stamp, State,
    Verdict, WorkerOutcome,
};

const SECOND: u64 = 1_000_000;
const TARGET: &str = "llm";
const MODELS: [&str; 3] = ["a", "b", "c"];
/// The requests in ten seconds that every generated policy allows a model at most.
const CAP: u64 = 6;

#[derive(Clone, Debug)]
enum Step {
    Wait(u64),
    /// A new call for a model, with the bounds of its tokens.
    Ask(usize, u64, u64),
    /// All that wait ask again.
    Return,
    /// One of the running calls ends.
    Respond(usize, Response),
    Put(Box<Policy>),
}

fn any_units() -> impl Strategy<Value = u64> {
    select(&[1, 7, 300, 5_000, 1_000_000, UNITS_MAX][..])
}

fn any_reading() -> impl Strategy<Value = Reading> {
    let periods = select(&[1, 2, 5, 10, 60, 300, 3_600, 86_400, 31 * 86_400][..]);
    let dimensions = select(&["requests", "tokens", "output_tokens", "images"][..]);
    let certainty = select(&[Certainty::Stated, Certainty::Usual, Certainty::AtLeast][..]);
    let sizes = (any_units(), prop::option::of(any_units()), any::<bool>());
    (dimensions, periods, certainty, 0..3u8, sizes).prop_map(
        |(dimension, per, per_is, window, (limit, remaining, reserves))| Reading {
            per: per * SECOND,
            per_is,
            window: ProviderWindow::from_number(window).unwrap(),
            counts: ProviderCounts::from_number(reserves.into()).unwrap(),
            remaining: remaining.map(|it| it.min(limit)),
            reset: remaining.map(|it| it % (per * SECOND)),
            ..make::reading(dimension, limit, 0)
        },
    )
}

fn any_response() -> impl Strategy<Value = Response> {
    use Verdict::{Exhausted, Failed, Ok, Overloaded, Throttled, TooLarge, Unpaid};
    let verdicts = [
        Ok, Ok, Ok, Ok, Failed, Throttled, Throttled, Overloaded, Exhausted, Unpaid, TooLarge,
    ];
    let readings = prop::collection::vec(any_reading(), 0..4);
    let named = prop::option::of(select(&["tokens", "images"][..]));
    let used = (any_units(), any::<bool>());
    (
        0..9u64,
        select(Vec::from(verdicts)),
        0..3u64,
        named,
        used,
        readings,
    )
        .prop_map(
            |(reporter, verdict, wait, named, (tokens, is_partial), readings)| Response {
                reporter: reporter.saturating_sub(5),
                verdict,
                wait: wait * SECOND,
                dimension: named.map(|it| DimensionName::new(it).unwrap()),
                headers_after: wait * SECOND,
                is_partial,
                counted: make::amounts(&[("tokens", tokens)]),
                readings,
                is_fault: false,
            },
        )
}

fn known(dimension: &str, per: u64) -> ProviderLimit {
    let name = LimitName::new(dimension).unwrap();
    ProviderLimit::new(name, DimensionName::new(dimension).unwrap(), per)
}

fn following() -> Policy {
    Policy {
        provider: Some(ProviderName::new(ProviderName::ANY).unwrap()),
        ..make::policy(Vec::new(), &[("p", 1)])
    }
}

fn any_policy() -> impl Strategy<Value = Policy> {
    (any::<[bool; 5]>(), 1..=100u32).prop_map(|([images, typed, quota, slow, counts], share)| {
        let mut policy = Policy {
            share,
            slow_after: slow.then_some(SECOND),
            rejected_counts: counts,
            ..following()
        };
        policy.provider_limits.push(ProviderLimit {
            cap: Some(CAP),
            ..known("requests", 10 * SECOND)
        });
        policy
            .provider_limits
            .extend(images.then(|| known("images", 60 * SECOND)));
        policy
            .limits
            .extend(typed.then(|| make::limit("tokens", 90_000, 60 * SECOND)));
        policy.scoped_limits.extend(quota.then(|| ScopedLimit {
            per: Some(SECOND),
            each: Some(LabelName::new("tenant").unwrap()),
            enforced_by: EnforcedBy::Us,
            ..ScopedLimit::new(
                LimitName::new("quota").unwrap(),
                DimensionName::new("requests").unwrap(),
                3,
            )
        }));
        policy
    })
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => select(&[1_000, 300_000, 2 * SECOND, 9 * SECOND, 70 * SECOND][..]).prop_map(Step::Wait),
        6 => (0..MODELS.len(), 0..3_000u64, 0..2u64).prop_map(|(model, least, open)| Step::Ask(model, least, least + open * 900)),
        4 => Just(Step::Return),
        6 => (any::<usize>(), any_response()).prop_map(|(call, response)| Step::Respond(call, response)),
        1 => any_policy().prop_map(|it| Step::Put(Box::new(it))),
    ]
}

fn ask(id: u64, model: &str, (least, most): (u64, u64)) -> Admit {
    let label = (
        LabelName::new("model").unwrap(),
        LabelValue::new(model).unwrap(),
    );
    Admit {
        target: make::target(TARGET),
        tenant: make::tenant(["x", "y"][id as usize % 2]),
        principal: make::principal(),
        priority: make::priority("p"),
        admission_id: id.to_le_bytes().into(),
        attempt: 1,
        ask: 1,
        cost: make::amounts(&[("requests", 1), ("tokens", least)]),
        cost_max: make::amounts(&[("tokens", most)]),
        labels_digest: 0,
        deadline: None,
        dry_run: false,
        wake: false,
        answer_within: 0,
        labels: Labels::new(vec![label]).unwrap(),
        calls: 0,
        routing: None,
        asker: Default::default(),
    }
}

fn release(grant: GrantId, response: Response) -> Operation {
    Operation::from(Release {
        target: make::target(TARGET),
        principal: make::principal(),
        grant,
        actual: response.counted.clone(),
        outcome: response.outcome(),
        sent_late: None,
        response: Some(Box::new(response)),
        prepaid: None,
        billing: Default::default(),
    })
}

/// A leader, and a follower that is rebuilt from its own snapshot before each entry.
#[derive(Default)]
struct Pair {
    leader: State,
    follower: State,
    index: u64,
    now: u64,
    waiting: Vec<Admit>,
    running: Vec<GrantId>,
    /// The calls that the provider has served or not yet answered, with their labels and starts.
    starts: Vec<(GrantId, Labels, u64)>,
}

impl Pair {
    fn apply(&mut self, operation: Operation) -> Outcome {
        self.index += 1;
        let (stamp, batch) = (Stamp::from_micros(self.now), [operation]);
        self.follower = State::decode(&self.follower.encode()).unwrap();
        let mut outcomes = self.leader.apply(self.index, stamp, &batch);
        assert_eq!(self.follower.apply(self.index, stamp, &batch), outcomes);
        assert_eq!(self.leader.check(), Ok(()));
        let outcome = outcomes.remove(0);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        outcome
    }

    fn ask(&mut self, ask: Admit) -> AdmitOutcome {
        let Outcome::Worker(WorkerOutcome::Admit(outcome)) = self.apply(ask.clone().into()) else {
            panic!("not an answer to an ask");
        };
        match &outcome {
            AdmitOutcome::Admitted(admitted) => {
                let grant = admitted.grant.unwrap();
                self.running.push(grant);
                self.starts
                    .push((grant, ask.labels, self.now + admitted.start_in));
            }
            AdmitOutcome::Deferred(_) => self.waiting.push(Admit {
                ask: ask.ask + 1,
                ..ask
            }),
            AdmitOutcome::Rejected(_) => {}
        }
        outcome
    }

    fn respond(&mut self, grant: GrantId, response: Response) {
        if matches!(
            response.outcome(),
            weir_admission::CallOutcome::Throttled { .. }
        ) {
            self.starts.retain(|(it, ..)| *it != grant);
        }
        self.apply(release(grant, response));
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Wait(time) => self.now += time,
            Step::Ask(model, least, most) => {
                drop(self.ask(ask(self.index, MODELS[model], (least, most))))
            }
            Step::Return => {
                for ask in std::mem::take(&mut self.waiting) {
                    self.ask(ask);
                }
            }
            Step::Respond(_, _) if self.running.is_empty() => {}
            Step::Respond(call, response) => {
                let grant = self.running.remove(call % self.running.len());
                self.respond(grant, response);
            }
            Step::Put(policy) => drop(self.apply(make::put(TARGET, *policy))),
        }
    }
}

proptest! {
    #![proptest_config(cases(48))]

    #[test]
    fn no_response_lifts_a_cap_or_parts_the_replicas(
        policy in any_policy(),
        steps in prop::collection::vec(any_step(), 1..150),
    ) {
        let mut pair = Pair::default();
        pair.step(Step::Put(Box::new(policy)));
        steps.into_iter().for_each(|step| pair.step(step));
        prop_assert!(pair.leader.encode() == pair.follower.encode());
        for (_, model, begin) in &pair.starts {
            let window = *begin..begin + 10 * SECOND;
            let within = pair.starts.iter().filter(|(_, of, at)| of == model && window.contains(at));
            prop_assert!(within.count() as u64 <= CAP);
        }
        for _ in 0..20 {
            pair.apply(make::sweep(&make::target(TARGET)));
        }
        prop_assert_eq!(pair.leader.check_balance(), Ok(()));
    }

    /// Two honest workers report the limit, and a third says anything about the same limit.
    #[test]
    fn one_reporter_of_three_changes_no_cap(lies in prop::collection::vec(any_response(), 1..12)) {
        let honest = |reporter| Response {
            reporter,
            readings: vec![make::reading("requests", 6_000, 6_000)],
            ..Response::default()
        };
        let mut pair = Pair::default();
        pair.step(Step::Put(Box::new(following())));
        let lies = lies.into_iter().map(|lie| Response { reporter: 3, counted: Default::default(), ..lie });
        for response in lies.flat_map(|lie| [honest(1), honest(2), lie]) {
            pair.now += 3 * SECOND;
            let outcome = pair.ask(ask(pair.index, "a", (1, 1)));
            prop_assert!(matches!(outcome, AdmitOutcome::Admitted(_)), "{outcome:?}");
            pair.step(Step::Respond(0, response));
        }
        pair.now += 10 * SECOND;
        pair.apply(make::sweep(&make::target(TARGET)));
        let view = pair.leader.view(&make::target(TARGET), pair.leader.now()).unwrap();
        let limits = view.provider_accounts[0].limits.iter();
        let rates: Vec<_> = limits.map(|it| (it.name.as_str(), it.pace)).collect();
        prop_assert_eq!(rates, [("provider:requests", 6_000)]);
    }
}

/// A provider's token bucket that refills in a minute, and what others take from it. Amounts are parts of its size.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    size: u64,
    first_level: f64,
    /// What others take in each minute, evenly.
    outside: f64,
    /// The second in which the others begin.
    outside_from: u64,
}

impl Bucket {
    /// Keeps a call waiting for three minutes. Returns the part of the last two minutes' refill that our calls have
    /// taken, and the number of calls, ours or others', that found the bucket empty.
    fn overload(self, rules: Rules) -> (f64, u64) {
        const TICKS: u64 = 20;
        let (mut state, mut index) = (State::with_rules(rules), 0);
        let mut apply = |now, operation| {
            index += 1;
            let mut outcomes = state.apply(index, Stamp::from_micros(now), &[operation]);
            outcomes.remove(0)
        };
        apply(0, make::put(TARGET, following()));
        let (size, mut call) = (self.size as f64, ask(0, "a", (1, 1)));
        let (mut level, mut owed, mut served, mut refused) = (self.first_level * size, 0.0, 0, 0);
        for tick in 0..180 * TICKS {
            let (now, refill) = (tick * SECOND / TICKS, size / (60 * TICKS) as f64);
            level = size.min(level + refill);
            let mut take = || {
                let fits = level >= 1.0;
                level -= f64::from(u8::from(fits));
                refused += u64::from(!fits);
                level as u64
            };
            if tick >= self.outside_from * TICKS {
                owed += self.outside * refill;
            }
            if owed >= 1.0 {
                owed -= 1.0;
                take();
            }
            let outcome = apply(now, call.clone().into());
            let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) = outcome
            else {
                call.ask += 1;
                continue;
            };
            call = ask(tick + 1, "a", (1, 1));
            served += u64::from(tick >= 60 * TICKS);
            let response = Response {
                readings: vec![Reading {
                    window: ProviderWindow::Bucket,
                    ..make::reading("requests", self.size, take())
                }],
                ..Response::default()
            };
            apply(now, release(admitted.grant.unwrap(), response));
        }
        (served as f64 / (2.0 * size), refused)
    }
}

const LOW_BUCKET: Bucket = Bucket {
    size: 120,
    first_level: 0.3,
    outside: 0.0,
    outside_from: 0,
};

#[test]
fn the_refill_of_a_bucket_that_was_drained_once_is_used() {
    for (size, first_level) in [(60, 0.3), (120, 0.05), (180, 0.3), (180, 0.6), (120, 1.0)] {
        let bucket = Bucket {
            size,
            first_level,
            ..LOW_BUCKET
        };
        let (used, refused) = bucket.overload(Rules::V5);
        assert!(
            used >= 0.97 && refused == 0,
            "{bucket:?}: {used}, {refused}"
        );
    }
    let (used, _) = LOW_BUCKET.overload(Rules::V4);
    assert!(
        used < 0.93,
        "rules 4 take a low level for outside use: {used}"
    );
}

#[test]
fn others_who_draw_on_a_low_bucket_never_find_it_empty() {
    for (outside, outside_from) in [(0.04, 0), (0.2, 0), (0.5, 0), (0.7, 0), (0.5, 60)] {
        let bucket = Bucket {
            outside,
            outside_from,
            ..LOW_BUCKET
        };
        let (used, refused) = bucket.overload(Rules::V5);
        assert!(
            used + outside >= 0.88 && refused == 0,
            "{bucket:?}: {used}, {refused}"
        );
    }
}

#[test]
fn misspelt_models_keep_new_ones_out_only_for_a_minute() {
    let mut state = State::default();
    let mut apply = |index, now, operation| {
        state
            .apply(index, Stamp::from_micros(now), &[operation])
            .remove(0)
    };
    let is_admitted = |outcome: &Outcome| {
        matches!(
            outcome,
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(_)))
        )
    };
    apply(1, 0, make::put(TARGET, following()));
    for number in 1..=PROVIDER_ACCOUNTS_MAX as u64 {
        let index = 2 * number;
        assert!(is_admitted(&apply(
            index,
            0,
            ask(index, &number.to_string(), (1, 1)).into()
        )));
        let verdict = if number == 1 {
            Verdict::Ok
        } else {
            Verdict::Failed
        };
        let response = Response {
            verdict,
            headers_after: 1,
            ..Response::default()
        };
        let release = Release {
            target: make::target(TARGET),
            principal: make::principal(),
            grant: GrantId { index, offset: 0 },
            actual: Default::default(),
            outcome: response.outcome(),
            sent_late: None,
            response: Some(Box::new(response)),
            prepaid: None,
            billing: Default::default(),
        };
        apply(index + 1, 0, release.into());
    }
    let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Rejected(Rejected::ModelsFull {
        room_in,
    }))) = apply(1_000, SECOND, ask(1_000, "new", (1, 1)).into())
    else {
        panic!("the table is full");
    };
    assert!((59 * SECOND..=61 * SECOND).contains(&room_in), "{room_in}");
    assert!(is_admitted(&apply(
        1_001,
        SECOND,
        ask(1_001, "1", (1, 1)).into()
    )));
    assert!(is_admitted(&apply(
        1_002,
        62 * SECOND,
        ask(1_002, "new", (1, 1)).into()
    )));
    let view = state.view(&make::target(TARGET), state.now()).unwrap();
    assert_eq!(view.provider_accounts.len(), 2);
}
