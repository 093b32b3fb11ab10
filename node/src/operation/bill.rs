//! Bills a release or a report on its shard's leader: finds the call's prices, and has [`weir_usage::bill`] apply them.
//!
//! The prices stay in the replica, which is locked while they are applied, but never while a response is parsed. Nothing here
//! reads more than one entry of them.

use super::prices::{self, Match};
use super::setting::{Setting, Stake};
use crate::limits::{IMAGE_TOKENS, SPEECH_TOKENS_PER_100_CHARACTERS};
use crate::shards::{Course, Shards};
use std::time::Duration;
use weir_admission::{
    Amounts, Billing, CallOutcome, DimensionName, EstimateCause, Forecast, GrantId, LabelName,
    Labels, Policy, PricingBasis, Release, Report, Stamp, State, TargetName, Verdict,
};
use weir_proto::call::{Ignored, Unparsed};
use weir_proto::convert::billing;
use weir_proto::v1::{BillingRules, SentRequest};
use weir_provider::Parsed;
use weir_usage::{Billed, Ended, Ending, Kind, Pricing, bill};

const DAY_SECONDS: u64 = 86_400;

/// The names in a caller's `actual` that no limit counts and no price concerns.
#[derive(Clone, Default)]
pub(crate) struct IgnoredNames {
    pub(crate) names: Vec<DimensionName>,
    /// The same by their positions in `actual`.
    pub(crate) positions: Ignored,
}

/// What is known of a call's end before it is billed.
struct End<'a> {
    target: &'a TargetName,
    outcome: CallOutcome,
    /// The caller's own `actual`.
    stated: &'a Amounts,
    ended: Option<&'a Ended>,
    /// The model that the response names; empty if it names none.
    model: &'a str,
    /// The response's usage object as JSON; empty if it has none.
    usage: &'a str,
    request: SentRequest,
}

impl<'a> End<'a> {
    /// The end of a call whose operation has this `outcome` and `actual` so far.
    fn new(
        target: &'a TargetName,
        (outcome, actual): (CallOutcome, &'a Amounts),
        unparsed: Option<&'a Unparsed>,
        ended: Option<&'a Ended>,
    ) -> End<'a> {
        // A refusal in the middle of a stream does not undo the work before it.
        let is_cut_off = matches!(outcome, CallOutcome::Throttled { .. })
            && ended.is_some_and(Ended::has_worked);
        End {
            target,
            outcome: if is_cut_off {
                CallOutcome::Failed
            } else {
                outcome
            },
            stated: unparsed.map_or(actual, Unparsed::stated),
            ended,
            model: unparsed.map_or("", |it| &it.response().model),
            usage: unparsed.map_or("", |it| &it.response().usage),
            request: (unparsed.and_then(|it| it.response().request)).unwrap_or_default(),
        }
    }

    /// The use that the request implies, if the provider may have worked and nobody tells any other.
    fn implied_use(&self) -> Option<Amounts> {
        let may_have_worked = |it: &Ended| it.has_worked() || it.ending == Ending::NoResponse;
        let is_untold =
            |it: &Ended| it.usage.is_none() && self.usage.is_empty() && self.stated.is_empty();
        self.ended
            .filter(|it| is_untold(it) && may_have_worked(it))?;
        let [characters, images] = [self.request.characters, self.request.images].map(u64::from);
        let speech = (characters * SPEECH_TOKENS_PER_100_CHARACTERS).div_ceil(100);
        let all: [(&str, u64); 4] = [
            ("characters", characters),
            ("images", images),
            (Kind::Seconds.name(), self.request.seconds.into()),
            (Kind::Output.name(), speech + images * IMAGE_TOKENS),
        ];
        let used = all.into_iter().filter(|(_, units)| *units > 0);
        let used = used.filter_map(|(name, units)| Some((DimensionName::new(name).ok()?, units)));
        Amounts::new(used.collect())
            .ok()
            .filter(|it| !it.is_empty())
    }

    /// What the operation is to have, and what its caller is told.
    fn conclude(&self, billed: Billed) -> ((CallOutcome, Amounts, Billing), IgnoredNames) {
        let stated = self.stated.iter().map(|(name, _)| name.as_str());
        let ignored = IgnoredNames {
            positions: Ignored::of(stated, &billed.ignored),
            names: billed.ignored,
        };
        ((self.outcome, billed.actual, billed.billing), ignored)
    }
}

