//! Amounts of US dollars: exact from what people type to integers, and back.
//!
//! An amount is an integer at a *scale*, the number of decimals that it keeps. Caps count [`MICRO`]-USD, and the ledger
//! [`PICO`]-USD. A price in USD per million units, read at the scale [`MICRO`], is the price of one unit in pico-USD.
//! Nothing is rounded.

/// The scale of millionths of a dollar.
pub const MICRO: u32 = 6;
/// The scale of 10^-12 dollars.
pub const PICO: u32 = 12;

/// Decimals that are written even if they are zero.
const CENTS: usize = 2;
/// A cent in micro-USD.
const CENT: u64 = 10_000;
/// The signs of other money that people may put before or after an amount, in upper case.
#[rustfmt::skip]
const OTHER_CURRENCIES: [&str; 14] = ["€", "£", "¥", "₹", "¢", "EUR", "GBP", "JPY", "CNY", "INR", "CHF", "CAD", "AUD", "CENTS"];
/// The minus signs that people type, and that word processors make of a hyphen.
const MINUS: [char; 3] = ['-', '\u{2212}', '\u{2013}'];
/// Digits between two commas.
const GROUP: usize = 3;

/// Why a text is no amount. Each message continues the name of a field, and says what to write instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MoneyError {
    /// The text is not a number.
    #[error("must be an amount of US dollars, such as 49.99 or $1,000")]
    Malformed,
    /// The text names another currency, or cents.
    #[error("must be in US dollars, such as $49.99; convert it")]
    OtherCurrency,
    /// The text has a minus sign.
    #[error("must not be negative")]
    Negative,
    /// The text has a comma that may stand for the decimal point.
    #[error(
        "must have a point before its decimals, as in 49.99, and commas only between thousands, as in 1,000.50"
    )]
    AmbiguousComma,
    /// A [`Cap`] has no sign of dollars, and is no whole number.
    #[error(
        "must be a whole number of units, such as 2000, or dollars with their sign, such as $49.99"
    )]
    NotWhole,
    /// A [`Cap`] has a plus sign, as if it were added.
    #[error("must be the whole cap, without a plus sign; `weir ctl adjust --add` adds to a cap")]
    Relative,
    /// An [`Addition`] has a sign in a wrong place, or several.
    #[error("must have at most one sign, before the amount, as in -$20")]
    MisplacedSign,
    /// An [`Addition`] does not fit into 64 bits with its sign.
    #[error("has too many digits")]
    TooManyDigits,
    /// The amount is finer than the scale.
    #[error("must have at most {scale} decimals; round it")]
    TooManyDecimals {
        /// The scale.
        scale: u32,
    },
    /// The amount does not fit into 64 bits at the scale.
    #[error("must be at most {}", dollars(u64::MAX.into(), *scale))]
    TooLarge {
        /// The scale.
        scale: u32,
    },
}

/// Reads dollars such as `$49.99`, `49.99 USD`, `1,000.50`, `1_000` or `5e-7`, in units of 10^-`scale` USD.
///
/// # Errors
/// The text is no such amount, or the result would not be exact.
pub fn parse(text: &str, scale: u32) -> Result<u64, MoneyError> {
    let text = text.trim();
    let text = text.strip_prefix('+').unwrap_or(text);
    let text = without_dollars(text);
    if text.starts_with(MINUS) {
        return Err(MoneyError::Negative);
    }
    let upper = text.to_uppercase();
    if OTHER_CURRENCIES
        .iter()
        .any(|it| upper.starts_with(it) || upper.ends_with(it))
    {
        return Err(MoneyError::OtherCurrency);
    }
    let (number, exponent) = match text.split_once(['e', 'E']) {
        Some((number, exponent)) => (number, exponent.parse().or(Err(MoneyError::Malformed))?),
        None => (text, 0i32),
    };
    let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
    check_digits(whole, decimals)?;
    let decimals: String = decimals.chars().filter(char::is_ascii_digit).collect();
    let mut digits: String = whole.chars().filter(char::is_ascii_digit).collect();
    digits.push_str(&decimals);
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return Ok(0);
    }
    let count = |digits: usize| i64::try_from(digits).unwrap_or(i64::MAX);
    let zeros = (i64::from(scale) + i64::from(exponent))
        .saturating_add(count(digits.len() - significant.len()))
        .saturating_sub(count(decimals.len()));
    if zeros < 0 {
        return Err(MoneyError::TooManyDecimals { scale });
    }
    let factor = u32::try_from(zeros)
        .ok()
        .and_then(|zeros| 10u64.checked_pow(zeros));
    (significant.parse::<u64>().ok().zip(factor))
        .and_then(|(number, factor)| number.checked_mul(factor))
        .ok_or(MoneyError::TooLarge { scale })
}

