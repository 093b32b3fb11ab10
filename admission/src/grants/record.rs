//! The record of one grant.

use super::{Prepaid, Step};
use crate::accounts::{Basis, Debits};
use crate::calls::AdmissionKey;
use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer, canonical};
use crate::estimate::{Charge, Uncertain};
use crate::ledger::Bill;
use crate::meters::{Dimensions, MeterSet, Start};
use crate::queue::QueueKey;
use crate::queue::ticket::QueuePlace;
use crate::types::time::Time;
use crate::types::units::{DimensionSet, Share, Units, is_zero};
use crate::{DimensionName, EstimateCause, Policy};

/// A live grant.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) admission: AdmissionKey,
    /// The tenant and priority that are charged.
    pub(crate) queue: QueueKey,
    /// Digest of the principal that owns it.
    pub(crate) owner: u64,
    pub(crate) start: Start,
    pub(crate) charge: Charge,
    /// Dominant share of the charge.
    pub(crate) share: Share,
    /// The place that the call had, and gets back if the start is undone.
    pub(crate) place: QueuePlace,
    /// When the grant expires unless it is released or extended.
    pub(crate) expires: Time,
    /// The grant's charges to accounts, and its bill; `None` under a policy without either.
    pub(crate) debits: Option<Box<Debits>>,
    /// The record of a prepaid grant; `None` for a single call.
    pub(crate) prepaid: Option<Box<Prepaid>>,
}

impl Grant {
    /// The grant's bill; `None` if its calls have no prices.
    pub(crate) fn bill(&self) -> Option<&Bill> {
        self.debits.as_ref()?.bill.as_ref()
    }

    /// What the grant's calls are billed by; `None` without accounts, and under rules that bill the charge.
    pub(crate) fn basis(&self) -> Option<&Basis> {
        self.debits.as_ref()?.basis.as_ref()
    }

    /// The price that this many of the grant's calls are expected to have, in pico-USD; `None` without a forecast or prices.
    pub(crate) fn expected_price(&self, calls: u32) -> Option<u64> {
        let one = self.bill()?.expected(&self.basis()?.forecast);
        Some(one.pico_usd.saturating_mul(calls.into()))
    }

    /// The last step of a prepaid grant. From the first on, no call starts on it and it is never refunded whole.
    pub(crate) fn last_step(&self) -> Option<&Step> {
        self.prepaid.as_ref()?.last.as_ref()
    }

    /// Moves the grant's parts into a new grant, so that they can be changed beside the other parts of the target.
    pub(crate) fn take_parts(&mut self) -> Grant {
        Grant {
            charge: self.charge.clone(),
            debits: self.debits.take(),
            prepaid: self.prepaid.take(),
            ..*self
        }
    }

    /// The part of one call that is open, although its charge is a reservation. Estimates learn from that too.
    pub(crate) fn reserved_part(&self, dimensions: &Dimensions) -> Option<Uncertain> {
        let forecast = &self.basis()?.forecast;
        let mut reserved = DimensionSet::default();
        for expected in forecast.0.iter().filter(|it| it.is_open) {
            let index = dimensions.index_of(&expected.dimension);
            if let Some(index) = index.filter(|index| !self.charge.is_open(*index)) {
                reserved.insert(index);
            }
        }
        let lower = || dimensions.each(|it| forecast.get(it).map_or(0, |it| it.lower));
        (!reserved.is_empty()).then(|| Uncertain::of_reserved(lower(), reserved))
    }

    /// True where a limit of the policy counts the grant's full use, and where that has a price, since a call without usage
    /// is billed for its estimate.
    pub(crate) fn learns_full_use(&self, policy: &Policy, dimension: &DimensionName) -> bool {
        let plain = policy.limits.iter().map(|it| &it.dimension);
        let scoped = policy.scoped_limits.iter().map(|it| &it.dimension);
        plain.chain(scoped).any(|it| it == dimension)
            || self.bill().is_some_and(|it| it.has_price(dimension))
    }

    /// How the grant's share changes if its charge goes from the `old` units to the `new` ones.
    pub(crate) fn share_change(&self, meters: &MeterSet, old: &Units, new: &Units) -> Share {
        if is_zero(new) {
            return self.share.refunded();
        }
        // Both shares are computed with the current caps, so a changed cap alone does not move the tags.
        meters.share(new).minus(meters.share(old))
    }
}

