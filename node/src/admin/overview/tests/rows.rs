//! Tests the entries that the overview and a tenant's summary build for a target.

use crate::admin::overview::OverviewQuery;
use crate::admin::overview::select::Searchable;
use crate::admin::overview::subject::Listed;
use crate::admin::overview::targets::{Refused, Row};
use crate::admin::overview::tenant::Tenant;
use proptest::prelude::*;
use std::cmp::Reverse;
use weir_admission::{
    Admit, AdmitOutcome, Amounts, CallOutcome, DimensionName, GrantId, LabelName, LabelValue,
    Labels, Micros, Operation, Outcome, Principal, PriorityName, PutPolicy, Release, Rules, Stamp,
    State, TargetName, TenantName, WorkerOutcome,
};
use weir_proto::v1::{self as wire, Condition, OverviewOrder};

const SECOND: Micros = 1_000_000;
const WIDE: &str =
    "{ name = 'wide', dimension = 'requests', cap = 1000, per = '1d', enforced_by = 'us' }";
const OWN: &str = "{ name = 'own', dimension = 'requests', cap = 2, per = '10s', each = 'tenant' }";

/// A test fixture with one target that has one priority. Every call that it makes has the label `model`.
struct Gate {
    state: State,
    name: TargetName,
    index: u64,
    now: Stamp,
    row: Option<Row>,
}

impl Gate {
    fn with(keys: &str) -> Gate {
        let file =
            format!("[[target]]\nname = 't'\npriority = [{{ name = 'p', weight = 1 }}]\n{keys}");
        let policy = weir_policy::parse(&file).unwrap().remove(0).policy;
        let mut gate = Gate {
            state: State::with_rules(Rules::NEWEST),
            name: TargetName::new("t").unwrap(),
            index: 0,
            now: Stamp::from_micros(SECOND),
            row: None,
        };
        let put = PutPolicy {
            target: gate.name.clone(),
            principal: Principal::new("ops").unwrap(),
            policy: weir_proto::convert::policy::read(&policy).unwrap(),
            expected_version: None,
            drop_credit: false,
        };
        gate.apply(put.into());
        gate
    }

    fn limited(limits: &[&str]) -> Gate {
        Gate::with(&format!("limit = [{}]", limits.join(", ")))
    }

    fn apply(&mut self, operation: Operation) -> Outcome {
        self.index += 1;
        self.state
            .apply(self.index, self.now, &[operation])
            .remove(0)
    }

    /// Asks for a call that costs this many requests. Returns its grant, or `None` if it is deferred.
    fn ask(&mut self, tenant: &str, requests: u64) -> Option<GrantId> {
        let cost = Amounts::new(vec![(DimensionName::new("requests").unwrap(), requests)]);
        let model = (
            LabelName::new("model").unwrap(),
            LabelValue::new("m").unwrap(),
        );
        let ask = Admit {
            target: self.name.clone(),
            tenant: TenantName::new(tenant).unwrap(),
            principal: Principal::new("app").unwrap(),
            priority: PriorityName::new("p").unwrap(),
            admission_id: self.index.to_string().as_bytes().into(),
            attempt: 1,
            ask: 1,
            cost: cost.unwrap(),
            cost_max: Amounts::default(),
            labels_digest: 0,
            deadline: None,
            dry_run: false,
            wake: false,
            answer_within: 0,
            labels: Labels::new(vec![model]).unwrap(),
            calls: 0,
            routing: None,
            asker: Default::default(),
        };
        let outcome = self.apply(ask.into());
        if let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(it))) = &outcome {
            return it.grant;
        }
        let deferred = matches!(
            outcome,
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(_)))
        );
        assert!(deferred, "{outcome:?}");
        None
    }

    /// Asks for calls of one request for a tenant until one is deferred.
    fn fill(&mut self, tenant: &str) {
        while self.ask(tenant, 1).is_some() {}
    }

    fn release(&mut self, grant: Option<GrantId>, outcome: CallOutcome) {
        let release = Release {
            target: self.name.clone(),
            principal: Principal::new("app").unwrap(),
            grant: grant.unwrap(),
            actual: Amounts::default(),
            outcome,
            sent_late: None,
            response: None,
            prepaid: None,
            billing: weir_admission::Billing::default(),
        };
        self.apply(release.into());
    }

    /// Lets `time` pass, and then builds and returns the target's row of the overview.
    fn after(&mut self, time: Micros) -> wire::TargetSummary {
        self.now = self.now.after(time);
        self.row = Row::of(
            &self.state,
            &self.name,
            self.now,
            self.row.as_ref(),
            false,
            &mut 0,
        );
        self.row.as_ref().unwrap().write(&self.name, true)
    }

    /// Whether the target knows a tenant, according to that tenant's summary. `None` if the summary leaves the target
    /// out.
    fn knows(&self, tenant: &str) -> Option<bool> {
        let tenant = Tenant(TenantName::new(tenant).unwrap());
        let presence = tenant.presence(&self.state, &self.name, self.now, &mut 0);
        presence.map(|it| it.is_known)
    }
}

