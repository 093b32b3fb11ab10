//! All that it takes to repeat a run, and the file of those that have failed.

use anyhow::{Context, anyhow, ensure};
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Parser};
use heck::ToKebabCase;
use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::path::Path;
use weir_admission::planted::Bug;
use weir_chaos::mix::Mix;
use weir_chaos::world::{Fault, Plan, SCENARIOS, Scenario};

/// Bytes of the file of failed seeds: tens of thousands of lines, far more than CI could replay.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// One run. It is displayed as the arguments that name it.
#[derive(Clone, Parser)]
#[command(group = newer_callers())]
pub(crate) struct Case {
    /// Decides all that the options leave open.
    pub(crate) seed: u64,
    /// These faults, separated by commas, instead of those that the seed draws.
    #[arg(long, value_delimiter = ',')]
    pub(crate) faults: Vec<Fault>,
    /// This script instead of drawn faults.
    #[arg(long, conflicts_with = "faults", value_parser = scenario_parser())]
    pub(crate) scenario: Option<&'static Scenario>,
    /// Add the callers whose bills are judged, which only some seeds have.
    #[arg(long)]
    pub(crate) bills: bool,
    /// Add the customers who buy credit, which only some seeds have.
    #[arg(long)]
    pub(crate) credit: bool,
    /// Add the calls that are routed among upstreams, which only some seeds have.
    #[arg(long)]
    pub(crate) routing: bool,
    /// Give the targets of these three all further features, instead of those that the seed draws.
    #[arg(long, requires = "callers")]
    pub(crate) mixed: bool,
    /// Plant this bug.
    #[arg(long, value_parser = bug_parser())]
    pub(crate) bug: Option<Bug>,
}

impl Case {
    pub(crate) fn of(seed: u64) -> Case {
        Case {
            seed,
            faults: Vec::new(),
            scenario: None,
            bills: false,
            credit: false,
            routing: false,
            mixed: false,
            bug: None,
        }
    }

    pub(crate) fn plan(&self) -> Plan {
        let mut plan = self.scenario.map_or_else(
            || Plan::draw(self.seed),
            |scenario| scenario.plan(self.seed),
        );
        if !self.faults.is_empty() {
            plan.faults = self.faults.iter().copied().collect();
        }
        if self.bills {
            plan.add_bills();
        }
        if self.credit {
            plan.add_credit();
        }
        if self.routing {
            plan.add_routing();
        }
        if self.mixed {
            plan.mix = Mix::ALL;
        }
        plan
    }

    /// The command that repeats it.
    pub(crate) fn command(&self) -> String {
        format!("cargo run --release -p weir-chaos -- replay {self}")
    }

    /// Adds it to a file of failed seeds, unless it is there.
    pub(crate) fn add_to(&self, path: &Path) -> anyhow::Result<()> {
        let file = OpenOptions::new().append(true).create(true).open(path);
        let mut file = file.with_context(|| path.display().to_string())?;
        let (text, line) = (read(path)?, self.to_string());
        if !text.lines().any(|known| without_comment(known) == line) {
            let gap = if text.is_empty() || text.ends_with('\n') {
                ""
            } else {
                "\n"
            };
            writeln!(file, "{gap}{line}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.seed)?;
        if !self.faults.is_empty() {
            let names: Vec<String> = self.faults.iter().map(Fault::to_string).collect();
            write!(f, " --faults {}", names.join(","))?;
        }
        if let Some(scenario) = self.scenario {
            write!(f, " --scenario {}", scenario.name)?;
        }
        if self.bills {
            write!(f, " --bills")?;
        }
        if self.credit {
            write!(f, " --credit")?;
        }
        if self.routing {
            write!(f, " --routing")?;
        }
        if self.mixed {
            write!(f, " --mixed")?;
        }
        self.bug
            .map_or(Ok(()), |bug| write!(f, " --bug {}", bug_name(bug)))
    }
}

/// The options of which `--mixed` needs at least one.
pub(crate) fn newer_callers() -> ArgGroup {
    let group = ArgGroup::new("callers").multiple(true);
    group.args(["bills", "credit", "routing"])
}

/// Reads a file of failed seeds.
pub(crate) fn read_all(path: &Path) -> anyhow::Result<Vec<Case>> {
    let text = read(path)?;
    let lines = (1..).zip(text.lines().map(without_comment));
    let parse = |(number, line): (u32, &str)| {
        let arguments = ["replay"].into_iter().chain(line.split_whitespace());
        Case::try_parse_from(arguments)
            .map_err(|error| anyhow!("{}, line {number}: {error}", path.display()))
    };
    lines
        .filter(|(_, line)| !line.is_empty())
        .map(parse)
        .collect()
}

fn read(path: &Path) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    read.with_context(|| path.display().to_string())?;
    ensure!(
        bytes.len() as u64 <= FILE_BYTES_MAX,
        "{} has more than {FILE_BYTES_MAX} bytes",
        path.display()
    );
    ensure!(
        !bytes.contains(&0),
        "{} is not UTF-8; save it so",
        path.display()
    );
    // Only a comment can have anything but ASCII.
    let text = String::from_utf8_lossy(&bytes);
    Ok(text
        .trim_start_matches('\u{feff}')
        .replace("\r\n", "\n")
        .replace('\r', "\n"))
}

fn without_comment(line: &str) -> &str {
    line.split_once('#')
        .map_or(line, |(before, _)| before)
        .trim()
}

pub(crate) fn bug_name(bug: Bug) -> String {
    format!("{bug:?}").to_kebab_case()
}

fn bug_parser() -> impl TypedValueParser<Value = Bug> {
    static NAMES: std::sync::LazyLock<Vec<String>> =
        std::sync::LazyLock::new(|| Bug::ALL.map(bug_name).into());
    let find = |name: String| {
        Bug::ALL
            .into_iter()
            .find(|bug| bug_name(*bug) == name)
            .ok_or("no such bug")
    };
    PossibleValuesParser::new(NAMES.iter().map(String::as_str)).try_map(find)
}

fn scenario_parser() -> impl TypedValueParser<Value = &'static Scenario> {
    let names = SCENARIOS
        .iter()
        .map(|it| PossibleValue::new(it.name).help(it.about));
    let find = |name: String| {
        SCENARIOS
            .iter()
            .find(|it| it.name == name)
            .ok_or("no such scenario")
    };
    PossibleValuesParser::new(names).try_map(find)
}
