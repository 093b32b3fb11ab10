//! The limits that the text of an error names.

use super::failure::Failure;
use super::periods;
use crate::Profile;
use crate::limits::MESSAGES_MAX;
use crate::profile::file::QuotaRule;
use crate::times::{self, DAY, MINUTE};
use weir_admission::limits::{PERIOD_MAX, PERIOD_MIN};
use weir_admission::{Certainty, DimensionName, Micros, Reading, Response, Verdict};
use weir_usage::json::Leaf;

/// A limit that refused a call.
#[derive(Clone, Copy)]
pub(super) struct Quota<'a> {
    rule: &'a QuotaRule,
    pub(super) dimension: &'a DimensionName,
    /// The period, if the error names it.
    pub(super) per: Option<Micros>,
    limit: Option<u64>,
    used: Option<u64>,
    requested: Option<u64>,
}

/// Adds what the first matching rule finds to the readings and the verdict, and returns the quota that lasts longest.
pub(super) fn apply<'a>(
    profile: &'a Profile,
    failure: &Failure<'_>,
    response: &mut Response,
) -> Option<Quota<'a>> {
    let rules = profile.file.quota.iter();
    let mut found = rules.map(|rule| find(profile, rule.get_ref(), failure));
    let quotas = found.find(|it| !it.is_empty())?;
    for quota in &quotas {
        quota.add_to(&mut response.readings, profile);
    }
    let longest = quotas.into_iter().rev().max_by_key(|it| it.per)?;
    if response.verdict == Verdict::Throttled {
        let sizes = longest.limit.zip(longest.requested);
        if sizes.is_some_and(|(limit, requested)| requested > limit) {
            response.verdict = Verdict::TooLarge;
        } else if longest.is_daily() {
            response.verdict = Verdict::Exhausted;
        }
    }
    Some(longest)
}

fn find<'a>(profile: &'a Profile, rule: &'a QuotaRule, failure: &Failure<'_>) -> Vec<Quota<'a>> {
    if rule.fields.is_empty() {
        let messages = failure.messages.iter();
        return messages.filter_map(|it| read(profile, rule, it)).collect();
    }
    let with_limit = |leaf: &Leaf<'_>| {
        let quota = read(profile, rule, leaf.text()?)?;
        let leaves = failure.leaves.iter();
        let mut beside = leaves.filter(|it| it.place.object == leaf.place.object);
        let limit = beside.find(|it| it.is_in(&rule.limit_fields));
        let limit = limit.and_then(Leaf::number).map(|it| it as u64);
        let limit = limit.or(quota.limit);
        Some(Quota { limit, ..quota })
    };
    let fields = failure.leaves.iter().filter(|it| it.is_in(&rule.fields));
    fields.take(MESSAGES_MAX).filter_map(with_limit).collect()
}

fn read<'a>(profile: &'a Profile, rule: &'a QuotaRule, text: &str) -> Option<Quota<'a>> {
    let regex = rule.pattern.get_ref().compiled().ok()?;
    let groups = regex.captures(text.as_bytes())?;
    let group = |name| text.get(groups.name(name)?.range());
    let number = |name| times::scaled(&group(name)?.replace([',', '_'], ""), 1);
    let called = group("dimension").and_then(|it| profile.dimension_called(it));
    Some(Quota {
        rule,
        dimension: called.or(rule.dimension.as_ref().map(|it| &it.0))?,
        per: group("per")
            .and_then(times::period)
            .filter(|it| (PERIOD_MIN..=PERIOD_MAX).contains(it)),
        limit: number("limit"),
        used: number("used"),
        requested: number("requested"),
    })
}

impl Quota<'_> {
    fn is_daily(&self) -> bool {
        let per = self.per.or(self.rule.per.map(|it| it.0));
        per.is_some_and(|it| it >= DAY)
    }

    /// True unless a wait in the body is that of another quota.
    pub(super) fn may_have(&self, wait: Micros) -> bool {
        !(self.rule.ignores_short_waits && self.is_daily() && wait <= MINUTE)
    }

    /// Headers say more of a limit than a message does, except for its period.
    fn add_to(&self, readings: &mut Vec<Reading>, profile: &Profile) {
        let is_same = |it: &&mut Reading| {
            let may_be_its = it.per_is != Certainty::Stated || self.per == Some(it.per);
            let has_its_size = self
                .limit
                .map_or(it.remaining == Some(0), |limit| limit == it.limit);
            it.dimension == *self.dimension && (self.per.is_none() || (has_its_size && may_be_its))
        };
        let stated = self.per.map(|it| (it, Certainty::Stated));
        let period = stated.or(self.rule.per.map(|it| (it.0, Certainty::Usual)));
        if let Some(reading) = readings.iter_mut().find(is_same) {
            (reading.per, reading.per_is) = stated.unwrap_or((reading.per, reading.per_is));
        } else if let Some((limit, (per, per_is))) = self.limit.zip(period) {
            readings.push(Reading {
                per,
                per_is,
                remaining: self.used.map(|used| limit.saturating_sub(used)),
                ..periods::blank(profile, self.dimension, limit)
            });
        }
    }
}
