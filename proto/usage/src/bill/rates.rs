//! The prices of an entry that hold for one call.

use super::Pricing;
use super::known::Names;
use crate::kind::ByKind;
use crate::limits::USUAL_PROMPT_MAX;
use crate::{Kind, Tier};
use weir_admission::{DimensionName, UnitPrices};

/// The kinds of a tool's tokens, each with the kind that is most like it among those of the call's own model.
const STAND_INS: [(Kind, Kind); 2] = [
    (Kind::ImageToolInput, Kind::InputImage),
    (Kind::ImageToolOutput, Kind::OutputImage),
];

/// The kinds for which providers usually have another price than for their parents.
const PRICED_APART: [Kind; 7] = [
    Kind::CacheRead,
    Kind::CacheWrite,
    Kind::CacheWrite1h,
    Kind::CacheReadAudio,
    Kind::InputAudio,
    Kind::OutputAudio,
    Kind::OutputImage,
];

/// The price of one unit of each kind, in pico-USD. `None` stands for no price, which is not the same as a price of 0.
pub(super) struct Rates<'a> {
    pub(super) pricing: &'a Pricing<'a>,
    tier: Tier,
    region: Tier,
    /// Tokens of input, cached ones included. Of a call with several steps, those of the longest.
    prompt: u64,
    shortest_prompt: u64,
    kinds: ByKind<Option<u64>>,
    /// True where the price is above 0, and that of a parent.
    is_inherited: ByKind<bool>,
    /// The price of any token, which is added to that of its kind.
    pub(super) tokens: Option<u64>,
    pub(super) requests: Option<u64>,
    /// True if a name that only a caller can state has a price above 0.
    has_others: bool,
}

