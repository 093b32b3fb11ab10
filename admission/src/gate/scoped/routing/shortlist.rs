//! Leaves out the upstreams that can neither win a new call nor learn from it, so that their routes are never built.
//!
//! Among the upstreams that have room, the least full one wins. So only the *favourite* is built at first, whose provider
//! account looks the emptiest. If it has room, a look at another account usually shows that this one is fuller. It has to show
//! as well that the account has room, because one that is passed over for lack of room is told so. In any doubt the candidate
//! is built, so nothing here changes a decision.

use super::Router;
use super::candidate::{Candidate, Prospect};
use super::request::Request;
use crate::Micros;
use crate::accounts::Stop;
use crate::providers::Fullness;
use crate::types::time::Time;

/// A favourite that has room for the call.
#[derive(Clone, Copy)]
struct Favourite<'a> {
    candidate: &'a Candidate,
    /// The key of its provider account.
    key: u128,
}

impl Router<'_> {
    /// Adds to `seen` those candidates of a group with equal penalties that matter, in the group's order. The call must have
    /// neither an anchor nor a ticket.
    pub(super) fn shortlist(
        &self,
        now: Time,
        request: &Request<'_>,
        group: &[Prospect<'_>],
        seen: &mut Vec<Candidate>,
    ) {
        let stated = &request.stem.stated;
        let emptiest = group.iter().enumerate().min_by_key(|(_, it)| {
            let fullness = (self.accounts).provider_fullness(now, it.matching.key, &stated.lower);
            (!it.is_probe, fullness)
        });
        let Some((position, prospect)) = emptiest else {
            return;
        };
        let built = self.candidate(now, request, prospect);
        let favourite = built
            .as_ref()
            .filter(|it| it.fits && it.blocked_at.is_none())
            .filter(|_| !self.accounts.has_upstream_limit_within(stated))
            .map(|candidate| Favourite {
                candidate,
                key: prospect.matching.key,
            });
        let mut place = seen.len();
        for (at, other) in group.iter().enumerate() {
            let is_beaten = |it| self.is_beaten(now, request, other, it, at < position);
            if at == position {
                place = seen.len();
            } else if !favourite.is_some_and(is_beaten) {
                seen.extend(self.candidate(now, request, other));
            }
        }
        if let Some(candidate) = built {
            seen.insert(place, candidate);
        }
    }

    /// True if the provider account of a prospect certainly has room, and it ranks below the favourite. One that `is_earlier`
    /// in the policy wins a tie.
    fn is_beaten(
        &self,
        now: Time,
        request: &Request<'_>,
        prospect: &Prospect<'_>,
        favourite: Favourite<'_>,
        is_earlier: bool,
    ) -> bool {
        let best = favourite.candidate.rank();
        let loses = |rank: (bool, Micros, Fullness)| rank > best || (rank == best && !is_earlier);
        let fullness = self.accounts.fullness_with_room(
            now,
            self.policy,
            (prospect.matching.key, favourite.key),
            (&request.stem.stated, &favourite.candidate.claim.charge),
        );
        // The other limits of an upstream can only make its rank worse.
        let is_beaten = fullness.is_some_and(|it| loses((!prospect.is_probe, 0, it)));
        let matters = |it: Candidate| {
            it.fits && (!loses(it.rank()) || it.blocked_at.is_some_and(Stop::is_providers))
        };
        debug_assert!(
            !is_beaten || !self.candidate(now, request, prospect).is_some_and(matters),
            "a candidate that is left out changes nothing"
        );
        is_beaten
    }
}
