//! Reads a single source of configuration: a file or environment variables.

use super::{
    Config, DEFAULT_CONFIG, HistoryConfig, LogConfig, LogFormat, Member, Provenance, TraceConfig,
    home, otel,
};
use crate::toml_text;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use weir_raft::NodeId;

/// Prefix of environment variables that configure a node.
const ENV_PREFIX: &str = "WEIR__";
/// The source of what nobody has set.
const DEFAULTS: &str = "defaults";

/// Why the configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("{}: {error}", file.display())]
    Read {
        /// The file.
        file: PathBuf,
        /// Why.
        error: std::io::Error,
    },
    /// The file is malformed.
    #[error("{}: {message}", file.display())]
    File {
        /// The file.
        file: PathBuf,
        /// What is wrong, with line and column.
        message: String,
    },
    /// An environment variable is malformed.
    #[error("environment variable {variable}: {message}")]
    Env {
        /// The variable.
        variable: String,
        /// What is wrong.
        message: String,
    },
    /// A value violates a rule, or values contradict each other.
    #[error("{key}: {rule} (configured by {sources})")]
    Rule {
        /// The key, as `section.key`.
        key: String,
        /// What is required, and the actual value.
        rule: String,
        /// The files, variables and flags that were read.
        sources: String,
    },
}

/// The values set by one source of configuration; the rest is `None`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Overlay {
    /// Section `node`.
    pub node: NodeSection,
    /// Section `cluster`.
    pub cluster: ClusterSection,
    /// Section `listen`.
    pub listen: ListenSection,
    /// Section `raft`.
    pub raft: RaftSection,
    /// Section `history`.
    pub history: HistorySection,
    /// Section `log`.
    pub log: LogSection,
    /// Section `trace`.
    pub trace: TraceSection,
    /// The sources, for error messages.
    #[serde(skip)]
    sources: Vec<String>,
    /// The source of each key that is set.
    #[serde(skip)]
    origins: BTreeMap<&'static str, String>,
    /// What an operator may not have intended.
    #[serde(skip)]
    pub(super) warnings: Vec<String>,
}

/// Section `node`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NodeSection {
    /// Id of this node.
    pub id: Option<u64>,
    /// Its directory.
    pub data_dir: Option<PathBuf>,
}

/// Section `cluster`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterSection {
    /// The cluster's name.
    pub name: Option<String>,
    /// Number of shards.
    pub shards: Option<u32>,
    /// Every node.
    pub member: Option<Vec<MemberSection>>,
}

/// One `[[cluster.member]]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberSection {
    /// Its id.
    pub id: u64,
    /// Address for clients.
    pub client: String,
    /// Address for the other nodes.
    pub peer: String,
    /// Address for metrics and health.
    pub admin: String,
}

/// Section `listen`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ListenSection {
    /// For clients.
    pub client: Option<String>,
    /// For the other nodes.
    pub peer: Option<String>,
    /// For metrics and health.
    pub admin: Option<String>,
}

/// Section `raft`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RaftSection {
    /// Heartbeat interval.
    pub heartbeat_ms: Option<u64>,
    /// Shortest election timeout.
    pub election_min_ms: Option<u64>,
    /// Longest election timeout.
    pub election_max_ms: Option<u64>,
}

/// Section `history`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HistorySection {
    /// Retention in hours.
    pub retention_hours: Option<u32>,
    /// Size limit in MiB.
    pub max_mib: Option<u32>,
}

/// Section `log`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogSection {
    /// Output format.
    pub format: Option<LogFormat>,
    /// Level filter.
    pub filter: Option<String>,
}

/// Section `trace`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TraceSection {
    /// The collector's address.
    pub otlp_endpoint: Option<String>,
    /// True if the environment forbids the export.
    #[serde(skip)]
    pub(super) disabled: bool,
}

/// Reads a file.
pub fn file_overlay(file: &Path) -> Result<Overlay, ConfigError> {
    let bytes = std::fs::read(file).map_err(|error| ConfigError::Read {
        file: file.to_owned(),
        error,
    })?;
    let wrong = |message: String| ConfigError::File {
        file: file.to_owned(),
        message: message.trim_end().to_owned(),
    };
    let text = toml_text::decode(&bytes).map_err(wrong)?;
    let overlay: Overlay = toml::from_str(text).map_err(|error| wrong(error.to_string()))?;
    let file = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
    let mut overlay = overlay.set_by(&file.to_string_lossy());
    // No error: variables and flags may say all there is to say.
    if overlay.origins.is_empty() {
        let warning = format!("the configuration file {file:?} is empty: it sets nothing");
        overlay.warnings.push(warning);
    }
    Ok(overlay)
}

