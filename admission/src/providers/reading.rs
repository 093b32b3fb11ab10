//! Which limit of an account a reading is about.
//!
//! Few providers state a limit's period. A wrong one would make the cap many times too high or too low, so the policy and
//! earlier readings are trusted more than a single guess.

use super::account::{ProviderAccountState, unnamed};
use super::limit::{Followed, Origin};
use super::reporters::{Report, Seen};
use super::scaled;
use super::setup::Setup;
use crate::limits::{PROVIDER_ACCOUNT_LIMITS_MAX, UNITS_MAX};
use crate::types::time::Time;
use crate::{Certainty, Reading};

impl ProviderAccountState {
    /// The limit of a reading, other than those that its response has `taken` already. It is added if it is new, unless
    /// the policy lacks its dimension.
    pub(super) fn limit_of(
        &mut self,
        now: Time,
        reading: &Reading,
        taken: &[Seen],
        setup: &Setup,
    ) -> Option<&mut Followed> {
        let index = setup.dimensions.index_of(&reading.dimension)?;
        let is_taken = |id| taken.iter().any(|seen| seen.id == id);
        let related = self.limits.iter().filter(|limit| limit.index == index);
        let ranked = related
            .filter_map(|it| Some((it.fitness(reading, is_taken(it.id))?, it.known.per, it.id)));
        let found = ranked.max().map(|(.., id)| id);
        if found.is_none() && self.limits.len() < PROVIDER_ACCOUNT_LIMITS_MAX {
            let known = unnamed(reading.dimension.clone(), reading.per)?;
            self.add_limit(now, setup, (known, Origin::Reading), UNITS_MAX);
        }
        let id = found.unwrap_or(self.limits_end.saturating_sub(1));
        let is_meant = |it: &&mut Followed| {
            it.id == id && (found.is_some() || (it.index, it.known.per) == (index, reading.per))
        };
        let limit = self
            .limits
            .iter_mut()
            .find(is_meant)
            .filter(|_| !is_taken(id))?;
        limit.is_guessed |= reading.per_is == Certainty::AtLeast;
        Some(limit)
    }

    /// Forgets a reported limit that no reporter names any more, if a report has the same number for another period. It
    /// was that limit, misread.
    pub(super) fn forget_misread(&mut self, report: &Report) {
        for seen in &report.readings {
            let read = self.limits.iter().find(|limit| limit.id == seen.id);
            let index = read
                .filter(|it| it.reported.limit == Some(seen.limit))
                .map(|it| it.index);
            // The limit that was read may have no reporter either: a report that a newer one has overtaken is not kept.
            for limit in self.limits.iter_mut().filter(|it| it.id != seen.id) {
                if (Some(limit.index), limit.reported.limit) == (index, Some(seen.limit))
                    && self.reporters.readings(limit.id).next().is_none()
                {
                    limit.reported.limit = None;
                }
            }
        }
    }
}

/// Why a limit may be that of a reading, from the weakest reason to the strongest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    SamePeriod,
    /// Its own period comes from a reset that was further away.
    FurtherReset,
    /// Its period is a guess too, and it has the same size.
    SameSize,
    SamePeriodAndSize,
    /// The policy names it.
    Named,
}

impl Followed {
    /// `None` if a reading of its dimension cannot be about it. One that `is_taken` fits only by its period, so that no
    /// second limit is added for that.
    fn fitness(&self, reading: &Reading, is_taken: bool) -> Option<Fitness> {
        let (per, is_named) = (self.known.per, self.origin == Origin::Policy);
        let has_size = self.reported.limit == Some(reading.limit);
        let fitness = match reading.per_is {
            _ if is_taken => None,
            Certainty::Usual if is_named && per <= reading.per && self.is_like(reading) => {
                Some(Fitness::Named)
            }
            Certainty::Usual if per == reading.per && has_size => Some(Fitness::SamePeriodAndSize),
            Certainty::Usual if self.is_guessed && has_size => Some(Fitness::SameSize),
            Certainty::AtLeast if per >= reading.per && is_named => Some(Fitness::Named),
            Certainty::AtLeast if per >= reading.per && self.is_guessed => Some(if has_size {
                Fitness::SameSize
            } else {
                Fitness::FurtherReset
            }),
            Certainty::Stated | Certainty::Usual | Certainty::AtLeast => None,
        };
        fitness.or((per == reading.per).then_some(Fitness::SamePeriod))
    }

    /// True unless a reading's size is nearer to what its typed cap allows in the reading's period than to that cap.
    fn is_like(&self, reading: &Reading) -> bool {
        self.known.start_cap.or(self.known.cap).is_none_or(|typed| {
            let stretched = scaled(typed, reading.per, self.known.per);
            let product = |one: u64, other: u64| u128::from(one).saturating_mul(other.into());
            self.known.per == reading.per
                || product(reading.limit, reading.limit) <= product(typed, stretched)
        })
    }
}
