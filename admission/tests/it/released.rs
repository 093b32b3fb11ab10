//! Released rules replay unchanged: long logs must give the answers and the bytes that they gave at their release.
//!
//! The logs come from a generator of their own, which must never change. The histories of the other tests grow with each
//! feature. `UPDATE_GOLDENFILES=1` writes the digests of a version that has none yet.

mod accounts;
mod credit;
mod tenants;

use crate::make::{self, amounts, limit, principal, priority, target, tenant};
use std::collections::BTreeMap;
use std::fmt::Write;
use weir_admission::{
    Admit, AdmitOutcome, AskName, CallOutcome, EnforcedBy, GrantId, Kind, Limit, Operation,
    Outcome, Policy, Rejected, Release, Renew, Report, Rules, Stamp, State, SystemOperation,
    WorkerOperation, WorkerOutcome,
};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures");
const MS: u64 = 1_000;
const SECOND: u64 = 1_000_000;
const LOGS: u64 = 12;
const ENTRIES: u64 = 1_200;
const PRIORITIES: [(&str, u32); 3] = [("high", 5), ("mid", 3), ("low", 1)];

/// Callers that sleep, oversleep and die, a branch that falls silent, and an operator who changes the policy.
struct Fleet {
    state: State,
    random: u64,
    now: u64,
    /// The mean time between new calls.
    gap: u64,
    /// What is sent later, by its time and the entry that caused it.
    planned: BTreeMap<(u64, u64), Operation>,
    renewals: u64,
    /// FNV-1a of all answers, and of the state from time to time.
    digest: u64,
}

impl Fleet {
    fn new(rules: Rules, log: u64) -> Fleet {
        Fleet {
            state: State::with_rules(rules),
            random: log,
            now: 0,
            gap: [50 * MS, 200 * MS, SECOND][log as usize % 3],
            planned: BTreeMap::new(),
            renewals: 0,
            digest: 0xcbf2_9ce4_8422_2325,
        }
    }

    /// SplitMix64.
    fn below(&mut self, end: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % end
    }

    fn pick<T: Copy, const N: usize>(&mut self, among: [T; N]) -> T {
        among[self.below(N as u64) as usize]
    }

    fn absorb(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.digest = (self.digest ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        }
    }

    fn put(&mut self) -> Operation {
        let per = self.pick([10, 20, 60]) * SECOND;
        let requests = Limit {
            enforced_by: self.pick([EnforcedBy::Provider, EnforcedBy::Us]),
            ..limit("requests", self.pick([10, 100, 600]), per)
        };
        let tokens = Limit {
            kind: self.pick([Kind::Sliding, Kind::Sliding, Kind::Bucket]),
            ..limit("tokens", self.pick([2_000, 50_000]), per)
        };
        let may_go_alone = self.state.rules() >= Rules::V3 && tokens.kind == Kind::Sliding;
        let policy = Policy {
            alone_for: u64::from(may_go_alone) * 30 * SECOND,
            tenant_weights: [(tenant("ann"), 200)].into(),
            ..make::policy(vec![requests, tokens], &PRIORITIES)
        };
        make::put("api/x", policy)
    }

    fn call(&mut self, id: u64) -> Admit {
        let tokens = 1 + self.below(100);
        Admit {
            target: target("api/x"),
            tenant: tenant(self.pick(["ann", "ann", "bob", "cy"])),
            principal: principal(),
            priority: priority(self.pick(PRIORITIES).0),
            admission_id: id.to_le_bytes().into(),
            attempt: 1,
            ask: 1,
            cost: amounts(&[("requests", 1), ("tokens", tokens)]),
            cost_max: amounts(&[("tokens", tokens + self.pick([0, 0, 200, 9_000]))]),
            labels_digest: 0,
            labels: Default::default(),
            deadline: (self.below(10) == 0).then_some(5 * SECOND),
            dry_run: self.below(20) == 0,
            wake: self.below(4) == 0,
            answer_within: self.pick([0, 0, 50 * MS, SECOND]),
            calls: 0,
            routing: None,
            asker: Default::default(),
        }
    }

