//! Weir's side of a trial: its policy, and callers that use the public client.

use crate::counts::pricing;
use crate::load::{self, Load, TOKENS_ESTIMATED, TOKENS_USED, Tenants, Work};
use anyhow::{Context, bail, ensure};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use weir_client::wire::{EnforcedBy, InitialUse, Limit, LimitKind, Policy, Priority};
use weir_client::{Answer, Call, Client, Mode, Options, Outcome, Settlement, Transport};

/// A stall of the machine should show as latency, as it does with Valkey, and not as retries.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The period of the limits: no charge leaves it while it is looked for.
const PERIOD_US: u64 = 3_600_000_000;
/// One in so many prepaid calls is timed, since the clock would take a tenth of their time. It is prime, so that the sample
/// does not fall in step with the runtime's turns.
const TIMED_EVERY: usize = 31;
/// The priority of all calls.
pub(crate) const PRIORITY: &str = "p1";

/// How calls get to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Path {
    /// All callers share one client and its session
    Session,
    /// The same with prepaid grants; it settles every call, whatever the work
    Prepaid,
    /// Each caller has a client and a session of its own
    Sessions,
    /// All callers share one client, which makes unary calls
    Unary,
    /// All callers share a session with a fourth node, which admits on its block and commits afterwards
    Branch,
    /// Each caller has a connection to the leader's HTTP API
    Http,
    /// Each caller has a connection to the HTTP API of a follower, which forwards
    HttpFollower,
}

