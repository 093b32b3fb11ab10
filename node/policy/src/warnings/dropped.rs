//! What an entry of a file drops by replacing one of `prices_from`.

use crate::prices::{Entry, PriceList};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::Tree as _;
use weir_admission::{DimensionName, LabelValue};
use weir_proto::v1 as wire;
use weir_usage::{Kind, Tier};

/// One warning for all `typed` names of a policy that drop the same prices of the `table`.
pub(crate) fn of(typed: &[String], policy: &wire::Policy, table: &PriceList) -> Vec<String> {
    if typed.is_empty() {
        return Vec::new();
    }
    let list = PriceList::of(policy);
    let listed = Vec::from_iter(table.names().filter_map(|it| LabelValue::new(it.0).ok()));
    // The table may also price a name without its date, or by a pattern.
    let replaced = |name: &str| {
        table.entry(name).or_else(|| {
            let matching = listed
                .iter()
                .map(|it| (it, it.as_str()))
                .filter(|it| it.0.matches(name));
            let (_, best) = matching.max_by_key(|(_, it)| (!it.ends_with('*'), it.len()))?;
            table.entry(best)
        })
    };
    let mut by_loss: BTreeMap<String, (&String, usize)> = BTreeMap::new();
    for name in typed {
        let own = list.entry(name).filter(|it| !it.is_free());
        if let Some(loss) = own.and_then(|own| loss(own, replaced(name)?)) {
            by_loss.entry(loss).or_insert((name, 0)).1 += 1;
        }
    }
    Vec::from_iter(by_loss.into_iter().map(|(loss, (name, count))| {
        let sentence = format!(
            "this entry replaces all that prices_from has for the model, and so drops {loss}; add those that your calls \
             use, which `weir ctl prices import` prints"
        );
        super::prices::about(name, &sentence, count)
    }))
}

/// What `own` lacks of the `imported` entry, in words.
fn loss(own: &Entry, imported: &Entry) -> Option<String> {
    let kept = BTreeSet::of(own.prices().map(|it| canonical(it.0)));
    let is_kept = |name: &str| {
        let kind = Kind::from_name(name);
        let searches = [Kind::WebSearches, Kind::GroundedPrompts].map(Kind::name);
        kept.contains(canonical(name))
            || (kind.is_some_and(Kind::is_tokens) && kept.contains(DimensionName::TOKENS))
            || (searches.contains(&name) && searches.iter().any(|it| kept.contains(it)))
    };
    let paid = imported.prices().filter(|(_, price)| **price > 0);
    let kinds = BTreeSet::of(paid.map(|it| it.0.clone()).filter(|it| !is_kept(it)));
    let tiers = &tiers(imported) - &tiers(own);
    let has_long = |it: &Entry| {
        it.details
            .when
            .iter()
            .any(|it| it.above_input_tokens.is_some())
    };
    let listed = |what: &str, names: BTreeSet<String>| {
        (!names.is_empty()).then(|| format!("{what} {}", Vec::from_iter(names).join(", ")))
    };
    let parts = [
        listed("the prices of", kinds),
        listed("the rows for", tiers),
        (has_long(imported) && !has_long(own)).then(|| "the rows for long prompts".to_owned()),
    ];
    let parts = Vec::from_iter(parts.into_iter().flatten());
    (!parts.is_empty()).then(|| parts.join(" and "))
}

/// One name for `input` and `input_tokens`, and likewise for the output.
fn canonical(name: &str) -> &str {
    Kind::from_name(name).map_or(name, |it| it.name())
}

/// The service tiers and regions that an entry's rows name.
fn tiers(entry: &Entry) -> BTreeSet<String> {
    let conditions = entry.details.when.iter().flat_map(|it| &it.service_tier);
    let tiers = conditions.flat_map(|it| Tier::all_in(it));
    BTreeSet::of(tiers.map(|it| it.name().to_owned()))
}
