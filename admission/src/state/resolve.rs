//! Resolves the names in operations: to digests under the state's secret, and to ranks and dimension indices of the
//! target's policy.

use crate::calls::{AdmissionKey, AskId};
use crate::collections::hash::{Fold, keyed};
use crate::estimate::Bounds;
use crate::gate::{Ask, Scoped, Target};
use crate::ledger::Bill;
use crate::limits::{
    ADMISSION_ID_BYTES_MAX, CALLER_DURATION_MAX, DIMENSIONS_MAX, QUEUE_DIGESTS_MAX,
};
use crate::queue::{Member, QueueKey, Rank};
use crate::types::owner::Owner;
use crate::types::units::{Known, Units};
use crate::{
    Admit, Amounts, DimensionName, Estimate, Labels, Principal, PriorityName, Refusal, Report,
    Rules, TenantName, WorkerOperation,
};
use std::ptr;

/// Checks that need no target.
pub(crate) fn check_admit(admit: &Admit) -> Result<(), Refusal> {
    check_id(&admit.admission_id)?;
    ensure(admit.ask > 0, "ask", "must be at least 1")?;
    ensure(
        !admit.cost.is_zero(),
        "cost",
        "must have a unit in at least one dimension",
    )?;
    if let Some((field, rule)) = admit
        .routing
        .as_ref()
        .and_then(|it| it.violation(&admit.labels))
    {
        return Err(Refusal::Malformed { field, rule });
    }
    ensure(
        admit
            .deadline
            .is_none_or(|deadline| deadline <= CALLER_DURATION_MAX),
        "deadline_us",
        "must be at most 31 days",
    )
}

/// Resolves an ask against a target's policy.
#[inline(always)]
pub(super) fn ask_of<'a>(
    target: &Target,
    secret: u128,
    digests: Digests,
    admit: &'a Admit,
    scoped: Option<&'a Scoped>,
) -> Result<Ask<'a>, Refusal> {
    let rank = rank_of(target, &admit.priority)?;
    let stated = match scoped {
        Some(scoped) => scoped.stated,
        None => plain_bounds(target, admit)?,
    };
    let body = body(admit);
    let known = target.calls().get(digests.admission);
    let mut id = digests.ask_id(admit.attempt, admit.ask);
    if let Some(known) = known {
        if !id.owner.may_act_for(known.owner) {
            return Err(Refusal::NotOwner);
        }
        // A grant has the owner of its call, whoever asked last.
        id.owner.digest = known.owner;
    }
    let queue = match known {
        Some(known) if known.body == body => known.queue,
        Some(_) | None => {
            let queue = digests
                .queue
                .unwrap_or_else(|| queue_key(secret, &admit.tenant, &admit.priority));
            queue ^ scoped.map_or(0, |scoped| scoped.route.shared)
        }
    };
    let bounds = scoped.map_or(stated, |scoped| {
        target
            .planner()
            .reserve((queue, &admit.tenant), scoped, &stated)
    });
    Ok(Ask {
        id,
        member: Member {
            queue,
            rank,
            tenant: &admit.tenant,
            priority: &admit.priority,
        },
        body,
        bounds,
        is_guess: bounds.lower != bounds.upper
            && target.fair_queue().usage_of_all().has_to_guess(&bounds),
        is_for_many: admit.is_for_many(),
        deadline: admit.deadline,
        wake: admit.wake,
        window: target.timing().own_window(admit.answer_within),
        calls: match admit.calls {
            0 | 1 => 0,
            2.. => target.planner().calls_to_prepay(admit, &bounds, scoped),
        },
        scoped,
        sends_heartbeats: admit.asker.sends_heartbeats,
        confined_cost: admit.asker.is_confined.then_some(&admit.cost),
        needs_answer: true,
    })
}

