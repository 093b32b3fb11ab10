//! Prices a call, and says what a policy counts of it.
//!
//! `known` merges what the response and the caller say of the use, and `rates` finds the prices that hold for it. Only the
//! known use is priced here. The rules add their estimate for each priced dimension that [`Billed::actual`] lacks.

mod known;
mod rates;

use crate::limits::{BYTES_PER_TOKEN, STATED_COST_TOLERANCE};
use crate::{Ended, Ending, Kind, Tier, json};
use known::{Known, Names};
use rates::Rates;
use weir_admission::limits::{DIMENSIONS_MAX, UNITS_MAX};
use weir_admission::{
    Amounts, Billing, DimensionName, EstimateCause, PriceDetails, UnitPrices, Verdict,
};

/// The prices of one call.
#[derive(Clone, Copy, Debug)]
pub struct Pricing<'a> {
    /// The price of one unit of each dimension, in pico-USD.
    pub plain: &'a UnitPrices,
    /// What else the call's entry says.
    pub details: Option<&'a PriceDetails>,
    /// True if a cost that the response states replaces the computed one.
    pub use_stated_cost: bool,
    /// The day on which the call started, in days since the Unix epoch, in UTC.
    pub day: u32,
    /// True if these may be the prices of another model than the one that has answered.
    pub is_doubtful: bool,
    /// The call's usage object as JSON, for the extra prices that have the name of one of its keys.
    pub usage: &'a str,
}

impl Pricing<'_> {
    /// The `stated` use, and the usage's other numbers that are of no known kind and have a price, such as Cohere's `search_units`.
    /// `None` if the entry has no such price.
    fn with_named_use(&self, stated: &Amounts) -> Option<Amounts> {
        let is_own = |name: &str| {
            Kind::from_name(name).is_none() && !DimensionName::OF_PROVIDERS.contains(&name)
        };
        let extra = self.details?.extra.keys();
        let mut names = extra
            .filter(|it| is_own(it.as_str()) && stated.get(it).is_none())
            .peekable();
        let (leaves, _) = names.peek().map(|_| json::leaves(self.usage))?;
        let used = names.filter_map(|name| {
            let leaf = leaves.iter().find(|it| it.place.key == name.as_str())?;
            Some((name.clone(), (leaf.number()?.ceil() as u64).min(UNITS_MAX)))
        });
        let stated = stated.iter().map(|(name, units)| (name.clone(), units));
        Amounts::new(stated.chain(used).collect()).ok()
    }
}

/// What a call has used, and how it is billed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Billed {
    /// The known use in the policy's dimensions.
    pub actual: Amounts,
    /// The price of that use, and what is missing from it.
    pub billing: Billing,
    /// The caller's names that no dimension counts and no price concerns, and `micro_usd` where it follows from prices.
    pub ignored: Vec<DimensionName>,
    /// What the prices do not cover for sure: a key of the usage, a kind of use, `model`, `service_tier`, `long_prompt` or `stated_cost`.
    pub unpriced: Option<String>,
}

/// Bills a call under a policy with these `dimensions`.
///
/// `ended` is what its response says, and `stated` is the caller's own `actual`, which wins. In `stated`, each unit belongs
/// to one name only, so `input_tokens` is without `cache_read`. Without `pricing`, the call has no price.
pub fn bill(
    ended: Option<&Ended>,
    stated: &Amounts,
    dimensions: &[DimensionName],
    pricing: Option<&Pricing<'_>>,
) -> Billed {
    let named = pricing.and_then(|it| it.with_named_use(stated));
    let stated = named.as_ref().unwrap_or(stated);
    let names = Names::new(dimensions, stated);
    let mut known = ended.map_or_else(Known::default, |it| Known::of(it, pricing));
    known.overrule(&names);
    let mut billing = ended.map_or_else(Billing::default, |it| unpriced(it, &known));
    let actual = dimensions.iter().filter_map(|dimension| {
        let units = known.in_dimension(dimension, &names)?;
        Some((dimension.clone(), units.min(UNITS_MAX)))
    });
    let mut list = Vec::with_capacity(dimensions.len());
    list.extend(actual.take(DIMENSIONS_MAX));
    let actual = Amounts::new(list).unwrap_or_default();
    let tier = ended.map_or_else(Tier::default, |it| it.tier);
    let region = ended.map_or_else(Tier::default, |it| it.region);
    let input = known.sum(Kind::Input);
    // The steps say nothing about an input that the caller has replaced.
    let usage = ended.and_then(|it| it.usage.as_ref());
    let steps = usage.and_then(|it| it.step_prompts.filter(|_| it.prompt() == input));
    let prompts = steps.unwrap_or((input, input));
    let rates = pricing.map(|it| Rates::new(it, tier, region, prompts, &names));
    let unpriced = rates.as_ref().and_then(|rates| {
        let call = PricedCall {
            ended,
            names: &names,
            known: &known,
            actual: &actual,
            rates,
        };
        call.price(&mut billing)
    });
    let is_priced = |name: &str| rates.as_ref().is_some_and(|it| it.concerns(name));
    let ignored = stated.iter().map(|it| it.0);
    let ignored = ignored.filter(|it| {
        let is_computed = pricing.is_some() && it.as_str() == DimensionName::MICRO_USD;
        is_computed || (!names.counts(it) && !is_priced(it.as_str()))
    });
    Billed {
        actual,
        billing,
        ignored: ignored.cloned().collect(),
        unpriced,
    }
}

