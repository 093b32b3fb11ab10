//! The tables `[[upstream]]`.

mod adapt;

use super::quote::{begins_like_key, quoted};
use super::reader::{ConfigError, Table, Value};
use super::url::Url;
use super::{Api, credentials};
use crate::limits::{JOB_POLLS_MAX, SETTING_TIME_MAX, SETTING_TIMEOUT_MIN, UPSTREAM_IDLE_DEFAULT};
use crate::seal::hint_of;
use crate::upstream::{Adaptation, Authorities, Credential, Dialer, Proxy, Upstream};
use http::{HeaderMap, HeaderName, HeaderValue};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use weir_client::provider::Estimate;
use weir_provider::Profiles;

/// The variables by which other programs find their proxy.
#[rustfmt::skip]
const PROXY_VARIABLES: [&str; 6] = ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy", "HTTP_PROXY", "http_proxy"];
/// The headers that frame a request or steer its connection.
#[rustfmt::skip]
const OWN_HEADERS: [&str; 12] = [
    "host", "connection", "content-length", "content-encoding", "accept-encoding", "transfer-encoding", "te", "trailer", "upgrade",
    "keep-alive", "expect", "proxy-connection",
];
/// The ends of the names of headers that carry secrets.
#[rustfmt::skip]
const SECRET_HEADERS: [&str; 8] = [
    "authorization", "api-key", "apikey", "subscription-key", "-token", "-secret", "password", "cookie",
];

/// An upstream as its table declares it. Its routes add the API.
pub(super) struct Declared<'a> {
    pub(super) table: Table<'a>,
    pub(super) name: String,
    pub(super) credential: Option<Arc<Credential>>,
    url: Url,
    key_header: Option<HeaderName>,
    headers: HeaderMap,
    models: Option<BTreeMap<String, String>>,
    dialer: Dialer,
    adaptation: Adaptation,
    first_output_timeout: Option<Duration>,
}

/// What the upstreams share.
struct Common<'a> {
    top: &'a Table<'a>,
    listen: SocketAddr,
    connect_timeout: Duration,
    proxy: Option<Proxy>,
    /// The files that have been read. That of the system has over a hundred certificates.
    authorities: BTreeMap<PathBuf, Authorities>,
}

pub(super) fn read<'a>(
    top: &'a Table<'a>,
    listen: SocketAddr,
    connect_timeout: Duration,
) -> Result<Vec<Declared<'a>>, ConfigError> {
    let mut common = Common {
        top,
        listen,
        connect_timeout,
        proxy: proxy(top)?,
        authorities: BTreeMap::new(),
    };
    let mut all: Vec<Declared<'a>> = Vec::new();
    for table in top.or("upstream", Vec::new(), Value::tables)? {
        let new = Declared::read(table, &mut common)?;
        if all.iter().any(|it| it.name == new.name) {
            return Err(new.table.place_of("name").error(format!(
                "another upstream is named {} too; give each a name of its own",
                quoted(&new.name)
            )));
        }
        all.push(new);
    }
    let inherits = |it: &Declared<'_>| !it.url.is_loopback && it.table.get("proxy").is_none();
    if common.proxy.is_some() && !all.iter().any(inherits) {
        top.warn_if_set("proxy", "each upstream is on loopback or has its own");
    }
    Ok(all)
}