/// The accounts and prices of an ask with these labels; `None` under a policy without either.
#[inline]
pub(super) fn scoped_of(
    target: &Target,
    admit: &Admit,
    labels: &Labels,
) -> Result<Option<Scoped>, Refusal> {
    let policy = target.policies().settings();
    if !policy.has_accounts() {
        return Ok(None);
    }
    let bill = Bill::of(policy, labels, target.rules())?;
    // An unknown priority is reported before a fault of the cost, as under any other policy.
    rank_of(target, &admit.priority)?;
    let stated = scoped_bounds(target, admit, bill.as_ref())?;
    let least = least_of(target, admit, bill.as_ref());
    Ok(Some(Scoped {
        route: target
            .accounts()
            .route(&admit.tenant, &admit.priority, labels),
        bill,
        least,
        stated,
    }))
}

/// The accounts and prices of a reported call; `None` under a policy without either. Unlike an ask, a report is never
/// refused for its labels.
pub(super) fn scoped_of_report(target: &Target, report: &Report) -> Option<Scoped> {
    let policy = target.policies().settings();
    policy.has_accounts().then(|| Scoped {
        route: target
            .accounts()
            .route(&report.tenant, &report.priority, &report.labels),
        bill: Bill::of_ungated(
            policy,
            &report.labels,
            |it| most_used(target, report, it),
            target.rules(),
        ),
        least: None,
        stated: Bounds::default(),
    })
}

/// The most that a reported call may have used in a dimension, as far as the report tells.
fn most_used(target: &Target, report: &Report, dimension: &DimensionName) -> Option<u64> {
    let bound = || {
        report
            .cost_max
            .get(dimension)
            .max(report.cost.get(dimension))
    };
    let has_bounds = target.rules().tells_estimates_apart() && !report.billing.is_whole;
    (report.actual.get(dimension)).or_else(|| bound().filter(|_| has_bounds))
}

/// The bounds of a reported call. Unlike an ask, it is not refused for a dimension that no limit counts.
pub(super) fn bounds_of_report(target: &Target, report: &Report) -> Bounds {
    let lower = |dimension: &DimensionName| report.cost.get(dimension).unwrap_or(0);
    let upper = |it: &DimensionName| report.cost_max.get(it).unwrap_or(0).max(lower(it));
    Bounds {
        lower: target.dimensions().each(lower),
        upper: target.dimensions().each(upper),
    }
}

fn ensure(holds: bool, field: &'static str, rule: &'static str) -> Result<(), Refusal> {
    if holds {
        Ok(())
    } else {
        Err(Refusal::Malformed { field, rule })
    }
}

pub(super) fn check_id(id: &[u8]) -> Result<(), Refusal> {
    ensure(
        (1..=ADMISSION_ID_BYTES_MAX).contains(&id.len()),
        "admission_id",
        "must be 1 to 128 bytes",
    )
}

pub(super) fn rank_of(target: &Target, priority: &PriorityName) -> Result<Rank, Refusal> {
    let rank = target.fair_queue().rank_of(priority);
    rank.ok_or_else(|| Refusal::PriorityUnknown(priority.clone()))
}

/// The units that a finished call used, by index; `None` where that is unknown. Dimensions that no limit counts are
/// ignored: the policy may have changed since the call began, and its charge must be settled anyway.
pub(super) fn settled(target: &Target, actual: &Amounts) -> Known {
    let mut known = [None; DIMENSIONS_MAX];
    for (dimension, units) in actual.iter() {
        let index = target.dimensions().index_of(dimension);
        if let Some(entry) = index.and_then(|index| known.get_mut(index)) {
            *entry = Some(units);
        }
    }
    known
}

/// The bounds that an ask names.
#[inline(always)]
fn named_bounds(target: &Target, admit: &Admit) -> Result<Bounds, Refusal> {
    let mut lower = Units::default();
    for (dimension, units) in admit.cost.iter() {
        if let Some(least) = entry(target, &mut lower, dimension)? {
            *least = units;
        }
    }
    let mut upper = lower;
    for (dimension, units) in admit.cost_max.iter() {
        if let Some(most) = entry(target, &mut upper, dimension)? {
            ensure(units >= *most, "cost_max", "must not be below cost")?;
            *most = units;
        }
    }
    Ok(Bounds { lower, upper })
}

