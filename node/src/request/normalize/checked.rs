//! Respells what a branch sends home: without a replica, its desk could not look into the policy.

use super::names::Names;
use super::{follow_policy, peek};
use crate::request::shards::Shards;
use std::collections::BTreeMap;
use weir_admission::{
    Amounts, DimensionName, Operation, PriorityName, TargetName, TenantName, WorkerOperation,
};
use weir_proto::error::WireError;

/// Like [`super::normalize`], except for the target, which any node can spell.
pub(crate) fn normalize_checked(
    shards: &Shards,
    operation: &mut Operation,
) -> Result<(), WireError> {
    match operation {
        Operation::Worker(WorkerOperation::Admit(it)) => {
            follow(
                shards,
                &it.target,
                Some(&mut it.tenant),
                Some(&mut it.priority),
                Some(&mut it.cost),
            )?;
            follow(shards, &it.target, None, None, Some(&mut it.cost_max))
        }
        Operation::Worker(WorkerOperation::Report(it)) => follow(
            shards,
            &it.target,
            Some(&mut it.tenant),
            Some(&mut it.priority),
            Some(&mut it.actual),
        ),
        Operation::Worker(WorkerOperation::Release(it)) => {
            follow(shards, &it.target, None, None, Some(&mut it.actual))
        }
        Operation::Worker(WorkerOperation::Cancel(it) | WorkerOperation::Unwake(it)) => {
            follow(shards, &it.target, Some(&mut it.tenant), None, None)
        }
        Operation::Worker(WorkerOperation::Extend(_))
        | Operation::System(_)
        | Operation::Admin(_) => Ok(()),
    }
}

fn follow(
    shards: &Shards,
    target: &TargetName,
    tenant: Option<&mut TenantName>,
    priority: Option<&mut PriorityName>,
    amounts: Option<&mut Amounts>,
) -> Result<(), WireError> {
    let texts = [
        tenant.as_ref().map_or("", |it| it.as_str()),
        priority.as_ref().map_or("", |it| it.as_str()),
    ];
    let units = || amounts.iter().flat_map(|it| it.iter());
    if texts.iter().all(|it| it.is_ascii()) && units().all(|(it, _)| it.as_str().is_ascii()) {
        return Ok(());
    }
    let [mut tenant_text, mut priority_text] = texts.map(str::to_owned);
    let mut units = BTreeMap::from_iter(units().map(|(name, units)| (name.to_string(), units)));
    let names = Names {
        target: &mut target.to_string(),
        tenant: Some(&mut tenant_text),
        priority: Some(&mut priority_text),
        dimension: None,
        units: Some(&mut units),
        units_max: None,
    };
    peek(shards, target, |state| {
        state
            .policy(target)
            .map(|policy| follow_policy(names, policy))
    })?;
    let units = units
        .iter()
        .filter_map(|(name, units)| Some((DimensionName::new(name).ok()?, *units)));
    set(tenant, TenantName::new(&tenant_text).ok());
    set(priority, PriorityName::new(&priority_text).ok());
    set(amounts, Amounts::new(units.collect()).ok());
    Ok(())
}

fn set<T>(field: Option<&mut T>, value: Option<T>) {
    if let Some((field, value)) = field.zip(value) {
        *field = value;
    }
}
