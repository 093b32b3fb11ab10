//! Conversion of rejected asks, with the sentences that tell callers why.

use super::admit::{reservation_text, write_extent};
use crate::convert::admin::accounts::text_of;
use crate::money;
use crate::v1;
use weir_admission::limits::{ACCOUNTS_MAX, TICKETS_PER_TENANT_MAX};
use weir_admission::{DimensionName, Extent, LimitName, Micros, Rejected};

pub(super) fn version_of(rejected: &Rejected) -> u64 {
    match rejected {
        Rejected::NeverFits { policy_version, .. } => *policy_version,
        Rejected::QueueFull { .. }
        | Rejected::QueueMax { .. }
        | Rejected::Shed
        | Rejected::AccountsFull { .. }
        | Rejected::ModelsFull { .. }
        | Rejected::Deadline { .. }
        | Rejected::IdConflict
        | Rejected::Stale => 0,
    }
}

fn rejection(reason: v1::RejectReason, message: &str) -> v1::Rejected {
    v1::Rejected {
        reason: reason.into(),
        message: message.to_owned(),
        ..v1::Rejected::default()
    }
}

fn queue_full(cause: v1::QueueFullCause, message: &str) -> v1::Rejected {
    v1::Rejected {
        cause: cause.into(),
        ..rejection(v1::RejectReason::QueueFull, message)
    }
}

fn table_full(room_in: Micros, cause: v1::QueueFullCause, message: &str) -> v1::Rejected {
    v1::Rejected {
        earliest_in_us: room_in,
        ..queue_full(cause, message)
    }
}

/// The message for a call whose cost is above the cap of a limit.
fn never_fits(limit: &str, cap: u64, cost: u64, is_money: bool) -> String {
    let [cap, cost] = [cap, cost].map(|units| {
        if is_money {
            money::micro_usd(units)
        } else {
            units.to_string()
        }
    });
    format!("the cost of {cost} is above the cap of {cap} of limit {limit:?}")
}

/// What a refusal says of credit. It has to be true whether or not any is held, since only the tenant's bookings tell that.
const IS_CREDIT: &str = "is credit, which grows with a top-up, or when what is held for calls with an unknown end returns, within 48 hours";

/// A wait for people to read, rounded up.
fn wait_text(wait: Micros) -> String {
    let seconds = wait.div_ceil(1_000_000);
    let (minutes, hours) = (seconds.div_ceil(60), seconds.div_ceil(3_600));
    if seconds < 120 {
        format!("{seconds} s")
    } else if minutes < 120 {
        format!("{minutes} min")
    } else if hours < 48 {
        format!("{} h {} min", minutes / 60, minutes % 60)
    } else {
        format!("{} days {} h", hours / 24, hours % 24)
    }
}

fn queue_max(limit: Option<&LimitName>, own: Option<&Extent>, earliest_in: Micros) -> v1::Rejected {
    let own_limit = own.map(write_extent);
    let message = match limit {
        Some(limit) => {
            let whose = own.and_then(|extent| extent.each.as_ref());
            let whose = whose
                .map(|each| format!(" for this {each}"))
                .unwrap_or_default();
            // The limit need not be used up: all that the call may cost has to fit.
            let dimension = own.and_then(|extent| extent.dimension.as_ref());
            let lack = if dimension.is_some_and(|it| it.as_str() == DimensionName::MICRO_USD) {
                format!("less money left{whose} than the call may cost")
            } else {
                format!("too little room left{whose}")
            };
            let wait = wait_text(earliest_in);
            let reserves = reservation_text(own_limit.as_ref());
            match own {
                Some(own) if own.is_restored => format!(
                    "limit {limit:?} counts as used up because the cluster was restored from a backup; it opens in {wait}, or with a reset"
                ),
                Some(own) if own.is_credit && own.room_in <= Some(earliest_in) => {
                    format!("limit {limit:?} has {lack}; it {IS_CREDIT}{reserves}")
                }
                Some(_) | None => format!(
                    "limit {limit:?} has {lack}, and lets no more calls wait; the earliest start is in {wait}{reserves}"
                ),
            }
        }
        None => {
            "the call cannot start now, and the target's queue_max lets no more calls wait".into()
        }
    };
    v1::Rejected {
        limit: text_of(limit),
        own_limit,
        earliest_in_us: earliest_in,
        ..queue_full(v1::QueueFullCause::QueueMax, &message)
    }
}

