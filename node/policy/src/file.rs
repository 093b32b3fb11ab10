//! Reads a policy file.

#[cfg(test)]
mod tests;
mod types;

use crate::span::parse_span;
use serde::Deserialize;
use serde::de::{Deserializer, Error as _};
use std::collections::BTreeMap;
use toml::Spanned;
use weir_admission::{Micros, Principal, Violation};
use weir_proto::convert::{self, Caller};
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
        let caller = Caller {
            principal: &principal,
            shards: 1,
            wakes: false,
        };
        match convert::target::read_put(&request, caller) {
            Ok(_) => Vec::new(),
            Err(violations) => violations.listed().to_vec(),
        }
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

/// The line of a byte, from 1.
fn line_at(text: &str, offset: usize) -> usize {
    let before = text.bytes().take(offset);
    1 + before.filter(|byte| *byte == b'\n').count()
}

/// Parses a policy file. Errors name the line.
pub fn parse(text: &str) -> Result<Vec<FileTarget>, String> {
    let document: Document = toml::from_str(text).map_err(|error| {
        types::first_mistake(text).unwrap_or_else(|| error.to_string().trim_end().to_owned())
    })?;
    let line = |offset| line_at(text, offset);
    let mut first_lines = BTreeMap::new();
    for target in &document.target {
        let (name, line) = (&target.as_ref().name, line(target.span().start));
        let composed = Spellings::of(name).map_or_else(|| name.clone(), |all| all.composed);
        if let Some(first) = first_lines.insert(composed, line) {
            return Err(format!(
                "line {line}: target {name:?} is defined twice, first in line {first}"
            ));
        }
    }
    document
        .target
        .into_iter()
        .map(|target| {
            let lines = Lines {
                target: line(target.span().start),
                limits: target
                    .as_ref()
                    .limit
                    .iter()
                    .map(|l| line(l.span().start))
                    .collect(),
                priorities: target
                    .as_ref()
                    .priority
                    .iter()
                    .map(|p| line(p.span().start))
                    .collect(),
            };
            let target = target.into_inner();
            Ok(FileTarget {
                name: target.name.clone(),
                policy: target.into_wire(),
                lines,
            })
        })
        .collect()
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    target: Vec<Spanned<Target>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Target {
    name: String,
    #[serde(default)]
    limit: Vec<Spanned<Limit>>,
    #[serde(default)]
    priority: Vec<Spanned<Priority>>,
    #[serde(default)]
    tenant_weights: BTreeMap<String, u32>,
    default_tenant_weight: Option<u32>,
    reply_window: Option<Span>,
    send_spread: Option<Span>,
    horizon: Option<Span>,
    headroom: Option<Headroom>,
    estimate: Option<Estimate>,
    rejected_counts: Option<bool>,
    estimate_sigmas_milli: Option<u32>,
    hold_max: Option<Span>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Limit {
    name: Option<String>,
    dimension: String,
    cap: u64,
    per: Span,
    kind: Option<Kind>,
    enforced_by: Option<EnforcedBy>,
    burst: Option<Span>,
    initial_use: Option<InitialUse>,
    provider_counts: Option<ProviderCounts>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Priority {
    name: String,
    weight: u32,
}

macro_rules! choice {
    ($name:ident -> $wire:ident { $($variant:ident),+ }) => {
        #[derive(Clone, Copy, Debug, Deserialize)]
        #[serde(rename_all = "snake_case")]
        enum $name { $($variant),+ }

        impl From<$name> for wire::$wire {
            fn from(choice: $name) -> wire::$wire {
                match choice { $($name::$variant => wire::$wire::$variant),+ }
            }
        }
    };
}

choice!(Headroom -> Headroom { Auto, On, Off });
choice!(Estimate -> Estimate { Learned, Reserve });
choice!(Kind -> LimitKind { Sliding, Bucket });
choice!(EnforcedBy -> EnforcedBy { Provider, Us });
choice!(InitialUse -> InitialUse { Full, Empty });
choice!(ProviderCounts -> ProviderCounts { Use, Reservation });

impl Target {
    /// Omitted keys stay "unspecified", which the cluster reads as the default. `kind` and `enforced_by` have no
    /// default on the wire; here they get the conservative one.
    fn into_wire(self) -> wire::Policy {
        // On the wire 0 is the default. A file that says 0 gets the error of another value out of range.
        let weight = self.default_tenant_weight;
        let weight = weight.map(|weight| if weight == 0 { u32::MAX } else { weight });
        let horizon = self.horizon.map(|span| span.0.max(1));
        wire::Policy {
            limits: self
                .limit
                .into_iter()
                .map(|limit| limit.into_inner().into_wire())
                .collect(),
            priorities: self
                .priority
                .into_iter()
                .map(Spanned::into_inner)
                .map(|priority| wire::Priority {
                    name: priority.name,
                    weight: priority.weight,
                })
                .collect(),
            tenant_weights: self.tenant_weights.into_iter().collect(),
            default_tenant_weight: weight.unwrap_or_default(),
            reply_window_us: self.reply_window.map(|span| span.0),
            send_spread_us: self.send_spread.map(|span| span.0),
            horizon_us: horizon.unwrap_or_default(),
            headroom: self
                .headroom
                .map(wire::Headroom::from)
                .unwrap_or_default()
                .into(),
            estimate: self
                .estimate
                .map(wire::Estimate::from)
                .unwrap_or_default()
                .into(),
            rejected_counts: match self.rejected_counts {
                None => wire::RejectedCounts::Unspecified,
                Some(true) => wire::RejectedCounts::Yes,
                Some(false) => wire::RejectedCounts::No,
            }
            .into(),
            estimate_sigmas_milli: self.estimate_sigmas_milli,
            hold_max_us: self.hold_max.map(|span| span.0),
        }
    }
}

impl Limit {
    fn into_wire(self) -> wire::Limit {
        wire::Limit {
            name: self.name.unwrap_or_else(|| self.dimension.clone()),
            dimension: self.dimension,
            cap: self.cap,
            per_us: self.per.0,
            kind: wire::LimitKind::from(self.kind.unwrap_or(Kind::Sliding)).into(),
            enforced_by: wire::EnforcedBy::from(self.enforced_by.unwrap_or(EnforcedBy::Provider))
                .into(),
            burst_us: self.burst.map(|span| span.0),
            initial_use: self
                .initial_use
                .map(wire::InitialUse::from)
                .unwrap_or_default()
                .into(),
            provider_counts: self
                .provider_counts
                .map(wire::ProviderCounts::from)
                .unwrap_or_default()
                .into(),
        }
    }
}

/// A duration in a policy file: a whole number and a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Span(Micros);

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Span, D::Error> {
        let text = String::deserialize(deserializer)?;
        parse_span(&text).map(Span).map_err(D::Error::custom)
    }
}
