//! The flags for one machine, and their checks.
//!
//! A provider's key is easily pasted into the wrong flag. clap's errors repeat a value, so the flags that may get one are plain
//! text, and are checked here.

use super::node::is_inherited;
use super::upstream::{Api, Upstream};
use crate::gateway::Failure;
use crate::gateway::limits::VARIABLE_SHOWN_BYTES_MAX;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use weir_node::config::tilde;
use weir_policy::Budget;

const HEADING: &str = "On one machine";
/// Stands in the place of the key of a server that needs none.
const NO_KEY: &str = "none";

#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub(in crate::gateway) struct MachineArgs {
    /// Run a node too, and keep its data, the tokens and both configuration files here. A later start needs no other flag. If
    /// you give other flags, they change the files.
    #[arg(long, value_name = "DIR", help_heading = HEADING)]
    data: Option<PathBuf>,
    /// Base URL of the provider, or of your own model server, for example https://api.openai.com/v1. May be repeated. At a
    /// later start, the URL replaces the upstreams that have the same API, or else is added.
    #[allow(rustdoc::bare_urls, reason = "this is the text of --help")]
    #[arg(long, value_name = "URL", help_heading = HEADING)]
    upstream: Vec<String>,
    /// Name of the environment variable that has the provider's key. Give one for each --upstream, in the same order.
    /// Write `none` for a server that needs no key, or leave the flag out if none does.
    #[arg(long, value_name = "VARIABLE", help_heading = HEADING)]
    key_env: Vec<String>,
    /// File that has the provider's key, in place of --key-env. It is read again every second.
    #[arg(long, value_name = "FILE", conflicts_with = "key_env", help_heading = HEADING)]
    key_file: Vec<PathBuf>,
    /// The API that each upstream speaks. Default: the API of a well-known host, and otherwise openai.
    #[arg(long, value_enum, help_heading = HEADING)]
    api: Vec<Api>,
    /// Give each tenant this budget, such as '$20/month'. It needs --prices, which has a default.
    #[arg(long, conflicts_with = "policy", value_parser = Budget::parse_flag, help_heading = HEADING)]
    pub(super) budget: Option<Budget>,
    /// Take prices from this table of LiteLLM or genai-prices, now and each day. Default with --budget: LiteLLM's, from GitHub.
    #[arg(long, value_name = "URL|FILE", help_heading = HEADING)]
    prices: Option<String>,
    /// Apply this policy file at the start, in place of the policies in force. Default at the first start: a target that follows
    /// the provider's limits.
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pub(super) policy: Option<PathBuf>,
    /// The target that calls are counted against. Default: the only target in --policy, and otherwise llm.
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    target: Option<String>,
    /// Where the gateway listens; its metrics take the next port on loopback. Default: 127.0.0.1:7600.
    #[arg(long, value_name = "IP:PORT", value_parser = parse_listen, help_heading = HEADING)]
    listen: Option<SocketAddr>,
    /// The gateway's certificate, as a PEM file. Callers then use HTTPS.
    #[arg(long, value_name = "FILE", requires = "tls_key", help_heading = HEADING)]
    tls_cert: Option<PathBuf>,
    /// That certificate's private key, as a PEM file.
    #[arg(long, value_name = "FILE", requires = "tls_cert", help_heading = HEADING)]
    tls_key: Option<PathBuf>,
    /// The node's client port, which also has the console. Its peer and admin ports follow. Default: 7400.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_533), help_heading = HEADING)]
    node_port: Option<u16>,
}

impl MachineArgs {
    /// True if any of these flags is given.
    pub(in crate::gateway) fn is_chosen(&self) -> bool {
        *self != MachineArgs::default()
    }
}

fn parse_listen(text: &str) -> Result<SocketAddr, String> {
    let port = text.strip_prefix("localhost:").unwrap_or(text);
    let on_loopback = port
        .parse::<u16>()
        .map(|it| SocketAddr::from((Ipv4Addr::LOCALHOST, it)));
    on_loopback.or_else(|_| text.parse()).map_err(|_| {
        "must be an IP address and a port: 127.0.0.1:7600 for this machine, or 0.0.0.0:7600 for others too".into()
    })
}

/// Where the provider's key is.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum KeyOrigin {
    Variable(String),
    File(String),
}

/// What the flags say of one upstream.
pub(super) struct Wish {
    pub(super) upstream: Option<Upstream>,
    pub(super) key: Option<KeyOrigin>,
    /// False if the flags leave the key as it is, and true also for `none`.
    pub(super) sets_key: bool,
    pub(super) api: Option<Api>,
}

/// What the flags ask for, checked. Paths are absolute, since they are written into files.
pub(super) struct Wishes {
    pub(super) data: PathBuf,
    /// One for each upstream. One without `--upstream` changes the only one that the file has.
    pub(super) providers: Vec<Wish>,
    /// The URL or the path of a table.
    pub(super) prices: Option<String>,
    pub(super) has_policy: bool,
    pub(super) target: Option<String>,
    pub(super) listen: Option<SocketAddr>,
    /// The certificate and its key.
    pub(super) tls: Option<(String, String)>,
    pub(super) node_port: Option<u16>,
    pub(super) insecure: bool,
}

