//! `weir gateway --data DIR`: a gateway and a durable node on one machine.
//!
//! Both are the ordinary ones, with ordinary configuration files, so that the node can later run by itself and grow into a cluster.
//! A start takes these steps, each of which can be repeated after a crash:
//!
//! 1. It checks the `flags`, among them the `upstream`, and locks the `dir`.
//! 2. It writes the two `files` with their `providers`, or changes them as the flags say, and fetches the `prices`.
//! 3. It runs the `node` as a child process, which has neither the provider's key nor a life beyond this process.
//! 4. The first time, it makes the principals and turns access control on (`found`). Only then does the gateway listen.
//! 5. It prints the `greeting`, and serves as any gateway does. The node stops last, when it has all releases.

mod dir;
mod files;
mod flags;
mod found;
mod greeting;
mod node;
mod prices;
mod providers;
#[cfg(test)]
mod tests;
mod upstream;

pub(super) use self::flags::MachineArgs;

use self::dir::Dir;
use self::flags::Wishes;
use self::node::Node;
use self::prices::Fetched;
use super::serve::{self, LOG, Signals, Source};
use super::{Failure, check, off_thread};
use crate::ctl::PolicyFile;
use rustix::fs::Mode;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use weir_gateway::config::Config;
use weir_node::config::{Config as NodeConfig, TlsMode, env_overlay, file_overlay};
use weir_node::listen::{BindError, bind};
use weir_node::systemd;
use weir_policy::Budget;

/// A data directory whose files are written and right.
struct Machine {
    dir: Dir,
    source: Source,
    gateway: Config,
    node: NodeConfig,
    budget: Option<Budget>,
    /// `None` unless this start has fetched them.
    prices: Option<Fetched>,
}

/// How an operator on this machine reaches the node of a data directory.
pub(crate) struct Contact {
    pub(crate) server: String,
    pub(crate) token_file: PathBuf,
    /// `None` unless the node requires TLS.
    pub(crate) ca: Option<PathBuf>,
}

impl Contact {
    /// # Errors
    /// The directory is no gateway's, or cannot be read.
    pub(crate) fn in_dir(dir: &Path) -> Result<Contact, String> {
        let (file, token_file) = (dir.join(dir::NODE_FILE), dir.join(dir::ADMIN_TOKEN));
        if let Err(error) = std::fs::metadata(&token_file) {
            return Err(format!(
                "--data: {}: {error}; name the directory of `weir gateway --data`, as the user who runs that",
                token_file.display()
            ));
        }
        let node = node_config(&file).map_err(|it| it.during("--data").message)?;
        Ok(Contact {
            server: node
                .members
                .get(&node.node)
                .unwrap_or(&node.listen)
                .client
                .clone(),
            token_file,
            ca: node
                .tls
                .filter(|it| it.mode == TlsMode::Require)
                .map(|it| it.ca),
        })
    }
}

/// Runs both until a stop signal, or until the node has failed for good.
pub(super) async fn run(
    args: MachineArgs,
    insecure: bool,
    mut signals: Signals,
) -> Result<(), Failure> {
    // The node inherits this, so only the owner can read any file below the directory.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let prepared = async {
        let (machine, policy) = off_thread(move || prepare(&args, insecure)).await?;
        let node_lock = machine.dir.lock_for_node().await?;
        check_ports(&machine).await?;
        Ok::<_, Failure>((machine, policy, node_lock))
    };
    let Some((machine, policy, node_lock)) = signals.unless_stopped(prepared).await.transpose()?
    else {
        return Ok(());
    };
    let exporter = serve::start_tracing(&machine.gateway).await;
    let node = Node::start(&machine, node_lock)?;
    let served = serve_with(&machine, policy, &node, &mut signals).await;
    node.stop().await;
    serve::finish_tracing(exporter).await;
    served
}

