//! `--budget` and `--prices`: keeps the prices of the gateway's targets equal to those of an open table.
//!
//! The directory has the table's place, and the prices that were last taken from it. An entry of a policy that differs from those
//! is the user's own, and stays. A policy that has been replaced by one with only its own prices no longer follows the table.

use super::Machine;
use super::dir::{Dir, GATEWAY_FILE, PRICES_FILE, PRICES_SOURCE};
use super::flags::Wishes;
use super::found::admin_of;
use crate::ctl::{read_price_table, today};
use crate::gateway::limits::{FILE_LOOK_EVERY, PRICES_EVERY, PRICES_RETRY};
use crate::gateway::serve::LOG;
use crate::gateway::{Failure, off_thread};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_admission::LabelName;
use weir_admission::lean::LeanSort as _;
use weir_client::{Client, Error};
use weir_gateway::config::{Api, Config, Route};
use weir_policy::prices::{Options, PriceList, Table, is_maker};
use weir_policy::{Budget, priced_label, set_upstream_prices, upstream_prices};
use weir_proto::convert::policy::read_unchecked;
use weir_proto::v1 as wire;
use weir_provider::Profiles;

const DEFAULT_SOURCE: &str =
    "https://raw.githubusercontent.com/BerriAI/litellm/main/model_prices_and_context_window.json";
/// What either table may call a provider that a host, a profile or an API names otherwise.
const OTHER_NAMES: [(&str, &str); 6] = [
    ("gemini", "google"),
    ("bedrock", "aws"),
    ("x", "xai"),
    ("x", "x-ai"),
    ("together", "together_ai"),
    ("fireworks", "fireworks_ai"),
];

/// The result of one download.
pub(super) struct Fetched {
    source: String,
    /// `None` if it has failed, so that the last prices hold.
    prices: Option<PriceList>,
}

impl Fetched {
    /// The prices that the flags call for at once, if any. It blocks. A failure is only a warning if earlier ones are in force.
    pub(super) fn for_flags(
        dir: &Dir,
        gateway: &Config,
        wishes: &Wishes,
        has_budget: bool,
    ) -> Result<Option<Fetched>, Failure> {
        let is_wanted = has_budget || wishes.prices.is_some();
        let known = dir.token(PRICES_SOURCE)?;
        let source = wishes.prices.clone().or(known.clone());
        let source = source.or(has_budget.then(|| DEFAULT_SOURCE.to_owned()));
        let Some(source) =
            source.filter(|_| is_wanted || (wishes.has_upstream() && !wishes.has_policy))
        else {
            return Ok(None);
        };
        eprintln!(
            "note: prices come from {}, now and each day",
            shown(&source)
        );
        match Fetched::from(&source, &providers_of(gateway)) {
            Ok(fetched) => Ok(Some(fetched)),
            Err(why) if known.as_ref() == Some(&source) => {
                eprintln!("warning: {why}; the last prices stay in force");
                Ok(Some(Fetched {
                    source,
                    prices: None,
                }))
            }
            Err(why) => Err(Failure::usage(format!(
                "{why}; name another URL or a file with --prices"
            ))),
        }
    }

    /// Takes the models of each upstream's provider: the first of its names that the table has.
    fn from(source: &str, providers: &[Vec<String>]) -> Result<Fetched, String> {
        let failed = |why| format!("cannot take prices from {}: {why}", shown(source));
        let table = read_price_table(Path::new(source))
            .and_then(|it| Table::read(&it))
            .map_err(failed)?;
        let mut options = Options::default();
        (options.for_provider, options.fallback, options.day) = (true, true, today());
        for name in providers
            .iter()
            .filter_map(|names| names.iter().find(|it| table.has_provider(it)))
        {
            options
                .providers
                .extend(Some(name.clone()).filter(|it| !options.providers.contains(it)));
        }
        // Of several that sell a model under one name, its maker's prices hold, as estimates if another's differ.
        options.providers.lean_sort_by_key(|it| !is_maker(it));
        let mut prices = table.import(&options).map_err(failed)?.prices;
        for provider in options.providers.iter().skip(1) {
            let mut alone = options.clone();
            (alone.providers, alone.fallback) = (vec![provider.clone()], false);
            if let Ok(imported) = table.import(&alone) {
                prices.doubt_where_unlike(&imported.prices);
            }
        }
        let chosen = Some(options.providers.join(", ")).filter(|it| !it.is_empty());
        eprintln!(
            "note: took the prices of {}, of which the first counts where they differ; those and other models are billed as estimates",
            chosen.as_deref().unwrap_or("all providers")
        );
        Ok(Fetched {
            source: source.to_owned(),
            prices: Some(prices),
        })
    }
}

