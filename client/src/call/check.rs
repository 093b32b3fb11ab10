//! The check of a call's terms: a quick one for valid calls, and that of a node for the others.

use super::check_amounts;
use super::terms::Terms;
use crate::Error;
use std::cell::RefCell;
use std::collections::BTreeMap;
use weir_admission::TargetName;
use weir_proto::convert::admit::check_call;
use weir_proto::convert::session::NameCache;
use weir_proto::frame::CallTerms;

thread_local! {
    /// The calls of a thread mostly go to the same target.
    static LAST_TARGET: RefCell<Option<TargetName>> = const { RefCell::new(None) };
}

/// The target of a valid call, whose id has been drawn.
#[inline]
pub(super) fn check(terms: &Terms) -> Result<TargetName, Error> {
    match target_named(terms.target()) {
        Some(target) if terms.is_plainly_valid() => Ok(target),
        Some(_) | None => check_fully(terms),
    }
}

/// The target's name, checked or taken from this thread's last call; `None` if it is invalid.
fn target_named(name: &str) -> Option<TargetName> {
    LAST_TARGET.with_borrow_mut(|last| {
        if last.as_ref().is_none_or(|it| it.as_str() != name) {
            *last = TargetName::new(name).ok();
        }
        last.clone()
    })
}

/// The error says all that is wrong.
#[cold]
fn check_fully(terms: &Terms) -> Result<TargetName, Error> {
    let ask = terms.ask();
    let target = check_call(&mut NameCache::default(), &ask, &ask.admission_id);
    let target = target.map_err(|violations| Error::of_violations(violations.listed()))?;
    // Together they may name too many dimensions for the report of an ungated call.
    check_amounts("cost and cost_max together", &bound_of(terms))?;
    Ok(target)
}

/// The upper bound in every dimension.
pub(super) fn bound_of(terms: &Terms) -> BTreeMap<String, u64> {
    let mut bound = terms.cost.to_map();
    bound.extend(terms.cost_max.to_map());
    bound
}
