//! The settings of the process: its addresses, threads, bounds and log.

use super::quote::{may_be_secret, quoted};
use super::reader::{ConfigError, Table, Value};
use crate::limits::{
    BODIES_BYTES_DEFAULT, BODIES_SETTING_MAX, BODY_BYTES_DEFAULT, BODY_SETTING_MAX,
    BODY_TIMEOUT_DEFAULT, CONNECT_TIMEOUT_DEFAULT, CONNECTIONS_DEFAULT, HEAD_TIMEOUT_DEFAULT,
    READER_SILENCE_DEFAULT, SETTING_COUNT_MAX, SETTING_TIME_MAX, SETTING_TIMEOUT_MIN,
    UPSTREAM_SILENCE_DEFAULT, WAITING_DEFAULT,
};
use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;
use weir_config::limits::{THREADS_CHOSEN_MAX, THREADS_MAX};
use weir_config::{LogConfig, LogFormat, TraceConfig, log_filter};
use weir_tls::WebServer;

/// The port of `listen`, unless that is set.
const PORT: u16 = 7600;

/// The certificate that the gateway shows to callers, who need none themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerTls {
    /// The file of the certificate, with any intermediates.
    pub cert: PathBuf,
    /// The file of its private key.
    pub key: PathBuf,
}

/// What callers and upstreams can make the gateway hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Bytes of a request's body, also after decoding.
    pub body_max: usize,
    /// Bytes of all bodies that are held. One tenant has a quarter.
    pub bodies_max: usize,
    /// Calls that wait for their admission.
    pub waiting_max: usize,
    /// Connections of callers.
    pub connections_max: usize,
    /// Time to read a request's head.
    pub head_timeout: Duration,
    /// Time to read a request's body.
    pub body_timeout: Duration,
    /// Time to connect to an upstream, with its name's look-up, the proxy and TLS.
    pub connect_timeout: Duration,
    /// How long an upstream may send nothing.
    pub upstream_silence: Duration,
    /// How long a caller may read nothing of an answer.
    pub reader_silence: Duration,
}

pub(super) fn tls(table: &Table<'_>) -> Result<ServerTls, ConfigError> {
    let file = |key| (table.required(key, "to a file: [tls] needs cert and key"))?.file();
    let (cert, key) = (file("cert")?, file("key")?);
    WebServer::load(&cert, &key).map_err(|error| {
        let key = if error.option == "key" { "key" } else { "cert" };
        table.place_of(key).error(error)
    })?;
    Ok(ServerTls { cert, key })
}