/// What a response tells of the bill, whatever the prices are.
fn unpriced(ended: &Ended, known: &Known) -> Billing {
    let arrived = ended.output_bytes.map(|bytes| {
        let tokens = (bytes / BYTES_PER_TOKEN).max(known.sum(Kind::Output));
        tokens.min(UNITS_MAX)
    });
    let has_output = known.has(Kind::Output);
    let is_complete = known.has(Kind::Input) && has_output;
    let is_told = is_complete && known.is_output_stated;
    let (estimated, is_whole, output) = match ended.ending {
        Ending::Background => (Some(EstimateCause::Background), false, None),
        Ending::Cut | Ending::NoResponse | Ending::MaybeUnserved if is_told => (None, true, None),
        Ending::Served => (None, is_complete, arrived.filter(|_| !has_output)),
        Ending::Cut if known.is_output_stated => (None, false, None),
        Ending::Cut => (Some(EstimateCause::Partial), false, arrived),
        Ending::NoResponse => (Some(EstimateCause::NoResponse), false, arrived),
        Ending::Unserved => (None, true, None),
        Ending::MaybeUnserved => (Some(EstimateCause::Partial), true, None),
    };
    Billing {
        price: None,
        estimated,
        is_whole,
        output,
        is_refused: ended.verdict == Verdict::Overloaded
            && !ended.has_worked()
            && is_whole
            && known.total() == Some(0),
        is_confined: false,
    }
}

/// A call that has prices.
struct PricedCall<'a> {
    ended: Option<&'a Ended>,
    names: &'a Names<'a>,
    known: &'a Known,
    actual: &'a Amounts,
    rates: &'a Rates<'a>,
}

