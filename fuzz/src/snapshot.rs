//! Snapshots: files, and the states in them.
//!
//! Decoding never panics and uses memory in proportion to the input. A decoded state is consistent and encodes to
//! the same bytes, and no operation on it panics.

use crate::apply::read_tenants;
use crate::kind;
use crate::memory::{self, Memory};
use bytes::Bytes;
use weir_admission::limits::UPSTREAMS_PER_ASK_MAX;
use weir_admission::{
    AdjustTenant, AdjustmentId, AdminOperation, Admit, Amounts, AskName, Billing, Calendar,
    CallOutcome, Clearing, DeletePolicy, Delivered, DimensionName, EstimateCause, Extend, GrantId,
    Labels, Operation, Policy, Principal, PutPolicy, Release, Report, ResetLimit, Response,
    Routing, Stamp, State, SystemOperation, TakeLedger, TargetName, TargetView, TenantName,
    Transfer, UpdateTenant, WalkTenant, WorkerOperation,
};
use weir_raft::seam;

/// The type of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An encoded state.
    State,
    /// A snapshot file.
    File,
    /// A meta, prefixed with its length in one byte, and a state, to be made into a file.
    Body,
}

/// Every kind, at the index that selects it.
pub const KINDS: [Kind; 3] = [Kind::State, Kind::File, Kind::Body];

/// Memory for a state: small items such as window buckets and names have their own allocations, and the tree of a
/// line is allocated in nodes.
const MEMORY: Memory = Memory {
    each: 256,
    base: memory::SERDE_BASE,
};
/// Number of targets to test per state.
const TARGETS_TRIED: usize = 3;
/// Number of log indices to try as grants.
const GRANTS_TRIED: u64 = 24;
/// Number of rows to take from a ledger.
const ROWS_TAKEN: usize = 2;

/// Runs an input.
///
/// # Panics
/// A property of this module is violated.
pub fn run(bytes: &[u8]) {
    let Some((kind, bytes)) = kind(&KINDS, bytes) else {
        return;
    };
    match kind {
        Kind::State => state(bytes),
        Kind::File => file(bytes.to_vec()),
        Kind::Body => {
            let Some((length, rest)) = bytes.split_first() else {
                return;
            };
            let (meta, state) = rest.split_at(usize::from(*length).min(rest.len()));
            file(seam::file_of(meta, state).expect("a short meta"));
        }
    }
}

fn file(bytes: Vec<u8>) {
    let length = bytes.len();
    let read = MEMORY.bounds(length, || seam::read_file(Bytes::from(bytes)));
    let Ok(loaded) = read else { return };
    let meta = seam::meta_of(&loaded).expect("what was read can be written");
    let again = seam::file_of(&meta, &loaded.state).expect("what was read can be written");
    let again = seam::read_file(Bytes::from(again)).expect("what was written reads back");
    assert_eq!(again, loaded);
    state(&loaded.state);
}

fn state(bytes: &[u8]) {
    let read = MEMORY.bounds(bytes.len(), || State::decode(bytes));
    let mut state = match read {
        Ok(state) => state,
        Err(error) => {
            assert!(error.offset <= bytes.len() && !error.expected.is_empty());
            return;
        }
    };
    assert_eq!(state.check(), Ok(()), "a state that is read is sound");
    assert!(state.encode() == bytes, "it is written as it was read");
    let names: Vec<_> = state.target_names().take(TARGETS_TRIED).cloned().collect();
    let now = state.now();
    for name in &names {
        read_target(&state, name, now);
    }
    let mut index = u64::from(u32::MAX);
    for later in [0, 1, 1_000_000, 61_000_000, 3_600_000_000, u64::MAX] {
        for name in &names {
            let batch = operations(&state, name);
            index += 1;
            state.apply(index, now.after(later), &batch);
            read_target(&state, name, now);
        }
    }
    let _ = state.digest();
}

fn read_target(state: &State, name: &TargetName, now: Stamp) {
    let _ = (state.versions(name, state.now()), read_tenants(state, name));
    for later in [0, 1_000_000, u64::MAX] {
        let _ = state.near(name, now.after(later), usize::MAX);
    }
    if let Some(view) = state.view(name, state.now())
        && let Some(admit) = asks(&view).first()
    {
        let _ = state.explain(admit);
        let _ = state.quota(name, &admit.tenant, None, &admit.labels, state.now());
    }
}

fn principal() -> Principal {
    Principal::new("anonymous").expect("a name")
}

