//! Cost of a grant and its release while many calls wait: `cargo bench -p weir-benches --bench decide`.
//!
//! A target with two sliding limits is saturated, and each of N tenants has one call waiting. `race decision`
//! times the deferrals at such a target.
//! - `grant_release`: the next call in the queue is woken, granted and released at once.
//! - `lasting`: the same, but calls take a second before they are released.
//! - `late`: callers are not woken and return long after their turn, when their places have lapsed.
//!
//! Operations come in batches of up to 64, which are built outside the measured time. A caller's records have not
//! been used since its last call, so they are not in the CPU cache. Batches that took more than four times the
//! median were interrupted, and count as four times the median.
//!
//! `--features system-allocator` measures with the system's allocator.
#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::panic,
    clippy::wildcard_enum_match_arm,
    reason = "a bench that meets the unexpected should stop right there"
)]

use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use std::collections::VecDeque;
use std::hint::black_box;
use std::time::{Duration, Instant};
use weir_admission::{
    Admit, AdmitOutcome, Amounts, CallOutcome, DimensionName, GrantId, InitialUse, Limit,
    LimitName, Operation, Outcome, Policy, Principal, Priority, PriorityName, PutPolicy, Release,
    Stamp, State, TargetName, TenantName, WorkerOperation, WorkerOutcome,
};

/// The program's allocator, unless the system's is selected.
#[cfg(not(feature = "system-allocator"))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const TENANTS: [usize; 3] = [10, 1_000, 100_000];
const REQUESTS_PER_MINUTE: u64 = 600_000;
/// Cluster time between two starts, with the margin of a limit per minute.
const START_EVERY_US: u64 = 101;
/// Operations per entry, as under load.
const BATCH: u64 = 64;
/// Weights of the priorities, which are assigned to the tenants in turn.
const WEIGHTS: [u64; 3] = [5, 3, 2];

/// How callers return and how long their calls take.
#[derive(Clone, Copy, Default)]
struct Callers {
    woken: bool,
    /// Time between grant and release.
    call_us: u64,
}

struct Bench {
    state: State,
    callers: Callers,
    /// Pending releases with their times, one batch per batch of grants.
    running: VecDeque<(u64, Vec<Operation>)>,
    index: u64,
    now: u64,
    calls: Vec<u64>,
    asks: Vec<u32>,
    turns: [u64; 3],
    next_tenants: [u64; 3],
}

fn amounts(list: &[(&str, u64)]) -> Amounts {
    let list = list
        .iter()
        .map(|(name, units)| (DimensionName::new(name).unwrap(), *units));
    Amounts::new(list.collect()).unwrap()
}

fn target() -> TargetName {
    TargetName::new("openai/gpt").unwrap()
}

fn policy() -> Policy {
    let limit = |name: &str, cap| Limit {
        burst: Some(0),
        initial_use: InitialUse::Empty,
        ..Limit::new(
            LimitName::new(name).unwrap(),
            DimensionName::new(name).unwrap(),
            cap,
            60_000_000,
        )
    };
    let priority =
        |(name, weight): (&str, u32)| Priority::new(PriorityName::new(name).unwrap(), weight);
    Policy {
        limits: vec![
            limit("requests", REQUESTS_PER_MINUTE),
            limit("tokens", 1_000_000_000),
        ],
        priorities: [("p1", 5), ("p2", 3), ("p3", 2)].map(priority).to_vec(),
        ..Policy::default()
    }
}

impl Bench {
    /// A saturated target with one waiting call for each of `tenants`.
    fn new(tenants: usize, callers: Callers) -> Bench {
        let mut bench = Bench {
            state: State::default(),
            callers,
            running: VecDeque::new(),
            index: 0,
            now: 0,
            calls: vec![0; tenants],
            asks: vec![1; tenants],
            turns: [0; 3],
            next_tenants: [0; 3],
        };
        let put = PutPolicy {
            target: target(),
            principal: Principal::new("anonymous").unwrap(),
            policy: policy(),
            expected_version: None,
        };
        bench.apply(&[Operation::from(put)]);
        // More calls than can start within the horizon, none of which waits: from now on every call has to wait.
        for call in 0..1_000 {
            let class = bench.next_class();
            let mut filler = bench.admit(usize::MAX / 3 * 3 - 3 + class, call, 1);
            if let Operation::Worker(WorkerOperation::Admit(filler)) = &mut filler {
                filler.deadline = Some(0);
            }
            bench.apply(&[filler]);
        }
        for tenant in 0..tenants {
            let ask = bench.admit(tenant, 0, 1);
            bench.apply(&[ask]);
        }
        // A few more starts than calls, because start times are not predicted exactly.
        bench.now += BATCH * START_EVERY_US;
        bench
    }

