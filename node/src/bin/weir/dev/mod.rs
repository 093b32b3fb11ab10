//! `weir dev`: a cluster in this process, to try Weir out.
//!
//! It starts a [`Cluster`], gives it two sample targets, prints addresses and commands to paste, and serves until it is interrupted
//! or a node fails. With `--regions` the nodes are far from each other (`regions`). Beside them it serves a mock LLM provider
//! (`mock`), on the port that `provider` chooses, and if asked it runs a small fleet (`traffic`).

mod mock;
mod provider;
mod regions;
mod traffic;

use self::provider::{Listening, ProviderArgs};
use self::regions::RegionArgs;
use self::traffic::Fleet;
use crate::output;
use crate::shell::quoted;
use anyhow::Context as _;
use clap::builder::{PathBufValueParser, TypedValueParser as _};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use weir_client::{Client, Options};
use weir_node::config::{Config, ConfigError, DevConfig, LogConfig, tilde};
use weir_node::dev::{Cluster, ClusterError, ClusterOptions};
use weir_node::exit::Exit;
use weir_node::listen::BindError;
use weir_node::plural::counted;
use weir_node::{signals, trace};
use weir_policy::{FileTarget, write_span};
use weir_proto::v1 as wire;

/// A policy to try things out with.
const SAMPLE: &str = include_str!("sample.toml");
/// The target that follows whichever provider its calls go to.
const LLM: &str = "[[target]]\nname = \"llm\"\nprovider = \"any\"\n";
/// Client port of the first node, the default of `weir ctl`.
const BASE_PORT: u16 = 7400;
/// Timeout for the first election, beside the time for a few failed ones.
const READY_WITHIN: Duration = Duration::from_secs(10);
/// All nodes start and stop together, so replication's messages about lost peers are noise.
const LOG_FILTER: &str = "warn,weir_raft=error";

/// Arguments of `weir dev`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DevArgs {
    /// Number of nodes: 1, 3 or 5.
    #[arg(long, default_value_t = 3, value_parser = parse_nodes)]
    nodes: usize,
    /// Data directory. Default: a temporary directory, removed at the end.
    #[arg(long, value_name = "DIR", value_parser = PathBufValueParser::new().try_map(expand_home))]
    data: Option<PathBuf>,
    /// Client port of the first node. Its peer and admin ports follow; the next node's are ten higher.
    #[arg(long, value_name = "BASE", default_value_t = BASE_PORT, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// Directory of further profiles of providers, as `node.profiles_dir` of a server.
    #[arg(long, value_name = "DIR", value_parser = PathBufValueParser::new().try_map(expand_home))]
    profiles_dir: Option<PathBuf>,
    /// Run a small fleet with tenants, tiers and budgets, so that the console has something to show.
    #[arg(long, conflicts_with = "no_provider")]
    traffic: bool,
    #[command(flatten)]
    regions: RegionArgs,
    #[command(flatten)]
    provider: ProviderArgs,
}

impl DevArgs {
    /// The rules that involve several flags.
    fn check(&self) -> Result<(), String> {
        self.regions.check()?;
        let nodes = self.nodes + self.regions.others().len();
        let port_max = weir_node::dev::base_port_max(nodes);
        if self.port > port_max {
            let nodes = counted(nodes, "node");
            return Err(format!(
                "--port must be at most {port_max}, to leave room for the ports of {nodes}"
            ));
        }
        Ok(())
    }
}

fn expand_home(path: PathBuf) -> Result<PathBuf, String> {
    tilde::expand(&path, |warning| eprintln!("warning: {warning}"))
}

fn parse_nodes(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(nodes @ (1 | 3 | 5)) => Ok(nodes),
        Ok(_) | Err(_) => Err("must be 1, 3 or 5".into()),
    }
}

