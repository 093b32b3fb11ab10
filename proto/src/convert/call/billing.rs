//! Conversion of the rules by which the holder of a prepaid grant bills its calls.

use crate::v1;
use std::collections::BTreeMap;
use weir_admission::lean::IntoTree as _;
use weir_admission::{
    DimensionName, Expected, Forecast, LabelValue, PriceDetails, PriceEntry, PriceRow, UnitPrices,
};

/// How the holder of a prepaid grant bills its calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BillingRules {
    /// The price of each dimension; empty if the calls have no prices.
    pub plain: UnitPrices,
    /// What else their entry says; `None` exactly if the calls have no prices. No row depends on a date.
    pub details: Option<PriceDetails>,
    /// True if a cost that a response states replaces the computed one.
    pub use_stated_cost: bool,
    /// What the grant's mean call is expected to use.
    pub forecast: Forecast,
    /// Unless empty, the model that the prices are for.
    pub model: String,
}

/// The message for a grant whose calls have the prices of `entry`, and start on this `day` since the Unix epoch.
pub fn write(
    entry: Option<PriceEntry<'_>>,
    use_stated_cost: bool,
    day: u32,
    forecast: &Forecast,
) -> v1::BillingRules {
    let expected = forecast.0.iter().map(|it| v1::ExpectedUse {
        dimension: it.dimension.to_string(),
        lower: it.lower,
        estimate: it.estimate,
        is_learned: it.is_learned,
    });
    let details = |it: PriceEntry<'_>| it.details.map(|it| write_details(it, day));
    v1::BillingRules {
        pico_usd: entry.map(|it| write_prices(it.plain)).unwrap_or_default(),
        details: entry.map(|it| details(it).unwrap_or_default()),
        use_stated_cost,
        forecast: expected.collect(),
        model: String::new(),
    }
}

/// The details as they hold on `day`, so that the holder's own clock does not matter.
fn write_details(details: &PriceDetails, day: u32) -> v1::PriceDetails {
    let begun = |row: &&PriceRow| row.from_day.is_none_or(|from| from <= day);
    let rows = details.when.iter().filter(begun).map(|row| v1::PriceRow {
        service_tier: row.service_tier.as_ref().map(ToString::to_string),
        above_input_tokens: row.above_input_tokens,
        from_day: None,
        pico_usd: write_prices(&row.prices),
    });
    v1::PriceDetails {
        estimated: details.estimated,
        extra_pico_usd: write_prices(&details.extra),
        when: rows.collect(),
    }
}

fn write_prices(prices: &UnitPrices) -> BTreeMap<String, u64> {
    let named = prices.iter().map(|(it, price)| (it.to_string(), *price));
    named.into_tree()
}

/// Reverses [`write()`]. What has an invalid name is left out, since no call can have used it.
pub fn read(message: &v1::BillingRules) -> BillingRules {
    let expected = message.forecast.iter().filter_map(|it| {
        Some(Expected {
            dimension: DimensionName::new(&it.dimension).ok()?,
            lower: it.lower,
            estimate: it.estimate,
            is_open: it.estimate > it.lower,
            upper: 0,
            is_learned: it.is_learned,
        })
    });
    BillingRules {
        plain: read_prices(&message.pico_usd),
        details: message.details.as_ref().map(read_details),
        use_stated_cost: message.use_stated_cost,
        forecast: Forecast(expected.collect()),
        model: message.model.clone(),
    }
}

fn read_details(details: &v1::PriceDetails) -> PriceDetails {
    let rows = details.when.iter().filter_map(|row| {
        let tier = row.service_tier.as_deref().map(LabelValue::new);
        Some(PriceRow {
            service_tier: tier.transpose().ok()?,
            above_input_tokens: row.above_input_tokens,
            from_day: row.from_day,
            prices: read_prices(&row.pico_usd),
        })
    });
    PriceDetails {
        estimated: details.estimated,
        extra: read_prices(&details.extra_pico_usd),
        when: rows.collect(),
    }
}

fn read_prices(prices: &BTreeMap<String, u64>) -> UnitPrices {
    let named = |(name, price): (&String, &u64)| Some((DimensionName::new(name).ok()?, *price));
    prices.iter().filter_map(named).into_tree()
}
