//! What a model's name tells: whether an answer is from the model that was asked for, and whether it has a fee.

/// A model's name without its folders, as in `models/` or `openai/`, and without a date or `-latest` at its end.
fn bare(name: &str) -> String {
    let name = name.rsplit('/').next().unwrap_or(name);
    let mut name = name.strip_suffix("-latest").unwrap_or(name);
    // A snapshot may have a revision, as in `text-embedding-ada-002-v2`.
    if let Some((snapshot, revision)) = name.rsplit_once("-v")
        && revision.len() == 1
        && snapshot
            .bytes()
            .rev()
            .take_while(u8::is_ascii_digit)
            .count()
            >= 3
    {
        name = snapshot;
    }
    // Dates and the numbers of snapshots have at least three digits, unlike the 5 in `claude-opus-4-5`.
    let start = name.trim_end_matches(|it: char| it.is_ascii_digit() || matches!(it, '-' | '@'));
    let mut numbers = name
        .match_indices(['-', '@'])
        .map(|(at, _)| at)
        .filter(|at| *at >= start.len());
    let is_long = |at: &usize| {
        name.get(at + 1..at + 4)
            .is_some_and(|it| it.bytes().all(|it| it.is_ascii_digit()))
    };
    if let Some(at) = numbers.find(is_long) {
        name = name.get(..at).unwrap_or(name);
    }
    name.to_ascii_lowercase().replace('.', "-")
}

/// Words that name another model of a family, as in `gpt-4o-mini`.
const VARIANTS: [&str; 4] = ["lite", "mini", "nano", "pro"];

/// True if a bare `name` has that of a `model` in it, and does not go on to that of a variant or a later version.
fn has_model(name: &str, model: &str) -> bool {
    let Some((_, rest)) = name.split_once(model) else {
        return false;
    };
    let mut words = rest.split(|it: char| !it.is_ascii_alphanumeric());
    let (glued, next) = (words.next().unwrap_or(""), words.next().unwrap_or(""));
    // Dates have more digits than the 1 in `gpt-5.1`, and `claude-opus-4-0` is an alias of `claude-opus-4`.
    let is_version = model.ends_with(|it: char| it.is_ascii_digit())
        && next.len() < 3
        && next.parse::<u8>().is_ok_and(|it| it > 0);
    glued.is_empty() && !is_version && !VARIANTS.contains(&next)
}

/// True if the `asked` name has the `answered` one in it, as that of a deployment or of a model in one region has.
pub fn is_named_after(asked: &str, answered: &str) -> bool {
    let (asked, answered) = (bare(asked), bare(answered));
    asked != answered && has_model(&asked, &answered)
}

/// True if an answer names no model, the one that was asked for, or a snapshot of that.
pub fn is_same_model(asked: &str, answered: &str) -> bool {
    answered.is_empty() || asked == answered || has_model(&bare(asked), &bare(answered))
}

/// True for the search models of OpenAI and Perplexity, which have a fee for each request, whoever resells them.
/// Perplexity's deep research counts its searches instead, and its models for chat have none.
pub fn always_searches(model: &str) -> bool {
    let name = model.rsplit('/').next().unwrap_or_default();
    let has_any = |parts: [&str; 2]| parts.iter().any(|it| name.contains(it));
    has_any(["-search-preview", "-search-api"])
        || (name.starts_with("sonar") && !has_any(["-deep-research", "-chat"]))
}
