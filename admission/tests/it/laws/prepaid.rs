//! Fleets that take prepaid grants: they use the cap, share it by weight, leave room for a lone call, and learn what a
//! call costs.

use crate::make;
use std::collections::BTreeMap;
use weir_admission::{
    Admit, AdmitOutcome, Admitted, CallOutcome, EnforcedBy, Labels, Operation, Outcome, Policy,
    PrepaidUse, Release, Stamp, State, WorkerOutcome,
};

const MS: u64 = 1_000;
const SECOND: u64 = 1_000_000;
/// How often callers act. It is also how late they start their calls.
const TICK: u64 = 5 * MS;
const TENANTS: [&str; 3] = ["ann", "bob", "cy"];

#[derive(Default)]
struct World {
    state: State,
    index: u64,
    now: u64,
}

impl World {
    fn new(policy: Policy) -> World {
        let mut world = World::default();
        world.apply(make::put("api/x", policy));
        world
    }

    fn apply(&mut self, operation: Operation) -> Outcome {
        self.index += 1;
        let stamp = Stamp::from_micros(self.now);
        self.state.apply(self.index, stamp, &[operation]).remove(0)
    }

    /// The first ask of a new call.
    fn new_ask(&mut self, tenant: &str, calls: u32) -> Admit {
        self.index += 1;
        Admit {
            target: make::target("api/x"),
            tenant: make::tenant(tenant),
            principal: make::principal(),
            priority: make::priority("p"),
            admission_id: self.index.to_le_bytes().into(),
            attempt: 1,
            ask: 1,
            cost: make::amounts(&[("units", 1)]),
            cost_max: Default::default(),
            labels_digest: 0,
            deadline: None,
            dry_run: false,
            wake: true,
            answer_within: 0,
            labels: Labels::NONE,
            calls,
            routing: None,
            asker: Default::default(),
        }
    }

    fn ask(&mut self, ask: &Admit) -> AdmitOutcome {
        match self.apply(ask.clone().into()) {
            Outcome::Worker(WorkerOutcome::Admit(answer)) => answer,
            other => panic!("an ask was answered {other:?}"),
        }
    }

    fn release(&mut self, admitted: &Admitted, used: u64, prepaid: Option<PrepaidUse>) {
        self.apply(Operation::from(Release {
            target: make::target("api/x"),
            principal: make::principal(),
            grant: admitted.grant.unwrap(),
            actual: make::amounts(&[("units", used)]),
            outcome: CallOutcome::Ok,
            sent_late: Some(TICK),
            response: None,
            prepaid: prepaid.map(Box::new),
            billing: Default::default(),
        }));
    }
}

/// A caller that always has work.
struct Caller {
    ask: Admit,
    due: u64,
    ticket: Option<u64>,
    since: u64,
}

/// The calls that each tenant has started after the first period, and the longest wait of a lone call.
#[derive(Default)]
struct Run {
    started: BTreeMap<String, u64>,
    lone_wait: u64,
}

/// Each tenant keeps `asks` asks for this many `calls` under way, and a fourth sends one call at a time.
fn run(policy: &Policy, (asks, calls): (usize, u32), periods: u64) -> Run {
    let (mut world, per) = (World::new(policy.clone()), policy.limits[0].per);
    let wishes = TENANTS
        .into_iter()
        .flat_map(|it| std::iter::repeat_n((it, calls), asks));
    let mut callers = Vec::from_iter(wishes.chain([("lone", 0)]).map(|(tenant, calls)| Caller {
        ask: world.new_ask(tenant, calls),
        due: 0,
        ticket: None,
        since: 0,
    }));
    let (mut result, mut running) = (Run::default(), Vec::<(u64, Admitted)>::new());
    while world.now < (periods + 1) * per {
        let now = world.now;
        for (_, admitted) in running.extract_if(.., |it| it.0 <= now) {
            let calls = admitted.calls;
            let step = PrepaidUse {
                step: 1,
                started: calls,
                ended: calls,
                ..PrepaidUse::default()
            };
            world.release(&admitted, calls.max(1).into(), (calls > 0).then_some(step));
        }
        let near = world
            .state
            .near(&make::target("api/x"), Stamp::from_micros(now), usize::MAX);
        for caller in callers
            .iter_mut()
            .filter(|it| it.due <= now || it.ticket.is_some_and(|it| near.contains(&it)))
        {
            match world.ask(&caller.ask) {
                AdmitOutcome::Admitted(admitted) => {
                    let (start, tenant) = (now + admitted.start_in, caller.ask.tenant.to_string());
                    let pause = if tenant == "lone" { 170 * MS } else { 0 };
                    if pause > 0 {
                        result.lone_wait = result.lone_wait.max(start - caller.since);
                    }
                    if (per..(periods + 1) * per).contains(&start) {
                        *result.started.entry(tenant.clone()).or_default() +=
                            u64::from(admitted.calls.max(1));
                    }
                    running.push((start + TICK, admitted));
                    let (ask, due) = (world.new_ask(&tenant, caller.ask.calls), now + TICK + pause);
                    *caller = Caller {
                        ask,
                        due,
                        ticket: None,
                        since: due,
                    };
                }
                AdmitOutcome::Deferred(deferred) => {
                    (caller.due, caller.ticket) = (now + deferred.retry_in, deferred.ticket);
                    caller.ask.ask += 1;
                }
                AdmitOutcome::Rejected(rejected) => panic!("{rejected:?}"),
            }
        }
        world.now += TICK;
    }
    result
}