/// The terms on which a call has started.
struct Terms<'a> {
    policy: &'a Policy,
    labels: &'a Labels,
    /// The day of its start, in days since the Unix epoch.
    day: u32,
    /// Tells whether its cost names a dimension.
    has_cost: &'a dyn Fn(&DimensionName) -> bool,
    /// `None` for a reported call, and under rules that keep no upper bounds.
    course: Option<Course>,
}

impl Setting {
    /// Completes a release of this setting's target from its response, if it has one, and bills it.
    pub(crate) fn end_release(
        &mut self,
        shards: &Shards,
        release: &mut Release,
        unparsed: Option<&Unparsed>,
        is_confined: bool,
    ) -> IgnoredNames {
        release.billing = Billing::default();
        let (mut stake, mut ended) = (self.stake, None);
        if let Some(unparsed) = unparsed {
            let allows_output = self.recall(shards, release, &mut stake);
            let parsed = self.read(shards, &release.target, unparsed, allows_output);
            let actual = self.unbilled_use(stake, &parsed);
            unparsed.complete(release, parsed.response, &actual);
            super::fault::mark(shards, release, unparsed);
            ended = Some(parsed.ended);
        }
        let so_far = (release.outcome, &release.actual);
        let end = End::new(&release.target, so_far, unparsed, ended.as_ref());
        let billed = match (stake, &release.prepaid) {
            (Some(Stake::Prices), None) => {
                self.price_grant(shards, release.grant, &end, !is_confined)
            }
            (Some(stake), None) => self.bill_unpriced(stake, &end),
            // The holder of a prepaid grant has billed its calls, so the result serves only for the warning.
            (Some(Stake::Prices), Some(step)) if step.is_last() && step.started > 0 => self
                .price_grant(shards, release.grant, &end, !is_confined)
                .and(None),
            (None, _) | (Some(_), Some(_)) => None,
        };
        let Some((fields, ignored)) = billed.map(|it| end.conclude(it)) else {
            return IgnoredNames::default();
        };
        (release.outcome, release.actual, release.billing) = fields;
        ignored
    }

    /// Like [`Setting::end_release`], for a reported call.
    pub(crate) fn end_report(
        &mut self,
        shards: &Shards,
        report: &mut Report,
        unparsed: Option<&Unparsed>,
    ) -> IgnoredNames {
        let ended = unparsed.map(|unparsed| {
            self.label = report.labels.named(LabelName::PROVIDER).cloned();
            let bounds = report.cost.iter().chain(report.cost_max.iter());
            let allows_output = allows_output(bounds.map(|(name, units)| (name, units > 0)));
            let parsed = self.read(shards, &report.target, unparsed, allows_output);
            let actual = self.unbilled_use(self.stake, &parsed);
            unparsed.complete_report(report, parsed.response, &actual);
            parsed.ended
        });
        let so_far = (report.outcome, &report.actual);
        let end = End::new(&report.target, so_far, unparsed, ended.as_ref());
        let billed = match self.stake {
            Some(Stake::Prices) => self.price_report(shards, report, &end),
            Some(stake) => self.bill_unpriced(stake, &end),
            None => None,
        };
        let Some((fields, ignored)) = billed.map(|it| end.conclude(it)) else {
            return IgnoredNames::default();
        };
        let running = (report.billing.estimated).filter(|it| *it == EstimateCause::Running);
        (report.outcome, report.actual, report.billing) = fields;
        if running.is_some() {
            (report.billing.estimated, report.billing.is_whole) = (running, false);
        }
        ignored
    }

    /// Takes the label `provider` of a release's call, and returns whether its cost has allowed for output. Nothing is at `stake`
    /// if its grant is from rules without bills, or is forgotten.
    fn recall(
        &mut self,
        shards: &Shards,
        release: &Release,
        stake: &mut Option<Stake>,
    ) -> Option<bool> {
        let (target, grant) = (&release.target, release.grant);
        let is_priced = *stake == Some(Stake::Prices);
        if !is_priced && !self.has_provider() {
            return None;
        }
        peek(shards, target, |state| {
            self.label = state.provider_of(target, grant).cloned();
            let basis = is_priced.then(|| state.pricing_basis(target, grant))?;
            let Some(Forecast(expected)) = basis.and_then(|it| it.forecast) else {
                *stake = None;
                return None;
            };
            let bounds = expected.iter();
            allows_output(bounds.map(|it| (&it.dimension, it.is_open || it.lower > 0)))
        })
    }

