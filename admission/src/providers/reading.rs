//! Decides which limit of a provider account a reading in a response is about.
//!
//! Few providers state a limit's period. A wrong period would make the cap many times too high or too low, so the
//! policy and earlier readings are trusted more than the guess of a single reading.

use super::account::{ProviderAccountState, unnamed};
use super::limit::{Followed, Origin};
use super::reporters::{Report, Seen};
use super::scaled;
use super::setup::Setup;
use crate::limits::{PROVIDER_ACCOUNT_LIMITS_MAX, UNITS_MAX};
use crate::types::time::Time;
use crate::{Certainty, Reading};

impl ProviderAccountState {
    /// Finds the account's limit that a reading (what a response's headers say of one limit) is about, and adds one if
    /// none fits. `taken` has the limits that other readings of the same response have matched.
    ///
    /// `None` if the policy lacks the reading's dimension, if the limit is taken, or if the account has no room for a
    /// new one.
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

    /// Corrects a wrongly guessed period. If `report` gives the accepted size of one limit, another limit of that
    /// dimension with the same size was probably the same one. That other limit loses its reported size, unless a
    /// worker's latest response still names it.
    pub(super) fn forget_misread(&mut self, report: &Report) {
        for seen in &report.readings {
            let read = self.limits.iter().find(|limit| limit.id == seen.id);
            let index = read
                .filter(|it| it.reported.limit == Some(seen.limit))
                .map(|it| it.index);
            // Skip the limit that this reading is about. It may have no reporter either, because a report is not kept
            // if a newer one has overtaken it.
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

/// How well an existing limit matches what a response's headers say of a limit in the same dimension. The variants go
/// from the weakest match to the strongest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    SamePeriod,
    /// The limit's period is itself a guess, and is at least as long as the shortest that the response's reset time
    /// allows. Their sizes are not known to be equal.
    FurtherReset,
    /// The limit's period is a guess, and the size that the provider reported for it earlier equals the size in this
    /// response.
    SameSize,
    SamePeriodAndSize,
    /// The policy names the limit, and its period is compatible with what the response says.
    Named,
}

impl Followed {
    /// How well this limit matches a reading (what a response says of one limit) of its dimension, by period and size;
    /// `None` if the reading cannot be about it. A limit that `is_taken` by another reading of the same response
    /// matches only by an equal period, which keeps a second limit with that period from being added.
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

    /// True if a response's `reading` may be about this limit, although it may assume another period. It is false only
    /// if the reading's size is nearer, by ratio, to the policy's cap scaled to the reading's period than to that cap
    /// itself. It is always true if the policy gives no cap.
    fn is_like(&self, reading: &Reading) -> bool {
        self.known.start_cap.or(self.known.cap).is_none_or(|typed| {
            let stretched = scaled(typed, reading.per, self.known.per);
            let product = |one: u64, other: u64| u128::from(one).saturating_mul(other.into());
            self.known.per == reading.per
                || product(reading.limit, reading.limit) <= product(typed, stretched)
        })
    }
}
