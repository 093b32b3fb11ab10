//! `weir dev`: a cluster in this process, to try Weir out.
//!
//! It starts a [`Cluster`], gives it two sample targets, prints a `greeting` with commands to paste, and serves until it is interrupted
//! or a node fails. With `--regions` the nodes are far from each other (`regions`). Beside them it serves a mock LLM provider
//! ([`weir_runtime::mock`]), on the port that `provider` chooses, and a `gateway` in front of that. If asked, it runs a small fleet
//! ([`weir_runtime::traffic`]).

mod gateway;
mod greeting;
mod provider;
mod regions;

use self::gateway::{DevGateway, GatewayArgs};
use self::greeting::greeting;
use self::provider::{Listening, ProviderArgs};
use self::regions::RegionArgs;
use crate::output;
use anyhow::Context as _;
use clap::builder::{PathBufValueParser, TypedValueParser as _};
use std::path::PathBuf;
use std::time::Duration;
use weir_client::{Client, Options};
use weir_node::config::{Config, ConfigError, DevConfig, LogConfig, tilde};
use weir_node::dev::{Cluster, ClusterError, ClusterOptions};
use weir_node::exit::Exit;
use weir_node::listen::BindError;
use weir_node::plural::counted;
use weir_node::{signals, trace};
use weir_proto::v1 as wire;
use weir_runtime::traffic::{Fleet, create};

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
    #[command(flatten)]
    gateway: GatewayArgs,
}

/// The sample targets, as they are in force.
struct Samples {
    chat: wire::Target,
    llm: anyhow::Result<wire::Target>,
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
    let mut gateway = None;
    let ended = tokio::select! {
        biased;
        () = stop => Ok(Exit::Success),
        ended = serve(&cluster, &args, &mut gateway) => ended,
    };
    if let Some(gateway) = gateway {
        gateway.stop().await;
    }
    cluster.shutdown().await;
    ended
}

/// Serves until a node fails. The `gateway` is left to the caller, since it has releases to send before the nodes stop.
async fn serve(
    cluster: &Cluster,
    args: &DevArgs,
    gateway: &mut Option<DevGateway>,
) -> anyhow::Result<Exit> {
    // Only now, so that the nodes have the first choice of ports.
    let provider = args.provider.listen(args.port).await?;
    let election_ms = cluster.nodes().map(|(_, it)| it.election_max_ms).max();
    let elections = Duration::from_millis(3 * election_ms.unwrap_or(0));
    cluster.ready(READY_WITHIN + elections).await?;
    let samples = samples(cluster).await?;
    let fleet = match provider
        .as_ref()
        .filter(|_| args.traffic && samples.is_some())
    {
        Some(mock) => {
            let regions = args.regions.others().into_iter().map(|(region, _)| region);
            Some(Fleet::prepare(&cluster.client_addresses(), regions, mock.address()).await?)
        }
        None => None,
    };
    if let Some(mock) = &provider {
        *gateway = args
            .gateway
            .start(cluster, args.port, mock.address())
            .await?;
    }
    // The mock's variables come first, since scripts take the first base URL for its own.
    let mut services = provider
        .as_ref()
        .map(Listening::describe)
        .unwrap_or_default();
    services.extend(gateway.as_ref().map(|it| it.describe(samples.is_none())));
    output::print(greeting(cluster, args, samples.as_ref(), &services) + "\n")?;
    let enrolment = async {
        if let Some(gateway) = gateway.as_ref() {
            gateway.enrol(cluster).await;
        }
        std::future::pending::<()>().await;
    };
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
        () = enrolment => Ok(Exit::Failed),
        (node, failure) = cluster.failed() => {
            tracing::error!(node = node.0, %failure, "a node failed");
            Ok(Exit::NodeFailed)
        }
        ended = mock => ended.map(|()| Exit::Failed),
    }
}

/// The sample targets, or `None` if an earlier run has turned access control on, so that only its principals may see them.
async fn samples(cluster: &Cluster) -> anyhow::Result<Option<Samples>> {
    let client = Client::new(Options::new(cluster.client_addresses()))?;
    let chat = match sample_target(&client, SAMPLE).await {
        Ok(chat) => chat,
        Err(error) => {
            let cause = error.downcast_ref::<weir_client::Error>();
            let is_denied = matches!(cause, Some(weir_client::Error::Denied { .. }));
            return if is_denied { Ok(None) } else { Err(error) };
        }
    };
    // The data of an earlier release may have rules that know no providers, and is still good for all else.
    let llm = sample_target(&client, LLM).await;
    Ok(Some(Samples { chat, llm }))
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
             `weir dev` takes the port 100 above its first, unless it has --provider-port or --no-provider, and the gateway \
             of one on port 7400 takes 7600, unless it has --gateway-port or --no-gateway)"
        ))
    } else {
        error
    }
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
}
