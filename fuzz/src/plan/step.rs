//! One record of a plan: the encoding of an operation.

use super::{
    MODEL, Number, PRINCIPALS, PRIORITIES, PROVIDER, TARGETS, TENANTS, USER, dimension, name,
};
use crate::wire;
use arbitrary::Arbitrary;
use weir_admission::limits::UNITS_MAX;
use weir_admission::{
    Admit, Amounts, AskName, Asker, BranchId, CallOutcome, LabelName, LabelValue, Labels,
    PrepaidUse, Principal, PriorityName, RegionName, Renew, Report, TargetName, TenantName,
};
use weir_proto::convert::labels_digest;

/// An operation and its time.
#[derive(Arbitrary, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// The kind of operation in the low four bits ([`Step::KINDS`]), and the flags [`Step::JOINS`],
    /// [`Step::RESTORES`], [`Step::SLOW`] and [`Step::ROUTED`].
    pub what: u8,
    /// Target and tenant (two bits each), id (three bits), and principal (one bit).
    pub who: u8,
    /// Attempt and ask, four bits each; or a grant, counted from the last one; or the expected version.
    pub number: u8,
    /// Priority (two bits), and flags that depend on the operation.
    pub flags: u8,
    /// Dimensions of the two costs, four bits each.
    pub dimensions: u8,
    /// Costs, or actual use.
    pub cost: [Number; 2],
    /// Upper bounds.
    pub cost_max: [Number; 2],
    /// Deadline, Retry-After, age, reply window or lateness.
    pub span: Number,
    /// How much time passes before it; see [`Clock::wait`].
    pub wait: Number,
}

/// The operation of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An ask.
    Admit,
    /// A release.
    Release,
    /// A cancel.
    Cancel,
    /// An extension.
    Extend,
    /// Withdrawal of a wake.
    Unwake,
    /// A report.
    Report,
    /// A put; its policy follows the step.
    Put,
    /// A delete.
    Delete,
    /// The end of a hold.
    Resume,
    /// The change to the newest rules.
    Upgrade,
    /// The renewal of a loan.
    Renew,
    /// The seed.
    Seed,
    /// An update of a tenant, a take of the ledger, or with [`Step::CREDIT`] an operation on credit.
    Account,
    /// A calendar, or a tick.
    Time,
    /// Nothing; only time passes.
    Nothing,
}

impl Step {
    /// Operations by number. Asks are the most frequent.
    pub const KINDS: [Kind; 16] = [
        Kind::Admit,
        Kind::Release,
        Kind::Cancel,
        Kind::Extend,
        Kind::Report,
        Kind::Put,
        Kind::Delete,
        Kind::Seed,
        Kind::Nothing,
        Kind::Admit,
        Kind::Account,
        Kind::Upgrade,
        Kind::Unwake,
        Kind::Time,
        Kind::Resume,
        Kind::Renew,
    ];
    /// The operation belongs to the same entry as the previous one.
    pub const JOINS: u8 = 0x80;
    /// One replica is restored from its bytes before the entry.
    pub const RESTORES: u8 = 0x40;
    /// The caller names its reply window, or says how late it was.
    pub const SLOW: u8 = 0x20;
    /// In the first step: the history begins under rules 1.
    pub const OLD_RULES: u8 = 0x10;
    /// The same bit in any step: an ask is routed, a release tells of a fault, and a policy with a provider is followed by
    /// three [`UpstreamPlan`](super::UpstreamPlan)s.
    pub const ROUTED: u8 = Step::OLD_RULES;
    /// Flags of asks.
    pub const DRY_RUN: u8 = 0x04;
    /// See [`Step::DRY_RUN`].
    pub const WAKE: u8 = 0x08;
    /// See [`Step::DRY_RUN`].
    pub const DEADLINE: u8 = 0x10;
    /// There are upper bounds.
    pub const BOUNDED: u8 = 0x20;
    /// There is only one cost.
    pub const ONE_COST: u8 = 0x40;
    /// For releases and extensions: `number` is the index of the grant's entry.
    pub const BY_INDEX: u8 = 0x80;
    /// For puts and deletes: `number` is the expected version.
    pub const EXPECTS: u8 = 0x80;
    /// For asks, reports and updates: there are labels.
    pub const LABELLED: u8 = 0x80;
    /// For puts: a [`ScopedPlan`](super::ScopedPlan) follows the policy.
    pub const SCOPED: u8 = 0x08;
    /// For puts: the policy has a provider.
    pub const FOLLOWS: u8 = 0x10;
    /// For releases: it is a step of a prepaid grant.
    pub const STEPS: u8 = 0x08;
    /// Among [`Step::KINDS`], the ask for many calls.
    pub const PREPAY: u8 = 9;
    /// For releases: there is a response.
    pub const RESPONDS: u8 = 0x04;
    /// For releases and reports: they say how to bill the call.
    pub const BILLED: u8 = 0x10;
    /// For [`Kind::Account`], [`Kind::Resume`] and [`Kind::Time`]: the second of their operations.
    pub const OTHER: u8 = 0x40;
    /// For [`Kind::Account`]: an adjustment, a walk, the reset of a limit or a delivery of notices, by the priority's bits.
    pub const CREDIT: u8 = 0x20;
    /// For puts and deletes: credit may be lost.
    pub const DROPS: u8 = 0x04;
    /// For updates: the second cost is the billing day.
    pub const BILLING_DAY: u8 = 0x04;
    /// For updates: the cap is that of one user.
    pub const FOR_MEMBER: u8 = 0x08;
    /// For calendars: it ends a downtime.
    pub const ENDS_DOWNTIME: u8 = 0x04;