fn deadline(
    own: Option<&(LimitName, Extent)>,
    of_provider: Option<&LimitName>,
    earliest_in: Micros,
) -> v1::Rejected {
    let cause = own.and_then(|(limit, extent)| {
        if extent.is_restored {
            let why = "counts as used up because the cluster was restored from a backup";
            return Some(format!(": limit {limit:?} {why}"));
        }
        let lacks_credit = extent.is_credit && extent.room_in <= Some(earliest_in);
        lacks_credit.then(|| format!(": limit {limit:?} {IS_CREDIT}"))
    });
    let cause = cause.or_else(|| of_provider.map(|name| format!(", because of {name:?}")));
    let own_limit = own.map(|(_, extent)| write_extent(extent));
    let message = format!(
        "the earliest start is after the deadline{}{}",
        cause.unwrap_or_default(),
        reservation_text(own_limit.as_ref())
    );
    v1::Rejected {
        limit: text_of(own.map(|(limit, _)| limit).or(of_provider)),
        own_limit,
        earliest_in_us: earliest_in,
        ..rejection(v1::RejectReason::Deadline, &message)
    }
}

pub(super) fn write_rejected(rejected: &Rejected, is_above_budget: bool) -> v1::Rejected {
    match rejected {
        Rejected::NeverFits {
            limit,
            cap,
            cost,
            policy_version: _,
        } => {
            let message = never_fits(limit.as_str(), *cap, *cost, is_above_budget);
            v1::Rejected {
                limit: limit.to_string(),
                cap: *cap,
                cost: *cost,
                money: Some(is_above_budget),
                ..rejection(v1::RejectReason::NeverFits, &message)
            }
        }
        Rejected::QueueFull { tenant: false } => rejection(
            v1::RejectReason::QueueFull,
            "too many calls wait at this target; ask again in some seconds, or start fewer calls at once",
        ),
        Rejected::QueueFull { tenant: true } => rejection(
            v1::RejectReason::TenantQueueFull,
            &format!(
                "too many calls of this tenant wait at this target, which holds {TICKETS_PER_TENANT_MAX} of each priority; \
                 ask again in some seconds, or start fewer calls at once"
            ),
        ),
        Rejected::QueueMax {
            limit,
            own_limit,
            earliest_in,
        } => queue_max(limit.as_ref(), own_limit.as_ref(), *earliest_in),
        Rejected::Shed => queue_full(
            v1::QueueFullCause::Shed,
            "the target's queue was full, and the call lost its place to a newer one",
        ),
        Rejected::AccountsFull { room_in } => table_full(
            *room_in,
            v1::QueueFullCause::AccountsFull,
            &format!(
                "the call needs a new account, and the target has all {ACCOUNTS_MAX} in use; ask again later, \
                 or spread the tenants over more targets"
            ),
        ),
        Rejected::ModelsFull { room_in } => table_full(
            *room_in,
            v1::QueueFullCause::ModelsFull,
            "the call is for a new model, and the target follows as many as it can; check the labels provider and model, \
             or use a second target",
        ),
        Rejected::Deadline {
            earliest_in,
            own_limit,
            of_provider,
        } => deadline(own_limit.as_ref(), of_provider.as_ref(), *earliest_in),
        Rejected::IdConflict => rejection(
            v1::RejectReason::IdConflict,
            "the admission id was used for another call: priority, costs or labels differ",
        ),
        Rejected::Stale => rejection(
            v1::RejectReason::Stale,
            "a newer ask or attempt was seen, or the same answer can no longer be used",
        ),
    }
}