/// One unit of every dimension, and as many as the caps allow.
fn costs(policy: &Policy) -> [Amounts; 2] {
    let plain = policy
        .limits
        .iter()
        .map(|it| (it.dimension.clone(), it.cap));
    let scoped = policy
        .scoped_limits
        .iter()
        .map(|it| (it.dimension.clone(), it.cap));
    let followed = policy.followed_limits();
    let followed = followed.map(|it| (it.dimension.clone(), it.cap.or(it.start_cap).unwrap_or(1)));
    let mut caps: Vec<_> = plain.chain(scoped).chain(followed).collect();
    // Callers cannot name money where it has prices.
    caps.retain(|(name, _)| !policy.has_prices() || name.as_str() != DimensionName::MICRO_USD);
    caps.sort();
    caps.dedup_by(|later, first| later.0 == first.0);
    let ones = caps.iter().map(|(name, _)| (name.clone(), 1)).collect();
    [ones, caps].map(|list| Amounts::new(list).unwrap_or_default())
}

/// A value that has a price, or else one that a limit selects.
fn labels(policy: &Policy) -> Labels {
    let of_upstreams = policy.upstreams.iter().flat_map(|it| &it.prices);
    let prices = policy.prices.iter().chain(of_upstreams);
    let priced = prices.filter_map(|(label, values)| Some((label, values.keys().next()?)));
    let selectors = policy.scoped_limits.iter().filter_map(|it| it.selector());
    let selected = selectors.filter_map(|(label, values)| Some((label, values.first()?)));
    let first = priced.chain(selected).take(1);
    Labels::new(
        first
            .map(|(label, value)| (label.clone(), value.clone()))
            .collect(),
    )
    .expect("one label")
}

/// Lists as many upstreams as an ask can; `None` if there are none, or the labels do not allow it.
fn routing(policy: &Policy, affinity: u64) -> Option<Box<Routing>> {
    let listed = policy.upstreams.iter().take(UPSTREAMS_PER_ASK_MAX);
    let routing = Routing {
        upstreams: listed.map(|it| it.name.clone()).collect(),
        affinity,
        ..Routing::default()
    };
    let is_valid = routing.violation(&labels(policy)).is_none();
    is_valid.then(|| Box::new(routing))
}

/// Asks with both costs, exact and bounded, in each priority. They are routed if they can be.
fn asks(view: &TargetView) -> Vec<Admit> {
    let [one, most] = costs(&view.policy);
    let mut asks = Vec::new();
    for priority in &view.policy.priorities {
        for (id, cost, cost_max) in [
            (b'a', &one, &Amounts::default()),
            (b'b', &most, &Amounts::default()),
            (b'c', &one, &most),
        ] {
            asks.push(Admit {
                target: view.name.clone(),
                tenant: TenantName::new("t").expect("a name"),
                principal: principal(),
                priority: priority.name.clone(),
                admission_id: Box::from([id]),
                attempt: 1,
                ask: 1,
                cost: cost.clone(),
                cost_max: cost_max.clone(),
                labels_digest: 0,
                deadline: None,
                dry_run: false,
                wake: false,
                answer_within: 0,
                labels: labels(&view.policy),
                calls: 0,
                routing: routing(&view.policy, (id - b'a').into()),
                asker: Default::default(),
            });
        }
    }
    asks
}

/// Every kind of operation on a target.
fn operations(state: &State, name: &TargetName) -> Vec<Operation> {
    let Some(view) = state.view(name, state.now()) else {
        return Vec::new();
    };
    let [_, most] = costs(&view.policy);
    let mut batch = Vec::new();
    for (number, admit) in (1..).zip(asks(&view)) {
        batch.push(Operation::Worker(WorkerOperation::Cancel(Box::new(
            AskName {
                target: name.clone(),
                tenant: admit.tenant.clone(),
                principal: principal(),
                admission_id: admit.admission_id.clone(),
                attempt: number,
                ask: 1,
            },
        ))));
        batch.push(Operation::from(Report {
            target: name.clone(),
            tenant: admit.tenant.clone(),
            principal: principal(),
            priority: admit.priority.clone(),
            admission_id: Box::from([b'r']),
            attempt: number,
            actual: most.clone(),
            age: 1_000_000,
            labels: admit.labels.clone(),
            outcome: CallOutcome::Ok,
            cost: admit.cost.clone(),
            cost_max: admit.cost_max.clone(),
            billing: Billing {
                estimated: (number % 2 == 0).then_some(EstimateCause::Running),
                ..Billing::default()
            },
        }));
        batch.push(Operation::from(admit));
    }
    batch.extend(on_grants(&view));
    batch.extend(on_accounts(state, &view));
    batch.extend(on_credit(state, &view));
    batch.extend(replaced(&view));
    batch
}