/// The bounds of a cost under a policy without accounts. Where the upper one is reserved, both are that.
#[inline(always)]
fn plain_bounds(target: &Target, admit: &Admit) -> Result<Bounds, Refusal> {
    let mut bounds = named_bounds(target, admit)?;
    if !admit.cost_max.is_empty() {
        bounds.lower = match target.policies().settings().estimate {
            Estimate::Reserve => bounds.upper,
            Estimate::Learned => (target.meters()).with_reservations(&bounds.lower, &bounds.upper),
        };
    }
    Ok(bounds)
}

/// The bounds of a cost under a policy with accounts, with their prices and before any reservation.
fn scoped_bounds(target: &Target, admit: &Admit, bill: Option<&Bill>) -> Result<Bounds, Refusal> {
    let bounds = unpriced_bounds(target, admit)?;
    let Some(bill) = bill else {
        return Ok(bounds);
    };
    refuse_money(admit)?;
    Ok(bill.priced(&bounds, target.dimensions(), admit.cost_max.is_empty()))
}

/// The bounds that an ask names, with the request that a provider counts in any case.
#[inline(always)]
pub(super) fn unpriced_bounds(target: &Target, admit: &Admit) -> Result<Bounds, Refusal> {
    let mut bounds = named_bounds(target, admit)?;
    target.count_request(&mut bounds.lower);
    target.count_request(&mut bounds.upper);
    Ok(bounds)
}

/// Refuses an ask that names its own price.
#[inline]
pub(super) fn refuse_money(admit: &Admit) -> Result<(), Refusal> {
    for (field, amounts) in [("cost", &admit.cost), ("cost_max", &admit.cost_max)] {
        let names_money = amounts
            .iter()
            .any(|(name, _)| name.as_str() == DimensionName::MICRO_USD);
        ensure(
            !names_money,
            field,
            "must not name micro_usd, which follows from the target's prices",
        )?;
    }
    Ok(())
}

/// See [`Scoped::least`].
#[inline]
pub(super) fn least_of(target: &Target, admit: &Admit, bill: Option<&Bill>) -> Option<Units> {
    (!admit.cost_max.is_empty()).then(|| {
        let units = settled(target, &admit.cost).map(Option::unwrap_or_default);
        bill.map_or(units, |bill| {
            let price = bill.price(|dimension| admit.cost.get(dimension).or(Some(0)));
            target.dimensions().with_money(&units, price.micro_usd())
        })
    })
}

/// The entry of a dimension; `None` if its limits were removed. A name that never had one is probably misspelt, and
/// must not pass for unlimited.
#[inline(always)]
fn entry<'a>(
    target: &Target,
    units: &'a mut Units,
    dimension: &DimensionName,
) -> Result<Option<&'a mut u64>, Refusal> {
    match target.dimensions().index_of(dimension) {
        Some(index) => Ok(units.get_mut(index)),
        None if target.policies().once_limited(dimension) => Ok(None),
        None => Err(Refusal::DimensionUnknown(dimension.clone())),
    }
}

/// Digests of the names in an operation; 0 for names that it does not have.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Digests {
    pub(super) admission: AdmissionKey,
    /// The key of the call's queue; `None` for a repeated ask, whose admission knows the queue unless it was forgotten.
    pub(super) queue: Option<QueueKey>,
    pub(super) owner: Owner,
}

impl Digests {
    /// The digests as this version of the rules sees them. Digests are computed ahead, and an upgrade may come in
    /// between.
    pub(super) fn under(mut self, rules: Rules) -> Digests {
        self.owner.anonymous = self.owner.anonymous.filter(|_| rules.exempts_anonymous());
        self
    }

    pub(super) fn ask_id(self, attempt: u64, ask: u32) -> AskId {
        AskId {
            key: self.admission,
            owner: self.owner,
            attempt,
            ask,
        }
    }
}

/// Computes digests. It caches those of the last principal and of a few queues, which the operations of a batch often share.
pub(super) struct Digester<'a> {
    secret: u128,
    anonymous: u64,
    last: Option<(&'a Principal, u64)>,
    queues: Vec<(&'a TenantName, &'a PriorityName, QueueKey)>,
    new_queue: Option<QueueKey>,
}

