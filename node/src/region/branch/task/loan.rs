//! Keeps a branch task's loan: numbers it, extends it, and reports what started alone.
//!
//! A branch's [start](BranchId::start) is the position of the leader's log when the branch task first reaches it. That is
//! above the start of every earlier branch that got a loan, because its extension is in the log. Unlike a counter on disk
//! it survives the loss of the data directory, and unlike the time it cannot go back.

use super::BranchTask;
use super::upstream::{Purpose, Reply};
use weir_admission::branch::Branch;
use weir_admission::{Admit, BranchId, GrantId, Operation, RegionName};
use weir_proto::error::Reason;

pub(super) struct Loan {
    /// Set until the start is known. Meanwhile the branch task's rules never extend it, so all asks go to the leader.
    opening: Option<Opening>,
    awaits_position: bool,
}

struct Opening {
    region: RegionName,
    /// The first ask, which tells the rules that a block is wanted, and for which calls.
    first_ask: Option<Admit>,
}

impl Loan {
    pub(super) fn new(region: RegionName) -> Loan {
        Loan {
            opening: Some(Opening {
                region,
                first_ask: None,
            }),
            awaits_position: false,
        }
    }

    pub(super) fn asked(&mut self, ask: &Admit) {
        if let Some(opening) = &mut self.opening {
            opening.first_ask.get_or_insert_with(|| ask.clone());
        }
    }
}

impl BranchTask {
    /// Asks for the leader's position if the loan lacks it, or as the cheapest sign that the leader is there.
    pub(super) fn seek_position(&mut self) {
        let opens = self.loan.opening.is_some() && !self.upstream.are_reports_paused();
        let is_wanted = opens || self.upstream.needs_probe();
        if is_wanted && !std::mem::replace(&mut self.loan.awaits_position, true) {
            self.upstream.ask_position();
        }
    }

    /// Sends what is due.
    pub(super) fn keep_loan(&mut self) {
        if self.loan.opening.is_some() {
            return;
        }
        let now = self.now();
        if let Some(renew) = self.rules.renew(now) {
            self.upstream
                .send(&Operation::from(renew).into(), Purpose::ExtendLoan);
        }
        if self.upstream.are_reports_paused() {
            return;
        }
        for (id, report) in self.rules.reports(now) {
            self.upstream
                .send(&Operation::from(report).into(), Purpose::Report(id));
        }
    }

    pub(super) fn position_answered(&mut self, reply: &Reply) {
        self.loan.awaits_position = false;
        if let Reply::Position(start) = *reply
            && let Some(Opening { region, first_ask }) = self.loan.opening.take()
        {
            let node = self.branches.node().0;
            self.rules = Branch::new(self.target.clone(), BranchId { node, start }, region);
            if let Some(ask) = first_ask {
                // Without a block, this starts nothing.
                self.rules.ask(self.now(), &ask);
            }
            self.keep_loan();
        }
    }

    pub(super) fn extension_answered(&mut self, reply: Reply) {
        match reply {
            Reply::Lent(lent) => {
                self.rules.lent(self.now(), *lent);
            }
            Reply::Failed(error) if error.reason == Reason::TargetUnknown => self.rules.close(),
            Reply::Failed(_) if reply.may_succeed_later() => {}
            Reply::Failed(_) | Reply::Done | Reply::Answer(_) | Reply::Position(_) => {
                self.rules.suspend()
            }
        }
    }

    pub(super) fn report_answered(&mut self, id: GrantId, reply: &Reply) {
        if !reply.may_succeed_later() {
            self.rules.reported(id);
        }
    }
}