/// Reads the variables that start with `WEIR__`, and OpenTelemetry's. Others are ignored.
pub fn env_overlay(
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Overlay, ConfigError> {
    let variables: Vec<_> = variables.into_iter().collect();
    let mut all = Overlay::default();
    for (variable, value) in &variables {
        // Lossy, so that an error can name it.
        let variable = variable.to_string_lossy();
        let Some(path) = variable.strip_prefix(ENV_PREFIX) else {
            continue;
        };
        let wrong = |message| ConfigError::Env {
            variable: variable.to_string(),
            message,
        };
        let value = value
            .to_str()
            .ok_or_else(|| wrong("must be UTF-8".into()))?;
        let overlay = read_variable(path, value).map_err(wrong)?;
        all.merge(overlay.set_by(&variable));
    }
    otel::read(&variables, &mut all);
    Ok(all)
}

/// Reads a variable as if its value were in a file: as TOML, or as plain text if that fails.
fn read_variable(path: &str, value: &str) -> Result<Overlay, String> {
    let (section, key) = path
        .split_once("__")
        .ok_or("must be named WEIR__SECTION__KEY, with two underscores")?;
    let (section, key) = (section.to_lowercase(), key.to_lowercase());
    let word = |text: &str| {
        !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
    };
    if !word(&section) || !word(&key) {
        return Err("must be named WEIR__SECTION__KEY, with two underscores".into());
    }
    let document = |value: &str| format!("{section} = {{ {key} = {value} }}");
    let as_toml = document(value);
    let as_text = document(&toml::Value::from(value).to_string());
    let well_formed = toml::from_str::<toml::Table>(&as_toml).is_ok();
    match (toml::from_str(&as_toml), toml::from_str(&as_text)) {
        (Ok(overlay), _) | (Err(_), Ok(overlay)) => Ok(overlay),
        (Err(error), Err(_)) if well_formed => Err(error.message().to_owned()),
        (Err(_), Err(error)) => Err(error.message().to_owned()),
    }
}

impl Overlay {
    /// The defaults, read from the documented example.
    pub(super) fn defaults() -> Result<Overlay, ConfigError> {
        let read = toml::from_str(DEFAULT_CONFIG);
        let overlay: Overlay = read.map_err(|error| ConfigError::File {
            file: "default.toml".into(),
            message: error.to_string(),
        })?;
        // Errors name the defaults only if there is no other source.
        Ok(Overlay {
            sources: Vec::new(),
            ..overlay.set_by(DEFAULTS)
        })
    }

    /// Names the file, variable or flag that all values of this overlay come from.
    pub fn set_by(mut self, source: &str) -> Overlay {
        let keys = [
            ("node.id", self.node.id.is_some()),
            ("node.data_dir", self.node.data_dir.is_some()),
            ("cluster.name", self.cluster.name.is_some()),
            ("cluster.shards", self.cluster.shards.is_some()),
            ("cluster.member", self.cluster.member.is_some()),
            ("listen.client", self.listen.client.is_some()),
            ("listen.peer", self.listen.peer.is_some()),
            ("listen.admin", self.listen.admin.is_some()),
            ("raft.heartbeat_ms", self.raft.heartbeat_ms.is_some()),
            ("raft.election_min_ms", self.raft.election_min_ms.is_some()),
            ("raft.election_max_ms", self.raft.election_max_ms.is_some()),
            (
                "history.retention_hours",
                self.history.retention_hours.is_some(),
            ),
            ("history.max_mib", self.history.max_mib.is_some()),
            ("log.format", self.log.format.is_some()),
            ("log.filter", self.log.filter.is_some()),
            ("trace.otlp_endpoint", self.trace.otlp_endpoint.is_some()),
        ];
        for (key, _) in keys.into_iter().filter(|(_, is_set)| *is_set) {
            self.origins.insert(key, source.to_owned());
        }
        if !self.origins.is_empty() {
            self.sources.push(source.to_owned());
        }
        self
    }

    /// Merges another overlay into this one; its values take precedence.
    pub(super) fn merge(&mut self, over: Overlay) {
        replace(&mut self.node.id, over.node.id);
        replace(&mut self.node.data_dir, over.node.data_dir);
        replace(&mut self.cluster.name, over.cluster.name);
        replace(&mut self.cluster.shards, over.cluster.shards);
        replace(&mut self.cluster.member, over.cluster.member);
        replace(&mut self.listen.client, over.listen.client);
        replace(&mut self.listen.peer, over.listen.peer);
        replace(&mut self.listen.admin, over.listen.admin);
        replace(&mut self.raft.heartbeat_ms, over.raft.heartbeat_ms);
        replace(&mut self.raft.election_min_ms, over.raft.election_min_ms);
        replace(&mut self.raft.election_max_ms, over.raft.election_max_ms);
        let history = &mut self.history;
        replace(&mut history.retention_hours, over.history.retention_hours);
        replace(&mut history.max_mib, over.history.max_mib);
        replace(&mut self.log.format, over.log.format);
        replace(&mut self.log.filter, over.log.filter);
        replace(&mut self.trace.otlp_endpoint, over.trace.otlp_endpoint);
        self.trace.disabled |= over.trace.disabled;
        self.sources.extend(over.sources);
        self.origins.extend(over.origins);
        self.warnings.extend(over.warnings);
    }

    /// Removes the collector, whichever source has set it.
    fn disable_export(&mut self) {
        let variable = otel::DISABLED;
        let configured = self.trace.otlp_endpoint.replace(String::new());
        self.origins.insert("trace.otlp_endpoint", variable.into());
        if configured.is_some_and(|endpoint| !endpoint.is_empty()) {
            let warning = format!("trace.otlp_endpoint is ignored: {variable} is true");
            self.warnings.push(warning);
        }
    }

    /// The configuration, if it is complete and every rule holds.
    pub(super) fn into_config(mut self) -> Result<(Config, Provenance), ConfigError> {
        if self.trace.disabled {
            self.disable_export();
        }
        let sources = if self.sources.is_empty() {
            DEFAULTS.into()
        } else {
            self.sources.join(", ")
        };
        let build = || -> Result<Config, (String, String)> {
            let node = NodeId(present("node.id", self.node.id)?);
            let members = members(self.cluster.member.unwrap_or_default())?;
            let own = members.get(&node);
            let listen = Member {
                client: listen(self.listen.client, own.map(|member| &member.client)),
                peer: listen(self.listen.peer, own.map(|member| &member.peer)),
                admin: listen(self.listen.admin, own.map(|member| &member.admin)),
            };
            let data_dir = present("node.data_dir", self.node.data_dir)?;
            let data_dir = home::expand(&data_dir, |warning| self.warnings.push(warning))
                .map_err(|rule| ("node.data_dir".to_owned(), rule))?;
            let config = Config {
                node,
                data_dir,
                cluster: present("cluster.name", self.cluster.name)?,
                shards: present("cluster.shards", self.cluster.shards)?,
                listen,
                members,
                heartbeat_ms: present("raft.heartbeat_ms", self.raft.heartbeat_ms)?,
                election_min_ms: present("raft.election_min_ms", self.raft.election_min_ms)?,
                election_max_ms: present("raft.election_max_ms", self.raft.election_max_ms)?,
                history: HistoryConfig {
                    retention_hours: present(
                        "history.retention_hours",
                        self.history.retention_hours,
                    )?,
                    max_mib: present("history.max_mib", self.history.max_mib)?,
                },
                log: LogConfig {
                    format: present("log.format", self.log.format)?,
                    filter: present("log.filter", self.log.filter)?,
                },
                trace: TraceConfig {
                    otlp_endpoint: Some(present("trace.otlp_endpoint", self.trace.otlp_endpoint)?)
                        .filter(|endpoint| !endpoint.is_empty()),
                },
            };
            config.check()?;
            Ok(config)
        };
        let config = build().map_err(|(key, rule)| ConfigError::Rule { key, rule, sources })?;
        let (origins, warnings) = (self.origins, self.warnings);
        Ok((config, Provenance { origins, warnings }))
    }
}

fn replace<T>(value: &mut Option<T>, over: Option<T>) {
    if over.is_some() {
        *value = over;
    }
}

fn present<T>(key: &str, value: Option<T>) -> Result<T, (String, String)> {
    value.ok_or_else(|| (key.to_owned(), "must be set".to_owned()))
}

fn listen(set: Option<String>, own: Option<&String>) -> String {
    set.filter(|address| !address.is_empty())
        .or_else(|| own.cloned())
        .unwrap_or_default()
}

fn members(list: Vec<MemberSection>) -> Result<BTreeMap<NodeId, Member>, (String, String)> {
    let mut members = BTreeMap::new();
    for section in list {
        let key = || "cluster.member.id".to_owned();
        if section.id == 0 {
            return Err((key(), "must be at least 1".into()));
        }
        let member = Member {
            client: section.client,
            peer: section.peer,
            admin: section.admin,
        };
        if members.insert(NodeId(section.id), member).is_some() {
            return Err((key(), format!("{} is used twice", section.id)));
        }
    }
    Ok(members)
}