/// A grant, or what is remembered of it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum GrantRecord {
    Live(Box<Grant>),
    /// Released, cancelled or expired. Remembered to answer repeated releases.
    Ended {
        admission: AdmissionKey,
        /// Digest of the principal that owned it.
        owner: u64,
        /// True if the grant expired.
        expired: bool,
    },
    /// An ended grant with a price. Boxed, so that records without one stay small.
    Booked(Box<BookedGrant>),
}

/// An ended grant whose call is in the ledger.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BookedGrant {
    pub(super) admission: AdmissionKey,
    pub(super) owner: u64,
    pub(super) expired: bool,
    /// The price that was booked, in pico-USD.
    pub(super) price: u64,
    pub(super) estimated: Option<EstimateCause>,
}

canonical!(BookedGrant {
    admission,
    owner,
    expired,
    price; V5: estimated
});

impl GrantRecord {
    pub(super) fn owner(&self) -> u64 {
        match self {
            GrantRecord::Live(grant) => grant.owner,
            GrantRecord::Ended { owner, .. } => *owner,
            GrantRecord::Booked(booked) => booked.owner,
        }
    }

    pub(super) fn admission(&self) -> AdmissionKey {
        match self {
            GrantRecord::Live(grant) => grant.admission,
            GrantRecord::Ended { admission, .. } => *admission,
            GrantRecord::Booked(booked) => booked.admission,
        }
    }

    /// The grant, unless it ended.
    pub(super) fn live(&self) -> Option<&Grant> {
        match self {
            GrantRecord::Live(grant) => Some(grant),
            GrantRecord::Ended { .. } | GrantRecord::Booked(_) => None,
        }
    }

    /// Ends the grant and returns it, unless it had ended before.
    pub(super) fn end(&mut self, expired: bool) -> Option<Box<Grant>> {
        let &Grant {
            admission, owner, ..
        } = self.live()?;
        match std::mem::replace(
            self,
            GrantRecord::Ended {
                admission,
                owner,
                expired,
            },
        ) {
            GrantRecord::Live(grant) => Some(grant),
            GrantRecord::Ended { .. } | GrantRecord::Booked(_) => None,
        }
    }
}

impl Canonical for Grant {
    fn put(&self, out: &mut Writer) {
        (self.admission, self.queue).put(out);
        (self.owner, self.start).put(out);
        (self.charge.units, self.share).put(out);
        self.charge.uncertain.put(out);
        (self.place.tag, self.place.serial).put(out);
        self.expires.put(out);
        if out.format().has_accounts() {
            self.debits.put(out);
        }
        if out.format().prepays() {
            self.charge.calls.put(out);
            self.prepaid.iter().for_each(|prepaid| prepaid.put(out));
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (admission, queue) = Canonical::take(from)?;
        let (owner, start) = Canonical::take(from)?;
        let (units, share) = Canonical::take(from)?;
        let uncertain = Canonical::take(from)?;
        let (tag, serial) = Canonical::take(from)?;
        let expires = Canonical::take(from)?;
        let debits = if from.format().has_accounts() {
            Canonical::take(from)?
        } else {
            None
        };
        let calls = if from.format().prepays() {
            Canonical::take(from)?
        } else {
            0
        };
        let prepaid = (calls > 0).then(|| Canonical::take(from)).transpose()?;
        let (charge, place) = (
            Charge {
                units,
                uncertain,
                calls,
            },
            QueuePlace { tag, serial },
        );
        Ok(Grant {
            admission,
            queue,
            owner,
            start,
            charge,
            share,
            place,
            expires,
            debits,
            prepaid,
        })
    }
}

impl Canonical for GrantRecord {
    fn put(&self, out: &mut Writer) {
        match self {
            GrantRecord::Live(grant) => {
                out.push(0);
                grant.put(out);
            }
            GrantRecord::Ended {
                admission,
                owner,
                expired,
            } => {
                out.push(1);
                admission.put(out);
                owner.put(out);
                expired.put(out);
            }
            GrantRecord::Booked(booked) => {
                out.push(2);
                booked.put(out);
            }
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let error = from.expected("a grant record");
        match u8::take(from)? {
            0 => Canonical::take(from).map(GrantRecord::Live),
            1 => Ok(GrantRecord::Ended {
                admission: Canonical::take(from)?,
                owner: Canonical::take(from)?,
                expired: Canonical::take(from)?,
            }),
            2 if from.format().has_accounts() => Canonical::take(from).map(GrantRecord::Booked),
            2.. => Err(error),
        }
    }
}
