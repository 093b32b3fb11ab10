//! Durations, periods and instants as providers write them.

use std::time::UNIX_EPOCH;
use time::OffsetDateTime;
use time::format_description::well_known::{Rfc2822, Rfc3339};
use weir_admission::Micros;

pub(crate) const MILLISECOND: Micros = 1000;
pub(crate) const SECOND: Micros = 1000 * MILLISECOND;
pub(crate) const MINUTE: Micros = 60 * SECOND;
const HOUR: Micros = 60 * MINUTE;
pub(crate) const DAY: Micros = 24 * HOUR;

/// The periods that limits usually have, in rising order.
pub(crate) const PERIODS: [Micros; 19] = [
    SECOND,
    2 * SECOND,
    3 * SECOND,
    5 * SECOND,
    10 * SECOND,
    15 * SECOND,
    20 * SECOND,
    30 * SECOND,
    MINUTE,
    2 * MINUTE,
    5 * MINUTE,
    10 * MINUTE,
    15 * MINUTE,
    30 * MINUTE,
    HOUR,
    12 * HOUR,
    DAY,
    7 * DAY,
    31 * DAY,
];

/// The length of a unit such as `ms`, `Minutes` or `daily`. A month has 31 days.
fn unit(word: &str) -> Option<Micros> {
    const UNITS: [(Micros, &[&str]); 8] = [
        (MILLISECOND, &["ms", "millisecond", "milliseconds"]),
        (SECOND, &["s", "sec", "secs", "second", "seconds"]),
        (MINUTE, &["m", "min", "mins", "minute", "minutes"]),
        (HOUR, &["h", "hr", "hour", "hours", "hourly"]),
        (DAY, &["d", "day", "days", "daily"]),
        (7 * DAY, &["week", "weeks", "weekly"]),
        (31 * DAY, &["month", "months", "monthly"]),
        (1, &["us", "µs"]),
    ];
    let has_word = |words: &[&str]| words.iter().any(|it| it.eq_ignore_ascii_case(word));
    UNITS.iter().find(|it| has_word(it.1)).map(|it| it.0)
}

/// A decimal number without a sign, times `unit`. It is rounded up, and saturates.
pub(crate) fn scaled(text: &str, unit: u64) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = |text: &str| {
        text.bytes().try_fold(0_u64, |sum, byte| {
            let digit = char::from(byte).to_digit(10)?;
            Some(sum.saturating_mul(10).saturating_add(digit.into()))
        })
    };
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let whole = digits(whole)?.saturating_mul(unit);
    digits(fraction)?;
    // Later digits are the noise of floating point.
    let fraction = fraction.get(..9).unwrap_or(fraction);
    let one = 10_u128.pow(u32::try_from(fraction.len()).ok()?);
    let part = (u128::from(digits(fraction)?) * u128::from(unit)).div_ceil(one);
    Some(whole.saturating_add(u64::try_from(part).ok()?))
}

/// A duration with units, such as `12ms`, `6m0s`, `30 seconds` or `10-second`.
pub(crate) fn duration(text: &str) -> Option<Micros> {
    let mut rest = text.trim();
    let mut sum = None;
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|it| !matches!(it, '0'..='9' | '.'))?);
        let tail = tail.trim_start_matches([' ', '-']);
        let end = tail.find(|it: char| !it.is_alphabetic());
        let (word, tail) = tail.split_at(end.unwrap_or(tail.len()));
        sum = Some(scaled(number, unit(word)?)?.saturating_add(sum.unwrap_or(0)));
        rest = tail.trim_start();
    }
    sum
}

/// A duration, or a unit alone.
pub(crate) fn period(text: &str) -> Option<Micros> {
    unit(text).or_else(|| duration(text))
}

/// Microseconds since 1970 of an HTTP date, or of one by RFC 3339 or 2822.
pub(crate) fn instant(text: &str) -> Option<Micros> {
    let since = |time: OffsetDateTime| u64::try_from(time.unix_timestamp_nanos() / 1000).ok();
    if let Ok(time) = OffsetDateTime::parse(text, &Rfc3339) {
        return since(time);
    }
    match httpdate::parse_http_date(text) {
        Ok(time) => u64::try_from(time.duration_since(UNIX_EPOCH).ok()?.as_micros()).ok(),
        Err(_) => since(OffsetDateTime::parse(text, &Rfc2822).ok()?),
    }
}

/// Microseconds since 1970, if the number is too large for a duration: seconds or milliseconds since then.
pub(crate) fn epoch(text: &str) -> Option<Micros> {
    match scaled(text, 1)? {
        1_000_000_000..100_000_000_000 => scaled(text, SECOND),
        1_000_000_000_000..100_000_000_000_000 => scaled(text, MILLISECOND),
        _ => None,
    }
}
