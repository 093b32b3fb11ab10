//! Finds the terms of one account, from the policy's exceptions and tiers and from what operators set for single tenants.

use super::value_caps::ValueCaps;
use crate::accounts::change::PastCaps;
use crate::accounts::limit::Tracked;
use crate::accounts::scope::AccountKey;
use crate::accounts::table::{Account, Holder};
use crate::accounts::{Accounts, Caller};
use crate::collections::by_tenant::ByTenant;
use crate::collections::digest_map::{DigestMap, Epoch, Record};
use crate::encoding::codec::canonical;
use crate::invariant::{Checked, ensure};
use crate::types::time::Time;
use crate::{LabelName, LabelValue, Policy, ScopedLimit, TenantName, Terms, TierName};
use std::collections::BTreeMap;

/// What holds for one limit in one account.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::accounts) struct AccountTerms {
    /// The cap, without additions.
    pub(in crate::accounts) cap: u64,
    /// True if an operator has set the tenant's cap to 0. Nothing that was added or set for a member then counts.
    pub(in crate::accounts) is_suspended: bool,
    /// True for credit whose cap is from the policy. A lower cap then takes nothing from an account that has begun with more.
    pub(in crate::accounts) keeps_start: bool,
    /// The day on which the account's months begin, if the limit asks for that and it is not the first.
    pub(in crate::accounts) billing_day: Option<u8>,
    /// Until when the account counts as used up after a restore.
    pub(in crate::accounts) spent_until: Time,
}

impl AccountTerms {
    pub(in crate::accounts) fn with_cap(cap: u64) -> AccountTerms {
        AccountTerms {
            cap,
            ..AccountTerms::default()
        }
    }

    /// The terms that would hold in a limit if the tenant had no cap of 0.
    pub(super) fn without_suspension(self, limit: &ScopedLimit) -> AccountTerms {
        AccountTerms {
            cap: if self.is_suspended {
                limit.cap
            } else {
                self.cap
            },
            is_suspended: false,
            keeps_start: self.keeps_start || (self.is_suspended && limit.is_credit()),
            ..self
        }
    }
}

/// What an operator has set for one tenant. The record is removed when it is empty.
#[derive(Clone, Debug)]
pub(in crate::accounts) struct TenantTerms {
    tenant: TenantName,
    pub(in crate::accounts) terms: Terms,
    pub(in crate::accounts) past: PastCaps,
    pub(in crate::accounts) value_caps: ValueCaps,
    /// By the id of each limit that a reset has opened for this tenant, the time until which a restore had closed it.
    pub(super) reopened: BTreeMap<u64, Time>,
    epoch: Epoch,
}

canonical!(TenantTerms {
    tenant,
    terms,
    epoch; V5: past, value_caps, reopened
});
canonical!(Terms { tier, caps; V5: billing_day });

impl Record for TenantTerms {
    fn epoch(&mut self) -> &mut Epoch {
        &mut self.epoch
    }
}

impl TenantTerms {
    pub(super) fn new(tenant: &TenantName) -> TenantTerms {
        TenantTerms {
            tenant: tenant.clone(),
            terms: Terms::default(),
            past: PastCaps::default(),
            value_caps: ValueCaps::default(),
            reopened: BTreeMap::new(),
            epoch: Epoch::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.terms == Terms::default()
            && self.past.is_empty()
            && self.value_caps.len() == 0
            && self.reopened.is_empty()
    }
}

/// The terms of a target's tenants, by the keyed hash of each tenant's name.
#[derive(Debug, Default)]
pub(in crate::accounts) struct TermsTable {
    pub(in crate::accounts) records: DigestMap<TenantTerms>,
    /// Not stored.
    names: ByTenant,
    /// The number of all tenants' caps for single members. Not stored.
    value_caps: usize,
}

impl TermsTable {
    pub(in crate::accounts) fn len(&self) -> usize {
        self.records.len()
    }

    pub(in crate::accounts) fn get(&self, digest: u128) -> Option<&TenantTerms> {
        self.records.get(digest)
    }

    pub(super) fn names(&self) -> &ByTenant {
        &self.names
    }

