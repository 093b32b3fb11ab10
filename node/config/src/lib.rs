//! A node's configuration: defaults, overridden by a file, then the environment, then flags.
//!
//! An operator has to be able to tell which source set a key, and a mistake has to be reported in terms of the source that
//! has it. So the sources are kept apart for as long as possible:
//!
//! 1. Each file, variable and flag becomes an [`Overlay`], a small TOML document. It is checked by itself against the keys
//!    and types in `settings`, so that an error can name its file and line, or its variable. OpenTelemetry's own variables
//!    are translated in `otel`. `weir dev` takes only some of the variables ([`DevConfig`]).
//! 2. The overlays are merged key by key over [`DEFAULT_CONFIG`]. That file is the only place that has the defaults, and
//!    `weir server --print-default-config` prints it with its comments.
//! 3. The merged keys are checked against each other (`address`, `membership`, `tls`, `webhook`), and become a [`Config`]. Code that
//!    has one need not check it again.
//!
//! What was odd but allowed, and which source decided each key, is kept as the [`Provenance`], because there is no log yet
//! to write it to.
//!
//! A configuration is only half of the truth once a node has data. Some rules apply only while it is still to found a
//! cluster (`founding`), so checking a configuration reads the data directory and may block. Afterwards the catalog has the
//! members, and a key that the cluster decides differently draws a warning (`overruled`). For the same reason, checks that are
//! newer than a release only warn on a node that has data: an upgrade must not keep it from starting.
//!
//! At a SIGHUP the file is read again. Only the log filter takes effect; `Values` tells which other keys have changed and
//! wait for a restart.
#![warn(clippy::iter_over_hash_type)]
#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests run on this machine")
)]

mod address;
mod founding;
mod history;
mod http;
pub mod limits;
pub mod log_filter;
mod membership;
mod otel;
mod overlay;
mod overruled;
mod settings;
#[cfg(test)]
mod tests;
mod threads;
pub mod tilde;
mod tls;
mod webhook;

pub use self::history::{HistoryConfig, ReplayConfig};
pub use self::http::{HttpConfig, OutageMode};
pub use self::membership::MembershipConfig;
pub use self::overlay::dev::DevConfig;
pub use self::overlay::provenance::Provenance;
pub use self::overlay::values::Values;
pub use self::overlay::{ConfigError, Overlay, env_overlay, file_overlay};
pub use self::threads::ThreadsConfig;
pub use self::tls::{TlsConfig, TlsMode};
pub use self::webhook::{WEBHOOK_SECRET_PREFIX, WebhookConfig, WebhookUrl};

pub use self::founding::Purpose;
pub use self::overruled::Stated;

use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use weir_admission::limits::NAME_BYTES_MAX;
use weir_raft::limits::SHARDS_MAX;
use weir_raft::{FeatureLevel, NodeId, Retention, Timing};

/// The documented example that `weir server --print-default-config` prints. It is also the source of the defaults.
pub const DEFAULT_CONFIG: &str = include_str!("default.toml");

/// The keys, as `section.key`, that take effect when SIGHUP reloads the file. All others need a restart.
pub const RELOADABLE_KEYS: &[&str] = &["log.filter"];

/// Range of `raft.heartbeat_ms`.
const HEARTBEAT_MS: std::ops::RangeInclusive<u64> = 10..=10_000;
/// Longest `raft.election_max_ms`.
const ELECTION_MS_MAX: u64 = 60_000;

/// What [`is_collector`] requires.
const COLLECTOR_RULE: &str = "must be http://host:port, for gRPC without TLS";

