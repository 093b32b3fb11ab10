//! What a change of a policy does beyond what its plan shows. What is probably a mistake in a file by itself is found by
//! [`FileTarget::warnings`](weir_policy::FileTarget::warnings).

use crate::admin::cluster::summary::without_webhook;
use crate::admin::targets::unnamed::Omission;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use weir_admission::lean::{IntoTree as _, Tree as _};
use weir_admission::{DimensionName, TargetName, pool_of};
use weir_policy::{followed_limits, has_prices, write_span};
use weir_proto::money;
use weir_proto::spelling::Spellings;
use weir_proto::v1 as wire;
use weir_text::plural::{named, quoted};

/// A sentence for each way in which replacing the `old` policy closes the target for a while or opens it wide.
pub(super) fn of_change(old: Option<&wire::Policy>, new: &wire::Policy) -> Vec<String> {
    let plain = starting_full(old, new).map(|it| (&it.name, &it.dimension, it.per_us));
    let shared = shared_starting_full(old, new).map(|it| (&it.name, &it.dimension, it.per_us()));
    let mut warnings = Vec::from_iter(plain.chain(shared).map(|(name, dimension, per_us)| {
        format!(
            "past use of {dimension:?} is unknown, so limit {name:?} starts as used up if the target is busy, for {}; \
             initial_use = \"empty\" starts it unused",
            write_span(per_us)
        )
    }));
    warnings.extend(lengthened(old, new).map(|(limit, known)| {
        format!(
            "use of {:?} from more than {} ago is unknown, so limit {:?} counts {} more units if the target is busy, \
             for {}; initial_use = \"empty\" counts only what is known",
            limit.dimension,
            write_span(known.per_us),
            limit.name,
            known.cap,
            write_span(limit.per_us - known.per_us)
        )
    }));
    warnings.extend(no_longer_limited(old, new).into_iter().map(|dimension| {
        format!(
            "no limit counts {dimension:?} any more, so calls may use any amount of it; under version 1 of the rules \
             (see `weir ctl status`) calls that name it are refused"
        )
    }));
    if old.is_some_and(has_prices) && !has_prices(new) {
        warnings.push(
            "its prices are removed, so calls are no longer booked in the ledger; `weir ctl export` prints the policy \
             with them"
                .into(),
        );
    }
    warnings.extend(
        old.and_then(|old| other_provider(old, new))
            .map(str::to_owned),
    );
    warnings.extend(other_ledger_label(old, new));
    warnings.extend(old.and_then(|old| removed_upstreams(old, new)));
    warnings.extend(old.into_iter().flat_map(|old| other_credit_caps(old, new)));
    warnings
}

/// The sentences for credit whose caps change, which also changes the balances of existing tenants. The rules for this are in
/// `admission/src/accounts/table/kept.rs`.
fn other_credit_caps(old: &wire::Policy, new: &wire::Policy) -> Vec<String> {
    fn credit(policy: &wire::Policy) -> impl Iterator<Item = &wire::ScopedLimit> {
        let limits = policy.scoped_limits.iter();
        limits.filter(|it| it.calendar() == wire::CalendarUnit::Never && it.each.is_some())
    }
    let mut warnings = Vec::new();
    for limit in credit(new).filter(|it| !it.begins_empty) {
        let alike = credit(old).filter(|it| {
            it.dimension == limit.dimension && it.each == limit.each && it.only == limit.only
        });
        // A limit that is renamed keeps its accounts.
        let Some(former) = alike.max_by_key(|it| it.name == limit.name) else {
            continue;
        };
        let caps = paired_caps(former, limit);
        let amount = |units: u64| match limit.dimension == DimensionName::MICRO_USD {
            true => money::micro_usd(units),
            false => units.to_string(),
        };
        for direction in [Ordering::Greater, Ordering::Less] {
            let mut changed = caps
                .iter()
                .filter(|(_, from, to)| to.cmp(from) == direction);
            let Some((whose, from, to)) = changed.next() else {
                continue;
            };
            let change = format!("from {} to {}", amount(*from), amount(*to));
            let (name, difference) = (&limit.name, amount(from.abs_diff(*to)));
            let mut warning = match direction {
                Ordering::Greater => format!(
                    "the cap of credit {name:?}{whose} rises {change}, so each existing tenant with that cap gains up to \
                     {difference} too, and keeps it for good once it is charged or adjusted"
                ),
                Ordering::Less | Ordering::Equal => format!(
                    "the cap of credit {name:?}{whose} falls {change}, so each tenant with that cap loses up to {difference}, \
                     unless it was charged or adjusted while the higher cap held"
                ),
            };
            if changed.next().is_some() {
                warning.push_str("; the same holds for its other caps that change this way");
            }
            warnings.push(warning);
        }
    }
    warnings
}

