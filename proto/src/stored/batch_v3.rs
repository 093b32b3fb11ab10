//! Format 3 of a batch, for version 3 of the rules.
//!
//! It adds renewals to [format 2](super::batch_v2), and three keys at the end of a put. These bytes must never change
//! once they are released.

use super::fault::Fault;
use super::policy_v1::{check, number, variant};
use super::reader::Reader;
use super::writer::Writer;
use super::{amounts_v1, batch_v2};
use crate::name_cache::NameCache;
use weir_admission::limits::LIMITS_MAX;
use weir_admission::{
    AdminOperation, Blocks, BranchId, Operation, Policy, Renew, Rules, SystemOperation,
};

const RENEW: u32 = 11;

/// Each at the index by which it is stored.
const BLOCKS: [Blocks; 2] = [Blocks::On, Blocks::Off];

/// True if format 2 cannot hold all of the operation.
pub(super) fn is_needed(operation: &Operation) -> bool {
    operation.rules_needed() >= Rules::V3
}

/// Writes an operation; refuses one that could not be read back.
pub(super) fn write(w: &mut Writer, operation: &Operation) -> Result<(), Fault> {
    if let Operation::System(SystemOperation::Renew(renew)) = operation {
        return write_renew(w, renew);
    }
    batch_v2::write(w, operation)?;
    if let Operation::Admin(AdminOperation::PutPolicy(put)) = operation {
        write_new_keys(w, &put.policy);
    }
    Ok(())
}

/// Reads an operation of this kind; refuses values that the rules do not allow.
pub(super) fn read(
    kind: u32,
    r: &mut Reader<'_>,
    names: &mut NameCache,
) -> Result<Operation, Fault> {
    if kind == RENEW {
        return Ok(Operation::from(read_renew(r, names)?));
    }
    let mut operation = batch_v2::read(kind, r, names)?;
    if let Operation::Admin(AdminOperation::PutPolicy(put)) = &mut operation {
        read_new_keys(r, names, &mut put.policy).map_err(|fault| fault.within("policy"))?;
    }
    Ok(operation)
}

fn write_renew(w: &mut Writer, renew: &Renew) -> Result<(), Fault> {
    check_renew(renew)?;
    w.u32(RENEW);
    w.text(renew.target.as_str());
    w.u64(renew.branch.node);
    w.u64(renew.branch.start);
    w.text(renew.region.as_str());
    w.u64(renew.number);
    w.u64(renew.answered);
    w.u64(renew.policy_version);
    amounts_v1::write(w, &renew.call);
    amounts_v1::write(w, &renew.holds);
    w.length(renew.used.len());
    renew.used.iter().for_each(|units| w.u64(*units));
    w.bool(renew.alone);
    Ok(())
}

fn read_renew(r: &mut Reader<'_>, names: &mut NameCache) -> Result<Renew, Fault> {
    let renew = Renew {
        target: names.targets.read(r, "target")?,
        branch: BranchId {
            node: r.u64("node")?,
            start: r.u64("start")?,
        },
        region: names.regions.read(r, "region")?,
        number: r.u64("number")?,
        answered: r.u64("answered")?,
        policy_version: r.u64("policy_version")?,
        call: amounts_v1::read(r, "call", names)?,
        holds: amounts_v1::read(r, "holds", names)?,
        used: (0..r.length("used", LIMITS_MAX)?)
            .map(|_| r.u64("used"))
            .collect::<Result<_, _>>()?,
        alone: r.bool("alone")?,
    };
    check_renew(&renew).map(|()| renew)
}

fn check_renew(renew: &Renew) -> Result<(), Fault> {
    renew
        .violation()
        .map_or(Ok(()), |(field, rule)| Err(Fault::invalid(field, rule)))
}

fn write_new_keys(w: &mut Writer, policy: &Policy) {
    w.u32(number(policy.blocks, &BLOCKS));
    w.u64(policy.alone_for);
    w.bool(policy.home.is_some());
    if let Some(home) = &policy.home {
        w.text(home.as_str());
    }
}

fn read_new_keys(
    r: &mut Reader<'_>,
    names: &mut NameCache,
    policy: &mut Policy,
) -> Result<(), Fault> {
    policy.blocks = variant(r, "blocks", &BLOCKS)?;
    policy.alone_for = r.u64("alone_for_us")?;
    if r.bool("home")? {
        policy.home = Some(names.regions.read(r, "home")?);
    }
    check(policy)
}