/// Reads the variables, and starts the log.
fn read_environment() -> Result<DevConfig, ConfigError> {
    // No reason to refuse: they may be meant for a server, and scripts from before `dev` read them have to keep working.
    let config = DevConfig::from_env(std::env::vars_os()).or_else(|error| {
        eprintln!("warning: all WEIR__ variables are ignored until this is mended: {error}");
        DevConfig::from_env([])
    })?;
    for warning in config.warnings() {
        eprintln!("warning: {warning}");
    }
    let filter = config.log_filter().map(str::to_owned);
    let log = LogConfig {
        format: config.log_format(),
        filter: filter.unwrap_or_else(|| trace::filter_from_env(LOG_FILTER)),
    };
    trace::init(&log, None);
    Ok(config)
}

/// Runs a cluster until it is interrupted or a node fails.
pub(crate) async fn run(args: DevArgs) -> anyhow::Result<Exit> {
    if let Err(rule) = args.check() {
        eprintln!("error: {rule}");
        return Ok(Exit::Usage);
    }
    let environment = match read_environment() {
        Ok(environment) => environment,
        Err(error) => {
            eprintln!("error: {error}");
            return Ok(Exit::Usage);
        }
    };
    let configure = |node: &mut Config| {
        environment.apply_to(node);
        node.profiles_dir = args.profiles_dir.clone().or(node.profiles_dir.take());
    };
    // Each long poll takes a descriptor, and a shell often starts with 1,024 of them.
    weir_node::files::raise_limit();
    let stop = signals::stop_or_hangup();
    let options = ClusterOptions {
        nodes: args.nodes,
        data_dir: args.data.clone(),
        base_port: Some(args.port),
        ..ClusterOptions::default()
    };
    let cluster = args
        .regions
        .start(options, configure)
        .await
        .map_err(|error| explain(error, &args))?;
    let ended = tokio::select! {
        biased;
        () = stop => Ok(Exit::Success),
        ended = serve(&cluster, &args) => ended,
    };
    cluster.shutdown().await;
    ended
}