impl Wishes {
    pub(super) fn read(args: &MachineArgs, insecure: bool) -> Result<Wishes, Failure> {
        let data = args.data.as_deref().ok_or_else(|| {
            Failure::usage("add --data DIR, the directory in which the node keeps keys and spend, for example --data weir")
        })?;
        let tls = match args.tls_cert.as_deref().zip(args.tls_key.as_deref()) {
            Some((cert, key)) => Some((absolute("--tls-cert", cert)?, absolute("--tls-key", key)?)),
            None => None,
        };
        let source = |it: &str| {
            if it.contains("://") {
                Ok(it.trim().to_owned())
            } else {
                absolute("--prices", Path::new(it))
            }
        };
        Ok(Wishes {
            data: absolute("--data", data)?.into(),
            providers: providers(args)?,
            has_policy: args.policy.is_some(),
            prices: args.prices.as_deref().map(source).transpose()?,
            target: args.target.clone(),
            listen: args.listen,
            tls,
            node_port: args.node_port,
            insecure,
        })
    }

    pub(super) fn has_upstream(&self) -> bool {
        self.providers.iter().any(|it| it.upstream.is_some())
    }
}

/// Pairs the flags that can be repeated by their order. One that is missing could send a key to the wrong server.
fn providers(args: &MachineArgs) -> Result<Vec<Wish>, Failure> {
    let counts = [
        args.upstream.len(),
        args.key_env.len() + args.key_file.len(),
        args.api.len(),
    ];
    let count = counts.into_iter().max().unwrap_or(0);
    if counts.iter().any(|it| ![0, count].contains(it)) {
        return Err(Failure::usage(
            "give --key-env or --key-file, and --api, once for each --upstream or not at all; write --key-env none for a server without a key",
        ));
    }
    let wish = |at: usize| {
        let variable = args
            .key_env
            .get(at)
            .filter(|it| *it != NO_KEY)
            .map(|it| key_variable(it).map(KeyOrigin::Variable));
        let file = args
            .key_file
            .get(at)
            .filter(|it| *it != Path::new(NO_KEY))
            .map(|it| key_file(it).map(KeyOrigin::File));
        let (key, api) = (variable.or(file).transpose()?, args.api.get(at).copied());
        let upstream = args.upstream.get(at).map(|url| Upstream::read(url, api));
        Ok(Wish {
            upstream: upstream.transpose().map_err(Failure::usage)?,
            key,
            sets_key: args.key_env.len() + args.key_file.len() > 0,
            api,
        })
    };
    (0..count).map(wish).collect()
}

fn absolute(flag: &str, path: &Path) -> Result<String, Failure> {
    let wrong = |rule: String| Failure::usage(format!("{flag}: {rule}"));
    let path = tilde::expand(path, |warning| eprintln!("warning: {warning}")).map_err(wrong)?;
    let path = std::path::absolute(path).map_err(|error| wrong(error.to_string()))?;
    let text = path.into_os_string().into_string();
    text.map_err(|_| wrong("must be UTF-8".into()))
}

/// The name of a variable that has a key.
fn key_variable(name: &str) -> Result<String, Failure> {
    let remedy = "it takes the name of a variable, without a $, and not the key: run `export OPENAI_API_KEY=...`, and then \
                  give --key-env OPENAI_API_KEY";
    let is_name = !name.is_empty()
        && name
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || it == b'_');
    if !is_name {
        return Err(Failure::usage(format!("--key-env is wrong; {remedy}")));
    }
    if is_inherited(name) {
        let rule = "--key-env names a variable that the node gets too; keep the key in another, such as OPENAI_API_KEY";
        return Err(Failure::usage(rule));
    }
    let state = match std::env::var_os(name) {
        Some(value) if !value.to_string_lossy().trim().is_empty() => return Ok(name.to_owned()),
        Some(_) => "is empty",
        None => "is not set",
    };
    let is_usual = name.len() <= VARIABLE_SHOWN_BYTES_MAX
        && name.contains('_')
        && !name.contains(|it: char| it.is_ascii_lowercase());
    Err(Failure::usage(if is_usual {
        format!("the variable {name} {state}; give it the provider's key with `export {name}=...`")
    } else {
        format!("the variable that --key-env names {state}; {remedy}")
    }))
}

/// The path of a file that has a key.
fn key_file(file: &Path) -> Result<String, Failure> {
    let path = absolute("--key-file", file)?;
    let why = match std::fs::metadata(&path) {
        Ok(found) if found.is_file() => return Ok(path),
        Ok(_) => "it is not a regular file, which can be read again".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Failure::usage(format!(
        "--key-file cannot be used: {why}; it takes the path of a file that has the provider's key, and not the key"
    )))
}