/// A node's complete configuration, validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// Directory of log, snapshots, identity and usage history.
    pub data_dir: PathBuf,
    /// Directory of further profiles of providers; `None` for the built-in ones alone.
    pub profiles_dir: Option<PathBuf>,
    /// The cluster's name.
    pub cluster: String,
    /// Number of shards, fixed when the cluster is founded.
    pub shards: u32,
    /// The founders of the cluster, or this node alone if it is none of them.
    pub members: BTreeMap<NodeId, Member>,
    /// How this node joins, and where it runs.
    pub membership: MembershipConfig,
    /// Where this node listens.
    pub listen: Member,
    /// Interval of a leader's heartbeats, in milliseconds.
    pub heartbeat_ms: u64,
    /// Shortest election timeout, in milliseconds.
    pub election_min_ms: u64,
    /// Longest election timeout, in milliseconds.
    pub election_max_ms: u64,
    /// How many threads serve. Whoever makes the node's host starts them.
    pub threads: ThreadsConfig,
    /// Retention of the usage history.
    pub history: HistoryConfig,
    /// The recording of calls for replays.
    pub replay: ReplayConfig,
    /// How the callers of the HTTP API and proxies are served.
    pub http: HttpConfig,
    /// Log settings.
    pub log: LogConfig,
    /// Where spans are exported.
    pub trace: TraceConfig,
    /// Certificates; `None` for plain text.
    pub tls: Option<TlsConfig>,
    /// Where notices are sent; `None` sends none.
    pub webhook: Option<WebhookConfig>,
}

/// The three addresses of a node, each `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct Member {
    /// The address for clients.
    pub client: String,
    /// The address for the other nodes.
    pub peer: String,
    /// The address for metrics and health over HTTP.
    pub admin: String,
}

/// Log settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct LogConfig {
    /// Output format.
    pub format: LogFormat,
    /// Level filter, in the syntax of `tracing_subscriber`.
    pub filter: String,
}

/// Where the spans of requests are exported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct TraceConfig {
    /// The OTLP collector, reached over gRPC at `http://host:port`; `None` exports nothing.
    pub otlp_endpoint: Option<String>,
}

/// Output format of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum LogFormat {
    /// Text on a terminal, otherwise JSON.
    #[default]
    Auto,
    /// Human-readable lines.
    Text,
    /// One JSON object per line.
    Json,
}

impl Config {
    /// Merges overlays over the defaults, later ones over earlier ones, and validates the result. The rules for
    /// founding a cluster apply unless the node joins, or its data directory belongs to a cluster that keeps its members.
    pub fn from_overlays(
        overlays: impl IntoIterator<Item = Overlay>,
    ) -> Result<Config, ConfigError> {
        Config::with_provenance(overlays).map(|(config, _)| config)
    }

    /// Like [`Config::from_overlays`], and tells where each setting came from.
    pub fn with_provenance(
        overlays: impl IntoIterator<Item = Overlay>,
    ) -> Result<(Config, Provenance), ConfigError> {
        Config::read(overlays, Purpose::Serve)
    }

    /// Like [`Config::with_provenance`], for any command.
    pub fn read(
        overlays: impl IntoIterator<Item = Overlay>,
        purpose: Purpose,
    ) -> Result<(Config, Provenance), ConfigError> {
        let mut all = Overlay::default();
        for overlay in overlays {
            all.merge(overlay);
        }
        all.into_config(purpose)
    }

    /// The part of the configuration that replication needs.
    pub fn raft(&self) -> weir_raft::Config {
        weir_raft::Config {
            data_dir: self.data_dir.clone(),
            cluster: self.cluster.clone(),
            node: self.node,
            members: self.profiles(),
            join: self.membership.join.clone(),
            found_by_majority: self.membership.found_by_majority,
            replicas: self.membership.replicas,
            feature_level_max: self
                .membership
                .feature_level_max
                .unwrap_or(FeatureLevel::NEWEST),
            shards: self.shards,
            timing: Timing {
                heartbeat_ms: self.heartbeat_ms,
                election_min_ms: self.election_min_ms,
                election_max_ms: self.election_max_ms,
            },
            retention: Retention::default(),
        }
    }

