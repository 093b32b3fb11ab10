//! Flags shared by several commands, and their parsers.

use super::CtlError;
use super::commands::response::ResponseArgs;
use super::commands::routing::RoutingArgs;
use clap::{Args, ValueEnum};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use weir_proto::v1 as wire;

/// A call, as described by the flags of `admit` and `explain`.
#[derive(Clone, Debug, Args)]
pub(super) struct CallArgs {
    /// The target of the call.
    pub(super) target: String,
    /// Tenant that the use is counted against.
    #[arg(long, default_value = "ctl")]
    pub(super) tenant: String,
    /// A priority of the target's policy. Default: the lowest one.
    #[arg(long)]
    pub(super) priority: Option<String>,
    /// Units per dimension, for example requests=1,tokens=500.
    #[arg(long, value_parser = parse_units, default_value = "requests=1")]
    pub(super) cost: Units,
    /// Upper bounds per dimension, for example tokens=4000.
    #[arg(long, value_parser = parse_units, default_value = "", hide_default_value = true)]
    pub(super) cost_max: Units,
    #[command(flatten)]
    pub(super) labels: LabelArgs,
    #[command(flatten)]
    pub(super) routing: RoutingArgs,
}

/// The labels of a call, or of an account.
#[derive(Clone, Debug, Args)]
pub(super) struct LabelArgs {
    /// A label that selects limits, accounts or prices, for example model=gpt-5. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_label)]
    label: Vec<(String, String)>,
}

impl LabelArgs {
    /// The labels by name, each given once.
    pub(super) fn read(&self) -> Result<BTreeMap<String, String>, CtlError> {
        let mut labels = BTreeMap::new();
        for (name, value) in &self.label {
            if labels.insert(name.clone(), value.clone()).is_some() {
                return Err(CtlError::Usage(format!("--label {name:?} is given twice")));
            }
        }
        Ok(labels)
    }
}

#[derive(Clone, Debug, Args)]
pub(super) struct AdmitArgs {
    #[command(flatten)]
    pub(super) call: CallArgs,
    /// Id of this logical call; random by default. Asking again with the same id keeps its place.
    #[arg(long)]
    pub(super) id: Option<String>,
    /// The attempt number from an earlier answer; random by default.
    #[arg(long)]
    pub(super) attempt: Option<u64>,
    /// Number of this ask within its attempt. Default: 1. For a new attempt with --region it is 1024, which lets the call start
    /// on the branch's block.
    #[arg(long)]
    pub(super) ask: Option<u32>,
    /// Ask this region's branch, as a worker in that region does.
    #[arg(long)]
    pub(super) region: Option<String>,
    /// Reject the call instead of deferring it for longer than this, for example 30s.
    #[arg(long, value_parser = parse_duration)]
    pub(super) deadline: Option<Duration>,
    /// Show the answer without charging or queueing anything.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Print only the grant.
    #[arg(short, long)]
    pub(super) quiet: bool,
}

#[derive(Clone, Debug, Args)]
pub(super) struct ReleaseArgs {
    /// The target of the call.
    pub(super) target: String,
    /// The grant, SHARD:INDEX:OFFSET, as `admit` printed it.
    #[arg(value_parser = parse_grant)]
    pub(super) grant: wire::Grant,
    /// Units actually used per dimension. Dimensions left out keep their estimate.
    #[arg(long, value_parser = parse_units, default_value = "", hide_default_value = true)]
    pub(super) actual: Units,
    /// How the call ended. Default: what the response in --status says, or else ok.
    #[arg(long, value_enum)]
    pub(super) outcome: Option<Outcome>,
    /// The call was not sent, because no connection to its upstream could be made. The upstream's circuit breaker counts that.
    #[arg(long, conflicts_with = "status")]
    pub(super) connection_failed: bool,
    /// The provider's Retry-After, for the outcome `throttled`, for example 2s.
    #[arg(long, value_parser = parse_duration, default_value = "0s")]
    pub(super) retry_after: Duration,
    /// The dimension that the provider named, for the outcome `throttled`. Metrics and a target with a provider use it.
    #[arg(
        long,
        value_name = "NAME",
        default_value = "",
        hide_default_value = true
    )]
    pub(super) dimension: String,
    #[command(flatten)]
    pub(super) response: ResponseArgs,
}

#[derive(Clone, Debug, Args)]
pub(super) struct CancelArgs {
    /// The target of the call.
    pub(super) target: String,
    /// The call's tenant.
    #[arg(long, default_value = "ctl")]
    pub(super) tenant: String,
    /// Id of the logical call.
    #[arg(long)]
    pub(super) id: String,
    /// Its attempt number, as shown by `admit` or `explain --id`. Default: the latest one. If the caller asks again in
    /// the meantime, that ask stays.
    #[arg(long)]
    pub(super) attempt: Option<u64>,
    /// Number of its latest ask.
    #[arg(long, default_value_t = 1, requires = "attempt")]
    pub(super) ask: u32,
}

#[derive(Clone, Debug, Args)]
pub(super) struct ExplainArgs {
    #[command(flatten)]
    pub(super) call: CallArgs,
    /// Id of a logical call: shows its place and what is known of it. Give its tenant and priority too. Without an id, a
    /// new call is assumed.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(super) id: String,
}

/// How a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Outcome {
    /// The provider served it.
    Ok,
    /// The provider answered 429.
    Throttled,
    /// It was sent and failed in another way.
    Failed,
    /// It was definitely not sent.
    NotSent,
}

impl From<Outcome> for wire::CallOutcome {
    fn from(outcome: Outcome) -> wire::CallOutcome {
        match outcome {
            Outcome::Ok => wire::CallOutcome::Ok,
            Outcome::Throttled => wire::CallOutcome::Throttled,
            Outcome::Failed => wire::CallOutcome::Failed,
            Outcome::NotSent => wire::CallOutcome::NotSent,
        }
    }
}

/// Units per dimension, parsed from a flag.
pub(super) type Units = Arc<BTreeMap<String, u64>>;

fn parse_units(text: &str) -> Result<Units, String> {
    let mut units = BTreeMap::new();
    for part in weir_node::list::items(text) {
        let wrong = || format!("{part:?} is not dimension=units");
        let (dimension, number) = part.split_once('=').ok_or_else(wrong)?;
        let (dimension, number) = (dimension.trim(), number.trim());
        let number = number.parse().map_err(|_| wrong())?;
        if units.insert(dimension.to_owned(), number).is_some() {
            return Err(format!("dimension {dimension:?} is given twice"));
        }
    }
    Ok(units.into())
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("it must be NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    weir_policy::parse_span(text).map(Duration::from_micros)
}

fn parse_grant(text: &str) -> Result<wire::Grant, String> {
    let parts: Vec<&str> = text.split(':').collect();
    let read = || {
        let [shard, index, offset] = parts[..] else {
            return None;
        };
        Some(wire::Grant {
            shard: shard.parse().ok()?,
            index: index.parse().ok()?,
            offset: offset.parse().ok()?,
        })
    };
    read().ok_or_else(|| format!("{text:?} is not SHARD:INDEX:OFFSET"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spaces_around_dimensions_and_units_do_not_count() {
        let plain = parse_units("requests=1,input tokens=900").unwrap();
        assert_eq!(plain["input tokens"], 900);
        for text in [
            "requests=1, input tokens=900",
            " requests = 1 ,input tokens= 900, ",
        ] {
            assert_eq!(parse_units(text).unwrap(), plain, "{text}");
        }
        assert!(parse_units("a=1, a=2").unwrap_err().contains("twice"));
    }
}