    /// The operation of the step.
    pub fn kind(&self) -> Kind {
        Self::KINDS[usize::from(self.what & 0x0f)]
    }

    /// The inverse of [`Step::arbitrary`].
    pub fn bytes(&self) -> Vec<u8> {
        let mut bytes = vec![
            self.what,
            self.who,
            self.number,
            self.flags,
            self.dimensions,
        ];
        let numbers = self.cost.iter().chain(&self.cost_max);
        for Number(bits) in numbers.chain([&self.span, &self.wait]) {
            bytes.extend_from_slice(&bits.to_le_bytes());
        }
        bytes
    }

    pub(super) fn target(&self) -> TargetName {
        name(TargetName::new, TARGETS[usize::from(self.who & 3)])
    }

    pub(super) fn tenant(&self) -> TenantName {
        name(TenantName::new, TENANTS[usize::from(self.who >> 2 & 3)])
    }

    fn id(&self) -> Box<[u8]> {
        // Eight ids, `a` to `h`.
        Box::from([b'a' + (self.who >> 4 & 7)])
    }

    /// They follow from the id, so that the asks of a call agree.
    pub(super) fn labels(&self) -> Labels {
        let id = usize::from(self.who >> 4 & 7);
        let labels = [
            (MODEL.0, MODEL.1.get(id & 3)),
            (USER.0, USER.1.get(id % 3)),
            (PROVIDER.0, (id >= 6).then_some(&PROVIDER.1)),
        ];
        let labels = labels.into_iter().filter(|_| self.has(Step::LABELLED));
        let labels = labels.filter_map(|(label, value)| {
            Some((name(LabelName::new, label), name(LabelValue::new, value?)))
        });
        Labels::new(labels.collect()).expect("three labels")
    }

    pub(super) fn principal(&self) -> Principal {
        name(Principal::new, PRINCIPALS[usize::from(self.who >> 7)])
    }

    fn priority(&self) -> PriorityName {
        name(PriorityName::new, PRIORITIES[usize::from(self.flags & 3)])
    }

    fn attempt(&self) -> u64 {
        match self.number & 0x0f {
            15 => u64::MAX,
            attempt => attempt.into(),
        }
    }

    fn ask(&self) -> u32 {
        match self.number >> 4 {
            15 => u32::MAX,
            ask => ask.into(),
        }
    }

    pub(super) fn amounts(&self, costs: [Number; 2]) -> Amounts {
        let dimensions = [self.dimensions, self.dimensions >> 4].map(dimension);
        let units = costs.map(|cost| cost.units().min(UNITS_MAX));
        let mut list: Vec<_> = dimensions.into_iter().zip(units).collect();
        if list[0].0 == list[1].0 || self.has(Step::ONE_COST) {
            list.truncate(1);
        }
        Amounts::new(list).expect("two dimensions")
    }

    pub(super) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    pub(super) fn late(&self) -> Option<u64> {
        (self.what & Step::SLOW != 0).then(|| self.span.span().max(1))
    }

    pub(super) fn expected(&self) -> Option<u64> {
        self.has(Step::EXPECTS).then_some(self.number.into())
    }

    pub(super) fn outcome(&self) -> CallOutcome {
        match self.flags & 3 {
            0 => CallOutcome::Ok,
            1 => CallOutcome::Failed,
            2 => CallOutcome::NotSent,
            _ => CallOutcome::Throttled {
                retry_after: self.span.span(),
            },
        }
    }

