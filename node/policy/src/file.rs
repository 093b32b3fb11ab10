//! Reads a policy file.

#[cfg(test)]
mod tests;

use crate::keys::{Origins, Target};
use crate::place::FilePlace;
use crate::prices::{Note, Tables};
use crate::read::{Item, Reader};
use crate::upstream::import_prices;
use crate::violation::{Mistake, in_file_terms};
use std::collections::BTreeMap;
use toml::de::DeTable;
use weir_admission::lean::LeanSort as _;
use weir_admission::{Principal, Violation};
use weir_proto::convert::{self, RequestContext};
use weir_proto::spelling::composed;
use weir_proto::v1 as wire;

/// One target of a file in wire format, with the lines of its parts.
#[derive(Clone, Debug)]
pub struct FileTarget {
    /// The target's name as written. Validated by [`FileTarget::violations`] and the cluster.
    pub name: String,
    /// The target's policy.
    pub policy: wire::Policy,
    /// What the import for `prices_from` has left out or simplified.
    pub notes: Vec<Note>,
    place: FilePlace,
    origins: Origins,
    slips: Vec<String>,
}

impl FileTarget {
    /// Every rule that the target violates, checked by the same code as in the cluster.
    pub fn violations(&self) -> Vec<Violation> {
        let request = wire::PutTargetRequest {
            target: self.name.clone(),
            policy: Some(self.policy.clone()),
            ..wire::PutTargetRequest::default()
        };
        let Ok(principal) = Principal::new("file") else {
            return Vec::new();
        };
        // The checks of a policy depend on neither the caller nor the shard.
        let caller = RequestContext {
            principal: &principal,
            shards: 1,
            wakes: false,
        };
        match convert::target::read_put(&request, caller) {
            Ok(_) => Vec::new(),
            Err(violations) => violations.listed().to_vec(),
        }
    }

    /// A sentence for each setting that is valid, but has no effect or is probably a slip.
    pub fn warnings(&self) -> Vec<String> {
        crate::warnings::of(&self.name, &self.policy, &self.slips)
    }

    /// The policy with every default filled in, as the cluster returns it; `None` if it is invalid.
    pub fn spelt_out(&self) -> Option<wire::Policy> {
        let policy = convert::policy::read(&self.policy).ok()?;
        Some(convert::policy::write(&policy))
    }

    /// The [violations](Self::violations) with the keys, units and lines of the file, in the order of those lines.
    pub fn mistakes(&self) -> Vec<Mistake> {
        let mut violations = self.violations();
        // A provider whose name is refused counts as none, and all that needs one would be refused too.
        let is_provider = |it: &Violation| it.field == "policy.provider";
        if violations.iter().any(is_provider) {
            violations.retain(is_provider);
        }
        let translated = |violation| in_file_terms(violation, &self.place, &self.origins);
        let mut mistakes = Vec::from_iter(violations.iter().map(translated));
        mistakes.lean_sort_by_key(|mistake| mistake.line);
        // Reading a message and checking the policy both count its limits.
        mistakes.dedup();
        mistakes
    }
}

/// Parses a policy file that names no other file, and so refuses `prices_from`. Errors name the line.
pub fn parse(text: &str) -> Result<Vec<FileTarget>, String> {
    read(text, None)
}

/// Parses a policy file, and adds the prices from the tables that it names. Errors name the line.
pub fn parse_with(text: &str, tables: &mut Tables<'_>) -> Result<Vec<FileTarget>, String> {
    read(text, Some(tables))
}

fn read(text: &str, mut tables: Option<&mut Tables<'_>>) -> Result<Vec<FileTarget>, String> {
    let reader = Reader::new(text);
    let document = DeTable::parse(text).map_err(|error| error.to_string().trim_end().to_owned())?;
    let document = document.get_ref();
    let unknown = document.keys().filter(|key| key.get_ref() != "target");
    if let Some(key) = unknown.min_by_key(|key| key.span().start) {
        let name: &str = key.get_ref();
        let hint = match name {
            "upstream" | "upstreams" => {
                "; a policy has [[target.upstream]] below its target, and [[upstream]] belongs in a gateway's file"
            }
            _ => "",
        };
        let message = format!("unknown field `{name}`, expected [[target]]{hint}");
        return Err(reader.error(key, message));
    }
    let Some(list) = document.get("target") else {
        return Ok(Vec::new());
    };
    let mut first_lines = BTreeMap::new();
    let mut targets = Vec::new();
    for (item, target) in items(list).zip(reader.tables::<Target>("target", list)?) {
        let (name, place) = (target.name, FilePlace::of(&reader, item));
        if let Some(first) = first_lines.insert(composed(&name).into_owned(), place.line) {
            let message = format!("target {name:?} is defined twice, first in line {first}");
            return Err(reader.error(item, message));
        }
        let (mut policy, mut slips) = (target.policy, target.slips);
        slips.extend(crate::warnings::of_typed_prices(&policy));
        let notes =
            (target.source).map(|it| it.add_to(&mut policy, tables.as_deref_mut(), &mut slips));
        let mut notes = notes.transpose()?.unwrap_or_default();
        let sources = target.upstream_sources;
        notes.extend(import_prices(
            &mut policy,
            sources,
            tables.as_deref_mut(),
            &mut slips,
        )?);
        targets.push(FileTarget {
            name,
            policy,
            notes,
            slips,
            place,
            origins: target.origins,
        });
    }
    Ok(targets)
}

fn items<'a, 'i>(list: &'a Item<'i>) -> impl Iterator<Item = &'a Item<'i>> {
    list.get_ref().as_array().into_iter().flatten()
}
