//! The section `[http]`.

use super::rule;
use crate::limits::UNGATED_AFTER_MAX;
use serde::Deserialize;
use std::time::Duration;

/// How a node serves the callers of its HTTP API and proxies.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
#[non_exhaustive]
pub struct HttpConfig {
    /// What happens to calls in an outage.
    pub outage: OutageMode,
    /// How long a shard may leave asks unanswered before that is an outage, in milliseconds.
    pub ungated_after_ms: u64,
    /// Further names under which an open cluster may be called without TLS. One may begin with `*.`, and `*` stands for all.
    pub hosts: Vec<String>,
    /// True to start frequent calls without an id on prepaid grants.
    pub prepaid: bool,
}

/// What a node does with calls while their shard has no quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OutageMode {
    /// The node lets calls through, and reports them later.
    #[default]
    Open,
    /// The node refuses calls.
    Closed,
}

impl Default for HttpConfig {
    /// Open after three seconds, which outlast an election.
    fn default() -> HttpConfig {
        HttpConfig {
            outage: OutageMode::Open,
            ungated_after_ms: 3000,
            hosts: Vec::new(),
            prepaid: false,
        }
    }
}

impl HttpConfig {
    /// `http.ungated_after_ms` as a duration.
    pub fn ungated_after(&self) -> Duration {
        Duration::from_millis(self.ungated_after_ms)
    }

    /// The first rule that is violated, as key and message.
    pub(super) fn check(&self) -> Result<(), (String, String)> {
        let (after, most) = (self.ungated_after_ms, UNGATED_AFTER_MAX.as_millis());
        let in_range = (1..=most).contains(&u128::from(after));
        rule(in_range, "http.ungated_after_ms", || {
            format!("must be 1 to {most}, is {after}")
        })?;
        self.hosts.iter().try_for_each(|host| {
            let name = host.strip_prefix("*.").unwrap_or(host);
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
            let is_valid = host == "*" || (!name.is_empty() && name.bytes().all(is_plain));
            rule(is_valid, "http.hosts", || {
                format!("must be names without scheme and port, such as \"weir.example.com\" or \"*.example.com\", has {host:?}")
            })
        })
    }
}
