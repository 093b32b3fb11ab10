//! What is probably a mistake in a policy with a `provider`.

use crate::prices::kinds;
use crate::setting::is_budget;
use crate::upstream::priced_dimensions;
use std::collections::BTreeSet;
use weir_admission::lean::IntoTree as _;
use weir_admission::{LabelName, ProviderName};
use weir_proto::v1 as wire;

/// The built-in profiles of hosted language models. An operator's own often begin with such a name.
pub(super) const HOSTED_MODELS: [&str; 10] = [
    "anthropic",
    "azure",
    "bedrock",
    "cerebras",
    "gemini",
    "groq",
    "mistral",
    "openai",
    "openrouter",
    "together",
];

/// A sentence for each likely mistake. `limits` are those with a cap of their own.
pub(super) fn of(policy: &wire::Policy, limits: &[wire::ScopedLimit]) -> Vec<String> {
    let Some(provider) = policy.provider.as_deref() else {
        return Vec::new();
    };
    let mut warnings = Vec::new();
    let is_hosted =
        provider == ProviderName::ANY || HOSTED_MODELS.iter().any(|it| provider.starts_with(it));
    if policy.slow_after_us.is_some() && is_hosted {
        warnings.push(
            "slow_after takes long answers for overload, since a hosted model sends its headers with the answer unless \
             the call streams; remove it, or keep it for calls that stream or for a server of your own"
                .into(),
        );
    }
    let is_priced = |dimension| priced_dimensions(policy).any(|it| it == dimension);
    if is_priced("tokens") && (is_priced("input_tokens") || is_priced("output_tokens")) {
        warnings.push(
            "prices name tokens, which includes input_tokens and output_tokens, so a model with both pays twice".into(),
        );
    }
    let unfilled: BTreeSet<_> = priced_dimensions(policy)
        .filter(|it| !kinds::is_counted(it))
        .into_tree();
    warnings.extend(unfilled.into_iter().map(|dimension| {
        let remedy = kinds::near_miss(dimension).map_or_else(
            || "the usual ones are input_tokens, output_tokens, cache_read, cache_write and requests".to_owned(),
            |kind| format!("did you mean {kind:?}?"),
        );
        format!("prices name {dimension:?}, which responses do not, so it is free unless calls name it; {remedy}")
    }));
    let mut of_limit = |name: &str, warning: Option<String>| {
        warnings.extend(warning.map(|warning| format!("limit {name:?}: {warning}")));
    };
    for limit in limits {
        of_limit(&limit.name, misnamed(&limit.dimension));
        let spans = provider == ProviderName::ANY && !is_budget(limit, policy);
        of_limit(&limit.name, spans_models(limit).filter(|_| spans));
    }
    for limit in &policy.provider_limits {
        of_limit(&limit.name, misnamed(&limit.dimension));
        of_limit(&limit.name, pinned(limit));
    }
    warnings
}

pub(super) fn misnamed(dimension: &str) -> Option<String> {
    let meant = match dimension {
        "input" | "prompt_tokens" => "input_tokens",
        "output" | "completion_tokens" => "output_tokens",
        "total_tokens" => "tokens",
        _ => return None,
    };
    Some(format!(
        "transports and responses name {meant:?}, not {dimension:?}; the limit counts only calls that name its own"
    ))
}

/// The warning about a limit that counts the calls to all models of all providers together, although providers count by
/// model.
fn spans_models(limit: &wire::ScopedLimit) -> Option<String> {
    let selects = |label: &String| [LabelName::MODEL, LabelName::PROVIDER].contains(&&**label);
    let is_providers = limit.each.is_none()
        && limit.enforce != Some(false)
        && limit.enforced_by() != wire::EnforcedBy::Us;
    let has_window = limit.per_us.is_some();
    let for_each = has_window.then(|| format!("start_cap = {} for each model, ", limit.cap.max(1)));
    (is_providers && !limit.only.keys().any(selects)).then(|| {
        format!(
            "under provider = \"any\" this cap spans all models of all providers; add only.model for some models, {}or \
             enforced_by = \"us\" if the sum is meant",
            for_each.unwrap_or_default()
        )
    })
}

pub(super) fn pinned(limit: &wire::ProviderLimit) -> Option<String> {
    (limit.min_cap? == limit.cap?).then(|| {
        "min_cap equals cap, so the limit cannot follow the provider when that lowers its own"
            .into()
    })
}
