//! The prices of a policy by name, as files and plans have them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use weir_admission::lean::{IntoTree as _, LeanSort as _};
use weir_admission::{DimensionName, LabelValue};
use weir_proto::v1 as wire;

/// The prices of one model.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Entry {
    /// The price of one unit in pico-USD, by dimension.
    pub plain: BTreeMap<String, u64>,
    /// What else the entry says; the default if nothing.
    pub details: wire::PriceDetails,
}

impl Entry {
    /// Each price with the name of its dimension or kind: the plain ones, the extra ones, and those of the rows.
    pub(crate) fn prices(&self) -> impl Iterator<Item = (&String, &u64)> {
        let in_rows = self.details.when.iter().flat_map(|row| &row.pico_usd);
        let others = self.details.extra_pico_usd.iter().chain(in_rows);
        self.plain.iter().chain(others)
    }

    pub(crate) fn has_details(&self) -> bool {
        self.details != wire::PriceDetails::default()
    }

    pub(crate) fn is_free(&self) -> bool {
        self.prices().all(|(_, price)| *price == 0)
    }
}

/// What a name stands for.
#[derive(Clone, Debug, PartialEq)]
pub enum Priced {
    /// It has prices of its own.
    Entry(Entry),
    /// It has the prices of this other name.
    Alias(String),
}

/// Entries and aliases by name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PriceList(pub(crate) BTreeMap<String, Priced>);

impl PriceList {
    /// The prices of a policy, of which a valid one has only one label.
    pub fn of(policy: &wire::Policy) -> PriceList {
        let values = policy.prices.values().take(1).flat_map(|it| &it.values);
        let entries = values.map(|(name, plain)| {
            let details = policy.price_details.get(name).cloned().unwrap_or_default();
            let plain = plain.pico_usd.clone();
            (name.clone(), Priced::Entry(Entry { plain, details }))
        });
        let aliases = policy.price_aliases.iter();
        let aliases = aliases.map(|(alias, name)| (alias.clone(), Priced::Alias(name.clone())));
        PriceList(entries.chain(aliases).into_tree())
    }

    /// A list by which every call costs nothing, and is marked as an estimate.
    pub fn free_by_guess() -> PriceList {
        let mut entry = Entry::default();
        entry
            .plain
            .insert(DimensionName::INPUT_TOKENS.to_owned(), 0);
        entry
            .plain
            .insert(DimensionName::OUTPUT_TOKENS.to_owned(), 0);
        entry.details.estimated = true;
        PriceList(
            [(LabelValue::OTHERS.to_owned(), Priced::Entry(entry))]
                .into_iter()
                .into_tree(),
        )
    }

    /// Replaces all prices of a policy by these, for the values of `label`.
    pub fn put(self, label: &str, policy: &mut wire::Policy) {
        let mut values = BTreeMap::new();
        (policy.price_details, policy.price_aliases) = Default::default();
        for (name, priced) in self.0 {
            match priced {
                Priced::Alias(other) => _ = policy.price_aliases.insert(name, other),
                Priced::Entry(entry) => {
                    if entry.has_details() {
                        policy.price_details.insert(name.clone(), entry.details);
                    }
                    let pico_usd = entry.plain;
                    values.insert(name, wire::UnitPrices { pico_usd });
                }
            }
        }
        policy.prices = [(label.to_owned(), wire::LabelPrices { values })].into();
    }

    /// This list with the `newer` one, which wins where both have a name. An alias of one list may name an alias of the other,
    /// which its author cannot know, and then gets the entry at the end of that chain.
    #[must_use]
    pub fn overlaid(mut self, newer: &PriceList) -> PriceList {
        self.0.extend(newer.0.clone());
        let is_newer = |name: &String| newer.0.contains_key(name);
        let moved = Vec::from_iter(self.0.keys().filter_map(|alias| {
            let first = self
                .step(alias)
                .filter(|it| is_newer(it) != is_newer(alias))?;
            // A longer chain is a circle, which the rules refuse.
            let chain = std::iter::successors(self.step(first), |it| self.step(it)).take(CHAIN_MAX);
            Some((alias.clone(), Priced::Alias(chain.last()?.clone())))
        }));
        self.0.extend(moved);
        self
    }

    /// Like [`PriceList::overlaid`], but a name or pattern of the `own` list also displaces the names that it matches. `*` and other
    /// fallbacks displace nothing, and a name stays if an alias of the `own` list needs it.
    #[must_use]
    pub fn beneath(self, own: &PriceList) -> PriceList {
        self.displaced_by(own, |_, _| true)
    }

