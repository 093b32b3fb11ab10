//! Generates random histories of operations that interact: few targets, tenants and ids, and waits that end
//! at, just before or just after times at which something changes.
//!
//! A [`History`] is symbolic ("release the third newest grant", "wait until 1 us before the next deadline"),
//! so it stays meaningful when proptest shrinks it. A [`Driver`] turns it into operations, using what a fleet
//! of clients would know from the answers so far.

mod accounts;
mod bills;
mod describe;
mod driver;
mod policies;
mod prepaid;
mod renewals;

pub(crate) use accounts::{LABELLED_IDS, labels};
pub(crate) use describe::describe;
pub(crate) use driver::{Driver, Entry, target};
pub(crate) use policies::{Scope, policy, tenant};
pub(crate) use prepaid::prepaid_history;

use proptest::prelude::*;
use std::fmt;
use weir_admission::{Billing, Blocks, Policy, ProviderCounts, State};

/// Numbers of targets, tenants per target, and ids per tenant.
pub(crate) const TARGETS: usize = 2;
pub(crate) const TENANTS: usize = 3;
pub(crate) const IDS: usize = 4;

/// Policies, and the steps that use them.
#[derive(Clone)]
pub(crate) struct History {
    pub(crate) policies: Vec<Policy>,
    pub(crate) steps: Vec<Step>,
}

/// One step per line. Failing tests print the resulting operations.
impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "a history of {} policies and", self.policies.len())?;
        let steps = self.steps.iter();
        steps
            .map(|step| format!("{step:?}"))
            .try_for_each(|step| writeln!(f, "{step}"))
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Step {
    Wait(Wait),
    /// One log entry.
    Batch(Vec<Act>),
}

#[derive(Clone, Debug)]
pub(crate) enum Wait {
    For(u64),
    /// To the n-th next time at which something changes, plus an offset.
    To(usize, i64),
}

impl History {
    /// Takes out what rules 4 refuse.
    pub(crate) fn fit_rules_4(&mut self) {
        self.policies.iter_mut().for_each(bills::take_out_keys);
    }

    /// Takes out what rules 3 refuse.
    pub(crate) fn fit_rules_3(&mut self) {
        self.fit_rules_4();
        for priority in self.policies.iter_mut().flat_map(|it| &mut it.priorities) {
            (priority.strict, priority.starvation_limit) = (false, None);
        }
    }

    /// Takes out what rules 2 refuse.
    pub(crate) fn fit_rules_2(&mut self) {
        self.fit_rules_3();
        for policy in &mut self.policies {
            (policy.blocks, policy.alone_for) = (Blocks::On, 0);
        }
        for step in &mut self.steps {
            if let Step::Batch(acts) = step {
                acts.retain(|act| !matches!(act, Act::Renew(_)));
            }
        }
    }

    /// Takes out what rules 1 refuse.
    pub(crate) fn fit_rules_1(&mut self) {
        self.fit_rules_2();
        for policy in &mut self.policies {
            policy.hold_max = None;
            for limit in &mut policy.limits {
                limit.provider_counts = ProviderCounts::Use;
            }
        }
    }

    /// Runs the history on a new state.
    pub(crate) fn run(&self) -> (Vec<Entry>, State) {
        let (mut driver, first) = Driver::start(self);
        let mut entries = vec![first];
        entries.extend(self.steps.iter().filter_map(|step| driver.step(step)));
        (entries, driver.state)
    }
}

/// A call of the fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CallRef {
    pub(crate) target: usize,
    pub(crate) tenant: usize,
    pub(crate) id: usize,
}

/// The attempt and ask that an operation names.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Which {
    /// The next ask of the newest attempt.
    Next,
    /// The last ask again.
    Same,
    /// The last ask number plus an offset.
    Off(i8),
    /// The first ask of a new attempt.
    Fresh,
    /// The last ask of an earlier attempt.
    Old(usize),
}

#[derive(Clone, Debug)]
pub(crate) enum Act {
    Ask {
        call: CallRef,
        which: Which,
        cost: Cost,
        /// Milliseconds from now.
        deadline: Option<u64>,
        /// The reply window that it wants, or 0.
        within: u64,
        dry: bool,
        stranger: bool,
    },
    Release {
        /// Counted backwards from the newest grant.
        grant: usize,
        end: End,
        stranger: bool,
    },
    /// An ask for this many calls. If its call is new, that is a small one.
    Prepay(u32, Box<Act>),
    Step {
        /// Counted backwards from the newest grant of such an ask.
        grant: usize,
        progress: prepaid::Progress,
        end: End,
    },
    Cancel {
        call: CallRef,
        which: Which,
        stranger: bool,
    },
    Unwake {
        call: CallRef,
        which: Which,
        stranger: bool,
    },
    /// A leader was elected this many microseconds ago.
    UnwakeInherited {
        target: usize,
        age: u64,
    },
    Extend {
        grant: usize,
        late: Option<u64>,
    },
    Report {
        call: CallRef,
        which: Which,
        cost: Cost,
        age: u64,
        /// `None` for one that tells only its use.
        end: Option<End>,
    },
    Put {
        target: usize,
        policy: usize,
        expect: Option<u64>,
    },
    Renew(renewals::Renewal),
    Chore(accounts::Chore),
    /// The n-th of the deferred callers, by when they are due, asks again.
    Return(usize),
    Resume {
        target: usize,
    },
    Delete {
        target: usize,
        expect: Option<u64>,
    },
}