fn weighted(cap: u64, per: u64) -> Policy {
    Policy {
        tenant_weights: TENANTS
            .into_iter()
            .map(make::tenant)
            .zip([100, 200, 300])
            .collect(),
        ..make::policy(vec![make::limit("units", cap, per)], &[("p", 1)])
    }
}

#[test]
fn prepaid_grants_use_the_cap_and_share_it_by_weight() {
    let (cap, periods) = (1_000_000, 3);
    let started = run(&weighted(cap, 10 * SECOND), (8, u32::MAX), periods).started;
    let all: u64 = started.values().sum();
    assert!(
        (cap * periods * 98 / 100..=cap * periods).contains(&all),
        "{started:?}"
    );
    for (tenant, weight) in TENANTS.into_iter().zip(1..) {
        let fair = all * weight / 6;
        assert!(started[tenant].abs_diff(fair) <= fair / 50, "{started:?}");
    }
}

/// A tenant takes small places, and asks for all that it can get once it has them.
#[test]
fn a_place_that_grows_counts_against_its_tenant_in_full() {
    let mut policy = weighted(60_000, 60 * SECOND);
    policy.limits[0].burst = Some(0);
    let mut world = World::new(policy);
    let large = Admit {
        cost: make::amounts(&[("units", 10_000)]),
        ..world.new_ask("cy", 0)
    };
    world.ask(&large);
    let mut greedy = world.new_ask("ann", 2);
    world.ask(&greedy);
    (greedy.ask, greedy.calls) = (2, 1_000);
    world.ask(&greedy);
    for _ in 0..40 {
        let single = world.new_ask("lone", 0);
        world.ask(&single);
    }
    let next = world.new_ask("ann", 2);
    let AdmitOutcome::Deferred(deferred) = world.ask(&next) else {
        panic!("the pace holds it");
    };
    // Its first place has a horizon of 29 calls, so as many of an equal tenant go first, and one more on the tie.
    assert_eq!(deferred.place, 1 + 30);
}

/// What a call is charged and what a limit counts of it, after 8,000 calls that used 100 to 500 units of up to 4,000.
fn learned(calls: u32) -> (u64, u64) {
    let mut policy = weighted(1 << 40, 60 * SECOND);
    // A provider's limit would show the larger of two logs.
    policy.limits[0].enforced_by = EnforcedBy::Us;
    let mut world = World::new(policy);
    let open = |ask| Admit {
        cost_max: make::amounts(&[("units", 4_000)]),
        ..ask
    };
    // A small generator of Lehmer's.
    let mut uses = std::iter::successors(Some(1u64), |it| Some(it * 48_271 % 0x7fff_ffff))
        .map(|it| 100 + it % 401);
    for _ in 0..8_000 / calls.max(10) {
        let ask = open(world.new_ask("ann", calls));
        let AdmitOutcome::Admitted(admitted) = world.ask(&ask) else {
            panic!("no limit binds");
        };
        world.now += 100 * MS;
        let used = uses.by_ref().take(calls.max(1) as usize).sum();
        let step = PrepaidUse {
            step: 1,
            started: calls,
            ended: calls,
            cost: make::amounts(&[("units", calls.into())]),
            cost_max: make::amounts(&[("units", 4_000 * u64::from(calls))]),
            used: make::amounts(&[("units", used)]),
            ..PrepaidUse::default()
        };
        world.release(&admitted, used, (calls > 0).then_some(step));
    }
    let used = |world: &World| {
        world
            .state
            .view(&make::target("api/x"), world.state.now())
            .unwrap()
            .limits[0]
            .used
    };
    let (before, ask) = (used(&world), open(world.new_ask("ann", 0)));
    let AdmitOutcome::Admitted(admitted) = world.ask(&ask) else {
        panic!("no limit binds");
    };
    (
        admitted.charged.iter().map(|it| it.1).sum(),
        used(&world) - before,
    )
}

/// The mean is 300 and the deviation 116, of which a running call carries a quarter.
#[test]
fn sums_teach_the_mean_and_the_margin_of_one_call() {
    for calls in [0, 10, 100] {
        let (charged, counted) = learned(calls);
        assert!(
            (270..330).contains(&charged),
            "{charged} are charged after grants of {calls}"
        );
        assert!(
            (charged + 15..charged + 70).contains(&counted),
            "{counted} of {charged} count after grants of {calls}"
        );
    }
}

/// In the first case each grant is half a horizon, so that the next in the queue is woken together with the lone call.
#[test]
fn a_lone_call_waits_at_most_one_horizon_longer() {
    for (cap, seconds, calls) in [(1_080, 2, 8), (376, 1, 1_000), (1_617, 3, u32::MAX)] {
        let policy = weighted(cap, seconds * SECOND);
        let [singly, prepaid] = [0, calls].map(|calls| run(&policy, (8, calls), 2).lone_wait);
        assert!(
            prepaid <= singly + policy.horizon,
            "under {cap}: {prepaid} us, and {singly} us beside single calls"
        );
    }
}
