//! Bills the calls of one grant one by one, as the leader bills single calls.

use super::key::Units;
use super::{Costs, End, PrepaidKey};
use crate::Outcome;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_admission::limits::UNITS_MAX;
use weir_admission::{Amounts, Booked, CallOutcome, DimensionName, Expected, Forecast, KnownEnd};
use weir_proto::convert::billing::{self, BillingRules};
use weir_proto::v1::{PrepaidBill, UsageRules};
use weir_usage::Pricing;

/// The prices and the forecast that came with a grant.
#[derive(Debug)]
pub struct Biller {
    /// The dimensions of the policy.
    dimensions: Vec<DimensionName>,
    rules: BillingRules,
}

/// What one call is billed for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallBill {
    /// The call's price, and why that is an estimate. It is the default if the call has no prices.
    pub booked: Booked,
    /// True if the call has prices.
    pub is_priced: bool,
    /// The names in the caller's own use that no limit counts and no price concerns.
    pub ignored: Vec<DimensionName>,
}

impl Biller {
    /// The biller for a grant with these rules; `None` if its cluster prices only sums, as before feature level 5.
    pub fn of(rules: &UsageRules) -> Option<Arc<Biller>> {
        let dimensions = rules.dimensions.iter();
        Some(Arc::new(Biller {
            rules: billing::read(rules.billing.as_ref()?),
            dimensions: dimensions.flat_map(|it| DimensionName::new(it)).collect(),
        }))
    }

    /// The prices of a call whose response names this `model`, and has this `usage`.
    fn pricing<'a>(&'a self, (model, usage): (&str, &'a str)) -> Option<Pricing<'a>> {
        let asked = &self.rules.model;
        Some(Pricing {
            plain: &self.rules.plain,
            details: Some(self.rules.details.as_ref()?),
            use_stated_cost: self.rules.use_stated_cost,
            // The leader has resolved the rows with a date.
            day: 0,
            usage,
            is_doubtful: !asked.is_empty() && !weir_usage::is_same_model(asked, model),
        })
    }

    /// What the grant expects of each call in the dimensions that the policy adds to those of the key.
    fn beyond<'a>(&'a self, key: &'a PrepaidKey) -> impl Iterator<Item = &'a Expected> {
        let all = self.rules.forecast.0.iter();
        all.filter(|it| key.index_of(it.dimension.as_str()).is_none())
    }

    fn forecast_for(&self, key: &PrepaidKey, costs: &Costs) -> Forecast {
        let [cost, cost_max] = [costs.cost, costs.max].map(|it| amounts(key.names().zip(it)));
        let mut forecast = self.rules.forecast.for_call(&cost, &cost_max);
        forecast.0.extend(self.beyond(key).cloned());
        forecast
    }

    /// By the key's dimensions, what calls are expected to use above their lower bounds. `None` if even a served call without a
    /// response needs [`weir_usage::bill`]: it has prices, or kinds of tokens that also count in their sum.
    fn excess_if_simple(&self, key: &PrepaidKey) -> Option<Units> {
        let named = |name: &str| self.dimensions.iter().find(|it| it.as_str() == name);
        let is_no_part =
            |it: &DimensionName| !it.counts_tokens() || it.as_str() == DimensionName::TOKENS;
        let is_simple =
            self.rules.details.is_none() && key.names().all(|it| named(it).is_some_and(is_no_part));
        let mut excess = Units::default();
        for it in &self.rules.forecast.0 {
            if let Some(slot) =
                (key.index_of(it.dimension.as_str())).and_then(|at| excess.get_mut(at))
            {
                *slot = it.estimate.saturating_sub(it.lower);
            }
        }
        is_simple.then_some(excess)
    }
}

/// Valid units as amounts.
fn amounts<'a>(units: impl Iterator<Item = (&'a str, u64)>) -> Amounts {
    let named = units.filter_map(|(name, units)| Some((DimensionName::new(name).ok()?, units)));
    Amounts::new(named.collect()).unwrap_or_default()
}

/// The totals of a grant's ended calls.
pub(super) struct Bill {
    biller: Arc<Biller>,
    totals: PrepaidBill,
    /// Set if served calls without a response can be added up without an allocation.
    excess: Option<Units>,
    /// The number of such calls, and what our limits count of them, by the key's dimensions.
    simple_calls: u64,
    simple_use: Units,
}

