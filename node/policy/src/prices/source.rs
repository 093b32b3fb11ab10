//! The key `prices_from`, which takes prices from a table when a policy file is read.

use super::{Note, Options, PriceList, Table};
use crate::read::{Item, Reader, typed};
use crate::warnings::of_dropped_prices;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use weir_admission::LabelName;
use weir_proto::v1 as wire;

const EXPECTED: &str = "a table such as { file = \"litellm.json\", providers = [\"openai\"] }";

/// Reads the text of the table that a policy file names, or says why it cannot.
type Load<'a> = Box<dyn FnMut(&str) -> Result<String, String> + Send + 'a>;

/// The tables that a policy file may name. Each is read once, however many targets name it.
pub struct Tables<'a> {
    load: Load<'a>,
    known: BTreeMap<String, Table>,
    /// As [`Options::day`].
    day: u32,
    /// As [`Options::plain`].
    pub plain: bool,
}

impl<'a> Tables<'a> {
    /// `load` gets the `file` of a `prices_from` as it is written. `day` is today, in days since the Unix epoch.
    pub fn new(day: u32, load: impl FnMut(&str) -> Result<String, String> + Send + 'a) -> Self {
        Tables {
            load: Box::new(load),
            known: BTreeMap::new(),
            day,
            plain: false,
        }
    }

    /// True if a policy file has taken prices from a table.
    pub fn is_used(&self) -> bool {
        !self.known.is_empty()
    }

    fn get(&mut self, file: &str) -> Result<&Table, String> {
        Ok(match self.known.entry(file.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(Table::read(&(self.load)(file)?)?),
        })
    }
}

/// The value of `prices_from`.
pub(crate) struct Source {
    line: usize,
    file: String,
    options: Options,
}

impl Source {
    pub(crate) fn read(reader: &Reader<'_>, item: &Item<'_>) -> Result<Source, String> {
        let mut file = item.get_ref().as_str().map(str::to_owned);
        let mut options = Options {
            in_file: true,
            ..Options::default()
        };
        let keys = match file {
            Some(_) => Vec::new(),
            None => reader.entries("prices_from", EXPECTED, item)?,
        };
        for (key, item) in keys {
            let path = format!("prices_from.{key}");
            let wrong = |expected| reader.wrong_type(&path, expected, item);
            let flag = || typed(item).ok_or_else(|| wrong("true or false without quotes"));
            let names = || {
                let names = typed::<Vec<String>>(item).or_else(|| Some(vec![typed(item)?]));
                let names = names.filter(|it| !it.is_empty());
                names.ok_or_else(|| wrong("one or more names in quotes, or left out for all"))
            };
            match key {
                "file" => {
                    file = Some(typed(item).ok_or_else(|| wrong("a path or a URL in quotes"))?)
                }
                "providers" => options.providers = names()?,
                "models" => options.models = names()?,
                "qualify" => options.qualify = flag()?,
                "highest" => options.highest = flag()?,
                "fallback" => options.fallback = flag()?,
                _ => {
                    let message = format!(
                        "unknown field `{key}` in prices_from, expected one of `file`, `providers`, `models`, `qualify`, `highest`, `fallback`"
                    );
                    return Err(reader.error(item, message));
                }
            }
        }
        Ok(Source {
            line: reader.line(item),
            file: file.ok_or_else(|| reader.error(item, "missing field `file` in prices_from"))?,
            options,
        })
    }

    /// Adds the table's prices to those of a policy, which win. Returns what was left out or simplified, and adds to
    /// `slips` what the policy's own entries drop.
    pub(crate) fn add_to(
        mut self,
        policy: &mut wire::Policy,
        tables: Option<&mut Tables<'_>>,
        slips: &mut Vec<String>,
    ) -> Result<Vec<Note>, String> {
        let (line, file) = (self.line, &self.file);
        let Some(tables) = tables else {
            return Err(format!(
                "line {line}: prices_from names a file, and a node reads none; apply this policy with `weir ctl apply`, or \
                 replace the key by the lines that `weir ctl prices import` prints"
            ));
        };
        // The rules refuse prices by two labels, and name the line.
        if policy.prices.len() > 1 {
            return Ok(Vec::new());
        }
        self.options.for_provider = policy.provider.is_some();
        (self.options.day, self.options.plain) = (tables.day, tables.plain);
        let import = tables.get(file).and_then(|it| it.import(&self.options));
        let import =
            import.map_err(|error| format!("line {line}: prices_from: {file:?}: {error}"))?;
        let label = policy.prices.keys().next().cloned();
        let label = label.unwrap_or_else(|| LabelName::MODEL.to_owned());
        let (own, mut details) = (PriceList::of(policy), policy.price_details.clone());
        // Details that a file gives apart from its own entries replace those of the table.
        details.retain(|name, _| !own.0.contains_key(name));
        let typed = Vec::from_iter(own.entries().map(|it| it.0).chain(details.keys()).cloned());
        import
            .prices
            .clone()
            .beneath_names(&own)
            .put(&label, policy);
        policy.price_details.extend(details);
        slips.extend(of_dropped_prices(&typed, policy, &import.prices));
        let mut notes = import.notes;
        for note in &mut notes {
            note.models.retain(|name| !own.0.contains_key(name));
        }
        notes.retain(|note| !note.models.is_empty());
        Ok(notes)
    }
}