    /// Like [`PriceList::beneath`], but only names displace, and only those of their dated forms that this list does not price
    /// differently. Providers put these into their answers.
    pub(super) fn beneath_names(self, own: &PriceList) -> PriceList {
        let table = self.clone();
        let plain = |name: &str| table.entry(name).map(|it| &it.plain);
        self.displaced_by(own, |name, dated| {
            !name.ends_with('*') && plain(name).is_none_or(|it| Some(it) == plain(dated))
        })
    }

    /// `displaces` gets a name of the `own` list, and one of this list that it matches.
    fn displaced_by(
        mut self,
        own: &PriceList,
        displaces: impl Fn(&str, &str) -> bool,
    ) -> PriceList {
        let patterns = own
            .names()
            .filter(|(name, it)| *name != LabelValue::OTHERS && !is_fallback(name, it));
        let patterns = Vec::from_iter(patterns.filter_map(|it| LabelValue::new(it.0).ok()));
        let chains = own.0.keys().flat_map(|alias| {
            std::iter::successors(own.step(alias), |it| self.step(it)).take(CHAIN_MAX)
        });
        let needed = Vec::from_iter(chains.cloned());
        let is_displaced = |name: &String| {
            !own.0.contains_key(name)
                && !needed.contains(name)
                && patterns
                    .iter()
                    .any(|it| it.matches(name) && displaces(it.as_str(), name))
        };
        self.0.retain(|name, priced| {
            !is_displaced(name) && !matches!(priced, Priced::Alias(other) if is_displaced(other))
        });
        self.overlaid(own)
    }

    /// The name of which this one is an alias.
    fn step(&self, name: &str) -> Option<&String> {
        match self.0.get(name)? {
            Priced::Alias(next) => Some(next),
            Priced::Entry(_) => None,
        }
    }

    /// These prices of an import with fallbacks, after a `newer` one. A model that has vanished from the table or become free keeps
    /// its price, since a table that is half broken must not give calls away.
    #[must_use]
    pub fn updated(mut self, mut newer: PriceList) -> PriceList {
        self.0.retain(|name, it| !is_fallback(name, it));
        newer.0.retain(|name, it| {
            let is_free = matches!(it, Priced::Entry(it) if it.is_free());
            !(is_fallback(name, it) || (is_free && self.0.contains_key(name)))
        });
        let mut all = self.overlaid(&newer);
        all.add_fallbacks();
        all
    }

    /// The part of this list that differs from an `other`.
    #[must_use]
    pub fn without(mut self, other: &PriceList) -> PriceList {
        self.0
            .retain(|name, priced| other.0.get(name) != Some(priced));
        self
    }

    /// Marks the entries as estimates of which an `other` seller has a name at other prices.
    pub fn doubt_where_unlike(&mut self, other: &PriceList) {
        let is_unlike = |name: &&String| {
            let both = self.entry(name).zip(other.entry(name));
            // A pattern with a guess would pass for a fallback.
            both.filter(|_| !name.ends_with('*'))
                .is_some_and(|(own, other)| {
                    let mut prices = own.plain.iter();
                    prices.any(|(kind, price)| other.plain.get(kind).is_some_and(|it| it != price))
                })
        };
        let needs_entry = |name: &&String| !self.step(name).is_some_and(|it| is_unlike(&it));
        let doubted = Vec::from_iter(
            self.0
                .keys()
                .filter(is_unlike)
                .filter(needs_entry)
                .filter_map(|name| {
                    let mut entry = self.entry(name)?.clone();
                    entry.details.estimated = true;
                    Some((name.clone(), Priced::Entry(entry)))
                }),
        );
        self.0.extend(doubted);
    }

    /// Adds the patterns that [`Options::fallback`](super::Options::fallback) describes.
    pub(super) fn add_fallbacks(&mut self) {
        let price = |entry: &Entry| {
            let of = |names: [&str; 2]| {
                names
                    .iter()
                    .find_map(|it| entry.plain.get(*it).copied())
                    .unwrap_or(0)
            };
            of([DimensionName::INPUT_TOKENS, DimensionName::INPUT])
                .saturating_add(of([DimensionName::OUTPUT_TOKENS, DimensionName::OUTPUT]))
        };
        let mut families: BTreeMap<String, Vec<&Entry>> = BTreeMap::new();
        for (name, entry) in self.entries().filter(|it| price(it.1) > 0) {
            let family = name
                .split_once('-')
                .filter(|_| !name.contains('/'))
                .map(|it| format!("{}-*", it.0));
            for pattern in family.into_iter().chain([LabelValue::OTHERS.to_owned()]) {
                families.entry(pattern).or_default().push(entry);
            }
        }
        let guesses = Vec::from_iter(families.into_iter().filter_map(|(pattern, mut entries)| {
            entries.lean_sort_by_key(|it| Reverse(price(it)));
            let dear = *entries.get(entries.len() / OUTLIER_PART)?;
            Some((pattern, dear.clone()))
        }));
        for (pattern, mut entry) in guesses {
            entry.details.estimated = true;
            self.0.entry(pattern).or_insert(Priced::Entry(entry));
        }
    }

