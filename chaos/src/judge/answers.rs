//! Matches the recorded requests with the operations in the log.
//!
//! Retries and duplicates are equal requests, so those are matched as a group: each that was answered needs an
//! operation of its own with that answer, each of unknown outcome may have one, and each that was refused has none.

use super::logs::Position;
use super::register::{Register, Registers};
use super::{Check, Findings, Run, is_judged_apart};
use crate::workload::record::{Exchange, Expect, Moment, Reply, Request};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use weir_admission::{
    AdminOperation, Amounts, Billing, Operation, Outcome, Principal, Rules, ShardId,
    WorkerOperation,
};
use weir_proto::convert::{self, RequestContext};
use weir_proto::v1::admit_response::Decision;

/// A request that has taken effect.
pub(super) struct Placed {
    pub(super) shard: u32,
    pub(super) sent: Moment,
    /// `None` if its caller did not learn of it.
    pub(super) answered: Option<Moment>,
    /// Where it is in the log; for a read, the last operation that it saw. A range if several places fit.
    pub(super) at: RangeInclusive<Position>,
    pub(super) is_read: bool,
}

/// Equal requests, and the operations that are equal to them, each with the reply that it warrants.
#[derive(Default)]
struct Group<'a> {
    exchanges: Vec<&'a Exchange>,
    logged: Vec<(Position, Reply)>,
    /// The reply windows of asks, in microseconds. Asks count as equal without them, because a slow node lengthens them.
    windows_sent: BTreeSet<u64>,
    windows_logged: BTreeSet<u64>,
}

pub(super) fn check(run: &Run<'_>, registers: &Registers<'_>, found: &mut Findings) -> Vec<Placed> {
    let mut placed = Vec::new();
    for ((shard, operation), group) in groups(run) {
        group.place(shard, &mut placed);
        if let Some((check, what)) = group.mismatch() {
            found.add(check, format!("shard {shard}: {what}: {operation}"));
        }
    }
    for exchange @ Exchange {
        sent,
        request,
        expect,
        ..
    } in &run.record.exchanges
    {
        let Some((answered, reply)) = exchange.answer() else {
            continue;
        };
        if !meets(reply, *expect) {
            found.add(
                Check::Expected,
                format!("request {} must {expect:?}, but got {reply:?}", sent.order),
            );
        }
        if !matches!(request, Request::GetTarget(_) | Request::ReadLedger(_)) {
            continue;
        }
        let shard = run.targets.shard_of(request.target());
        match registers
            .get(request.target())
            .and_then(|it| seen(it, reply))
        {
            Some(at) => placed.push(Placed {
                shard,
                sent: *sent,
                answered: Some(*answered),
                at,
                is_read: true,
            }),
            None => found.add(
                Check::AcknowledgedSurvives,
                format!(
                    "request {} read {reply:?}, which the log never had",
                    sent.order
                ),
            ),
        }
    }
    library_phantoms(run, registers, found);
    placed
}

/// By shard and the text of the operation, which has no order of its own.
fn groups<'a>(run: &Run<'a>) -> BTreeMap<(u32, String), Group<'a>> {
    let mut groups = BTreeMap::<_, Group<'_>>::new();
    for exchange in &run.record.exchanges {
        if let Some(operation) = operation_of(&exchange.request, run.setting.shards) {
            let shard = run.targets.shard_of(exchange.request.target());
            let (text, window) = text_of(run, operation);
            let group = groups.entry((shard, text)).or_default();
            group.exchanges.push(exchange);
            group.windows_sent.extend(window);
        }
    }
    for (shard, log) in run.shards {
        for (position, operation, outcome) in log
            .batches()
            .flat_map(|(index, entry)| entry.decided(index))
        {
            let of_others = operation.target().is_some_and(|it| {
                run.targets.of_library().contains(&it.as_str())
                    || it.as_str() == run.targets.http
                    || it.as_str() == run.targets.crowded
            });
            let is_apart = operation
                .target()
                .is_some_and(|it| is_judged_apart(it.as_str()));
            if !is_apart
                && (!of_others
                    || matches!(operation, Operation::Admin(AdminOperation::PutPolicy(_))))
                && let Some(reply) = reply_to(operation, outcome.clone(), *shard)
            {
                let (text, window) = text_of(run, operation.clone());
                let group = groups.entry((*shard, text)).or_default();
                group.logged.push((position, reply));
                group.windows_logged.extend(window);
            }
        }
    }
    groups
}

