//! The provider's prices, once as its own price list and once as an operator writes them into a policy.
//!
//! All are pico-USD for one unit, and none is a whole number of micro-dollars, so that a rounding shows.

use super::Setting;
use crate::mix::{self, AMPLE, AMPLE_SLOTS};
use crate::sim::EPOCH_S;
use std::collections::BTreeMap;
use weir_proto::v1;

/// The limit on each tenant's money.
pub(crate) const BUDGET: &str = "budget";
/// The limit on each tenant's requests.
pub(crate) const CALLS: &str = "calls";
/// The one priority.
pub(super) const PRIORITY: &str = "normal";
/// A prompt with more tokens than this is dearer.
pub(super) const LONG_PROMPT: u64 = 200_000;

/// The day of every run, in the middle of a month. No wall clock is wrong by ten days.
const TODAY: u32 = (EPOCH_S / 86_400) as u32;

/// The price of each kind of use.
#[derive(Clone, Copy)]
pub(super) struct Tariff {
    pub(super) input: u64,
    pub(super) cache_read: u64,
    pub(super) cache_write: u64,
    pub(super) cache_write_1h: u64,
    pub(super) input_audio: u64,
    pub(super) output: u64,
    pub(super) output_audio: u64,
    pub(super) search: u64,
}

impl Tariff {
    /// One in which the kinds of input, and those of output, cost the same.
    const fn flat(input: u64, cache_read: u64, output: u64) -> Tariff {
        Tariff {
            input,
            cache_read,
            cache_write: input,
            cache_write_1h: input,
            input_audio: input,
            output,
            output_audio: output,
            search: 0,
        }
    }
}

const CHAT: Tariff = Tariff {
    input_audio: 40_000_001,
    output_audio: 80_000_003,
    ..Tariff::flat(1_250_003, 125_001, 10_000_007)
};
const CHAT_FLEX: Tariff = Tariff {
    input: 625_001,
    cache_read: 62_501,
    output: 5_000_003,
    ..CHAT
};
const SONNET: Tariff = Tariff {
    cache_write: 3_750_001,
    cache_write_1h: 6_000_011,
    search: 10_000_000_019,
    ..Tariff::flat(3_000_001, 300_007, 15_000_013)
};
const SONNET_LONG: Tariff = Tariff {
    input: 6_000_001,
    cache_read: 600_011,
    cache_write: 7_500_013,
    cache_write_1h: 12_000_017,
    output: 22_500_019,
    ..SONNET
};
const FLASH_BEFORE: Tariff = Tariff {
    input_audio: 1_000_003,
    ..Tariff::flat(300_017, 30_011, 2_500_009)
};
const FLASH: Tariff = Tariff {
    output: 2_000_003,
    ..FLASH_BEFORE
};
const FLASH_LATER: Tariff = Tariff {
    input: 900_001,
    ..FLASH
};
const NOVA: Tariff = Tariff::flat(800_011, 200_003, 3_200_003);
const GUESS: Tariff = Tariff::flat(15_000_017, 1_500_007, 75_000_007);

/// A model as a request names it. Each finds its prices in another way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Model {
    /// Without the date at its end. It has audio, and a cheaper service tier.
    Chat,
    /// By an alias of that one.
    Deployment,
    /// By a pattern. It has two kinds of writes to the cache, searches, and dearer long prompts.
    Sonnet,
    /// By its name. Its prices have changed, and will again.
    Flash,
    /// By its name, with plain prices only.
    Nova,
    /// Not at all, so the policy's guess applies. The provider happens to have the same prices.
    Unlisted,
    /// By the name in the response, which is that of [`Model::Flash`].
    Renamed,
}

impl Model {
    /// Every model.
    pub(super) const ALL: [Model; 7] = [
        Model::Chat,
        Model::Deployment,
        Model::Sonnet,
        Model::Flash,
        Model::Nova,
        Model::Unlisted,
        Model::Renamed,
    ];

    /// Its name in a request, and that in a response.
    pub(super) fn names(self) -> (&'static str, &'static str) {
        match self {
            Model::Chat => ("chat-large-2026-08-07", "chat-large-2026-08-07"),
            Model::Deployment => ("support-bot", "chat-large-2026-08-07"),
            Model::Sonnet => ("sonnet-4-5", "sonnet-4-5-20250929"),
            Model::Flash => ("flash", "flash"),
            Model::Nova => ("nova", "nova"),
            Model::Unlisted => ("brand-new", "brand-new"),
            Model::Renamed => ("latest", "models/flash"),
        }
    }

    /// The plain prices that the policy has for its request.
    pub(super) fn listed(self) -> Tariff {
        match self {
            Model::Chat | Model::Deployment => CHAT,
            Model::Sonnet => SONNET,
            Model::Flash => FLASH_BEFORE,
            Model::Nova => NOVA,
            Model::Unlisted | Model::Renamed => GUESS,
        }
    }

