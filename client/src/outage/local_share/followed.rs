//! What the local mode has to know of limits that follow a provider.
//!
//! No node reads responses in an outage, so nothing is learned in it. A known provider account keeps its last pace. All others
//! share the caps with which one new account would start, and those of each upstream do so among themselves.

use super::scoped::{label, upstream_of};
use super::{Bucket, Counts};
use std::sync::Arc;
use weir_admission::limits::{START_REQUESTS_PER_SECOND, START_UNITS_PER_SECOND};
use weir_proto::v1::{AdmitRequest, Policy, ProviderAccount, ProviderLimit, Target, Upstream};
use weir_proto::weights::is_replaced;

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
    let unknown = || Counts::OtherAccounts(upstream_of(call, policy).map(|it| it.name.clone()));
    found.cloned().map_or_else(unknown, Counts::Account)
}

/// An empty bucket for each limit of each account, and for those of a new one.
pub(super) fn buckets_of(read: &Target, policy: &Policy) -> Vec<Bucket> {
    let mut buckets = starting(policy, None);
    for upstream in &policy.upstreams {
        buckets.extend(starting(policy, Some(upstream)));
    }
    for account in &read.provider_accounts {
        let counts = Counts::Account(Models::of(account));
        buckets.extend(account.limits.iter().map(|it| Bucket {
            counts: counts.clone(),
            ..Bucket::new(&it.name, &it.dimension, it.pace.max(1), it.per_us)
        }));
    }
    buckets
}

/// The buckets of a new account, at an upstream or elsewhere.
fn starting(policy: &Policy, upstream: Option<&Upstream>) -> Vec<Bucket> {
    let own = upstream.map_or(&[][..], |it| it.provider_limits.as_slice());
    let usual = |dimension: &str, per_us: u64| {
        let per_second = match dimension {
            "requests" => START_REQUESTS_PER_SECOND,
            _ => START_UNITS_PER_SECOND,
        };
        per_second.saturating_mul(per_us.div_ceil(SECOND_US))
    };
    let bucket = |limit: &ProviderLimit, cap: u64| Bucket {
        only: limit.only.clone(),
        ..Bucket::new(&limit.name, &limit.dimension, cap, limit.per_us)
    };
    let at_start = |limit: &ProviderLimit| {
        let usual = || usual(&limit.dimension, limit.per_us);
        bucket(limit, limit.start_cap.or(limit.cap).unwrap_or_else(usual))
    };
    let of_target = policy.provider_limits.iter().filter_map(|limit| {
        if is_replaced(limit, own) {
            limit.cap.map(|cap| bucket(limit, cap))
        } else {
            Some(at_start(limit))
        }
    });
    let declared = own.iter().map(at_start).chain(of_target);
    let is_open = |dimension: &&str| {
        let mut declared = own.iter().chain(&policy.provider_limits);
        policy.provider.is_some()
            && !declared.any(|it| it.dimension == *dimension && it.only.is_empty())
            && !policy.limits.iter().any(|it| it.dimension == *dimension)
    };
    let open = ["requests", "tokens"].into_iter().filter(is_open);
    let open = open.map(|it| Bucket::new("", it, usual(it, SECOND_US), SECOND_US));
    let for_others = |bucket| Bucket {
        counts: Counts::OtherAccounts(upstream.map(|it| it.name.clone())),
        ..bucket
    };
    declared.chain(open).map(for_others).collect()
}
