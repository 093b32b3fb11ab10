//! Picks the models of a table, and decides under which names they are priced.
//!
//! A model *claims* the name that requests have for it, and the other names that the table lists. Several providers may
//! claim one name. A model that loses its own keeps its prices under `provider/name`.

use super::entry::Converted;
use super::listing::{Listing, with_prefixes};
use super::table::{Model, Table};
use super::{Entry, Notes, Options, PriceList};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::LabelValue;
use weir_admission::lean::{LeanSort as _, Tree as _};

/// The providers that make models of their own, as either table calls them. If the options list no providers, the first of
/// these keeps a name that others have too.
#[rustfmt::skip]
const MAKERS: [&str; 16] = [
    "openai", "anthropic", "gemini", "google", "xai", "x-ai", "deepseek", "moonshot", "moonshotai", "minimax", "zai", "mistral",
    "cohere", "voyage", "voyageai", "perplexity",
];

/// True for a provider that makes models of its own, as either table calls it.
pub fn is_maker(provider: &str) -> bool {
    MAKERS.contains(&provider)
}

/// The names that the selected models claim.
pub(super) struct Names<'a> {
    table: &'a Table,
    options: &'a Options,
    /// The selected providers in order, followed by those whose models they also serve.
    providers: Vec<&'a str>,
    claims: BTreeMap<String, Vec<Claim<'a>>>,
}

/// A model that may get a name.
#[derive(Clone, Copy)]
pub(super) struct Claim<'a> {
    model: &'a Model,
    /// The index of the model that has the prices: this one, or the one of which it is an alias.
    pub(super) index: usize,
    /// False for a name that the table lists only as another name of a model.
    pub(super) is_own: bool,
}

/// The entry of each selected model by its index, or why it has none.
pub(super) type Entries = BTreeMap<usize, Converted>;