/// The text of an operation, and apart from that the reply window that an ask names. Before an upgrade, a leader leaves out of an
/// entry what the old rules ignore.
fn text_of(run: &Run<'_>, mut operation: Operation) -> (String, Option<u64>) {
    let is_scoped =
        (operation.target()).is_some_and(|it| run.targets.scoped().contains(&it.as_str()));
    if run.setting.begins_at_level_3 && !is_scoped {
        let mut restricted = operation.clone();
        if restricted.restrict_to(Rules::V3).is_ok() {
            operation = restricted;
        }
    }
    // The leader adds its price, which the register checks by the outcome.
    if let Operation::Worker(WorkerOperation::Release(release)) = &mut operation {
        release.billing = Billing::default();
        // It also leaves out what no limit counts, as in a release that has strayed to a probes' target.
        if (run.targets.roomy.iter()).any(|it| it == release.target.as_str()) {
            release.actual = Amounts::default();
        }
    } else if let Operation::Worker(WorkerOperation::Report(report)) = &mut operation {
        report.billing = Billing::default();
    }
    let mut window = None;
    if let Operation::Worker(WorkerOperation::Admit(ask)) = &mut operation
        && ask.answer_within > 0
    {
        window = Some(std::mem::replace(&mut ask.answer_within, u64::MAX));
    }
    (format!("{operation:?}"), window)
}

impl Group<'_> {
    fn mismatch(&self) -> Option<(Check, String)> {
        if let (Some(sent), Some(logged)) = (self.windows_sent.first(), self.windows_logged.first())
            && logged < sent
        {
            let what = format!("a reply window of {sent} us was sent, but the log has {logged} us");
            return Some((Check::NoPhantom, what));
        }
        let mut unclaimed: Vec<_> = self.logged.iter().map(|(_, reply)| reply).collect();
        for exchange in &self.exchanges {
            let Some((_, answer)) = exchange.answer() else {
                continue;
            };
            let Some(claimed) = unclaimed.iter().position(|reply| agree(reply, answer)) else {
                let what = format!(
                    "request {} got {answer:?}, but the log has {unclaimed:?}",
                    exchange.sent.order
                );
                return Some((Check::AcknowledgedSurvives, what));
            };
            unclaimed.swap_remove(claimed);
        }
        let (sent, logged) = (self.exchanges.len(), self.logged.len());
        let refused = self.exchanges.iter().filter(|it| it.is_refused()).count();
        let check = if logged > sent {
            Check::NoPhantom
        } else {
            Check::RefusedNeverHappens
        };
        (logged + refused > sent).then(|| {
            (
                check,
                format!("{sent} sent, {refused} refused, {logged} in the log"),
            )
        })
    }

    fn place(&self, shard: u32, placed: &mut Vec<Placed>) {
        let mut add = |sent, answered, at| {
            placed.push(Placed {
                shard,
                sent,
                answered,
                at,
                is_read: false,
            })
        };
        // Whichever request an operation came from, that was not sent before the first.
        if let Some(first) = self.exchanges.first() {
            self.logged
                .iter()
                .for_each(|(at, _)| add(first.sent, None, *at..=*at));
        }
        for exchange in &self.exchanges {
            let Some((answered, answer)) = exchange.answer() else {
                continue;
            };
            let mut fitting = self
                .logged
                .iter()
                .filter(|(_, reply)| agree(reply, answer))
                .map(|(at, _)| *at);
            if let Some(first) = fitting.next() {
                add(
                    exchange.sent,
                    Some(*answered),
                    first..=fitting.next_back().unwrap_or(first),
                );
            }
        }
    }
}

/// True if two replies are equal, but for the words and the unit of a rejection, and the ignored names. A node takes those from the
/// policy, and not from the log's outcome.
fn agree(one: &Reply, other: &Reply) -> bool {
    let without_words = |reply: &Reply| {
        let mut reply = reply.clone();
        if let Reply::Admit(response) = &mut reply
            && let Some(Decision::Rejected(rejected)) = &mut response.decision
        {
            rejected.message.clear();
            rejected.money = None;
        }
        if let Reply::Release(response) = &mut reply {
            response.ignored = 0;
        }
        reply
    };
    one == other || without_words(one) == without_words(other)
}

/// The part of the log in which a target was as a read saw it. Reads see whole entries.
fn seen(register: &Register<'_>, reply: &Reply) -> Option<RangeInclusive<Position>> {
    let (first, next) = if let Reply::GetTarget(read) = reply {
        let next = register.progress.range(read..).nth(1);
        (register.progress.get(read)?, next.map(|(_, at)| at))
    } else {
        let (mut ledgers, mut reply) = (register.ledgers.iter(), reply.clone());
        // From feature level 5, a node also names the refunds that are 0.
        if let Reply::ReadLedger(page) = &mut reply {
            for row in &mut page.rows {
                row.refund_pico_usd.take_if(|it| it == "0");
            }
        }
        let as_read = |page| Reply::ReadLedger(convert::accounts::write_ledger(page));
        let (first, _) = ledgers.find(|(_, page)| as_read(page) == reply)?;
        (first, ledgers.next().map(|(at, _)| at))
    };
    let index = next.map_or(u64::MAX, |at| at.index.saturating_sub(1));
    Some(
        *first..=Position {
            index,
            offset: u32::MAX,
        },
    )
    .filter(|it| !it.is_empty())
}

