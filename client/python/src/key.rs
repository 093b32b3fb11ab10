//! Virtual keys, between Python and the Rust client.

use crate::Value;
use crate::answer::{self, Instance};
use crate::argument::Argument;
use pyo3::prelude::*;
use pyo3::types::PyTuple;
use std::time::SystemTime;
use weir_client::{KeyInfo, NewKey};

pub(crate) fn read(given: &Value<'_>) -> PyResult<NewKey> {
    let field = |name| given.get_item(name).map(|it| Argument::new(name, it));
    let mut key = NewKey::new(field("name")?.name()?);
    key = field("tenant")?.apply(Argument::name, key, NewKey::tenant)?;
    key = field("tenants")?.apply(Argument::texts, key, NewKey::tenants)?;
    key = field("targets")?.apply(Argument::texts, key, NewKey::targets)?;
    key = field("models")?.apply(Argument::texts, key, NewKey::models)?;
    key = field("priorities")?.apply(Argument::texts, key, NewKey::priorities)?;
    key = field("expires")?.apply(Argument::text, key, NewKey::expires)?;
    Ok(key)
}

pub(crate) fn created(py: Python<'_>, key: weir_client::Key) -> PyResult<Value<'_>> {
    let key = instance(py, "Key", key.info)?
        .with("secret", key.secret)?
        .with("warnings", PyTuple::new(py, key.warnings)?)?;
    Ok(key.0)
}

pub(crate) fn list(py: Python<'_>, keys: Vec<KeyInfo>) -> PyResult<Value<'_>> {
    answer::list(py, keys, |py, it| Ok(instance(py, "KeyInfo", it)?.0))
}

/// An object of `KeyInfo` or of a subclass, with the fields that they share.
fn instance<'py>(py: Python<'py>, class: &str, key: KeyInfo) -> PyResult<Instance<'py>> {
    let timestamp = |at: SystemTime| {
        let since = at.duration_since(SystemTime::UNIX_EPOCH);
        since.unwrap_or_default().as_secs_f64()
    };
    Instance::of(py, class)?
        .with("name", key.name)?
        .with("id", key.id)?
        .with("tenant", key.tenant)?
        .with("tenants", PyTuple::new(py, key.tenants)?)?
        .with("targets", PyTuple::new(py, key.targets)?)?
        .with("models", PyTuple::new(py, key.models)?)?
        .with("priorities", PyTuple::new(py, key.priorities)?)?
        .with("added_timestamp", timestamp(key.added_at))?
        .with("expires_timestamp", key.expires_at.map(timestamp))?
        .with("expired", key.is_expired)
}
