//! Fits an operation to the rules in force, before it enters the log.

use super::{AdminOperation, Operation, SystemOperation, WorkerOperation};
use crate::{Refusal, Rules};

impl Operation {
    /// Drops the hints that these rules ignore. The operation is then decided as before, but stored in a format that every
    /// program with these rules reads.
    ///
    /// # Errors
    /// [`Refusal::RulesTooOld`] if the operation needs newer rules, or would switch to them. Only the replication may
    /// switch, since only it knows that all replicas can follow. The operation is unchanged then.
    #[inline]
    pub fn restrict_to(&mut self, rules: Rules) -> Result<(), Refusal> {
        // The usual case, on the path of every ask.
        if rules.is_newest() {
            return Ok(());
        }
        if !rules.includes(self.rules_to_store()) {
            return Err(Refusal::RulesTooOld);
        }
        match self {
            Operation::Worker(operation) => operation.drop_ignored_hints(rules),
            Operation::System(SystemOperation::Renew(renew)) => {
                keep_if(rules.keeps_use_by_age(), &mut renew.used_by_age)
            }
            Operation::System(SystemOperation::Calendar(calendar)) => {
                keep_if(rules.sells_credit(), &mut calendar.ends_downtime)
            }
            Operation::Admin(AdminOperation::PutPolicy(put)) => {
                keep_if(rules.sells_credit(), &mut put.drop_credit)
            }
            Operation::Admin(AdminOperation::DeletePolicy(delete)) => {
                keep_if(rules.sells_credit(), &mut delete.drop_credit)
            }
            Operation::Admin(_) | Operation::System(_) => {}
        }
        Ok(())
    }

    /// The oldest rules whose programs can read and apply the operation.
    fn rules_to_store(&self) -> Rules {
        if let Operation::System(SystemOperation::Upgrade(to)) = self {
            // The first programs know no switch at all.
            return Rules::V2.max(*to);
        }
        self.rules_needed()
    }
}

impl WorkerOperation {
    fn drop_ignored_hints(&mut self, rules: Rules) {
        let (windows, labels) = (rules.has_own_reply_windows(), rules.has_accounts());
        let bills = rules.tells_estimates_apart();
        match self {
            WorkerOperation::Admit(admit) => {
                keep_if(windows, &mut admit.answer_within);
                keep_if(labels, &mut admit.labels);
                keep_if(rules.prepays(), &mut admit.calls);
                keep_if(rules.knows_askers(), &mut admit.asker);
            }
            WorkerOperation::Release(release) => {
                keep_if(windows, &mut release.sent_late);
                keep_if(rules.follows_providers(), &mut release.response);
                if let Some(response) = &mut release.response {
                    keep_if(rules.routes_calls(), &mut response.is_fault);
                }
                keep_if(rules.prepays(), &mut release.prepaid);
                keep_if(bills, &mut release.billing);
                if let Some(prepaid) = &mut release.prepaid {
                    keep_if(bills, &mut prepaid.bill);
                }
            }
            WorkerOperation::Extend(extend) => keep_if(windows, &mut extend.sent_late),
            WorkerOperation::Report(report) => {
                keep_if(labels, &mut report.labels);
                keep_if(bills, &mut report.outcome);
                keep_if(bills, &mut report.cost);
                keep_if(bills, &mut report.cost_max);
                keep_if(bills, &mut report.billing);
            }
            WorkerOperation::Cancel(_) | WorkerOperation::Unwake(_) => {}
        }
    }
}

fn keep_if<T: Default>(is_known: bool, hint: &mut T) {
    if !is_known {
        *hint = T::default();
    }
}
