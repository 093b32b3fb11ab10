//! Valkey's side of a trial: servers, scripts, and callers that pipeline.

mod agreement;
mod resp;

pub(crate) use self::agreement::check_scripts;
pub(crate) use self::resp::Connection;
use crate::load::{self, Load, PATIENCE, TOKENS_ESTIMATED, TOKENS_USED, Tenants, Work, tenant};
use anyhow::ensure;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::{Duration, Instant, UNIX_EPOCH};
use tempfile::TempDir;
use weir_kit::{Network, Port, Process, Program, retry};

/// The prefix of the scripts' keys.
const TARGET: &str = "race";
/// Units per second of both dimensions, and the depth of their buckets: never reached.
const RATE: u64 = 1 << 40;

/// What has happened to a decision when its caller learns of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Durability {
    /// It is in the primary's memory
    None,
    /// It is on the primary's disk
    AofAlways,
    /// It is in a replica's memory too: WAIT 1
    Wait,
    /// It is on both disks, as with Weir: WAITAOF 1 1
    Waitaof,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Script {
    /// The paper's algorithm step by step, which reads every active tenant
    Literal,
    /// The same decisions in constant time
    O1,
}

/// A primary, and a replica if its durability needs one. Dropping it kills them and removes their data.
pub(crate) struct Valkey {
    /// The primary first.
    pub(crate) servers: Vec<Process>,
    pub(crate) primary: SocketAddr,
    pub(crate) replica: Option<SocketAddr>,
    durability: Durability,
    root: TempDir,
}

impl Valkey {
    pub(crate) async fn start(program: &Program, durability: Durability) -> anyhow::Result<Valkey> {
        let is_replicated = matches!(durability, Durability::Wait | Durability::Waitaof);
        let network = Network::unused();
        let [primary, replica] = [1, 2].map(|host| network.host(host).socket(Port::Client));
        let mut valkey = Valkey {
            servers: Vec::new(),
            primary,
            replica: is_replicated.then_some(replica),
            durability,
            root: TempDir::with_prefix("weir-race-")?,
        };
        valkey.spawn(program, primary).await?;
        if let Some(replica) = valkey.replica {
            let (host, port) = (primary.ip().to_string(), primary.port().to_string());
            valkey
                .spawn(program, replica)
                .await?
                .call(&["REPLICAOF", &host, &port])
                .await?;
            let replicates = async || {
                let mut connection = Connection::open(primary).await?;
                connection.call(&["SET", "probe", ""]).await?;
                ensure!(
                    connection.call(&["WAIT", "1", "100"]).await? == "1",
                    "no replica"
                );
                Ok(())
            };
            retry(&mut valkey.servers, PATIENCE, replicates).await?;
        }
        Ok(valkey)
    }

    async fn spawn(
        &mut self,
        program: &Program,
        address: SocketAddr,
    ) -> anyhow::Result<Connection> {
        let dir = self.root.path().join(self.servers.len().to_string());
        std::fs::create_dir(&dir)?;
        let mut command = program.command();
        command
            .args([
                "--bind",
                &address.ip().to_string(),
                "--port",
                &address.port().to_string(),
            ])
            .args(["--save", "", "--repl-diskless-sync-delay", "0", "--dir"])
            .arg(&dir);
        if matches!(self.durability, Durability::AofAlways | Durability::Waitaof) {
            command.args(["--appendonly", "yes", "--appendfsync", "always"]);
            // A rewrite would run on into the trial of another system.
            command.args(["--auto-aof-rewrite-percentage", "0"]);
        }
        self.servers
            .push(Process::start(&mut command, &dir.join("log"))?);
        retry(&mut self.servers, PATIENCE, async || {
            Connection::open(address).await
        })
        .await
    }

    /// Forgets all calls, and makes so many tenants active.
    pub(crate) async fn prepare(&self, script: Script, tenants: u32) -> anyhow::Result<Gate> {
        let mut connection = Connection::open(self.primary).await?;
        connection.call(&["FLUSHALL", "SYNC"]).await?;
        put_policy(&mut connection, TARGET, [RATE; 2], 3_600_000).await?;
        let gate = Gate {
            address: self.primary,
            sha: script.load(&mut connection).await?,
            durability: self.durability,
        };
        let (now, tokens) = (now_ms()?, TOKENS_ESTIMATED.to_string());
        // Admitting them would take the literal script quadratic time.
        let operation = if script == Script::Literal {
            "activate"
        } else {
            "admit"
        };
        for number in 0..tenants {
            gate.push(&mut connection, operation, &now, &tenant(number), &tokens);
        }
        gate.confirm(&mut connection, tenants as usize).await?;
        Ok(gate)
    }

