//! Finds a call's *home*, the upstream that probably has its prompt cached.
//! It is one of the matching upstreams with the least `spill_after`, which [`home_among`] chooses.

use super::Router;
use super::request::Request;
use crate::{HomeCandidate, LabelValue, home_among};

impl Router<'_> {
    /// The name of the call's home; `None` if it has no affinity.
    pub(super) fn home<'a>(&self, request: &Request<'a>) -> Option<&'a LabelValue> {
        if request.routing.affinity == 0 {
            return None;
        }
        let matching = request.matching.iter().copied();
        let least = matching.clone().map(|it| it.upstream.spill_after).min()?;
        let first = Vec::from_iter(matching.filter(|it| it.upstream.spill_after == least));
        let candidates = Vec::from_iter(first.iter().map(|it| HomeCandidate {
            name: it.upstream.name.as_str(),
            tokens_cap: (self.accounts).named_tokens_cap(it.key, || request.labels_at(it.upstream)),
            slots: self.accounts.slots_of(self.policy, &it.upstream.name),
        }));
        let at = home_among(request.routing.affinity, &candidates, |_| true)?;
        first.get(at).map(|it| &it.upstream.name)
    }
}