/// A source without the query and the user, which may have a token.
fn shown(source: &str) -> &str {
    let source = source.split('?').next().unwrap_or(source);
    source
        .rsplit('@')
        .next()
        .filter(|_| source.contains("://"))
        .unwrap_or(source)
}

fn routes_with_models(gateway: &Config) -> impl Iterator<Item = &Route> {
    gateway
        .routes
        .iter()
        .map(|it| &**it)
        .filter(|it| it.api != Api::Http)
}

/// For each upstream, the names that a table may have for its provider.
fn providers_of(gateway: &Config) -> Vec<Vec<String>> {
    let each = routes_with_models(gateway).flat_map(|route| {
        route.upstreams.iter().map(|upstream| {
            let profiles = Profiles::built_in();
            let profile = profiles.find(&upstream.provider).map(|it| it.name());
            // The `deepseek` of `api.deepseek.com`. A host such as `gateway.ai.cloudflare.com` only passes calls on.
            let host = upstream.url.host().filter(|it| !it.starts_with("gateway."));
            let company = host.and_then(|it| it.rsplit('.').nth(1));
            let names = company
                .into_iter()
                .chain(profile)
                .chain([route.api.as_str()])
                .flat_map(|name| {
                    std::iter::once(name).chain(
                        OTHER_NAMES
                            .iter()
                            .filter(move |it| it.0 == name)
                            .map(|it| it.1),
                    )
                });
            names.map(str::to_owned).collect()
        })
    });
    each.collect()
}

/// Gives the upstreams without a key, among others that have one, a price of nothing. Their models are probably the user's own,
/// and would be billed at a high guess. The bills are marked, since such an upstream may be a paid provider's proxy.
///
/// An upstream's prices come before the target's, so none gets these if the user `has_typed` any. One that gets a key loses them.
fn spare_own_servers(gateway: &Config, target: &str, policy: &mut wire::Policy, has_typed: bool) {
    let routes = routes_with_models(gateway).filter(|it| it.target == target);
    let sole = routes
        .filter(|it| it.upstreams.len() == 1)
        .flat_map(|it| &it.upstreams);
    let sole = Vec::from_iter(sole);
    for entry in &mut policy.upstreams {
        let has_key = sole.iter().any(|it| it.name == entry.name && it.has_key());
        if has_key && PriceList::of(&upstream_prices(entry)) == PriceList::free_by_guess() {
            set_upstream_prices(entry, wire::Policy::default());
        }
    }
    let has = |is_keyed| sole.iter().any(|it| it.has_key() == is_keyed);
    if has_typed || !(has(true) && has(false) && policy.provider.is_some()) {
        return;
    }
    // A policy that lists some of a gateway's upstreams has to list all.
    for upstream in sole {
        if policy.upstreams.iter().any(|it| it.name == upstream.name) {
            continue;
        }
        let profiles = Profiles::built_in();
        let mut entry = wire::Upstream {
            name: upstream.name.clone(),
            profile: (profiles.find(&upstream.provider)).map(|it| it.name().to_owned()),
            ..wire::Upstream::default()
        };
        if !upstream.has_key() {
            let mut free = wire::Policy::default();
            PriceList::free_by_guess().put(LabelName::MODEL, &mut free);
            set_upstream_prices(&mut entry, free);
            eprintln!(
                "note: upstream {} has no key, so its calls are free; to bill them, change its prices in the policy of target {target}",
                upstream.name
            );
        }
        policy.upstreams.push(entry);
    }
}

