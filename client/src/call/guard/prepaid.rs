//! Guards and prepaid grants: the guard of an ask that refills a cache, and the end of a call that ran on such a grant.

use super::{Guard, Outcome, Receipt, ResponseReceipt, Right, Settlement};
use crate::Error;
use crate::call::check_amounts;
use crate::call::prepaid::{Missed, PrepaidCall};
use crate::client::Owner;
use crate::clock::Moment;
use crate::lock::lock;
use crate::prepaid::{Biller, End, Granted, Used};
use crate::provider::Verdict;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use weir_admission::TargetName;
use weir_proto::v1::{ProviderResponse, ReleaseRequest, UsageRules};

impl Guard {
    #[inline]
    pub(crate) fn prepaid(owner: Arc<Owner>, target: TargetName, call: PrepaidCall) -> Guard {
        Guard::new(owner, target, Right::Prepaid(call))
    }

    /// True if the call runs on a [prepaid](crate::Options::prepaid) grant, which it shares with others.
    pub fn is_prepaid(&self) -> bool {
        matches!(self.0.right, Right::Prepaid(_))
    }

    /// True if this is the guard of a whole prepaid grant. No caller gets one.
    pub(crate) fn is_refill(&self) -> bool {
        matches!(&self.0.right, Right::Granted(grant) if grant.calls > 0)
    }

    /// The guard's grant as of now, if this is the guard of a whole prepaid grant.
    pub(crate) fn as_granted(&self, biller: Option<Arc<Biller>>) -> Option<Granted> {
        let Right::Granted(grant) = &self.0.right else {
            return None;
        };
        let micros = |nanos: u128| u64::try_from(nanos.div_ceil(1_000)).unwrap_or(u64::MAX);
        let lateness = *lock(&grant.lateness);
        (grant.calls > 0).then(|| Granted {
            grant: grant.id,
            calls: grant.calls,
            charged: self.0.charged.get().clone(),
            reply_window_us: micros(lateness.window().as_nanos()),
            validity_us: grant.validity_us,
            would_hold: self.0.would_hold.as_deref().map(Arc::from),
            late_us: micros(lateness.at(Moment::now()).as_nanos()),
            biller,
        })
    }

    /// How the usage of its grant's calls is read, if it is [for the cache](Guard::is_refill).
    pub(crate) fn usage_rules(&self) -> Option<&UsageRules> {
        let Right::Granted(grant) = &self.0.right else {
            return None;
        };
        grant.usage_rules.as_deref()
    }

    /// Leaves the release to a cache.
    pub(crate) fn hand_over(&mut self) {
        self.0.is_open = false;
    }

    /// Stops the calls of a prepaid key if the cluster has `read` a refusal in a response, in which this client saw none.
    pub(super) fn heed(&self, unread: &ResponseReceipt, read: &ResponseReceipt) {
        let is_refusal =
            |it: &ResponseReceipt| matches!(it.verdict, Verdict::Throttled | Verdict::Exhausted);
        let has_to_wait = is_refusal(read) || read.retry_in > Duration::ZERO;
        if let Right::Prepaid(call) = &self.0.right
            && has_to_wait
            && !is_refusal(unread)
        {
            call.hot_key().throttled();
        }
    }

    /// Replaces a prepaid call's permit, which is no longer current. `None` if the call has to ask singly.
    pub(super) async fn renew_prepaid(late: &mut PrepaidCall) -> Result<Option<Guard>, Error> {
        late.not_sent();
        let Some(costs) = late.key().costs_of("", late.call.terms()) else {
            return Ok(None);
        };
        let missed = Missed::new(late.hot_key().clone(), costs, None);
        missed.wait(&late.call, late.deadline_at).await
    }
}

/// Adds a call to the sums of its grant, without what is invalid. Returns a step to send at once, and the receipt or what was
/// invalid. The receipt has no price, because that is booked only with the whole grant's.
#[inline]
pub(super) fn end(
    call: &mut PrepaidCall,
    mut outcome: Outcome,
    mut used: Used,
    response: Option<Box<ProviderResponse>>,
) -> (Option<Box<ReleaseRequest>>, Result<Receipt, Error>) {
    let mut checked = outcome.check();
    // Only names that the key lacks can be ignored.
    let mut stated = BTreeMap::new();
    if !used.is_plain() {
        stated = used.to_map(call.key());
        if let Err(error) = check_amounts("actual", &stated) {
            (used, checked) = (Used::default(), Err(error));
        }
    }
    let mut receipt = Receipt::without_price(match outcome {
        Outcome::NotSent => Settlement::Applied,
        Outcome::Ok | Outcome::Throttled { .. } | Outcome::Failed => Settlement::Recorded,
    });
    let (step, bill) = call.end(End {
        outcome,
        used,
        ended: None,
        response,
    });
    if let Some(bill) = bill {
        let ignored = Vec::from_iter(bill.ignored.iter().map(|it| it.as_str()));
        let warned = &call.hot_key().owner.shared.ignored_names;
        warned.warn(call.key().target(), &stated, &ignored);
        receipt = receipt.with_doubts(bill.booked.estimated, &ignored);
    }
    (step.map(Box::new), checked.map(|()| receipt))
}