    fn renew(&mut self) -> Operation {
        self.renewals += 1;
        let view = self.state.view(&target("api/x"), self.state.now());
        Operation::from(Renew {
            policy_version: view.unwrap().version,
            holds: amounts(&[("requests", self.below(3))]),
            used: vec![self.below(5), self.below(400)],
            alone: self.below(8) == 0,
            ..make::renew(1, self.renewals)
        })
    }

    fn report(&mut self, id: u64) -> Operation {
        let call = self.call(id);
        Operation::from(Report {
            target: call.target,
            tenant: call.tenant,
            principal: call.principal,
            priority: call.priority,
            admission_id: call.admission_id,
            attempt: 1,
            actual: call.cost,
            age: self.below(5 * SECOND),
            labels: Default::default(),
            outcome: Default::default(),
            cost: Default::default(),
            cost_max: Default::default(),
            billing: Default::default(),
        })
    }

    fn next(&mut self, index: u64) -> Operation {
        let fresh = self.now + self.below(2 * self.gap);
        if let Some(first) = self.planned.first_entry().filter(|it| it.key().0 <= fresh) {
            self.now = first.key().0;
            return first.remove();
        }
        self.now = fresh;
        match self.below(200) {
            kind if kind == 0 || index == 1 => self.put(),
            1..=4 => self.report(index),
            5..=14 if self.state.rules() >= Rules::V3 => self.renew(),
            _ => self.call(index).into(),
        }
    }

    fn release(&mut self, grant: GrantId) -> Operation {
        let retry_after = 2 * SECOND;
        Operation::from(Release {
            target: target("api/x"),
            principal: principal(),
            grant,
            actual: amounts(&[("tokens", self.below(200))]),
            outcome: match self.below(40) {
                0 => CallOutcome::Throttled { retry_after },
                1 => CallOutcome::NotSent,
                _ => CallOutcome::Ok,
            },
            sent_late: Some(self.below(50 * MS)),
            response: None,
            prepaid: None,
            billing: Default::default(),
        })
    }

    /// What a caller does after an answer, and when.
    fn follow(&mut self, admit: &Admit, outcome: &AdmitOutcome) -> Option<(u64, Operation)> {
        let again = Operation::from(Admit {
            ask: admit.ask + 1,
            ..admit.clone()
        });
        let name = Box::new(AskName {
            target: admit.target.clone(),
            tenant: admit.tenant.clone(),
            principal: principal(),
            admission_id: admit.admission_id.clone(),
            attempt: 1,
            ask: admit.ask,
        });
        let soon = self.below(SECOND);
        Some(match (outcome, self.below(20)) {
            (AdmitOutcome::Rejected(_), _) | (_, 0) => return None,
            (_, 1) => (soon, Operation::Worker(WorkerOperation::Cancel(name))),
            (_, 2) => (soon, again),
            (AdmitOutcome::Admitted(it), _) => (soon, self.release(it.grant?)),
            (_, 3) => (soon, Operation::Worker(WorkerOperation::Unwake(name))),
            (AdmitOutcome::Deferred(it), 4) => (it.retry_in + soon, again),
            (AdmitOutcome::Deferred(it), _) => (it.retry_in + soon / 20, again),
        })
    }

    fn step(&mut self, index: u64) {
        let batch = [self.next(index)];
        let stamp = Stamp::from_micros(self.now);
        let outcome = self.state.apply(index, stamp, &batch).remove(0);
        if let Some(WorkerOperation::Admit(admit)) = batch[0].as_worker()
            && let Outcome::Worker(WorkerOutcome::Admit(outcome)) = &outcome
        {
            self.absorb(released_part(outcome).as_bytes());
            if let Some((after, operation)) = self.follow(admit, outcome) {
                self.planned.insert((self.now + after, index), operation);
            }
        }
        if index.is_multiple_of(200) {
            self.absorb(&self.state.encode());
        }
    }
}

