//! What the keys for credit, longer periods and notices mean for a scoped limit, and their checks.

use super::scoped::refuse_if;
use crate::limits::NOTIFY_AT_MAX;
use crate::{CalendarUnit, EnforcedBy, Estimate, LabelName, ScopedKind, ScopedLimit, Threshold};

const PAYMENT_REQUIRED: u32 = 402;
/// The HTTP statuses of a rejection. The second is "Too Many Requests".
const STATUSES: [u32; 2] = [PAYMENT_REQUIRED, 429];
const WEEKDAYS: u32 = 7;

impl ScopedLimit {
    /// True for a fixed window that never resets.
    pub fn is_credit(&self) -> bool {
        self.calendar == Some(CalendarUnit::Never)
    }

    /// True for credit, and for another fixed window whose rejections have the status 402.
    pub(crate) fn asks_for_payment(&self) -> bool {
        self.is_credit()
            || (self.kind == ScopedKind::Fixed && self.refuse_with == Some(PAYMENT_REQUIRED))
    }

    /// The label for each of whose values the limit has an account; `None` if it has one for each tenant, or one for all.
    pub fn member_label(&self) -> Option<&LabelName> {
        (self.each.as_ref()).filter(|each| each.as_str() != LabelName::TENANT)
    }

    /// True if the limit has any [thresholds](ScopedLimit::thresholds).
    pub fn gives_notices(&self) -> bool {
        !self.notify_at.is_empty() || self.notify_below.is_some()
    }

    /// The thresholds at which an account gives a notice. A budget refuses calls before it is full, so that is one too.
    pub fn thresholds(&self) -> impl Iterator<Item = Threshold> {
        let percentages = self.notify_at.iter().copied().map(Threshold::Percent);
        percentages
            .chain(self.notify_below.map(Threshold::Below))
            .chain(self.gives_notices().then_some(Threshold::Spent))
    }

    /// False for slots, which running calls hold, and for credit, which a reset would give away a second time.
    pub fn is_resettable(&self) -> bool {
        self.kind != ScopedKind::Slots && !self.is_credit()
    }
}

// Each check returns the rule that is broken.

pub(super) fn check_unit(limit: &ScopedLimit) -> Option<String> {
    let is_long = match limit.calendar? {
        CalendarUnit::Day | CalendarUnit::Week | CalendarUnit::Month => false,
        CalendarUnit::Quarter | CalendarUnit::Year | CalendarUnit::Never => true,
    };
    refuse_if(
        is_long && limit.enforced_by != EnforcedBy::Us,
        "needs enforced_by = \"us\" if it is longer than a month",
    )
}

pub(super) fn check_start(limit: &ScopedLimit) -> Option<String> {
    let day = limit.starts?;
    if limit.calendar == Some(CalendarUnit::Week) {
        return refuse_if(
            day > WEEKDAYS,
            "must be a weekday for a week, such as \"sunday\"",
        );
    }
    refuse_if(
        limit.calendar != Some(CalendarUnit::Month),
        "needs per = \"week\" or \"month\"",
    )
    .or(refuse_if(
        limit.follows_billing_day,
        "must be a day or \"billing_day\", not both",
    ))
}

pub(super) fn check_billing_day(limit: &ScopedLimit) -> Option<String> {
    let has_days = limit.calendar == Some(CalendarUnit::Month) && limit.each.is_some();
    refuse_if(
        limit.follows_billing_day && !has_days,
        "needs per = \"month\" and each, since a billing day is a tenant's",
    )
}

pub(super) fn check_status(limit: &ScopedLimit) -> Option<String> {
    let status = limit.refuse_with?;
    refuse_if(!STATUSES.contains(&status), "must be 402 or 429").or(refuse_if(
        limit.enforced_by != EnforcedBy::Us || limit.kind == ScopedKind::Slots,
        "needs a limit that can be spent: enforced_by = \"us\", and no slots",
    ))
}

pub(super) fn check_percentages(limit: &ScopedLimit) -> Option<String> {
    let (least, most) = limit.notify_at.first().zip(limit.notify_at.last())?;
    refuse_if(limit.kind != ScopedKind::Fixed, "needs kind = \"fixed\"")
        .or(refuse_if(
            limit.is_credit(),
            "has no meaning for credit, whose cap grows with each top-up; use notify_below",
        ))
        .or(refuse_if(
            *least == 0 || *most > 100 || limit.notify_at.len() > NOTIFY_AT_MAX,
            "must have up to 4 percentages from 1 to 100, as in [80, 95]",
        ))
}

pub(super) fn check_low_balance(limit: &ScopedLimit) -> Option<String> {
    refuse_if(
        limit.notify_below.is_some() && !limit.is_credit(),
        "needs per = \"never\"; for other fixed windows use notify_at",
    )
}

pub(super) fn check_overdraft(limit: &ScopedLimit) -> Option<String> {
    let is_ours = limit.kind == ScopedKind::Fixed && limit.enforced_by == EnforcedBy::Us;
    let reserves_less = limit.reserve_max.is_some() || limit.estimate == Some(Estimate::Learned);
    refuse_if(
        limit.overdraft && !is_ours,
        "needs kind = \"fixed\", and each or enforced_by = \"us\"",
    )
    .or(refuse_if(
        limit.overdraft && reserves_less,
        "reserves each call's whole upper bound; remove reserve_max and estimate",
    ))
}
