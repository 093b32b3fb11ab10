//! What the gateway has to know of a target's policy to ask for a call.
//!
//! The cluster refuses a call that names no priority if its target has several, and one with a cost that its target does not
//! count. A caller that has only a base URL could do nothing about either, so the gateway fits the ask to the policy. The
//! policy's upstreams decide whether a call is routed.

use crate::config::{Api, PolicyUpstreams, Route};
use crate::keys::Identity;
use crate::limits::{
    DOCUMENT_TOKENS_MAX, LONG_OUTPUT_TOKENS, MODEL_OUTPUT_TOKENS_MAX, POLICY_READ_AGAIN_AFTER,
    POLICY_READ_EVERY, POLICY_READ_WITHIN,
};
use crate::request::Overdraft;
use crate::shared::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use weir_admission::lean::IntoTree as _;
use weir_admission::{DimensionName, LabelName};
use weir_client::{Call, Client, Error, wire};

/// The parts of a policy that an ask depends on. The default stands for a policy that could not be read.
#[derive(Default)]
pub(crate) struct Outline {
    /// True if the cluster has answered no read of the policy, not even with a refusal.
    pub(super) is_unanswered: bool,
    /// The priority of calls for which neither the caller nor the key names one.
    first_priority: String,
    /// The dimensions that a call may name; `None` if they are unknown.
    dimensions: Option<BTreeSet<String>>,
    pub(super) upstreams: PolicyUpstreams,
    /// True if the policy has no prices at all.
    is_free: bool,
    /// True if a limit counts money.
    pub(super) has_budget: bool,
    /// True if one of those never resets.
    pub(super) has_credit: bool,
    /// `None` unless a limit has an overdraft.
    pub(super) overdraft: Option<Overdraft>,
    /// The label in the `each` of every limit that has an account for each member of a tenant, by the limit's name.
    members: BTreeMap<String, String>,
    /// True if a limit or the ledger goes by the name of a call's key.
    tells_keys_apart: bool,
    /// The routes that have been compared with these upstreams. A reload makes new routes.
    compared: Mutex<Vec<Weak<Route>>>,
}

impl Outline {
    pub(crate) fn of(policy: &wire::Policy) -> Outline {
        let plain = policy.limits.iter().map(|it| &it.dimension);
        let scoped = policy.scoped_limits.iter().map(|it| &it.dimension);
        let of_upstreams = policy.upstreams.iter().flat_map(|it| it.prices.values());
        let entries = policy
            .prices
            .values()
            .chain(of_upstreams)
            .flat_map(|it| it.values.values());
        let priced = entries.flat_map(|it| it.pico_usd.keys());
        let is_sum_priced = priced.clone().any(|it| it == DimensionName::TOKENS);
        let usual = (policy.provider.iter()).flat_map(|_| DimensionName::OF_PROVIDERS);
        let named = plain.chain(scoped).chain(priced).map(String::as_str);
        let first = policy.priorities.first();
        let members = policy.scoped_limits.iter().filter_map(|limit| {
            let label = limit.each.as_deref()?;
            let is_always_set = [LabelName::TENANT, LabelName::PRIORITY, LabelName::PROVIDER];
            (!is_always_set.contains(&label)).then(|| (limit.name.clone(), label.to_owned()))
        });
        let enforced = (policy.scoped_limits.iter()).filter(|it| it.enforce != Some(false));
        let mut budgets = enforced.filter(|it| it.dimension == DimensionName::MICRO_USD);
        let has_rate_of_money =
            (policy.limits.iter()).any(|it| it.dimension == DimensionName::MICRO_USD);
        Outline {
            is_unanswered: false,
            has_budget: has_rate_of_money || budgets.clone().next().is_some(),
            overdraft: overdraft_of(policy, is_sum_priced),
            has_credit: budgets.any(|it| it.calendar() == wire::CalendarUnit::Never),
            first_priority: first.map(|it| it.name.clone()).unwrap_or_default(),
            dimensions: Some(named.chain(usual).map(str::to_owned).into_tree()),
            upstreams: PolicyUpstreams::of(policy),
            is_free: policy.prices.is_empty()
                && policy.upstreams.iter().all(|it| it.prices.is_empty()),
            members: members.into_tree(),
            tells_keys_apart: (policy.scoped_limits.iter().map(|it| &it.each))
                .chain([&policy.ledger_label])
                .any(|it| it.as_deref() == Some(LabelName::GATEWAY_KEY)),
            compared: Mutex::default(),
        }
    }

    /// The label by which a limit tells a tenant's members apart, if a call can lack it.
    pub(super) fn member_label(&self, limit: &str) -> Option<&str> {
        self.members.get(limit).map(String::as_str)
    }