/// A text without the `$`, `US$` or `USD` before or after its number.
fn without_dollars(mut text: &str) -> &str {
    for sign in ["USD", "US$", "$"] {
        let is_sign = |part: &str| part.eq_ignore_ascii_case(sign);
        let before = text.split_at_checked(sign.len()).filter(|it| is_sign(it.0));
        let after = text.split_at_checked(text.len().saturating_sub(sign.len()));
        let rest = before
            .map(|it| it.1)
            .or(after.filter(|it| is_sign(it.1)).map(|it| it.0));
        text = rest.map_or(text, str::trim);
    }
    text
}

/// True if a text says that it is dollars, as `$5` and `5 USD` do. It may be no valid amount.
pub fn names_dollars(text: &str) -> bool {
    text.contains('$') || without_dollars(text.trim()) != text.trim()
}

/// True for a budget in micro-USD that is above 0 and below a cent, and so was probably meant in dollars.
pub fn is_below_a_cent(micro_usd: u64) -> bool {
    (1..CENT).contains(&micro_usd)
}

/// A cap as a person or a program has written it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cap {
    /// A whole number of the limit's units.
    Units(u64),
    /// Dollars, in micro-USD.
    Money(u64),
}

impl Cap {
    /// Reads dollars if the text [names them](names_dollars), and else a whole number such as `2000`, `2_000` or `2,000`.
    ///
    /// # Errors
    /// The text is neither. [`MoneyError::NotWhole`] if it does not look like money.
    pub fn parse(text: &str) -> Result<Cap, MoneyError> {
        if text
            .split(|it: char| it.is_ascii_digit())
            .next()
            .is_some_and(|it| it.contains('+'))
        {
            return Err(MoneyError::Relative);
        }
        if names_dollars(text) {
            return parse(text, MICRO).map(Cap::Money);
        }
        match parse(text, 0) {
            // In much of the world, 2.000 is two thousand.
            Ok(units) if !text.contains('.') => Ok(Cap::Units(units)),
            Err(error @ (MoneyError::Negative | MoneyError::OtherCurrency)) => Err(error),
            Ok(_) | Err(_) => Err(MoneyError::NotWhole),
        }
    }
}

/// What a person or a program adds to a cap. It may be negative.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addition {
    /// A whole number of the limit's units.
    Units(i64),
    /// Dollars, in micro-USD.
    Money(i64),
}

impl Addition {
    /// Reads what [`Cap::parse`] does, with a sign before or after the dollar sign: `-$20`, `$-20`, `+$20` or `-500`.
    ///
    /// # Errors
    /// The text is no such amount.
    pub fn parse(text: &str) -> Result<Addition, MoneyError> {
        let (is_negative, size) = without_sign(text)?;
        match Cap::parse(&size)? {
            Cap::Units(units) => with_sign(is_negative, units).map(Addition::Units),
            Cap::Money(micro_usd) => with_sign(is_negative, micro_usd).map(Addition::Money),
        }
    }
}

/// Like [`parse`], with a sign before or after the dollar sign: `-$20`, `$-20`, `+$20` or `-20`.
///
/// # Errors
/// The text is no such amount, or the result would not be exact.
pub fn parse_signed(text: &str, scale: u32) -> Result<i64, MoneyError> {
    let (is_negative, size) = without_sign(text)?;
    with_sign(is_negative, parse(&size, scale)?)
}

