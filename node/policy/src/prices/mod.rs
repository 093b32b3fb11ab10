//! The prices of a policy: in files, and from the open tables of pydantic/genai-prices and LiteLLM.
//!
//! A file has one entry for each name, where a policy has three maps: the plain prices, their details, and the aliases.
//! `read.rs` and `write.rs` convert between the two, and a [`PriceList`] has them by name.
//!
//! An import takes three steps. `table/` reads either table into a list of models. `names.rs` picks the models that were
//! asked for, and decides which of them gets a name that several have, for `listing.rs`. `entry.rs` turns a model's rates
//! into an entry. Whatever is lost on the way is in a [`Note`]. `weir ctl prices import` and the key `prices_from`
//! (`source.rs`) both call [`Table::import`].

mod day;
mod entry;
pub(crate) mod kinds;
mod list;
mod listing;
mod names;
mod read;
pub(crate) mod source;
mod table;
pub(crate) mod write;

use self::entry::Mapping;
pub use self::list::{Entry, PriceList, Priced};
use self::names::Names;
pub use self::names::is_maker;
pub use self::source::Tables;
pub use self::table::Table;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::{LeanSort as _, Tree as _};
use weir_admission::limits::{DIMENSIONS_MAX, PRICED_VALUES_MAX, PRICED_VALUES_V4_MAX};

/// Which prices to import from a table, and how to name them.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The providers, of which an earlier one keeps a name that several have; all if there is none.
    pub providers: Vec<String>,
    /// Names of models, in which `*` stands for any text; all if there is none.
    pub models: Vec<String>,
    /// Kinds of price, each with its dimension. An empty dimension leaves the kind out.
    pub dimensions: Vec<(String, String)>,
    /// Name the dimensions as a target with a provider does: `input_tokens` and `output_tokens`.
    pub for_provider: bool,
    /// Give the other names of a model entries of their own, instead of aliases.
    pub aliases: bool,
    /// Name each model `provider/model`.
    pub qualify: bool,
    /// Where a price rises with the size of the prompt, take the highest for all sizes.
    pub highest: bool,
    /// Bill a model that the table lacks as an estimate, at the prices of the dearest of those whose names begin with the same word, or
    /// else of all. The dearest tenth of those does not count.
    pub fallback: bool,
    /// Import only what version 4 of the rules has: a price for each dimension, and no aliases or patterns.
    pub plain: bool,
    /// The day of the plain prices, in days since the Unix epoch. Later changes become rows of `when`.
    pub day: u32,
    /// True if a policy file has these options as keys of `prices_from`. Messages then name no flags.
    in_file: bool,
}

impl Options {
    /// The flag, or else the key of `prices_from`, by which the user sets an option.
    fn named(&self, flag: &'static str, key: &'static str) -> &'static str {
        if self.in_file { key } else { flag }
    }

    /// The most names that the target can take.
    fn names_max(&self) -> usize {
        if self.plain {
            PRICED_VALUES_V4_MAX
        } else {
            PRICED_VALUES_MAX
        }
    }
}

/// The prices from a table.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Import {
    /// The prices by name, for at least one model.
    pub prices: PriceList,
    /// One note for each reason for which something was left out or simplified.
    pub notes: Vec<Note>,
}

/// Something that a policy does not say as the table does.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Note {
    /// What was done, and what else could be.
    pub what: String,
    /// The models that the note concerns, in order of name.
    pub models: Vec<String>,
}

/// Kinds of price that a note names. It counts the others.
const KINDS_SHOWN: usize = 6;

/// A reason for a note.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Remark {
    what: String,
    /// The kinds of price that it concerns. They are no part of the reason, since a table has over a hundred.
    kinds: Vec<String>,
}

impl<T: Into<String>> From<T> for Remark {
    fn from(what: T) -> Remark {
        let (what, kinds) = (what.into(), Vec::new());
        Remark { what, kinds }
    }
}

/// For each reason, the models that it concerns, and how many of them have each kind.
#[derive(Default)]
struct Notes(BTreeMap<String, (BTreeSet<String>, BTreeMap<String, usize>)>);

impl Notes {
    fn add(&mut self, remark: Remark, model: &str) {
        let (models, kinds) = self.0.entry(remark.what).or_default();
        models.insert(model.to_owned());
        for kind in remark.kinds {
            *kinds.entry(kind).or_default() += 1;
        }
    }

    fn finish(self) -> Vec<Note> {
        Vec::from_iter(self.0.into_iter().map(|(mut what, (models, kinds))| {
            let mut kinds = Vec::from_iter(kinds);
            kinds.lean_sort_by_key(|(_, count)| std::cmp::Reverse(*count));
            let shown = kinds.iter().take(KINDS_SHOWN);
            let shown = Vec::from_iter(shown.map(|(kind, _)| format!("{kind:?}"))).join(", ");
            match kinds.len().checked_sub(KINDS_SHOWN) {
                _ if kinds.is_empty() => {}
                None | Some(0) => what += &format!(" ({shown})"),
                Some(more) => what += &format!(" ({shown} and {more} more)"),
            }
            let models = Vec::from_iter(models);
            Note { what, models }
        }))
    }
}

impl Table {
    /// True if [`Options::providers`] may have this name.
    pub fn has_provider(&self, name: &str) -> bool {
        self.models
            .iter()
            .any(|it| it.provider == name || it.company == name)
    }

    /// Converts the prices that the options select.
    ///
    /// # Errors
    /// An option names what the table lacks, or the result is empty or too large for a policy. The message names the option
    /// that helps.
    pub fn import(&self, options: &Options) -> Result<Import, String> {
        let names = Names::select(self, options)?;
        let mapping = Mapping::new(names.models(), options)?;
        let mut notes = Notes::default();
        let mut prices = names.price(|model| mapping.entry(model), &mut notes);
        if options.fallback && !options.plain {
            prices.add_fallbacks();
        }
        let notes = notes.finish();
        check_size(&prices, &notes, options)?;
        Ok(Import { prices, notes })
    }
}

fn check_size(prices: &PriceList, notes: &[Note], options: &Options) -> Result<(), String> {
    let dimensions = BTreeSet::of(prices.entries().flat_map(|(_, it)| it.plain.keys()));
    let most = options.names_max();
    match (prices.names().count(), dimensions.len()) {
        (0, _) => {
            let why = notes.first().map(|it| format!(" ({})", it.what));
            let why = why.unwrap_or_default();
            Err(format!("no selected model has a usable price{why}"))
        }
        (count, _) if count > most => Err(format!(
            "{count} names are selected, and a target can price {most}{}; choose fewer with {} or {}",
            if options.plain {
                " below feature level 5"
            } else {
                ""
            },
            options.named("--provider", "providers"),
            options.named("--model", "models"),
        )),
        (_, count) if count >= DIMENSIONS_MAX => Err(format!(
            "{count} dimensions have prices, and a target can have {} beside micro_usd; leave some out, as with \
             --dimension cache_write=",
            DIMENSIONS_MAX - 1
        )),
        _ => Ok(()),
    }
}
