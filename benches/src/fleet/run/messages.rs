//! The operations of a run.

use super::Caller;
use crate::fleet::names::{dimension, labels, principal, priority, sliding, target, tenant, valid};
use crate::fleet::{Back, Cap, Dimension, Load};
use weir_admission::{
    Admit, Amounts, Billing, CallOutcome, Extend, GrantId, Micros, Operation, Policy, Priority,
    PutPolicy, Release,
};

fn cost(load: &Load, tokens: u64) -> Amounts {
    let all = [(Dimension::Requests, 1), (Dimension::Tokens, tokens)].into_iter();
    let capped = all.filter(|(of, _)| load.caps.iter().any(|cap| cap.of == *of));
    valid(Amounts::new(
        capped.map(|(of, units)| (dimension(of), units)).collect(),
    ))
}

/// The load's policy, with these units in its first cap.
pub(super) fn put(load: &Load, first_cap: u64) -> Operation {
    let limit = |(number, cap): (usize, &Cap)| {
        let units = if number == 0 { first_cap } else { cap.units };
        let mut limit = sliding(number, Cap { units, ..*cap });
        if let Some(referee) = load.referee.filter(|_| number == 0) {
            limit.kind = referee.kind;
        }
        limit
    };
    let mut policy = Policy {
        limits: load.caps.iter().enumerate().map(limit).collect(),
        scoped_limits: load.scoped.clone(),
        reply_window: load.reply_window,
        rejected_counts: load.referee.is_none(),
        ..Policy::default()
    };
    for (number, &weight) in load.weights.iter().enumerate() {
        let name = priority(number);
        let strict = load.strict.get(number);
        policy.priorities.push(Priority {
            strict: strict.is_some(),
            starvation_limit: strict.copied().flatten(),
            ..Priority::new(name, weight)
        });
    }
    for group in &load.groups {
        for (number, &weight) in group.tenants.iter().enumerate() {
            policy
                .tenant_weights
                .insert(tenant(group.priority, group.first_tenant + number), weight);
        }
    }
    Operation::from(PutPolicy {
        target: target(),
        principal: principal(),
        policy,
        expected_version: None,
        drop_credit: false,
    })
}

pub(super) fn ask(load: &Load, caller: &Caller) -> Operation {
    let group = &load.groups[caller.group];
    let input = caller.traced.map_or(0, |call| call.input);
    Operation::from(Admit {
        target: target(),
        tenant: tenant(group.priority, group.first_tenant + caller.tenant),
        principal: principal(),
        priority: priority(group.priority),
        admission_id: caller.call.to_le_bytes().into(),
        attempt: 1,
        ask: caller.ask,
        // An ask without any cost is refused.
        cost: cost(load, (input + group.bounds.start()).max(1)),
        cost_max: cost(load, (input + group.bounds.end()).max(1)),
        labels_digest: 0,
        deadline: None,
        dry_run: false,
        wake: group.back == Back::Woken || caller.only_queues,
        answer_within: if group.name_windows { caller.window } else { 0 },
        labels: labels(group.model),
        calls: 0,
        routing: None,
        asker: Default::default(),
    })
}

pub(super) fn extend(grant: GrantId, sent_late: Option<Micros>) -> Operation {
    Operation::from(Extend {
        target: target(),
        principal: principal(),
        grant,
        sent_late,
    })
}

pub(super) fn release(
    load: &Load,
    grant: GrantId,
    tokens: u64,
    outcome: CallOutcome,
    sent_late: Option<Micros>,
) -> Operation {
    Operation::from(Release {
        target: target(),
        principal: principal(),
        grant,
        actual: cost(load, tokens),
        outcome,
        sent_late,
        response: None,
        prepaid: None,
        billing: Billing::default(),
    })
}