#[test]
fn a_target_passes_through_all_conditions() {
    let mut gate = Gate::limited(&[WIDE]);
    assert_eq!(gate.after(0).condition(), Condition::Idle);
    let grant = gate.ask("a", 949);
    let row = gate.after(SECOND);
    assert_eq!((row.condition(), row.running), (Condition::Active, 1));
    gate.release(grant, CallOutcome::Ok);
    let grant = gate.ask("a", 1);
    assert_eq!(gate.after(SECOND).condition(), Condition::AtCap);
    let retry_after = 5 * SECOND;
    gate.release(grant, CallOutcome::Throttled { retry_after });
    let row = gate.after(SECOND);
    assert_eq!(
        (row.condition(), row.held_for_us),
        (Condition::Held, 4 * SECOND)
    );
    assert_eq!(gate.after(5 * SECOND).condition(), Condition::Throttled);
    gate.after(30 * SECOND);
    assert_eq!(gate.after(31 * SECOND).condition(), Condition::AtCap);
}

#[test]
fn calls_that_wait_for_their_own_limit_are_no_shortage() {
    let mut gate = Gate::limited(&[WIDE, OWN]);
    gate.after(0);
    gate.fill("a");
    let row = gate.after(SECOND);
    assert_eq!((row.condition(), row.waiting), (Condition::Active, 1));
    let (tenant, state) = (Tenant(TenantName::new("a").unwrap()), &gate.state);
    let presence = tenant.presence(state, &gate.name, gate.now, &mut 0);
    let own = tenant.row(state, &gate.name, gate.now, &presence.unwrap(), true);
    let queue = wire::TenantQueue {
        priority: "p".into(),
        waiting: 0,
        blocked: 1,
        running: 2,
    };
    assert_eq!(own.unwrap().queues, [queue]);
    // By now the tenant's account has room, so its call moves to the target's queue, where it waits only for its
    // caller.
    gate.now = gate.now.after(9 * SECOND + 1000);
    gate.ask("b", 1);
    assert_eq!(gate.state.view(&gate.name, gate.now).unwrap().waiting, 1);
    assert_eq!(gate.after(0).condition(), Condition::Active);
}

#[test]
fn a_paced_limit_is_reached_long_before_it_is_full() {
    let paced = "name = 'paced', dimension = 'requests', cap = 100, per = '1h', enforced_by = 'us'";
    let (plain, scoped) = (
        format!("{{ {paced} }}"),
        format!("{{ {paced}, only = {{ model = ['m'] }} }}"),
    );
    let own = OWN.replace("cap = 2", "cap = 500");
    for (keys, name) in [
        (format!("limit = [{plain}]"), "paced"),
        (format!("limit = [{plain}, {own}]"), "paced"),
        (format!("limit = [{scoped}]"), "paced"),
        (format!("limit = [{WIDE}, {scoped}, {own}]"), "paced"),
        (
            format!("provider = 'openai'\nlimit = [{own}]"),
            "provider:requests",
        ),
    ] {
        let mut gate = Gate::with(&keys);
        gate.after(0);
        gate.fill("a");
        let row = gate.after(0);
        assert_eq!(
            (row.condition(), row.waiting),
            (Condition::AtCap, 1),
            "{keys}"
        );
        let fullest = row.fullest.unwrap();
        assert_eq!(fullest.name, name);
        assert!(fullest.used < fullest.cap / 2, "{fullest:?}");
        assert_eq!(fullest.models == ["m"], name != "paced");
    }
}

