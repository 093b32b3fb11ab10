//! What a tenant does counts once, and only for that tenant.

use super::bounds::{Shard, limit, model};
use crate::make::{amounts, principal, priority, target, tenant};
use weir_admission::limits::{BOOKING_MEMORY, HEARTBEAT_TTL};
use weir_admission::{
    AdjustTenant, AdjustmentId, AdminOutcome, Admit, AdmitOutcome, Asker, Billing, CalendarUnit,
    CallOutcome, DimensionName, EnforcedBy, EstimateCause, Extend, GrantId, LabelName, LabelValue,
    Labels, LimitName, Outcome, Policy, ProviderName, Rejected, Release, Report, Response, Rules,
    ScopedKind, ScopedLimit, State, SystemOperation, TenantOutcome, Verdict, WorkerOutcome,
};

const SECOND: u64 = 1_000_000;

fn own(limit: ScopedLimit) -> ScopedLimit {
    ScopedLimit {
        each: Some(LabelName::new("tenant").unwrap()),
        ..limit
    }
}

fn credit(cap: u64) -> ScopedLimit {
    ScopedLimit {
        dimension: DimensionName::new("micro_usd").unwrap(),
        kind: ScopedKind::Fixed,
        per: None,
        calendar: Some(CalendarUnit::Never),
        overdraft: true,
        ..own(limit("credit", cap))
    }
}

/// A followed provider, at which a unit of `calls` costs a millionth of a dollar.
fn priced() -> Policy {
    let each = [(DimensionName::new("calls").unwrap(), 1_000_000)].into();
    Policy {
        prices: [(
            LabelName::new("model").unwrap(),
            [(LabelValue::new("*").unwrap(), each)].into(),
        )]
        .into(),
        provider: Some(ProviderName::new("any").unwrap()),
        ..Policy::default()
    }
}

impl Shard {
    fn reply(&mut self, now: u64, ask: Admit) -> AdmitOutcome {
        match self.apply(now, &[ask.into()]).remove(0) {
            Outcome::Worker(WorkerOutcome::Admit(answer)) => answer,
            other => panic!("{other:?}"),
        }
    }

    fn start(&mut self, now: u64, ask: Admit) -> Option<GrantId> {
        match self.reply(now, ask) {
            AdmitOutcome::Admitted(admitted) => admitted.grant,
            AdmitOutcome::Deferred(_) | AdmitOutcome::Rejected(_) => None,
        }
    }

    fn up_to(&self, most: u64, sends_heartbeats: bool) -> Admit {
        Admit {
            cost_max: amounts(&[("calls", most)]),
            asker: Asker {
                sends_heartbeats,
                is_confined: false,
            },
            ..self.call("a")
        }
    }

    fn used(&self, position: usize) -> u64 {
        let quota = self
            .state
            .quota(&target("t"), &tenant("a"), None, &model(), self.state.now());
        quota.unwrap().limits[position].used
    }
}

fn release(grant: GrantId, used: u64) -> Release {
    Release {
        target: target("t"),
        principal: principal(),
        grant,
        actual: amounts(&[("calls", used)]),
        outcome: CallOutcome::Ok,
        sent_late: None,
        response: None,
        prepaid: None,
        billing: Billing::default(),
    }
}

#[test]
fn only_one_call_overdraws_and_the_last_cent_can_be_spent() {
    let mut shard = Shard::new(vec![credit(100)], priced());
    let grants = [0; 3].map(|now| shard.start(now, shard.up_to(70, false)));
    assert_eq!(grants.map(|it| it.is_some()), [true, true, false]);

    let mut shard = Shard::new(vec![credit(1)], priced());
    let last = shard.start(0, shard.up_to(70, false)).unwrap();
    shard.apply(0, &[release(last, 1).into()]);
    assert_eq!(
        (shard.used(0), shard.start(0, shard.up_to(1, false))),
        (1, None)
    );
}

