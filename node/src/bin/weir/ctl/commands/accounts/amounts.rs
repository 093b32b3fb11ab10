//! Amounts in flags. Money needs its currency: a shell turns `$49.99` into `9.99` and `$50` into `0`, which would pass for
//! amounts.

use crate::ctl::CtlError;
use std::collections::BTreeSet;
use weir_admission::DimensionName;
use weir_client::{LimitLeft, Quota};
use weir_proto::money::{self, Addition, Cap, MoneyError};
use weir_proto::spelling::composed;

const SHELL: &str = "without them a shell removes the $ and the digit after it";

/// One `LIMIT=AMOUNT`. What its amount may be depends on the limit.
#[derive(Clone, Debug)]
pub(super) struct ForLimit {
    pub(super) limit: String,
    amount: String,
}

/// The size of an amount, and whether it was written in dollars.
type Parsed<T> = Result<(T, bool), MoneyError>;

impl ForLimit {
    pub(super) fn parse(text: &str) -> Result<ForLimit, String> {
        let (limit, amount) = text.rsplit_once('=').ok_or("it must be LIMIT=AMOUNT")?;
        Ok(ForLimit {
            limit: limit.trim().to_owned(),
            amount: amount.trim().to_owned(),
        })
    }

    /// The units of a `--cap` in one of the limits of a `quota`.
    pub(super) fn cap(&self, quota: &Quota) -> Result<u64, CtlError> {
        self.units("--cap", quota, cap(&self.amount))
    }

    /// The units of an `--add` in one of the limits of a `quota`.
    pub(super) fn addition(&self, quota: &Quota) -> Result<i64, CtlError> {
        let parsed = Addition::parse(&self.amount).map(|it| match it {
            Addition::Units(units) => (units, false),
            Addition::Money(micro_usd) => (micro_usd, true),
        });
        self.units("--add", quota, parsed)
    }

    /// True if the `quota` has the limit, and it counts money.
    pub(super) fn is_for_budget(&self, quota: &Quota) -> bool {
        find(quota, &self.limit).is_some_and(|it| it.dimension == DimensionName::MICRO_USD)
    }

    fn units<T>(&self, flag: &str, quota: &Quota, parsed: Parsed<T>) -> Result<T, CtlError> {
        let ForLimit { limit, amount } = self;
        let units = match find(quota, limit) {
            Some(known) => in_dimension(limit, parsed, &known.dimension),
            // The cluster refuses it, and lists the limits that it has.
            None => (parsed.map(|(units, _)| units)).map_err(|rule| format!("the amount {rule}")),
        };
        let wrong = |rule| CtlError::Usage(format!("{flag} {limit}={amount}: {rule}"));
        units.map_err(wrong).inspect(|_| warn_of_slip(flag, amount))
    }
}

/// The limit of this name, in either of its spellings.
pub(super) fn find<'a>(quota: &'a Quota, limit: &str) -> Option<&'a LimitLeft> {
    (quota.limits.iter()).find(|it| composed(&it.name) == composed(limit))
}

/// Refuses a limit that some `flags` name twice.
pub(super) fn each_once<'a>(
    flags: &str,
    mut limits: impl Iterator<Item = &'a String>,
) -> Result<(), CtlError> {
    let mut named = BTreeSet::new();
    match limits.find(|limit| !named.insert(composed(limit).into_owned())) {
        Some(twice) => Err(CtlError::Usage(format!(
            "{flags} {twice:?} twice; keep one"
        ))),
        None => Ok(()),
    }
}