/// Each cap of a limit before and after a change, with words that say whose it is. A cap that is not listed is the usual one.
fn paired_caps(old: &wire::ScopedLimit, new: &wire::ScopedLimit) -> Vec<(String, u64, u64)> {
    let mut caps = vec![(String::new(), old.cap, new.cap)];
    for (words, before, after) in [
        ("in the tier", &old.tier_caps, &new.tier_caps),
        ("for", &old.caps, &new.caps),
    ] {
        for name in BTreeSet::of(before.keys().chain(after.keys())) {
            let from = before.get(name).copied().unwrap_or(old.cap);
            let to = after.get(name).copied().unwrap_or(new.cap);
            caps.push((format!(" {words} {name:?}"), from, to));
        }
    }
    caps
}

/// The sentence for upstreams that leave a policy. If others come at the same time, they may only have been renamed.
fn removed_upstreams(old: &wire::Policy, new: &wire::Policy) -> Option<String> {
    fn only_in<'a>(one: &'a wire::Policy, other: &wire::Policy) -> Vec<&'a str> {
        let names = one.upstreams.iter().map(|it| it.name.as_str());
        Vec::from_iter(names.filter(|name| other.upstreams.iter().all(|it| it.name != *name)))
    }
    let (gone, come) = (only_in(old, new), only_in(new, old));
    if gone.is_empty() {
        return None;
    }
    let removed = format!(
        "it loses the upstream {}, so calls that list no other are refused",
        quoted(gone)
    );
    Some(if come.is_empty() {
        format!("{removed}; change the callers and the gateways' files too")
    } else {
        format!(
            "{removed}; if {} is only a new name, keep the old one, since the new one begins without its use and its learned \
             limits, and may exceed the provider's",
            quoted(come)
        )
    })
}

/// True if any limit of a policy has a threshold for notices.
pub(super) fn asks_for_notices(policy: &wire::Policy) -> bool {
    policy.scoped_limits.iter().any(gives_notices)
}

fn gives_notices(limit: &wire::ScopedLimit) -> bool {
    !limit.notify_at.is_empty() || limit.notify_below.is_some()
}

/// The sentence for a `new` policy that asks for notices of tenants or members, if some accounts lack the names for that.
pub(super) fn of_unnamed(old: &wire::Target, new: &wire::Policy) -> Option<String> {
    let mut limits = new.scoped_limits.iter();
    let warning = Omission::Notices.warning(old.accounts.as_ref()?.unnamed);
    warning.filter(|_| limits.any(|it| it.each.is_some() && gives_notices(it)))
}

/// The sentence for a policy that asks for notices, if any of these `nodes` could not send them.
pub(super) fn of_webhooks(nodes: &[wire::NodeStatus]) -> Option<String> {
    let lacking = without_webhook(nodes);
    (!lacking.is_empty()).then(|| {
        format!(
            "it asks for notices, but there is no [webhook] in the configuration of {}; notices wait while such a node leads \
             the target's shard",
            named("node", &lacking)
        )
    })
}

fn other_ledger_label(old: Option<&wire::Policy>, new: &wire::Policy) -> Option<String> {
    let label = new.ledger_label.as_ref()?;
    match old.and_then(|old| old.ledger_label.as_ref()) {
        None => Some(format!(
            "the ledger's rows are split by {label:?}, so a program that takes them must repeat each row's field `label`; \
             `weir ctl ledger` and the clients of this release do, and those of 1.0 do not"
        )),
        Some(former) if former != label => Some(format!(
            "the ledger's rows by {former:?} cannot be told from the new ones by {label:?}; take the ledger first"
        )),
        Some(_) => None,
    }
}

