//! The provider of a replay. Each of its responses reports the limits that the real target follows now.
//!
//! An upstream that the real target has not called for a model is taken to have the limits that the replayed policy gives it,
//! or else those of the policy's first upstream that has served the same model, or else those of any account for that model.

use super::serve;
use crate::Present;
use crate::demand::Demand;
use crate::record::event::{Caller, Ending, Wish};
use crate::world::World;
use std::collections::BTreeSet;
use weir_admission::limits::{PACED_PERIOD_MAX, SHARE_MAX, UNITS_MAX};
use weir_admission::{
    Amounts, Bound, CallOutcome, Certainty, DimensionName, FollowedLimit, LabelName, LabelValue,
    Policy, ProviderAccount, ProviderCounts, ProviderLimit, ProviderWindow, Reading, Response,
    TenantName, Verdict,
};

pub(crate) struct Provider {
    /// The readings of each provider account.
    readings: Vec<Vec<Reading>>,
    /// For each caller, the position of its account.
    accounts: Vec<Option<usize>>,
}

/// True for a limit of a replay that only stands for one of which nothing is known.
pub(crate) fn is_open(limit: &FollowedLimit) -> bool {
    limit.reported == Some(UNITS_MAX) && limit.bound != Bound::Policy
}

impl Provider {
    pub(super) fn of(demand: &Demand, present: &Present) -> Provider {
        let known = &present.provider_accounts;
        let account_of = |caller| known.iter().position(|it| counts(it, caller, present));
        let accounts = Vec::from_iter(demand.callers.iter().map(account_of));
        let mut reserved = BTreeSet::new();
        let mut counted = vec![Vec::new(); known.len()];
        for (call, fate) in demand.calls.iter().zip(&demand.observed) {
            if let Some((account, ending)) = accounts[call.charged_as].zip(call.ending.as_ref()) {
                reserved.extend(ending.reserved.iter().map(|it| (account, it)));
                counted[account].extend(fate.start().map(|_| (counted_of(ending), call.count())));
            }
        }
        let has_throttled = demand.has_throttled();
        let readings = known.iter().enumerate().map(|(position, account)| {
            // A search that nothing has cut goes on for as long as the provider reports other limits.
            let is_searched =
                has_throttled || account.limits.iter().all(|it| it.reported.is_none());
            let reading = |limit: &FollowedLimit| {
                let counted = counted[position].iter();
                let each =
                    counted.filter_map(|(it, calls)| Some((it.get(&limit.dimension)?, *calls)));
                let all = each.map(|(units, calls)| units.saturating_mul(calls.into()));
                let charged = all.fold(0, u64::saturating_add);
                let is_reserved = reserved.contains(&(position, &limit.dimension));
                let size = size_of(limit, is_searched, present.policy.share, charged);
                reading_of(limit, size, is_reserved)
            };
            account.limits.iter().map(reading).collect()
        });
        Provider {
            readings: readings.collect(),
            accounts,
        }
    }

    /// The response to a call of this caller; `None` if the real target follows no provider for it.
    pub(crate) fn response(&self, caller: usize, ending: &Ending) -> Option<Response> {
        response_with(self.readings[self.accounts[caller]?].clone(), ending)
    }

    /// The response to a routed call, whose `caller` has the upstream that `policy` has chosen as its label `provider`.
    pub(crate) fn routed_response(
        &self,
        (present, policy): (&Present, &Policy),
        caller: &Caller,
        ending: &Ending,
    ) -> Option<Response> {
        let accounts = || present.provider_accounts.iter().zip(&self.readings);
        let (provider, model) = (LabelName::PROVIDER, caller.labels.named(LabelName::MODEL));
        let of_model = || accounts().filter(|(it, _)| has_model(it, model));
        let own = of_model().find(|(it, _)| it.provider.as_ref() == caller.labels.named(provider));
        if let Some((_, readings)) = own {
            return response_with(readings.clone(), ending);
        }
        let position = |account: &ProviderAccount| {
            let mut upstreams = policy.upstreams.iter();
            let found = upstreams.position(|it| account.provider.as_ref() == Some(&it.name));
            found.unwrap_or(usize::MAX)
        };
        let like = of_model().min_by_key(|it| position(it.0));
        let like = like.map(|(_, readings)| readings.as_slice());
        let limits = policy.upstream_of(&caller.labels).into_iter();
        let limits = limits.flat_map(|it| &it.provider_limits).filter(|limit| {
            (limit.models()).is_none_or(|all| model.is_some_and(|it| all.contains(it)))
        });
        let declared = limits.filter_map(|it| declared_reading(it, policy.share));
        response_with(
            assumed(declared.collect(), like.unwrap_or_default()),
            ending,
        )
    }