    /// What the provider bills today for a prompt of so many tokens.
    pub(super) fn billed(self, prompt: u64, is_flex: bool) -> Tariff {
        match self {
            Model::Chat | Model::Deployment if is_flex => CHAT_FLEX,
            Model::Sonnet if prompt > LONG_PROMPT => SONNET_LONG,
            Model::Flash | Model::Renamed => FLASH,
            Model::Chat | Model::Deployment | Model::Sonnet | Model::Nova | Model::Unlisted => {
                self.listed()
            }
        }
    }
}

/// The target's policy, with all plain prices multiplied by `factor`, and `raise` micro-USD more in each budget. No limit
/// ever binds.
pub(super) fn policy(setting: &Setting, factor: u64, raise: u64) -> v1::Policy {
    let monthly = |name: &str, dimension: &str| v1::ScopedLimit {
        name: name.into(),
        dimension: dimension.into(),
        cap: AMPLE,
        kind: v1::ScopedKind::Fixed.into(),
        calendar: v1::CalendarUnit::Month.into(),
        each: Some("tenant".into()),
        ..v1::ScopedLimit::default()
    };
    let mut budget = monthly(BUDGET, "micro_usd");
    budget.cap += raise;
    if setting.mix.credit {
        budget.calendar = v1::CalendarUnit::Never.into();
    }
    let mut policy = v1::Policy {
        limits: vec![v1::Limit {
            name: "rpm".into(),
            dimension: "requests".into(),
            cap: 600_000,
            per_us: 60_000_000,
            kind: v1::LimitKind::Sliding.into(),
            enforced_by: v1::EnforcedBy::Provider.into(),
            ..v1::Limit::default()
        }],
        priorities: vec![v1::Priority {
            name: PRIORITY.into(),
            weight: 1,
        }],
        hold_max_us: Some(10_000),
        ..v1::Policy::default()
    };
    let entries = if setting.is_at_level_4 {
        policy.estimate = v1::Estimate::Reserve.into();
        Model::ALL.map(|it| (it.names().0, it.listed())).to_vec()
    } else {
        budget.estimate = v1::Estimate::Reserve.into();
        policy.price_details = details();
        policy.price_aliases = [("support-bot".into(), "chat-large".into())].into();
        let named = [
            ("chat-large", CHAT),
            ("sonnet-4-5*", SONNET),
            ("nova", NOVA),
        ];
        [&named[..], &[("flash", FLASH_BEFORE), ("*", GUESS)]].concat()
    };
    let values = entries.into_iter().map(|(name, tariff)| {
        let mut pico_usd = plain(tariff);
        pico_usd.values_mut().for_each(|price| *price *= factor);
        (name.to_owned(), v1::UnitPrices { pico_usd })
    });
    let values = values.collect();
    policy.prices = [("model".into(), v1::LabelPrices { values })].into();
    policy.scoped_limits = vec![budget, monthly(CALLS, "requests")];
    if setting.mix.slots {
        policy.scoped_limits.push(v1::ScopedLimit {
            only: mix::only("model", &[Model::Flash, Model::Nova].map(|it| it.names().0)),
            ..mix::slots(AMPLE_SLOTS)
        });
    }
    policy
}

fn by_name<const N: usize>(prices: [(&str, u64); N]) -> BTreeMap<String, u64> {
    prices.map(|(name, price)| (name.to_owned(), price)).into()
}

fn plain(tariff: Tariff) -> BTreeMap<String, u64> {
    by_name([
        ("input_tokens", tariff.input),
        ("cache_read", tariff.cache_read),
        ("cache_write", tariff.cache_write),
        ("output_tokens", tariff.output),
    ])
}

fn details() -> BTreeMap<String, v1::PriceDetails> {
    let row = |tariff| v1::PriceRow {
        pico_usd: plain(tariff),
        ..v1::PriceRow::default()
    };
    let entry = |extra_pico_usd, when| v1::PriceDetails {
        estimated: false,
        extra_pico_usd,
        when,
    };
    let flex = v1::PriceRow {
        service_tier: Some("flex".into()),
        ..row(CHAT_FLEX)
    };
    let mut long = v1::PriceRow {
        above_input_tokens: Some(LONG_PROMPT),
        ..row(SONNET_LONG)
    };
    (long.pico_usd).insert("cache_write_1h".into(), SONNET_LONG.cache_write_1h);
    let dated =
        [(TODAY - 10, FLASH), (TODAY + 10, FLASH_LATER)].map(|(day, tariff)| v1::PriceRow {
            from_day: Some(day),
            ..row(tariff)
        });
    let of_chat = by_name([
        ("input_audio", CHAT.input_audio),
        ("output_audio", CHAT.output_audio),
    ]);
    let of_sonnet = by_name([
        ("cache_write_1h", SONNET.cache_write_1h),
        ("web_searches", SONNET.search),
    ]);
    let of_flash = by_name([("input_audio", FLASH.input_audio)]);
    let guess = v1::PriceDetails {
        estimated: true,
        ..v1::PriceDetails::default()
    };
    [
        ("chat-large".into(), entry(of_chat, vec![flex])),
        ("sonnet-4-5*".into(), entry(of_sonnet, vec![long])),
        ("flash".into(), entry(of_flash, dated.into())),
        ("*".into(), guess),
    ]
    .into()
}
