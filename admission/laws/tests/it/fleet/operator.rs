//! Turns the events of a scenario into operations, for the policy that is in force by then.

use super::provider::Trouble;
use super::{Fleet, Task};
use crate::random::Random;
use crate::scenario::{Event, Incident, draw_cap};
use crate::units::{
    LARGE_CALL, MODELS, MONEY, MS, SECOND, TENANTS, UPSTREAMS, USERS, amounts, index_of, labels,
    name, target, value,
};
use std::collections::BTreeSet;
use weir_admission::{
    AdjustTenant, AdminOperation, BranchId, Clearing, DeletePolicy, Labels, Operation, Policy,
    PutPolicy, Renew, ResetLimit, ScopedKind, ScopedLimit, SystemOperation, TakeLedger, TenantName,
    Transfer, UpdateTenant, Verdict, WalkTenant,
};

pub(crate) fn put(policy: Policy) -> PutPolicy {
    PutPolicy {
        target: target(),
        principal: name!(Principal, "operator"),
        policy,
        expected_version: None,
        drop_credit: false,
    }
}

fn any_tenant(random: &mut Random) -> TenantName {
    name!(TenantName, random.pick(&TENANTS[..2]))
}

fn any_labels(random: &mut Random) -> Labels {
    let (model, user) = (random.maybe(70, &MODELS), random.maybe(85, &USERS));
    labels(&[("model", model), ("user", user)])
}

