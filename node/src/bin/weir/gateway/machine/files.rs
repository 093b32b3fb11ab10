//! The two configuration files, and what flags do to them at a later start.
//!
//! The files are the only record of the settings. One that is exactly what its template makes of its own values has nothing that
//! could be lost, so flags rewrite it. Any other has the user's edits, and is never touched: a flag that contradicts it is refused.

use super::dir::{Dir, GATEWAY_FILE, GATEWAY_TOKEN, NODE_DATA, NODE_FILE};
use super::flags::{KeyOrigin, Wishes};
use super::providers::{self, Provider};
use crate::ctl::PolicyFile;
use crate::gateway::Failure;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use toml::Value;
use weir_node::plural::quoted;

const DEFAULT_LISTEN: &str = "127.0.0.1:7600";
const DEFAULT_NODE_PORT: u16 = 7400;
const DEFAULT_TARGET: &str = "llm";

const LISTEN: &str = "listen";
const INSECURE: &str = "insecure";
const TLS_CERT: &str = "tls.cert";
const TLS_KEY: &str = "tls.key";
const SERVERS: &str = "cluster.servers";
const API: &str = "route.api";
const TARGET: &str = "route.target";
const URL: &str = "upstream.url";
const KEY_ENV: &str = "upstream.key_env";
const KEY_FILE: &str = "upstream.key_file";
const DATA_DIR: &str = "node.data_dir";
/// The node's addresses, in the order of their ports.
const ADDRESSES: [&str; 3] = [
    "cluster.member.client",
    "cluster.member.peer",
    "cluster.member.admin",
];

/// The values that a template fills in, by key.
type Values = BTreeMap<&'static str, String>;

/// A file as this command writes it.
struct Template {
    name: &'static str,
    keys: &'static [&'static str],
    render: fn(&Values, &[Provider]) -> String,
}

const GATEWAY: Template = Template {
    name: GATEWAY_FILE,
    keys: &[LISTEN, INSECURE, TLS_CERT, TLS_KEY, SERVERS, TARGET],
    render: gateway_file,
};

const NODE: Template = Template {
    name: NODE_FILE,
    keys: &[DATA_DIR, ADDRESSES[0], ADDRESSES[1], ADDRESSES[2]],
    render: node_file,
};

/// The text as a value in TOML.
pub(super) fn literal(text: &str) -> String {
    Value::from(text).to_string()
}

/// The line that sets the last part of a key, or nothing if the key has no value.
fn line(values: &Values, key: &str) -> String {
    let name = key.rsplit('.').next().unwrap_or(key);
    let value = values.get(key).map(|it| literal(it));
    value.map_or_else(String::new, |value| format!("{name} = {value}\n"))
}

fn gateway_file(values: &Values, providers: &[Provider]) -> String {
    let value = |key: &str| values.get(key).map_or("", String::as_str);
    let when = |holds: bool, text: &'static str| if holds { text } else { "" };
    let [listen, cert, tls_key, target] =
        [LISTEN, TLS_CERT, TLS_KEY, TARGET].map(|it| line(values, it));
    let insecure = when(value(INSECURE) == "true", "insecure = true\n");
    let tls = when(!cert.is_empty(), "\n[tls]\n");
    let server = literal(value(SERVERS));
    let providers = providers::tables(providers, &target, insecure);
    format!(
        r#"# The gateway. You may edit this file, for example to add a route. SIGHUP reads it again, and
# `weir gateway --print-default-config` explains every key.
{listen}{insecure}{tls}{cert}{tls_key}
[cluster]
servers = [{server}]
token_file = "{GATEWAY_TOKEN}"
{providers}"#
    )
}

fn node_file(values: &Values, _: &[Provider]) -> String {
    let data_dir = line(values, DATA_DIR);
    let addresses = ADDRESSES.map(|key| line(values, key)).concat();
    format!(
        r#"# The node. You may edit this file, and run it with `weir server --config`.
# `weir server --print-default-config` explains every key.
[node]
id = 1
{data_dir}
[cluster]
# This cannot be changed later. It has room for the cluster to grow to three nodes or more.
shards = 16

[[cluster.member]]
id = 1
{addresses}
[log]
# The node shares its terminal with the gateway.
filter = "warn"
"#
    )
}

