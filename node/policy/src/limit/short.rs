//! The keys `budget` and `credit` of a target, each of which stands for one whole limit.

use super::period::{CALENDAR, unit_meant};
use crate::key::FileKey;
use std::fmt;
use weir_admission::limits::UNITS_MAX;
use weir_admission::{DimensionName, KeyDefault, LabelName, Priority, Rules};
use weir_proto::money;
use weir_proto::v1::{self as wire, CalendarUnit};

const BUDGET: &str = "budget";
const CREDIT: &str = "credit";

/// Dollars for each period of the calendar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// The cap.
    pub micro_usd: u64,
    /// `None` if the text names no period.
    pub per: Option<CalendarUnit>,
}

impl Budget {
    /// Reads `$20/month`, `20 USD per week`, `1,000 monthly`, `20/mo` or only an amount.
    ///
    /// # Errors
    /// The text is no budget. The message continues the name of a field.
    pub fn parse(text: &str) -> Result<Budget, String> {
        let text = text.trim().to_lowercase();
        let last_word = || {
            text.rsplit_once(' ')
                .filter(|it| unit_meant(it.1).is_some())
        };
        let parts = ["/", " per ", " a "]
            .iter()
            .find_map(|it| text.split_once(it))
            .or_else(last_word);
        let (amount, period) = parts.map_or((&*text, None), |it| (it.0, Some(it.1)));
        let unit = |it| unit_meant(it).filter(|it| *it != CalendarUnit::Never);
        let rule = "must be for a day, week, month, quarter or year, as in $20/month";
        Ok(Budget {
            per: period.map(|it| unit(it).ok_or(rule)).transpose()?,
            micro_usd: dollars(amount)?,
        })
    }

    /// Like [`Budget::parse`], for the value of a flag. That needs its currency, since a shell turns `$25` into `5`.
    ///
    /// # Errors
    /// The text is no such budget.
    pub fn parse_flag(text: &str) -> Result<Budget, String> {
        if !text.contains('$') && !text.to_lowercase().contains("usd") {
            return Err("write 20usd/month, or '$20/month' in single quotes; without them a shell removes the $ and the digit after it".into());
        }
        Budget::parse(text).map_err(|rule| format!("it {rule}"))
    }

    /// What a policy gives each tenant in its limit `budget`, if it has that.
    pub fn of(policy: &wire::Policy) -> Option<Budget> {
        Budget::among(&policy.scoped_limits)
    }

    fn among(limits: &[wire::ScopedLimit]) -> Option<Budget> {
        let limit = limits
            .iter()
            .find(|it| it.name == BUDGET && Budget::is_in(it))?;
        Some(Budget {
            micro_usd: limit.cap,
            per: Some(limit.calendar()),
        })
    }

    /// Gives each tenant this budget. A policy's earlier `budget` keeps its other keys, and its period if this names none.
    pub fn set_in(self, policy: &mut wire::Policy) {
        match policy
            .scoped_limits
            .iter_mut()
            .find(|it| it.name == BUDGET && Budget::is_in(it))
        {
            Some(limit) => {
                limit.cap = self.micro_usd;
                limit.set_calendar(self.per.unwrap_or(limit.calendar()));
            }
            None => policy.scoped_limits.push(self.limit()),
        }
    }

    /// The limit of a policy in which a tenant could get this budget. An amount without a period needs no choice to be made.
    pub fn limit_in(self, policy: &wire::Policy) -> Option<&wire::ScopedLimit> {
        let budgets = policy
            .scoped_limits
            .iter()
            .filter(|it| Budget::is_in(it) && it.only.is_empty());
        let mut fitting = budgets.filter(|it| self.per.is_none_or(|per| per == it.calendar()));
        let only = fitting
            .clone()
            .next()
            .filter(|_| fitting.clone().count() == 1);
        fitting.find(|it| it.name == BUDGET).or(only)
    }

    fn is_in(limit: &wire::ScopedLimit) -> bool {
        is_own_money(limit)
            && ![CalendarUnit::Never, CalendarUnit::Unspecified].contains(&limit.calendar())
    }

    fn limit(self) -> wire::ScopedLimit {
        let per = self.per.unwrap_or(CalendarUnit::Month);
        own_money(BUDGET, self.micro_usd, per)
    }
}

impl fmt::Display for Budget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let amount = money::micro_usd(self.micro_usd);
        f.write_str(amount.strip_suffix(".00").unwrap_or(&amount))?;
        let per = CALENDAR.iter().find(|it| Some(it.1) == self.per);
        per.map_or(Ok(()), |(word, _)| write!(f, "/{word}"))
    }
}

/// The short forms of one target.
#[derive(Clone, Copy, Default)]
pub(crate) struct ShortForms {
    budget: Option<Budget>,
    /// What each tenant begins with, in micro-USD.
    credit: Option<u64>,
}

impl ShortForms {
    pub(crate) const KEYS: [&str; 2] = [BUDGET, CREDIT];

    /// Reads the value of one of the keys.
    pub(crate) fn read(&mut self, key: &str, text: &str) -> Result<(), String> {
        match key {
            BUDGET => self.budget = Some(Budget::parse(text)?),
            _ => self.credit = Some(dollars(text)?),
        }
        Ok(())
    }

