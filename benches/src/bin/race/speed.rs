//! The race itself. Every round runs each case once, so that all systems meet the same moods of the machine.

mod case;
mod chart;
mod machine;
mod row;
pub(crate) mod targets;

use self::case::{Case, Language, System};
use self::machine::Baseline;
use self::row::Row;
use crate::cluster::Cluster;
use crate::load::http::ThrottleCrab;
use crate::load::{self, Gate, Load, Sample, Trial, Work, up_to};
use crate::valkey::{Durability, Script, Valkey, check_scripts};
use crate::weir::Path;
use crate::{report, tools};
use anyhow::Context;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use weir_kit::{Process, Program, Spinners};

/// Seconds from a branch's first call until it has a block.
const BLOCK_WITHIN_S: f64 = 1.2;

/// Every combination of these is a case.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Calls in flight
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256", value_parser = up_to(512))]
    outstanding: Vec<u32>,
    /// Active tenants
    #[arg(long, value_delimiter = ',', default_value = "6", value_parser = up_to(10_000))]
    tenants: Vec<u32>,
    /// What each caller repeats
    #[arg(long, value_delimiter = ',', default_value = "admit")]
    work: Vec<Work>,
    /// The callers' languages
    #[arg(long, value_delimiter = ',', default_value = "rust")]
    clients: Vec<Language>,
    /// Ways to Weir
    #[arg(long, value_delimiter = ',', default_value = "session,unary")]
    paths: Vec<Path>,
    /// Modes of Valkey
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "none,aof-always,wait,waitaof"
    )]
    durability: Vec<Durability>,
    /// Scripts on Valkey
    #[arg(long, value_delimiter = ',', default_value = "literal,o1")]
    scripts: Vec<Script>,
    /// Also run each case while a thread spins for every core
    #[arg(long)]
    busy: bool,
    /// Also run each case of Weir with mutual TLS on all connections
    #[arg(long)]
    tls: bool,
    #[command(flatten)]
    pub(crate) rounds: Rounds,
}

#[derive(clap::Args)]
pub(crate) struct Rounds {
    /// Trials of each case
    #[arg(long, default_value = "3", value_parser = up_to(100))]
    repeats: u32,
    /// Length of a trial
    #[arg(long, default_value = "1", value_parser = load::seconds)]
    seconds: f64,
    /// Print an array of rows instead of Markdown
    #[arg(long)]
    pub(crate) json: bool,
    /// Also draw the rates, as multiples of the tuned script's in memory, into this SVG file
    #[arg(long, value_name = "FILE")]
    chart: Option<PathBuf>,
    /// Also run this throttlecrab-server, a rate limit service over HTTP, under each load
    #[arg(long, value_name = "PROGRAM")]
    throttlecrab: Option<PathBuf>,
}

impl Plan {
    pub(crate) fn cases(&self) -> BTreeSet<Case> {
        let weir = self.paths.iter().map(|path| System::Weir(*path).at(1));
        let mut cases = vary(weir.collect(), &[false, self.tls], |case| &mut case.tls);
        for durability in &self.durability {
            cases.extend(
                self.scripts
                    .iter()
                    .map(|script| System::Valkey(*durability, *script).at(1)),
            );
        }
        let cases = vary(cases, &self.outstanding, |case| &mut case.outstanding);
        let cases = vary(cases, &self.tenants, |case| &mut case.tenants);
        let cases = vary(cases, &self.work, |case| &mut case.work);
        let cases = vary(cases, &self.clients, |case| &mut case.client);
        vary(cases, &[false, self.busy], |case| &mut case.busy)
    }
}

/// Each case with each value in one of its fields.
fn vary<T: Copy>(
    cases: BTreeSet<Case>,
    values: &[T],
    field: fn(&mut Case) -> &mut T,
) -> BTreeSet<Case> {
    let variants = |mut case| {
        values.iter().map(move |value| {
            *field(&mut case) = *value;
            case
        })
    };
    cases.into_iter().flat_map(variants).collect()
}

/// Adds ThrottleCrab under the loads of Weir if it is wanted, and leaves out what cannot run.
fn possible(mut cases: BTreeSet<Case>, rounds: &Rounds) -> BTreeSet<Case> {
    if rounds.throttlecrab.is_some() {
        let (system, tls) = (System::ThrottleCrab, false);
        let of_weir = cases
            .iter()
            .filter(|it| matches!(it.system, System::Weir(_)));
        cases.extend(Vec::from_iter(of_weir.map(|it| Case {
            system,
            tls,
            ..*it
        })));
    }
    for obstacle in BTreeSet::from_iter(cases.iter().filter_map(Case::obstacle)) {
        eprintln!("some cases are left out: {obstacle}");
    }
    cases.retain(|case| case.obstacle().is_none());
    cases
}

