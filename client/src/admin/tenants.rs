//! What one tenant has left at a target, and the terms that are set for it outside the policy.

use crate::{Client, Error, wire};
use std::collections::BTreeMap;
use std::time::Duration;
use weir_admission::Rules;

impl Client {
    /// Tells a tenant each of its limits, with what is used, what remains and when it resets. Charges nothing. A worker
    /// may ask this for the tenants and targets that it may call for.
    ///
    /// ```no_run
    /// # async fn show(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let quota = client.quota(weir_client::QuotaQuery::new("openai", "acme")).await?;
    /// for limit in &quota.limits {
    ///     println!("{}: {} of {} left", limit.name, limit.remaining, limit.cap);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::TargetUnknown`]; [`Error::Invalid`] for a wrong name, or a priority that the target does not have.
    pub async fn quota(&self, query: QuotaQuery) -> Result<Quota, Error> {
        let target = query.0.target.clone();
        Ok(self.ask_leader(&target, query.0).await?.into())
    }

    /// Sets a tenant's tier or its own caps, or resets its use, without changing the policy. All of it happens or
    /// nothing. Returns the tenant's terms from now on. What is probably a slip, such as a budget below a cent, is logged as
    /// a warning.
    ///
    /// Retried for up to ten seconds. If the answer to a reset is lost, its retry also forgets the use in between.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the policy has no such tier or limit, or not all nodes know the rules that it needs;
    /// [`Error::Full`] if the target has terms for as many tenants as it can.
    pub async fn update_tenant(&self, update: TenantUpdate) -> Result<Terms, Error> {
        let target = update.0.target.clone();
        let answer = self.send_update_tenant(update.0).await?;
        for warning in &answer.warnings {
            tracing::warn!(%target, "{warning}");
        }
        Ok(answer.terms.unwrap_or_default().into())
    }

    /// Like [`Client::update_tenant`], with the messages of the schema, for tools that show the answer's warnings.
    pub async fn send_update_tenant(
        &self,
        request: wire::UpdateTenantRequest,
    ) -> Result<wire::UpdateTenantResponse, Error> {
        if request.billing_day.is_some() || !request.value_caps.is_empty() || request.all_values {
            let needs = "billing days, the caps of members and resets of all members need version 5 of the rules on all nodes";
            self.require_rules(Rules::V5, || needs.to_owned()).await?;
        }
        self.ask_leader(&request.target.clone(), request).await
    }

    /// Removes a tenant's terms and accounts. Its rows in the ledger and its adjustments stay. The name can call again as a new
    /// tenant, so revoke its keys too.
    ///
    /// Returns false if it had neither terms nor accounts, or if an earlier try removed them and its answer was lost.
    ///
    /// # Errors
    /// [`Error::Invalid`] if it has credit or a debt and `drop_credit` is false, and before feature level 5.
    pub async fn delete_tenant(
        &self,
        target: &str,
        tenant: &str,
        drop_credit: bool,
    ) -> Result<bool, Error> {
        let request = wire::DeleteTenantRequest {
            target: target.to_owned(),
            tenant: tenant.to_owned(),
            drop_credit,
        };
        let answer = self.send_delete_tenant(request).await?;
        for warning in &answer.warnings {
            tracing::warn!(%target, "{warning}");
        }
        Ok(answer.existed)
    }

    /// Like [`Client::delete_tenant`], with the messages of the schema. It logs no warnings.
    pub async fn send_delete_tenant(
        &self,
        request: wire::DeleteTenantRequest,
    ) -> Result<wire::DeleteTenantResponse, Error> {
        self.ask_leader(&request.target.clone(), request).await
    }

    /// Forgets the use of a limit that we enforce, whether tenants share it or each has an account. What was added to its caps
    /// stays. If the answer is lost, the retry also forgets the use in between.
    ///
    /// # Errors
    /// [`Error::Invalid`] for slots, credit and a provider's limit, and before feature level 5.
    pub async fn reset_limit(&self, target: &str, limit: &str) -> Result<(), Error> {
        let request = wire::ResetLimitRequest {
            target: target.to_owned(),
            limit: limit.to_owned(),
        };
        self.ask_leader(target, request).await.map(|_empty| ())
    }
}

/// The question that [`Client::quota`] answers: which tenant's quota, and for which calls.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct QuotaQuery(wire::GetQuotaRequest);

impl QuotaQuery {
    /// All limits of a target that can count the calls of a tenant.
    pub fn new(target: impl Into<String>, tenant: impl Into<String>) -> QuotaQuery {
        QuotaQuery(wire::GetQuotaRequest {
            target: target.into(),
            tenant: tenant.into(),
            ..wire::GetQuotaRequest::default()
        })
    }

    /// Leaves out the limits that count only other priorities.
    pub fn priority(mut self, priority: impl Into<String>) -> QuotaQuery {
        self.0.priority = priority.into();
        self
    }