    /// Lets the target hear of each account's limits, from a call that uses nothing.
    pub(super) fn introduce(&self, world: &mut World<'_>, demand: &Demand) -> Option<()> {
        let requests = DimensionName::new(DimensionName::REQUESTS).ok()?;
        let wish = Wish {
            cost: Amounts::new(vec![(requests.clone(), 1)]).ok()?,
            cost_max: Amounts::default(),
            wake: false,
            answer_within: 0,
            routing: None,
        };
        let ending = Ending::plain(CallOutcome::Ok, Amounts::new(vec![(requests, 0)]).ok()?);
        for account in 0..self.readings.len() {
            if let Some(like) = self.accounts.iter().position(|it| *it == Some(account)) {
                let caller = Caller {
                    tenant: TenantName::new("\u{a0}introduction").ok()?,
                    ..demand.callers[like].clone()
                };
                serve(
                    world,
                    &caller,
                    &wish,
                    (0, &ending, self.response(like, &ending)),
                );
            }
        }
        Some(())
    }
}

fn response_with(mut readings: Vec<Reading>, ending: &Ending) -> Option<Response> {
    readings.truncate(weir_admission::limits::READINGS_MAX);
    let verdict = match ending.outcome {
        CallOutcome::Ok => Verdict::Ok,
        // The present limits already follow from the recorded 429s, and must not be cut for them again.
        CallOutcome::Failed | CallOutcome::Throttled { .. } => Verdict::Failed,
        CallOutcome::NotSent => return None,
    };
    Some(Response {
        verdict,
        headers_after: 1,
        counted: counted_of(ending).clone(),
        readings,
        ..Response::default()
    })
}

/// The readings of an upstream without an account. If the policy has `declared` limits for it, it has no others. Otherwise it has
/// those of the account that it is `like`.
fn assumed(mut declared: Vec<Reading>, like: &[Reading]) -> Vec<Reading> {
    if declared.is_empty() {
        return like.to_vec();
    }
    for other in like {
        let is_same = |it: &Reading| (&it.dimension, it.per) == (&other.dimension, other.per);
        if !declared.iter().any(is_same) {
            declared.push(Reading {
                limit: UNITS_MAX,
                ..other.clone()
            });
        }
    }
    declared
}

/// The reading by which a target with this `share` keeps the cap that the policy gives a limit; `None` if it gives none.
fn declared_reading(limit: &ProviderLimit, share: u32) -> Option<Reading> {
    let cap = limit.cap.or(limit.start_cap)?;
    Some(Reading {
        dimension: limit.dimension.clone(),
        per: limit.per,
        per_is: Certainty::Stated,
        window: limit.window.unwrap_or(ProviderWindow::Sliding),
        counts: limit.provider_counts.unwrap_or(ProviderCounts::Use),
        limit: ((cap * u64::from(SHARE_MAX)).div_ceil(share.into())).min(UNITS_MAX),
        remaining: None,
        reset: None,
        rounding: 0,
    })
}

fn counted_of(ending: &Ending) -> &Amounts {
    ending.counted.as_ref().unwrap_or(&ending.actual)
}

fn counts(account: &ProviderAccount, caller: &Caller, present: &Present) -> bool {
    let own = present.policy.provider.as_ref().map(|it| it.as_str());
    let provider = account.provider.as_ref();
    let is_provider = provider.map(|it| it.as_str()) == own
        || provider == caller.labels.named(LabelName::PROVIDER);
    is_provider && has_model(account, caller.labels.named(LabelName::MODEL))
}

fn has_model(account: &ProviderAccount, model: Option<&LabelValue>) -> bool {
    model.map_or(account.models.is_empty(), |it| account.models.contains(it))
}

/// The limit to report, so that a target with this `share` comes to the present cap. A quota for more than an hour is
/// smaller by what it has used beyond the recording's `charged` units.
fn size_of(limit: &FollowedLimit, is_searched: bool, share: u32, charged: u64) -> u64 {
    let whole = |units: u64| (units.min(UNITS_MAX) * u64::from(SHARE_MAX)).div_ceil(share.into());
    let size = match limit.bound {
        Bound::Outside | Bound::Backoff => whole(limit.pace),
        Bound::Search if is_searched => whole(limit.pace),
        Bound::Search | Bound::Policy | Bound::Reported => match limit.reported {
            Some(reported) => reported,
            None => return UNITS_MAX,
        },
    };
    let is_quota = limit.per > PACED_PERIOD_MAX;
    let earlier = if is_quota {
        limit.used.saturating_sub(charged)
    } else {
        0
    };
    size.saturating_sub(whole(earlier)).clamp(1, UNITS_MAX)
}

fn reading_of(limit: &FollowedLimit, size: u64, is_reserved: bool) -> Reading {
    Reading {
        dimension: limit.dimension.clone(),
        per: limit.per,
        per_is: Certainty::Stated,
        window: limit.window,
        counts: if is_reserved {
            ProviderCounts::Reservation
        } else {
            ProviderCounts::Use
        },
        limit: size,
        remaining: None,
        reset: None,
        rounding: 0,
    }
}