    /// Such as `9.1.0, jemalloc-5.3.0`.
    pub(crate) async fn version(&self) -> anyhow::Result<String> {
        let info = Connection::open(self.primary)
            .await?
            .call(&["INFO"])
            .await?;
        let field = |name| {
            info.lines()
                .find_map(|line| line.strip_prefix(name))
                .unwrap_or("unknown")
        };
        Ok(["valkey_version:", "mem_allocator:"].map(field).join(", "))
    }
}

impl Script {
    /// Returns its digest.
    pub(crate) async fn load(self, connection: &mut Connection) -> anyhow::Result<String> {
        let text = match self {
            Script::Literal => include_str!("valkey/literal.lua"),
            Script::O1 => include_str!("valkey/o1.lua"),
        };
        connection.call(&["SCRIPT", "LOAD", text]).await
    }
}

/// `rates` are requests and tokens per second.
async fn put_policy(
    connection: &mut Connection,
    target: &str,
    rates: [u64; 2],
    idle_ms: u32,
) -> anyhow::Result<()> {
    let [requests, tokens] = rates;
    let command = format!(
        "HSET {target} requests {requests} tokens {tokens} burst_s 1 idle_ms {idle_ms} p1 5 p2 3 p3 2"
    );
    connection
        .call(&Vec::from_iter(command.split(' ')))
        .await
        .map(drop)
}

/// The calls that the literal script has charged, if its time has stood still.
pub(crate) async fn charged(connection: &mut Connection) -> anyhow::Result<f64> {
    let level = connection
        .call(&["HGET", &format!("{TARGET}:L1"), "1"])
        .await?;
    Ok(RATE as f64 - level.parse::<f64>()?)
}

fn now_ms() -> anyhow::Result<String> {
    Ok(UNIX_EPOCH.elapsed()?.as_millis().to_string())
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Gate {
    pub(crate) address: SocketAddr,
    sha: String,
    pub(crate) durability: Durability,
}

impl Gate {
    /// One pipeline for all calls, as Weir has one session. Several would hold up each other's `WAITAOF`.
    pub(crate) async fn caller(&self, load: &Load) -> anyhow::Result<Caller> {
        let calls = 0..load.outstanding;
        Ok(Caller {
            gate: self.clone(),
            connection: Connection::open(self.address).await?,
            tenants: calls.map(|call| load.tenants_of(call)).collect(),
        })
    }

    /// Adds a call of the script to the pipeline.
    pub(crate) fn push(
        &self,
        connection: &mut Connection,
        operation: &str,
        now_ms: &str,
        tenant: &str,
        tokens: &str,
    ) {
        connection.push(&[
            "EVALSHA", &self.sha, "1", TARGET, operation, now_ms, tenant, "1", tokens,
        ]);
    }

    /// Sends the pipeline, and waits until its calls have succeeded and are durable. One wait serves them all.
    pub(crate) async fn confirm(
        &self,
        connection: &mut Connection,
        calls: usize,
    ) -> anyhow::Result<()> {
        const WAIT: &[&str] = &["WAIT", "1", "0"];
        let (waits, counts): (&[&[&str]], _) = match self.durability {
            Durability::None | Durability::AofAlways => (&[], 0),
            Durability::Wait => (&[WAIT], 1),
            // WAITAOF alone asks the replica before that has synced, and then hears nothing for up to a second.
            Durability::Waitaof => (&[WAIT, &["WAITAOF", "1", "1", "0"]], 3),
        };
        for wait in waits {
            connection.push(wait);
        }
        for _ in 0..calls {
            ensure!(connection.value().await? == "0", "not admitted");
        }
        for _ in 0..counts {
            ensure!(connection.value().await? == "1", "not durable");
        }
        Ok(())
    }
}

pub(crate) struct Caller {
    gate: Gate,
    connection: Connection,
    /// For each call of its pipeline.
    tenants: Vec<Tenants>,
}

impl Caller {
    async fn pipeline(
        &mut self,
        operation: &str,
        tenants: &[String],
        tokens: i64,
    ) -> anyhow::Result<()> {
        let (now, tokens) = (now_ms()?, tokens.to_string());
        for tenant in tenants {
            self.gate
                .push(&mut self.connection, operation, &now, tenant, &tokens);
        }
        self.gate.confirm(&mut self.connection, tenants.len()).await
    }
}

impl load::Caller for Caller {
    async fn round(&mut self, work: Work, latencies: &mut Vec<Duration>) -> anyhow::Result<()> {
        let asked_at = Instant::now();
        let tenants = Vec::from_iter(self.tenants.iter_mut().map(Tenants::take));
        self.pipeline("admit", &tenants, TOKENS_ESTIMATED.into())
            .await?;
        latencies.extend(std::iter::repeat_n(asked_at.elapsed(), tenants.len()));
        if work == Work::AdmitRelease {
            let correction = i64::from(TOKENS_USED) - i64::from(TOKENS_ESTIMATED);
            self.pipeline("release", &tenants, correction).await?;
        }
        Ok(())
    }
}