#[test]
fn limits_that_hold_nobody_are_not_the_fullest() {
    let trial = "{ name = 'trial', dimension = 'requests', cap = 1, per = '1d', enforce = false, enforced_by = 'us' }";
    let closed = "{ name = 'closed', dimension = 'requests', cap = 0, per = '1d', only = { model = ['x'] }, enforced_by = 'us' }";
    let mut gate = Gate::limited(&[closed, trial, WIDE]);
    gate.ask("a", 1);
    let row = gate.after(0);
    assert_eq!(row.condition(), Condition::Active);
    assert_eq!(row.fullest.unwrap().name, "wide");
}

#[test]
fn a_tenant_is_known_by_its_calls_or_by_the_policy_in_any_spelling() {
    let mut gate = Gate::with(&format!(
        "tenant_weights = {{ heavy = 5 }}\nlimit = [{WIDE}]"
    ));
    gate.ask("caller", 1);
    let known = ["heavy", "caller", "stranger"].map(|it| gate.knows(it));
    assert_eq!(known, [Some(true), Some(true), None]);

    let own = OWN.replace(" }", ", caps = { capped = 9 } }");
    let gate = Gate::with(&format!(
        "tiers = {{ gold = ['caf\u{e9}'] }}\nlimit = [{own}]"
    ));
    let known = ["cafe\u{301}", "capped", "stranger"].map(|it| gate.knows(it));
    assert_eq!(known, [Some(true), Some(true), Some(false)]);
}

/// Builds a row for each pair of a use and whether a further call asks. The figures have few different values, so the
/// rows have many ties.
fn listed(kinds: &[(u64, bool)]) -> Vec<Listed<Row>> {
    let row = |(at, &(used, waits)): (usize, &(u64, bool))| {
        let mut gate = Gate::limited(&[&WIDE.replace("1000", "3")]);
        (0..used).for_each(|_| assert!(gate.ask("a", 1).is_some()));
        waits.then(|| gate.ask("a", 3));
        gate.after(0);
        let name = TargetName::new(&format!("t{}", at * 37 % 101)).unwrap();
        let (name, entry) = (Searchable::new(name), gate.row.unwrap());
        Listed { name, entry }
    };
    kinds.iter().enumerate().map(row).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_page_is_that_of_a_naive_sort(
        kinds in prop::collection::vec((0..=3u64, any::<bool>()), 0..16),
        search in "T?[1-3]?",
        (condition, order) in (prop_oneof![Just(0), 3..=5i32], 0..=5i32),
        (offset, page_size) in (0..4u32, 1..12u32),
    ) {
        let request = wire::ReadOverviewRequest { search, condition, order, offset, page_size, part: None };
        let (rows, query) = (listed(&kinds), OverviewQuery::read(&request).unwrap());
        let denied = |name: &str| name.bytes().map(u64::from).sum::<u64>() % 3;
        let refused = |it: &Listed<Row>| Refused { tenants: 1, denied: denied(it.name.target().as_str()) };
        let answer = query.select(rows.iter(), true, refused);

        let mut naive = Vec::from_iter(rows.iter().map(|it| it.entry.write(it.name.target(), true)));
        naive.iter_mut().for_each(|it| (it.refused_tenants, it.denied) = (1, denied(&it.name)));
        naive.retain(|it| it.name.contains(&request.search.to_lowercase()));
        let totals = answer.totals.unwrap();
        prop_assert_eq!(totals.targets, naive.len() as u64);
        prop_assert_eq!(totals.at_cap + totals.active + totals.idle, totals.targets);
        prop_assert_eq!(totals.waiting, naive.iter().map(|it| it.waiting).sum::<u64>());
        naive.retain(|it| condition == 0 || it.condition == condition);
        prop_assert_eq!(answer.matching, naive.len() as u64);
        naive.sort_by_key(|it| it.name.clone());
        let used = |it: &wire::TargetSummary| Reverse(it.fullest.as_ref().unwrap().used);
        match request.order() {
            OverviewOrder::Unspecified => naive.sort_by_key(|it| (it.condition, used(it))),
            OverviewOrder::Use => naive.sort_by_key(used),
            OverviewOrder::Waiting => naive.sort_by_key(|it| Reverse(it.waiting)),
            OverviewOrder::Refused => naive.sort_by_key(|it| Reverse(it.denied)),
            OverviewOrder::Name | OverviewOrder::Spend => {}
        }
        prop_assert!(naive.is_sorted_by(|one, next| query.compare(one, next).is_lt()));
        let page = naive.into_iter().skip(offset as usize).take(page_size as usize);
        prop_assert_eq!(answer.targets, Vec::from_iter(page));
    }
}