fn address(value: &Value<'_>) -> Result<SocketAddr, ConfigError> {
    let text = value.text().unwrap_or_default().to_ascii_lowercase();
    let local = text
        .strip_prefix("localhost:")
        .and_then(|it| it.parse().ok());
    let local = local.map(|port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    local.or_else(|| text.parse().ok()).ok_or_else(|| {
        value.error(format!(
            "must be an IP address and a port in quotes, such as \"127.0.0.1:{PORT}\" for this machine, or \"0.0.0.0:{PORT}\" or \
             \"[::]:{PORT}\" for all networks"
        ))
    })
}

pub(super) fn listen(
    top: &Table<'_>,
    has_tls: bool,
    insecure: bool,
) -> Result<SocketAddr, ConfigError> {
    let listen = top.or("listen", (Ipv4Addr::LOCALHOST, PORT).into(), address)?;
    let is_local = listen.ip().to_canonical().is_loopback();
    if !is_local && !has_tls && !insecure {
        return Err(top.place_of("listen").error(format!(
            "{listen} is beyond loopback, where others could read callers' keys and prompts; add [tls] with cert and key, or set \
             insecure = true or pass --insecure if the network is trusted"
        )));
    }
    if has_tls && top.or("insecure", false, Value::boolean)? {
        top.warn_if_set("insecure", "with [tls] the gateway serves only HTTPS");
    }
    Ok(listen)
}

/// `may_expose` is true if the gateway has TLS or is `insecure`. As on a node, only then may this port be beyond loopback.
pub(super) fn admin_listen(
    top: &Table<'_>,
    listen: SocketAddr,
    may_expose: bool,
) -> Result<Option<SocketAddr>, ConfigError> {
    let Some(value) = top.get("admin_listen") else {
        let next = listen.port().checked_add(u16::from(listen.port() != 0));
        let rule = "must be set, since no port follows that of listen; \"\" turns it off";
        let port = next.ok_or_else(|| top.place_of("admin_listen").error(rule))?;
        return Ok(Some((Ipv4Addr::LOCALHOST, port).into()));
    };
    if value.text() == Ok("") {
        return Ok(None);
    }
    let admin = address(value)?;
    let ips = [admin.ip(), listen.ip()];
    let overlaps = admin.ip() == listen.ip() || ips.iter().any(|it| it.is_unspecified());
    if overlaps && admin.port() == listen.port() && admin.port() != 0 {
        return Err(value.error("has the port of listen; give it another, or \"\" to turn it off"));
    }
    if !admin.ip().to_canonical().is_loopback() && !may_expose {
        return Err(value.error(format!(
            "{admin} is beyond loopback, where others could read the names of tenants in the metrics; use a loopback \
             address, or set insecure = true or pass --insecure if the network is trusted"
        )));
    }
    Ok(Some(admin))
}

/// `*`, or an origin as a browser sends it: in lower case, without a slash at its end or the default port.
pub(super) fn origin(value: &Value<'_>) -> Result<String, ConfigError> {
    let text = value.text()?.trim_end_matches('/').to_ascii_lowercase();
    let has_only_host = |(scheme, host): (&str, &str)| {
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "-._:[]".contains(it);
        !scheme.is_empty() && !host.is_empty() && scheme.chars().chain(host.chars()).all(is_plain)
    };
    if text != "*" && !text.split_once("://").is_some_and(has_only_host) {
        return Err(value.error(
            "must be a scheme and a host without a path or a pattern, such as \"https://app.example.com\" or \
             \"http://localhost:3000\", or \"*\" for all pages",
        ));
    }
    let default_port = match text.split_once(':') {
        Some(("http", _)) => ":80",
        Some(("https", _)) => ":443",
        Some(_) | None => "",
    };
    Ok(text.strip_suffix(default_port).unwrap_or(&text).to_owned())
}

pub(super) fn threads(top: &Table<'_>) -> Result<NonZeroUsize, ConfigError> {
    let count = match top.or("threads", 0, |it| it.count(0..=THREADS_MAX))? {
        0 => std::thread::available_parallelism().map_or(1, |it| it.get().min(THREADS_CHOSEN_MAX)),
        count => count,
    };
    Ok(NonZeroUsize::new(count).unwrap_or(NonZeroUsize::MIN))
}

pub(super) fn bounds(table: &Table<'_>) -> Result<Bounds, ConfigError> {
    let times = SETTING_TIMEOUT_MIN..=SETTING_TIME_MAX;
    let time = |key, default| table.or(key, default, |it| it.duration(&times));
    let count = |key, default| table.or(key, default, |it| it.count(1..=SETTING_COUNT_MAX));
    let size = |key, default, most| table.or(key, default, |it| it.size(most));
    let bounds = Bounds {
        body_max: size("body_max", BODY_BYTES_DEFAULT, BODY_SETTING_MAX)?,
        bodies_max: size("bodies_max", BODIES_BYTES_DEFAULT, BODIES_SETTING_MAX)?,
        waiting_max: count("waiting_max", WAITING_DEFAULT)?,
        connections_max: count("connections_max", CONNECTIONS_DEFAULT)?,
        head_timeout: time("head_timeout", HEAD_TIMEOUT_DEFAULT)?,
        body_timeout: time("body_timeout", BODY_TIMEOUT_DEFAULT)?,
        connect_timeout: time("connect_timeout", CONNECT_TIMEOUT_DEFAULT)?,
        upstream_silence: time("upstream_silence", UPSTREAM_SILENCE_DEFAULT)?,
        reader_silence: time("reader_silence", READER_SILENCE_DEFAULT)?,
    };
    if bounds.body_max > bounds.bodies_max / 4
        && let Some(value) = table.get("bodies_max").or(table.get("body_max"))
    {
        value.warn(format!(
            "a body of body_max ({} bytes) never fits a tenant's quarter of bodies_max ({} bytes); raise bodies_max, or lower body_max",
            bounds.body_max, bounds.bodies_max
        ));
    }
    Ok(bounds)
}

pub(super) fn log(table: &Table<'_>) -> Result<LogConfig, ConfigError> {
    const FORMATS: [(&str, LogFormat); 3] = [
        ("auto", LogFormat::Auto),
        ("text", LogFormat::Text),
        ("json", LogFormat::Json),
    ];
    let filter = table.or("filter", "info", |value| {
        let text = value.text()?;
        match log_filter::parse(text) {
            Ok(_) => Ok(text),
            // Its message quotes one directive.
            Err(error) if !text.split([',', '=']).any(may_be_secret) => Err(value.error(error)),
            Err(_) => Err(value.error(format!(
                "{} is not a filter; use a level such as \"info\"",
                quoted(text)
            ))),
        }
    })?;
    Ok(LogConfig {
        format: table.or("format", LogFormat::Auto, |it| it.choice(&FORMATS))?,
        filter: filter.to_owned(),
    })
}

pub(super) fn trace(table: &Table<'_>) -> Result<TraceConfig, ConfigError> {
    let (place, mut warnings) = (table.place_of("otlp_endpoint"), Vec::new());
    let endpoint = table.or("otlp_endpoint", "", Value::text)?;
    let trace = TraceConfig::with_variables(endpoint, table.source.variables, &mut warnings);
    for warning in warnings {
        table.source.warn(&place, warning);
    }
    trace.map_err(|rule| place.error(rule))
}
