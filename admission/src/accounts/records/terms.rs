//! What operators have set for single tenants, and what holds in one account as a result.

use super::past_caps::PastCaps;
use super::route::Caller;
use super::value_caps::ValueCaps;
use crate::collections::by_tenant::ByTenant;
use crate::collections::digest_map::{DigestMap, Epoch, Record};
use crate::encoding::codec::canonical;
use crate::invariant::{Checked, ensure};
use crate::types::time::Time;
use crate::{LabelValue, ScopedLimit, TenantName, Terms};
use std::collections::BTreeMap;

/// What holds for one limit in one account.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AccountTerms {
    /// The cap, without additions.
    pub(crate) cap: u64,
    /// True if an operator has set the tenant's cap to 0. Nothing that was added or set for a member then counts.
    pub(crate) is_suspended: bool,
    /// True for credit whose cap is from the policy. A lower cap then takes nothing from an account that has begun with more.
    pub(crate) keeps_start: bool,
    /// The day on which the account's months begin, if the limit asks for that and it is not the first.
    pub(crate) billing_day: Option<u8>,
    /// Until when the account counts as used up after a restore.
    pub(crate) spent_until: Time,
}

impl AccountTerms {
    pub(crate) fn with_cap(cap: u64) -> AccountTerms {
        AccountTerms {
            cap,
            ..AccountTerms::default()
        }
    }

    /// The terms that would hold in a limit if the tenant had no cap of 0.
    pub(crate) fn without_suspension(self, limit: &ScopedLimit) -> AccountTerms {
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
pub(crate) struct TenantTerms {
    tenant: TenantName,
    pub(crate) terms: Terms,
    pub(crate) past: PastCaps,
    pub(crate) value_caps: ValueCaps,
    /// By the id of each limit that a reset has opened for this tenant, the time until which a restore had closed it.
    pub(crate) reopened: BTreeMap<u64, Time>,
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
    pub(crate) fn new(tenant: &TenantName) -> TenantTerms {
        TenantTerms {
            tenant: tenant.clone(),
            terms: Terms::default(),
            past: PastCaps::default(),
            value_caps: ValueCaps::default(),
            reopened: BTreeMap::new(),
            epoch: Epoch::default(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.terms == Terms::default()
            && self.past.is_empty()
            && self.value_caps.len() == 0
            && self.reopened.is_empty()
    }
}

/// The terms of a target's tenants, by the keyed hash of each tenant's name.
#[derive(Debug, Default)]
pub(crate) struct TermsTable {
    pub(crate) records: DigestMap<TenantTerms>,
    /// Not stored.
    names: ByTenant,
    /// The number of all tenants' caps for single members. Not stored.
    value_caps: usize,
}

impl TermsTable {
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn get(&self, digest: u128) -> Option<&TenantTerms> {
        self.records.get(digest)
    }

    pub(crate) fn names(&self) -> &ByTenant {
        &self.names
    }

    pub(crate) fn value_caps(&self) -> usize {
        self.value_caps
    }

    /// Changes a tenant's record, which begins empty and is removed if it ends so.
    pub(crate) fn change(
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
    pub(crate) fn rekey(&mut self, digest: impl Fn(&TenantName) -> u128) {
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
    pub(crate) fn change_each(&mut self, mut change: impl FnMut(&mut TenantTerms)) {
        self.value_caps = 0;
        self.records.change_each(|record| {
            change(record);
            self.value_caps = self.value_caps.saturating_add(record.value_caps.len());
        });
    }

    /// Rebuilds what is not stored.
    pub(crate) fn restore(&mut self) {
        for (digest, record) in self.records.sorted() {
            self.names.insert(&record.tenant, digest);
            self.value_caps = self.value_caps.saturating_add(record.value_caps.len());
        }
    }

    pub(crate) fn check(&self) -> Checked {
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
pub(crate) struct Whose<'a> {
    pub(crate) tenant: &'a TenantName,
    /// The hash of the tenant's name under the target's secret key.
    pub(crate) digest: u128,
    pub(crate) value: Option<&'a LabelValue>,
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
