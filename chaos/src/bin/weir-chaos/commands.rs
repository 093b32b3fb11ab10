//! The commands that run many cases and expect all to pass.

use crate::case::Case;
use crate::pool::{Pool, simulate};
use crate::seeds::Seeds;
use crate::summary::Summary;
use std::path::Path;
use weir_chaos::world::{Report, SCENARIOS, Verdict, Violation};

/// Runs cases, and adds those in which Weir failed to a file.
pub(crate) fn run(
    pool: &Pool,
    cases: impl Iterator<Item = Case> + Send,
    failed_seeds: Option<&Path>,
) -> anyhow::Result<Summary> {
    let mut summary = Summary::expecting(&cases);
    pool.each(cases, simulate, |case, report| {
        let weir_failed = report
            .violations
            .iter()
            .any(|it| it.verdict != Verdict::FaultMissed);
        if let Some(Err(error)) = failed_seeds
            .filter(|_| weir_failed)
            .map(|file| case.add_to(file))
        {
            tell!("warning: seed {case} is not recorded: {error:#}");
        }
        summary.add(&case, report);
    })?;
    Ok(summary)
}

pub(crate) fn scenarios(pool: &Pool, seeds: &Seeds) -> anyhow::Result<Summary> {
    let all = |seed| {
        SCENARIOS.iter().map(move |scenario| Case {
            scenario: Some(scenario),
            ..Case::of(seed)
        })
    };
    run(pool, seeds.iter().flat_map(all), None)
}

/// Runs each case twice. Equal runs prove nothing if all runs are equal, so each must also differ from the one before.
pub(crate) fn meta(pool: &Pool, seeds: &Seeds) -> anyhow::Result<Summary> {
    let killed = Case {
        scenario: SCENARIOS.first(),
        ..Case::of(*seeds.iter().start())
    };
    let cases = [killed].into_iter().chain(seeds.iter().map(Case::of));
    let mut summary = Summary::expecting(&cases);
    let mut previous = None;
    let twice = |case: &Case| Ok((simulate(case)?, simulate(case)?));
    pool.each(
        cases,
        twice,
        |case, (mut first, second): (Report, Report)| {
            let detail = if first != second {
                Some(format!(
                    "two runs differ: {:016x} and {:016x}",
                    first.fingerprint, second.fingerprint
                ))
            } else if previous.replace(first.fingerprint) == Some(first.fingerprint)
                && first.violations.is_empty()
            {
                Some("another seed has the same fingerprint".to_owned())
            } else {
                None
            };
            let violation = |detail| Violation {
                verdict: Verdict::Safety,
                check: "deterministic".into(),
                detail,
            };
            first.violations.extend(detail.map(violation));
            summary.add(&case, first);
        },
    )?;
    Ok(summary)
}