impl<'a> Digester<'a> {
    pub(super) fn new(secret: u128) -> Self {
        Digester {
            secret,
            anonymous: owner_key(secret, Principal::ANONYMOUS),
            last: None,
            queues: Vec::new(),
            new_queue: None,
        }
    }

    // Unless it stays inline, an ask takes more instructions.
    #[inline(always)]
    pub(super) fn digests(&mut self, operation: &'a WorkerOperation) -> Digests {
        match operation {
            WorkerOperation::Admit(ask) => self.of_ask(ask),
            WorkerOperation::Report(report) => Digests {
                admission: admission_key(self.secret, &report.tenant, &report.admission_id),
                queue: Some(self.queue(&report.tenant, &report.priority)),
                owner: self.owner(&report.principal),
            },
            WorkerOperation::Cancel(ask) | WorkerOperation::Unwake(ask) => Digests {
                admission: admission_key(self.secret, &ask.tenant, &ask.admission_id),
                queue: None,
                owner: self.owner(&ask.principal),
            },
            WorkerOperation::Release(release) => Digests {
                owner: self.owner(&release.principal),
                ..Digests::default()
            },
            WorkerOperation::Extend(extend) => Digests {
                owner: self.owner(&extend.principal),
                ..Digests::default()
            },
        }
    }

    pub(super) fn of_ask(&mut self, ask: &'a Admit) -> Digests {
        let first = ask.ask == 1;
        Digests {
            admission: admission_key(self.secret, &ask.tenant, &ask.admission_id),
            queue: first.then(|| self.queue(&ask.tenant, &ask.priority)),
            owner: self.owner(&ask.principal),
        }
    }

    /// The key of the queue of a tenant and priority, from a cache if possible. Names are recognised by their address
    /// in memory, so that a miss costs next to nothing.
    fn queue(&mut self, tenant: &'a TenantName, priority: &'a PriorityName) -> QueueKey {
        let mut known = self.queues.iter();
        let known = known.find(|it| ptr::eq(it.0.as_str(), tenant.as_str()) && it.1 == priority);
        if let Some((.., key)) = known {
            return *key;
        }
        let key = queue_key(self.secret, tenant, priority);
        self.new_queue = Some(key);
        if self.queues.len() < QUEUE_DIGESTS_MAX {
            self.queues.push((tenant, priority, key));
        }
        key
    }

    /// The queue that was computed since the last call, if one was.
    pub(super) fn take_new_queue(&mut self) -> Option<QueueKey> {
        self.new_queue.take()
    }

    fn owner(&mut self, principal: &'a Principal) -> Owner {
        let digest = match self.last {
            Some((last, digest)) if last == principal => digest,
            Some(_) | None => {
                let digest = owner_key(self.secret, principal.as_str());
                self.last = Some((principal, digest));
                digest
            }
        };
        let anonymous = Some(self.anonymous);
        Owner { digest, anonymous }
    }
}

fn owner_key(secret: u128, principal: &str) -> u64 {
    keyed(secret, b'o', [principal.as_bytes()]) as u64
}

pub(super) fn admission_key(secret: u128, tenant: &TenantName, id: &[u8]) -> u128 {
    keyed(secret, b'a', [tenant.as_str().as_bytes(), id])
}

fn queue_key(secret: u128, tenant: &TenantName, priority: &PriorityName) -> u128 {
    let parts = [tenant.as_str().as_bytes(), priority.as_str().as_bytes()];
    keyed(secret, b'q', parts)
}

/// Digest of everything that an admission id stands for. Never 0, which marks an id that only a cancel has
/// named.
fn body(admit: &Admit) -> u64 {
    let mut fold = Fold::new().text(admit.priority.as_str());
    for amounts in [&admit.cost, &admit.cost_max] {
        fold = fold.number(amounts.len() as u64);
        for (dimension, units) in amounts.iter() {
            fold = fold.text(dimension.as_str()).number(units);
        }
    }
    fold.number(admit.labels_digest).finish().max(1)
}
