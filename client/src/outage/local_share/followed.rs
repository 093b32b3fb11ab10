//! What the local mode has to know of limits that follow a provider.
//!
//! No node reads responses in an outage, so nothing is learned in it. A known provider account keeps its last pace. All others
//! share the caps with which one new account would start.

use super::scoped::label;
use super::{Bucket, Counts};
use std::sync::Arc;
use weir_admission::limits::{START_REQUESTS_PER_SECOND, START_UNITS_PER_SECOND};
use weir_proto::v1::{AdmitRequest, Policy, ProviderAccount, Target};

const SECOND_US: u64 = 1_000_000;

/// The provider and the models of an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Models(Arc<(String, Vec<String>)>);

impl Models {
    fn of(account: &ProviderAccount) -> Models {
        Models(Arc::new((account.provider.clone(), account.models.clone())))
    }
}

pub(super) fn accounts_of(read: &Target) -> Vec<Models> {
    read.provider_accounts.iter().map(Models::of).collect()
}

/// The account among `known` that counts a call.
pub(super) fn account_of(known: &[Models], call: &AdmitRequest, policy: &Policy) -> Counts {
    let is_by_label = policy.provider.as_deref() == Some("any");
    let found = known.iter().find(|Models(account)| {
        let ((provider, models), model) = (&**account, label(call, "model"));
        (!is_by_label || provider == label(call, "provider"))
            && (models.iter().any(|it| it == model) || (models.is_empty() && model.is_empty()))
    });
    found
        .cloned()
        .map_or(Counts::OtherAccounts, Counts::Account)
}

/// An empty bucket for each limit of each account, and for those of a new one.
pub(super) fn buckets_of(read: &Target, policy: &Policy) -> Vec<Bucket> {
    let mut buckets = starting(policy);
    for account in &read.provider_accounts {
        let counts = Counts::Account(Models::of(account));
        buckets.extend(account.limits.iter().map(|it| Bucket {
            counts: counts.clone(),
            ..Bucket::new(&it.name, &it.dimension, it.pace.max(1), it.per_us)
        }));
    }
    buckets
}

fn starting(policy: &Policy) -> Vec<Bucket> {
    let usual = |dimension: &str, per_us: u64| {
        let per_second = match dimension {
            "requests" => START_REQUESTS_PER_SECOND,
            _ => START_UNITS_PER_SECOND,
        };
        per_second.saturating_mul(per_us.div_ceil(SECOND_US))
    };
    let declared = policy.provider_limits.iter().map(|it| {
        let cap = it.start_cap.or(it.cap);
        let cap = cap.unwrap_or_else(|| usual(&it.dimension, it.per_us));
        Bucket {
            only: it.only.clone(),
            ..Bucket::new(&it.name, &it.dimension, cap, it.per_us)
        }
    });
    let is_open = |dimension: &&str| {
        let mut declared = policy.provider_limits.iter();
        policy.provider.is_some()
            && !declared.any(|it| it.dimension == *dimension && it.only.is_empty())
            && !policy.limits.iter().any(|it| it.dimension == *dimension)
    };
    let open = ["requests", "tokens"].into_iter().filter(is_open);
    let open = open.map(|it| Bucket::new("", it, usual(it, SECOND_US), SECOND_US));
    let for_others = |bucket| Bucket {
        counts: Counts::OtherAccounts,
        ..bucket
    };
    declared.chain(open).map(for_others).collect()
}