    fn admit(&self, tenant: usize, call: u64, ask: u32) -> Operation {
        Operation::from(Admit {
            target: target(),
            tenant: TenantName::new(&format!("tenant-{tenant}")).unwrap(),
            principal: Principal::new("anonymous").unwrap(),
            priority: PriorityName::new(["p1", "p2", "p3"][tenant % 3]).unwrap(),
            admission_id: format!("{tenant}-{call}").into_bytes().into(),
            attempt: 1,
            ask,
            cost: amounts(&[("requests", 1), ("tokens", 700)]),
            cost_max: Amounts::default(),
            labels_digest: 0,
            deadline: None,
            dry_run: false,
            wake: self.callers.woken,
            answer_within: 0,
            labels: weir_admission::Labels::NONE,
            calls: 0,
        })
    }

    fn apply(&mut self, batch: &[Operation]) -> Vec<Outcome> {
        self.index += 1;
        self.state
            .apply(self.index, Stamp::from_micros(self.now), batch)
    }

    fn timed(&mut self, batch: &[Operation]) -> (Vec<Outcome>, Duration) {
        let begun = Instant::now();
        let outcomes = black_box(self.apply(black_box(batch)));
        (outcomes, begun.elapsed())
    }

    /// Times grants to the calls whose turn it is, and their releases. The tenants' next calls take their places.
    fn grants(&mut self, count: u64) -> Duration {
        let (mut asking, mut releasing, mut granted) = (Vec::new(), Vec::new(), 0);
        while granted < count {
            // Never twice the same tenant in a batch: the first priority has a third of the tenants and half of the
            // turns.
            let size = (count - granted).min(BATCH).min(self.asks.len() as u64 / 2);
            self.now += size * START_EVERY_US;
            let tenants: Vec<_> = (0..size).map(|_| self.next_in_turn()).collect();
            let asks = tenants.iter().map(|tenant| {
                self.asks[*tenant] += 1;
                self.admit(*tenant, self.calls[*tenant], self.asks[*tenant])
            });
            let asks: Vec<_> = asks.collect();
            let (outcomes, ask_time) = self.timed(&asks);
            let grants = outcomes.iter().filter_map(granted_id);
            let releases: Vec<_> = grants.map(release).collect();
            assert_eq!(releases.len() as u64, size, "it was their turn");
            asking.push(ask_time);
            granted += size;
            self.running
                .push_back((self.now + self.callers.call_us, releases));
            while let Some((_, releases)) = self.running.pop_front_if(|(at, _)| *at <= self.now) {
                releasing.push(self.timed(&releases).1);
            }
            let calls = tenants.iter().map(|tenant| {
                self.calls[*tenant] += 1;
                self.asks[*tenant] = 1;
                self.admit(*tenant, self.calls[*tenant], 1)
            });
            let calls: Vec<_> = calls.collect();
            self.apply(&calls);
        }
        capped_sum(asking) + capped_sum(releasing)
    }

    /// The tenant whose turn it is: priorities by weight, tenants of one priority round-robin.
    fn next_in_turn(&mut self) -> usize {
        let class = self.next_class();
        let tenants = (self.asks.len() - class).div_ceil(3) as u64;
        let turn = self.next_tenants[class] % tenants;
        self.next_tenants[class] += 1;
        class + 3 * turn as usize
    }

    /// The priority that is furthest behind its share; among equals, the highest.
    fn next_class(&mut self) -> usize {
        let least = (0..3).min_by_key(|class| (self.turns[*class] + 1) * 30 / WEIGHTS[*class]);
        let class = least.unwrap();
        self.turns[class] += 1;
        class
    }
}

/// Sum of the batch times; outliers are capped.
fn capped_sum(mut batches: Vec<Duration>) -> Duration {
    batches.sort_unstable();
    let most = batches.get(batches.len() / 2).copied().unwrap_or_default() * 4;
    batches.into_iter().map(|batch| batch.min(most)).sum()
}

fn granted_id(outcome: &Outcome) -> Option<GrantId> {
    match outcome {
        Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) => admitted.grant,
        Outcome::Worker(WorkerOutcome::Admit(_)) => None,
        other => panic!("unexpected {other:?}"),
    }
}

fn release(grant: GrantId) -> Operation {
    Operation::from(Release {
        target: target(),
        principal: Principal::new("anonymous").unwrap(),
        grant,
        actual: amounts(&[("tokens", 650)]),
        outcome: CallOutcome::Ok,
        sent_late: None,
        response: None,
        prepaid: None,
    })
}

fn decide(criterion: &mut Criterion) {
    let late = Callers::default();
    let woken = Callers {
        woken: true,
        ..late
    };
    let lasting = Callers {
        call_us: 1_000_000,
        ..woken
    };
    for (name, callers) in [
        ("grant_release", woken),
        ("lasting", lasting),
        ("late", late),
    ] {
        let mut group = criterion.benchmark_group(name);
        for tenants in TENANTS {
            let mut bench = Bench::new(tenants, callers);
            group.bench_function(BenchmarkId::from_parameter(tenants), |bencher| {
                bencher.iter_custom(|count| bench.grants(count));
            });
        }
        group.finish();
    }
}

criterion_group!(benches, decide);
criterion_main!(benches);
