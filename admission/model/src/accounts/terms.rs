//! The tiers and caps of tenants, and the updates that change them.

use super::counting::Start;
use super::{Auditor, Caller};
use weir_admission::{
    LimitName, ScopedLimit, TenantName, TenantOutcome, TenantRefusal, TierName, UpdateTenant,
};

impl Auditor {
    pub(super) fn tier(&self, tenant: &TenantName) -> Option<TierName> {
        let tiers = &self.policy.tiers;
        let own = self.terms.get(tenant).and_then(|terms| terms.tier.clone());
        let listed = tiers.keys().find(|tier| tiers[*tier].contains(tenant));
        own.filter(|tier| tiers.contains_key(tier))
            .or(listed.cloned())
    }

    pub(super) fn cap(&self, limit: &ScopedLimit, caller: &Caller) -> u64 {
        let own = self
            .terms
            .get(&caller.tenant)
            .and_then(|terms| terms.caps.get(&limit.name));
        let of_tier = self
            .tier(&caller.tenant)
            .and_then(|tier| limit.tier_caps.get(&tier));
        let in_order = match limit.each.as_ref().map(|each| each.as_str()) {
            None => [None; 3],
            Some(_) if own == Some(&0) => [own; 3],
            Some("tenant") => [own, limit.caps.get(caller.tenant.as_str()), of_tier],
            Some(label) => [
                caller.label(label).and_then(|it| limit.caps.get(&it)),
                own,
                of_tier,
            ],
        };
        *in_order.into_iter().flatten().next().unwrap_or(&limit.cap)
    }

    pub(super) fn update(&mut self, update: &UpdateTenant) -> TenantOutcome {
        let limits = &self.policy.scoped_limits;
        let named = |name: &LimitName| {
            limits
                .iter()
                .find(|limit| limit.name == *name && limit.each.is_some())
        };
        if let Some(Some(tier)) = &update.tier
            && !self.policy.tiers.contains_key(tier)
        {
            return TenantOutcome::Refused(TenantRefusal::TierUnknown(tier.clone()));
        }
        let set = update
            .caps
            .keys()
            .filter(|name| update.caps[*name].is_some());
        if let Some(name) = set.chain(&update.reset).find(|name| named(name).is_none()) {
            return TenantOutcome::Refused(TenantRefusal::LimitUnknown(name.clone()));
        }
        if let Some(name) = update
            .reset
            .iter()
            .find(|name| named(name).unwrap().ttl.is_some())
        {
            return TenantOutcome::Refused(TenantRefusal::NotResettable(name.clone()));
        }
        for name in &update.reset {
            let label = named(name).unwrap().each.clone().unwrap();
            if label.as_str() != "tenant" && update.labels.get(&label).is_none() {
                return TenantOutcome::Refused(TenantRefusal::LabelMissing(name.clone(), label));
            }
        }
        let caller = Caller {
            tenant: update.tenant.clone(),
            priority: self.policy.priorities[0].name.clone(),
            labels: update.labels.clone(),
        };
        for (place, limit) in limits.iter().enumerate() {
            if limit.each.is_some()
                && limit.ttl.is_none()
                && (update.reset_all || update.reset.contains(&limit.name))
            {
                let account = caller.account(place, limit);
                self.starts
                    .iter_mut()
                    .filter(|start| start.account == account)
                    .for_each(Start::reset);
            }
        }
        let terms = self.terms.entry(update.tenant.clone()).or_default();
        terms.tier = update.tier.clone().unwrap_or(terms.tier.take());
        terms.caps.retain(|name, _| !update.caps.contains_key(name));
        terms.caps.extend(
            update
                .caps
                .iter()
                .filter_map(|(name, cap)| Some((name.clone(), (*cap)?))),
        );
        TenantOutcome::Updated(terms.clone())
    }
}