/// The cost of a call. Repeated asks keep the first cost, unless `differs`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost {
    /// In 1/16 of the smallest cap.
    pub(crate) sixteenths: [u64; 2],
    /// Distance of the upper bound, in 1/32 of the cap.
    pub(crate) span: u64,
    pub(crate) priority: usize,
    pub(crate) differs: bool,
}

/// How a call ends: the actual use in quarters of the charge (`None` reports nothing), and the outcome.
#[derive(Clone, Copy, Debug)]
pub(crate) struct End {
    pub(crate) quarters: Option<u64>,
    pub(crate) how: How,
    /// How late it was sent, if it says.
    pub(crate) late: Option<u64>,
    /// True if it reports nothing of its tokens.
    pub(crate) omits_tokens: bool,
    pub(crate) billing: Billing,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum How {
    Ok,
    Failed,
    NotSent,
    /// Retry-After in milliseconds.
    Throttled(u64),
}

/// `PROPTEST_CASES` cases, or `usual` if it is not set.
pub(crate) fn cases(usual: u32) -> ProptestConfig {
    let usual = ProptestConfig {
        failure_persistence: None,
        cases: usual,
        ..ProptestConfig::default()
    };
    match std::env::var("PROPTEST_CASES").map(|cases| cases.parse()) {
        Ok(Ok(cases)) => ProptestConfig { cases, ..usual },
        Ok(Err(_)) | Err(_) => usual,
    }
}

/// A history with or without accounts and prepaid grants.
pub(crate) fn any_history(steps: usize) -> impl Strategy<Value = History> {
    prop_oneof![
        history(Scope::Everything, steps),
        history(Scope::Accounts, steps / 2),
        prepaid_history(Scope::Everything, steps / 2),
        prepaid_history(Scope::Accounts, steps / 3),
    ]
}

pub(crate) fn history(scope: Scope, steps: usize) -> impl Strategy<Value = History> {
    let policies = prop::collection::vec(policy(scope), 1..4);
    let steps = prop::collection::vec(step(scope), 1..steps);
    (policies, steps).prop_map(move |(mut policies, steps)| {
        if let (Scope::Exact, Some((first, others))) = (scope, policies.split_first_mut()) {
            for other in others {
                other.limits.clone_from(&first.limits);
            }
        }
        if let (Scope::SteadyAccounts, Some((first, others))) = (scope, policies.split_first_mut())
        {
            accounts::inherit_from_renamed(first);
            others
                .iter_mut()
                .for_each(|other| accounts::count_like(other, first));
        }
        History { policies, steps }
    })
}

fn step(scope: Scope) -> impl Strategy<Value = Step> {
    // Account queues fill only if many calls come before the first lapse.
    let most = if scope.has_accounts() { 9 } else { 4 };
    prop_oneof![
        2 => wait().prop_map(Step::Wait),
        3 => prop::collection::vec(act(scope), 0..most).prop_map(Step::Batch),
    ]
}

fn wait() -> impl Strategy<Value = Wait> {
    const MS: u64 = 1_000;
    const S: u64 = 1_000_000;
    const TWO_DAYS: u64 = 48 * 3_600 * S;
    prop_oneof![
        2 => (0..4u64).prop_map(Wait::For),
        2 => (0..60 * MS).prop_map(Wait::For),
        2 => (0..3 * S).prop_map(Wait::For),
        1 => prop::sample::select(vec![10 * S, 15 * S, 60 * S, 200 * S, 600 * S, 600 * S, 4_000 * S, TWO_DAYS - 1, TWO_DAYS])
            .prop_map(Wait::For),
        8 => (0..4usize, -1..=1i64).prop_map(|(nth, off)| Wait::To(nth, off)),
        2 => (0..40usize, -1..=1i64).prop_map(|(nth, off)| Wait::To(nth, off)),
    ]
}

fn call(scope: Scope) -> impl Strategy<Value = CallRef> {
    // Most operations go to the first target.
    let target = prop_oneof![4 => Just(0), 1 => 0..TARGETS];
    let ids = if scope.has_accounts() {
        LABELLED_IDS
    } else {
        IDS
    };
    (target, 0..TENANTS, 0..ids).prop_map(|(target, tenant, id)| CallRef { target, tenant, id })
}

fn which() -> impl Strategy<Value = Which> {
    prop_oneof![
        8 => Just(Which::Next),
        2 => Just(Which::Same),
        1 => prop::sample::select(vec![-2i8, -1, 2, 3]).prop_map(Which::Off),
        2 => Just(Which::Fresh),
        2 => (1..10usize).prop_map(Which::Old),
    ]
}

fn cost() -> impl Strategy<Value = Cost> {
    let part = prop_oneof![4 => 0..5u64, 2 => 4..17u64, 1 => 16..20u64];
    let span = prop_oneof![2 => Just(0u64), 1 => 1..40u64];
    (
        [part.clone(), part],
        span,
        0..4usize,
        prop::bool::weighted(0.05),
    )
        .prop_map(|(sixteenths, span, priority, differs)| Cost {
            sixteenths,
            span,
            priority,
            differs,
        })
}

fn end() -> impl Strategy<Value = End> {
    let how = prop_oneof![
        6 => Just(How::Ok),
        1 => Just(How::Failed),
        2 => Just(How::NotSent),
        1 => prop::sample::select(vec![0, 1, 500, 20_000, 700_000, 9_000_000]).prop_map(How::Throttled),
    ];
    let quarters = prop_oneof![1 => Just(None), 2 => (0..7u64).prop_map(Some)];
    let told = (prop::bool::weighted(0.15), bills::billing());
    (quarters, how, late(), told).prop_map(|(quarters, how, late, (omits_tokens, billing))| End {
        quarters,
        how,
        late,
        omits_tokens,
        billing,
    })
}

/// None, or a time around the usual reply windows and their bounds.
fn late() -> impl Strategy<Value = Option<u64>> {
    prop::option::of(prop_oneof![3 => 1..30_000u64, 3 => 1..600_000u64, 1 => 1..20_000_000u64])
}

fn rarely() -> impl Strategy<Value = bool> {
    prop::bool::weighted(0.03)
}

fn ask(scope: Scope) -> impl Strategy<Value = Act> {
    let deadline =
        prop_oneof![3 => Just(None), 1 => prop_oneof![Just(0), 0..100_000u64].prop_map(Some)];
    (
        call(scope),
        which(),
        cost(),
        deadline,
        late(),
        prop::bool::weighted(0.1),
        rarely(),
    )
        .prop_map(
            |(call, which, cost, deadline, within, dry, stranger)| Act::Ask {
                within: within.unwrap_or(0),
                call,
                which,
                cost,
                deadline,
                dry,
                stranger,
            },
        )
}

fn report(scope: Scope) -> impl Strategy<Value = Act> {
    let age = prop_oneof![Just(0), 0..2_000_000u64, 0..700_000_000u64];
    // Reports go mostly to few calls, so that one corrects another.
    let call = (call(scope), any::<bool>()).prop_map(|(call, is_rare)| match is_rare {
        true => call,
        false => CallRef {
            tenant: 0,
            id: call.id % 3,
            ..call
        },
    });
    let end = prop::option::weighted(0.7, end());
    (call, which(), cost(), age, end).prop_map(|(call, which, cost, age, end)| Act::Report {
        call,
        which,
        cost,
        age,
        end,
    })
}

fn act(scope: Scope) -> BoxedStrategy<Act> {
    let call = || call(scope);
    let ask = ask(scope);
    let release = (0..8usize, end(), rarely()).prop_map(|(grant, end, stranger)| Act::Release {
        grant,
        end,
        stranger,
    });
    let cancel = (call(), which(), rarely()).prop_map(|(call, which, stranger)| Act::Cancel {
        call,
        which,
        stranger,
    });
    let unwake = (call(), which(), rarely()).prop_map(|(call, which, stranger)| Act::Unwake {
        call,
        which,
        stranger,
    });
    let age = prop_oneof![0..2u64, 0..2_000_000u64];
    let inherited =
        (0..TARGETS, age).prop_map(|(target, age)| Act::UnwakeInherited { target, age });
    let unwake = prop_oneof![2 => unwake, 1 => inherited];
    let extend = (0..8usize, late()).prop_map(|(grant, late)| Act::Extend { grant, late });
    let report = report(scope);
    let expect = || prop_oneof![4 => Just(None), 1 => (0..4u64).prop_map(Some)];
    let put = (0..TARGETS, 0..4usize, expect()).prop_map(|(target, policy, expect)| Act::Put {
        target,
        policy,
        expect,
    });
    let delete = (0..TARGETS, expect()).prop_map(|(target, expect)| Act::Delete { target, expect });
    let resume = (0..TARGETS).prop_map(|target| Act::Resume { target });
    match scope {
        Scope::Everything => prop_oneof![
            30 => ask, 10 => release, 3 => cancel, 3 => unwake, 1 => extend, 3 => report, 2 => put,
            1 => delete, 1 => resume, 8 => renewals::renewal().prop_map(Act::Renew)
        ]
        .boxed(),
        Scope::Accounts | Scope::SteadyAccounts => prop_oneof![
            60 => ask, 20 => release, 4 => cancel, 3 => unwake, 6 => extend, 10 => report, 4 => put,
            1 => if scope == Scope::Accounts { delete.boxed() } else { accounts::chore().boxed() }, 1 => resume, 12 => accounts::chore(),
            20 => (0..3usize).prop_map(Act::Return)
        ]
        .boxed(),
        Scope::Exact => prop_oneof![
            30 => ask, 10 => release, 3 => cancel, 3 => unwake, 1 => extend, 1 => put, 1 => delete
        ]
        .boxed(),
    }
}
