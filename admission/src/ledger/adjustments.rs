//! The adjustments of the last five weeks, by which a repeated one is recognised and support staff see what was done.

use crate::collections::by_tenant::{Capacity, Holdings};
use crate::collections::digest_map::{DigestMap, Epoch, Record};
use crate::collections::hash::keyed;
use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer, canonical, stored_fields};
use crate::invariant::{Checked, ensure};
use crate::limits::{ADJUSTMENT_MEMORY, ADJUSTMENTS_MAX};
use crate::planted::Bug;
use crate::types::time::Time;
use crate::{AdjustTenant, Page, Rules, TenantName, TenantRefusal, TenantTable, Transfer};

/// The adjustments that one target remembers.
#[derive(Debug, Default)]
pub(crate) struct Adjustments {
    /// By the keyed digest of the tenant and the id.
    applied: DigestMap<Applied>,
    /// Not stored.
    holdings: Holdings,
}

#[derive(Debug)]
struct Applied {
    adjustment: AdjustTenant,
    at: Time,
    epoch: Epoch,
}

stored_fields!(Adjustments { applied });
canonical!(Applied {
    adjustment,
    at,
    epoch
});
canonical!(AdjustTenant {
    target,
    tenant,
    id,
    principal,
    at,
    add,
    transfer,
    labels
});

impl Canonical for Transfer {
    fn put(&self, out: &mut Writer) {
        match *self {
            Transfer::Charge(units) => (false, units).put(out),
            Transfer::Refund(units) => (true, units).put(out),
        }
    }

    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match Canonical::take(from)? {
            (false, units) => Transfer::Charge(units),
            (true, units) => Transfer::Refund(units),
        })
    }
}

impl Record for Applied {
    fn epoch(&mut self) -> &mut Epoch {
        &mut self.epoch
    }
}

/// How the key of an adjustment is made.
#[derive(Clone, Copy)]
pub(crate) struct Keying {
    pub(crate) secret: u128,
    pub(crate) rules: Rules,
}

impl Keying {
    fn key_of(self, AdjustTenant { tenant, id, .. }: &AdjustTenant) -> u128 {
        let (tenant, id) = (tenant.as_str().as_bytes(), id.as_str().as_bytes());
        match self.rules.keeps_adjustment_ids_apart() {
            true => keyed(self.secret, b'J', [tenant, id]),
            false => keyed(self.secret, b'j', [id]),
        }
    }
}

impl AdjustTenant {
    fn repeats(&self, other: &AdjustTenant) -> bool {
        (&self.tenant, &self.add, self.transfer, &self.labels)
            == (&other.tenant, &other.add, other.transfer, &other.labels)
    }
}

impl Adjustments {
    pub(crate) fn len(&self) -> usize {
        self.applied.len()
    }

    /// True if an adjustment has to be applied, and false if it was before.
    ///
    /// # Errors
    /// Its id stands for another, or it cannot be remembered. None is forgotten early, since it could then be applied twice.
    pub(crate) fn is_new(&self, keying: Keying, new: &AdjustTenant) -> Result<bool, TenantRefusal> {
        let held = |_| self.holdings.count(&new.tenant);
        match self.applied.get(keying.key_of(new)) {
            Some(known) if known.adjustment.repeats(new) => {
                Ok(Bug::AdjustmentRepeated.is_planted())
            }
            Some(_) => Err(TenantRefusal::IdConflict),
            None if Capacity(ADJUSTMENTS_MAX).has_room(self.len(), held) => Ok(true),
            None => Err(TenantRefusal::Full(TenantTable::Adjustments)),
        }
    }

    pub(crate) fn remember(&mut self, now: Time, keying: Keying, adjustment: &AdjustTenant) {
        let key = keying.key_of(adjustment);
        self.applied.get_or_insert_with(key, || {
            self.holdings.insert(&adjustment.tenant, (now, key));
            Applied {
                adjustment: adjustment.clone(),
                at: now,
                epoch: Epoch::default(),
            }
        });
    }

    /// Moves each adjustment that was remembered under another key to the one that it has now.
    pub(crate) fn rekey(&mut self, keying: Keying) {
        let all = self.applied.sorted();
        let misplaced = all.filter(|(key, it)| *key != keying.key_of(&it.adjustment));
        let misplaced = misplaced.map(|(key, it)| (key, it.at, it.adjustment.clone()));
        for (key, at, adjustment) in Vec::from_iter(misplaced) {
            self.holdings.remove(&adjustment.tenant, (at, key));
            self.applied.remove(key);
            self.remember(at, keying, &adjustment);
        }
    }

    /// Forgets the oldest adjustment if its time is over; false if it is not.
    #[inline]
    pub(crate) fn forget_next(&mut self, now: Time) -> bool {
        let over = (self.holdings.oldest()).filter(|(at, _)| at.after(ADJUSTMENT_MEMORY) <= now);
        let Some((entry, record)) = over.and_then(|it| Some((it, self.applied.get(it.1)?))) else {
            return false;
        };
        self.holdings.remove(&record.adjustment.tenant, entry);
        self.applied.remove(entry.1);
        true
    }

    /// See [`State::adjustments`](crate::State::adjustments).
    pub(crate) fn page(
        &self,
        tenant: &TenantName,
        after: u128,
        most: usize,
    ) -> Page<&AdjustTenant> {
        let before = self.applied.get(after).map(|it| (it.at, after));
        // Once the last of a page is forgotten, so are all older ones.
        let is_over = after != 0 && before.is_none();
        let mut entries = self.holdings.newest(tenant, before).filter(|_| !is_over);
        let keys = Vec::from_iter(entries.by_ref().take(most.max(1)).map(|(_, key)| key));
        let records = keys.iter().filter_map(|key| self.applied.get(*key));
        Page {
            items: records.map(|it| &it.adjustment).collect(),
            next: entries.next().and(keys.last().copied()),
        }
    }

    /// Rebuilds what is not stored.
    pub(crate) fn restore(&mut self) {
        for (key, it) in self.applied.sorted() {
            self.holdings.insert(&it.adjustment.tenant, (it.at, key));
        }
    }

    pub(crate) fn check(&self, secrets: &[u128], rules: Rules) -> Checked {
        let is_sound = |key, it: &Applied| {
            secrets
                .iter()
                .any(|&secret| key == Keying { secret, rules }.key_of(&it.adjustment))
        };
        ensure(
            self.applied.all(is_sound) && self.holdings.total() == self.len(),
            "adjustments stand at their keys",
        )
    }
}