impl Path {
    /// For the HTTP API, the node that callers ask. The first one leads.
    pub(crate) fn http_node(self) -> Option<u64> {
        match self {
            Path::Session | Path::Prepaid | Path::Sessions | Path::Unary | Path::Branch => None,
            Path::Http => Some(1),
            Path::HttpFollower => Some(2),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Gate {
    pub(crate) seeds: Vec<String>,
    /// Callers are divided among them.
    pub(crate) targets: Vec<String>,
    /// True if each caller goes through all targets instead, and all make their calls [in step](load::InStep). Neither the targets'
    /// parts of the calls nor the sizes of log entries then depend on latencies.
    pub(crate) is_in_step: bool,
    pub(crate) path: Path,
    /// That of the branch, if callers use it.
    pub(crate) region: Option<String>,
    /// The files of the authority, the certificate and its key, if the nodes require TLS.
    pub(crate) tls: Option<[PathBuf; 3]>,
}

/// Two sliding limits that never bind, and three priorities.
pub(crate) fn policy() -> Policy {
    let limit = |dimension: &str| Limit {
        name: dimension.into(),
        dimension: dimension.into(),
        cap: 1 << 40,
        per_us: PERIOD_US,
        kind: LimitKind::Sliding.into(),
        enforced_by: EnforcedBy::Provider.into(),
        burst_us: Some(PERIOD_US),
        initial_use: InitialUse::Empty.into(),
        ..Limit::default()
    };
    let priority = |(name, weight): (&str, u32)| Priority {
        name: name.into(),
        weight,
    };
    Policy {
        limits: ["requests", "tokens"].map(limit).into(),
        priorities: [(PRIORITY, 5), ("p2", 3), ("p3", 2)].map(priority).into(),
        ..Policy::default()
    }
}

pub(crate) fn call(target: &str, tenant: String) -> Call {
    Call::new(target, tenant, PRIORITY)
        .cost("requests", 1)
        .cost("tokens", TOKENS_ESTIMATED.into())
}

impl Gate {
    pub(crate) fn callers(&self, load: &Load) -> anyhow::Result<Vec<Caller>> {
        let transport = match self.path {
            Path::Session | Path::Prepaid | Path::Sessions | Path::Branch => Transport::Session,
            Path::Unary => Transport::Unary,
            Path::Http | Path::HttpFollower => bail!("the client does not speak HTTP"),
        };
        let mut options = Options::new(&self.seeds)
            .mode(Mode::Closed)
            .transport(transport)
            .prepaid(self.path == Path::Prepaid)
            .try_timeout(TIMEOUT)
            .answer_within(TIMEOUT);
        if let Some(region) = &self.region {
            options = options.region(region);
        }
        if let Some([ca, cert, key]) = &self.tls {
            options = options.ca(ca).cert(cert).key(key);
        }
        let shared = Client::new(options.clone())?;
        let names: Arc<[String]> = (0..load.tenants).map(load::tenant).collect();
        let targets: Arc<[String]> = self.targets.as_slice().into();
        let caller = |number: u32| {
            let spread = number as usize * targets.len() / load.outstanding as usize;
            let client = if self.path == Path::Sessions {
                Client::new(options.clone())?
            } else {
                shared.clone()
            };
            Ok(Caller {
                client,
                targets: targets.clone(),
                turn: if self.is_in_step {
                    spread
                } else {
                    number as usize
                },
                is_in_step: self.is_in_step,
                tenants: load.tenants_of(number),
                names: names.clone(),
                is_prepaid: self.path == Path::Prepaid,
                untimed: 0,
            })
        };
        (0..load.outstanding).map(caller).collect()
    }
}

pub(crate) struct Caller {
    client: Client,
    targets: Arc<[String]>,
    /// The position of the next call's target, modulo their number.
    turn: usize,
    is_in_step: bool,
    tenants: Tenants,
    /// Of all tenants, by number.
    names: Arc<[String]>,
    is_prepaid: bool,
    untimed: usize,
}

impl Caller {
    fn next_call(&mut self, work: Work) -> anyhow::Result<Call> {
        let tenant = self.names.get(self.tenants.take_number() as usize);
        let tenant = tenant.context("no tenant")?.clone();
        let at = self.turn.checked_rem(self.targets.len());
        let target = at
            .and_then(|at| self.targets.get(at))
            .context("no target")?;
        self.turn += usize::from(self.is_in_step);
        Ok(match work {
            Work::Admit | Work::AdmitRelease => call(target, tenant),
            Work::AdmitModel | Work::AdmitRespond => pricing::call(target, tenant),
        })
    }

    /// Ends early with a call that has asked singly.
    async fn prepaid_round(&mut self, latencies: &mut Vec<Duration>) -> anyhow::Result<()> {
        let mut asked_at = Some(Instant::now());
        for _ in 0..TIMED_EVERY {
            let call = self.next_call(Work::AdmitRelease)?;
            let guard = self.client.admit_wait(&call).await?;
            match asked_at.take() {
                Some(at) => latencies.push(at.elapsed()),
                None => self.untimed += 1,
            }
            let used = [("tokens", TOKENS_USED.into())];
            match guard.settle(Outcome::Ok, used).await? {
                Settlement::Recorded => {}
                Settlement::Applied | Settlement::Already => break,
                other @ (Settlement::Expired | Settlement::Unknown | Settlement::Pending) => {
                    bail!("not released: {other:?}")
                }
            }
        }
        Ok(())
    }
}

impl load::Caller for Caller {
    fn take_untimed(&mut self) -> usize {
        std::mem::take(&mut self.untimed)
    }

    async fn round(&mut self, work: Work, latencies: &mut Vec<Duration>) -> anyhow::Result<()> {
        if self.is_prepaid {
            return self.prepaid_round(latencies).await;
        }
        let asked_at = Instant::now();
        let call = self.next_call(work)?;
        let mut ticket = None;
        let guard = loop {
            match self.client.try_admit(&call, ticket).await? {
                Answer::Admitted(guard) => break guard,
                // After a stall, grants may have come too late to be used.
                Answer::Deferred(deferral) if deferral.is_local() => ticket = Some(deferral.ticket),
                other @ (Answer::Deferred(_) | Answer::Rejected(_)) => {
                    bail!("not admitted: {other:?}")
                }
            }
        };
        latencies.push(asked_at.elapsed());
        let settled = match work {
            Work::Admit | Work::AdmitModel => {
                guard.detach();
                return Ok(());
            }
            Work::AdmitRelease => {
                let used = [("tokens", TOKENS_USED.into())];
                guard.settle(Outcome::Ok, used).await?
            }
            Work::AdmitRespond => {
                let settled = guard.settle_response(pricing::response(), None::<(String, u64)>);
                settled.await?.receipt.settlement
            }
        };
        ensure!(
            matches!(settled, Settlement::Applied | Settlement::Already),
            "not released: {settled:?}"
        );
        Ok(())
    }
}
