//! A `[[target.upstream.limit]]`. Unlike a limit of the target, it follows the provider whichever keys it has.

use crate::key::{FileKey, Table};
use crate::limit::FileLimit;
use crate::limit::period::CALENDAR;
use crate::read::{Entries, Item, Reader};
use std::sync::LazyLock;
use weir_admission::{DimensionName, ProviderLimit};
use weir_proto::money;
use weir_proto::v1 as wire;

/// The remedy for all that only a limit of the target can do.
macro_rules! at_target {
    ($before:literal) => {
        concat!(
            $before,
            "move the limit to the target, and give it only = { provider = \"NAME\" } with the upstream's name"
        )
    };
}

const NO_BUDGET: &str = at_target!("an upstream's limit cannot be a budget; ");

impl Table for wire::ProviderLimit {
    const HEADER: &'static str = "[[target.upstream.limit]]";

    fn keys() -> &'static [FileKey] {
        static KEYS: LazyLock<Vec<FileKey>> = LazyLock::new(|| {
            let mut keys = Vec::from_iter(ProviderLimit::KEYS.iter().map(FileKey::new));
            for key in &mut keys {
                match key.name {
                    "name" => key.range = key.range.replace("the target", "the upstream"),
                    "only" => key.kind = "table of label = values",
                    _ => {}
                }
            }
            keys
        });
        &KEYS
    }

    fn read_own(
        &mut self,
        reader: &Reader<'_>,
        key: &'static str,
        item: &Item<'_>,
    ) -> Result<bool, String> {
        let text = item.get_ref().as_str().unwrap_or_default();
        let mistake = match key {
            "only" => {
                self.only = reader.lists(key, "{ model = [\"large\"] }", item)?;
                if self.only.is_empty() {
                    "must name the label model; remove it to limit each model"
                } else {
                    return Ok(true);
                }
            }
            "cap" | "start_cap" | "min_cap" if money::names_dollars(text) => NO_BUDGET,
            "dimension" if text == DimensionName::MICRO_USD => NO_BUDGET,
            "per" if CALENDAR.iter().any(|(word, _)| *word == text) => {
                at_target!("must be a length such as \"1d\"; for a period of the calendar, ")
            }
            _ => return Ok(false),
        };
        Err(reader.error(item, format!("{key}: {mistake}")))
    }

    fn hint_for_missing(&self, key: &str) -> Option<String> {
        let example = if key == "per" { "60s" } else { "tokens" };
        Some(format!("add it, as in {key} = {example:?}"))
    }

    fn hint_for_unknown(key: &str) -> Option<&'static str> {
        match key {
            "kind" => Some(at_target!(
                "say how the provider counts with window; for slots, "
            )),
            "cap_usd" => Some(NO_BUDGET),
            "models" | "model" => {
                Some("write only = { model = [\"large\"] }, or move it above the upstream's limits")
            }
            _ if FileLimit::keys().iter().any(|it| it.name == key) => {
                Some(at_target!("to use it, "))
            }
            _ if super::FileUpstream::keys().iter().any(|it| it.name == key) => {
                Some("it is a key of the upstream, so move it above the upstream's limits")
            }
            _ => None,
        }
    }

    fn finish(&mut self, _: &Reader<'_>, given: &Entries<'_, '_>) -> Result<(), String> {
        if given.get("name").is_none() {
            self.name.clone_from(&self.dimension);
        }
        Ok(())
    }
}