/// A sentence for each of the tenants' terms that the `new` policy puts out of effect.
pub(super) fn of_terms(old: &wire::Target, new: &wire::Policy) -> Vec<String> {
    let removed = no_longer_for_terms(old, new).into_iter();
    Vec::from_iter(removed.map(|(what, name)| of_removed(what, name)))
}

/// The sentence for a tier or a limit that is removed although tenants may have terms in it.
pub(super) fn of_removed(what: &str, name: &str) -> String {
    format!(
        "the {what} {name:?} is removed, so what `weir ctl tenant` has set under that name no longer applies; keep \
         the name, or set it again"
    )
}

/// Why a policy's `home` will not be followed, if that is so.
pub fn of_home(membership: &wire::Membership, target: &str, place: &str) -> Option<String> {
    let leaders = membership.members.iter().filter(|it| !it.edge);
    let places = leaders.flat_map(|it| [&*it.zone, &*it.region]);
    let places = BTreeSet::of(places.filter(|it| !it.is_empty()));
    if !places.contains(place) {
        let known = match places.len() {
            0 => "no node has a zone or region".to_owned(),
            _ => format!("nodes with replicas are in {}", quoted(places)),
        };
        return Some(format!(
            "{target}: home = {place:?} has no effect until a node with replicas is there; {known}"
        ));
    }
    let shards = u32::try_from(membership.shards.len())
        .ok()
        .filter(|it| *it > 0)?;
    let composed = Spellings::of(target).map(|all| all.composed);
    let name = TargetName::new(composed.as_deref().unwrap_or(target)).ok()?;
    let shard = weir_admission::shard_of(&name, shards);
    let home = membership.shards.get(shard.0 as usize)?.home.as_ref()?;
    // The name of a pool is hidden from who may see none of its targets.
    let (other, pool) = (
        &home.place,
        if home.pool.is_empty() {
            "POOL"
        } else {
            &home.pool
        },
    );
    match home.source() {
        _ if other == place => None,
        wire::HomeSource::Operator => Some(format!(
            "{target}: home = {place:?} has no effect, since an operator has chosen {other:?}; \
             `weir ctl placement home {pool} --clear` takes that back"
        )),
        wire::HomeSource::Policy if pool != pool_of(&name) => Some(format!(
            "{target}: home = {place:?} competes with home = {other:?} of pool {pool:?} in the same shard; \
             the one that most targets name counts"
        )),
        wire::HomeSource::Policy | wire::HomeSource::Demand | wire::HomeSource::Unspecified => None,
    }
}

fn other_provider(old: &wire::Policy, new: &wire::Policy) -> Option<&'static str> {
    match (&old.provider, &new.provider) {
        (None, Some(_)) => Some(
            "it begins to follow the provider, so its callers should pass on responses; where the policy has no cap, \
             each model starts at 1 request and 1000 tokens a second",
        ),
        (Some(_), None) => Some(
            "it no longer follows the provider, so only the policy's caps count, and what responses have said is \
             forgotten",
        ),
        (Some(old), Some(new)) if old != new => {
            Some("its provider changes, so the limits of its models may have to be learned again")
        }
        (Some(_), Some(_)) | (None, None) => None,
    }
}

/// True if the limit remembers when its calls started, and needs that from an earlier limit to inherit its use.
fn has_log(limit: &wire::Limit) -> bool {
    match limit.kind() {
        wire::LimitKind::Unspecified | wire::LimitKind::Sliding => true,
        wire::LimitKind::Bucket => false,
    }
}