    /// A warning for each limit whose members no call of this route can name.
    pub(crate) fn unnamed_members(&self, route: &Route) -> Vec<String> {
        let can_have = |label: &str| match label {
            LabelName::GATEWAY_KEY => true,
            LabelName::MODEL | LabelName::GENERATES if route.api != Api::Http => true,
            _ => {
                route.labels.contains_key(label) || route.caller_labels.iter().any(|it| it == label)
            }
        };
        let mut warnings = Vec::new();
        for (limit, label) in &self.members {
            if !can_have(label) {
                warnings.push(route.about_target(&format!(
                    "has the limit {limit:?} for each {label:?}, but the route neither sets nor accepts that label, so all of a \
                     tenant's calls share one account; add {label:?} to the route's `caller_labels` and `required_labels`, or \
                     remove the limit"
                )));
            }
        }
        warnings
    }

    /// False if the policy is known to have no prices.
    pub(super) fn is_priced(&self) -> bool {
        !self.is_free
    }

    fn is_known(&self) -> bool {
        self.dimensions.is_some()
    }

    pub(super) fn is_like(&self, other: &Outline) -> bool {
        self.is_unanswered == other.is_unanswered
            && self.first_priority == other.first_priority
            && self.dimensions == other.dimensions
            && self.upstreams == other.upstreams
            && self.is_free == other.is_free
            && (self.has_budget, self.has_credit) == (other.has_budget, other.has_credit)
            && self.overdraft == other.overdraft
            && self.members == other.members
            && self.tells_keys_apart == other.tells_keys_apart
    }

    /// Logs where one of a gateway's `routes` disagrees with the policy's upstreams or members, unless that has been done.
    pub(super) fn compare_once(&self, route: &Arc<Route>, routes: &[Arc<Route>]) {
        let mut compared = lock(&self.compared);
        if !self.is_known() || compared.iter().any(|it| it.as_ptr() == Arc::as_ptr(route)) {
            return;
        }
        compared.retain(|it| it.strong_count() > 0);
        compared.push(Arc::downgrade(route));
        drop(compared);
        let findings = self.upstreams.disagreements(route);
        let findings = findings.iter().map(|it| route.about_target(it));
        let findings = findings.chain(self.unnamed_members(route));
        for finding in findings.chain(self.upstreams.unlisted(&route.target, routes)) {
            tracing::warn!("{finding}");
        }
    }

    /// The priority of a call whose caller has `named` this one, or none.
    pub(super) fn priority<'a>(&'a self, named: &'a str) -> &'a str {
        match named {
            "" => &self.first_priority,
            _ => named,
        }
    }

    /// A call with a new id, and without its costs and the labels of its request.
    pub(super) fn call(
        &self,
        target: &str,
        identity: &Identity,
        traceparent: Option<&str>,
    ) -> Call {
        let priority = self.priority(&identity.priority);
        let mut call = Call::new(target, &*identity.tenant, priority);
        if identity.key_name.is_some() || self.tells_keys_apart {
            call = call.label(LabelName::GATEWAY_KEY, &*identity.holder);
        }
        // A session carries no trace context. Other calls stay in it, where asks are cheaper and waiting calls are woken.
        match traceparent {
            Some(traceparent) => call.traceparent(traceparent).unary(),
            None => call,
        }
    }

    /// True unless the cluster would refuse a cost in this dimension.
    pub(crate) fn counts(&self, dimension: &str) -> bool {
        (self.dimensions.as_ref()).is_none_or(|it| it.contains(dimension))
    }
}

/// What a policy's limits with an overdraft need of each call; `None` if it has none.
fn overdraft_of(policy: &wire::Policy, is_sum_priced: bool) -> Option<Overdraft> {
    let mut limits = policy.scoped_limits.iter().filter(|it| it.overdraft);
    let output_of = |limit: &wire::ScopedLimit| match limit.calendar() == wire::CalendarUnit::Never
    {
        true => MODEL_OUTPUT_TOKENS_MAX,
        false => LONG_OUTPUT_TOKENS,
    };
    Some(Overdraft {
        unseen_max: unseen_max(policy),
        output_max: limits.clone().map(output_of).max()?,
        is_in_sum: is_sum_priced || limits.any(|it| it.dimension == DimensionName::TOKENS),
    })
}

