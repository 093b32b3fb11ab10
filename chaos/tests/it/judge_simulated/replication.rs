//! The log against the replies, time and the other replicas, and the recovery after faults.

use super::harness::Judged;
use super::workload::{HEALED_US, HEALTHY, Run};
use weir_admission::{AdmitOutcome, Operation, Outcome, Rejected, SystemOperation, WorkerOutcome};
use weir_chaos::judge::Check;
use weir_chaos::judge::logs::Entry;
use weir_chaos::workload::record::{Exchange, Expect, Reply, Request};
use weir_client::Mode;
use weir_kit::history::{Basis, End};
use weir_proto::error::Reason;

impl Run {
    fn dissent(&mut self, change: impl FnOnce(&mut Entry)) {
        let mut entry = self.log().entries[&64].clone();
        change(&mut entry);
        self.log().dissent.insert(64, entry);
    }

    fn answered_probes(&mut self) -> impl Iterator<Item = &mut Exchange> {
        self.record
            .exchanges
            .iter_mut()
            .filter(|it| it.expect == Expect::Pass && it.answer().is_some())
    }
}

#[test]
fn replies_that_the_log_does_not_bear_out() {
    let reply = |reason| {
        move |run: &mut Run| {
            run.answered_probes()
                .last()
                .unwrap()
                .reply
                .as_mut()
                .unwrap()
                .1 = Reply::Error(reason)
        }
    };
    HEALTHY.finds(Check::Expected, reply(Reason::TargetUnknown));
    HEALTHY.finds(Check::RefusedNeverHappens, reply(Reason::NoQuorum));
    HEALTHY.finds(Check::RefusedNeverHappens, |run| {
        run.calls(Some(Mode::Closed)).last().unwrap().is_refused = true
    });
    HEALTHY.finds(Check::AcknowledgedSurvives, |run| {
        run.log().entries.retain(|_, it| it.at_us < 57_000_000)
    });
    HEALTHY.finds(Check::NoPhantom, |run| {
        run.record
            .exchanges
            .retain(|it| !matches!(it.request, Request::Cancel(_)))
    });
    HEALTHY.finds(Check::NoPhantom, |run| {
        run.record
            .history
            .calls
            .retain(|it| it.mode != Some(Mode::Local))
    });

    let mut run = HEALTHY.clone();
    reply(Reason::OutcomeUnknown)(&mut run);
    assert_eq!(run.findings(), [], "what is unknown may have happened");
}

#[test]
fn writes_and_reads_out_of_order() {
    HEALTHY.finds(Check::RealTimeOrder, |run| {
        run.answered_probes().next().unwrap().sent.order = u64::MAX
    });
    HEALTHY.finds(Check::RealTimeOrder, |run| {
        for exchange in &mut run.record.exchanges {
            if let Some((_, Reply::GetTarget(read))) = &mut exchange.reply {
                read.admitted = read.admitted.saturating_sub(1);
            }
        }
    });
}

#[test]
fn cluster_time_that_jumps() {
    HEALTHY.finds(Check::TimeNotFast, |run| {
        run.entries_from(300).for_each(|it| it.stamp_us += 50_000)
    });
    HEALTHY.finds(Check::TimeNotSlow, |run| {
        run.entries_from(300).for_each(|it| it.stamp_us -= 50_000)
    });
}

#[test]
fn replicas_and_a_model_that_disagree() {
    HEALTHY.finds(Check::LogsAgree, |run| {
        run.dissent(|it| {
            it.operations
                .push(Operation::System(SystemOperation::Seed([0; 16])))
        })
    });
    HEALTHY.finds(Check::LogsAgree, |run| drop(run.log().entries.remove(&64)));
    HEALTHY.finds(Check::ReplicasAgree, |run| {
        run.dissent(|it| it.digest = Some(0))
    });
    let rejected = |why| Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Rejected(why)));
    HEALTHY.finds(Check::ModelAgrees, |run| {
        run.replace_outcomes(&rejected(Rejected::Stale), &rejected(Rejected::IdConflict))
    });
}

#[test]
fn a_cluster_that_does_not_recover() {
    HEALTHY.finds(Check::FreshAdmission, |run| {
        run.answered_probes()
            .filter(|it| it.sent.at_us < HEALED_US + 5_000_000)
            .for_each(|it| it.reply = None)
    });
    HEALTHY.finds(Check::AllServed, |run| {
        run.record.history.calls[0].end = End::Waiting { for_us: 1 }
    });
    HEALTHY.finds(Check::GatedAgain, |run| {
        run.calls(Some(Mode::Closed))
            .last()
            .unwrap()
            .arrivals
            .clear()
    });
    HEALTHY.finds(Check::GatedAgain, |run| {
        run.sends(Some(Mode::Open)).next().unwrap().basis = Basis::Ungated
    });
    HEALTHY.finds(Check::Shares, |run| {
        let in_turn = ["large", "small", "batch"].into_iter().cycle();
        run.calls(Some(Mode::Closed))
            .zip(in_turn)
            .for_each(|(call, tenant)| call.tenant = tenant.into());
    });
    HEALTHY.finds(Check::StateBounded, |run| {
        run.entries_from(0)
            .for_each(|it| it.records += it.records / 2)
    });
}

#[test]
fn a_target_that_never_gets_its_policy() {
    HEALTHY.finds(Check::UpgradeEnds, |run| run.setting.calls_over_http = true);
}