async fn serve_with(
    machine: &Machine,
    policy: Option<PolicyFile>,
    node: &Node,
    signals: &mut Signals,
) -> Result<(), Failure> {
    systemd::report_status("starting the node");
    let set_up = async {
        node.started().await?;
        tokio::select! {
            biased;
            failure = node.failed() => Err(failure),
            is_new = found::set_up(machine, policy) => is_new,
        }
    };
    let Some(is_new) = signals.unless_stopped(set_up).await.transpose()? else {
        return Ok(());
    };
    let gateway = serve::start(machine.gateway.clone()).await?;
    let address = gateway.addr();
    let failed = async {
        // The gateway already serves, so a cluster that is slow to answer delays only this text.
        if let Err(Failure { message, .. }) = greeting::print(machine, address, is_new).await {
            tracing::error!(target: LOG, error = message, "the base URL and the key were not printed");
        }
        tokio::select! {
            failure = node.failed() => failure,
            never = prices::keep_fresh(machine) => never,
        }
    };
    serve::serve(gateway, &machine.source, signals, failed).await
}

/// Brings the directory into line with the flags. A wrong flag or file changes neither configuration file.
fn prepare(args: &MachineArgs, insecure: bool) -> Result<(Machine, Option<PolicyFile>), Failure> {
    let wishes = Wishes::read(args, insecure)?;
    let policy = args.policy.as_deref().map(PolicyFile::read).transpose()?;
    let dir = Dir::open(&wishes.data, wishes.has_upstream())?;
    let [node_file, gateway_file] = files::plan(&dir, &wishes, policy.as_ref())?;
    if node_file.is_edited {
        // Flags leave such a file as it is, so it can be judged before anything is written.
        dir.check_node_is_ours(&node_config(&dir.file(dir::NODE_FILE))?)?;
    }
    for variable in &gateway_file.key_variables() {
        dir.check_provider_key(variable, &std::env::var(variable).unwrap_or_default())?;
    }
    if !dir.is_founded() {
        // The gateway's file names one of them.
        dir.tokens()?;
    }
    dir.draw_seal_secret()?;
    let file = dir.file(dir::GATEWAY_FILE);
    let gateway = Config::parse(&gateway_file.text, &file, insecure).map_err(Failure::usage)?;
    check::check_certificate(&gateway)?;
    let prices = Fetched::for_flags(&dir, &gateway, &wishes, args.budget.is_some())?;
    node_file.save(&dir)?;
    gateway_file.save(&dir)?;

    let node = node_config(&dir.file(dir::NODE_FILE))?;
    dir.check_node_data(&node)?;
    let source = Source { file, insecure };
    let machine = Machine {
        dir,
        source,
        gateway,
        node,
        budget: args.budget,
        prices,
    };
    Ok((machine, policy))
}

/// The node's settings, as its process will read them.
fn node_config(file: &Path) -> Result<NodeConfig, Failure> {
    let overlays = [
        file_overlay(file).map_err(Failure::usage)?,
        env_overlay(std::env::vars_os()).map_err(Failure::usage)?,
    ];
    NodeConfig::from_overlays(overlays).map_err(Failure::usage)
}

/// Finds a busy port before anything has started, so that the error can name the flag that moves it.
async fn check_ports(machine: &Machine) -> Result<(), Failure> {
    let (gateway, node) = (&machine.gateway, &machine.node.listen);
    let listen = "--listen, for example --listen 127.0.0.1:8600";
    let node_port = "--node-port, for example --node-port 8400";
    let admin = gateway.admin_listen.map(|it| it.to_string());
    let ports = [
        ("the gateway", Some(gateway.listen.to_string()), listen),
        ("the gateway's metrics", admin, listen),
        ("the node's clients", Some(node.client.clone()), node_port),
        ("the node's peers", Some(node.peer.clone()), node_port),
        ("the node's metrics", Some(node.admin.clone()), node_port),
    ];
    // All are held until the end, so that two which are the same show too.
    let mut held = Vec::new();
    for (purpose, address, flag) in ports {
        let Some(address) = address else { continue };
        match bind(purpose, &address, true).await {
            Ok(listener) => held.push(listener),
            Err(BindError::Bind { error, .. }) if error.kind() == ErrorKind::AddrInUse => {
                return Err(Failure::failed(format!(
                    "{address}, the address for {purpose}, is already in use; stop the program that has it, such as \
                     `weir dev`, or choose another with {flag}"
                )));
            }
            Err(error) => {
                let message = format!("cannot listen for {error}; choose another with {flag}");
                return Err(Failure::failed(message));
            }
        }
    }
    Ok(())
}
