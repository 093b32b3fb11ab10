//! Reads a policy file.

#[cfg(test)]
mod tests;

use crate::keys::Target;
use crate::read::{Item, Reader};
use std::collections::BTreeMap;
use toml::de::DeTable;
use weir_admission::{Principal, Violation};
use weir_proto::convert::{self, RequestContext};
use weir_proto::spelling::Spellings;
use weir_proto::v1 as wire;

/// One target of a file in wire format, with the lines of its parts.
#[derive(Clone, Debug)]
pub struct FileTarget {
    /// Its name as written. Validated by [`FileTarget::violations`] and the cluster.
    pub name: String,
    /// Its policy.
    pub policy: wire::Policy,
    lines: Lines,
}

/// Line numbers of a target's parts, from 1.
#[derive(Clone, Debug)]
struct Lines {
    target: usize,
    limits: Vec<usize>,
    priorities: Vec<usize>,
}

impl FileTarget {
    /// Every rule that the target violates, checked by the same code as in the cluster.
    pub fn violations(&self) -> Vec<Violation> {
        let request = wire::PutTargetRequest {
            target: self.name.clone(),
            policy: Some(self.policy.clone()),
            expected_version: None,
        };
        let Ok(principal) = Principal::new("file") else {
            return Vec::new();
        };
        // These rules depend on neither the caller nor the shard.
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

    /// What is valid, but has no effect or is probably a slip; a sentence for each.
    pub fn warnings(&self) -> Vec<String> {
        crate::doubts::of(&self.name, &self.policy)
    }

    /// The policy with every default filled in, as the cluster returns it; `None` if it is invalid.
    pub fn spelt_out(&self) -> Option<wire::Policy> {
        let policy = convert::policy::read(&self.policy).ok()?;
        Some(convert::policy::write(&policy))
    }

    /// The line of the part that a violation names, for example `policy.limits[1].per_us`.
    pub fn line_of(&self, field: &str) -> usize {
        let part = |list: &str, lines: &[usize]| {
            let (_, rest) = field.split_once(list)?;
            let (index, _) = rest.split_once(']')?;
            lines.get(index.parse::<usize>().ok()?).copied()
        };
        part("limits[", &self.lines.limits)
            .or_else(|| part("priorities[", &self.lines.priorities))
            .unwrap_or(self.lines.target)
    }
}

/// Parses a policy file. Errors name the line.
pub fn parse(text: &str) -> Result<Vec<FileTarget>, String> {
    let reader = Reader(text);
    let document = DeTable::parse(text).map_err(|error| error.to_string().trim_end().to_owned())?;
    let document = document.get_ref();
    let unknown = document.keys().filter(|key| key.get_ref() != "target");
    if let Some(key) = unknown.min_by_key(|key| key.span().start) {
        let message = format!("unknown field `{}`, expected [[target]]", key.get_ref());
        return Err(reader.error(key, message));
    }
    let Some(list) = document.get("target") else {
        return Ok(Vec::new());
    };
    let mut first_lines = BTreeMap::new();
    let mut targets = Vec::new();
    for (item, Target { name, policy }) in items(list).zip(reader.tables("target", list)?) {
        let lines_of = |key: &str| {
            let tables = item.get_ref().get(key).into_iter().flat_map(items);
            tables.map(|table| reader.line(table)).collect()
        };
        let lines = Lines {
            target: reader.line(item),
            limits: lines_of("limit"),
            priorities: lines_of("priority"),
        };
        let composed = Spellings::of(&name).map_or_else(|| name.clone(), |all| all.composed);
        if let Some(first) = first_lines.insert(composed, lines.target) {
            let message = format!("target {name:?} is defined twice, first in line {first}");
            return Err(reader.error(item, message));
        }
        targets.push(FileTarget {
            name,
            policy,
            lines,
        });
    }
    Ok(targets)
}

fn items<'a, 'i>(list: &'a Item<'i>) -> impl Iterator<Item = &'a Item<'i>> {
    list.get_ref().as_array().into_iter().flatten()
}
