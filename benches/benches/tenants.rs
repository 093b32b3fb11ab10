//! Memory for a million tenants that each ask one target once: `cargo bench -p weir-benches --bench tenants`.
//!
//! Reports allocated memory at its peak, per tenant, and after the tenants were forgotten. `limited` has a cap of
//! 100 per minute, so nearly all are deferred and never return; `served` admits and releases each.
//!
//! Then eight tenants make a million calls to another target, fast enough that the maximum number of calls is
//! remembered: memory per call, and the extra memory for a snapshot.
#![allow(
    missing_docs,
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::panic,
    clippy::wildcard_enum_match_arm,
    reason = "a bench that meets the unexpected should stop right there"
)]

use std::time::{Duration, Instant};
use weir_admission::limits::IDS_PER_TARGET_MAX;
use weir_admission::{
    Admit, AdmitOutcome, Amounts, Billing, CallOutcome, CheckpointStep, DimensionName, InitialUse,
    Limit, LimitName, Operation, Outcome, Policy, Principal, Priority, PriorityName, PutPolicy,
    Release, Stamp, State, TargetName, TenantName, WorkerOutcome,
};

/// Counts what is allocated.
#[global_allocator]
static ALLOCATOR: peak_alloc::PeakAlloc = peak_alloc::PeakAlloc;

const TENANTS: u64 = 1_000_000;
const SECOND: u64 = 1_000_000;
/// Cluster time between two tenants.
const BETWEEN: u64 = 1_000;
/// Tenants between two memory measurements.
const MEASURE_EVERY: u64 = 10_000;
/// Number of calls by the few tenants, and the cluster time between two: far more than are remembered, all within
/// the time for which calls are remembered.
const CALLS: u64 = 1_000_000;
/// See above.
const BETWEEN_CALLS: u64 = 10;
/// Records copied at a time for a snapshot.
const CHECKPOINT_RECORDS: usize = 512;
/// Twice the time after which everything about a tenant is forgotten.
const REST: u64 = 2 * 1_300 * SECOND;

struct Run {
    state: State,
    index: u64,
    now: u64,
    empty: u64,
    peak: u64,
}

fn target() -> TargetName {
    TargetName::new("openai/gpt").unwrap()
}

fn principal() -> Principal {
    Principal::new("anonymous").unwrap()
}

fn units(units: u64) -> Amounts {
    Amounts::new(vec![(DimensionName::new("requests").unwrap(), units)]).unwrap()
}

fn allocated() -> u64 {
    ALLOCATOR.current_usage() as u64
}

impl Run {
    fn new(cap: u64) -> Run {
        let policy = Policy {
            limits: vec![Limit {
                burst: Some(60 * SECOND),
                initial_use: InitialUse::Empty,
                ..Limit::new(
                    LimitName::new("requests").unwrap(),
                    DimensionName::new("requests").unwrap(),
                    cap,
                    60 * SECOND,
                )
            }],
            priorities: vec![Priority::new(PriorityName::new("p1").unwrap(), 1)],
            ..Policy::default()
        };
        let mut run = Run {
            state: State::default(),
            index: 0,
            now: 0,
            empty: 0,
            peak: 0,
        };
        run.apply(Operation::from(PutPolicy {
            target: target(),
            principal: principal(),
            policy,
            expected_version: None,
            drop_credit: false,
        }));
        run.empty = allocated();
        run
    }

    fn apply(&mut self, operation: Operation) -> Outcome {
        self.index += 1;
        let stamp = Stamp::from_micros(self.now);
        let outcomes = self.state.apply(self.index, stamp, &[operation]);
        outcomes.into_iter().next().unwrap()
    }