/// Whether an amount is negative, and its text without the sign.
fn without_sign(text: &str) -> Result<(bool, String), MoneyError> {
    let text = text.trim();
    let is_sign = |it: char| it == '+' || MINUS.contains(&it);
    let number_at = text.find(|it: char| it.is_ascii_digit() || it == '.');
    let (before, number) = text.split_at(number_at.unwrap_or(text.len()));
    // Accountants write a negative amount in parentheses, or with the sign after it.
    if before.matches(is_sign).count() > 1 || before.contains('(') || number.ends_with(is_sign) {
        return Err(MoneyError::MisplacedSign);
    }
    let size = before.replace(is_sign, "") + number;
    Ok((before.contains(MINUS), size.trim().to_owned()))
}

fn with_sign(is_negative: bool, size: u64) -> Result<i64, MoneyError> {
    let size = i64::try_from(size).or(Err(MoneyError::TooManyDigits))?;
    Ok(if is_negative {
        size.saturating_neg()
    } else {
        size
    })
}

/// A warning about an amount such as `$1.000`, which is one dollar here, but a thousand in much of the world.
pub fn thousands_slip(text: &str) -> Option<String> {
    let (is_negative, size) = without_sign(text).ok()?;
    let sign = if is_negative { "-" } else { "" };
    let (whole, decimals) = without_dollars(&size).split_once('.')?;
    let is_like_thousands = (1..=GROUP).contains(&whole.len())
        && !whole.starts_with('0')
        && decimals.len() == GROUP
        && decimals.ends_with('0');
    is_like_thousands.then(|| {
        format!(
            "{text:?} has a decimal point; if it separates thousands, write \"{sign}${whole}{decimals}\""
        )
    })
}

/// Checks the digits before and after the point, with their separators.
fn check_digits(whole: &str, decimals: &str) -> Result<(), MoneyError> {
    let are_digits = |run: &str| !run.is_empty() && run.bytes().all(|it| it.is_ascii_digit());
    let is_part = |part: &str| part.is_empty() || part.split([',', '_']).all(are_digits);
    if !is_part(whole) || !is_part(decimals) || (whole.is_empty() && decimals.is_empty()) {
        return Err(MoneyError::Malformed);
    }
    let is_grouped = whole.split_once(',').is_none_or(|(first, rest)| {
        let mut groups = rest.split(',');
        first.len() <= GROUP
            && !first.starts_with('0')
            && !whole.contains('_')
            && groups.all(|group| group.len() == GROUP)
    });
    if is_grouped && !decimals.contains(',') {
        Ok(())
    } else {
        Err(MoneyError::AmbiguousComma)
    }
}

/// An amount in units of 10^-`scale` USD as a plain number, such as `1000.50` or `0.075`: exact, with at least two
/// decimals.
pub fn decimal(amount: u128, scale: u32) -> String {
    let scale = scale as usize;
    let digits = format!("{amount:0>width$}", width = scale + 1);
    let (whole, decimals) = digits.split_at(digits.len() - scale);
    format!("{whole}.{:0<CENTS$}", decimals.trim_end_matches('0'))
}

/// Like [`decimal`], for people: `$1,000.50`.
pub fn dollars(amount: u128, scale: u32) -> String {
    let mut text = decimal(amount, scale);
    let point = text.find('.').unwrap_or(0);
    for at in (1..=point).rev().step_by(GROUP).skip(1) {
        text.insert(at, ',');
    }
    format!("${text}")
}

/// Micro-USD as [`dollars`].
pub fn micro_usd(amount: u64) -> String {
    dollars(amount.into(), MICRO)
}

/// Like [`micro_usd`], with a minus sign before a negative amount: `-$20.00`.
pub fn signed_micro_usd(amount: i64) -> String {
    let sign = if amount < 0 { "-" } else { "" };
    format!("{sign}{}", micro_usd(amount.unsigned_abs()))
}

/// Pico-USD as [`dollars`].
pub fn pico_usd(amount: u128) -> String {
    dollars(amount, PICO)
}