    /// The first rule that is violated, as key and message.
    fn check(&self) -> Result<(), (String, String)> {
        self.check_cluster()?;
        self.check_membership()?;
        self.check_raft()?;
        self.threads.check()?;
        self.history.check()?;
        self.replay.check()?;
        self.http.check()?;
        self.check_trace()?;
        log_filter::parse(&self.log.filter)
            .map(|_| ())
            .map_err(|error| ("log.filter".to_owned(), error.to_string()))
    }

    fn check_cluster(&self) -> Result<(), (String, String)> {
        let name = &self.cluster;
        rule(!name.is_empty(), "cluster.name", || {
            "must not be empty".into()
        })?;
        rule(name.len() <= NAME_BYTES_MAX, "cluster.name", || {
            format!("must be at most {NAME_BYTES_MAX} bytes, has {}", name.len())
        })?;
        rule(!name.chars().any(char::is_control), "cluster.name", || {
            "must not contain control characters".into()
        })?;
        rule(
            (1..=SHARDS_MAX).contains(&self.shards),
            "cluster.shards",
            || format!("must be 1 to {SHARDS_MAX}, is {}", self.shards),
        )?;
        rule(
            !self.data_dir.as_os_str().is_empty(),
            "node.data_dir",
            || "must not be empty".into(),
        )
    }

    fn check_trace(&self) -> Result<(), (String, String)> {
        let Some(endpoint) = &self.trace.otlp_endpoint else {
            return Ok(());
        };
        rule(is_collector(endpoint), "trace.otlp_endpoint", || {
            format!("{COLLECTOR_RULE}, is {endpoint:?}")
        })
    }

    fn check_raft(&self) -> Result<(), (String, String)> {
        rule(
            HEARTBEAT_MS.contains(&self.heartbeat_ms),
            "raft.heartbeat_ms",
            || format!("must be 10 to 10 000, is {}", self.heartbeat_ms),
        )?;
        rule(
            self.election_min_ms >= 2 * self.heartbeat_ms,
            "raft.election_min_ms",
            || {
                format!(
                    "must be at least twice raft.heartbeat_ms ({}), is {}",
                    self.heartbeat_ms, self.election_min_ms
                )
            },
        )?;
        rule(
            self.election_max_ms > self.election_min_ms,
            "raft.election_max_ms",
            || {
                format!(
                    "must be above raft.election_min_ms ({}), is {}",
                    self.election_min_ms, self.election_max_ms
                )
            },
        )?;
        rule(
            self.election_max_ms <= ELECTION_MS_MAX,
            "raft.election_max_ms",
            || {
                format!(
                    "must be at most {ELECTION_MS_MAX}, is {}",
                    self.election_max_ms
                )
            },
        )
    }
}

impl Member {
    /// Each address with its kind.
    fn iter(&self) -> [(&'static str, &str); 3] {
        [
            ("client", &self.client),
            ("peer", &self.peer),
            ("admin", &self.admin),
        ]
    }

    /// See [`Member::iter`].
    fn iter_mut(&mut self) -> [(&'static str, &mut String); 3] {
        [
            ("client", &mut self.client),
            ("peer", &mut self.peer),
            ("admin", &mut self.admin),
        ]
    }
}

fn rule(holds: bool, key: &str, sentence: impl FnOnce() -> String) -> Result<(), (String, String)> {
    if holds {
        Ok(())
    } else {
        Err((key.to_owned(), sentence()))
    }
}

/// True for a URL that spans can be exported to.
fn is_collector(endpoint: &str) -> bool {
    let address = endpoint.strip_prefix("http://").unwrap_or_default();
    let address = address.strip_suffix('/').unwrap_or(address);
    let plain = |byte: u8| byte.is_ascii_graphic() && !b"/?#@".contains(&byte);
    // A host that cannot be dialled is left to the exporter, which only warns.
    let has_port = |(host, port): (&str, &str)| !host.is_empty() && port.parse::<u16>().is_ok();
    address.bytes().all(plain) && address.rsplit_once(':').is_some_and(has_port)
}
