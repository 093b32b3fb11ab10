//! Picks the models of a table, and the names under which they are priced.

use super::Options;
use super::table::{Model, Rule};
use std::collections::BTreeSet;

/// Each selected name with its model. A name may come from several providers.
pub(super) fn models<'a>(
    table: &'a [Model],
    options: &Options,
) -> Result<Vec<(String, &'a Model)>, String> {
    let known = BTreeSet::from_iter(table.iter().map(|model| &model.provider));
    if let Some(unknown) = options.providers.iter().find(|it| !known.contains(it)) {
        return Err(format!(
            "--provider {unknown:?} is not in the table, which has {known:?}"
        ));
    }
    let is_chosen = |model: &&Model| {
        options.providers.is_empty() || options.providers.contains(&model.provider)
    };
    let models = Vec::from_iter(table.iter().filter(is_chosen));
    let all = ["*".to_owned()];
    let patterns = Some(&*options.models).filter(|it| !it.is_empty());
    let mut selected = Vec::new();
    for pattern in patterns.unwrap_or(&all) {
        let found = named(&models, pattern);
        if found.is_empty() {
            return Err(format!(
                "--model {pattern:?} matches no model of the selected providers; `*` stands for any text, and \
                 without --model all are listed"
            ));
        }
        selected.extend(found);
    }
    if options.aliases {
        // A model's own entry counts for more than its place among the aliases of another.
        let ids = BTreeSet::from_iter(models.iter().map(|it| (&it.provider, it.id.as_str())));
        let aliases = selected.iter().flat_map(|(_, model)| {
            let names = model.rule.iter().flat_map(Rule::names);
            let names = names.filter(|name| !ids.contains(&(&model.provider, *name)));
            names.map(|name| (name.to_owned(), *model))
        });
        let aliases = Vec::from_iter(aliases);
        selected.extend(aliases);
    }
    for (name, model) in selected.iter_mut().filter(|_| options.qualify) {
        let prefix = format!("{}/", model.provider);
        if !name.starts_with(&prefix) {
            name.insert_str(0, &prefix);
        }
    }
    Ok(selected)
}

/// The models whose ids fit a pattern. A name that is no id, such as one with a date, is priced as the first model of
/// each provider whose rule accepts it.
fn named<'a>(models: &[&'a Model], pattern: &str) -> Vec<(String, &'a Model)> {
    let by_id = models.iter().filter(|model| fits(pattern, &model.id));
    let mut found = Vec::from_iter(by_id.map(|model| (model.id.clone(), *model)));
    if found.is_empty() && !pattern.contains('*') {
        let (name, mut providers) = (pattern.to_lowercase(), BTreeSet::new());
        let by_rule = models.iter().filter(|model| {
            model.rule.as_ref().is_some_and(|rule| rule.accepts(&name))
                && providers.insert(&model.provider)
        });
        found.extend(by_rule.map(|model| (pattern.to_owned(), *model)));
    }
    found
}

/// True if the name is the pattern, with any text for each `*`.
fn fits(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = name.strip_prefix(start).and_then(|it| it.strip_suffix(end));
    let left = middle.split('*').fold(between, |left, part| {
        left?.split_once(part).map(|(_, after)| after)
    });
    left.is_some()
}
