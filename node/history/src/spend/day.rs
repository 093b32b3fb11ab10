//! Days in UTC.

use std::fmt;
use time::Date;
use time::macros::{date, format_description};

const EPOCH: i32 = date!(1970 - 01 - 01).to_julian_day();
const LAST: u32 = (date!(9999 - 12 - 31).to_julian_day() - EPOCH).unsigned_abs();

/// A day, counted from 1970. It is written as `2026-03-31`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Day(pub u32);

impl Day {
    /// The day of a Unix time.
    pub fn of(unix_s: u64) -> Day {
        Day(u32::try_from(unix_s / 86_400).unwrap_or(LAST).min(LAST))
    }

    /// Parses a date such as `2026-01-31`; `None` unless the text is a day since 1970.
    pub fn parse(text: &str) -> Option<Day> {
        let date = Date::parse(text, format_description!("[year]-[month]-[day]")).ok()?;
        u32::try_from(date.to_julian_day() - EPOCH).ok().map(Day)
    }

    /// The first day of this day's month.
    pub fn month(self) -> Day {
        Day(self.0 - u32::from(self.date().day() - 1))
    }

    /// The first day of the month after its own.
    pub fn next_month(self) -> Day {
        let date = self.date();
        Day((self.month().0).saturating_add(date.month().length(date.year()).into()))
    }

    fn date(self) -> Date {
        Date::from_julian_day(EPOCH.saturating_add_unsigned(self.0)).unwrap_or(Date::MAX)
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.date().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_and_months_follow_the_calendar() {
        for (day, month, next) in [
            ("1970-01-01", "1970-01-01", "1970-02-01"),
            ("2026-12-31", "2026-12-01", "2027-01-01"),
            ("2028-02-29", "2028-02-01", "2028-03-01"),
        ] {
            let read = Day::parse(day).unwrap();
            let found = [read, read.month(), read.next_month()].map(|it| it.to_string());
            assert_eq!(found, [day, month, next]);
        }
        assert_eq!(Day::of(2 * 86_400 - 1).to_string(), "1970-01-02");
        for text in ["", "2026-02-29", "2026-3-1", "1969-12-31", "2026-03-01 "] {
            assert_eq!(Day::parse(text), None, "{text}");
        }
    }
}