impl<'a> Rates<'a> {
    pub(super) fn new(
        pricing: &'a Pricing<'a>,
        tier: Tier,
        region: Tier,
        (shortest_prompt, prompt): (u64, u64),
        names: &Names<'_>,
    ) -> Rates<'a> {
        let mut rates = Rates {
            pricing,
            tier,
            region,
            prompt,
            shortest_prompt,
            kinds: ByKind::default(),
            is_inherited: ByKind::default(),
            tokens: None,
            requests: None,
            has_others: false,
        };
        tables(pricing, tier, region, prompt).for_each(|it| rates.overlay(it, names));
        for kind in Kind::ALL {
            let inherited = kind.parent().and_then(|it| rates.of(it));
            rates
                .is_inherited
                .set(kind, rates.of(kind).is_none() && inherited > Some(0));
            rates.kinds.set(kind, rates.of(kind).or(inherited));
        }
        rates
    }

    /// Replaces the prices that a `table` names. Reasoning that has cost the same as other output goes on doing so.
    fn overlay(&mut self, table: &UnitPrices, names: &Names<'_>) {
        if self.of(Kind::Reasoning) == self.of(Kind::Output) {
            self.kinds.set(Kind::Reasoning, None);
        }
        for (name, price) in table {
            match name.as_str() {
                DimensionName::TOKENS => self.tokens = Some(*price),
                DimensionName::REQUESTS => self.requests = Some(*price),
                name => match names.kind(name) {
                    Some(kind) => self.kinds.set(kind, Some(*price)),
                    None => self.has_others |= *price > 0,
                },
            }
        }
    }

    /// The price of a kind, or else of its nearest ancestor that has one.
    pub(super) fn of(&self, kind: Kind) -> Option<u64> {
        self.kinds.get(kind)
    }

    /// True if a kind has its parent's price, although it probably costs something else.
    pub(super) fn is_borrowed(&self, kind: Kind) -> bool {
        self.is_inherited.get(kind) && PRICED_APART.contains(&kind)
    }

    /// The price that has exactly this name.
    pub(super) fn named(&self, name: &str) -> Option<u64> {
        let tables = tables(self.pricing, self.tier, self.region, self.prompt);
        let found = tables.flatten().filter(|it| it.0.as_str() == name);
        found.last().map(|it| *it.1)
    }

    /// True if a price applies to what a caller states under this name.
    pub(super) fn concerns(&self, name: &str) -> bool {
        let is_priced = |kind| self.covers(kind) || self.stand_in(kind).is_some();
        Kind::from_name(name).is_some_and(is_priced) || self.named(name).is_some()
    }

    /// True if the entry says what a kind costs. Searches have a price either for each or for the whole prompt.
    pub(super) fn covers(&self, kind: Kind) -> bool {
        const SEARCHES: [Kind; 2] = [Kind::WebSearches, Kind::GroundedPrompts];
        self.of(kind).is_some()
            || (SEARCHES.contains(&kind) && SEARCHES.iter().any(|it| self.of(*it).is_some()))
    }

    /// A guess at the price of a tool's tokens: that of the same tokens at the call's own model.
    pub(super) fn stand_in(&self, kind: Kind) -> Option<u64> {
        let (_, own) = STAND_INS.into_iter().find(|it| it.0 == kind)?;
        let prices = [self.of(own), self.tokens].into_iter().flatten();
        prices.reduce(u64::saturating_add)
    }

    /// True if the call's service tier or region probably has prices that the entry lacks.
    pub(super) fn lacks_row(&self) -> bool {
        let (tier, region) = (&self.tier, &self.region);
        let rows = self.pricing.details.into_iter().flat_map(|it| &it.when);
        let conditions = rows.filter_map(|it| Some(it.service_tier.as_ref()?.as_str()));
        let has_row = |wanted: &Tier| {
            let mut met = conditions.clone().filter(|it| tier.meets(region, it));
            met.any(|condition| Tier::all_in(condition).any(|it| it == *wanted))
        };
        let tier_matters = if tier.name() == Tier::DECISIONS {
            // A model that only makes decisions has no price for output, and needs no row.
            self.is_paid_within(Kind::Output)
        } else {
            !tier.is_standard()
        };
        (tier_matters && !has_row(tier)) || (region.is_one_region() && !has_row(region))
    }

    /// True if the prompt may have a surcharge that the entry is too plain to know of. An imported entry has details.
    pub(super) fn may_lack_surcharge(&self) -> bool {
        let details = self.pricing.details;
        self.prompt > USUAL_PROMPT_MAX
            && details.is_none_or(|it| it.when.is_empty() && it.extra.is_empty())
    }

    /// True if a row for long prompts holds for only some of the call's steps. All of them get its prices.
    pub(super) fn differs_by_step(&self) -> bool {
        let rows = |prompt: u64| tables(self.pricing, self.tier, self.region, prompt).count();
        self.shortest_prompt < self.prompt && rows(self.shortest_prompt) < rows(self.prompt)
    }

    /// True if a kind or one of its descendants costs anything.
    pub(super) fn is_paid_within(&self, whole: Kind) -> bool {
        (self.kinds.iter()).any(|(kind, price)| price > Some(0) && kind.is_within(whole))
    }

    /// True if anything but the request costs something.
    pub(super) fn is_metered(&self) -> bool {
        self.has_others || self.tokens > Some(0) || self.kinds.iter().any(|it| it.1 > Some(0))
    }
}

/// The entry's prices in the order in which they replace each other, without the rows whose conditions do not hold.
fn tables<'a>(
    pricing: &Pricing<'a>,
    tier: Tier,
    region: Tier,
    prompt: u64,
) -> impl Iterator<Item = &'a UnitPrices> + use<'a> {
    let (details, day) = (pricing.details, pricing.day);
    let rows = details.into_iter().flat_map(|it| &it.when);
    let rows = rows.filter(move |row| {
        row.above_input_tokens.is_none_or(|it| prompt > it)
            && row.from_day.is_none_or(|it| day >= it)
            && (row.service_tier.as_ref()).is_none_or(|it| tier.meets(&region, it.as_str()))
    });
    let unconditional = std::iter::once(pricing.plain).chain(details.map(|it| &it.extra));
    unconditional.chain(rows.map(|it| &it.prices))
}
