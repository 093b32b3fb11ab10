//! The table `cluster`: how the gateway reaches the nodes, and what it does while they are silent.

use super::credentials;
use super::quote::quoted;
use super::reader::{ConfigError, ConfigPlace, Table, Value};
use crate::upstream::{Credential, Secret};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use weir_client::limits::{SEEDS_MAX, TOKEN_BYTES_MAX, UNGATED_AFTER_MAX};
use weir_client::{Mode, Options};
use weir_proto::address::Address;
use weir_text::list;

/// The client address of a node that has its default settings.
const SERVER: &str = "127.0.0.1:7400";

const MODES: [(&str, Mode); 3] = [
    ("open", Mode::Open),
    ("local", Mode::Local),
    ("closed", Mode::Closed),
];

/// The gateway's settings as a client of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// Client addresses of nodes, as `host:port`. The others are learned from them.
    pub servers: Vec<String>,
    /// What happens to calls in a long outage.
    pub mode: Mode,
    /// True if the file names no mode, so that prepaid credit is not spent in an outage.
    pub guards_credit: bool,
    /// This gateway's share of every cap in [`Mode::Local`], in millionths.
    pub local_share_ppm: Option<u32>,
    /// How long the cluster must be silent before the mode decides; `None` for the client's default.
    pub ungated_after: Option<Duration>,
    /// The gateway's region, as the nodes name it.
    pub region: Option<String>,
    /// The authorities of the nodes' certificates; `None` for plain text.
    pub ca: Option<PathBuf>,
    /// The gateway's certificate as a client, and its private key.
    pub cert_and_key: Option<(PathBuf, PathBuf)>,
    token: Option<Token>,
    ca_place: Written,
}

/// A place in the file that is no part of a setting: moving a line changes nothing.
#[derive(Clone, Debug, Eq)]
struct Written(ConfigPlace);

impl PartialEq for Written {
    fn eq(&self, _: &Written) -> bool {
        true
    }
}

/// The gateway's token. All are equal, since a running gateway can take another.
#[derive(Clone, Debug)]
struct Token(Arc<Credential>);

impl PartialEq for Token {
    fn eq(&self, _: &Token) -> bool {
        true
    }
}

impl Eq for Token {}

impl Cluster {
    pub(super) fn read(table: &Table<'_>) -> Result<Cluster, ConfigError> {
        let mode = table.or("mode", Mode::Open, |it| it.choice(&MODES))?;
        let outages = Duration::ZERO..=UNGATED_AFTER_MAX;
        let cert_and_key = match (table.get("cert"), table.get("key")) {
            (None, None) => None,
            (Some(_), _) | (_, Some(_)) => {
                let hint = "to a file: a certificate needs ca, cert and key (for a token, use token_file instead)";
                let file = |key| table.required(key, hint)?.file();
                table.required("ca", hint)?;
                Some((file("cert")?, file("key")?))
            }
        };
        Ok(Cluster {
            servers: table.or("servers", vec![SERVER.to_owned()], servers)?,
            mode,
            guards_credit: table.get("mode").is_none(),
            local_share_ppm: local_share_ppm(table, mode)?,
            ungated_after: table.or("ungated_after", None, |it| it.duration(&outages).map(Some))?,
            region: table.or("region", None, |it| Ok(Some(it.name()?.to_owned())))?,
            ca: table.or("ca", None, |it| it.file().map(Some))?,
            cert_and_key,
            token: token(table)?,
            ca_place: Written(table.place_of("ca")),
        })
    }

    /// The token after its file has been read again. A file that cannot be used is logged once. It blocks.
    pub(crate) fn refreshed_token(&self) -> Option<Secret> {
        let Token(credential) = self.token.as_ref()?;
        if let Some(warning) = credential.refresh() {
            tracing::warn!("cluster.token_file: {warning}");
        }
        credential.key()
    }

    /// The options of the gateway's client.
    ///
    /// # Errors
    /// The token would be sent in plain text beyond loopback, which no client does.
    pub fn options(&self) -> Result<Options, ConfigError> {
        let mut options = Options::new(&self.servers).mode(self.mode);
        if let Some(token) = self.token.as_ref().and_then(|it| it.0.key()) {
            let is_remote = |it: &&String| Address::parse(it).is_ok_and(|it| !it.is_loopback());
            if let (Some(server), None) = (self.servers.iter().find(is_remote), &self.ca) {
                return Err(self.ca_place.0.error(format!(
                    "must be set, since the token is not sent to {} in plain text; turn on TLS in the cluster, and name the file of \
                     its authority here",
                    quoted(server)
                )));
            }
            options = options.token(token.expose());
        }
        if let Some(ppm) = self.local_share_ppm {
            options = options.local_share_ppm(ppm);
        }
        if let Some(after) = self.ungated_after {
            options = options.ungated_after(after);
        }
        if let Some(region) = &self.region {
            options = options.region(region);
        }
        if let Some(ca) = &self.ca {
            options = options.ca(ca);
        }
        if let Some((cert, key)) = &self.cert_and_key {
            options = options.cert(cert).key(key);
        }
        Ok(options)
    }
}

fn servers(value: &Value<'_>) -> Result<Vec<String>, ConfigError> {
    let mut servers = Vec::new();
    for item in value.list() {
        for text in list::items(item.text()?) {
            let server = text.strip_prefix("http://").unwrap_or(text);
            Address::parse(server).map_err(|error| {
                let text = quoted(text);
                item.error(format!(
                    "must be host:port of a node, such as {SERVER:?}, but is {text}: {error}"
                ))
            })?;
            servers.push(server.to_owned());
        }
    }
    if !(1..=SEEDS_MAX).contains(&servers.len()) {
        return Err(value.error(format!(
            "must list 1 to {SEEDS_MAX} nodes, as in [{SERVER:?}]"
        )));
    }
    Ok(servers)
}

fn local_share_ppm(table: &Table<'_>, mode: Mode) -> Result<Option<u32>, ConfigError> {
    if mode != Mode::Local {
        table.warn_if_set("local_share", "the mode is not \"local\"");
        return Ok(None);
    }
    let value = table.required(
        "local_share",
        "for the mode \"local\": it is the part of each cap that this gateway uses in an outage, such as \"25%\" for one of four",
    )?;
    let ppm = value.fraction().map(|it| (it * 1e6).round());
    let ppm = ppm.filter(|it| (1.0..=1e6).contains(it)).ok_or_else(|| {
        value.error("must be above 0 and at most 100 %, written as \"25%\" or as 0.25")
    })?;
    Ok(Some(ppm as u32))
}

fn token(table: &Table<'_>) -> Result<Option<Token>, ConfigError> {
    let Some(given) = credentials::key(table, "token_file", "token_env")? else {
        return Ok(None);
    };
    if given.key.expose().len() > TOKEN_BYTES_MAX {
        return Err(given.place.error(format!(
            "holds more than {TOKEN_BYTES_MAX} bytes, so it is no token; name the one that `weir ctl access token` printed"
        )));
    }
    Ok(Some(Token(Arc::new(given.into_credential()))))
}
