//! The kinds of operations in a batch, and their fields in the order of their bytes.
//!
//! What is listed for a released format must never change. A new kind gets the next number, and a new field goes at the
//! end of its list, both under a version of the rules that no release has.

use super::fault::Fault;
use super::reader::Reader;
use super::values::{Stored, fields};
use super::writer::{Output, Writer};
use weir_admission::{
    AdjustTenant, AdminOperation, Admit, AskName, Asker, BranchId, Calendar, CalendarPeriod,
    DeletePolicy, Delivered, Extend, LedgerRow, Operation, PrepaidUse, Release, Renew, Report,
    ResetLimit, Routing, Rules, SystemOperation, TakeLedger, UnwakeInherited, UpdateTenant,
    WalkTenant, WorkerOperation,
};

/// Defines `write` and `read` from rows of: number, first format, pattern. Errors call the value as the pattern does.
macro_rules! kinds {
    ($($number:literal, since $since:ident: $audience:ident($kinds:ident::$kind:ident$(($value:ident))?);)+) => {
        /// Writes an operation.
        pub(super) fn write(w: &mut Writer<impl Output>, operation: &Operation) {
            match operation {
                $(Operation::$audience($kinds::$kind$(($value))?) => {
                    w.needs(Rules::$since);
                    w.u32($number);
                    $($value.write(w);)?
                })+
            }
        }

        /// Reads an operation; refuses values that the rules do not allow.
        pub(super) fn read(r: &mut Reader<'_>) -> Result<Operation, Fault> {
            let unknown = || Fault::malformed("kind", "is unknown");
            match r.u32("kind")? {
                $($number => {
                    if !r.format.includes(Rules::$since) {
                        return Err(unknown());
                    }
                    $(let $value = Stored::read(r, stringify!($value))?;)?
                    Ok(Operation::$audience($kinds::$kind$(($value))?))
                })+
                _ => Err(unknown()),
            }
        }
    };
}

kinds! {
    0, since V1: Worker(WorkerOperation::Admit(admit));
    1, since V1: Worker(WorkerOperation::Release(release));
    2, since V1: Worker(WorkerOperation::Cancel(ask));
    3, since V1: Worker(WorkerOperation::Extend(extend));
    4, since V1: Worker(WorkerOperation::Report(report));
    5, since V1: Admin(AdminOperation::PutPolicy(put));
    6, since V1: Admin(AdminOperation::DeletePolicy(delete));
    7, since V1: System(SystemOperation::Seed(secret));
    8, since V1: Worker(WorkerOperation::Unwake(ask));
    9, since V2: Admin(AdminOperation::Resume(target));
    10, since V2: System(SystemOperation::Upgrade(rules));
    11, since V3: System(SystemOperation::Renew(renew));
    12, since V4: Admin(AdminOperation::UpdateTenant(update));
    13, since V4: Admin(AdminOperation::TakeLedger(take));
    14, since V4: System(SystemOperation::Calendar(calendar));
    15, since V4: System(SystemOperation::Tick);
    16, since V5: Admin(AdminOperation::AdjustTenant(adjust));
    17, since V5: Admin(AdminOperation::WalkTenant(walk));
    18, since V5: Admin(AdminOperation::ResetLimit(reset));
    19, since V5: System(SystemOperation::Delivered(delivered));
    20, since V5: System(SystemOperation::UnwakeInherited(unwake));
}

// A put is in `policy.rs`.
fields! {
    Admit {
        target, tenant, principal, priority, admission_id, attempt, ask, cost, cost_max, labels_digest, deadline,
        dry_run, wake;
        V2: answer_within;
        V4: labels, calls;
        V5: routing;
        V6: asker
    }
    Asker { sends_heartbeats, is_confined }
    Routing { upstreams, avoid, affinity }
    Release { target, principal, grant, actual, outcome; V2: sent_late; V4: response, prepaid; V5: billing }
    #[check(check_prepaid)]
    PrepaidUse {
        step, started, ended, running, throttled, failed, cost, cost_max, used, reported, refused, counted;
        V5: bill
    }
    AskName { target, tenant, principal, admission_id, attempt, ask }
    Extend { target, principal, grant; V2: sent_late }
    Report {
        target, tenant, principal, priority, admission_id, attempt, actual, age;
        V4: labels;
        V5: outcome, cost, cost_max, billing
    }
    DeletePolicy { target, expected_version; V5: drop_credit }
    #[check(check_renew)]
    Renew { target, branch, region, number, answered, policy_version, call, holds, used, alone; V4: used_by_age }
    BranchId { node, start }
    UpdateTenant { target, tenant, tier, caps, reset, reset_all, labels; V5: billing_day, value_caps }
    AdjustTenant { target, tenant, id, principal, at, add, transfer, labels }
    WalkTenant { target, tenant, clearing, from }
    ResetLimit { target, limit }
    Delivered { target, notices }
    UnwakeInherited { target, until }
    TakeLedger { target, number, rows }
    LedgerRow { tenant, value, calls, settled, estimated; V5: refund, label }
    #[check(check_calendar)]
    Calendar { wall, ends; V5: ends_downtime }
    CalendarPeriod { unit, zone; V5: starts }
}

fn check_prepaid(prepaid: &PrepaidUse) -> Result<(), Fault> {
    prepaid
        .violation()
        .map_or(Ok(()), |(field, rule)| Err(Fault::invalid(field, rule)))
}

fn check_renew(renew: &Renew) -> Result<(), Fault> {
    renew
        .violation()
        .map_or(Ok(()), |(field, rule)| Err(Fault::invalid(field, rule)))
}

fn check_calendar(calendar: &Calendar) -> Result<(), Fault> {
    calendar
        .violation()
        .map_or(Ok(()), |(field, rule)| Err(Fault::invalid(field, rule)))
}
