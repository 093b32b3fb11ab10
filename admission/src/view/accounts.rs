//! Views of a target's scoped limits, and of what its tenants have left.

use crate::{
    DimensionName, Extent, LabelValue, LimitName, Micros, ScopedKind, TenantName, Terms, TierName,
};

/// The state of a target's scoped limits, accounts and ledger. Empty if its policy uses none of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountsView {
    /// Each scoped limit, in the policy's order.
    pub limits: Vec<ScopedUse>,
    /// Number of accounts with use, up to [`ACCOUNTS_MAX`](crate::limits::ACCOUNTS_MAX).
    pub accounts: u64,
    /// See [`State::unnamed_accounts`](crate::State::unnamed_accounts).
    pub unnamed: u64,
    /// Number of calls that wait for an account. They are not in the target's queue, nor among its `waiting` ones.
    pub blocked: u64,
    /// Number of tenants with [`Terms`].
    pub tenants_with_terms: u64,
    /// Calls that were shed from a full queue, since the target was created.
    pub shed: u64,
    /// Rows of the ledger, up to [`LEDGER_ROWS_MAX`](crate::limits::LEDGER_ROWS_MAX).
    pub ledger_rows: u64,
    /// Calls in the ledger's overflow row.
    pub ledger_overflow_calls: u64,
    /// All that the ledger has booked since the target was created, taken or not, in pico-USD.
    pub booked: u128,
    /// The estimates that corrections have reversed, and operators' refunds, in pico-USD.
    pub reversed: u128,
    /// Bookings that a late release can still correct, up to [`OPEN_BOOKINGS_MAX`](crate::limits::OPEN_BOOKINGS_MAX).
    pub open_bookings: u64,
    /// Adjustments that are remembered, up to [`ADJUSTMENTS_MAX`](crate::limits::ADJUSTMENTS_MAX).
    pub adjustments: u64,
}

/// Use of one scoped limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScopedUse {
    /// The limit's name.
    pub name: LimitName,
    /// The cap in units, without exceptions.
    pub cap: u64,
    /// Units that count against the cap now; `None` with `each`, where every account has its own.
    pub used: Option<u64>,
    /// Time until the next reset of a fixed window; `None` for other kinds, and until the leader has told the time.
    pub resets_in: Option<Micros>,
    /// Time left of a hold after a Retry-After.
    pub held_for: Micros,
    /// Asks that the limit has deferred or rejected since it was added to the policy.
    pub held: u64,
    /// Calls that the limit would have held if it were enforced, since it was added to the policy.
    pub would_hold: u64,
    /// The tenants of the latest of those calls, newest first, each with its number of them since it entered this list.
    pub would_hold_tenants: Vec<(TenantName, u64)>,
}

/// What a new policy would do to a [quota](crate::ScopedLimit::is_quota) that it adds, renames or changes in more than its caps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaChange {
    /// The limit's name in the new policy.
    pub limit: LimitName,
    /// The limits of the policy in force that it succeeds.
    pub predecessors: Vec<LimitName>,
    /// True if it takes their use, or that which it had when an earlier change removed it. False if it begins empty.
    pub takes_use: bool,
    /// The accounts in which that use reaches the cap: tenants, or values of the label in `each`.
    pub used_up: u64,
    /// The tenants whose own caps in a predecessor do not pass to it.
    pub caps_lost: u64,
}

/// What one tenant has left at a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    /// The tenant's tier, from its terms or else from the policy.
    pub tier: Option<TierName>,
    /// The tier and the caps that are set for the tenant outside the policy.
    pub terms: Terms,
    /// The policy's `limits`, then those of its `scoped_limits` that can count the tenant's calls.
    pub limits: Vec<LimitLeft>,
    /// Version of the policy.
    pub policy_version: u64,
}

/// What is left of one limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitLeft {
    /// The limit's name.
    pub name: LimitName,
    /// The dimension that the limit counts.
    pub dimension: DimensionName,
    /// The limit's kind.
    pub kind: ScopedKind,
    /// Which calls share the account.
    pub extent: Extent,
    /// The value of the label in `each` whose account this is; `None` without such a label.
    pub value: Option<LabelValue>,
    /// False if the limit only counts, and makes no call wait.
    pub enforce: bool,
    /// The account's cap in units, after tiers, exceptions and additions.
    pub cap: u64,
    /// Units that count against the cap now. Reports and corrections can take this above the cap.
    pub used: u64,
    /// Units that could start now, if no call waited and none was paced.
    pub remaining: u64,
    /// Time until the next reset of a fixed window, or else until all present use has expired. `None` for slots, and
    /// for credit, and for another fixed window until the leader has told the time.
    pub resets_in: Option<Micros>,
    /// The units that adjustments have added to the cap in this window. If they take it below 0, the rest counts as `used`.
    pub added: i64,
    /// True for a fixed window that never resets. Its balance is `cap` less `used`, and can be negative.
    pub is_credit: bool,
    /// True if nothing remains because the cluster was restored from a backup.
    pub is_restored: bool,
    /// The part of `used` that running calls only reserve. It is 0 except in a fixed window of a tenant's own.
    pub reserved: u64,
    /// The part of `used` that is only held. Only [`State::quota_with_held`](crate::State::quota_with_held) looks for it.
    pub held: Option<HeldUse>,
}

/// What calls whose grants have expired still reserve in one of a tenant's own accounts, beyond their estimates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldUse {
    /// The units that return unless a late release claims them.
    pub units: u64,
    /// Time until all of them have returned, at the latest.
    pub returns_in: Micros,
    /// True if more may be held, since only the newest [`HELD_BOOKINGS_MAX`](crate::limits::HELD_BOOKINGS_MAX) of the
    /// tenant's open bookings were read.
    pub is_partial: bool,
}

/// One tenant of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantView {
    /// The tenant's name.
    pub name: TenantName,
    /// False if the tenant has neither terms nor accounts.
    pub is_known: bool,
    /// The tenant's tier, from its terms or else from the policy.
    pub tier: Option<TierName>,
    /// What is set for the tenant outside the policy.
    pub terms: Terms,
    /// The limits with `each = "tenant"`, in the policy's order.
    pub limits: Vec<LimitLeft>,
}

/// The cap that an operator has set for one member of a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueCap {
    /// The limit.
    pub limit: LimitName,
    /// The value of the label in the limit's `each`.
    pub value: LabelValue,
    /// The cap in units.
    pub cap: u64,
}

/// A part of a long list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The items. There may be none although more follow.
    pub items: Vec<T>,
    /// Where the next page begins; `None` if this is the last.
    pub next: Option<u128>,
}
