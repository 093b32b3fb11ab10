//! The gateway's file: where it listens, its cluster, its routes and its upstreams.
//!
//! `reader` walks the TOML text and knows the line of each value, so that every mistake is reported with its place. `keys`
//! lists what each table may hold. `settings`, `cluster`, `upstreams` (with `url`, `credentials` and `adapt`) and `routes`
//! (with `apis`) each read their tables, and `reach` warns of what no call could get to. `check` compares the result with a running cluster, and
//! `routing` a route with the upstreams of its target's policy.
//!
//! People paste keys into the wrong places, so a message quotes the file only through `quote`.

mod apis;
mod check;
mod cluster;
mod credentials;
mod keys;
mod quote;
mod reach;
mod reader;
mod route;
mod routes;
mod routing;
mod settings;
#[cfg(test)]
mod tests;
mod upstreams;
mod url;

pub use self::apis::SEAL_FILE;
pub use self::check::Comparison;
pub(crate) use self::check::of_level;
pub use self::cluster::Cluster;
pub use self::reader::{ConfigError, decode};
pub use self::route::{Allowed, Api, Route};
pub(crate) use self::routing::PolicyUpstreams;
pub use self::settings::{Bounds, ServerTls};
pub use crate::upstream::Upstream;

use self::reader::{ConfigPlace, Source, Table};
use crate::limits::{
    CONFIG_FILE_BYTES_MAX, DRAIN_AFTER_DEFAULT, DRAIN_MAX_DEFAULT, SETTING_TIME_MAX,
    WAIT_MAX_DEFAULT,
};
use crate::upstream::Credential;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use weir_config::{LogConfig, TraceConfig};
use weir_text::file_arg;

/// A documented file that names every key.
pub const EXAMPLE: &str = include_str!("example.toml");

/// A gateway's complete configuration, validated. Printing it shows no secret.
#[derive(Clone, Debug)]
pub struct Config {
    /// Where callers connect. It also serves `/livez` and `/readyz`.
    pub listen: SocketAddr,
    /// Where `/metrics`, `/livez` and `/readyz` are served; `None` for nowhere.
    pub admin_listen: Option<SocketAddr>,
    /// The certificate that callers see; `None` for plain text.
    pub tls: Option<ServerTls>,
    /// True if the gateway may listen beyond loopback without TLS.
    pub insecure: bool,
    /// The number of threads that serve.
    pub threads: NonZeroUsize,
    /// The longest that a call waits for its admission, over all its tries.
    pub wait_max: Duration,
    /// How long the gateway goes on accepting calls after it was told to stop.
    pub drain_after: Duration,
    /// How long running calls then have to end.
    pub drain_max: Duration,
    /// True if each call gets a line in the log.
    pub access_log: bool,
    /// The origins of the web pages that may call, as browsers write them. `*` stands for all.
    pub cors_origins: Vec<String>,
    /// The section `[limits]`.
    pub bounds: Bounds,
    /// How the cluster is reached.
    pub cluster: Cluster,
    /// The routes, with the longest prefix first.
    pub routes: Vec<Arc<Route>>,
    /// The section `[log]`.
    pub log: LogConfig,
    /// The section `[trace]`, with OpenTelemetry's variables applied.
    pub otel: TraceConfig,
    /// What is allowed but probably not meant, each with its place and its remedy.
    pub warnings: Vec<String>,
    /// Those of all upstreams, each once.
    credentials: Vec<Arc<Credential>>,
}

impl Config {
    /// Reads a file or a pipe, and the keys and authorities that it names. `insecure` is the flag of that name. It blocks.
    ///
    /// # Errors
    /// A file cannot be read, or has a mistake.
    pub fn load(path: &Path, insecure: bool) -> Result<Config, ConfigError> {
        let bytes = file_arg::read(path, CONFIG_FILE_BYTES_MAX).map_err(|error| {
            ConfigPlace::of_file(path).error(format!("cannot be read: {error}"))
        })?;
        let text = decode(&bytes).map_err(|it| ConfigPlace::of_file(path).error(it))?;
        Config::parse(text, path, insecure)
    }

    /// Like [`Config::load`], with the text of the file at `path`. Relative paths in it begin at that file's directory.
    ///
    /// # Errors
    /// The text has a mistake, or a file that it names cannot be used.
    pub fn parse(text: &str, path: &Path, insecure: bool) -> Result<Config, ConfigError> {
        Config::parse_with(text, path, insecure, &Vec::from_iter(std::env::vars_os()))
    }

    /// Like [`Config::parse`], with these environment variables.
    pub(crate) fn parse_with(
        text: &str,
        path: &Path,
        insecure: bool,
        variables: &[(OsString, OsString)],
    ) -> Result<Config, ConfigError> {
        let source = Source::new(path, text, variables);
        let document = source.parse()?;
        let mut config = Config::read(&source.top(&document)?, insecure)?;
        config.warnings = source.warnings();
        Ok(config)
    }

    fn read(top: &Table<'_>, insecure: bool) -> Result<Config, ConfigError> {
        let any_time = Duration::ZERO..=SETTING_TIME_MAX;
        let time = |key, default| top.or(key, default, |it| it.duration(&any_time));
        let tls = top.or("tls", None, |it| settings::tls(&it.table()?).map(Some))?;
        let insecure = top.or("insecure", false, |it| it.boolean())? || insecure;
        let listen = settings::listen(top, tls.is_some(), insecure)?;
        let bounds = settings::bounds(&top.section("limits")?)?;
        let declared = upstreams::read(top, listen, bounds.connect_timeout)?;
        Ok(Config {
            listen,
            admin_listen: settings::admin_listen(top, listen, tls.is_some() || insecure)?,
            tls,
            insecure,
            threads: settings::threads(top)?,
            wait_max: time("wait_max", WAIT_MAX_DEFAULT)?,
            drain_after: time("drain_after", DRAIN_AFTER_DEFAULT)?,
            drain_max: time("drain_max", DRAIN_MAX_DEFAULT)?,
            access_log: top.or("access_log", true, |it| it.boolean())?,
            cors_origins: top.or("cors_origins", Vec::new(), |it| {
                it.list().iter().map(settings::origin).collect()
            })?,
            bounds,
            cluster: Cluster::read(&top.section("cluster")?)?,
            routes: routes::read(top, &declared)?,
            log: settings::log(&top.section("log")?)?,
            otel: settings::trace(&top.section("trace")?)?,
            warnings: Vec::new(),
            credentials: Vec::from_iter(declared.iter().filter_map(|it| it.credential.clone())),
        })
    }

    /// The keys and sections in which `new` differs, and which a reload cannot change.
    pub fn needs_restart(&self, new: &Config) -> Vec<&'static str> {
        let changes = [
            ("listen", self.listen != new.listen),
            ("admin_listen", self.admin_listen != new.admin_listen),
            ("threads", self.threads != new.threads),
            (
                "limits.connections_max",
                self.bounds.connections_max != new.bounds.connections_max,
            ),
            ("cluster", self.cluster != new.cluster),
            ("tls", self.tls != new.tls),
            ("log", self.log.format != new.log.format),
            ("trace", self.otel != new.otel),
        ];
        Vec::from_iter(changes.into_iter().filter(|it| it.1).map(|it| it.0))
    }

    /// Reads the upstreams' key files again, and starts the commands that are due. One that cannot be used leaves its last key in force, and is logged once. It blocks.
    pub fn refresh_secrets(&self) {
        for credential in &self.credentials {
            if let Some(warning) = credential.refresh() {
                tracing::warn!("{warning}");
            }
        }
    }
}
