//! Callers over HTTP/1.1, each with a connection of its own: those of Weir's HTTP API, and those of ThrottleCrab, a rate limit
//! service that decides in one process's memory.

use crate::load::{self, Load, PATIENCE, TOKENS_ESTIMATED, TOKENS_USED, Tenants, Work};
use crate::weir::{PRIORITY, TIMEOUT};
use anyhow::ensure;
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use weir_kit::http::Connection;
use weir_kit::{Network, Port, Process, Program, retry};

/// Calls per minute, and in a burst, that ThrottleCrab allows a tenant: never reached.
const RATE: u32 = 1_000_000_000;

#[derive(Serialize, Deserialize)]
pub(crate) struct Gate {
    pub(crate) address: String,
    /// Weir's targets, among which callers are divided. ThrottleCrab has none.
    pub(crate) targets: Vec<String>,
}

impl Gate {
    pub(crate) async fn callers(&self, load: &Load) -> anyhow::Result<Vec<Caller>> {
        let (mut callers, mut targets) = (Vec::new(), self.targets.iter().cycle());
        for number in 0..load.outstanding {
            callers.push(Caller {
                connection: Connection::open(&self.address).await?,
                target: targets.next().cloned(),
                tenants: load.tenants_of(number),
            });
        }
        Ok(callers)
    }
}

pub(crate) struct Caller {
    connection: Connection,
    target: Option<String>,
    tenants: Tenants,
}

/// What is read of an answer of either server.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Answer<'a> {
    grant: &'a str,
    ungated: bool,
    status: &'a str,
    allowed: bool,
}

async fn post<'a>(to: &'a mut Connection, path: &str, json: &str) -> anyhow::Result<Answer<'a>> {
    let answer = to.post(path, json).await?;
    ensure!(answer.status == 200, "{path}: {}", answer.body);
    Ok(serde_json::from_str(answer.body)?)
}

impl load::Caller for Caller {
    async fn round(&mut self, work: Work, latencies: &mut Vec<Duration>) -> anyhow::Result<()> {
        let (asked_at, tenant) = (Instant::now(), self.tenants.take());
        let Some(target) = &self.target else {
            let ask = format!(
                r#"{{"key":"{tenant}","max_burst":{RATE},"count_per_period":{RATE},"period":60}}"#
            );
            let answer = post(&mut self.connection, "/throttle", &ask).await?;
            ensure!(answer.allowed, "not allowed");
            latencies.push(asked_at.elapsed());
            return Ok(());
        };
        // The same call as over gRPC, where the client names each one too.
        let (id, attempt): (u128, u64) = rand::random();
        let within_ms = TIMEOUT.as_millis();
        let ask = format!(
            r#"{{"target":"{target}","tenant":"{tenant}","priority":"{PRIORITY}","cost":{{"requests":1,"tokens":{TOKENS_ESTIMATED}}},"id":"{id:032x}","attempt":"{attempt:016x}","sequence":1,"send_within_ms":{within_ms}}}"#
        );
        let Answer { grant, ungated, .. } = post(&mut self.connection, "/v1/admit", &ask).await?;
        ensure!(!grant.is_empty() && !ungated, "not decided");
        latencies.push(asked_at.elapsed());
        if work == Work::AdmitRelease {
            let release = format!(r#"{{"grant":"{grant}","actual":{{"tokens":{TOKENS_USED}}}}}"#);
            let Answer { status, .. } = post(&mut self.connection, "/v1/release", &release).await?;
            ensure!(
                ["applied", "already"].contains(&status),
                "not released: {status}"
            );
        }
        Ok(())
    }
}

/// A server with its default settings. Dropping it kills it.
pub(crate) struct ThrottleCrab {
    pub(crate) server: Process,
    address: String,
    _root: TempDir,
}

impl ThrottleCrab {
    pub(crate) async fn start(program: &Program) -> anyhow::Result<ThrottleCrab> {
        let root = TempDir::with_prefix("weir-race-")?;
        let socket = Network::unused().host(1).socket(Port::Client);
        let (address, mut command) = (socket.to_string(), program.command());
        command.args(["--http", "--http-host", &socket.ip().to_string()]);
        command.args(["--http-port", &socket.port().to_string()]);
        let mut server = Process::start(&mut command, &root.path().join("log"))?;
        retry([&mut server], PATIENCE, async || {
            Connection::open(&address).await
        })
        .await?;
        Ok(ThrottleCrab {
            server,
            address,
            _root: root,
        })
    }

    pub(crate) fn gate(&self) -> Gate {
        Gate {
            address: self.address.clone(),
            targets: Vec::new(),
        }
    }
}