/// All values that a document has for a key, in whichever tables of an array they are.
fn values_at(value: &Value, key: &str) -> Vec<String> {
    match value {
        Value::Array(items) => Vec::from_iter(items.iter().flat_map(|it| values_at(it, key))),
        Value::Table(table) => {
            let (first, rest) = key.split_once('.').unwrap_or((key, ""));
            table
                .get(first)
                .map_or_else(Vec::new, |it| values_at(it, rest))
        }
        Value::String(text) => vec![text.clone()],
        Value::Integer(_) | Value::Float(_) | Value::Boolean(_) | Value::Datetime(_) => {
            vec![value.to_string()]
        }
    }
}

/// A file on its way from what is on disk to what the flags ask for.
pub(super) struct Draft {
    template: Template,
    /// The file on disk, if there is one.
    old: Option<String>,
    /// Its document. That of a file which is not TOML is empty, and whoever reads it as a configuration names the line.
    document: Value,
    /// True if the file has more or other text than its template gives.
    pub(super) is_edited: bool,
    values: Values,
    providers: Vec<Provider>,
    /// What the flags change in an existing file.
    notes: Vec<String>,
    /// The text to run with.
    pub(super) text: String,
}

impl Draft {
    fn open(template: Template, dir: &Dir) -> Result<Draft, Failure> {
        let old = dir.read(template.name)?;
        let table: Option<toml::Table> = old.as_deref().and_then(|it| toml::from_str(it).ok());
        let document = Value::Table(table.unwrap_or_default());
        let first =
            |key: &&'static str| Some((*key, values_at(&document, key).into_iter().next()?));
        let values = Values::from_iter(template.keys.iter().filter_map(first));
        let providers = Provider::all_in(&document);
        let is_edited = old
            .as_ref()
            .is_some_and(|it| *it != (template.render)(&values, &providers));
        Ok(Draft {
            text: old.clone().unwrap_or_default(),
            template,
            old,
            document,
            is_edited,
            values,
            providers,
            notes: Vec::new(),
        })
    }

    fn has(&self, key: &str, value: &str) -> bool {
        values_at(&self.document, key).iter().any(|it| it == value)
    }

    /// The variables that have the keys of upstreams.
    pub(super) fn key_variables(&self) -> Vec<String> {
        let document: Option<toml::Table> = toml::from_str(&self.text).ok();
        values_at(&Value::Table(document.unwrap_or_default()), KEY_ENV)
    }

    /// Gives a key its value in a new file.
    fn begin_with(&mut self, key: &'static str, value: &str) {
        if self.old.is_none() {
            self.values.insert(key, value.to_owned());
        }
    }

    /// Sets or removes a key as a consequence of a flag, unless the user has taken the file over.
    fn follow(&mut self, flag: &str, key: &'static str, value: Option<&str>) {
        if self.is_edited {
            return;
        }
        let before = match value {
            Some(value) => self.values.insert(key, value.to_owned()),
            None => self.values.remove(key),
        };
        if self.old.is_some() && before.as_deref() != value {
            let file = self.template.name;
            self.notes.push(match value {
                Some(value) => format!("{flag} has changed {key} in {file} to {value}"),
                None => format!("{flag} has removed {key} from {file}"),
            });
        }
    }

    /// Sets a key as a flag says. A file that the user has edited must have that value already.
    fn set(&mut self, flag: &str, key: &'static str, value: &str) -> Result<(), Failure> {
        let is_toml = self.document.as_table().is_some_and(|it| !it.is_empty());
        if self.is_edited && is_toml && !self.has(key, value) {
            let file = self.template.name;
            return Err(Failure::usage(format!(
                "{flag} differs from {key} in {file}, which you have edited, so flags no longer change it; set {key} \
                 there, or leave out the flag"
            )));
        }
        self.follow(flag, key, Some(value));
        Ok(())
    }

    fn finish(mut self) -> Draft {
        if !self.is_edited {
            self.text = (self.template.render)(&self.values, &self.providers);
        }
        self
    }

    /// Writes the file if it has changed, and says how.
    pub(super) fn save(&self, dir: &Dir) -> Result<(), Failure> {
        if self.old.as_ref() != Some(&self.text) {
            dir.write(self.template.name, &self.text)?;
        }
        for note in &self.notes {
            eprintln!("note: {note}");
        }
        Ok(())
    }
}