    /// All names in order, each with what it stands for.
    pub fn names(&self) -> impl Iterator<Item = (&String, &Priced)> {
        self.0.iter()
    }

    /// The entry of exactly this name, or of the name of which it is an alias.
    pub(crate) fn entry(&self, name: &str) -> Option<&Entry> {
        let priced = match self.0.get(name)? {
            Priced::Alias(other) => self.0.get(other)?,
            entry @ Priced::Entry(_) => entry,
        };
        match priced {
            Priced::Entry(entry) => Some(entry),
            Priced::Alias(_) => None,
        }
    }

    /// The names that have prices of their own.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&String, &Entry)> {
        self.0.iter().filter_map(|(name, priced)| match priced {
            Priced::Entry(entry) => Some((name, entry)),
            Priced::Alias(_) => None,
        })
    }
}

/// True for a pattern with a guess, such as [`PriceList::add_fallbacks`] makes.
fn is_fallback(name: &str, priced: &Priced) -> bool {
    name.ends_with('*') && matches!(priced, Priced::Entry(it) if it.details.estimated)
}

/// A fallback leaves out the dearest of every so many models. The very dearest costs sixty times the median, and three running calls
/// to a deployment with a name of its own would reserve a month's budget at its prices.
const OUTLIER_PART: usize = 10;

/// The most aliases in a row that [`PriceList::overlaid`] follows. Each list adds one when the chain passes through it.
const CHAIN_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    fn list(entries: &[&str]) -> PriceList {
        let entries = String::from_iter(entries.iter().map(|it| format!("prices.model.{it}\n")));
        let file = format!("[[target]]\nname = 't'\n{entries}");
        PriceList::of(&crate::parse(&file).unwrap()[0].policy)
    }

    #[test]
    fn a_fallback_has_the_prices_of_the_dearest_model_that_is_no_outlier() {
        for (models, expected) in [(9, "m-9"), (10, "m-9"), (20, "m-18")] {
            let lines =
                Vec::from_iter((1..=models).map(|it| format!("m-{it} = {{ input = {it} }}")));
            let mut all = list(&Vec::from_iter(lines.iter().map(String::as_str)));
            all.add_fallbacks();
            let plain = |name| &all.entry(name).unwrap().plain;
            assert_eq!([plain("*"), plain("m-*")], [plain(expected); 2]);
        }
    }

    #[test]
    fn only_a_name_that_another_seller_prices_differently_is_an_estimate() {
        let mut own = list(&[
            "a = { input = 1 }",
            "b = { input = 1, output = 2 }",
            "c = { input = 1 }",
            "d = 'b'",
        ]);
        own.doubt_where_unlike(&list(&[
            "a = { input = 2 }",
            "b = { input = 1 }",
            "d = 'a'",
        ]));
        let is_marked = |name| own.entry(name).unwrap().details.estimated;
        assert_eq!(
            ["a", "b", "c", "d"].map(is_marked),
            [true, false, false, true]
        );
    }

    #[test]
    fn own_prices_displace_only_what_they_stand_for() {
        let (model, dated) = (
            "gpt-4o = { input = 1 }",
            "gpt-4o-2024-05-13 = { input = 2 }",
        );
        let names = |own: PriceList| {
            Vec::from_iter(list(&[model, dated]).beneath(&own).0.into_keys()).join(" ")
        };
        let mut own = list(&["gpt-4o = { input = 3 }"]);
        assert_eq!(names(own.clone()), "gpt-4o");
        own.0
            .insert("mine".into(), Priced::Alias("gpt-4o-2024-05-13".into()));
        assert_eq!(names(own), "gpt-4o gpt-4o-2024-05-13 mine");
        assert_eq!(names(list(&["'gpt-*' = { input = 3 }"])), "gpt-*");
        let table = list(&[model, dated, "gpt-4o-2024-08-06 = { input = 1 }"]);
        let imported =
            |own| Vec::from_iter(table.clone().beneath_names(&list(&[own])).0.into_keys());
        assert_eq!(
            imported("gpt-4o = { input = 3 }"),
            ["gpt-4o", "gpt-4o-2024-05-13"]
        );
        assert_eq!(imported("'gpt-*' = { input = 3 }").len(), 4);
        let stale = list(&["'gpt-*' = { input = 3, estimated = true }"]);
        assert_eq!(names(stale), "gpt-* gpt-4o gpt-4o-2024-05-13");
    }
}