    /// The use that a response tells, unless a bill is sure to replace it.
    fn unbilled_use(&self, stake: Option<Stake>, parsed: &Parsed) -> Amounts {
        if stake == Some(Stake::Prices) {
            Amounts::default()
        } else {
            self.actual(parsed)
        }
    }

    /// The bill of a call without a price; `None` if it would tell the rules nothing new, as for most calls.
    fn bill_unpriced(&self, stake: Stake, end: &End<'_>) -> Option<Billed> {
        let is_plain = |it: &Ended| it.ending == Ending::Served && it.usage.is_some();
        let needs_estimate = stake == Stake::OwnLimits && !end.ended.is_none_or(is_plain);
        let is_needed = needs_estimate || needs_mapping(end.stated, &self.dimensions);
        is_needed.then(|| bill(end.ended, end.stated, &self.dimensions, None))
    }

    /// The bill of a grant's call; `None` if the grant is from rules without bills, or is forgotten.
    fn price_grant(
        &self,
        shards: &Shards,
        grant: GrantId,
        end: &End<'_>,
        is_trusted: bool,
    ) -> Option<Billed> {
        let clocks = Clocks::read(shards, end.target);
        peek(shards, end.target, |state| {
            let basis = state.pricing_basis(end.target, grant)?;
            let forecast = basis.forecast?;
            let terms = Terms {
                policy: basis.policy,
                labels: basis.labels,
                day: clocks.day_of(&basis),
                course: forecast.output_max().map(|most| Course {
                    lasted: clocks.run_of(&basis),
                    most,
                    is_trusted,
                }),
                has_cost: &|name| {
                    forecast
                        .get(name)
                        .is_some_and(|it| it.is_open || it.lower > 0)
                },
            };
            Some(self.price(shards, &terms, end))
        })
    }

    fn price_report(&self, shards: &Shards, report: &Report, end: &End<'_>) -> Option<Billed> {
        let day = day_before(wall(shards), Duration::from_micros(report.age));
        peek(shards, end.target, |state| {
            let terms = Terms {
                policy: state.policy_of_report(report)?,
                labels: &report.labels,
                day,
                course: None,
                has_cost: &|name| report.cost_max.get(name).or(report.cost.get(name)) > Some(0),
            };
            Some(self.price(shards, &terms, end))
        })
    }

    fn price(&self, shards: &Shards, terms: &Terms<'_>, end: &End<'_>) -> Billed {
        let matched = prices::entry_for(terms.policy, terms.labels, end.model, end.request.renamed);
        let entry = matched.map(|it| it.entry);
        let pricing = matched.map(|Match { entry, is_doubtful }| Pricing {
            is_doubtful,
            plain: entry.plain,
            details: entry.details,
            use_stated_cost: terms.policy.use_stated_cost,
            day: terms.day,
            usage: end.usage,
        });
        let mut ended = end.ended.copied().or_else(|| {
            // A caller that gives a call up, and tells nothing of it, has seen no end either.
            let is_unseen = end.outcome == CallOutcome::Failed && end.stated.is_empty();
            (is_unseen && terms.course.is_some())
                .then(|| Ended::new(0, false, Verdict::Failed, None))
        });
        if let Some(((ended, entry), course)) = ended.as_mut().zip(entry).zip(terms.course) {
            let model = terms.labels.named(LabelName::MODEL).unwrap_or(entry.name);
            shards
                .bookings()
                .paces
                .apply((end.target, model), course, ended);
        }
        let bill_for =
            |stated: &Amounts| bill(ended.as_ref(), stated, &self.dimensions, pricing.as_ref());
        let mut billed = bill_for(end.stated);
        if let Some(implied) = end.implied_use() {
            // A guess makes a bill better, but not sure.
            let (cause, guessed) = (billed.billing.estimated, bill_for(&implied));
            (billed.actual, billed.billing) = (guessed.actual, guessed.billing);
            billed.billing.estimated = cause;
        }
        if let Some(what) = &billed.unpriced {
            shards.bookings().note_doubt(end.target, what);
        }
        let is_free = end.outcome == CallOutcome::Ok && billed.billing.price.unwrap_or(0) == 0;
        if let Some(entry) = entry.filter(|_| is_free) {
            let paid = entry.plain.iter().filter(|(_, price)| **price > 0);
            let priced = Vec::from_iter(paid.map(|(name, _)| name));
            let is_named =
                |it: &&DimensionName| (terms.has_cost)(it) || billed.actual.get(it).is_some();
            if !priced.is_empty() && !priced.iter().any(is_named) {
                shards.bookings().note_unpriced(end.target, &priced);
            }
        }
        billed
    }
}

