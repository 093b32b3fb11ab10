//! The price of one call.

use crate::encoding::codec::canonical;
use crate::limits::UNITS_MAX;
use crate::{Amounts, DimensionName, LabelValue, Labels, Policy, Refusal};
use std::collections::BTreeMap;

const PICO_PER_MICRO: u64 = 1_000_000;

/// The prices of one call, as of its grant: a later policy does not change what a running call costs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Bill {
    /// The call's value of the priced label.
    pub(super) value: Option<LabelValue>,
    lines: Vec<Line>,
}

/// One priced dimension.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Line {
    dimension: DimensionName,
    /// The price of one unit, in pico-USD.
    price: u64,
    /// The units that the call was charged, which stand until it reports its use.
    units: u64,
}

canonical!(Bill { value, lines });
canonical!(Line {
    dimension,
    price,
    units
});

/// The price of one call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Price {
    /// Saturates at 18 million dollars.
    pub(crate) pico_usd: u64,
    /// True if the use of a priced dimension was not reported.
    pub(crate) is_estimate: bool,
}

impl Price {
    /// Rounded up, as limits count it.
    pub(crate) fn micro_usd(self) -> u64 {
        self.pico_usd.div_ceil(PICO_PER_MICRO).min(UNITS_MAX)
    }
}

impl Policy {
    /// The units of `micro_usd` that a [report](crate::Report) with these labels and this use is charged; `None` without
    /// prices.
    pub fn reported_micro_usd(&self, labels: &Labels, actual: &Amounts) -> Option<u64> {
        let bill = Bill::of_ungated(self, labels, actual)?;
        Some(bill.price(|dimension| actual.get(dimension)).micro_usd())
    }
}

impl Bill {
    /// The bill of a call with these labels, without units; `None` if the policy has no prices.
    ///
    /// # Errors
    /// [`Refusal::PriceUnknown`]: a call that is not priced would pass every budget.
    pub(crate) fn of(policy: &Policy, labels: &Labels) -> Result<Option<Bill>, Refusal> {
        let Some((label, by_value)) = policy.prices.first_key_value() else {
            return Ok(None);
        };
        let value = labels.get(label);
        match value
            .and_then(|value| by_value.get(value))
            .or_else(|| by_value.get(LabelValue::OTHERS))
        {
            Some(prices) => Ok(Some(Bill::new(value, prices))),
            None => Err(Refusal::PriceUnknown {
                label: label.clone(),
                value: value.cloned(),
            }),
        }
    }

    /// The bill of a call that was sent already, and so cannot be refused. If its label has no price, it gets the
    /// prices at which its use costs most.
    pub(crate) fn of_ungated(policy: &Policy, labels: &Labels, actual: &Amounts) -> Option<Bill> {
        Bill::of(policy, labels).unwrap_or_else(|_| {
            let (label, by_value) = policy.prices.first_key_value()?;
            let cost = |prices: &&BTreeMap<DimensionName, u64>| {
                let each = prices.iter().map(|(dimension, price)| {
                    price.saturating_mul(actual.get(dimension).unwrap_or(0))
                });
                each.fold(0, u64::saturating_add)
            };
            Some(Bill::new(
                labels.get(label),
                by_value.values().max_by_key(cost)?,
            ))
        })
    }

    fn new(value: Option<&LabelValue>, prices: &BTreeMap<DimensionName, u64>) -> Bill {
        let lines = prices.iter().map(|(dimension, price)| Line {
            dimension: dimension.clone(),
            price: *price,
            units: 0,
        });
        Bill {
            value: value.cloned(),
            lines: lines.collect(),
        }
    }

    /// The call's value of the priced label.
    pub(crate) fn value(&self) -> Option<&LabelValue> {
        self.value.as_ref()
    }

    /// True if nothing that the call can use has a price.
    pub(crate) fn is_free(&self) -> bool {
        self.lines.iter().all(|line| line.price == 0)
    }

    /// True if this dimension is not free.
    pub(crate) fn has_price(&self, dimension: &DimensionName) -> bool {
        self.lines
            .iter()
            .any(|line| line.price > 0 && line.dimension == *dimension)
    }

    /// Notes what the call is charged in each dimension.
    pub(crate) fn charge(&mut self, units: impl Fn(&DimensionName) -> u64) {
        for line in &mut self.lines {
            line.units = units(&line.dimension);
        }
    }

    /// The units that the call was charged in each priced dimension, even one that a later policy lacks.
    pub(crate) fn charged(&self) -> impl Iterator<Item = (&DimensionName, u64)> {
        self.lines.iter().map(|line| (&line.dimension, line.units))
    }

    /// The price of a use. Where that is unknown, the charge stands for it.
    pub(crate) fn price(&self, used: impl Fn(&DimensionName) -> Option<u64>) -> Price {
        let mut price = Price {
            pico_usd: 0,
            is_estimate: false,
        };
        for line in &self.lines {
            let used = used(&line.dimension);
            price.is_estimate |= used.is_none() && line.units > 0 && line.price > 0;
            price.pico_usd = price
                .pico_usd
                .saturating_add(line.price.saturating_mul(used.unwrap_or(line.units)));
        }
        price
    }
}
