//! What scoped limits cost in time and memory: `cargo bench -p weir-benches --bench accounts`.
//!
//! Times the asks of random tenants, in entries of 64, at a plain target and at one that also has a quota and a budget
//! for each tenant, a limit for a model, and prices. Each ask is granted, and released outside the timed part. The
//! targets take turns, so that a noisy machine slows all alike.
//!
//! Then it gives each of a million tenants one counter of each kind, and reports what stays allocated once all else
//! about their calls is forgotten. It does the same for as many calls as can have open bookings, whose grants expire.
//!
//! Last come [`upstreams`] and [`customers`]. With one of these names after `--`, only that part runs.
#![allow(
    missing_docs,
    clippy::unwrap_used,
    reason = "a bench that meets the unexpected should stop right there"
)]

mod customers;
mod upstreams;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::time::{Duration, Instant};
use weir_admission::limits::OPEN_BOOKINGS_MAX;
use weir_admission::{
    Admit, AdmitOutcome, Amounts, Billing, Calendar, CallOutcome, DimensionName, EnforcedBy,
    LabelName, LabelValue, Labels, Limit, LimitName, Micros, Operation, Outcome, Policy, Principal,
    Priority, PriorityName, PutPolicy, Release, Rules, ScopedKind, ScopedLimit, Stamp, State,
    TargetName, TenantName, WorkerOutcome,
};
use weir_kit::stats::median;

/// Counts what is allocated. It wraps the system's allocator, so times do not compare with those of `race`.
#[global_allocator]
static ALLOCATOR: peak_alloc::PeakAlloc = peak_alloc::PeakAlloc;

const SECOND: Micros = 1_000_000;
const DAY: Micros = 86_400 * SECOND;
const MANY: u32 = 1_000_000;
const BATCH: u32 = 64;
const ROUNDS: usize = 2_000;
/// So high that no call waits.
const CAP: u64 = 1 << 40;

fn main() {
    let is_named = |part: &str| std::env::args().any(|it| it == part);
    let runs_all = !is_named("upstreams") && !is_named("customers");
    if runs_all {
        report_costs();
    }
    if runs_all || is_named("upstreams") {
        upstreams::report();
    }
    if runs_all || is_named("customers") {
        customers::report();
    }
}

fn report_costs() {
    let mut shards = [
        (plain(), 10),
        (scoped(), 10),
        (plain(), MANY),
        (scoped(), MANY),
    ]
    .map(|(policy, tenants)| (Shard::visited(policy, tenants), tenants, Vec::new()));
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..ROUNDS {
        for (shard, tenants, times) in &mut shards {
            times.push(shard.call((0..BATCH).map(|_| random.random_range(0..*tenants))));
        }
    }
    let [plain_few, few, plain_many, many] = shards.map(|(.., times)| median(times));
    println!("| tenants | plain, us | with accounts, us | ratio |\n|---|---|---|---|");
    println!(
        "| 10 | {plain_few:.2} | {few:.2} | {:.2} |",
        few / plain_few
    );
    println!(
        "| {MANY} | {plain_many:.2} | {many:.2} | {:.2} |",
        many / plain_many
    );
    println!(
        "| growth | {:.2} | {:.2} | |\n",
        plain_many / plain_few,
        many / few
    );

    println!("| kind | bytes for an idle account |\n|---|---|");
    let without = idle_bytes(plain());
    for kind in [ScopedKind::Fixed, ScopedKind::Bucket, ScopedKind::Sliding] {
        // A cap of 1 keeps a bucket from being full again.
        let scoped_limits = vec![ScopedLimit {
            cap: 1,
            ..per_tenant("requests", kind, DAY)
        }];
        let bytes = idle_bytes(Policy {
            scoped_limits,
            ..plain()
        }) - without;
        println!("| {kind:?} | {} |", bytes / MANY as usize);
    }

    let open = booked_bytes(false) - booked_bytes(true);
    println!(
        "\nAn open booking takes {} bytes.\n",
        open / OPEN_BOOKINGS_MAX
    );
}

/// What stays allocated an hour after the calls of ten tenants, which are all released or all left to expire.
fn booked_bytes(are_released: bool) -> usize {
    let before = ALLOCATOR.current_usage();
    let mut shard = Shard::visited(scoped(), 10);
    for _ in 0..OPEN_BOOKINGS_MAX / 10 {
        if are_released {
            shard.call(0..10);
        } else {
            shard.apply(&shard.asks(0..10));
        }
    }
    shard.now += 3_600 * SECOND;
    for _ in 0..OPEN_BOOKINGS_MAX {
        shard.apply(&[]);
    }
    let view = shard.state.view(&shard.template.target, shard.state.now());
    let open = view.unwrap().accounts.open_bookings as usize;
    assert_eq!(open, if are_released { 0 } else { OPEN_BOOKINGS_MAX });
    ALLOCATOR.current_usage() - before
}

fn idle_bytes(policy: Policy) -> usize {
    let before = ALLOCATOR.current_usage();
    let mut shard = Shard::visited(policy, MANY);
    shard.now += 3_600 * SECOND;
    for _ in 0..MANY / 16 {
        shard.apply(&[]);
    }
    ALLOCATOR.current_usage() - before
}

fn dimension(name: &str) -> DimensionName {
    DimensionName::new(name).unwrap()
}