impl<'a> Names<'a> {
    pub(super) fn select(table: &'a Table, options: &'a Options) -> Result<Names<'a>, String> {
        let providers = providers(table, options)?;
        let claims = BTreeMap::new();
        let mut names = Names {
            table,
            options,
            providers,
            claims,
        };
        let is_chosen = |(_, it): &(usize, &Model)| {
            options.providers.is_empty() || names.position(it).is_some()
        };
        let models = Vec::from_iter(table.models.iter().enumerate().filter(is_chosen));
        let all = ["*".to_owned()];
        let patterns = Some(&*options.models).filter(|it| !it.is_empty());
        let mut selected = BTreeSet::new();
        for pattern in patterns.unwrap_or(&all) {
            let by_name = models
                .iter()
                .filter(|(_, it)| fits(pattern, &it.name) || fits(pattern, &it.id));
            let mut found = Vec::from_iter(by_name.map(|(index, _)| *index));
            if found.is_empty() {
                for (index, model) in known_as(&models, pattern) {
                    names.claim(pattern, index, model, true);
                    found.push(index);
                }
            } else {
                selected.extend(found.iter().copied());
            }
            if found.is_empty() {
                let option = options.named("--model", "models:");
                return Err(format!(
                    "{option} {pattern:?} matches no model of the selected providers; `*` stands for any text"
                ));
            }
        }
        let is_selected = |index: Option<usize>| index.is_some_and(|it| selected.contains(&it));
        for &(index, model) in &models {
            if is_selected(Some(index)) || is_selected(model.alias_of) {
                names.claim(&model.name, index, model, model.alias_of.is_none());
                names.claim_others(index, model);
            }
        }
        Ok(names)
    }

    /// The place of a model's provider among the selected ones.
    fn position(&self, model: &Model) -> Option<usize> {
        let mut providers = self.providers.iter();
        providers.position(|it| *it == model.provider || *it == model.company)
    }

    fn claim(&mut self, name: &str, index: usize, model: &'a Model, is_own: bool) {
        let name = match self.options.qualify {
            true if name == model.name => qualified(&model.id, model),
            true => qualified(name, model),
            false => name.to_owned(),
        };
        let index = model.alias_of.unwrap_or(index);
        let claims = self.claims.entry(name).or_default();
        claims.push(Claim {
            model,
            index,
            is_own,
        });
    }

    /// Claims the names that a model's rule suggests, unless the table gives them to an earlier model of its provider.
    fn claim_others(&mut self, index: usize, model: &'a Model) {
        let earlier = self.table.models.iter().take(index).rev();
        let earlier = earlier.take_while(|it| it.provider == model.provider);
        for name in model.rule.iter().flat_map(|it| it.names(&model.provider)) {
            let text = name.trim_end_matches('*');
            let accepts = |it: &Model| it.rule.as_ref().is_some_and(|rule| rule.accepts(text));
            let is_usable = !text.is_empty() && (text == name || !self.options.plain);
            if is_usable && name != model.name && accepts(model) && !earlier.clone().any(accepts) {
                self.claim(&name, index, model, false);
            }
        }
    }

    pub(super) fn models(&self) -> impl Iterator<Item = &'a Model> {
        self.claims.values().flatten().map(|it| it.model)
    }

    /// Gives each name the prices of the model that keeps it.
    pub(super) fn price(
        &self,
        convert: impl Fn(&Model) -> Converted,
        notes: &mut Notes,
    ) -> PriceList {
        let mut entries = Entries::new();
        for claim in self.claims.values().flatten() {
            entries
                .entry(claim.index)
                .or_insert_with(|| convert(claim.model));
        }
        let mut list = Listing::new(self.options, &entries);
        let (mut won, mut lost) = (Vec::new(), Vec::new());
        for (name, claims) in &self.claims {
            let mut usable = usable(name, claims, &entries, notes);
            let winner = self.winner(name, &mut usable, notes);
            won.extend(winner.map(|claim| (name, claim)));
            let is_other =
                |it: &Claim<'_>| winner.is_none_or(|its| its.model.company != it.model.company);
            let losers = usable.iter().map(|(claim, _)| *claim);
            lost.extend(
                losers
                    .filter(|it| is_other(it) && !self.is_fallback(it.model))
                    .map(|it| (name, it)),
            );
        }
        let taken = BTreeSet::of(won.iter().map(|(name, _)| (*name).clone()));
        let renamed = lost
            .iter()
            .filter(|(name, claim)| **name == claim.model.name);
        let renamed = renamed.map(|(_, claim)| (full_name(claim.model), *claim));
        let (hidden, renamed): (Vec<_>, Vec<_>) =
            renamed.partition(|(name, _)| taken.contains(name));
        for (name, _) in hidden {
            notes.add(
                "left out: its name and its name with the provider both belong to other models"
                    .into(),
                &name,
            );
        }
        let mut all = Vec::from_iter(
            won.iter()
                .map(|(name, it)| ((*name).clone(), *it))
                .chain(renamed),
        );
        // An alias needs the name of its entry.
        all.lean_sort_by_key(|(_, claim)| !claim.is_own);
        for (name, claim) in &all {
            list.add(name, claim, notes);
        }
        list.add_if_all_fit(self.ids(), notes);
        let routed = won.iter().chain(&lost).flat_map(|(name, claim)| {
            let names = with_prefixes(name, claim.model, self.options);
            names.map(|it| (it, *claim))
        });
        // A gateway may charge for a model that its maker gives away.
        let is_paid = |it: &Claim<'_>| {
            let entry = entries.get(&it.index).and_then(|it| it.as_ref().ok());
            entry.is_some_and(|(entry, _)| !entry.is_free())
        };
        let routed = routed.filter(|(name, it)| is_paid(it) && !self.claims.contains_key(name));
        list.add_if_all_fit(routed, notes);
        list.prices
    }

    /// LiteLLM's own users call a model by its key in the table.
    fn ids(&self) -> impl Iterator<Item = (String, Claim<'a>)> {
        let prefixed = self.claims.iter().flat_map(|(name, claims)| {
            let claims = claims.iter();
            claims.filter(move |it| *name == it.model.name && *name != it.model.id)
        });
        let prefixed = prefixed.filter(|it| !it.model.id.ends_with('*'));
        prefixed.map(|it| (it.model.id.clone(), *it))
    }

    fn is_fallback(&self, model: &Model) -> bool {
        self.position(model)
            .is_some_and(|it| it >= self.options.providers.len())
    }

    /// The claim that keeps a name; `None` if providers disagree about its prices, and nothing says which is meant.
    fn winner(
        &self,
        name: &str,
        claims: &mut [(Claim<'a>, &Entry)],
        notes: &mut Notes,
    ) -> Option<Claim<'a>> {
        let has_prefix = |it: &Model| it.name != it.id;
        let bare = claims
            .iter()
            .map(|(it, _)| it.model)
            .find(|it| it.has_unique_id && !has_prefix(it));
        let maker = |it: &Model| MAKERS.iter().position(|maker| *maker == it.company);
        let has_bare = |it: &Model| bare.is_some_and(|bare| bare.company == it.company);
        let is_listed = !self.options.providers.is_empty();
        claims.lean_sort_by_key(|(Claim { model, is_own, .. }, entry)| {
            let unlisted =
                (!is_listed).then(|| (maker(model).unwrap_or(MAKERS.len()), !has_bare(model)));
            // A paid model must not become free because another provider gives it away.
            (
                entry.is_free(),
                unlisted,
                self.position(model),
                !has_prefix(model),
                !is_own,
            )
        });
        let ((first, its_entry), others) = claims.split_first()?;
        let is_disputed = others.iter().any(|(it, entry)| {
            entry != its_entry
                && it.model.company != first.model.company
                && !self.is_fallback(it.model)
        });
        let option = self.options.named("--provider", "providers");
        if is_disputed && !is_listed && maker(first.model).is_none() && !has_bare(first.model) {
            let what = format!(
                "providers have different prices for this name, so only PROVIDER/NAME is priced; choose with {option}"
            );
            notes.add(what.into(), name);
            return None;
        }
        if is_disputed {
            let whose = if is_listed {
                format!("{:?}", first.model.company)
            } else {
                "its maker, or else of its entry without a prefix".to_owned()
            };
            let what = format!(
                "providers have different prices for this name, which gets those of {whose}; the others are priced as PROVIDER/NAME"
            );
            notes.add(what.into(), name);
        }
        Some(*first)
    }
}