    pub(super) fn value_caps(&self) -> usize {
        self.value_caps
    }

    /// Changes a tenant's record, which begins empty and is removed if it ends so.
    pub(super) fn change(
        &mut self,
        (tenant, digest): (&TenantName, u128),
        change: impl FnOnce(&mut TenantTerms),
    ) {
        let record = (self.records).get_or_insert_with(digest, || TenantTerms::new(tenant));
        let others = self.value_caps.saturating_sub(record.value_caps.len());
        let epoch = record.epoch;
        change(record);
        record.epoch = epoch;
        self.value_caps = others.saturating_add(record.value_caps.len());
        if record.is_empty() {
            self.records.remove(digest);
            self.names.remove(tenant, digest);
        } else {
            self.names.insert(tenant, digest);
        }
    }

    /// Moves each record that is not at the `digest` of its tenant there, unless a newer one is there already.
    pub(in crate::accounts) fn rekey(&mut self, digest: impl Fn(&TenantName) -> u128) {
        let misplaced = self
            .records
            .sorted()
            .filter(|(key, it)| *key != digest(&it.tenant));
        for (old, record) in Vec::from_iter(misplaced.map(|(key, it)| (key, it.clone()))) {
            let (tenant, new) = (&record.tenant, digest(&record.tenant));
            self.change((tenant, old), |it| *it = TenantTerms::new(tenant));
            if self.get(new).is_none() {
                self.change((tenant, new), |it| it.clone_from(&record));
            }
        }
    }

    /// Changes all records, in arbitrary order.
    pub(in crate::accounts) fn change_each(&mut self, mut change: impl FnMut(&mut TenantTerms)) {
        self.value_caps = 0;
        self.records.change_each(|record| {
            change(record);
            self.value_caps = self.value_caps.saturating_add(record.value_caps.len());
        });
    }

    /// Rebuilds what is not stored.
    pub(in crate::accounts) fn restore(&mut self) {
        for (digest, record) in self.records.sorted() {
            self.names.insert(&record.tenant, digest);
            self.value_caps = self.value_caps.saturating_add(record.value_caps.len());
        }
    }

    pub(in crate::accounts) fn check(&self) -> Checked {
        let mut value_caps = 0usize;
        let is_indexed = self.records.all(|digest, record| {
            value_caps = value_caps.saturating_add(record.value_caps.len());
            self.names.contains(&record.tenant, digest)
        });
        ensure(
            is_indexed && (self.names.len(), self.value_caps) == (self.len(), value_caps),
            "the terms of tenants are indexed",
        )
    }
}

/// A tenant, and one of its members.
#[derive(Clone, Copy)]
pub(in crate::accounts) struct Whose<'a> {
    pub(in crate::accounts) tenant: &'a TenantName,
    /// The hash of the tenant's name under the target's secret key.
    pub(in crate::accounts) digest: u128,
    pub(in crate::accounts) value: Option<&'a LabelValue>,
}

impl<'a> Caller<'a> {
    /// Whose account of this limit counts the call.
    pub(in crate::accounts) fn in_limit(self, limit: &ScopedLimit) -> Whose<'a> {
        Whose {
            tenant: self.tenant,
            digest: self.digest,
            value: limit.member_label().and_then(|it| self.labels.get(it)),
        }
    }
}

impl Accounts {
    /// The terms of a scoped limit for this caller.
    pub(in crate::accounts) fn terms(
        &self,
        (tracked, limit): (&Tracked, &ScopedLimit),
        caller: Caller<'_>,
    ) -> AccountTerms {
        self.terms_of(caller.policy, (tracked, limit), caller.in_limit(limit))
    }

    /// The terms of a scoped limit in an account; `None` if the limit has `each`, and the account lacks its names.
    pub(in crate::accounts) fn terms_in(
        &self,
        policy: &Policy,
        (tracked, limit): (&Tracked, &ScopedLimit),
        account: &Account,
    ) -> Option<AccountTerms> {
        if limit.each.is_none() {
            return Some(plain_terms(tracked, limit));
        }
        let names = account.names()?;
        let whose = Whose {
            tenant: &names.tenant,
            digest: self.digest_of(&names.tenant),
            value: names.value.as_ref(),
        };
        Some(self.terms_of(policy, (tracked, limit), whose))
    }