    /// One tenant makes its only call; returns the decision.
    fn tenant(&mut self, number: u64) -> &'static str {
        self.now += BETWEEN;
        self.call(number, number)
    }

    /// A tenant makes a call; returns the decision.
    fn call(&mut self, tenant: u64, number: u64) -> &'static str {
        let outcome = self.apply(Operation::from(Admit {
            target: target(),
            tenant: TenantName::new(&format!("tenant-{tenant}")).unwrap(),
            principal: principal(),
            priority: PriorityName::new("p1").unwrap(),
            admission_id: number.to_string().into_bytes().into(),
            attempt: 1,
            ask: 1,
            cost: units(1),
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
        }));
        match outcome {
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) => {
                self.apply(Operation::from(Release {
                    target: target(),
                    principal: principal(),
                    grant: admitted.grant.unwrap(),
                    actual: units(1),
                    outcome: CallOutcome::Ok,
                    sent_late: None,
                    response: None,
                    prepaid: None,
                    billing: Billing::default(),
                }));
                "admitted"
            }
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(_))) => "deferred",
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Rejected(_))) => "rejected",
            other => panic!("{other:?}"),
        }
    }

    fn above_empty(&mut self) -> u64 {
        let above = allocated().saturating_sub(self.empty);
        self.peak = self.peak.max(above);
        above
    }
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.1}", bytes as f64 / f64::from(1 << 20))
}

fn tenants() {
    println!(
        "| target | admitted, deferred, rejected | peak MiB | tenants then | bytes per tenant | \
         MiB and tenants after a rest | us per tenant |"
    );
    println!("|---|---|---|---|---|---|---|");
    for (name, cap) in [("limited", 100), ("served", 1 << 40)] {
        let mut run = Run::new(cap);
        let (mut decisions, mut at_most) = ([0_u64; 3], 0);
        let mut took = Duration::ZERO;
        for round in 0..TENANTS / MEASURE_EVERY {
            let begun = Instant::now();
            for number in 0..MEASURE_EVERY {
                let answer = run.tenant(round * MEASURE_EVERY + number);
                let place = ["admitted", "deferred", "rejected"];
                decisions[place.iter().position(|name| *name == answer).unwrap()] += 1;
            }
            took += begun.elapsed();
            let before = run.peak;
            run.above_empty();
            if run.peak > before {
                at_most = run.state.view(&target(), run.state.now()).unwrap().tenants;
            }
        }
        // No calls for a while; then a few tenants call now and again, as on any target in use.
        run.now += REST;
        for number in 0..50_000 {
            run.tenant(TENANTS + number % 8);
        }
        let rested = run.above_empty();
        let tenants = run.state.view(&target(), run.state.now()).unwrap().tenants;
        println!(
            "| {name} | {}, {}, {} | {} | {at_most} | {} | {}, {tenants} | {:.1} |",
            decisions[0],
            decisions[1],
            decisions[2],
            mebibytes(run.peak),
            run.peak / at_most.max(1),
            mebibytes(rested),
            took.as_secs_f64() * 1e6 / TENANTS as f64,
        );
    }
}

fn calls() {
    let mut run = Run::new(1 << 40);
    for number in 0..CALLS {
        run.now += BETWEEN_CALLS;
        run.call(number % 8, number);
    }
    let calls = IDS_PER_TARGET_MAX as u64;
    let remembered = run.above_empty();
    ALLOCATOR.reset_peak_usage();
    let before = allocated();
    run.state.begin_checkpoint();
    let snapshot = loop {
        match run.state.continue_checkpoint(CHECKPOINT_RECORDS) {
            CheckpointStep::UnderWay => {}
            CheckpointStep::Done(checkpoint) => break checkpoint.encode(),
            CheckpointStep::NotBegun => panic!("it was begun"),
        }
    };
    let extra = (ALLOCATOR.peak_usage() as u64).saturating_sub(before);
    println!();
    println!(
        "| calls remembered | MiB | bytes each | MiB of a snapshot | extra MiB while it is taken |"
    );
    println!("|---|---|---|---|---|");
    println!(
        "| {calls} | {} | {} | {} | {} |",
        mebibytes(remembered),
        remembered / calls,
        mebibytes(snapshot.len() as u64),
        mebibytes(extra),
    );
}

fn main() {
    tenants();
    calls();
}
