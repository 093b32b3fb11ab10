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
/// Digits between two commas.
const GROUP: usize = 3;

/// Why a text is no amount. Each message continues the name of a field, and says what to write instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MoneyError {
    /// The text is not a number.
    #[error("must be an amount of US dollars, such as 49.99 or $1,000")]
    Malformed,
    /// The text has a minus sign.
    #[error("must not be negative")]
    Negative,
    /// The text has a comma that may stand for the decimal point.
    #[error(
        "must have a point before its decimals, as in 49.99, and commas only between thousands, as in 1,000.50"
    )]
    AmbiguousComma,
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

/// Reads dollars such as `$49.99`, `1,000.50`, `1_000` or `5e-7`, in units of 10^-`scale` USD.
///
/// # Errors
/// The text is no such amount, or the result would not be exact.
pub fn parse(text: &str, scale: u32) -> Result<u64, MoneyError> {
    let text = text.trim();
    let text = text.strip_prefix('$').map_or(text, str::trim_start);
    if text.starts_with('-') {
        return Err(MoneyError::Negative);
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

/// Pico-USD as [`dollars`].
pub fn pico_usd(amount: u128) -> String {
    dollars(amount, PICO)
}