    /// Selects the account of this value in limits with `each` = `name`, and leaves out those that count only other values.
    pub fn label(mut self, name: impl Into<String>, value: impl Into<String>) -> QuotaQuery {
        self.0.labels.insert(name.into(), value.into());
        self
    }
}

/// The changes that [`Client::update_tenant`] makes. Whatever it does not mention stays. Of two calls that contradict
/// each other, the later one counts.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct TenantUpdate(wire::UpdateTenantRequest);

impl TenantUpdate {
    /// Changes nothing yet. The tenant need not have called before.
    pub fn new(target: impl Into<String>, tenant: impl Into<String>) -> TenantUpdate {
        TenantUpdate(wire::UpdateTenantRequest {
            target: target.into(),
            tenant: tenant.into(),
            ..wire::UpdateTenantRequest::default()
        })
    }

    /// Puts the tenant into a tier of the policy.
    pub fn tier(mut self, tier: impl Into<String>) -> TenantUpdate {
        self.0.tier = Some(tier.into());
        self
    }

    /// Returns the tenant to the tier that the policy gives it, if any.
    pub fn no_tier(self) -> TenantUpdate {
        self.tier("")
    }

    /// Gives the tenant its own cap, in units, in a limit with `each`. A dollar is 1,000,000 units of `micro_usd`.
    pub fn cap(mut self, limit: impl Into<String>, units: u64) -> TenantUpdate {
        let limit = limit.into();
        self.0.remove_caps.retain(|removed| *removed != limit);
        self.0.caps.insert(limit, units);
        self
    }

    /// Removes the tenant's own cap in a limit.
    pub fn remove_cap(mut self, limit: impl Into<String>) -> TenantUpdate {
        let limit = limit.into();
        self.0.caps.remove(&limit);
        add_once(&mut self.0.remove_caps, limit);
        self
    }

    /// Gives one member its own cap, in units, in a limit whose `each` is a label. `value` is the member's value of that label.
    /// This cap comes before all others but a suspension.
    pub fn member_cap(
        self,
        limit: impl Into<String>,
        value: impl Into<String>,
        units: u64,
    ) -> TenantUpdate {
        self.value_cap(limit.into(), value.into(), Some(units))
    }

    /// Removes a member's own cap in a limit.
    pub fn remove_member_cap(
        self,
        limit: impl Into<String>,
        value: impl Into<String>,
    ) -> TenantUpdate {
        self.value_cap(limit.into(), value.into(), None)
    }

    fn value_cap(mut self, limit: String, value: String, cap: Option<u64>) -> TenantUpdate {
        let caps = &mut self.0.value_caps;
        caps.retain(|it| it.limit != limit || it.value != value);
        caps.push(wire::ValueCap { limit, value, cap });
        self
    }

    /// Sets the day of the month, 1 to 31, on which the tenant's months begin in limits with `starts = "billing_day"`. Its use stays.
    pub fn billing_day(mut self, day: u8) -> TenantUpdate {
        self.0.billing_day = Some(day.into());
        self
    }

    /// Returns the tenant's months to the first day.
    pub fn no_billing_day(self) -> TenantUpdate {
        self.billing_day(0)
    }

    /// Forgets the tenant's use of a limit with `each`. Slots and credit cannot be reset, and the ledger stays as it is.
    pub fn reset(mut self, limit: impl Into<String>) -> TenantUpdate {
        add_once(&mut self.0.reset, limit.into());
        self
    }

    /// Forgets the tenant's use of all limits with `each`, except slots and credit. Of the accounts for the values of a label,
    /// such as its users, only the one that the update's labels select is reset.
    pub fn reset_all(mut self) -> TenantUpdate {
        self.0.reset_all = true;
        self
    }

    /// Has a reset forget the use of all members, and not only of the one that labels select.
    pub fn all_values(mut self) -> TenantUpdate {
        self.0.all_values = true;
        self
    }

    /// Selects the account that is reset in limits with `each` = `name`.
    pub fn label(mut self, name: impl Into<String>, value: impl Into<String>) -> TenantUpdate {
        self.0.labels.insert(name.into(), value.into());
        self
    }
}

fn add_once(names: &mut Vec<String>, name: String) {
    if !names.contains(&name) {
        names.push(name);
    }
}

/// What one tenant has left at a target.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quota {
    /// The tenant's tier, from its terms or else from the policy.
    pub tier: Option<String>,
    /// The tier and the caps that are set for the tenant outside the policy.
    pub terms: Terms,
    /// The limits that can count its calls, including those that it shares with other tenants.
    pub limits: Vec<LimitLeft>,
    /// Version of the policy.
    pub policy_version: u64,
}

