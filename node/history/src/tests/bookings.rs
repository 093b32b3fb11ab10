//! Under the real rules, each call is in the spend once, however it ends and whichever rules have admitted it.

use super::answers::{dimension, policy, principal, tokens};
use super::*;
use crate::record::bookings::Moment;
use crate::record::recorder::terms;
use crate::spend::{Amount, Day};
use weir_admission::{
    AdminOperation, Admit, Amounts, Billing, CallOutcome, GrantId, LabelName, LabelValue, Labels,
    Operation, Release, Rules, Stamp, State, SystemOperation,
};
use weir_proto::v1::SpendBy;
use weir_raft::Committed;

/// A leader with its replica and its history.
struct Leader {
    fixture: Fixture,
    state: State,
    index: u64,
    now_us: u64,
}

impl Leader {
    /// A token costs half a micro-USD if the target `is_priced`. Otherwise its limit counts the money that callers name.
    fn start(dir: &Path, rules: Rules, is_priced: bool) -> Leader {
        let mut put = policy();
        let Operation::Admin(AdminOperation::PutPolicy(it)) = &mut put else {
            panic!("{put:?}");
        };
        if is_priced {
            let prices = [(dimension("tokens"), 500_000)].into();
            let by_model = [(LabelValue::new("*").unwrap(), prices)].into();
            it.policy.prices = [(LabelName::new("model").unwrap(), by_model)].into();
        } else {
            it.policy.limits[0].dimension = dimension("micro_usd");
        }
        let mut leader = Leader {
            fixture: Fixture::start(dir, HistoryConfig::default(), START),
            state: State::with_rules(rules),
            index: 0,
            now_us: 0,
        };
        leader.apply(put);
        leader
    }

    fn apply(&mut self, operation: Operation) {
        (self.index, self.now_us) = (self.index + 1, self.now_us + 1_000);
        let (stamp, operations) = (Stamp::from_micros(self.now_us), vec![operation]);
        let (outcomes, settlements) = self.state.apply_settling(self.index, stamp, &operations);
        let shared = self.fixture.shared();
        let moment = Moment {
            wall: (shared.wall)(),
            stamp: self.now_us,
            restored_at_ms: 0,
        };
        shared.book(self.state.bookings(), moment);
        let committed = Committed {
            index: self.index,
            stamp,
            operations,
            outcomes,
            settlements,
        };
        shared.count(SHARD, &committed, &terms(&self.state, &committed));
    }

    fn admit(&mut self, cost: Amounts) -> GrantId {
        self.apply(Operation::from(Admit {
            target: target(),
            tenant: TenantName::new("t").unwrap(),
            principal: principal(),
            priority: priority(0),
            admission_id: self.index.to_string().into_bytes().into(),
            attempt: 1,
            ask: 1,
            cost,
            cost_max: Amounts::default(),
            labels_digest: 0,
            deadline: None,
            dry_run: false,
            wake: false,
            answer_within: 0,
            labels: Labels::NONE,
            calls: 0,
            routing: None,
            asker: Default::default(),
        }));
        let (index, offset) = (self.index, 0);
        GrantId { index, offset }
    }

    fn release(&mut self, grant: GrantId, actual: Amounts) {
        self.apply(Operation::from(Release {
            target: target(),
            principal: principal(),
            grant,
            actual,
            outcome: CallOutcome::Ok,
            sent_late: None,
            response: None,
            prepaid: None,
            billing: Billing::default(),
        }));
    }

    /// The pico-USD and the calls in the spend.
    async fn spent(&self) -> (i128, i64) {
        let read = ReadSpend {
            from: Day::of(START * 60 - 86_400),
            to: Day::of(START * 60),
            target: None,
            tenant: None,
            model: None,
            label: None,
            by: SpendBy::Tenant,
            confined: None,
        };
        let answer = self.fixture.history.read_spend(read, Vec::new()).await;
        let sum = answer.unwrap().rows.first().map(Amount::of_row);
        sum.map_or((0, 0), |it| (it.pico_usd, it.calls))
    }
}

#[tokio::test]
async fn a_call_counts_once_across_an_upgrade_an_expiry_and_a_late_release() {
    let dir = tempfile::tempdir().unwrap();
    let mut leader = Leader::start(dir.path(), Rules::V4, true);
    let (released, _abandoned) = (leader.admit(tokens(10)), leader.admit(tokens(2)));
    assert_eq!(leader.spent().await, (6_000_000, 2));
    leader.apply(Operation::System(SystemOperation::Upgrade(Rules::V5)));
    leader.release(released, tokens(4));
    assert_eq!(leader.spent().await, (3_000_000, 2));

    leader.now_us += 60_000_000;
    let late = leader.admit(tokens(7));
    assert_eq!(leader.spent().await, (3_000_000, 2), "it is only reserved");
    leader.now_us += 7_200_000_000;
    leader.apply(Operation::System(SystemOperation::Tick));
    assert_eq!(leader.spent().await, (6_500_000, 3));
    for _ in 0..2 {
        leader.release(late, tokens(1));
        assert_eq!(leader.spent().await, (3_500_000, 3));
    }
    let point = &leader.fixture.read(HistoryBy::Nothing).await.points[0];
    let used = point.charged["tokens"] as i64 + point.corrected["tokens"];
    assert_eq!((point.admitted, used), (3, 4 + 2 + 1));
    leader.fixture.close().await;
}

#[tokio::test]
async fn money_that_callers_name_counts_although_no_ledger_books_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut leader = Leader::start(dir.path(), Rules::NEWEST, false);
    let money = |units| Amounts::new(vec![(dimension("micro_usd"), units)]).unwrap();
    let grant = leader.admit(money(9));
    leader.release(grant, money(5));
    assert_eq!(leader.spent().await, (5_000_000, 1));
    leader.fixture.close().await;
}
