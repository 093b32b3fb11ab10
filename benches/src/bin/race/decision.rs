//! The rules alone, without sockets or a log.

use crate::load::{TENANTS, TOKENS_ESTIMATED, tenant, up_to};
use crate::report::{self, Bound, Verdict};
use crate::weir::{self, PRIORITY};
use anyhow::{anyhow, ensure};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::time::Instant;
use weir_admission::limits::TICKETS_PER_TARGET_MAX;
use weir_admission::{
    Admit, AdmitOutcome, Amounts, AskName, DimensionName, Operation, Outcome, Principal,
    PriorityName, PutPolicy, Stamp, State, TargetName, TenantName, WorkerOperation, WorkerOutcome,
};
use weir_kit::stats::median;
use weir_proto::{convert, v1};

/// Operations per entry, as under load.
pub(crate) const BATCH: u32 = 64;
/// Batches that are timed.
const BATCHES: u32 = 1_000;
const TENANTS_FEW: u32 = 10;

#[derive(clap::Args)]
pub(crate) struct Plan {
    /// The larger number of tenants
    #[arg(long, default_value = "1000000", value_parser = up_to(10_000_000))]
    tenants: u32,
}

pub(crate) fn run(plan: &Plan) -> anyhow::Result<()> {
    report::table("tenants | waiting | us per decision");
    let few = time_us(TENANTS_FEW)?;
    let growth = time_us(plan.tenants)? / few;
    let what = format!("a decision among {} / {TENANTS_FEW} tenants", plan.tenants);
    report::verdicts(&[Verdict::new(what, growth, Bound::AtMost(10.0))]);
    Ok(())
}

/// Times new calls of random tenants at a saturated target. Every tenant has asked before, and as many wait as can.
fn time_us(tenants: u32) -> anyhow::Result<f64> {
    let mut policy = weir::policy();
    for limit in &mut policy.limits {
        limit.set_initial_use(v1::InitialUse::Full);
        (limit.cap, limit.burst_us) = (10_000, Some(0));
    }
    let mut shard = Shard::new(&policy)?;
    // The pacer lets the first call pass.
    let first = shard.asks([0])?;
    shard.apply(&first);
    let waiting = tenants.min(u32::try_from(TICKETS_PER_TARGET_MAX)? - BATCH);
    for first in (waiting..tenants).step_by(BATCH as usize) {
        shard.defer_and_cancel(first..tenants.min(first + BATCH))?;
    }
    for tenant in 0..waiting {
        let ask = shard.asks([tenant])?;
        shard.apply(&ask);
    }
    let mut random = StdRng::seed_from_u64(1);
    let times_us = (0..BATCHES)
        .map(|_| shard.defer_and_cancel((0..BATCH).map(|_| random.random_range(0..tenants))));
    let us = median(times_us.collect::<anyhow::Result<Vec<_>>>()?);
    println!("| {tenants} | {waiting} | {us:.2} |");
    Ok(us)
}

/// Builds batches of the race's asks and applies some of them: runs that build the same differ only by decisions.
pub(crate) fn admit_batches(built: u32, applied: u32) -> anyhow::Result<()> {
    let mut shard = Shard::new(&weir::policy())?;
    for number in 0..built {
        let asks = shard.asks((0..BATCH).map(|caller| caller % TENANTS))?;
        if number < applied {
            let is_admitted = |it: &Outcome| {
                matches!(
                    it,
                    Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(_)))
                )
            };
            ensure!(shard.apply(&asks).iter().all(is_admitted), "not admitted");
        }
    }
    // Freeing the state is no part of a decision.
    std::mem::forget(shard);
    Ok(())
}

/// A state with one target.
struct Shard {
    state: State,
    index: u64,
    calls: u64,
    /// What all asks have in common.
    template: Admit,
}

impl Shard {
    fn new(policy: &v1::Policy) -> anyhow::Result<Shard> {
        let cost = vec![
            (DimensionName::new("requests")?, 1),
            (DimensionName::new("tokens")?, TOKENS_ESTIMATED.into()),
        ];
        let template = Admit {
            target: TargetName::new("race/call")?,
            tenant: TenantName::new(&tenant(0))?,
            principal: Principal::new("anonymous")?,
            priority: PriorityName::new(PRIORITY)?,
            admission_id: Box::default(),
            attempt: 1,
            ask: 1,
            cost: Amounts::new(cost)?,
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
        };
        let put = PutPolicy {
            target: template.target.clone(),
            principal: template.principal.clone(),
            policy: convert::policy::read(policy)
                .map_err(|violations| anyhow!("{violations:?}"))?,
            expected_version: None,
            drop_credit: false,
        };
        let mut shard = Shard {
            state: State::default(),
            index: 0,
            calls: 0,
            template,
        };
        shard.apply(&[Operation::from(put)]);
        Ok(shard)
    }

    /// An entry takes a microsecond, so no place lapses and no capacity returns.
    fn apply(&mut self, batch: &[Operation]) -> Vec<Outcome> {
        self.index += 1;
        self.state
            .apply(self.index, Stamp::from_micros(self.index), batch)
    }

    /// A new call for each of these tenants.
    fn asks(&mut self, tenants: impl IntoIterator<Item = u32>) -> anyhow::Result<Vec<Operation>> {
        let ask = |number| {
            self.calls += 1;
            Ok(Operation::from(Admit {
                tenant: TenantName::new(&tenant(number))?,
                admission_id: format!("{:032x}", self.calls).into_bytes().into(),
                ..self.template.clone()
            }))
        };
        tenants.into_iter().map(ask).collect()
    }

    /// Returns the microseconds that each deferral took.
    fn defer_and_cancel(&mut self, tenants: impl Iterator<Item = u32>) -> anyhow::Result<f64> {
        let asks = self.asks(tenants)?;
        let begun = Instant::now();
        let outcomes = self.apply(&asks);
        let us = begun.elapsed().as_secs_f64() * 1e6 / asks.len() as f64;
        for outcome in outcomes {
            ensure!(
                matches!(
                    outcome,
                    Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(_)))
                ),
                "not deferred: {outcome:?}"
            );
        }
        self.apply(&Vec::from_iter(asks.into_iter().filter_map(cancel)));
        Ok(us)
    }
}

fn cancel(ask: Operation) -> Option<Operation> {
    let Operation::Worker(WorkerOperation::Admit(ask)) = ask else {
        return None;
    };
    Some(Operation::Worker(WorkerOperation::Cancel(Box::new(
        AskName {
            target: ask.target,
            tenant: ask.tenant,
            principal: ask.principal,
            admission_id: ask.admission_id,
            attempt: ask.attempt,
            ask: ask.ask,
        },
    ))))
}