fn meets(reply: &Reply, expect: Expect) -> bool {
    match expect {
        Expect::Pass => matches!(reply.decision(), Some(Decision::Admitted(_))),
        Expect::Fail(reason) => {
            matches!(reply.decision(), Some(Decision::Rejected(it)) if it.reason() == reason)
        }
        Expect::Either => true,
    }
}

/// The library's requests are not recorded, but its calls are.
fn library_phantoms(run: &Run<'_>, registers: &Registers<'_>, found: &mut Findings) {
    let made: BTreeSet<_> = run
        .record
        .history
        .calls
        .iter()
        .map(|it| it.admission.as_bytes())
        .collect();
    let registers = run
        .targets
        .of_library()
        .into_iter()
        .filter_map(|it| registers.get(it));
    for id in registers
        .flat_map(|it| it.admissions.keys())
        .filter(|id| !made.contains(**id))
    {
        found.add(
            Check::NoPhantom,
            format!("nobody made the call {}", id.escape_ascii()),
        );
    }
}

/// `None` for a read.
fn operation_of(request: &Request, shards: u32) -> Option<Operation> {
    let principal = Principal::new("anonymous").ok()?;
    let caller = RequestContext {
        principal: &principal,
        shards,
        wakes: false,
    };
    Some(match request.clone() {
        Request::Admit(it) => Operation::Worker(WorkerOperation::Admit(
            convert::admit::read(it, caller).ok()?.into(),
        )),
        Request::Release(it) => Operation::Worker(WorkerOperation::Release(
            convert::release::read(it, caller).ok()?.into(),
        )),
        Request::Cancel(it) => Operation::Worker(WorkerOperation::Cancel(
            convert::cancel::read(it, caller).ok()?.into(),
        )),
        Request::Extend(it) => Operation::Worker(WorkerOperation::Extend(
            convert::extend::read(&it, caller).ok()?,
        )),
        Request::Report(it) => Operation::Worker(WorkerOperation::Report(
            convert::report::read_one(it, caller).ok()?.into(),
        )),
        Request::PutTarget(it) => Operation::Admin(AdminOperation::PutPolicy(
            convert::target::read_put(&it, caller).ok()?.into(),
        )),
        Request::UpdateTenant(it) => convert::accounts::read_update(&it).ok()?.into(),
        Request::TakeLedger(it) => convert::accounts::read_take(&it).ok()?.into(),
        Request::GetTarget(_) | Request::ReadLedger(_) => return None,
    })
}

/// `None` for an operation that the workload records no request for.
fn reply_to(operation: &Operation, outcome: Outcome, shard: u32) -> Option<Reply> {
    let target = operation.target()?;
    let reply = match operation {
        Operation::Worker(WorkerOperation::Admit(_)) => {
            convert::admit::answer(outcome, target, ShardId(shard)).map(Reply::Admit)
        }
        Operation::Worker(WorkerOperation::Release(_)) => {
            convert::release::answer(outcome, target).map(Reply::Release)
        }
        Operation::Worker(WorkerOperation::Cancel(_)) => {
            convert::cancel::answer(outcome, target).map(Reply::Cancel)
        }
        Operation::Worker(WorkerOperation::Extend(_)) => {
            convert::extend::answer(outcome, target).map(Reply::Extend)
        }
        Operation::Worker(WorkerOperation::Report(_)) => {
            convert::report::answer(outcome, target).map(|it| Reply::Report(vec![it]))
        }
        Operation::Admin(AdminOperation::PutPolicy(_)) => {
            convert::target::answer_put(outcome, target).map(Reply::PutTarget)
        }
        Operation::Admin(AdminOperation::UpdateTenant(update)) => {
            convert::accounts::answer_update(outcome, update).map(Reply::UpdateTenant)
        }
        Operation::Admin(AdminOperation::TakeLedger(_)) => {
            convert::accounts::answer_take(outcome, target).map(Reply::TakeLedger)
        }
        Operation::Worker(WorkerOperation::Unwake(_))
        | Operation::Admin(
            AdminOperation::DeletePolicy(_)
            | AdminOperation::Resume(_)
            | AdminOperation::AdjustTenant(_)
            | AdminOperation::WalkTenant(_)
            | AdminOperation::ResetLimit(_),
        )
        | Operation::System(_) => return None,
    };
    Some(reply.unwrap_or_else(|error| Reply::Error(error.reason)))
}
