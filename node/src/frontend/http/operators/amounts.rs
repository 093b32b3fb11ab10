//! Reads the update or the adjustment of a tenant, whose amounts of money may be written in dollars.

use prost_reflect::{DynamicMessage, MessageDescriptor, Value};
use std::collections::BTreeSet;
use weir_json::Unreadable;
use weir_json::reflect::{self, Amount, Written};
use weir_proto::money::{self, Addition, Cap, MoneyError};

/// What was noticed about the amounts of one request.
#[derive(Default)]
struct Findings {
    /// The limits whose amounts were in dollars. Only the leader knows whether they count money. A cap that is `null` is
    /// among them, so that the leader warns of it.
    budgets: BTreeSet<String>,
    /// Slips that only show in how an amount was written.
    warnings: Vec<String>,
}

/// Converts each amount in dollars to micro-USD. Returns the message, and warnings for its answer.
pub(super) fn read(
    descriptor: &MessageDescriptor,
    required: &[&str],
    body: &[u8],
) -> Result<(DynamicMessage, Vec<String>), Unreadable> {
    let mut findings = Findings::default();
    let units = |amount: Amount<'_>| findings.read(amount);
    let mut message = reflect::from_body_with_amounts(descriptor, required, body, units)?;
    let expected = message.get_field_by_name_mut("expect_budgets");
    if let Some(expected) = expected.and_then(Value::as_list_mut) {
        expected.extend(findings.budgets.into_iter().map(Value::String));
    }
    Ok((message, findings.warnings))
}

impl Findings {
    /// The units of an amount, or the rule that it breaks.
    fn read(&mut self, amount: Amount<'_>) -> Result<Option<i128>, String> {
        let micro_usd = match amount.written {
            Written::Whole(units) => {
                self.check_transfer(amount, units);
                return Ok(Some(units));
            }
            // The id of the adjustment would be used up without the amount.
            Written::Null if amount.is_signed => {
                return Err("must be an amount, such as \"$20\"".into());
            }
            Written::Null => None,
            Written::Other(text) => {
                let micro_usd = dollars_in(amount, text)?;
                self.warnings.extend(money::thousands_slip(text));
                Some(micro_usd)
            }
        };
        self.budgets.extend(amount.limit.map(str::to_owned));
        Ok(micro_usd)
    }

    /// A charge or a refund is always money. The leader cannot tell whether a small one was written in dollars.
    fn check_transfer(&mut self, amount: Amount<'_>, units: i128) {
        if amount.limit.is_none()
            && let Ok(units) = u64::try_from(units)
            && money::is_below_a_cent(units)
        {
            let (field, worth) = (amount.field, money::micro_usd(units));
            self.warnings.push(format!(
                "the {field} of {units} is only {worth}, since a number counts millionths of a dollar; for dollars, send \"${units}\""
            ));
        }
    }
}

/// The micro-USD in a text, or the rule that it breaks.
fn dollars_in(amount: Amount<'_>, text: &str) -> Result<i128, String> {
    let parsed = if amount.is_signed {
        Addition::parse(text).map(|it| match it {
            Addition::Money(micro_usd) => (true, i128::from(micro_usd)),
            Addition::Units(units) => (false, i128::from(units)),
        })
    } else {
        // Only a cap could be taken for an addition.
        let text = if amount.limit.is_none() {
            text.trim().trim_start_matches('+')
        } else {
            text
        };
        Cap::parse(text).map(|it| match it {
            Cap::Money(micro_usd) => (true, i128::from(micro_usd)),
            Cap::Units(units) => (false, i128::from(units)),
        })
    };
    match parsed {
        Ok((true, micro_usd)) => Ok(micro_usd),
        // In a budget, "200" is as likely to mean dollars as units.
        Ok((false, units)) => {
            let (sign, size) = (if units < 0 { "-" } else { "" }, units.unsigned_abs());
            Err(format!(
                "must be {units} without quotes for that many units, or \"{sign}${size}\" for dollars"
            ))
        }
        Err(rule @ MoneyError::Negative) if amount.limit.is_none() => Err(format!(
            "{rule}; a charge takes money from the tenant, and a refund gives it back"
        )),
        Err(rule) => Err(rule.to_string()),
    }
}