impl<'a> Declared<'a> {
    fn read(table: Table<'a>, common: &mut Common<'_>) -> Result<Declared<'a>, ConfigError> {
        let example = "https://api.openai.com/v1";
        let value = table.required("url", &format!("to the API's base, such as {example:?}"))?;
        let url = Url::read(value, example, "key_file")?;
        let is_own_host = common.listen.ip().is_unspecified()
            || [common.listen.ip().to_string().as_str(), "localhost"]
                .contains(&url.host().trim_matches(['[', ']']));
        if url.is_loopback && is_own_host && url.port == common.listen.port() {
            return Err(value.error("is the gateway's own address; name the provider's"));
        }
        let credential = credentials::of_upstream(&table, &url)?.map(Arc::new);
        check_transport(&table, &url, credential.is_some())?;
        let key_header = table.or("key_header", None, |it| {
            header_name(it, it.text()?).map(Some)
        })?;
        if credential.is_none() || table.get("aws").is_some() {
            table.warn_if_set("key_header", "neither key_file nor key_env is set");
        }
        let times = SETTING_TIMEOUT_MIN..=SETTING_TIME_MAX;
        let dialer = Dialer::new(
            common.authorities(&table, &url)?,
            common.proxy(&table, &url)?,
            common.connect_timeout,
            table.or("idle_timeout", UPSTREAM_IDLE_DEFAULT, |it| {
                it.duration(&times)
            })?,
        );
        Ok(Declared {
            name: table.or("name", url.authority(), name)?.to_owned(),
            headers: table.or("headers", HeaderMap::new(), |it| {
                headers(it, key_header.as_ref())
            })?,
            models: table.or("models", None, |it| models(it).map(Some))?,
            adaptation: adapt::read(&table)?,
            first_output_timeout: table.or("first_output_timeout", None, |it| {
                it.duration(&times).map(Some)
            })?,
            table,
            credential,
            url,
            key_header,
            dialer,
        })
    }

    /// This upstream as a route with this API and this prefix uses it.
    pub(super) fn for_route(&self, api: Api, prefix: &str) -> Result<Upstream, ConfigError> {
        if let Some(value) = self.table.get("url") {
            self.url.check_base(api, prefix, value)?;
        }
        if let Some(value) = self.table.get("aws")
            && api != Api::Bedrock
            && !self.url.host().contains("bedrock-runtime")
        {
            return Err(value.error(format!(
                "signs only for Bedrock, but a route with api = \"{api}\" lists this upstream; use key_file, or correct the route"
            )));
        }
        let host = HeaderValue::from_str(self.url.authority());
        let mut headers = self.headers.clone();
        headers.extend(host.map(|it| (http::header::HOST, it)));
        Ok(Upstream {
            name: self.name.clone(),
            provider: self.provider(api)?,
            url: self.url.uri.clone(),
            models: self.models.clone(),
            credential: self.credential.clone(),
            key_header: (self.key_header.clone()).unwrap_or_else(|| api.key_header()),
            headers,
            dialer: self.dialer.clone(),
            adaptation: self.adaptation.clone(),
            first_output_timeout: self.first_output_timeout,
            seal_hint: hint_of(&self.name),
            polls: Semaphore::new(JOB_POLLS_MAX),
        })
    }

    /// The label `provider`. A node takes the profile from it, and reads the answers of one that it does not know as plain HTTP.
    /// So a name of the operator's choice is the label only if nothing tells a better profile.
    fn provider(&self, api: Api) -> Result<String, ConfigError> {
        let (profiles, host) = (Profiles::built_in(), self.url.authority());
        let profile = |label| profiles.find(label).map(|it| it.name());
        let given = self.table.or("provider", None, |it| name(it).map(Some))?;
        let label = match (given, profile(&self.name), profile(host)) {
            (Some(given), ..) => given,
            (None, Some(of_name), Some(of_host)) if of_name != of_host => {
                let warning = format!(
                    "makes nodes read this upstream's answers with the profile {of_name:?}, but its host has {of_host:?}; choose \
                     another name, or set provider"
                );
                (self.table.source).warn(&self.table.place_of("name"), warning);
                &self.name
            }
            (None, Some(_), _) => &self.name,
            (None, None, Some(_)) => host,
            (None, None, None) => api.profile().unwrap_or(&self.name),
        };
        // The transports shorten well-known hosts, and their calls must share an account with the gateway's.
        let estimate = Estimate::new(label, "/", b"");
        let mut labels = estimate.labels();
        let shortened = labels.find(|it| it.0 == "provider");
        Ok(shortened.map_or(label, |it| it.1).to_owned())
    }
}

impl Common<'_> {
    /// `None` for plain HTTP.
    fn authorities(
        &mut self,
        table: &Table<'_>,
        url: &Url,
    ) -> Result<Option<Authorities>, ConfigError> {
        if !url.uses_tls() {
            table.warn_if_set("ca", "the url begins with http://");
            return Ok(None);
        }
        let (place, own) = (table.place_of("ca"), table.get("ca"));
        let (what, file) = match own {
            Some(value) => ("the file", value.file()?),
            None => ("without it, the system's file", weir_tls::system_authorities().ok_or_else(|| {
                place.error(
                    "must be set, since this machine has no file of trusted authorities; name one, or install the package \
                     ca-certificates",
                )
            })?),
        };
        if !self.authorities.contains_key(&file) {
            let (read, warnings) = Authorities::read(what, &file).map_err(|it| place.error(it))?;
            // The oddities of the system's file are not the operator's to mend.
            for warning in warnings.iter().filter(|_| own.is_some()) {
                table.source.warn(&place, warning);
            }
            self.authorities.insert(file.clone(), read);
        }
        Ok(self.authorities.get(&file).cloned())
    }

    fn proxy(&self, table: &Table<'_>, url: &Url) -> Result<Option<Proxy>, ConfigError> {
        let own = proxy(table)?;
        if table.get("proxy").is_some() || url.is_loopback {
            return Ok(own);
        }
        let mut variables = PROXY_VARIABLES.into_iter();
        let is_plain = |name: &str| name.eq_ignore_ascii_case("http_proxy");
        let applies = |name: &&str| {
            table.source.variable(name).is_some() && !(is_plain(name) && url.uses_tls())
        };
        if let (None, Some(variable)) = (self.top.get("proxy"), variables.find(applies)) {
            let warning = format!(
                "is not set, so upstreams are called directly, although the environment has {variable}; set proxy = \
                 \"http://HOST:PORT\" at the top of the file, or proxy = \"\" to do without one"
            );
            table.source.warn(&self.top.place_of("proxy"), warning);
        }
        Ok(self.proxy.clone())
    }
}