/// The selected providers, followed by those whose models they also serve.
fn providers<'a>(table: &'a Table, options: &'a Options) -> Result<Vec<&'a str>, String> {
    let models = table.models.iter().filter(|it| !it.provider.is_empty());
    let companies = BTreeSet::of(models.clone().map(|it| it.company.as_str()));
    let is_known = |name: &&String| {
        companies.contains(name.as_str()) || models.clone().any(|it| it.provider == **name)
    };
    if let Some(unknown) = options.providers.iter().find(|it| !is_known(it)) {
        let option = options.named("--provider", "providers:");
        return Err(format!(
            "{option} {unknown:?} is not in the table, which has {companies:?}"
        ));
    }
    let fallbacks = options
        .providers
        .iter()
        .filter_map(|it| table.fallbacks.get(it));
    let fallbacks = fallbacks.flatten().filter(|_| !options.qualify);
    Ok(options
        .providers
        .iter()
        .chain(fallbacks)
        .map(String::as_str)
        .collect())
}

/// The claims to a name whose models have an entry. The others are noted.
fn usable<'a, 'e>(
    name: &str,
    claims: &[Claim<'a>],
    entries: &'e Entries,
    notes: &mut Notes,
) -> Vec<(Claim<'a>, &'e Entry)> {
    let mut usable = Vec::new();
    for claim in claims {
        match (entries.get(&claim.index), check_name(name, claim)) {
            (Some(Ok((entry, _))), Ok(())) => usable.push((*claim, entry)),
            (Some(Err(why)), _) if claim.is_own => notes.add(why.clone(), &claim.model.id),
            (_, Err(why)) => notes.add(why.into(), name),
            (Some(Err(_)) | None, Ok(())) => {}
        }
    }
    usable
}

fn check_name(name: &str, claim: &Claim<'_>) -> Result<(), String> {
    LabelValue::new(name).map_err(|_| "left out: no label can have this name".to_owned())?;
    if claim.is_own && name.ends_with('*') {
        return Err("left out: in a policy, this name would be a pattern".into());
    }
    Ok(())
}

fn qualified(name: &str, model: &Model) -> String {
    let prefix = format!("{}/", model.provider);
    format!("{prefix}{}", name.strip_prefix(&prefix).unwrap_or(name))
}

/// The name of a model that has lost the one without its provider.
fn full_name(model: &Model) -> String {
    if model.id == model.name {
        format!("{}/{}", model.company, model.name)
    } else {
        model.id.clone()
    }
}

/// For a name that is no model's own, such as one with a date: the first model of each provider that it stands for.
fn known_as<'a>(models: &[(usize, &'a Model)], name: &str) -> Vec<(usize, &'a Model)> {
    let mut providers = BTreeSet::new();
    let stands_for = |model: &Model| match &model.rule {
        Some(rule) if rule.accepts(name) => true,
        Some(_) | None => LabelValue::new(&model.name).is_ok_and(|it| it.matches(name)),
    };
    let models = models.iter().filter(|_| !name.contains('*')).copied();
    Vec::from_iter(models.filter(|(_, it)| stands_for(it) && providers.insert(&it.provider)))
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
