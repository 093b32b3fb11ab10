//! Finds misspelt dimensions in reported use, which the cluster ignores.
//!
//! Only the policy tells one from a dimension that is limited but was not asked for, so it is read, once for each. From
//! feature level 5 the cluster names what it ignores, and the Rust client warns of that.

use crate::limits::{DIMENSION_CHECKS_MAX, DIMENSIONS_REMEMBERED_MAX};
use crate::lock;
use std::collections::BTreeSet;
use std::sync::Mutex;
use weir_client::Client;
use weir_client::wire::Policy;

/// A target and a dimension.
type TargetDimension = (String, String);

/// What a process has found out, with whichever of its clients.
#[derive(Default)]
pub(crate) struct Dimensions(Mutex<Known>);

#[derive(Default)]
struct Known {
    checking: BTreeSet<TargetDimension>,
    /// Emptied when it is full, which costs only more reads.
    harmless: BTreeSet<TargetDimension>,
    /// Checking ends when it is full, so that no warning is repeated.
    warned: BTreeSet<TargetDimension>,
}

impl Dimensions {
    /// The work of checking a dimension, unless that is needless. The first of the spellings is the caller's.
    pub(crate) fn check(
        &'static self,
        client: &Client,
        target: String,
        spellings: Vec<String>,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let key = (target, spellings.first()?.clone());
        if client.bills_calls() || !lock(&self.0).begin(&key) {
            return None;
        }
        let client = client.clone();
        Some(async move {
            let read = client.get_target(&key.0).await;
            let mut known = lock(&self.0);
            known.checking.remove(&key);
            match read {
                Ok(_) if client.bills_calls() => {}
                Ok(target) => {
                    let counted = counted_by(target.policy.unwrap_or_default());
                    if spellings.iter().any(|it| counted.contains(it)) {
                        known.pass(key);
                    } else {
                        known.warn(key, &counted);
                    }
                }
                // It is checked when it comes again.
                Err(error) if error.is_retryable() => {}
                Err(_) => known.pass(key),
            }
        })
    }
}

/// The dimensions that have a limit or a price.
fn counted_by(policy: Policy) -> BTreeSet<String> {
    let limited = policy.limits.into_iter().map(|it| it.dimension);
    let scoped = policy.scoped_limits.into_iter().map(|it| it.dimension);
    let tables = policy.prices.into_values();
    let prices = tables.flat_map(|it| it.values.into_values());
    let priced = prices.flat_map(|it| it.pico_usd.into_keys());
    let followed = policy.provider_limits.into_iter().map(|it| it.dimension);
    let usual = ["requests", "tokens", "input_tokens", "output_tokens"].map(str::to_owned);
    let usual = usual.into_iter().filter(|_| policy.provider.is_some());
    let limited = limited.chain(scoped).chain(followed).chain(usual);
    limited.chain(priced).collect()
}

impl Known {
    fn begin(&mut self, key: &TargetDimension) -> bool {
        self.checking.len() < DIMENSION_CHECKS_MAX
            && self.warned.len() < DIMENSIONS_REMEMBERED_MAX
            && !self.harmless.contains(key)
            && !self.warned.contains(key)
            && self.checking.insert(key.clone())
    }

    fn pass(&mut self, key: TargetDimension) {
        if self.harmless.len() >= DIMENSIONS_REMEMBERED_MAX {
            self.harmless.clear();
        }
        self.harmless.insert(key);
    }

    fn warn(&mut self, key: TargetDimension, counted: &BTreeSet<String>) {
        let ((target, dimension), counted) = (&key, Vec::from_iter(counted));
        tracing::warn!(
            "the use of {target}: no limit counts {dimension:?}, so it is ignored; its limits count {counted:?}"
        );
        self.warned.insert(key);
        if self.warned.len() == DIMENSIONS_REMEMBERED_MAX {
            tracing::warn!("further dimensions that no limit counts are ignored without a warning");
        }
    }
}