/// The fields of an answer that all releases have.
fn released_part(outcome: &AdmitOutcome) -> String {
    match outcome {
        AdmitOutcome::Admitted(it) => {
            let charged = Vec::from_iter(it.charged.iter().map(|(_, units)| units));
            let times = [it.start_in, it.reply_window, it.confirm_after];
            format!("{:?} {times:?} {charged:?}", it.grant.map(|id| id.index))
        }
        AdmitOutcome::Deferred(it) => {
            let numbers = [it.retry_in, it.earliest_in, it.place, it.place_until];
            let limit = it.limit.as_ref().map(ToString::to_string);
            format!("{numbers:?} {limit:?} {:?}", it.ticket)
        }
        AdmitOutcome::Rejected(Rejected::Deadline { earliest_in, .. }) => earliest_in.to_string(),
        AdmitOutcome::Rejected(_) => "rejected".into(),
    }
}

fn assert_unchanged(rules: Rules) {
    let mut digests = String::new();
    for log in 0..LOGS {
        let mut fleet = Fleet::new(rules, log);
        (1..=ENTRIES).for_each(|index| fleet.step(index));
        writeln!(digests, "{:016x}", fleet.digest).unwrap();
    }
    assert_frozen(&format!("replay_v{rules}.txt"), &digests);
}

fn assert_frozen(file: &str, digests: &str) {
    let path = format!("{FIXTURES}/{file}");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() && !std::fs::exists(&path).unwrap() {
        std::fs::write(&path, digests).unwrap();
    }
    assert_eq!(digests, std::fs::read_to_string(path).unwrap());
}

#[test]
fn rules_1_replay_unchanged() {
    assert_unchanged(Rules::V1);
}

#[test]
fn rules_2_replay_unchanged() {
    assert_unchanged(Rules::V2);
}

#[test]
fn rules_3_replay_unchanged() {
    assert_unchanged(Rules::V3);
}

#[test]
fn rules_4_replay_unchanged() {
    assert_unchanged(Rules::V4);
}

#[test]
fn rules_5_replay_unchanged() {
    assert_unchanged(Rules::V5);
}

#[test]
fn rules_6_replay_unchanged() {
    assert_unchanged(Rules::V6);
}

/// A state under rules 1 that has measured what these do not store.
fn overslept_under_rules_1() -> State {
    let put = |cap| {
        let limits = vec![limit("requests", cap, 10 * SECOND)];
        make::put("api/x", make::policy(limits, &PRIORITIES))
    };
    let ask = |id: u8, ask| {
        Operation::from(Admit {
            target: target("api/x"),
            tenant: tenant("ann"),
            principal: principal(),
            priority: priority("high"),
            admission_id: [id].into(),
            attempt: 1,
            ask,
            cost: amounts(&[("requests", 10)]),
            cost_max: amounts(&[]),
            labels_digest: 0,
            labels: Default::default(),
            deadline: None,
            dry_run: false,
            wake: false,
            answer_within: 0,
            calls: 0,
            routing: None,
            asker: Default::default(),
        })
    };
    // The lower cap lets the ticket of the second call lapse. Its caller then returns a little late.
    let mut state = State::with_rules(Rules::V1);
    let batch = [put(10), ask(1, 1), ask(2, 1), put(1), put(10)];
    let answer = state.apply(1, Stamp::from_micros(0), &batch).remove(2);
    let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred))) = answer else {
        panic!("the second call has to wait: {answer:?}");
    };
    let now = Stamp::from_micros(deferred.retry_in + 100 * MS);
    state.apply(2, now, &[ask(2, 2)]);
    assert!(format!("{state:?}").contains("overslept: 6250"));
    state
}

#[test]
fn replicas_that_began_under_rules_1_agree_under_rules_4_whether_or_not_they_had_a_snapshot() {
    for between in [Rules::V2, Rules::V3, Rules::V4] {
        let mut state = overslept_under_rules_1();
        let mut restored = State::decode(&state.encode()).unwrap();
        let now = state.now();
        for (index, rules) in [(3, between), (4, Rules::V4)] {
            let upgrade = [Operation::System(SystemOperation::Upgrade(rules))];
            state.apply(index, now, &upgrade);
            restored.apply(index, now, &upgrade);
        }
        assert_eq!(state.digest(), restored.digest(), "by way of {between}");
    }
}