/// The micro-USD of a flag that only takes money.
pub(super) fn dollars(flag: &str, amount: &str) -> Result<u64, CtlError> {
    let rule = match cap(amount) {
        Ok((micro_usd @ 1.., true)) => {
            warn_of_slip(flag, amount);
            return Ok(micro_usd);
        }
        Ok((_, true)) => "the amount must be above 0".to_owned(),
        Err(MoneyError::Negative) if money::names_dollars(amount) => {
            "the amount must have no minus sign; --charge raises a bill, and --refund lowers it"
                .to_owned()
        }
        // In a login shell, `$0.40` becomes `-bash.40`.
        Ok((_, false)) | Err(MoneyError::NotWhole | MoneyError::Negative) => {
            format!("write 0.40usd, or '$0.40' in single quotes; {SHELL}")
        }
        Err(rule) => format!("the amount {rule}"),
    };
    Err(CtlError::Usage(format!("{flag} {amount}: {rule}")))
}

fn cap(amount: &str) -> Parsed<u64> {
    Cap::parse(amount).map(|it| match it {
        Cap::Units(units) => (units, false),
        Cap::Money(micro_usd) => (micro_usd, true),
    })
}

fn in_dimension<T>(limit: &str, parsed: Parsed<T>, dimension: &str) -> Result<T, String> {
    match (dimension == DimensionName::MICRO_USD, parsed) {
        (true, Ok((units, true))) | (false, Ok((units, false))) => Ok(units),
        (true, Ok((_, false)) | Err(MoneyError::NotWhole)) => Err(format!(
            "this limit counts money, so write {limit}=49.99usd, or '{limit}=$49.99' in single quotes; {SHELL}"
        )),
        (true, Err(rule)) | (false, Err(rule @ MoneyError::Relative)) => {
            Err(format!("the amount {rule}"))
        }
        (false, _) => Err(format!(
            "the amount must be a whole number of {dimension}, such as 2000"
        )),
    }
}

fn warn_of_slip(flag: &str, amount: &str) {
    if let Some(slip) = money::thousands_slip(amount) {
        eprintln!("warning: {flag}: {slip}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn money_needs_its_currency_and_other_caps_have_none() {
        for (amount, dimension, expected) in [
            ("$49.99", "micro_usd", Ok(49_990_000)),
            ("1,000 USD", "micro_usd", Ok(1_000_000_000)),
            ("0usd", "micro_usd", Ok(0)),
            ("2_000", "tokens", Ok(2_000)),
            ("2,000", "tokens", Ok(2_000)),
            ("2.000", "tokens", Err("a whole number of tokens")),
            ("€50", "micro_usd", Err("in US dollars")),
            ("-$5", "micro_usd", Err("not be negative")),
            // What a shell leaves of $49.99, $500 and $5.
            ("9.99", "micro_usd", Err("in single quotes")),
            ("00", "micro_usd", Err("in single quotes")),
            ("", "micro_usd", Err("in single quotes")),
            ("$0.0000001", "micro_usd", Err("at most 6 decimals")),
            ("$5", "tokens", Err("a whole number of tokens")),
            ("+100", "tokens", Err("without a plus sign")),
            ("-1", "tokens", Err("a whole number of tokens")),
        ] {
            match (in_dimension("l", cap(amount), dimension), expected) {
                (Err(message), Err(part)) => assert!(message.contains(part), "{message}"),
                (found, expected) => assert_eq!(found.ok(), expected.ok(), "{amount}"),
            }
        }
    }

    #[test]
    fn a_refund_needs_its_currency_and_no_sign() {
        for (amount, expected) in [
            ("$0.40", Ok(400_000)),
            ("0.40usd", Ok(400_000)),
            ("$0", Err("above 0")),
            ("-$5", Err("no minus sign")),
            ("$0,40", Err("a point before its decimals")),
            // What a shell leaves of $0.40, $1.40 and $20.
            ("/bin/bash.40", Err("in single quotes")),
            ("-bash.40", Err("in single quotes")),
            (".40", Err("in single quotes")),
            ("0", Err("in single quotes")),
        ] {
            let found = dollars("--refund", amount).map_err(|it| it.to_string());
            match (found, expected) {
                (Err(message), Err(part)) => assert!(message.contains(part), "{message}"),
                (found, expected) => assert_eq!(found.ok(), expected.ok(), "{amount}"),
            }
        }
    }
}