    /// Identifies the ask.
    pub(super) fn ask_name(&self) -> AskName {
        AskName {
            target: self.target(),
            tenant: self.tenant(),
            principal: self.principal(),
            admission_id: self.id(),
            attempt: self.attempt(),
            ask: self.ask(),
        }
    }

    pub(super) fn admit(&self) -> Admit {
        let AskName {
            target,
            tenant,
            principal,
            admission_id,
            attempt,
            ask,
        } = self.ask_name();
        let labels = self.labels();
        Admit {
            target,
            tenant,
            principal,
            priority: self.priority(),
            admission_id,
            attempt,
            ask,
            cost: self.amounts(self.cost),
            cost_max: if self.has(Step::BOUNDED) {
                self.amounts(self.cost_max)
            } else {
                Amounts::default()
            },
            labels_digest: labels_digest(&wire::labels(&labels)),
            labels,
            deadline: self.has(Step::DEADLINE).then(|| self.span.span()),
            dry_run: self.has(Step::DRY_RUN),
            wake: self.has(Step::WAKE),
            answer_within: self.late().unwrap_or(0),
            calls: if self.what & 0xf == Step::PREPAY {
                Step::count(self.cost_max[1])
            } else {
                0
            },
            routing: self.routing(),
            // The flags have no bit left.
            asker: Asker {
                sends_heartbeats: self.span.0 & 1 != 0,
                is_confined: self.span.0 & 6 == 6,
            },
        }
    }

    fn count(number: Number) -> u32 {
        u32::try_from(number.span()).unwrap_or(u32::MAX)
    }

    /// What a release says of prepaid calls, if it is a step.
    pub(super) fn prepaid(&self) -> Option<Box<PrepaidUse>> {
        let [started, other] = self.cost_max.map(Step::count);
        let ended = started.min(other);
        let step = PrepaidUse {
            step: 1 + u32::from(self.who >> 4),
            started,
            ended,
            running: if ended < started {
                self.amounts(self.cost_max)
            } else {
                Amounts::default()
            },
            throttled: ended / 3 * u32::from(self.flags & 1),
            failed: ended / 5,
            cost: self.amounts([self.wait, self.span]),
            cost_max: self.amounts(self.cost_max),
            used: self.amounts(self.cost),
            reported: 0,
            refused: Amounts::default(),
            counted: self.amounts([self.span, self.wait]),
            bill: self.bill(ended),
        };
        self.has(Step::STEPS).then(|| Box::new(step))
    }

    /// The bits of tenant and id name the branch, those of ask and attempt the renewal and the one answered, and those of
    /// the priority the version of the policy.
    pub(super) fn renew(&self) -> Renew {
        let limits = if self.has(Step::ONE_COST) { 1 } else { 2 };
        let by_age = std::array::from_fn(|age| self.span.span() >> age);
        Renew {
            target: self.target(),
            branch: BranchId {
                node: (self.who >> 2 & 3).into(),
                start: (self.who >> 4 & 7).into(),
            },
            region: name(RegionName::new, "eu"),
            number: self.ask().into(),
            answered: self.attempt(),
            policy_version: (self.flags & 3).into(),
            call: self.amounts(self.cost),
            holds: self.amounts(self.cost_max),
            used: vec![self.span.span(); limits],
            used_by_age: vec![by_age; if self.who & 4 == 0 { limits } else { 0 }],
            alone: self.has(Step::WAKE),
        }
    }

    /// With [`Step::BOUNDED`] it has bounds in place of its use. The low bits of the first cost are the outcome.
    pub(super) fn report(&self) -> Report {
        let (ask, none) = (self.ask_name(), Amounts::default);
        let (actual, cost, cost_max) = if self.has(Step::BOUNDED) {
            (none(), self.amounts(self.cost), self.amounts(self.cost_max))
        } else {
            (self.amounts(self.cost), none(), none())
        };
        let ended = Step {
            flags: self.cost[0].0.to_le_bytes()[0] * u8::from(self.has(Step::BILLED)),
            ..*self
        };
        Report {
            target: ask.target,
            tenant: ask.tenant,
            principal: ask.principal,
            priority: self.priority(),
            admission_id: ask.admission_id,
            attempt: ask.attempt,
            actual,
            age: self.span.span(),
            labels: self.labels(),
            outcome: ended.outcome(),
            cost,
            cost_max,
            billing: self.billing(),
        }
    }
}
