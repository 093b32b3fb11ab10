//! The operations of a run.

use super::{Group, Load, PRIORITIES, TENANTS};
use crate::fleet::names::{dimension, principal, priority, sliding, target, tenant, valid};
use crate::fleet::{Cap, Dimension, MS};
use weir_admission::branch::Branch;
use weir_admission::{
    Admit, Amounts, AskName, Billing, BranchId, CallOutcome, GrantId, Micros, Operation, Policy,
    Priority, PutPolicy, RegionName, Release, WorkerOperation,
};

const DIMENSIONS: [Dimension; 2] = [Dimension::Requests, Dimension::Tokens];

pub(super) fn cost(tokens: u64) -> Amounts {
    valid(Amounts::new(
        DIMENSIONS
            .map(dimension)
            .into_iter()
            .zip([1, tokens])
            .collect(),
    ))
}

pub(super) fn branch(region: usize, start: u64) -> Branch {
    let (node, name) = (region as u64, valid(RegionName::new(&region.to_string())));
    Branch::new(target(), BranchId { node, start }, name)
}

pub(super) fn put(load: &Load) -> Operation {
    let cap = |number: usize| Cap {
        of: DIMENSIONS[number],
        units: load.caps[number],
        per: load.per,
    };
    let mut policy = Policy {
        limits: vec![sliding(0, cap(0)), sliding(1, cap(1))],
        // By itself the margin covers clocks that are 200 ppm off, and these are 1000.
        send_spread: Some(100 * MS + load.per / 1_000),
        horizon: load.horizon,
        alone_for: load.alone_for,
        ..Policy::default()
    };
    for (rank, weight) in PRIORITIES.into_iter().enumerate() {
        policy.priorities.push(Priority {
            name: priority(rank),
            weight,
            starvation_limit: None,
            strict: false,
        });
        let tenants = (0..).map(|number| tenant(rank, number));
        policy.tenant_weights.extend(tenants.zip(TENANTS));
    }
    Operation::from(PutPolicy {
        target: target(),
        principal: principal(),
        policy,
        expected_version: None,
        drop_credit: false,
    })
}

/// A call before its first ask, with the bounds of its tokens.
pub(super) fn call(number: usize, group: &Group, [least, most]: [u64; 2], window: Micros) -> Admit {
    Admit {
        target: target(),
        tenant: tenant(group.priority, group.tenant),
        principal: principal(),
        priority: priority(group.priority),
        admission_id: number.to_le_bytes().into(),
        attempt: 1,
        ask: 0,
        cost: cost(least),
        cost_max: cost(most),
        labels_digest: 0,
        deadline: None,
        dry_run: false,
        wake: true,
        answer_within: window,
        labels: weir_admission::Labels::NONE,
        calls: 0,
        routing: None,
        asker: Default::default(),
    }
}

pub(super) fn cancel(admit: &Admit) -> Operation {
    Operation::Worker(WorkerOperation::Cancel(Box::new(AskName {
        target: target(),
        tenant: admit.tenant.clone(),
        principal: principal(),
        admission_id: admit.admission_id.clone(),
        attempt: admit.attempt,
        ask: admit.ask,
    })))
}

pub(super) fn release(grant: GrantId, tokens: u64, late: Micros) -> Operation {
    Operation::from(Release {
        target: target(),
        principal: principal(),
        grant,
        actual: cost(tokens),
        outcome: CallOutcome::Ok,
        sent_late: Some(late),
        response: None,
        prepaid: None,
        billing: Billing::default(),
    })
}
