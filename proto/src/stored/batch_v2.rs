//! Format 2 of a batch, for version 2 of the rules.
//!
//! It has two more kinds of operations. The others are as in [format 1](super::batch_v1), followed by their new
//! fields. These bytes must never change once they are released.

use super::batch_v1;
use super::fault::Fault;
use super::policy_v1::{check, number, variant};
use super::reader::Reader;
use super::writer::Writer;
use crate::name_cache::NameCache;
use weir_admission::{
    AdminOperation, Operation, Policy, ProviderCounts, Rules, SystemOperation, WorkerOperation,
};

const RESUME: u32 = 9;
const UPGRADE: u32 = 10;

/// Each at the index by which it is stored.
const PROVIDER_COUNTS: [ProviderCounts; 2] = [ProviderCounts::Use, ProviderCounts::Reservation];

/// True if format 1 cannot hold all of the operation.
pub(super) fn is_needed(operation: &Operation) -> bool {
    match operation {
        Operation::Worker(WorkerOperation::Admit(admit)) => admit.answer_within > 0,
        Operation::Worker(WorkerOperation::Release(release)) => release.sent_late.is_some(),
        Operation::Worker(WorkerOperation::Extend(extend)) => extend.sent_late.is_some(),
        Operation::Admin(AdminOperation::PutPolicy(put)) => put.policy.rules_needed() > Rules::V1,
        Operation::Admin(AdminOperation::Resume(_))
        | Operation::System(SystemOperation::Renew(_) | SystemOperation::Upgrade(_)) => true,
        Operation::Worker(
            WorkerOperation::Cancel(_) | WorkerOperation::Unwake(_) | WorkerOperation::Report(_),
        )
        | Operation::Admin(AdminOperation::DeletePolicy(_))
        | Operation::System(SystemOperation::Seed(_)) => false,
    }
}

/// Writes an operation; refuses one that could not be read back.
pub(super) fn write(w: &mut Writer, operation: &Operation) -> Result<(), Fault> {
    match operation {
        Operation::Worker(WorkerOperation::Admit(admit)) => {
            batch_v1::write(w, operation)?;
            w.u64(admit.answer_within);
        }
        Operation::Worker(WorkerOperation::Release(release)) => {
            batch_v1::write(w, operation)?;
            w.optional_u64(release.sent_late);
        }
        Operation::Worker(WorkerOperation::Extend(extend)) => {
            batch_v1::write(w, operation)?;
            w.optional_u64(extend.sent_late);
        }
        Operation::Admin(AdminOperation::PutPolicy(put)) => {
            batch_v1::write(w, operation)?;
            write_new_keys(w, &put.policy);
        }
        Operation::Admin(AdminOperation::Resume(target)) => {
            w.u32(RESUME);
            w.text(target.as_str());
        }
        Operation::System(SystemOperation::Upgrade(rules)) => {
            w.u32(UPGRADE);
            w.u32(rules.number());
        }
        Operation::Worker(
            WorkerOperation::Cancel(_) | WorkerOperation::Unwake(_) | WorkerOperation::Report(_),
        )
        | Operation::Admin(AdminOperation::DeletePolicy(_))
        | Operation::System(SystemOperation::Renew(_) | SystemOperation::Seed(_)) => {
            batch_v1::write(w, operation)?
        }
    }
    Ok(())
}

/// Reads an operation of this kind; refuses values that the rules do not allow.
pub(super) fn read(
    kind: u32,
    r: &mut Reader<'_>,
    names: &mut NameCache,
) -> Result<Operation, Fault> {
    let mut operation = match kind {
        RESUME => Operation::Admin(AdminOperation::Resume(names.targets.read(r, "target")?)),
        UPGRADE => Operation::System(SystemOperation::Upgrade(read_rules(r)?)),
        _ => batch_v1::read(kind, r, names)?,
    };
    match &mut operation {
        Operation::Worker(WorkerOperation::Admit(admit)) => {
            admit.answer_within = r.u64("answer_within")?
        }
        Operation::Worker(WorkerOperation::Release(release)) => {
            release.sent_late = r.optional_u64("sent_late")?
        }
        Operation::Worker(WorkerOperation::Extend(extend)) => {
            extend.sent_late = r.optional_u64("sent_late")?
        }
        Operation::Admin(AdminOperation::PutPolicy(put)) => {
            read_new_keys(r, &mut put.policy).map_err(|fault| fault.within("policy"))?;
        }
        Operation::Admin(AdminOperation::Resume(_))
        | Operation::System(_)
        | Operation::Worker(
            WorkerOperation::Cancel(_) | WorkerOperation::Unwake(_) | WorkerOperation::Report(_),
        )
        | Operation::Admin(AdminOperation::DeletePolicy(_)) => {}
    }
    Ok(operation)
}

fn read_rules(r: &mut Reader<'_>) -> Result<Rules, Fault> {
    let number = r.u32("rules")?;
    Rules::from_number(number).ok_or_else(|| {
        let newest = Rules::NEWEST;
        let rule = format!("must be a version known here, 1 to {newest}, is {number}");
        Fault::invalid("rules", rule)
    })
}

fn write_new_keys(w: &mut Writer, policy: &Policy) {
    for limit in &policy.limits {
        w.u32(number(limit.provider_counts, &PROVIDER_COUNTS));
    }
    w.optional_u64(policy.hold_max);
}

fn read_new_keys(r: &mut Reader<'_>, policy: &mut Policy) -> Result<(), Fault> {
    for limit in &mut policy.limits {
        limit.provider_counts = variant(r, "provider_counts", &PROVIDER_COUNTS)?;
    }
    policy.hold_max = r.optional_u64("hold_max_us")?;
    check(policy)
}