/// Extends and releases the first grants, with every outcome.
fn on_grants(view: &TargetView) -> Vec<Operation> {
    let (name, [_, most]) = (&view.name, costs(&view.policy));
    let mut batch = Vec::new();
    for index in 1..=GRANTS_TRIED {
        let grant = GrantId { index, offset: 0 };
        batch.push(Operation::from(Extend {
            target: name.clone(),
            principal: principal(),
            grant,
            sent_late: None,
        }));
        let outcome = match index % 4 {
            0 => CallOutcome::NotSent,
            1 => CallOutcome::Throttled {
                retry_after: 1_000_000,
            },
            2 => CallOutcome::Failed,
            _ => CallOutcome::Ok,
        };
        batch.push(Operation::from(Release {
            target: name.clone(),
            principal: principal(),
            grant,
            actual: most.clone(),
            outcome,
            sent_late: None,
            response: (index % 3 == 0).then(|| {
                Box::new(Response {
                    counted: most.clone(),
                    is_fault: index % 2 == 0,
                    ..Response::default()
                })
            }),
            prepaid: None,
            billing: Billing {
                price: (index % 5 == 0).then_some(u64::MAX),
                ..Billing::default()
            },
        }));
    }
    batch
}

/// Sets the clock, changes a tenant's terms, and takes the first rows of the ledger.
fn on_accounts(state: &State, view: &TargetView) -> Vec<Operation> {
    let own = view
        .policy
        .scoped_limits
        .iter()
        .filter(|it| it.each.is_some());
    let update = UpdateTenant {
        tier: Some(view.policy.tiers.keys().next().cloned()),
        caps: own.map(|it| (it.name.clone(), Some(it.cap / 2))).collect(),
        reset_all: true,
        labels: labels(&view.policy),
        billing_day: state.rules().sells_credit().then_some(Some(17)),
        ..UpdateTenant::new(view.name.clone(), TenantName::new("t").expect("a name"))
    };
    let take = state
        .ledger(&view.name, 0, ROWS_TAKEN)
        .map(|page| TakeLedger {
            target: view.name.clone(),
            number: page.takes.saturating_add(1),
            rows: page.rows,
        });
    let calendar = Calendar {
        wall: state.now().as_micros(),
        ends_downtime: true,
        ..Calendar::default()
    };
    let mut batch = vec![
        Operation::System(SystemOperation::Tick),
        Operation::from(calendar),
        Operation::from(update),
    ];
    batch.extend(take.map(Operation::from));
    batch
}

/// Delivers the notices that are due, adjusts and resets each limit, and then resets and deletes a tenant.
fn on_credit(state: &State, view: &TargetView) -> Vec<Operation> {
    let (target, tenant) = (&view.name, TenantName::new("t").expect("a name"));
    let (_, due) = read_tenants(state, target);
    let mut batch = vec![Operation::from(Delivered {
        target: target.clone(),
        notices: due.iter().map(|it| it.key).collect(),
    })];
    for (number, limit) in view.policy.scoped_limits.iter().enumerate() {
        let id = format!("{}-{number}", state.now().as_micros());
        batch.push(Operation::from(AdjustTenant {
            target: target.clone(),
            tenant: tenant.clone(),
            id: AdjustmentId::new(&id).expect("a name"),
            principal: principal(),
            at: 0,
            add: [(limit.name.clone(), [9, -9][number % 2])].into(),
            transfer: Some([Transfer::Refund(7), Transfer::Charge(7)][number % 2]),
            labels: labels(&view.policy),
        }));
        batch.push(Operation::from(ResetLimit {
            target: target.clone(),
            limit: limit.name.clone(),
        }));
    }
    let reset = Clearing::Reset {
        limits: Default::default(),
        all: true,
    };
    for clearing in [reset, Clearing::Delete { drop_credit: true }] {
        batch.push(Operation::from(WalkTenant {
            target: target.clone(),
            tenant: tenant.clone(),
            clearing: Some(clearing),
            from: 0,
        }));
    }
    batch
}

/// Replaces the policy, deletes it, and puts it again.
fn replaced(view: &TargetView) -> Vec<Operation> {
    let put = |policy: Policy| {
        Operation::from(PutPolicy {
            target: view.name.clone(),
            principal: principal(),
            policy,
            expected_version: None,
            drop_credit: true,
        })
    };
    let mut other = view.policy.clone();
    other.limits.truncate(1);
    other.scoped_limits.reverse();
    other.scoped_limits.pop();
    other.upstreams.reverse();
    other.upstreams.truncate(2);
    other.priorities.reverse();
    other.priorities.sort_by_key(|it| !it.strict);
    for limit in &mut other.limits {
        limit.cap = limit.cap / 2 + 1;
    }
    let delete = DeletePolicy {
        target: view.name.clone(),
        expected_version: None,
        drop_credit: true,
    };
    vec![
        put(other),
        Operation::Admin(AdminOperation::DeletePolicy(delete)),
        put(view.policy.clone()),
    ]
}