impl Fleet<'_> {
    pub(super) fn bring_about(&mut self, event: Event) {
        let random = &mut Random::new(event.seed);
        match event.incident {
            Incident::Put(edit) => {
                let mut put = put(edit.apply(random, self.policy(), self.state.rules()));
                put.drop_credit = random.percent(30);
                self.send(put);
            }
            Incident::Rollback => {
                let earlier = self.policies.iter().nth_back(1);
                self.send(put(earlier.unwrap_or(self.policy()).clone()));
            }
            Incident::Recreate => {
                self.send(DeletePolicy {
                    target: target(),
                    expected_version: None,
                    drop_credit: random.percent(50),
                });
                let again = put(self.policy().clone()).into();
                self.plan(random.pick(&[MS, 3 * SECOND]), Task::Send(again));
            }
            Incident::Resume => self.send(Operation::Admin(AdminOperation::Resume(target()))),
            Incident::UpdateTenant => self.update_tenant(random),
            Incident::Adjust => self.adjust(random),
            Incident::WalkTenant => self.walk_tenant(random),
            Incident::ResetLimit => {
                let plain = self.policy().limits.iter().map(|it| &it.name);
                let scoped = self.policy().scoped_limits.iter().map(|it| &it.name);
                if let Some(limit) = random.pick_any(plain.chain(scoped)).cloned() {
                    let target = target();
                    self.send(ResetLimit { target, limit });
                }
            }
            Incident::TakeLedger => self.take_ledger(random),
            Incident::Election => self.elect(),
            Incident::Loan => self.borrow(random),
            Incident::ClockJump => {
                self.leader.clock.skew += random.pick(&[-70, -7, 7, 70]) * SECOND as i64;
            }
            Incident::Trouble => {
                use Verdict::{Exhausted, Failed, Overloaded, Unpaid};
                self.provider.get_into(Trouble {
                    upstream: value(random.pick(&UPSTREAMS)),
                    until: self.now + random.pick(&[3, 30]) * SECOND,
                    verdict: random.pick(&[Failed, Failed, Overloaded, Exhausted, Unpaid]),
                    delay: random.pick(&[20 * MS, 20 * MS, 25 * SECOND]),
                });
            }
            Incident::Upgrade => {
                let upgrade = SystemOperation::Upgrade(self.scenario.rules.1);
                self.send(Operation::System(upgrade));
            }
        }
    }

    fn any_limit(&self, random: &mut Random, is: fn(&ScopedLimit) -> bool) -> Option<&ScopedLimit> {
        random.pick_any(self.policy().scoped_limits.iter().filter(|it| is(it)))
    }

    fn update_tenant(&mut self, random: &mut Random) {
        let mut update = UpdateTenant::new(target(), any_tenant(random));
        let Some(limit) = self.any_limit(random, |it| it.each.is_some()) else {
            return;
        };
        let cap = draw_cap(random, index_of(&limit.dimension));
        let (name, cap) = (limit.name.clone(), random.maybe(80, &[cap, cap, cap, 0]));
        update.labels = any_labels(random);
        match random.within(0..=7) {
            0 => update.tier = Some(random.maybe(70, &[name!(TierName, "gold")])),
            1 => update.reset = BTreeSet::from([name]),
            2 => update.reset_all = true,
            3 => update.billing_day = Some(random.maybe(80, &[9, 31])),
            4 => _ = update.value_caps.insert((name, value(USERS[0])), cap),
            _ => _ = update.caps.insert(name, cap),
        }
        self.send(update);
    }

    fn adjust(&mut self, random: &mut Random) {
        if let Some(repeated) = self.last_adjustment.clone().filter(|_| random.percent(20)) {
            return self.send(repeated);
        }
        let window = self.any_limit(random, |it| it.kind == ScopedKind::Fixed && it.is_quota());
        let add = window.filter(|_| random.percent(70)).map(|limit| {
            let units = draw_cap(random, index_of(&limit.dimension)) as i64;
            (limit.name.clone(), random.pick(&[units, units, -units]))
        });
        let money = random.within(1..=2 * LARGE_CALL[MONEY]);
        let transfer = random.pick(&[Transfer::Charge(money), Transfer::Refund(money)]);
        let adjustment = AdjustTenant {
            target: target(),
            tenant: any_tenant(random),
            id: name!(AdjustmentId, format!("payment-{}", self.now)),
            principal: name!(Principal, "billing"),
            at: self.leader.clock.at(self.now),
            transfer: add.is_none().then_some(transfer),
            add: add.into_iter().collect(),
            labels: any_labels(random),
        };
        self.last_adjustment = Some(adjustment.clone());
        self.send(adjustment);
    }

    fn walk_tenant(&mut self, random: &mut Random) {
        let reset = Clearing::Reset {
            limits: BTreeSet::new(),
            all: true,
        };
        let drop_credit = random.percent(50);
        self.send(WalkTenant {
            target: target(),
            tenant: any_tenant(random),
            clearing: random.maybe(85, &[reset, Clearing::Delete { drop_credit }]),
            from: 0,
        });
    }

    fn take_ledger(&mut self, random: &mut Random) {
        let Some(page) = self.state.ledger(&target(), 0, random.pick(&[2, 100])) else {
            return;
        };
        let take = TakeLedger {
            target: target(),
            number: page.takes + 1,
            rows: page.rows,
        };
        // Calls go on ending while the bill is written, and the take may be repeated.
        for after in [SECOND, 2 * SECOND] {
            self.plan(after, Task::Send(take.clone().into()));
        }
    }

    fn borrow(&mut self, random: &mut Random) {
        let branch = BranchId {
            node: random.within(1..=2),
            start: self.now,
        };
        let limits = &self.policy().limits;
        let call = limits.iter().map(|it| index_of(&it.dimension)).take(1);
        let call = amounts(call.map(|index| (index, 1)));
        let used = Vec::from_iter(limits.iter().map(|it| it.cap / 4));
        for number in 1..=random.within(1..=5) {
            let renew = Renew {
                target: target(),
                branch,
                region: name!(RegionName, "us"),
                number,
                answered: number - 1,
                policy_version: self.policies.len() as u64,
                call: call.clone(),
                holds: amounts([]),
                used: used.clone(),
                used_by_age: Vec::new(),
                alone: false,
            };
            self.plan(number * SECOND, Task::Send(renew.into()));
        }
    }
}
