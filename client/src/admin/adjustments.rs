//! Top-ups, charges and refunds, each of which takes effect once for its id.

use crate::lock::lock;
use crate::outage::spent::Subject;
use crate::{Client, Error, Quota, wire};
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

impl Client {
    /// Tops a tenant up, and charges or refunds it. All of it happens or nothing, and once for its id. So after an error that
    /// [is retryable](Error::is_retryable), send the same adjustment again, to any node and within 35 days.
    ///
    /// ```no_run
    /// # async fn paid(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let top_up = weir_client::Adjustment::new("llm", "acme", "pay_8f2").add_micro_usd("credit", 20_000_000);
    /// let adjusted = client.adjust(top_up).await?;
    /// println!("balance: {:?}", adjusted.quota.limit("credit").map(|it| it.balance()));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Conflict`] if an earlier adjustment with this id had other contents, and for no other reason.
    /// [`Error::Invalid`] if the policy has no such fixed window, and before feature level 5. [`Error::Full`] if the target
    /// remembers as many adjustments or accounts as it can.
    pub async fn adjust(&self, adjustment: Adjustment) -> Result<Adjusted, Error> {
        let target = adjustment.0.target.clone();
        let answer = self.send_adjust(adjustment.0).await?;
        for warning in &answer.warnings {
            tracing::warn!(%target, "{warning}");
        }
        Ok(Adjusted {
            is_new: answer.status() != wire::AdjustmentStatus::Already,
            quota: answer.quota.unwrap_or_default().into(),
            warnings: answer.warnings,
        })
    }

    /// Like [`Client::adjust`], with the messages of the schema. It logs no warnings.
    pub async fn send_adjust(
        &self,
        request: wire::AdjustTenantRequest,
    ) -> Result<wire::AdjustTenantResponse, Error> {
        let answer = self.ask_leader(&request.target, request.clone()).await?;
        let terms = wire::AdmitRequest {
            target: request.target,
            tenant: request.tenant,
            labels: request.labels,
            ..wire::AdmitRequest::default()
        };
        // A top-up lifts no suspension, and may only lessen a debt.
        let has_room_again = |limit: &str| {
            let is_raised = request.refund > 0 || request.add.get(limit).is_some_and(|it| *it > 0);
            let mut limits = answer.quota.iter().flat_map(|it| &it.limits);
            is_raised && limits.any(|it| it.name == limit && it.remaining > 0)
        };
        // An outage that begins before the tenant's next call must not hold that call for what it has just bought.
        let call = Subject {
            terms: &terms,
            id: "",
        };
        let mut spent = lock(&self.owner.shared.spent);
        spent.forget_if(call, |hold| has_room_again(&hold.limit));
        spent.note_top_up(call, tokio::time::Instant::now());
        Ok(answer)
    }

    /// Reads all of a tenant's adjustments of the last 35 days, newest first.
    ///
    /// # Errors
    /// [`Error::TargetUnknown`]; [`Error::Invalid`] for a wrong name, and before feature level 5.
    pub async fn adjustments(
        &self,
        target: &str,
        tenant: &str,
    ) -> Result<Vec<PastAdjustment>, Error> {
        let request = |page_token| wire::ListAdjustmentsRequest {
            target: target.to_owned(),
            tenant: tenant.to_owned(),
            page_token,
            ..wire::ListAdjustmentsRequest::default()
        };
        let mut all = Vec::new();
        let read = self.ask_for_pages(target, "adjustments", request, |page| {
            all.extend(page.adjustments.into_iter().map(past_adjustment));
            page.next_page_token
        });
        read.await.map(|()| all)
    }

    /// Reads one page of [`Client::adjustments`], with the messages of the schema.
    pub async fn list_adjustments(
        &self,
        request: wire::ListAdjustmentsRequest,
    ) -> Result<wire::ListAdjustmentsResponse, Error> {
        self.ask_leader(&request.target.clone(), request).await
    }
}

/// What [`Client::adjust`] does. Of two calls about the same limit or label, the later one counts.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct Adjustment(wire::AdjustTenantRequest);

impl Adjustment {
    /// Changes nothing yet. The tenant need not have called before. The `id` is the idempotency key, such as the id of a
    /// payment: 1-128 bytes, and unique for the tenant.
    pub fn new(
        target: impl Into<String>,
        tenant: impl Into<String>,
        id: impl Into<String>,
    ) -> Adjustment {
        Adjustment(wire::AdjustTenantRequest {
            target: target.into(),
            tenant: tenant.into(),
            id: id.into(),
            ..wire::AdjustTenantRequest::default()
        })
    }

    /// Raises or lowers the tenant's cap in a fixed window that we enforce, until that ends. The ledger does not change.
    pub fn add_units(mut self, limit: impl Into<String>, units: i64) -> Adjustment {
        let limit = limit.into();
        self.0.expect_budgets.retain(|it| *it != limit);
        self.0.add.insert(limit, units);
        self
    }

    /// Like [`Adjustment::add_units`], in millionths of a dollar. The adjustment is refused unless the limit counts money.
    pub fn add_micro_usd(self, limit: impl Into<String>, micro_usd: i64) -> Adjustment {
        let limit: String = limit.into();
        let mut added = self.add_units(limit.clone(), micro_usd);
        added.0.expect_budgets.push(limit);
        added
    }

    /// Books a settled amount in the ledger, and in every fixed budget that counts a call with the adjustment's labels. It
    /// cannot be combined with a refund.
    pub fn charge(mut self, micro_usd: u64) -> Adjustment {
        self.0.charge = micro_usd;
        self
    }

    /// The reverse of [`Adjustment::charge`]. No use falls below 0.
    pub fn refund(mut self, micro_usd: u64) -> Adjustment {
        self.0.refund = micro_usd;
        self
    }

    /// Selects the account of a member in limits with `each` = `name`, and the row of the ledger.
    pub fn label(mut self, name: impl Into<String>, value: impl Into<String>) -> Adjustment {
        self.0.labels.insert(name.into(), value.into());
        self
    }
}

/// The answer to an [`Adjustment`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Adjusted {
    /// False if the same adjustment was applied before. That may have been an earlier try of this very request, whose answer
    /// was lost.
    pub is_new: bool,
    /// The tenant's quota afterwards, for the adjustment's labels.
    pub quota: Quota,
    /// A sentence for each part that was applied, but is probably a slip. They are logged too.
    pub warnings: Vec<String>,
}

/// An [`Adjustment`] that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PastAdjustment {
    /// Its idempotency key.
    pub id: String,
    /// Who sent it first.
    pub principal: String,
    /// When that was, by the leader's clock.
    pub at: SystemTime,
    /// The units that it added to caps, by the name of a limit.
    pub add: BTreeMap<String, i64>,
    /// What it charged, in millionths of a dollar.
    pub charge_micro_usd: u64,
    /// What it refunded, in millionths of a dollar.
    pub refund_micro_usd: u64,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
}

fn past_adjustment(it: wire::Adjustment) -> PastAdjustment {
    let at = SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(it.at_unix_ms));
    PastAdjustment {
        id: it.id,
        principal: it.principal,
        at: at.unwrap_or(SystemTime::UNIX_EPOCH),
        add: it.add,
        charge_micro_usd: it.charge,
        refund_micro_usd: it.refund,
        labels: it.labels,
    }
}
