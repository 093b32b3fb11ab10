//! Chooses the entry of the prices for a call that has ended, from the model that it asked for and the one that has answered.

use weir_admission::{DimensionName, LabelName, LabelValue, Labels, Policy, PriceEntry};
use weir_usage::{always_searches, is_named_after, is_same_model};

/// The prices of one call.
#[derive(Clone, Copy)]
pub(super) struct Match<'a> {
    pub(super) entry: PriceEntry<'a>,
    /// True if they may be those of another model than the one that has answered.
    pub(super) is_doubtful: bool,
}

/// The prices of a call with these labels, whose response names this model; `None` if it has none. `is_renamed` says that the
/// operator has put another model in the place of the label's.
pub(super) fn entry_for<'a>(
    policy: &'a Policy,
    labels: &Labels,
    answered: &str,
    is_renamed: bool,
) -> Option<Match<'a>> {
    let label = policy
        .priced_label()
        .filter(|_| !policy.is_free_call(labels))?;
    let (upstream, asked) = (policy.upstream_of(labels), labels.named(label.as_str()));
    let find = |value: Option<&str>| {
        let entry = policy.price_entry_at(upstream, value)?;
        let value = value.unwrap_or_default();
        let lacks_fee = always_searches(value)
            && (entry.prices()).all(|(kind, _)| kind.as_str() != DimensionName::REQUESTS);
        let is_doubtful = lacks_fee || policy.is_price_doubtful(&entry, value);
        Some(Match { entry, is_doubtful })
    };
    let (asked, own) = (
        asked.map(LabelValue::as_str),
        find(asked.map(LabelValue::as_str)),
    );
    // Google's responses name a model as a resource.
    let answered = answered.strip_prefix("models/").unwrap_or(answered);
    // Bedrock's name no model, but the ARN of a model or of an inference profile ends in its id.
    let arn =
        asked.filter(|it| it.starts_with("arn:") && own.is_some_and(|it| it.entry.is_default()));
    let id = arn
        .filter(|_| answered.is_empty())
        .and_then(|it| it.rsplit('/').next());
    let answered = id.unwrap_or(answered);
    if answered.is_empty() || asked == Some(answered) {
        return own;
    }
    let Some(own) = own.filter(|it| !it.entry.is_default()) else {
        return find(Some(answered));
    };
    let Some(asked) = checked_model(policy, labels, &own.entry) else {
        return Some(own);
    };
    let is_other = !is_same_model(asked, answered);
    Some(match find(Some(answered)).filter(|it| !it.is_doubtful) {
        Some(other)
            if (other.entry.plain, other.entry.details) == (own.entry.plain, own.entry.details) =>
        {
            other
        }
        // The operator sells this model at the price of the caller's name, which the provider's invoice will not have.
        other if is_renamed && is_other => Match {
            is_doubtful: own.is_doubtful || other.is_some(),
            ..own
        },
        // A deployment such as `gpt-5-eu` has its own prices for the model that it runs.
        Some(other) if own.is_doubtful || !is_named_after(asked, answered) => Match {
            entry: other.entry,
            is_doubtful: is_other && !own.is_doubtful,
        },
        other => {
            // A snapshot without a price may cost more or less than its model, if another snapshot does.
            let may_differ = other.is_none() && policy.has_other_snapshot(&own.entry);
            Match {
                is_doubtful: own.is_doubtful || is_other || may_differ,
                ..own
            }
        }
    })
}

/// The model with which that of a call's answer has to be compared. `None` if the call's `entry` holds whichever model answers: it
/// is chosen by another label, stands for all models, or is an upstream's own.
pub(super) fn checked_model<'a>(
    policy: &Policy,
    labels: &'a Labels,
    entry: &PriceEntry<'_>,
) -> Option<&'a str> {
    let asked = labels.named(LabelName::MODEL)?.as_str();
    let is_of_target = || {
        policy
            .price_entry(Some(asked))
            .is_some_and(|it| std::ptr::eq(it.plain, entry.plain))
    };
    let is_by_model = policy.priced_label()?.as_str() == LabelName::MODEL && !entry.is_default();
    (is_by_model && is_of_target()).then_some(asked)
}