impl Quota {
    /// The limit of this name.
    pub fn limit(&self, name: &str) -> Option<&LimitLeft> {
        self.limits.iter().find(|limit| limit.name == name)
    }
}

/// The tier and the caps that are set for one tenant outside the policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Terms {
    /// The tenant's tier; `None` if the policy decides.
    pub tier: Option<String>,
    /// The tenant's own caps in units, by the name of a limit.
    pub caps: BTreeMap<String, u64>,
    /// The day on which its months begin in limits with `starts = "billing_day"`; `None` for the first.
    pub billing_day: Option<u8>,
}

/// What is left of one limit.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LimitLeft {
    /// The limit's name.
    pub name: String,
    /// The dimension that the limit counts. `micro_usd` is money, in millionths of a US dollar.
    pub dimension: String,
    /// The limit's kind as in a policy file: `sliding`, `bucket`, `fixed` or `slots`; `unknown` if the cluster is newer
    /// than this client.
    pub kind: &'static str,
    /// `tenant` or the name of a label if the account is the tenant's own; `None` if all tenants share it.
    pub each: Option<String>,
    /// The value of the label in `each` whose account this is.
    pub value: Option<String>,
    /// The label, or `priority`, of which the limit counts only some values.
    pub only: Option<String>,
    /// False if the limit only counts, and makes no call wait.
    pub enforce: bool,
    /// The account's cap in units, after tiers, exceptions and additions.
    pub cap: u64,
    /// Units that count against the cap now. Reports and corrections can take this above the cap.
    pub used: u64,
    /// Units that could start now, if no call waited and none was paced.
    pub remaining: u64,
    /// Time until the next reset of a fixed window, or else until all present use has expired. `None` for slots and
    /// credit, and for a fixed window in the first moments after it was added.
    pub resets_in: Option<Duration>,
    /// The units that adjustments have added to the cap in this window. If they take it below 0, the rest counts as used.
    pub added: i64,
    /// True for a fixed window that never resets.
    pub is_credit: bool,
    /// True if nothing remains because the cluster was restored from a backup.
    pub is_restored: bool,
    /// The part of `used` that running calls only reserve. It is 0 except in a fixed window of a tenant's own.
    pub reserved: u64,
    /// The part of `used` that is only held. `None` if there is none, in a shared limit, and in lists of tenants or members.
    pub held: Option<HeldUse>,
}

/// What calls whose grants have expired still reserve in an account, beyond the estimates that they are billed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HeldUse {
    /// The units that return unless a late release claims them.
    pub units: u64,
    /// Time until all of them have returned, at the latest.
    pub returns_in: Duration,
    /// True if more may be held, since the cluster has read only the newest of the tenant's open bookings.
    pub is_partial: bool,
}

impl LimitLeft {
    /// The cap less what is used, in units. It is negative after an overdraft, which in a limit of credit stays as a debt.
    pub fn balance(&self) -> i128 {
        i128::from(self.cap) - i128::from(self.used)
    }
}

impl From<wire::GetQuotaResponse> for Quota {
    fn from(answer: wire::GetQuotaResponse) -> Quota {
        Quota {
            tier: if_set(answer.tier),
            terms: answer.terms.unwrap_or_default().into(),
            limits: answer.limits.into_iter().map(limit_left).collect(),
            policy_version: answer.policy_version,
        }
    }
}

impl From<wire::Terms> for Terms {
    fn from(terms: wire::Terms) -> Terms {
        Terms {
            tier: if_set(terms.tier),
            caps: terms.caps,
            billing_day: terms.billing_day.and_then(|it| it.try_into().ok()),
        }
    }
}

pub(super) fn limit_left(limit: wire::LimitLeft) -> LimitLeft {
    let kind = match limit.kind() {
        wire::ScopedKind::Sliding => "sliding",
        wire::ScopedKind::Bucket => "bucket",
        wire::ScopedKind::Fixed => "fixed",
        wire::ScopedKind::Slots => "slots",
        wire::ScopedKind::Unspecified => "unknown",
    };
    let extent = limit.extent.unwrap_or_default();
    LimitLeft {
        name: limit.name,
        dimension: limit.dimension,
        kind,
        each: if_set(extent.each),
        value: if_set(limit.value),
        only: if_set(extent.only),
        enforce: limit.enforce,
        cap: limit.cap,
        used: limit.used,
        remaining: limit.remaining,
        resets_in: limit.resets_in_us.map(Duration::from_micros),
        added: limit.added,
        is_credit: limit.credit,
        is_restored: limit.restored,
        reserved: limit.reserved,
        held: limit.held.map(|it| HeldUse {
            units: it.units,
            returns_in: Duration::from_micros(it.returns_in_us),
            is_partial: it.partial,
        }),
    }
}

/// A name for which the schema has the empty text if there is none.
pub(super) fn if_set(name: String) -> Option<String> {
    (!name.is_empty()).then_some(name)
}