impl PricedCall<'_> {
    /// Enters the price, and returns what is [unpriced](Billed::unpriced).
    fn price(&self, billing: &mut Billing) -> Option<String> {
        let Pricing {
            plain,
            details,
            use_stated_cost,
            ..
        } = *self.rates.pricing;
        let ending = self.ended.map(|it| it.ending);
        let usage = self.ended.and_then(|it| it.usage.as_ref());
        let cost = usage.and_then(|it| it.cost_pico_usd.filter(|_| use_stated_cost));
        if cost.is_some() && ending == Some(Ending::Served) {
            (billing.price, billing.is_whole) = (cost, true);
            return None;
        }
        let is_unserved = matches!(ending, Some(Ending::Unserved | Ending::MaybeUnserved));
        let metered = self.metered();
        let price = metered.saturating_add(self.fees(is_unserved));
        billing.price = Some(price.max(cost.filter(|_| ending == Some(Ending::Cut)).unwrap_or(0)));
        if !is_unserved {
            // An entry may price both tokens and seconds, of which a response reports one.
            let is_by_other_unit = ending == Some(Ending::Served)
                && metered > 0
                && !self.known.has_any_tokens()
                && [Kind::Seconds, Kind::Pages]
                    .into_iter()
                    .any(|it| self.is_paid(it));
            let lacks = |(name, price): (&DimensionName, &u64)| {
                let is_covered = is_by_other_unit && name.counts_tokens();
                *price > 0 && !is_covered && self.actual.get(name).is_none()
            };
            billing.is_whole = (billing.is_whole || is_by_other_unit) && !plain.iter().any(lacks);
            // Without a response or any use, only the rules know whether the call has failed, and they name the cause.
            let is_untold = (self.ended.is_none() && self.names.is_empty())
                && (price == 0 && plain.values().any(|it| *it > 0));
            let may_mark = billing.estimated.is_none() && !is_by_other_unit && !is_untold;
            if may_mark && self.lacks_use(metered) {
                billing.estimated = Some(EstimateCause::NoUsage);
            }
        }
        if price == 0 && is_unserved {
            return None;
        }
        let unpriced = self.unpriced(price).map(str::to_owned);
        if unpriced.is_some()
            || details.is_some_and(|it| it.estimated)
            || self.rates.differs_by_step()
        {
            billing.estimated.get_or_insert(EstimateCause::DefaultPrice);
        }
        unpriced
    }

    /// The first thing about the call for which the computed `price` may be wrong. An entry that is free, or has only a price for
    /// requests, includes all use.
    fn unpriced(&self, price: u64) -> Option<&str> {
        let (rates, usage) = (self.rates, self.ended.and_then(|it| it.usage.as_ref()));
        let stated = usage
            .and_then(|it| it.cost_pico_usd)
            .filter(|_| !rates.pricing.use_stated_cost);
        let is_contradicted =
            stated.is_some_and(|it| it.abs_diff(price) > it / STATED_COST_TOLERANCE);
        let lacks_price = |it: &Kind| match it.is_of_tool() {
            true => !rates.covers(*it),
            false => rates.is_borrowed(*it),
        };
        let mut used = Kind::ALL.into_iter().filter(|it| self.known.units(*it) > 0);
        let doubts = [
            rates.pricing.is_doubtful.then_some("model"),
            is_contradicted.then_some("stated_cost"),
            usage
                .map(|it| it.unknown.as_str())
                .filter(|it| !it.is_empty()),
            used.find(lacks_price).map(Kind::name),
            usage.filter(|it| it.has_unpriced).map(|_| "unpriced"),
            rates.lacks_row().then_some("service_tier"),
            rates.may_lack_surcharge().then_some("long_prompt"),
        ];
        doubts
            .into_iter()
            .flatten()
            .next()
            .filter(|_| rates.is_metered())
    }

    fn is_paid(&self, kind: Kind) -> bool {
        self.known.units(kind) > 0 && self.rates.of(kind) > Some(0)
    }

    /// The price of the known use, without that of requests and tools.
    fn metered(&self) -> u64 {
        let kinds = Kind::ALL.into_iter().filter(|it| !it.is_of_tool());
        let kinds = kinds.map(|it| (self.known.units(it), self.rates.of(it)));
        let own = self.names.own();
        let own = own.map(|(name, units)| (units, self.rates.named(name.as_str())));
        let tokens = (self.known.total().unwrap_or(0), self.rates.tokens);
        sum(kinds.chain(own).chain([tokens]))
    }

    /// The price of the request and its tools.
    fn fees(&self, is_unserved: bool) -> u64 {
        // The rules estimate the requests that a caller leaves out, but only if their price is a plain one.
        let is_ours = match self.ended {
            Some(_) => !is_unserved,
            None => {
                (self.rates.pricing.plain.keys()).all(|it| it.as_str() != DimensionName::REQUESTS)
            }
        };
        let requests = self.known.stated_requests.unwrap_or(is_ours.into());
        let tools = Kind::ALL.into_iter().filter(|it| it.is_of_tool());
        let price = |it| self.rates.of(it).or_else(|| self.rates.stand_in(it));
        let tools = tools.map(|it| (self.known.units(it), price(it)));
        sum(tools.chain([(requests, self.rates.requests)]))
    }

    /// True if the entry prices a use that is unknown. The rules see that only if the call's cost names the dimension.
    fn lacks_use(&self, metered: u64) -> bool {
        let (known, rates) = (self.known, self.rates);
        let is_unknown = |root: Kind| !known.has(root) && rates.is_paid_within(root);
        let lacks_tokens = is_unknown(Kind::Input)
            || is_unknown(Kind::Output)
            || (known.total().is_none() && rates.tokens > Some(0));
        // A caller may leave out a dimension that its call does not have.
        if lacks_tokens && self.ended.is_some() {
            return true;
        }
        if metered > 0 || !rates.is_metered() {
            return false;
        }
        let mut used = Kind::ALL.into_iter().filter(|it| known.units(*it) > 0);
        let is_unpriced =
            |it: Kind| !(rates.covers(it) || (it.is_tokens() && rates.tokens.is_some()));
        let is_silent = self.ended.is_some_and(|it| it.usage.is_none()) && self.names.is_empty();
        is_silent
            || is_unknown(Kind::Seconds)
            || is_unknown(Kind::Pages)
            || used.any(is_unpriced)
            || (lacks_tokens && known.total() > Some(0))
    }
}

/// Adds up units times their price. The sum saturates at 18 million dollars.
fn sum(parts: impl Iterator<Item = (u64, Option<u64>)>) -> u64 {
    let prices = parts.map(|(units, price)| units.saturating_mul(price.unwrap_or(0)));
    prices.fold(0, u64::saturating_add)
}