/// The node's file and the gateway's, as the flags want them. Nothing is written yet.
pub(super) fn plan(
    dir: &Dir,
    wishes: &Wishes,
    policy: Option<&PolicyFile>,
) -> Result<[Draft; 2], Failure> {
    let (mut node, mut gateway) = (Draft::open(NODE, dir)?, Draft::open(GATEWAY, dir)?);
    plan_node(&mut node, dir, wishes)?;
    if let Some(client) = node.values.get(ADDRESSES[0]) {
        gateway.begin_with(SERVERS, client);
        if wishes.node_port.is_some() {
            gateway.set("--node-port", SERVERS, client)?;
        }
    }
    gateway.begin_with(LISTEN, DEFAULT_LISTEN);
    if let Some(listen) = wishes.listen {
        gateway.set("--listen", LISTEN, &listen.to_string())?;
    }
    if wishes.insecure {
        // The flag also holds without the key.
        gateway.follow("--insecure", INSECURE, Some("true"));
    }
    if let Some((cert, key)) = &wishes.tls {
        gateway.set("--tls-cert", TLS_CERT, cert)?;
        gateway.set("--tls-key", TLS_KEY, key)?;
    }
    match &wishes.target {
        Some(target) => gateway.set("--target", TARGET, target)?,
        None if gateway.old.is_none() => gateway.begin_with(TARGET, first_target(policy)?),
        None => {}
    }
    plan_upstream(&mut gateway, wishes)?;
    if !gateway.is_edited {
        check_exposure(&gateway)?;
    }
    Ok([node.finish(), gateway.finish()])
}

/// Refuses keys in plain text on a network. The gateway would do so too, but in terms of a file that the user has never seen.
fn check_exposure(
    Draft {
        values, providers, ..
    }: &Draft,
) -> Result<(), Failure> {
    let listen = values
        .get(LISTEN)
        .and_then(|it| it.parse::<SocketAddr>().ok());
    let rule = if values.contains_key(INSECURE) {
        return Ok(());
    } else if listen.is_some_and(|it| !it.ip().is_loopback()) && !values.contains_key(TLS_CERT) {
        "other machines can reach --listen, and their keys would not be encrypted; add --tls-cert and --tls-key"
    } else if providers.iter().any(Provider::exposes_key) {
        "the key would go to --upstream without encryption; use https://"
    } else {
        return Ok(());
    };
    Err(Failure::usage(format!(
        "{rule}, or add --insecure if the network is trusted"
    )))
}

fn plan_node(node: &mut Draft, dir: &Dir, wishes: &Wishes) -> Result<(), Failure> {
    let own = dir.file(NODE_DATA);
    let data_dir = own.to_string_lossy();
    node.begin_with(DATA_DIR, &data_dir);
    let is_gone = |named: &String| !Path::new(named).exists();
    let has_moved = own.exists() || !dir.is_founded();
    if has_moved && node.values.get(DATA_DIR).is_some_and(is_gone) {
        node.follow("--data", DATA_DIR, Some(&data_dir));
    }
    let base = wishes.node_port.unwrap_or(DEFAULT_NODE_PORT);
    for (key, offset) in ADDRESSES.into_iter().zip(0..) {
        let address = format!("127.0.0.1:{}", base.saturating_add(offset));
        node.begin_with(key, &address);
        if wishes.node_port.is_some() {
            node.set("--node-port", key, &address)?;
        }
    }
    Ok(())
}

fn plan_upstream(gateway: &mut Draft, wishes: &Wishes) -> Result<(), Failure> {
    if !gateway.is_edited {
        gateway.providers =
            providers::plan(&gateway.providers, &wishes.providers, &mut gateway.notes)?;
        return Ok(());
    }
    // These only check that the edited file agrees.
    for wish in &wishes.providers {
        if let Some(upstream) = &wish.upstream {
            gateway.set("--upstream", URL, &upstream.url)?;
        }
        if let Some(api) = wish.api {
            gateway.set("--api", API, api.name())?;
        }
        match &wish.key {
            Some(KeyOrigin::Variable(name)) => gateway.set("--key-env", KEY_ENV, name)?,
            Some(KeyOrigin::File(path)) => gateway.set("--key-file", KEY_FILE, path)?,
            None => {}
        }
    }
    Ok(())
}

/// The target of a new gateway's route.
fn first_target(policy: Option<&PolicyFile>) -> Result<&str, Failure> {
    let targets = policy.map(PolicyFile::targets).unwrap_or_default();
    match targets[..] {
        [only] => Ok(only),
        _ if targets.is_empty() || targets.contains(&DEFAULT_TARGET) => Ok(DEFAULT_TARGET),
        _ => Err(Failure::usage(format!(
            "--policy has the targets {}; choose the gateway's with --target",
            quoted(targets.iter().copied())
        ))),
    }
}