impl Bill {
    pub(super) fn new(biller: Arc<Biller>, key: &PrepaidKey) -> Bill {
        Bill {
            excess: biller.excess_if_simple(key),
            biller,
            totals: PrepaidBill::default(),
            simple_calls: 0,
            simple_use: Units::default(),
        }
    }

    /// Adds a call that has ended, and completes its use from its response. `None` if there is nothing to tell its caller.
    #[inline]
    pub(super) fn add(
        &mut self,
        key: &PrepaidKey,
        costs: &Costs,
        end: &mut End,
    ) -> Option<CallBill> {
        let outcome = match end.outcome {
            Outcome::Ok => CallOutcome::Ok,
            Outcome::Failed => CallOutcome::Failed,
            // The provider bills what it has generated before its refusal.
            Outcome::Throttled { .. } if end.ended.as_ref().is_some_and(|it| it.has_worked()) => {
                CallOutcome::Failed
            }
            Outcome::Throttled { .. } => CallOutcome::Throttled { retry_after: 0 },
            Outcome::NotSent => return None,
        };
        let is_simple = outcome == CallOutcome::Ok && end.ended.is_none() && end.used.is_plain();
        let Some(excess) = self.excess.as_ref().filter(|_| is_simple) else {
            return Some(self.add_billed(key, costs, outcome, end));
        };
        let call = costs.pairs().zip(excess).zip(end.used.known());
        for (sum, (((cost, max), excess), known)) in self.simple_use.iter_mut().zip(call) {
            *sum = sum.saturating_add(known.unwrap_or(cost.saturating_add(*excess).min(max)));
        }
        self.simple_calls += 1;
        None
    }

    fn add_billed(
        &mut self,
        key: &PrepaidKey,
        costs: &Costs,
        outcome: CallOutcome,
        end: &mut End,
    ) -> CallBill {
        let (biller, totals) = (&*self.biller, &mut self.totals);
        let stated = end.used.to_map(key);
        let stated = amounts(stated.iter().map(|(name, units)| (name.as_str(), *units)));
        let told = end.response.as_ref().map(|it| (&*it.model, &*it.usage));
        let pricing = biller.pricing(told.unwrap_or_default());
        let billed = weir_usage::bill(
            end.ended.as_deref(),
            &stated,
            &biller.dimensions,
            pricing.as_ref(),
        );
        end.used.replace(key, &billed.actual);
        let known = KnownEnd {
            outcome,
            actual: &billed.actual,
            billing: billed.billing,
        };
        let forecast = biller.forecast_for(key, costs);
        for dimension in &biller.dimensions {
            if forecast.get(dimension).is_some() || billed.actual.get(dimension).is_some() {
                count(
                    &mut totals.own,
                    dimension.as_str(),
                    forecast.own_use(dimension, &known),
                );
            }
        }
        let plain = biller
            .rules
            .plain
            .iter()
            .map(|(name, price)| (name, *price));
        let booked = pricing.as_ref().map(|_| forecast.book(plain, &known));
        let Booked {
            pico_usd,
            estimated,
        } = booked.unwrap_or_default();
        let sum = match estimated {
            Some(_) => &mut totals.estimated_pico_usd,
            None => &mut totals.settled_pico_usd,
        };
        *sum = sum.saturating_add(pico_usd);
        totals.estimated_calls += u32::from(estimated.is_some());
        CallBill {
            booked: booked.unwrap_or_default(),
            is_priced: booked.is_some(),
            ignored: billed.ignored,
        }
    }

    pub(super) fn totals(&self, key: &PrepaidKey) -> PrepaidBill {
        let mut totals = self.totals.clone();
        if self.simple_calls > 0 {
            for (name, units) in key.names().zip(self.simple_use) {
                count(&mut totals.own, name, units);
            }
            for it in self.biller.beyond(key) {
                let units = it.estimate.saturating_mul(self.simple_calls);
                count(&mut totals.own, it.dimension.as_str(), units);
            }
        }
        if self.biller.rules.details.is_some() {
            // A budget counts the prices.
            totals.own.remove(DimensionName::MICRO_USD);
        }
        totals
    }
}

fn count(sums: &mut BTreeMap<String, u64>, dimension: &str, units: u64) {
    match sums.get_mut(dimension) {
        Some(sum) => *sum = sum.saturating_add(units).min(UNITS_MAX),
        None => drop(sums.insert(dimension.to_owned(), units.min(UNITS_MAX))),
    }
}
