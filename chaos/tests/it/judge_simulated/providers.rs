//! Followed limits, the responses of providers, and prepaid calls.

use super::harness::Judged;
use super::workload::HEALTHY;
use weir_admission::{AdminOperation, Operation, WorkerOperation};
use weir_chaos::judge::Check;
use weir_client::provider::Verdict;

#[test]
fn followed_limits_above_their_caps_and_responses_that_are_misread() {
    HEALTHY.finds(Check::FollowedCaps, |run| {
        for operation in run.operations() {
            if let Operation::Admin(AdminOperation::PutPolicy(put)) = operation {
                let limits = put.policy.provider_limits.iter_mut();
                limits.for_each(|it| it.cap = it.cap.map(|cap| cap / 3));
            }
        }
    });
    HEALTHY.finds(Check::ResponsesTrue, |run| {
        run.record
            .responses
            .iter_mut()
            .for_each(|it| it.tokens += 1)
    });
    HEALTHY.finds(Check::ResponsesTrue, |run| {
        let told = run.record.responses.iter_mut().flat_map(|it| &mut it.told);
        told.for_each(|it| *it = Verdict::TooLarge)
    });
    HEALTHY.finds(Check::ResponsesTrue, |run| {
        for operation in run.operations() {
            if let Operation::Worker(WorkerOperation::Release(release)) = operation {
                release.response = None;
            }
        }
    });
}

#[test]
fn prepaid_calls_that_are_too_dense_too_late_or_not_booked() {
    HEALTHY.finds(Check::CapByArrivals, |run| {
        run.record.prepaid.iter_mut().for_each(|it| it.at_us /= 2)
    });
    HEALTHY.finds(Check::SentInTime, |run| {
        run.record.prepaid.last_mut().unwrap().sent_us += 2_000_000
    });
    HEALTHY.finds(Check::SentInTime, |run| {
        let twice = run.record.prepaid[0].clone();
        run.record.prepaid.insert(0, twice);
    });
    HEALTHY.finds(Check::LedgerAddsUp, |run| _ = run.record.prepaid.pop());
    HEALTHY.finds(Check::LedgerAddsUp, |run| {
        run.record.prepaid_releases_lost = 1;
        run.record.prepaid.last_mut().unwrap().tokens += 1;
    });
    HEALTHY.finds(Check::LedgerAddsUp, |run| {
        run.record.prepaid_releases_lost = 1;
        run.record.prepaid.extend_from_within(..);
    });
}

#[test]
fn a_spent_quota_that_is_logged_as_a_plain_429_although_its_release_was_prompt() {
    HEALTHY.finds(Check::ResponsesTrue, |run| {
        use weir_admission::Verdict::{Exhausted, Throttled, Unpaid};
        (run.record.responses.iter_mut()).for_each(|it| it.told = None);
        for operation in run.operations() {
            if let Operation::Worker(WorkerOperation::Release(release)) = operation
                && let Some(response) = &mut release.response
                && matches!(response.verdict, Exhausted | Unpaid)
            {
                response.verdict = Throttled;
            }
        }
    });
}