#[test]
fn the_call_that_may_overdraw_keeps_out_no_call_that_fits_without_it() {
    let mut shard = Shard::new(vec![credit(100)], priced());
    let grants = [500, 60, 39, 1].map(|most| shard.start(0, shard.up_to(most, false)));
    // The first call costs at least 1.
    assert_eq!(grants.map(|it| it.is_some()), [true, true, true, false]);

    // What that call has really used keeps the others out.
    let mut shard = Shard::new(vec![credit(100)], priced());
    let dear = shard.start(0, shard.up_to(500, false)).unwrap();
    shard.apply(0, &[release(dear, 400).into()]);
    assert_eq!(shard.start(0, shard.up_to(1, false)), None);
}

#[test]
fn a_reservation_ends_with_the_heartbeats_that_were_promised() {
    let mut shard = Shard::new(vec![credit(1_000)], priced());
    let [alive, dead, _] =
        [true, true, false].map(|it| shard.start(0, shard.up_to(101, it)).unwrap());
    let beat = |grant| Extend {
        target: target("t"),
        principal: principal(),
        grant,
        sent_late: None,
    };
    for second in 1..HEARTBEAT_TTL / SECOND {
        shard.apply(second * SECOND, &[beat(alive).into()]);
    }
    assert_eq!(shard.used(0), 303);
    shard.tick(HEARTBEAT_TTL + SECOND);
    assert_eq!(shard.used(0), 202 + 51);

    // An election frees nothing, and a late release still tells the truth.
    shard.tick(3 * HEARTBEAT_TTL);
    shard.apply(3 * HEARTBEAT_TTL, &[release(dead, 9).into()]);
    assert_eq!(shard.used(0), 202 + 9);
}

#[test]
fn a_call_without_heartbeats_counts_the_output_of_its_time_also_after_its_booking_closes() {
    let quota = ScopedLimit {
        dimension: DimensionName::new("output_tokens").unwrap(),
        overdraft: false,
        ..credit(100_000)
    };
    let mut shard = Shard::new(vec![quota], priced());
    let ask = Admit {
        cost_max: amounts(&[("output_tokens", 10_000)]),
        ..shard.up_to(1, true)
    };
    shard.start(0, ask).unwrap();
    (1..=HEARTBEAT_TTL / SECOND + 1).for_each(|second| shard.tick(second * SECOND));
    // It may have run until its first heartbeat was due.
    assert_eq!(shard.used(0), 333);
    shard.tick(BOOKING_MEMORY + 2 * HEARTBEAT_TTL);
    assert_eq!((shard.view().open_bookings, shard.used(0)), (0, 333));
}

#[test]
fn a_refused_request_stays_in_its_tenants_rate_but_not_in_its_quota() {
    let daily = ScopedLimit {
        per: Some(86_400 * SECOND),
        ..own(limit("daily", 1_000))
    };
    for (is_fault, expected) in [(false, [40, 0]), (true, [0, 0])] {
        let mut shard = Shard::new(vec![own(limit("rate", 100)), daily.clone()], priced());
        let ask = Admit {
            cost: amounts(&[("calls", 40)]),
            ..shard.call("a")
        };
        let response = Response {
            verdict: Verdict::Failed,
            is_fault,
            ..Response::default()
        };
        let failed = Release {
            outcome: CallOutcome::Failed,
            response: Some(Box::new(response)),
            ..release(shard.start(0, ask).unwrap(), 0)
        };
        shard.apply(0, &[failed.into()]);
        assert_eq!([shard.used(0), shard.used(1)], expected);
    }
}