pub(crate) async fn run(cases: BTreeSet<Case>, rounds: &Rounds) -> anyhow::Result<()> {
    let cases = possible(cases, rounds);
    let mut field = Field::start(&cases, rounds).await?;
    let valkey = field
        .valkeys
        .values()
        .next()
        .context("no case for Valkey")?;
    check_scripts(valkey).await?;
    let version = valkey.version().await?;
    let mut baseline = Baseline::default();
    let mut samples: BTreeMap<Case, Vec<Sample>> = BTreeMap::new();
    for round in 1..=rounds.repeats {
        eprintln!("round {round} of {}, {} cases", rounds.repeats, cases.len());
        baseline.measure()?;
        for case in &cases {
            let sample = field.trial(case, rounds.seconds).await;
            samples
                .entry(*case)
                .or_default()
                .push(sample.with_context(|| format!("{case:?}"))?);
        }
    }
    let rows = BTreeMap::from_iter(
        samples
            .iter()
            .map(|(case, samples)| (*case, Row::of(case, samples))),
    );
    if rounds.json {
        println!(
            "{}",
            serde_json::to_string_pretty(&Vec::from_iter(rows.values()))?
        );
    } else {
        println!(
            "Medians of {} trials of {} s; Valkey {version}. {baseline}",
            rounds.repeats, rounds.seconds
        );
        row::print(&rows);
        report::verdicts(&targets::judge(&rows));
    }
    if let Some(file) = &rounds.chart {
        std::fs::write(file, chart::svg(&rows)).with_context(|| file.display().to_string())?;
    }
    Ok(())
}

/// All who take part. Servers idle between their trials.
struct Field {
    clusters: BTreeMap<Setup, Cluster>,
    valkeys: BTreeMap<Durability, Valkey>,
    throttlecrab: Option<ThrottleCrab>,
    clients: BTreeMap<Language, Program>,
}

/// What cases need of a cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Setup {
    /// [`Path::Branch`] has a cluster of its own, so that its fourth node costs the other paths nothing.
    has_branch: bool,
    tls: bool,
}

impl Setup {
    fn of(case: &Case) -> Setup {
        Setup {
            has_branch: case.system == System::Weir(Path::Branch),
            tls: case.tls,
        }
    }

    /// One shard, so that one node only leads and the others only follow.
    async fn start(self, weir: &Program) -> anyhow::Result<Cluster> {
        let mut cluster = Cluster::start_with(weir, 1, "", self.tls).await?;
        if self.has_branch {
            cluster.add_branch().await?;
        }
        Ok(cluster)
    }
}

impl Field {
    async fn start(cases: &BTreeSet<Case>, rounds: &Rounds) -> anyhow::Result<Field> {
        let (weir, valkey) = (tools::weir()?, tools::valkey()?);
        let (mut clusters, mut valkeys, mut clients) =
            (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for case in cases {
            if let Entry::Vacant(entry) = clients.entry(case.client) {
                entry.insert(case.client.program()?);
            }
            if let System::Valkey(durability, _) = case.system
                && let Entry::Vacant(entry) = valkeys.entry(durability)
            {
                entry.insert(Valkey::start(&valkey, durability).await?);
            }
            if let System::Weir(_) = case.system
                && let Entry::Vacant(entry) = clusters.entry(Setup::of(case))
            {
                entry.insert(Setup::of(case).start(&weir).await?);
            }
        }
        let throttlecrab = match &rounds.throttlecrab {
            Some(program) => Some(ThrottleCrab::start(&program.clone().into()).await?),
            None => None,
        };
        Ok(Field {
            throttlecrab,
            clusters,
            valkeys,
            clients,
        })
    }

    async fn trial(&mut self, case: &Case, seconds: f64) -> anyhow::Result<Sample> {
        let client = self.clients.get(&case.client).context("no such client")?;
        let load = |gate| Load {
            gate,
            work: case.work,
            outstanding: case.outstanding,
            tenants: case.tenants,
            seconds,
            rounds: 1,
        };
        let _spinners = case.busy.then(Spinners::start);
        match case.system {
            System::Weir(path) => {
                let cluster = self.clusters.get_mut(&Setup::of(case));
                let cluster = cluster.context("no such cluster")?;
                cluster.lead_from_first().await?;
                if path == Path::Branch {
                    let first = Load {
                        outstanding: 1,
                        seconds: BLOCK_WITHIN_S,
                        ..load(cluster.gate(path))
                    };
                    cluster.trial(client, &first).await?;
                }
                let sample = cluster.trial(client, &load(cluster.gate(path))).await?;
                cluster.rest().await?;
                Ok(sample)
            }
            System::ThrottleCrab => {
                let service = self.throttlecrab.as_ref().context("no such server")?;
                let trial = Trial::warm_up(client, &load(Gate::Http(service.gate()))).await?;
                trial.run(&[service.server.pid()]).await
            }
            System::Valkey(durability, script) => {
                let valkey = self.valkeys.get(&durability).context("no such server")?;
                let gate = Gate::Valkey(valkey.prepare(script, case.tenants).await?);
                let pids = Vec::from_iter(valkey.servers.iter().map(Process::pid));
                Trial::warm_up(client, &load(gate)).await?.run(&pids).await
            }
        }
    }
}
