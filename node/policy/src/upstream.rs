//! A `[[target.upstream]]`, and what follows from upstreams for a whole policy. `upstream/limit.rs` reads its limits.
//!
//! An upstream has the same three keys for prices as a target. So that one code reads, imports, writes, compares and checks
//! both, [`upstream_prices`] presents them as a policy that has nothing else.

mod limit;

use crate::key::{FileKey, Table};
use crate::keys::{Target, prices_from};
use crate::prices::source::Source;
use crate::prices::{Note, Tables};
use crate::read::{Entries, Item, Reader};
use std::sync::LazyLock;
use weir_admission::{ProviderName, Upstream};
use weir_proto::convert::policy::{Field, WireTable};
use weir_proto::v1 as wire;

/// Keys that other routers and the gateway's file have, each group with what to write instead.
#[rustfmt::skip]
const FOREIGN_KEYS: [(&[&str], &str); 7] = [
    (
        &["url", "base_url", "api_base", "endpoint", "host", "api", "key", "api_key", "key_env", "key_file", "headers"],
        "a policy has no URL and no key; the gateway's file or the caller has them, under the upstream's name",
    ),
    (&["provider", "type"], "write profile, as in profile = \"azure\"; the target's provider stands above the first [[target.upstream]]"),
    (&["model", "model_name", "deployment"], "write models, as in models = [\"gpt-5\"]"),
    (
        &["limits", "provider_limits", "cap", "start_cap", "per", "rpm", "tpm"],
        "write limit = [{ dimension = \"tokens\", per = \"60s\", cap = 500_000 }], or leave it out to learn the limits",
    ),
    (
        &["weight", "share"],
        "an upstream gets calls as it has room, so give it a limit to hold it to less; the target's share stands above the first [[target.upstream]]",
    ),
    (
        &["order", "tier", "fallback", "spill", "spillover"],
        "upstreams are ordered by spill_after, and \"1ms\" takes calls as soon as the others are full",
    ),
    (
        &["priority", "priorities"],
        "write only = { priority = \"NAME\" } to keep it for one priority, or spill_after to use it after the others; the target's priorities stand above the first [[target.upstream]]",
    ),
];

/// The contents of a `[[target.upstream]]`.
#[derive(Default)]
pub(crate) struct FileUpstream {
    /// All but its prices.
    keys: wire::Upstream,
    /// Its typed prices, as [`upstream_prices`] has them.
    prices: wire::Policy,
    /// The table that `prices_from` names.
    source: Option<Source>,
}

impl FileUpstream {
    /// The upstream with its typed prices, and the table from which it takes more.
    pub(crate) fn into_parts(mut self) -> (wire::Upstream, Option<Source>) {
        set_upstream_prices(&mut self.keys, self.prices);
        (self.keys, self.source)
    }
}

impl WireTable for FileUpstream {
    fn field(&mut self, name: &str) -> Option<Field<'_>> {
        self.keys.field(name)
    }
}

impl Table for FileUpstream {
    const HEADER: &'static str = "[[target.upstream]]";

    fn keys() -> &'static [FileKey] {
        static KEYS: LazyLock<Vec<FileKey>> = LazyLock::new(|| {
            let mut keys = Vec::from_iter(Upstream::KEYS.iter().map(FileKey::new));
            for key in &mut keys {
                match key.name {
                    "models" => key.kind = "list",
                    "only" => key.kind = "table of label = values",
                    "prices" => key.kind = "table of label.value.dimension = USD per million units",
                    "limit" => key.what =
                        "What is known of its limits, each of which holds for each of its models."
                            .into(),
                    _ => {}
                }
            }
            keys.push(prices_from());
            keys
        });
        &KEYS
    }

    fn read_own(
        &mut self,
        reader: &Reader<'_>,
        key: &'static str,
        item: &Item<'_>,
    ) -> Result<bool, String> {
        match key {
            "models" => {
                self.keys.models = reader.names(key, item)?;
                if self.keys.models.is_empty() {
                    let message = "models must list a model; remove it to serve all, or remove the upstream to serve none";
                    return Err(reader.error(item, message));
                }
            }
            "only" => {
                self.keys.only = reader.lists(key, "{ priority = [\"interactive\"] }", item)?;
                if self.keys.only.is_empty() {
                    let message = "only must name one label; remove it to serve all calls";
                    return Err(reader.error(item, message));
                }
            }
            "limit" => self.keys.provider_limits = reader.tables(key, item)?,
            "prices" => reader.prices(item, &mut self.prices)?,
            "price_details" => reader.price_details(item, &mut self.prices)?,
            "price_aliases" => reader.price_aliases(item, &mut self.prices)?,
            "prices_from" => self.source = Some(Source::read(reader, item)?),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn hint_for_missing(&self, _: &str) -> Option<String> {
        Some("add the name by which calls list it, as in name = \"east\"".into())
    }

    fn hint_for_unknown(key: &str) -> Option<&'static str> {
        let foreign = FOREIGN_KEYS.iter().find(|(keys, _)| keys.contains(&key));
        // TOML gives every line below a header to that header's table.
        let is_targets = Target::keys().iter().any(|it| it.name == key);
        let misplaced = "it is a key of the target, so move it above the first [[target.upstream]]";
        (foreign.map(|(_, hint)| *hint)).or(is_targets.then_some(misplaced))
    }

    fn finish(&mut self, _: &Reader<'_>, _: &Entries<'_, '_>) -> Result<(), String> {
        Ok(())
    }
}