/// Limits of an existing target whose past use the cluster does not know: their dimension was not counted, or not for
/// long enough. The rules for this are in `admission/src/meters/change.rs`.
fn starting_full<'a>(
    old: Option<&'a wire::Policy>,
    new: &'a wire::Policy,
) -> impl Iterator<Item = &'a wire::Limit> {
    let counted = |old: &wire::Policy, limit: &wire::Limit| {
        let mut known = old.limits.iter();
        known.any(|known| {
            known.dimension == limit.dimension
                && (has_log(known) || !has_log(limit))
                && known.per_us.saturating_mul(2) >= limit.per_us
        })
    };
    new.limits.iter().filter(move |limit| {
        limit.initial_use() == wire::InitialUse::Full && old.is_some_and(|old| !counted(old, limit))
    })
}

/// Like `starting_full`, for scoped limits with one account, which inherit only from other scoped ones. The rules for
/// this are in `admission/src/accounts/change/`.
fn shared_starting_full<'a>(
    old: Option<&'a wire::Policy>,
    new: &'a wire::Policy,
) -> impl Iterator<Item = &'a wire::ScopedLimit> {
    new.scoped_limits.iter().filter(move |limit| {
        let is_paced =
            [wire::ScopedKind::Sliding, wire::ScopedKind::Bucket].contains(&limit.kind());
        let is_other = |known: &wire::ScopedLimit| known.dimension != limit.dimension;
        is_paced
            && limit.each.is_none()
            && limit.enforce != Some(false)
            && limit.initial_use() == wire::InitialUse::Full
            && old.is_some_and(|old| old.scoped_limits.iter().all(is_other))
    })
}

/// Sliding limits whose period is up to twice the longest that counted their dimension, each with that old limit.
fn lengthened<'a>(
    old: Option<&'a wire::Policy>,
    new: &'a wire::Policy,
) -> impl Iterator<Item = (&'a wire::Limit, &'a wire::Limit)> {
    new.limits
        .iter()
        .filter(|it| has_log(it))
        .filter_map(move |limit| {
            let logs = old?.limits.iter().filter(|it| has_log(it));
            let known = logs
                .filter(|it| it.dimension == limit.dimension)
                .max_by_key(|it| it.per_us)?;
            let longer =
                known.per_us < limit.per_us && limit.per_us <= known.per_us.saturating_mul(2);
            (longer && limit.initial_use() == wire::InitialUse::Full).then_some((limit, known))
        })
}

/// Dimensions whose last limit is removed, unless the provider's responses take its place.
fn no_longer_limited<'a>(old: Option<&'a wire::Policy>, new: &wire::Policy) -> BTreeSet<&'a str> {
    fn limited(policy: &wire::Policy) -> BTreeSet<&str> {
        let plain = policy.limits.iter().map(|it| it.dimension.as_str());
        let scoped = policy.scoped_limits.iter().map(|it| it.dimension.as_str());
        let followed = followed_limits(policy).map(|it| it.dimension.as_str());
        plain.chain(scoped).chain(followed).into_tree()
    }
    let (mut removed, kept) = (old.map(limited).unwrap_or_default(), limited(new));
    let is_followed = |it| new.provider.is_some() && DimensionName::OF_PROVIDERS.contains(&it);
    removed.retain(|dimension| !kept.contains(dimension) && !is_followed(*dimension));
    removed
}

/// The tiers and the limits with `each` that are removed from a target at which tenants have terms.
fn no_longer_for_terms<'a>(
    old: &'a wire::Target,
    new: &wire::Policy,
) -> BTreeSet<(&'static str, &'a str)> {
    fn names(policy: &wire::Policy) -> BTreeSet<(&'static str, &str)> {
        let tiers = policy.tiers.keys().map(|it| ("tier", it.as_str()));
        let limits = policy.scoped_limits.iter().filter(|it| it.each.is_some());
        tiers
            .chain(limits.map(|it| ("limit", it.name.as_str())))
            .into_tree()
    }
    let has_terms = old
        .accounts
        .as_ref()
        .is_some_and(|it| it.tenants_with_terms > 0);
    let old = old.policy.as_ref().filter(|_| has_terms);
    let (mut removed, kept) = (old.map(names).unwrap_or_default(), names(new));
    removed.retain(|name| !kept.contains(name));
    removed
}

#[cfg(test)]
mod tests;