    /// The limits that they stand for, which come after all others.
    pub(crate) fn limits(self) -> Vec<wire::ScopedLimit> {
        let credit = (self.credit).map(|cap| own_money(CREDIT, cap, CalendarUnit::Never));
        Vec::from_iter(self.budget.map(Budget::limit).into_iter().chain(credit))
    }

    /// Takes the last `limits` out if short forms give the same, and returns the lines of those.
    pub(crate) fn take_from(
        limits: &mut Vec<wire::ScopedLimit>,
        written: impl Fn(&wire::ScopedLimit) -> String,
    ) -> String {
        let budget = Budget::among(limits);
        let credit = limits.iter().find(|it| it.name == CREDIT).map(|it| it.cap);
        for (budget, credit) in [(budget, credit), (None, credit), (budget, None)] {
            let short = ShortForms { budget, credit }.limits();
            let kept = limits.len().saturating_sub(short.len());
            if !short.is_empty()
                && limits
                    .iter()
                    .skip(kept)
                    .map(&written)
                    .eq(short.iter().map(&written))
            {
                limits.truncate(kept);
                let values = [
                    budget,
                    credit.map(|micro_usd| Budget {
                        micro_usd,
                        per: None,
                    }),
                ];
                let lines = ShortForms::KEYS.iter().zip(values);
                return lines
                    .filter_map(|(key, value)| Some(format!("{key} = \"{}\"\n", value?)))
                    .collect();
            }
        }
        String::new()
    }

    /// Their rows in the reference.
    pub(crate) fn keys() -> [FileKey; 2] {
        let key = |name, since, range: &str, doc| {
            let mut row = Priority::name;
            (row.name, row.since, row.doc) = (name, since, doc);
            row.default = || KeyDefault::Words("none");
            FileKey {
                range: range.into(),
                ..FileKey::new(&row)
            }
        };
        [
            key(
                BUDGET,
                Rules::V6,
                "dollars for a day, week, month, quarter or year",
                "A budget for each tenant, as in `\"$20/month\"`. It adds a limit of this name.",
            ),
            key(
                CREDIT,
                Rules::V6,
                "dollars",
                "Prepaid credit, of which each tenant begins with so much, as in `\"$0\"`. It adds a limit of this name.",
            ),
        ]
    }
}

fn dollars(text: &str) -> Result<u64, String> {
    if text.contains('+') {
        return Err("must be the whole amount, without a plus sign".into());
    }
    if money::thousands_slip(text).is_some() {
        return Err("must have a comma between thousands, or at most two decimals".into());
    }
    let micro_usd = money::parse(text, money::MICRO).map_err(|rule| rule.to_string())?;
    let too_large = || format!("must be at most {}", money::micro_usd(UNITS_MAX));
    Some(micro_usd)
        .filter(|it| *it <= UNITS_MAX)
        .ok_or_else(too_large)
}

fn is_own_money(limit: &wire::ScopedLimit) -> bool {
    limit.dimension == DimensionName::MICRO_USD && limit.each.as_deref() == Some(LabelName::TENANT)
}

/// A fixed window of money for each tenant, which refuses calls once it is spent, and which one call at most overdraws.
fn own_money(name: &str, cap: u64, per: CalendarUnit) -> wire::ScopedLimit {
    wire::ScopedLimit {
        name: name.into(),
        dimension: DimensionName::MICRO_USD.into(),
        cap,
        kind: wire::ScopedKind::Fixed.into(),
        calendar: per.into(),
        each: Some(LabelName::TENANT.into()),
        queue_max: Some(0),
        overdraft: true,
        ..wire::ScopedLimit::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_is_read_as_people_type_it_or_refused_with_the_remedy() {
        for (text, expected) in [
            ("20", "$20"),
            (" $20 / Month", "$20/month"),
            ("20 USD", "$20"),
            ("1,000", "$1000"),
            ("20/mo", "$20/month"),
            ("$2.50 a day", "$2.50/day"),
            ("20usd per week", "$20/week"),
            ("$20 monthly", "$20/month"),
            ("20/m", "as in $20/month"),
            ("€20/month", "in US dollars"),
            ("1.000", "a comma between thousands"),
            ("+20", "without a plus sign"),
            ("", "such as 49.99"),
        ] {
            let read =
                Budget::parse(text).map_or_else(|rule| rule, |it| it.to_string().replace(',', ""));
            assert!(
                read == expected || (read.starts_with("must") && read.contains(expected)),
                "{text}: {read}"
            );
        }
        // What a shell leaves of $25/month.
        assert!(
            Budget::parse_flag("5/month")
                .unwrap_err()
                .contains("single quotes")
        );
    }

    #[test]
    fn short_forms_come_back_from_a_cluster_as_they_were_written() {
        let (budget, credit) = ("budget = \"$20/week\"\n", "credit = \"$0\"\n");
        for keys in [
            budget.to_owned(),
            credit.to_owned(),
            [budget, credit].concat(),
        ] {
            let file = format!(
                "[[target]]\nname = 't'\nprovider = 'any'\nprices.model.m.input_tokens = 1\n{keys}"
            );
            let target = crate::parse(&file).unwrap().remove(0);
            assert!(
                !target.warnings().concat().contains("limit"),
                "{:?}",
                target.warnings()
            );
            let written = crate::write("t", &target.spelt_out().unwrap());
            assert!(
                written.contains(&keys) && !written.contains("limit"),
                "{written}"
            );
        }
    }
}
