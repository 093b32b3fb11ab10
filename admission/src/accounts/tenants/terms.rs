//! Finds the terms of one account, from the policy's exceptions and tiers and from what operators set for single tenants.

use crate::accounts::records::{AccountKey, AccountTerms, Tracked, Whose};
use crate::accounts::table::{Account, Holder};
use crate::accounts::{Accounts, Caller};
use crate::types::time::Time;
use crate::{LabelName, Policy, ScopedLimit, TenantName, TierName};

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
