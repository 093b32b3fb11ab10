//! Prints histories for failure reports.

use super::Entry;
use std::fmt::Write;
use weir_admission::{
    AdminOperation, Admit, Amounts, AskName, Operation, Policy, SystemOperation, WorkerOperation,
};

/// One line per operation, followed by its outcome.
pub(crate) fn describe(entry: &Entry) -> String {
    let mut text = String::new();
    let (seconds, micros) = (entry.now / 1_000_000, entry.now % 1_000_000);
    let at = format!("{seconds}.{micros:06} entry {}", entry.index);
    if entry.batch.is_empty() {
        let _ = writeln!(text, "{at}: nothing");
    }
    for (offset, (operation, outcome)) in entry.batch.iter().zip(&entry.outcomes).enumerate() {
        let _ = writeln!(text, "{at}.{offset}: {}", operation_text(operation));
        let _ = writeln!(text, "    -> {outcome:?}");
    }
    text
}

fn ask_name(ask: &AskName) -> String {
    format!(
        "{} {}/{} attempt {} ask {} by {}",
        ask.target,
        ask.tenant,
        String::from_utf8_lossy(&ask.admission_id),
        ask.attempt,
        ask.ask,
        ask.principal
    )
}

fn operation_text(operation: &Operation) -> String {
    match operation {
        Operation::Worker(WorkerOperation::Admit(admit)) => ask(admit),
        Operation::Worker(WorkerOperation::Release(release)) => format!(
            "release {} {:?} by {} {:?} late {:?} used{} {:?} {:?}",
            release.target,
            release.grant,
            release.principal,
            release.outcome,
            release.sent_late,
            units(&release.actual),
            release.prepaid,
            release.billing
        ),
        Operation::Worker(WorkerOperation::Cancel(ask)) => format!("cancel {}", ask_name(ask)),
        Operation::Worker(WorkerOperation::Unwake(ask)) => format!("unwake {}", ask_name(ask)),
        Operation::Worker(WorkerOperation::Extend(extend)) => format!(
            "extend {} {:?} late {:?}",
            extend.target, extend.grant, extend.sent_late
        ),
        Operation::Worker(WorkerOperation::Report(report)) => format!(
            "report {} {}/{} {} attempt {} {} us ago{} {:?}, from{} to{} {:?} {:?}",
            report.target,
            report.tenant,
            String::from_utf8_lossy(&report.admission_id),
            report.priority,
            report.attempt,
            report.age,
            units(&report.actual),
            report.outcome,
            units(&report.cost),
            units(&report.cost_max),
            report.labels,
            report.billing
        ),
        Operation::Admin(AdminOperation::PutPolicy(put)) => format!(
            "put {} expecting {:?}: {}",
            put.target,
            put.expected_version,
            policy(&put.policy)
        ),
        Operation::Admin(AdminOperation::DeletePolicy(delete)) => {
            format!(
                "delete {} expecting {:?}",
                delete.target, delete.expected_version
            )
        }
        Operation::System(SystemOperation::Renew(renew)) => format!("{renew:?}"),
        Operation::System(SystemOperation::Seed(_)) => "seed".into(),
        Operation::Admin(AdminOperation::Resume(target)) => format!("resume {target}"),
        Operation::System(SystemOperation::Upgrade(rules)) => format!("upgrade {rules}"),
        Operation::Admin(AdminOperation::UpdateTenant(update)) => format!("{update:?}"),
        Operation::Admin(AdminOperation::TakeLedger(take)) => format!("{take:?}"),
        Operation::System(SystemOperation::Calendar(calendar)) => format!("{calendar:?}"),
        Operation::Admin(
            AdminOperation::AdjustTenant(_)
            | AdminOperation::WalkTenant(_)
            | AdminOperation::ResetLimit(_),
        )
        | Operation::System(SystemOperation::Delivered(_) | SystemOperation::UnwakeInherited(_)) => {
            format!("{operation:?}")
        }
        Operation::System(SystemOperation::Tick) => "tick".into(),
    }
}

fn ask(admit: &Admit) -> String {
    let mut text = format!(
        "ask {} {}/{} {} attempt {} ask {} by {}{}",
        admit.target,
        admit.tenant,
        String::from_utf8_lossy(&admit.admission_id),
        admit.priority,
        admit.attempt,
        admit.ask,
        admit.principal,
        units(&admit.cost)
    );
    if !admit.cost_max.is_empty() {
        text += &format!(" at most{}", units(&admit.cost_max));
    }
    if let Some(deadline) = admit.deadline {
        text += &format!(" within {deadline} us");
    }
    if admit.answer_within > 0 {
        text += &format!(" window {} us", admit.answer_within);
    }
    for (name, value) in admit.labels.as_slice() {
        text += &format!(" {name}:{value}");
    }
    if admit.calls > 0 {
        text += &format!(" for {} calls", admit.calls);
    }
    if admit.dry_run {
        text += " (dry)";
    }
    if admit.wake {
        text += " (to be woken)";
    }
    text
}

fn units(amounts: &Amounts) -> String {
    let units = amounts.iter();
    units
        .map(|(dimension, units)| format!(" {dimension}={units}"))
        .collect()
}

fn policy(policy: &Policy) -> String {
    let mut text = String::new();
    for limit in &policy.limits {
        text += &format!(
            "\n    {}: {} {} per {} us, {:?} by {:?}, burst {:?}, {:?}, counts {:?}, {:?} up to {:?}",
            limit.name,
            limit.cap,
            limit.dimension,
            limit.per,
            limit.kind,
            limit.enforced_by,
            limit.burst,
            limit.initial_use,
            limit.provider_counts,
            limit.estimate,
            limit.reserve_max
        );
    }
    for limit in &policy.scoped_limits {
        text += &format!("\n    {limit:?}");
    }
    if policy.queue_max.is_some() || !policy.prices.is_empty() || !policy.tiers.is_empty() {
        let Policy {
            queue_max,
            when_full,
            prices,
            tiers,
            ..
        } = policy;
        text += &format!("\n    at most {queue_max:?} wait, {when_full:?}, {prices:?}, {tiers:?}");
        let (aliases, details) = (&policy.price_aliases, &policy.price_details);
        text += &format!(
            ", {aliases:?}, {details:?}, stated cost {}",
            policy.use_stated_cost
        );
    }
    let priorities = policy.priorities.iter();
    let priorities: Vec<_> = priorities
        .map(|p| match p.strict {
            true => format!("{}/strict/{:?}", p.name, p.starvation_limit),
            false => format!("{}/{}", p.name, p.weight),
        })
        .collect();
    text + &format!(
        "\n    {} tenants {:?} usual {} R {:?} J {:?} horizon {} {:?} {:?} rejected count {} sigmas {} hold {:?} blocks {:?} alone {}",
        priorities.join(" "),
        policy.tenant_weights,
        policy.default_tenant_weight,
        policy.reply_window,
        policy.send_spread,
        policy.horizon,
        policy.headroom,
        policy.estimate,
        policy.rejected_counts,
        policy.estimate_sigmas_milli,
        policy.hold_max,
        policy.blocks,
        policy.alone_for
    )
}