fn model() -> (LabelName, LabelValue) {
    (
        LabelName::new("model").unwrap(),
        LabelValue::new("large").unwrap(),
    )
}

fn plain() -> Policy {
    let limit = |name| {
        Limit::new(
            LimitName::new(name).unwrap(),
            dimension(name),
            CAP,
            60 * SECOND,
        )
    };
    Policy::new(
        vec![limit("requests"), limit("tokens")],
        vec![Priority::new(PriorityName::new("p").unwrap(), 1)],
    )
}

fn per_tenant(of: &str, kind: ScopedKind, per: Micros) -> ScopedLimit {
    ScopedLimit {
        kind,
        per: Some(per),
        each: Some(LabelName::new(LabelName::TENANT).unwrap()),
        enforced_by: EnforcedBy::Us,
        ..ScopedLimit::new(
            LimitName::new(&format!("{of} of a tenant")).unwrap(),
            dimension(of),
            CAP,
        )
    }
}

fn scoped() -> Policy {
    let (label, value) = model();
    let of_model = ScopedLimit {
        per: Some(60 * SECOND),
        only: [(label.clone(), [value.clone()].into())].into(),
        ..ScopedLimit::new(LimitName::new("model").unwrap(), dimension("tokens"), CAP)
    };
    let quota = per_tenant("requests", ScopedKind::Bucket, 60 * SECOND);
    let budget = per_tenant(DimensionName::MICRO_USD, ScopedKind::Fixed, 30 * DAY);
    Policy {
        scoped_limits: vec![quota, of_model, budget],
        prices: [(
            label,
            [(value, [(dimension("tokens"), 1_250_000)].into())].into(),
        )]
        .into(),
        ..plain()
    }
}

/// A state with one target.
struct Shard {
    state: State,
    index: u64,
    now: Micros,
    template: Admit,
}

impl Shard {
    /// With tenants that have each made one call.
    fn visited(policy: Policy, tenants: u32) -> Shard {
        let mut shard = Shard::new(policy, Rules::NEWEST);
        for first in (0..tenants).step_by(BATCH as usize) {
            shard.call(first..tenants.min(first + BATCH));
        }
        shard
    }

    fn new(policy: Policy, rules: Rules) -> Shard {
        let template = Admit {
            target: TargetName::new("openai/gpt").unwrap(),
            tenant: TenantName::new("0").unwrap(),
            principal: Principal::new(Principal::ANONYMOUS).unwrap(),
            priority: policy.priorities[0].name.clone(),
            admission_id: Box::default(),
            attempt: 1,
            ask: 1,
            cost: Amounts::new(vec![(dimension("requests"), 1), (dimension("tokens"), 500)])
                .unwrap(),
            cost_max: Amounts::default(),
            labels_digest: 0,
            deadline: None,
            dry_run: false,
            wake: false,
            answer_within: 0,
            labels: Labels::new(vec![model()]).unwrap(),
            calls: 0,
            routing: None,
            asker: Default::default(),
        };
        let mut shard = Shard {
            state: State::with_rules(rules),
            index: 0,
            now: 0,
            template,
        };
        let put = shard.put(policy);
        shard.apply(&[put.into(), Calendar::default().into()]);
        shard
    }

    fn put(&self, policy: Policy) -> PutPolicy {
        PutPolicy {
            target: self.template.target.clone(),
            principal: self.template.principal.clone(),
            policy,
            expected_version: None,
            drop_credit: false,
        }
    }

    fn apply(&mut self, batch: &[Operation]) -> Vec<Outcome> {
        (self.index, self.now) = (self.index + 1, self.now + 1_000);
        self.state
            .apply(self.index, Stamp::from_micros(self.now), batch)
    }

    fn asks(&self, tenants: impl Iterator<Item = u32>) -> Vec<Operation> {
        let ask = |(offset, tenant)| Admit {
            tenant: TenantName::new(&format!("tenant-{tenant}")).unwrap(),
            admission_id: format!("{:024x}{offset:08x}", self.index)
                .into_bytes()
                .into(),
            ..self.template.clone()
        };
        tenants.enumerate().map(|it| ask(it).into()).collect()
    }

    /// One call for each of these tenants. Returns the microseconds that each ask took.
    fn call(&mut self, tenants: impl Iterator<Item = u32>) -> f64 {
        let asks = self.asks(tenants);
        self.grant(&asks).as_secs_f64() * 1e6 / asks.len() as f64
    }

    /// Applies asks in one entry, and releases their grants. Returns the time of that entry.
    fn grant(&mut self, asks: &[Operation]) -> Duration {
        let begun = Instant::now();
        let outcomes = self.apply(asks);
        let time = begun.elapsed();
        let releases: Vec<_> = outcomes
            .into_iter()
            .map(|outcome| self.release(outcome))
            .collect();
        self.apply(&releases);
        time
    }

    fn release(&self, outcome: Outcome) -> Operation {
        let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) = outcome
        else {
            unreachable!("an ask was answered {outcome:?}");
        };
        Operation::from(Release {
            target: self.template.target.clone(),
            principal: self.template.principal.clone(),
            grant: admitted.grant.unwrap(),
            actual: self.template.cost.clone(),
            outcome: CallOutcome::Ok,
            sent_late: None,
            response: None,
            prepaid: None,
            billing: Billing::default(),
        })
    }
}
