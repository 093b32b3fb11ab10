//! The keys `per` and `starts` of a limit, which a file gives in words of the calendar.

use super::{FileLimit, is_ours};
use crate::parse_span;
use crate::read::{Entries, Item, Reader, typed};
use weir_admission::{DimensionName, Micros};
use weir_proto::v1 as wire;

/// The words for `per` that follow the calendar.
pub(crate) const CALENDAR: [(&str, wire::CalendarUnit); 6] = [
    ("day", wire::CalendarUnit::Day),
    ("week", wire::CalendarUnit::Week),
    ("month", wire::CalendarUnit::Month),
    ("quarter", wire::CalendarUnit::Quarter),
    ("year", wire::CalendarUnit::Year),
    ("never", wire::CalendarUnit::Never),
];

/// What else people write for the words of [`CALENDAR`], in lower case and without spaces.
#[rustfmt::skip]
const SYNONYMS: [(&str, &[&str]); 6] = [
    ("day", &["daily", "1day"]),
    ("week", &["weekly", "1week", "1w", "1wk"]),
    ("month", &["monthly", "1month", "1mo"]),
    ("quarter", &["quarterly", "1quarter", "1q", "3months", "3mo"]),
    ("year", &["yearly", "annual", "annually", "1year", "1y", "12months", "12mo"]),
    ("never", &["ever", "forever", "lifetime", "once", "total", "none", "credit"]),
];

/// The words for `starts` in a week. The wire counts them from 1.
const WEEKDAYS: [&str; 7] = [
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
    "sunday",
];
/// The fewest letters that may stand for a weekday.
const WEEKDAY_LETTERS_MIN: usize = 3;
/// The word for `starts` by which each tenant has its own day.
const BILLING_DAY: &str = "billing_day";

/// The numbers of months for which people set budgets.
const MONTHS: [u64; 4] = [1, 3, 6, 12];
const MINUTE: Micros = 60_000_000;

impl FileLimit {
    pub(super) fn read_per(&mut self, reader: &Reader<'_>, item: &Item<'_>) -> Result<(), String> {
        let text = item.get_ref().as_str();
        let expected = "a time in quotes, such as \"60s\"";
        let text = text.ok_or_else(|| reader.wrong_type("per", expected, item))?;
        if let Some((_, unit)) = CALENDAR.iter().find(|(word, _)| *word == text) {
            self.keys.set_calendar(*unit);
            return Ok(());
        }
        let wrong = |rule| reader.error(item, format!("per {rule}{}", calendar_hint(text)));
        self.keys.per_us = Some(parse_span(text).map_err(wrong)?);
        self.may_mean_months = text.ends_with('m');
        Ok(())
    }

    pub(super) fn read_starts(
        &mut self,
        reader: &Reader<'_>,
        item: &Item<'_>,
    ) -> Result<(), String> {
        let word = item.get_ref().as_str().unwrap_or_default();
        let word = word.trim().to_lowercase().replace([' ', '-'], "_");
        let is_meant = |day: &str| word.len() >= WEEKDAY_LETTERS_MIN && day.starts_with(&word);
        let weekday = (1_u32..).zip(WEEKDAYS).find(|(_, day)| is_meant(day));
        if word == BILLING_DAY {
            self.keys.follows_billing_day = true;
        } else if let Some(day) = typed::<u32>(item).or(weekday.map(|(number, _)| number)) {
            self.keys.starts = Some(day);
        } else {
            let expected = "a weekday such as \"sunday\", a day of the month without quotes (31 for the last), or \"billing_day\"";
            return Err(reader.wrong_type("starts", expected, item));
        }
        Ok(())
    }

    /// The wire has one number for both sorts of day, so only a file can confuse them.
    pub(super) fn check_starts(
        &self,
        reader: &Reader<'_>,
        given: &Entries<'_, '_>,
    ) -> Result<(), String> {
        let Some(item) = given.get("starts").filter(|_| self.keys.starts.is_some()) else {
            return Ok(());
        };
        let expected = match (self.keys.calendar(), item.get_ref().is_str()) {
            (wire::CalendarUnit::Week, false) => "a weekday for a week, such as \"sunday\"",
            (wire::CalendarUnit::Month, true) => "1 to 31 or \"billing_day\" for a month",
            _ => return Ok(()),
        };
        Err(reader.wrong_type("starts", expected, item))
    }

    /// The warning about a budget or a quota for `1m`, which other programs read as a month.
    pub(crate) fn minutes_for_months(&self) -> Option<String> {
        let minutes = minutes_like_months(&self.keys).filter(|_| self.may_mean_months)?;
        Some(format!(
            "limit {:?}: per = \"{minutes}m\" is in minutes; for a month write kind = \"fixed\" and per = \"month\", or \
             \"{}s\" if minutes are meant",
            self.keys.name,
            minutes * 60
        ))
    }
}

/// The period of the calendar that a word may mean.
pub(super) fn unit_meant(text: &str) -> Option<wire::CalendarUnit> {
    let plain = text.to_lowercase().replace(' ', "");
    let one = format!("1{plain}");
    let is_meant = |(word, others): &(&str, &[&str])| {
        *word == plain || others.iter().any(|it| *it == plain || *it == one)
    };
    Some(CALENDAR.get(SYNONYMS.iter().position(is_meant)?)?.1)
}

/// What follows the refusal of a `per` that may have been meant as a period of the calendar; empty for any other.
fn calendar_hint(text: &str) -> String {
    let plain = text.to_lowercase().replace(' ', "");
    let is_meant = |(word, others): &&(&str, &[&str])| *word == plain || others.contains(&&*plain);
    if let Some((word, _)) = SYNONYMS.iter().find(is_meant) {
        return format!("; write per = {word:?} with kind = \"fixed\"");
    }
    let unit = text.trim_start_matches(|it: char| !it.is_alphabetic());
    let is_long = ["mo", "w", "q", "y"].map(|it| unit.to_lowercase().starts_with(it));
    if unit == text || unit == "M" || is_long.contains(&true) {
        let words = CALENDAR.map(|(word, _)| format!("{word:?}")).join(", ");
        return format!("; with kind = \"fixed\", also {words}");
    }
    String::new()
}

/// A limit's `starts` as a file has it, without quotes; `None` if it is not set.
pub fn first_day(limit: &wire::ScopedLimit) -> Option<String> {
    if limit.follows_billing_day {
        return Some(BILLING_DAY.to_owned());
    }
    let day = limit.starts?;
    let is_week = limit.calendar() == wire::CalendarUnit::Week;
    let weekday = (1_u32..).zip(WEEKDAYS).find(|it| is_week && it.0 == day);
    Some(weekday.map_or_else(|| day.to_string(), |(_, name)| name.to_owned()))
}

/// The minutes of a budget's or a quota's period, if people would take them for months when they are written with `m`.
pub(crate) fn minutes_like_months(limit: &wire::ScopedLimit) -> Option<u64> {
    let is_quota = limit.kind() == wire::ScopedKind::Fixed && is_ours(limit);
    let minutes = MONTHS
        .into_iter()
        .find(|it| Some(it * MINUTE) == limit.per_us);
    minutes.filter(|_| is_quota || limit.dimension == DimensionName::MICRO_USD)
}