/// Puts new prices, a budget or both into the policy of each target. `is_applied` says that this start has applied `--policy`.
pub(super) async fn put(
    (machine, gateway): (&Machine, &Config),
    admin: &Client,
    (fetched, is_applied): (Option<&Fetched>, bool),
    budget: Option<Budget>,
) -> Result<(), Failure> {
    let last = std::fs::read_to_string(machine.dir.file(PRICES_FILE))
        .ok()
        .and_then(|it| weir_policy::parse(&it).ok()?.pop());
    let last = last.map(|it| PriceList::of(&it.policy)).unwrap_or_default();
    let prices = fetched.map(|it| last.clone().updated(it.prices.clone().unwrap_or_default()));
    for name in BTreeSet::from_iter(routes_with_models(gateway).map(|it| &it.target)) {
        let target = admin.get_target(name).await?;
        let old = target.policy.unwrap_or_default();
        let mut policy = old.clone();
        let (all, none) = (PriceList::of(&old), PriceList::default());
        let own = all.clone().without(&last);
        let has_left_table = !is_applied && last != none && all != none && own == all;
        match (
            &prices,
            priced_label(&old).filter(|it| *it != LabelName::MODEL),
        ) {
            (Some(_), Some(label)) => eprintln!(
                "warning: target {name} keeps its prices, since they depend on {label:?} and not on the model"
            ),
            (Some(_), None) if has_left_table => eprintln!(
                "note: target {name} keeps its prices, since all are your own; to add the table's, start once with --policy and --prices"
            ),
            (Some(prices), None) => {
                prices
                    .clone()
                    .beneath(&own)
                    .put(LabelName::MODEL, &mut policy);
                spare_own_servers(gateway, name, &mut policy, own != none);
            }
            (None, _) => {}
        }
        if let Some(budget) = budget {
            budget.set_in(&mut policy);
            let budget = Budget::of(&policy).unwrap_or(budget);
            eprintln!("note: each tenant has a budget of {budget} at target {name}");
            let has_terms = target.accounts.is_some_and(|it| it.tenants_with_terms > 0);
            if has_terms && Budget::of(&old).is_some_and(|it| it.per != budget.per) {
                eprintln!(
                    "warning: tenants' own budgets are for the earlier period, and no longer hold; set them again with `weir ctl tenant --cap`"
                );
            }
        }
        if policy != old {
            put_unless_changed(admin, name, policy, target.version).await?;
        }
    }
    let Some((Fetched { source, .. }, prices)) = fetched.zip(prices) else {
        return Ok(());
    };
    let mut taken = wire::Policy::default();
    prices.put(LabelName::MODEL, &mut taken);
    let text = format!(
        "# The prices that were last taken from the table. Do not edit them here.\n[[target]]\nname = \"table\"\n{}",
        weir_policy::write_prices(&taken)
    );
    machine.dir.write(PRICES_FILE, &text)?;
    machine.dir.write(PRICES_SOURCE, &format!("{source}\n"))
}

/// Replaces this `version` of a target's policy. On a slow machine the put is repeated, and then conflicts with itself.
async fn put_unless_changed(
    admin: &Client,
    name: &str,
    policy: wire::Policy,
    version: u64,
) -> Result<(), Error> {
    let wanted = read_unchecked(&policy);
    let put = admin.put_target(name, policy, Some(version)).await;
    if let Err(Error::Conflict { .. }) = put
        && let Some(in_force) = admin.get_target(name).await?.policy
        && read_unchecked(&in_force) == wanted
    {
        return Ok(());
    }
    put.map(drop)
}

/// Ends the updates, so that a policy file stays as it was applied.
pub(super) fn end_updates(dir: &Dir) {
    if std::fs::remove_file(dir.file(PRICES_SOURCE)).is_ok() {
        eprintln!(
            "note: --policy has ended the daily updates of prices; add --prices to keep them"
        );
    }
}

/// Fetches the prices again each day and when the gateway's file changes, for as long as the directory names their source. Never returns.
pub(super) async fn keep_fresh(machine: &Machine) -> Failure {
    let file = || {
        machine
            .dir
            .read(GATEWAY_FILE)
            .ok()
            .flatten()
            .unwrap_or_default()
    };
    let (mut text, mut wait) = (
        file(),
        if machine
            .prices
            .as_ref()
            .is_some_and(|it| it.prices.is_some())
        {
            PRICES_EVERY
        } else {
            Duration::ZERO
        },
    );
    loop {
        let due = Instant::now() + wait;
        while Instant::now() < due && file() == text {
            sleep(FILE_LOOK_EVERY).await;
        }
        text = file();
        wait = match refresh(machine, &text).await {
            Ok(()) => PRICES_EVERY,
            Err(Failure { message, .. }) => {
                tracing::warn!(target: LOG, error = message, "the last prices stay in force");
                PRICES_RETRY
            }
        };
    }
}

/// Fetches and puts the prices for a gateway whose file has this `text`.
async fn refresh(machine: &Machine, text: &str) -> Result<(), Failure> {
    let Some(source) = machine.dir.token(PRICES_SOURCE)? else {
        return Ok(());
    };
    let (text, file, insecure) = (
        text.to_owned(),
        machine.source.file.clone(),
        machine.source.insecure,
    );
    let (gateway, fetched) = off_thread(move || {
        let gateway = Config::parse(&text, &file, insecure).map_err(Failure::usage)?;
        let fetched = Fetched::from(&source, &providers_of(&gateway)).map_err(Failure::failed)?;
        Ok((gateway, fetched))
    })
    .await?;
    put(
        (machine, &gateway),
        &admin_of(machine, "--prices").await?,
        (Some(&fetched), false),
        None,
    )
    .await
}