/// The proxy that the top level or an upstream names itself.
fn proxy(table: &Table<'_>) -> Result<Option<Proxy>, ConfigError> {
    let Some(value) = table.get("proxy").filter(|it| it.text() != Ok("")) else {
        table.warn_if_set("proxy_auth_file", "no proxy is set beside it");
        return Ok(None);
    };
    let example = "http://proxy.example.com:3128";
    let url = Url::read(value, example, "proxy_auth_file")?;
    if url.uses_tls() || url.uri.path() != "/" {
        return Err(value.error(format!(
            "must begin with http:// and have no path, as in {example:?}; TLS to the upstream passes through it"
        )));
    }
    let read = |it: &Value<'_>| credentials::of_proxy(it).map(Some);
    Ok(Some(Proxy {
        uri: url.uri,
        authorization: table.or("proxy_auth_file", None, read)?,
    }))
}

/// Checks that a key travels safely, and that a provider which needs one has one.
fn check_transport(table: &Table<'_>, url: &Url, has_key: bool) -> Result<(), ConfigError> {
    let insecure = table.or("insecure", false, Value::boolean)?;
    if has_key && !url.uses_tls() && !url.is_loopback && !insecure {
        return Err(table.place_of("url").error(
            "begins with http://, so others on the network could read the key; use https://, or set insecure = true for this \
             upstream if the network is trusted",
        ));
    }
    if insecure && url.uses_tls() {
        table.warn_if_set(
            "insecure",
            "it only allows http://, and certificates are still verified (ca names an authority of your own)",
        );
    }
    if !has_key && Profiles::built_in().find(url.authority()).is_some() {
        table.source.warn(
            &table.place_of("key_file"),
            "is not set, so this provider gets no key, since those of callers are never passed on; set key_file or key_env",
        );
    }
    Ok(())
}

/// A name that is sent in headers and shown in metrics.
fn name<'a>(value: &Value<'a>) -> Result<&'a str, ConfigError> {
    let name = value.name()?;
    if begins_like_key(name) {
        return Err(value.error("looks like a key, but is shown to callers; choose a plain name"));
    }
    Ok(name)
}

/// The upstream's own name for each model, by the name that callers use.
fn models(value: &Value<'_>) -> Result<BTreeMap<String, String>, ConfigError> {
    let entries = if value.is_table() {
        value.entries()?
    } else {
        let items = value.list().into_iter();
        let entries = items.map(|it| it.name().map(|name| (name, it)));
        entries.collect::<Result<_, _>>()?
    };
    let mut models = BTreeMap::new();
    for (model, item) in entries {
        // An upstream's own name may be an ARN, which is longer than a label.
        let (model, own) = (item.check_name(model.trim())?, item.text()?);
        if own.is_empty() || own.contains(char::is_control) {
            return Err(item.error("must be the upstream's own name for the model"));
        }
        if model.contains('*') {
            return Err(item.error(
                "has a *, but takes no patterns; list each model, or remove models to serve all that no other upstream lists",
            ));
        }
        if models.insert(model.to_owned(), own.to_owned()).is_some() {
            item.warn(format!("lists {} twice; remove one", quoted(model)));
        }
    }
    if models.is_empty() {
        return Err(value.error("is empty; list a model, or remove the key to serve all"));
    }
    Ok(models)
}

fn header_name(value: &Value<'_>, text: &str) -> Result<HeaderName, ConfigError> {
    let name = HeaderName::try_from(text).ok();
    let name = name.filter(|_| !begins_like_key(text)).ok_or_else(|| {
        value.error("must be the name of a header, such as \"api-key\", without a colon or a value")
    })?;
    if OWN_HEADERS.contains(&name.as_str()) {
        return Err(value.error("is a header that the gateway sets itself; remove it"));
    }
    Ok(name)
}

fn headers(value: &Value<'_>, key_header: Option<&HeaderName>) -> Result<HeaderMap, ConfigError> {
    let mut headers = HeaderMap::new();
    for (name, item) in value.entries()? {
        let (name, text) = (header_name(&item, name)?, item.text()?);
        let is_secret = SECRET_HEADERS.iter().any(|it| name.as_str().ends_with(it));
        if is_secret || key_header == Some(&name) || begins_like_key(text) {
            return Err(item.error(
                "a secret is never written into this file; name its file in key_file, and its header in key_header",
            ));
        }
        let mut header = HeaderValue::from_str(text)
            .map_err(|_| item.error("must be text on one line, without control characters"))?;
        header.set_sensitive(true);
        match headers.try_insert(name, header) {
            Ok(None) => {}
            Ok(Some(_)) => return Err(item.error("is given twice, in another case; remove one")),
            Err(_) => return Err(item.error("is one header too many; remove some")),
        }
    }
    Ok(headers)
}
