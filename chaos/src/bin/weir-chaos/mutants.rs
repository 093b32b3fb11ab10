//! Shows that the simulation finds bugs, by planting them.

use crate::case::{Case, bug_name};
use crate::pool::{Pool, simulate};
use crate::seeds::Seeds;
use crate::summary::Summary;
use std::collections::BTreeSet;
use weir_admission::planted::Bug;
use weir_chaos::world::{Fault, Plan, Report, SCENARIOS, Verdict, Violation};

/// The faults under which a bug is looked for. Drawn faults would do, with more seeds.
fn faults_for(bug: Bug) -> &'static [Fault] {
    match bug {
        Bug::SyncSkipped => &[Fault::Blackout],
        Bug::VoteNotSynced => &[Fault::CrashAfterVote],
        Bug::WallTimeUsed => &[Fault::WallJump],
        Bug::AnswerBeforeCommit | Bug::DeposedLeaderAnswers => {
            &[Fault::Partition, Fault::PolicyChange]
        }
        Bug::UnknownCalledRefused => &[Fault::OneWayPartition],
        Bug::SnapshotWithoutIds | Bug::SnapshotWithoutPlaces | Bug::UnorderedIteration => {
            &[Fault::LongOutage]
        }
        // These have scenarios.
        Bug::NothingShed
        | Bug::ReservationSettled
        | Bug::CorrectionNotReversed
        | Bug::ReportForgottenEarly
        | Bug::LostSpendHidden => &[],
        // The simulation with gateways looks for these.
        Bug::PauseShared | Bug::SilenceIgnored | Bug::OverdraftUnbounded => &[],
        Bug::ResetOnEveryCalendar => &[Fault::Transfer],
        Bug::AccountIgnored | Bug::HeartbeatIgnored | Bug::EstimateNotBooked => &[Fault::Kill],
        Bug::AdjustmentRepeated | Bug::NoticeIdReused => &[Fault::Kill],
        Bug::RoutedCallNotCounted | Bug::UpstreamPriceIgnored => &[Fault::Kill],
        Bug::ClockReanchored
        | Bug::UnboundedRefund
        | Bug::RefundInWrongWindow
        | Bug::SecondDimensionIgnored
        | Bug::CancelHitsLaterGrant
        | Bug::GuardTooSmall
        | Bug::WakeTakenForGrant
        | Bug::LateGrantUsed
        | Bug::ValidityNotCounted
        | Bug::StepCountedTwice
        | Bug::RunningCallsRefunded
        | Bug::PrepaidOutlivesWindow => &[Fault::Delay],
    }
}

/// True if a bug is looked for in the scenario with this plan, because it needs a crowd or an invoice.
fn needs(bug: Bug, plan: &Plan) -> bool {
    if bug == Bug::NothingShed {
        return plan.crowd.is_some();
    }
    faults_for(bug).is_empty() && plan.bills
}

/// The bugs that only show in a run with callers that prepay.
const OF_PREPAID_GRANTS: [Bug; 4] = [
    Bug::ValidityNotCounted,
    Bug::StepCountedTwice,
    Bug::RunningCallsRefunded,
    Bug::PrepaidOutlivesWindow,
];

/// The bugs that only show in a run with customers who buy credit.
const OF_CREDIT: [Bug; 2] = [Bug::AdjustmentRepeated, Bug::NoticeIdReused];

/// The bugs that only show in a run with routed calls.
const OF_ROUTING: [Bug; 2] = [Bug::RoutedCallNotCounted, Bug::UpstreamPriceIgnored];

/// The last run of a search.
struct Search {
    case: Case,
    report: Report,
    runs: u64,
}

/// Looks for every bug. One that survives all seeds is a violation.
pub(crate) fn hunt(pool: &Pool, seeds: &Seeds) -> anyhow::Result<Summary> {
    let mut summary = Summary::default();
    pool.each(
        Bug::ALL.into_iter(),
        |bug| search(*bug, seeds),
        |bug, Search { case, report, runs }| {
            let checks = Vec::from_iter(failed_checks(&report)).join(", ");
            let outcome = if checks.is_empty() {
                "SURVIVED"
            } else {
                "caught"
            };
            tell!(
                "[{}/{}] seed {case}: {outcome}",
                summary.mutants.len() + 1,
                Bug::ALL.len()
            );
            if checks.is_empty() {
                let detail = format!("no check found the bug in {runs} runs");
                summary.fail(
                    &case,
                    Violation {
                        verdict: Verdict::Safety,
                        check: "mutant-caught".into(),
                        detail,
                    },
                );
            }
            summary.seeds += runs;
            summary.count(&report);
            summary.mutants.insert(
                bug_name(bug),
                Some(checks).filter(|checks| !checks.is_empty()),
            );
        },
    )?;
    Ok(summary)
}

fn search(bug: Bug, seeds: &Seeds) -> anyhow::Result<Search> {
    let case = Case {
        faults: faults_for(bug).to_vec(),
        scenario: SCENARIOS.iter().find(|it| needs(bug, &it.plan(0))),
        credit: OF_CREDIT.contains(&bug),
        routing: OF_ROUTING.contains(&bug),
        bug: Some(bug),
        ..Case::of(0)
    };
    let mut search = Search {
        case,
        report: Report::default(),
        runs: 0,
    };
    for seed in seeds.iter() {
        search.case.seed = seed;
        if OF_PREPAID_GRANTS.contains(&bug) && !search.case.plan().prepays {
            continue;
        }
        search.report = simulate(&search.case)?;
        search.runs += 1;
        if failed_checks(&search.report).is_empty() {
            continue;
        }
        // A seed that fails without the bug has not caught it.
        if failed_checks(&simulate(&Case {
            bug: None,
            ..search.case.clone()
        })?)
        .is_empty()
        {
            break;
        }
        search.report.violations.clear();
    }
    Ok(search)
}

fn failed_checks(report: &Report) -> BTreeSet<&str> {
    let failed = report
        .violations
        .iter()
        .filter(|it| it.verdict != Verdict::FaultMissed);
    failed.map(|it| it.check.as_str()).collect()
}