/// Serves until a node fails.
async fn serve(cluster: &Cluster, args: &DevArgs) -> anyhow::Result<Exit> {
    // Only now, so that the nodes have the first choice of ports.
    let provider = args.provider.listen(args.port).await?;
    let election_ms = cluster.nodes().map(|(_, it)| it.election_max_ms).max();
    let elections = Duration::from_millis(3 * election_ms.unwrap_or(0));
    cluster.ready(READY_WITHIN + elections).await?;
    let client = Client::new(Options::new(cluster.client_addresses()))?;
    let target = sample_target(&client, SAMPLE).await?;
    // The data of an earlier release may have rules that know no providers, and is still good for all else.
    let llm = sample_target(&client, LLM).await;
    let fleet = match provider.as_ref().filter(|_| args.traffic) {
        Some(mock) => {
            let regions = args.regions.others().into_iter().map(|(region, _)| region);
            Some(Fleet::prepare(&cluster.client_addresses(), regions, mock.address()).await?)
        }
        None => None,
    };
    let mock = provider.as_ref().map(Listening::describe);
    output::print(greeting(cluster, args, &target, &llm, mock) + "\n")?;
    let mock = async {
        match provider {
            Some(provider) => provider.serve().await,
            None => std::future::pending().await,
        }
    };
    let traffic = async {
        match &fleet {
            Some(fleet) => fleet.run().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = traffic => Ok(Exit::Failed),
        (node, failure) = cluster.failed() => {
            tracing::error!(node = node.0, %failure, "a node failed");
            Ok(Exit::NodeFailed)
        }
        ended = mock => ended.map(|()| Exit::Failed),
    }
}

/// The target of a sample policy, which is created if need be.
async fn sample_target(client: &Client, file: &str) -> anyhow::Result<wire::Target> {
    let samples = weir_policy::parse(file).map_err(anyhow::Error::msg)?;
    let sample = samples.into_iter().next().context("no sample policy")?;
    let name = sample.name.clone();
    let created = create(client, sample).await;
    created.context("cannot apply the sample policy")?;
    let target = client.get_target(&name).await;
    target.context("cannot read the sample policy")
}

/// Creates a target, unless an earlier run has left it in the data directory, perhaps with another policy.
async fn create(client: &Client, target: FileTarget) -> Result<(), weir_client::Error> {
    match client
        .put_target(&target.name, target.policy, Some(0))
        .await
    {
        Ok(_) | Err(weir_client::Error::Conflict { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Adds a hint to the most common error: a port in use.
fn explain(error: ClusterError, args: &DevArgs) -> anyhow::Error {
    let in_use = match &error {
        ClusterError::Bind(BindError::Bind { error, .. }) => {
            error.kind() == std::io::ErrorKind::AddrInUse
        }
        ClusterError::Bind(BindError::Resolve { .. } | BindError::Exposed { .. })
        | ClusterError::DataDir(_)
        | ClusterError::Start { .. }
        | ClusterError::Thread { .. }
        | ClusterError::NoNode(_)
        | ClusterError::NoLeader { .. } => false,
    };
    let error = anyhow::Error::new(error);
    if in_use {
        let other = if args.port == BASE_PORT {
            BASE_PORT + 1000
        } else {
            BASE_PORT
        };
        error.context(format!(
            "a port is already in use; choose others, for example with --port {other} (the mock provider of another \
             `weir dev` takes the port 100 above its first, unless it has --provider-port or --no-provider)"
        ))
    } else {
        error
    }
}

/// How to call this program from the shell: by name if it is in PATH, otherwise by path.
fn command_name() -> String {
    let Ok(own) = std::env::current_exe() else {
        return "weir".into();
    };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path)
        .map(|dir| dir.join("weir"))
        .find(|p| p.is_file());
    if found.and_then(|found| found.canonicalize().ok()) == own.canonicalize().ok() {
        return "weir".into();
    }
    let near = std::env::current_dir().ok().and_then(|dir| {
        let rest = own.strip_prefix(&dir).ok()?;
        Some(Path::new(".").join(rest))
    });
    near.unwrap_or(own).display().to_string()
}

/// The text printed once the cluster serves.
fn greeting(
    cluster: &Cluster,
    args: &DevArgs,
    target: &wire::Target,
    llm: &anyhow::Result<wire::Target>,
    mock: Option<String>,
) -> String {
    let traffic = if args.traffic {
        "A sample fleet is calling five targets."
    } else {
        "With --traffic, a sample fleet fills its pages."
    };
    let mut text = format!(
        "\nConsole: http://127.0.0.1:{}/\n{traffic}\n\nWeir is running: {} in this process, 3 shards.\n",
        args.port,
        counted(cluster.nodes().count(), "node")
    );
    match (&args.data, cluster.temporary_dir()) {
        (Some(dir), _) => text += &format!("Data in {}, kept after exit.\n", dir.display()),
        (None, Some(dir)) => text += &format!("Data in {}, removed on exit.\n", dir.display()),
        (None, None) => {}
    }
    text.push('\n');
    for (node, config) in cluster.nodes() {
        let listen = &config.listen;
        text += &format!(
            "  node {node}   clients {}   metrics http://{}/metrics{}\n",
            listen.client,
            listen.admin,
            args.regions.describe(&config.membership.region)
        );
    }
    let weir = command_name();
    let ctl = if args.port == BASE_PORT {
        format!("{weir} ctl")
    } else {
        format!("{weir} ctl --server 127.0.0.1:{}", args.port)
    };
    let farthest = args.regions.others().pop().map(|(region, _)| region);
    text += &to_try(target, &ctl, farthest);
    text += &mock.unwrap_or_default();
    text + &about_llm(llm, &ctl, args.port) + "\nStop with Ctrl-C."
}

/// What the target `llm` is for, or why it is missing.
fn about_llm(llm: &anyhow::Result<wire::Target>, ctl: &str, port: u16) -> String {
    let provider = |it: &wire::Target| it.policy.as_ref().and_then(|it| it.provider.clone());
    match llm.as_ref().map(provider) {
        Ok(Some(_)) => format!(
            r#"
Target llm learns a provider's limits from its responses. `{ctl} target llm` shows them.
Any language can ask over HTTP:

  curl 127.0.0.1:{port}/v1/admit -d '{{"target": "llm", "cost": {{"requests": 1}}}}'
"#
        ),
        Ok(None) => {
            "\nTarget llm has the policy of an earlier run, which follows no provider.\n".into()
        }
        Err(error) => format!("\nTarget llm is missing: {error:#}\n"),
    }
}

/// What the target allows, and commands to paste.
fn to_try(target: &wire::Target, ctl: &str, region: Option<&str>) -> String {
    let policy = target.policy.clone().unwrap_or_default();
    if !policy.scoped_limits.is_empty() || !policy.prices.is_empty() || policy.provider.is_some() {
        // An earlier run has left this policy, and what a call needs depends on its labels.
        let name = &target.name;
        return format!(
            "\nTarget {name} has the policy of an earlier run:\n\n  {ctl} target {name}\n"
        );
    }
    let limits = policy.limits.iter().map(|limit| {
        let per = write_span(limit.per_us);
        format!("{} {} per {per}", limit.cap, limit.dimension)
    });
    let limits = Vec::from_iter(limits).join(", ");
    // A small part of the smallest cap of each dimension: 1 request, 500 tokens.
    let mut costs: BTreeMap<&str, u64> = BTreeMap::new();
    for limit in &policy.limits {
        let cost = (limit.cap / 60).max(1);
        let least = costs.entry(&limit.dimension).or_insert(cost);
        *least = cost.min(*least);
    }
    let costs = costs
        .iter()
        .map(|(dimension, cost)| format!("{dimension}={cost}"));
    let costs = quoted(&Vec::from_iter(costs).join(","));
    let priority = policy
        .priorities
        .first()
        .map(|priority| quoted(&priority.name));
    let priority = priority.unwrap_or_default();
    let name = &target.name;
    let from_afar = region.map_or_else(String::new, |region| format!(
        "\nThe first call from {region} waits for the leader; later ones start on the region's block:\n\n  \
         {ctl} admit {name} --region {region} --cost {costs}\n  {ctl} history {name}\n"
    ));
    format!(
        r#"
Target {name} allows {limits}. Try in another terminal:

  {ctl} status
  {ctl} admit {name} --priority {priority} --cost {costs}
  {ctl} release {name} "$({ctl} admit {name} --cost {costs} --quiet)"
  {ctl} target {name}
{from_afar}"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser as _;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        args: DevArgs,
    }

    #[test]
    fn the_ports_of_edge_nodes_have_to_exist_too() {
        for (flags, port_max) in [("--nodes 5", 65_493), ("--nodes 5 --regions 5", 65_453)] {
            let check = |port: u16| {
                let line = format!("dev {flags} --port {port}");
                Line::try_parse_from(line.split(' ')).unwrap().args.check()
            };
            assert_eq!(check(port_max), Ok(()));
            let rule = check(port_max + 1).unwrap_err();
            assert!(rule.contains(&format!("at most {port_max}")), "{rule}");
        }
    }

    #[test]
    fn the_policy_in_force_is_described() {
        let policy = r#"
[[target]]
name = "demo/chat"
[[target.limit]]
dimension = "requests"
cap = 7
per = "60s"
[[target.limit]]
name = "daily"
dimension = "requests"
cap = 600
per = "1d"
[[target.limit]]
dimension = "GPU time"
cap = 6_000
per = "1h"
[[target.priority]]
name = "first class"
weight = 1
"#;
        let [target] = weir_policy::parse(policy).unwrap().try_into().unwrap();
        let target = wire::Target {
            name: target.name,
            policy: Some(target.policy),
            ..wire::Target::default()
        };
        let text = to_try(&target, "weir ctl", None);
        for part in [
            "demo/chat allows 7 requests per 1m, 600 requests per 1d, 6000 GPU time per 1h.",
            "  weir ctl admit demo/chat --priority 'first class' --cost 'GPU time=100,requests=1'\n",
        ] {
            assert!(text.contains(part), "{part} is missing in {text}");
        }
    }
}