    /// A limit without `each` has only its own cap. Otherwise the first that is set wins: a suspension, an operator's cap
    /// for the member, the policy's cap for the member, an operator's cap for the tenant, the policy's cap for the tenant,
    /// the cap of the tenant's tier, the limit's own.
    pub(in crate::accounts) fn terms_of(
        &self,
        policy: &Policy,
        (tracked, limit): (&Tracked, &ScopedLimit),
        whose: Whose<'_>,
    ) -> AccountTerms {
        let mut terms = plain_terms(tracked, limit);
        let has_exceptions =
            !limit.caps.is_empty() || !limit.tier_caps.is_empty() || self.terms.len() > 0;
        let Some(each) = limit.each.as_ref().filter(|_| has_exceptions) else {
            return terms;
        };
        let record = self.terms.get(whose.digest);
        let own = record.and_then(|it| it.terms.caps.get(&limit.name).copied());
        terms.is_suspended = own == Some(0) && self.rules.sells_credit();
        let set_for = |value| record.and_then(|it| it.value_caps.get(limit, value));
        terms.keeps_start = terms.keeps_start && own.or_else(|| set_for(whose.value?)).is_none();
        let exception = if terms.is_suspended || each.as_str() == LabelName::TENANT {
            own.or_else(|| limit.caps.get(whose.tenant.as_str()).copied())
        } else {
            let of_member = |value| set_for(value).or_else(|| limit.caps.get(value).copied());
            let of_member = whose.value.and_then(of_member);
            of_member.or(own)
        };
        let of_tier = || {
            limit.tier_caps.first_key_value()?;
            let tier = self.tier(policy, (whose.tenant, whose.digest))?;
            limit.tier_caps.get(tier).copied()
        };
        terms.cap = exception.or_else(of_tier).unwrap_or(limit.cap);
        if let Some(record) = record {
            let day = record.terms.billing_day;
            terms.billing_day = day.filter(|day| limit.follows_billing_day && *day > 1);
            terms.spent_until = tracked.closed_until(terms.billing_day);
            if record.reopened.get(&tracked.id) >= Some(&tracked.spent_until) {
                terms.spent_until = Time::ZERO;
            }
        }
        terms
    }

    /// A caller's account `key` in the limit at this position of the policy, for changing it.
    pub(in crate::accounts) fn holder_at<'a>(
        &self,
        caller: Caller<'a>,
        position: usize,
        key: AccountKey,
    ) -> Option<Holder<'a>> {
        let tracked = self.setup.limits.get(position)?;
        let limit = caller.policy.scoped_limits.get(position)?;
        let whose = caller.in_limit(limit);
        let has_names = limit.each.is_some() && self.rules.names_accounts();
        Some(Holder {
            key,
            terms: self.terms_of(caller.policy, (tracked, limit), whose),
            names: has_names.then_some((whose.tenant, whose.value)),
        })
    }

    /// The tier (a group of tenants with the same caps) of a tenant: the one that an operator has set, if the policy
    /// still defines it, or else the one that lists the tenant in the policy. `None` if there is neither.
    pub(in crate::accounts) fn tier<'a>(
        &'a self,
        policy: &'a Policy,
        (tenant, digest): (&TenantName, u128),
    ) -> Option<&'a TierName> {
        let tiers = &policy.tiers;
        let own = self.terms.get(digest).and_then(|it| it.terms.tier.as_ref());
        let listing = || tiers.iter().find(|(_, tenants)| tenants.contains(tenant));
        own.filter(|tier| tiers.contains_key(*tier))
            .or_else(|| listing().map(|(tier, _)| tier))
    }
}

fn plain_terms(tracked: &Tracked, limit: &ScopedLimit) -> AccountTerms {
    AccountTerms {
        spent_until: tracked.closed_until(None),
        keeps_start: limit.is_credit(),
        ..AccountTerms::with_cap(limit.cap)
    }
}