/// How the holder of a prepaid grant bills its calls; `None` if the grant is from rules without bills.
pub(super) fn rules_of(
    shards: &Shards,
    target: &TargetName,
    grant: GrantId,
) -> Option<BillingRules> {
    let clocks = Clocks::read(shards, target);
    peek(shards, target, |state| {
        let basis = state.pricing_basis(target, grant)?;
        let (policy, day) = (basis.policy, clocks.day_of(&basis));
        let matched = prices::entry_for(policy, basis.labels, "", false);
        let mut rules = billing::write(
            matched.map(|it| it.entry),
            policy.use_stated_cost,
            day,
            basis.forecast?,
        );
        if let Some((details, matched)) = rules.details.as_mut().zip(matched) {
            details.estimated |= matched.is_doubtful;
            // The answer to an alias names the model that the alias stands for.
            let entry = &matched.entry;
            let asked = prices::checked_model(policy, basis.labels, entry);
            let model = asked.map(|it| {
                if entry.matched == entry.name {
                    it
                } else {
                    entry.name.as_str().trim_end_matches('*')
                }
            });
            rules.model = model.unwrap_or_default().to_owned();
        }
        Some(rules)
    })
}

/// Whether a call has allowed for output, from each dimension of its cost and whether that may be above 0. `None` if the cost
/// does not tell input from output.
fn allows_output<'a>(bounds: impl Iterator<Item = (&'a DimensionName, bool)>) -> Option<bool> {
    let told = bounds.filter_map(|(name, may_be_used)| {
        let kind = Kind::from_name(name.as_str())?;
        let is_output = kind == Kind::Output;
        (is_output || kind == Kind::Input).then_some(is_output && may_be_used)
    });
    told.max()
}

/// False if a caller's `actual` is already what the policy's dimensions count.
fn needs_mapping(stated: &Amounts, dimensions: &[DimensionName]) -> bool {
    let is_kind = |name: &DimensionName| Kind::from_name(name.as_str()).is_some();
    let may_follow = |name: &DimensionName| {
        stated.get(name).is_none() && (name.as_str() == DimensionName::TOKENS || is_kind(name))
    };
    let names = || stated.iter().map(|(name, _)| name);
    names().any(|it| !dimensions.contains(it))
        || (names().any(is_kind) && dimensions.iter().any(may_follow))
}

/// Cluster time and wall time at one moment. They cannot be read while the replica is locked.
struct Clocks {
    now: Stamp,
    wall: Duration,
}

impl Clocks {
    fn read(shards: &Shards, target: &TargetName) -> Clocks {
        Clocks {
            now: shards.now(shards.shard_of(target)),
            wall: wall(shards),
        }
    }

    /// The day on which a grant's call has started.
    fn day_of(&self, basis: &PricingBasis<'_>) -> u32 {
        day_before(self.wall, between(basis.started, self.now))
    }

    /// For how long a grant's call has run at most.
    fn run_of(&self, basis: &PricingBasis<'_>) -> Duration {
        between(basis.started, self.now.min(basis.ended_by))
    }
}

fn between(earlier: Stamp, later: Stamp) -> Duration {
    Duration::from_micros(later.as_micros().saturating_sub(earlier.as_micros()))
}

fn wall(shards: &Shards) -> Duration {
    (shards.groups().host().wall)()
}

/// The day that it was an `age` before `wall`, in days since the Unix epoch.
fn day_before(wall: Duration, age: Duration) -> u32 {
    let then = wall.saturating_sub(age);
    u32::try_from(then.as_secs() / DAY_SECONDS).unwrap_or(u32::MAX)
}

fn peek<R>(
    shards: &Shards,
    target: &TargetName,
    read: impl FnOnce(&State) -> Option<R>,
) -> Option<R> {
    shards.replica(shards.shard_of(target))?.peek(read)
}
