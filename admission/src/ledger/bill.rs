//! The price of one call.

use crate::encoding::codec::canonical;
use crate::estimate::Bounds;
use crate::meters::Dimensions;
use crate::planted::Bug;
use crate::types::units::Units;
use crate::{
    Amounts, Booked, DimensionName, EstimateCause, Forecast, KnownEnd, LabelValue, Labels, Policy,
    Refusal, Rules, UnitPrices,
};

/// The prices of one call, as of its grant: a later policy does not change what a running call costs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Bill {
    /// The call's value of the priced label.
    pub(super) value: Option<LabelValue>,
    /// The call's value of the policy's `ledger_label`.
    pub(super) label: Option<LabelValue>,
    lines: Vec<Line>,
    /// True if the entry has more than plain prices, or they are those of another entry.
    is_approximate: bool,
    /// True if the entry has details, and any price above 0.
    has_other_prices: bool,
}

/// One priced dimension.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Line {
    dimension: DimensionName,
    /// The price of one unit, in pico-USD.
    price: u64,
    /// The units that the call was charged.
    units: u64,
}

canonical!(Bill { value, lines; V5: is_approximate, has_other_prices, label });
canonical!(Line {
    dimension,
    price,
    units
});

impl Policy {
    /// The units of `micro_usd` that a [report](crate::Report) with these labels and this use is charged by the plain prices;
    /// `None` without prices.
    pub fn reported_micro_usd(&self, labels: &Labels, actual: &Amounts) -> Option<u64> {
        let bill = Bill::of_ungated(self, labels, |it| actual.get(it), Rules::NEWEST)?;
        Some(bill.price(|dimension| actual.get(dimension)).micro_usd())
    }
}

impl Bill {
    /// The bill of a call with these labels, without units; `None` if the policy has no prices, or the call is free.
    ///
    /// # Errors
    /// [`Refusal::PriceUnknown`]: a call that is not priced would pass every budget.
    pub(crate) fn of(
        policy: &Policy,
        labels: &Labels,
        rules: Rules,
    ) -> Result<Option<Bill>, Refusal> {
        let Some(label) = policy.priced_label() else {
            return Ok(None);
        };
        if rules.tells_estimates_apart() && policy.is_free_call(labels) {
            return Ok(None);
        }
        let value = labels.get(label);
        let bill = if rules.matches_patterns() {
            let entry =
                policy.price_entry_at(policy.upstream_of(labels), value.map(LabelValue::as_str));
            entry.map(|entry| Bill {
                is_approximate: entry.details.is_some() || policy.use_stated_cost,
                has_other_prices: entry.details.is_some() && !entry.is_free(),
                ..Bill::new(policy, labels, entry.plain)
            })
        } else {
            let prices = policy.prices.get(label).and_then(|by_value| {
                let own = value.and_then(|value| by_value.get(value));
                own.or_else(|| by_value.get(LabelValue::OTHERS))
            });
            prices.map(|prices| Bill::new(policy, labels, prices))
        };
        bill.map(Some).ok_or_else(|| Refusal::PriceUnknown {
            label: label.clone(),
            value: value.cloned(),
        })
    }

    /// The bill of a call that was sent already, and so cannot be refused. If its label has no price, it gets the
    /// prices at which its use costs most.
    pub(crate) fn of_ungated(
        policy: &Policy,
        labels: &Labels,
        used: impl Fn(&DimensionName) -> Option<u64>,
        rules: Rules,
    ) -> Option<Bill> {
        Bill::of(policy, labels, rules).unwrap_or_else(|_| {
            let tables = policy.price_tables().flat_map(|it| it.prices.values());
            let entries = tables.flat_map(|by_value| by_value.values());
            let cost = |prices: &&UnitPrices| {
                let each = prices
                    .iter()
                    .map(|(dimension, price)| price.saturating_mul(used(dimension).unwrap_or(0)));
                each.fold(0, u64::saturating_add)
            };
            Some(Bill {
                is_approximate: rules.tells_estimates_apart(),
                ..Bill::new(policy, labels, entries.max_by_key(cost)?)
            })
        })
    }

    /// A bill that only names the row of the ledger for these labels.
    pub(crate) fn without_prices(policy: &Policy, labels: &Labels) -> Bill {
        Bill::new(policy, labels, &UnitPrices::new())
    }

    fn new(policy: &Policy, labels: &Labels, prices: &UnitPrices) -> Bill {
        let value_of = |label| labels.get(label).cloned();
        let lines = prices.iter().map(|(dimension, price)| Line {
            dimension: dimension.clone(),
            price: *price,
            units: 0,
        });
        Bill {
            value: policy.priced_label().and_then(value_of),
            label: policy.ledger_label.as_ref().and_then(value_of),
            lines: lines.collect(),
            is_approximate: false,
            has_other_prices: false,
        }
    }

    /// True if the plain prices may not be what the call costs.
    pub(crate) fn is_approximate(&self) -> bool {
        self.is_approximate
    }

    /// What to book for a call with this forecast and this end.
    pub(crate) fn booked(&self, forecast: &Forecast, end: &KnownEnd<'_>) -> Booked {
        let plain = self.lines.iter().map(|it| (&it.dimension, it.price));
        let mut booked = forecast.book(plain, end);
        if booked.estimated.is_some() && Bug::ReservationSettled.is_planted() {
            booked = self.price(|dimension| end.actual.get(dimension));
            booked.estimated = None;
        }
        if self.is_approximate && end.billing.price.is_none() && end.is_billed() {
            booked.estimated.get_or_insert(EstimateCause::DefaultPrice);
        }
        booked
    }

    /// The price of what a call with this forecast is expected to use.
    pub(crate) fn expected(&self, forecast: &Forecast) -> Booked {
        self.price(|dimension| Some(forecast.get(dimension).map_or(0, |it| it.estimate)))
    }

    /// The call's value of the priced label.
    pub(crate) fn value(&self) -> Option<&LabelValue> {
        self.value.as_ref()
    }

    /// True if nothing that the call can use has a price.
    pub(crate) fn is_free(&self) -> bool {
        !self.has_other_prices && self.lines.iter().all(|line| line.price == 0)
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

    /// The price of a use by the plain prices. Where that is unknown, the charge stands for it.
    pub(crate) fn price(&self, used: impl Fn(&DimensionName) -> Option<u64>) -> Booked {
        let mut price = Booked::default();
        for line in &self.lines {
            let used = used(&line.dimension);
            if used.is_none() && line.units > 0 && line.price > 0 {
                price.estimated = Some(EstimateCause::NoUsage);
            }
            price.pico_usd = price
                .pico_usd
                .saturating_add(line.price.saturating_mul(used.unwrap_or(line.units)));
        }
        price
    }

    /// Some bounds with what they cost by this bill. Both are the same if the cost `is_exact`.
    #[inline]
    pub(crate) fn priced(
        &self,
        bounds: &Bounds,
        dimensions: &Dimensions,
        is_exact: bool,
    ) -> Bounds {
        let priced = |units: &Units| {
            let price = self.price(|dimension| Some(dimensions.units_of(units, dimension)));
            // A call that names its use only afterwards must not pass a budget that is spent.
            dimensions.with_money(units, price.micro_usd().max(u64::from(!self.is_free())))
        };
        let lower = priced(&bounds.lower);
        let upper = if is_exact {
            lower
        } else {
            priced(&bounds.upper)
        };
        Bounds { lower, upper }
    }
}