/// The tokens to reserve for input that a provider adds. Where limits on tokens reserve too, more than a cap would refuse the call.
/// So it is then at most half of the smallest, which leaves the rest to the request's own tokens.
fn unseen_max(policy: &wire::Policy) -> u64 {
    use wire::{Estimate::Reserve, ProviderCounts::Reservation};
    let is_input = |it: &str| [DimensionName::TOKENS, DimensionName::INPUT_TOKENS].contains(&it);
    let plain = policy.limits.iter().filter(|it| is_input(&it.dimension));
    let scoped = (policy.scoped_limits.iter())
        .filter(|it| is_input(&it.dimension) && it.enforce != Some(false));
    let is_reserved = policy.estimate() == Reserve
        || (plain.clone())
            .any(|it| it.estimate() == Reserve || it.provider_counts() == Reservation)
        || (scoped.clone()).any(|it| {
            it.overdraft || it.estimate() == Reserve || it.provider_counts() == Reservation
        });
    let refusing = scoped.filter(|it| !it.overdraft);
    let caps = refusing.flat_map(|it| {
        it.caps
            .values()
            .chain(it.tier_caps.values())
            .chain([&it.cap])
    });
    let caps = caps
        .chain(plain.map(|it| &it.cap))
        .filter(|it| is_reserved && **it > 0);
    caps.fold(DOCUMENT_TOKENS_MAX, |most, cap| most.min(cap / 2))
}

/// The outline of each route's target.
#[derive(Default)]
pub(crate) struct Outlines {
    /// Each with the time at which it was last asked for.
    known: Mutex<BTreeMap<String, (Arc<Outline>, Instant)>>,
    /// Each target's last read for a refused call. It is locked during such a read, so that many calls share one.
    rereads: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<Reread>>>>,
}

/// A read of a policy that a refused call has caused.
#[derive(Default)]
struct Reread {
    began: Option<Instant>,
    /// `None` if the cluster has not answered.
    outline: Option<Arc<Outline>>,
}

impl Outlines {
    /// The outline of a target's policy. While the cluster does not tell it, that is the last known one.
    pub(super) async fn of(&self, target: &str, client: &Client) -> Arc<Outline> {
        if let Some((outline, asked_at)) = lock(&self.known).get_mut(target) {
            // No call is routed until the policy is known, so a first read that has failed is soon repeated.
            let every = if outline.is_known() {
                POLICY_READ_EVERY
            } else {
                POLICY_READ_WITHIN
            };
            if asked_at.elapsed() < every {
                return outline.clone();
            }
            // Other calls go on with the known outline meanwhile.
            *asked_at = Instant::now();
        }
        let read = timeout(POLICY_READ_WITHIN, Box::pin(client.get_target(target))).await;
        self.note(target, read.ok().filter(is_answer))
    }

    /// The outline from a read that begins no earlier than this call. `None` if the cluster answers none by the `deadline`, or
    /// within [`POLICY_READ_WITHIN`] if that is later.
    pub(super) async fn fresh(
        &self,
        target: &str,
        client: &Client,
        deadline: Instant,
    ) -> Option<Arc<Outline>> {
        let wanted_at = Instant::now();
        let reread = Arc::clone(lock(&self.rereads).entry(target.to_owned()).or_default());
        let read = async {
            let mut last = reread.lock().await;
            while last.outline.is_none() || last.began < Some(wanted_at) {
                if let Some(began) = last.began {
                    sleep_until(began + POLICY_READ_AGAIN_AFTER).await;
                }
                *last = Reread {
                    began: Some(Instant::now()),
                    outline: None,
                };
                let read = Box::pin(client.get_target(target)).await;
                if is_answer(&read) {
                    last.outline = Some(self.note(target, Some(read)));
                }
            }
            last.outline.clone()
        };
        let until = deadline.max(wanted_at + POLICY_READ_WITHIN);
        timeout_at(until, read).await.ok().flatten()
    }

    /// Takes in the result of a read, which is `None` without an answer, and returns what is known then.
    fn note(&self, target: &str, read: Option<Result<wire::Target, Error>>) -> Arc<Outline> {
        let mut known = lock(&self.known);
        if let Some(Err(Error::TargetUnknown { .. })) = read {
            // The first call after the target is made must not meet an empty outline.
            known.remove(target);
            return Arc::default();
        }
        let unanswered = || Outline {
            is_unanswered: true,
            ..Outline::default()
        };
        let (outline, _) = (known.entry(target.to_owned()))
            .or_insert_with(|| (Arc::new(unanswered()), Instant::now()));
        let new = match read.map(|it| it.ok()?.policy) {
            Some(Some(policy)) => Some(Outline::of(&policy)),
            Some(None) => outline.is_unanswered.then(Outline::default),
            None => None,
        };
        if let Some(new) = new.filter(|it| !it.is_like(outline)) {
            *outline = Arc::new(new);
        }
        outline.clone()
    }
}

/// False for a failure that may pass.
fn is_answer(read: &Result<wire::Target, Error>) -> bool {
    !matches!(
        read,
        Err(Error::Unavailable { .. }
            | Error::Overloaded
            | Error::Full { .. }
            | Error::DeadlinePassed)
    )
}
