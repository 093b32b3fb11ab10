//! Reads a target's ledger page by page, and takes out the rows that were billed.

use super::submit::{Intent, TargetChange};
use crate::admin::{Admin, Authorized};
use crate::operation::normalize::tenant_under;
use weir_admission::{
    AdminOperation, LedgerPage, LedgerRow, Outcome, State, TakeLedger, TargetName, TargetView,
};
use weir_proto::convert::accounts::{
    LedgerQuery, answer_take, read_ledger, read_take, write_ledger,
};
use weir_proto::error::WireError;
use weir_proto::{money, v1 as wire};

/// Both fail with `TARGET_UNKNOWN` if the target has neither a policy nor a ledger, and with `NOT_LEADER` or `NO_QUORUM`
/// unless this node leads its shard.
impl Admin {
    /// One page, without the rows of tenants that are not the caller's. So it may be empty although more follow.
    pub(crate) async fn read_ledger(
        &self,
        Authorized { caller, .. }: Authorized,
        mut request: wire::ReadLedgerRequest,
    ) -> Result<wire::ReadLedgerResponse, WireError> {
        caller.confine_filters(&request.target, &mut request.tenant)?;
        self.resolve_names(&caller, &mut request)?;
        let query = read_ledger(&request)?;
        let read = |state: &State, _| {
            let page = page_of(state, &query)?;
            Some((page, state.rules().corrects_bookings()))
        };
        let found = self.read_shard(&query.target, read).await?;
        let (mut page, has_refunds) = found.ok_or_else(|| self.unknown(&caller, &query.target))?;
        page.rows.retain(|row| caller.sees_row(row));
        let mut page = write_ledger(&page);
        for row in page.rows.iter_mut().filter(|_| has_refunds) {
            row.refund_pico_usd.get_or_insert_with(|| "0".into());
        }
        Ok(page)
    }

    /// Subtracts rows that were read. If that is not proposed by its `deadline`, it never will be.
    ///
    /// # Errors
    /// `VERSION_CONFLICT` if another take came in between; `FORBIDDEN` for a row of a tenant that is not the caller's;
    /// `RULES_TOO_OLD`.
    pub(crate) async fn take_ledger(
        &self,
        Authorized {
            caller, deadline, ..
        }: Authorized,
        mut request: wire::TakeLedgerRequest,
    ) -> Result<wire::TakeLedgerResponse, WireError> {
        self.resolve_names(&caller, &mut request)?;
        for row in request.rows.iter().filter(|_| !caller.sees_all_tenants()) {
            caller.confine_to_tenant(&row.tenant)?;
        }
        let take = read_take(&request)?;
        self.change_target(caller.name(), take, deadline).await
    }
}

/// The rows that a query asks for; `None` if the target is not remembered.
fn page_of(state: &State, query: &LedgerQuery) -> Option<LedgerPage> {
    let (target, from, most) = (&query.target, query.from, query.most);
    let Some(tenant) = &query.tenant else {
        return state.ledger(target, from, most);
    };
    let Some(policy) = state.policy(target) else {
        // A deleted target is read only to be billed for the last time, so its pages may be mostly empty.
        let mut page = state.ledger(target, from, most)?;
        page.rows.retain(|row| row.tenant.as_ref() == Some(tenant));
        return Some(page);
    };
    let own = state.ledger_of(target, &tenant_under(policy, tenant), (from, most))?;
    Some(LedgerPage {
        rows: own.items,
        next: own.next,
        takes: state.ledger(target, from, 1)?.takes,
    })
}

impl TargetChange for TakeLedger {
    type Answer = wire::TakeLedgerResponse;

    fn operation(&self) -> AdminOperation {
        AdminOperation::TakeLedger(Box::new(self.clone()))
    }

    /// Records the totals, with which an export can be matched to its take.
    fn intent(&self, _: Option<&TargetView>) -> Intent {
        let sum =
            |of: fn(&LedgerRow) -> u128| self.rows.iter().map(of).fold(0, u128::saturating_add);
        let mut after = vec![
            format!("number = {}", self.number),
            format!("rows = {}", self.rows.len()),
            format!("calls = {}", sum(|row| row.calls.into())),
            format!("settled = {}", money::pico_usd(sum(|row| row.settled))),
            format!("estimated = {}", money::pico_usd(sum(|row| row.estimated))),
        ];
        if let refund @ 1.. = sum(|row| row.refund) {
            after.push(format!("refund = {}", money::pico_usd(refund)));
        }
        Intent {
            verb: "take",
            before: Vec::new(),
            after,
        }
    }

    fn answer(outcome: Outcome, target: &TargetName) -> Result<Self::Answer, WireError> {
        answer_take(outcome, target)
    }

    fn describe(answer: &Self::Answer) -> String {
        let repeated = answer.already.then(|| "already = true".to_owned());
        repeated.unwrap_or_default()
    }
}