/// Adds the prices of the table that each upstream of a policy names in `sources`. Returns what was left out or simplified, and
/// adds to `slips` what an upstream's own entries drop.
pub(crate) fn import_prices(
    policy: &mut wire::Policy,
    sources: Vec<Option<Source>>,
    mut tables: Option<&mut Tables<'_>>,
    slips: &mut Vec<String>,
) -> Result<Vec<Note>, String> {
    let label = priced_label(policy).cloned();
    let mut all_notes = Vec::new();
    for (upstream, source) in policy.upstreams.iter_mut().zip(sources) {
        let Some(source) = source else {
            continue;
        };
        let (mut prices, mut dropped) = (upstream_prices(upstream), Vec::new());
        // All prices of a policy depend on one label.
        if let Some(label) = label.clone().filter(|_| prices.prices.is_empty()) {
            prices.prices.insert(label, wire::LabelPrices::default());
        }
        let mut notes = source.add_to(&mut prices, tables.as_deref_mut(), &mut dropped)?;
        for note in &mut notes {
            note.what = about(upstream, &note.what);
        }
        all_notes.extend(notes);
        slips.extend(dropped.iter().map(|it| about(upstream, it)));
        set_upstream_prices(upstream, prices);
    }
    Ok(all_notes)
}

/// A sentence with the upstream that it concerns before it.
pub(crate) fn about(upstream: &wire::Upstream, sentence: &str) -> String {
    format!("upstream {:?}: {sentence}", upstream.name)
}

/// A policy that has an upstream's own prices, the provider that upstreams need, and nothing else.
pub fn upstream_prices(upstream: &wire::Upstream) -> wire::Policy {
    wire::Policy {
        provider: Some(ProviderName::ANY.into()),
        prices: upstream.prices.clone(),
        price_details: upstream.price_details.clone(),
        price_aliases: upstream.price_aliases.clone(),
        ..wire::Policy::default()
    }
}

/// Replaces an upstream's own prices by those of a policy, which is the reverse of [`upstream_prices`].
pub fn set_upstream_prices(upstream: &mut wire::Upstream, prices: wire::Policy) {
    upstream.prices = prices.prices;
    upstream.price_details = prices.price_details;
    upstream.price_aliases = prices.price_aliases;
}

/// The label that the prices of a target and of its upstreams depend on; `None` if none of them has prices.
pub fn priced_label(policy: &wire::Policy) -> Option<&String> {
    let of_upstreams = policy.upstreams.iter().flat_map(|it| it.prices.keys());
    policy.prices.keys().chain(of_upstreams).next()
}

/// True if a target or any of its upstreams has prices.
pub fn has_prices(policy: &wire::Policy) -> bool {
    priced_label(policy).is_some()
}

/// The dimensions that have a plain price at a target or at any of its upstreams, once for each entry.
pub fn priced_dimensions(policy: &wire::Policy) -> impl Iterator<Item = &String> {
    let of_upstreams = policy.upstreams.iter().flat_map(|it| it.prices.values());
    let tables = policy.prices.values().chain(of_upstreams);
    let entries = tables.flat_map(|it| it.values.values());
    entries.flat_map(|it| it.pico_usd.keys())
}

/// The limits that follow the provider: those of a target, and then those of its upstreams.
pub fn followed_limits(policy: &wire::Policy) -> impl Iterator<Item = &wire::ProviderLimit> {
    let of_upstreams = policy.upstreams.iter().flat_map(|it| &it.provider_limits);
    policy.provider_limits.iter().chain(of_upstreams)
}