#[test]
fn a_confined_caller_gets_half_of_what_others_share_unless_its_tenant_has_a_limit() {
    for (has_own, has_other, fits) in [
        (false, true, false),
        (true, true, true),
        (false, false, true),
    ] {
        let limits = [limit("shared", 100)]
            .into_iter()
            .chain(has_own.then(|| own(limit("own", 100))));
        let mut shard = Shard::new(limits.collect(), Policy::default());
        shard.ask(0, if has_other { "b" } else { "a" });
        let mut ask = shard.call("a");
        (ask.cost, ask.asker.is_confined) = (amounts(&[("calls", 51)]), true);
        let answer = shard.reply(0, ask);
        let is_rejected = matches!(
            answer,
            AdmitOutcome::Rejected(Rejected::NeverFits {
                cap: 50,
                cost: 51,
                ..
            })
        );
        assert_eq!(is_rejected, !fits, "{answer:?}");
    }
}

#[test]
fn a_request_that_is_repeated_after_an_unheard_ungated_answer_counts_once() {
    let of_provider = ScopedLimit {
        enforced_by: EnforcedBy::Provider,
        kind: ScopedKind::Fixed,
        ..limit("shared", 100)
    };
    let mut shard = Shard::new(vec![of_provider], priced());
    let ask = shard.call("a");
    let unheard = Report {
        target: target("t"),
        tenant: tenant("a"),
        principal: principal(),
        priority: priority("p"),
        admission_id: ask.admission_id.clone(),
        attempt: ask.attempt,
        actual: amounts(&[]),
        age: 0,
        labels: model(),
        outcome: CallOutcome::Ok,
        cost: ask.cost.clone(),
        cost_max: amounts(&[]),
        billing: Billing {
            estimated: Some(EstimateCause::Running),
            ..Billing::default()
        },
    };
    shard.apply(0, &[unheard.into()]);
    // By then the target has forgotten the id.
    shard.tick(20 * SECOND);
    let grant = shard.start(20 * SECOND, ask).unwrap();
    shard.apply(20 * SECOND, &[release(grant, 1).into()]);
    let (view, ledger) = (
        shard.state.view(&target("t"), shard.state.now()).unwrap(),
        shard.state.ledger(&target("t"), 0, 9).unwrap(),
    );
    let requests = view.provider_accounts[0]
        .limits
        .iter()
        .find(|it| it.dimension.as_str() == "requests");
    assert_eq!(
        (
            view.accounts.limits[0].used,
            requests.unwrap().used,
            ledger.rows[0].calls
        ),
        (Some(1), 1, 1)
    );
}

#[test]
fn an_adjustments_id_is_its_tenants_own_and_one_from_before_the_upgrade_counts_once() {
    let mut shard = Shard::new(vec![limit("any", 1)], Policy::default());
    let mut policy = priced();
    policy
        .priorities
        .clone_from(&shard.state.policy(&target("t")).unwrap().priorities);
    policy.scoped_limits.push(ScopedLimit {
        overdraft: false,
        ..credit(0)
    });
    shard.state = State::with_rules(Rules::V5);
    shard.apply(0, &[crate::make::put("t", policy)]);
    let pay = |shard: &mut Shard, of| {
        let payment = AdjustTenant {
            target: target("t"),
            tenant: tenant(of),
            id: AdjustmentId::new("INV-1").unwrap(),
            principal: principal(),
            at: 0,
            add: [(LimitName::new("credit").unwrap(), 1)].into(),
            transfer: None,
            labels: Labels::NONE,
        };
        match shard.apply(0, &[payment.into()]).remove(0) {
            Outcome::Admin(AdminOutcome::Tenant(TenantOutcome::Adjusted { is_new })) => {
                Some(is_new)
            }
            _ => None,
        }
    };
    assert_eq!(["a", "b"].map(|it| pay(&mut shard, it)), [Some(true), None]);
    shard.apply(
        0,
        &[weir_admission::Operation::System(SystemOperation::Upgrade(
            Rules::V6,
        ))],
    );
    assert_eq!(
        ["a", "b", "b"].map(|it| pay(&mut shard, it)),
        [Some(false), Some(true), Some(false)]
    );
}
