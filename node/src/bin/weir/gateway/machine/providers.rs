//! The routes of the gateway's file, each with its one upstream, and what flags do to them.

use super::files::literal;
use super::flags::{KeyOrigin, Wish};
use super::upstream::{Api, Upstream, host_of, is_exposed};
use crate::gateway::Failure;
use toml::Value;

/// One route and its upstream.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Provider {
    api: Api,
    url: String,
    pub(super) key: Option<KeyOrigin>,
}

impl Provider {
    /// Those of a document, if it is as [`tables`] writes it.
    pub(super) fn all_in(document: &Value) -> Vec<Provider> {
        let tables = |name| {
            document
                .get(name)
                .and_then(Value::as_array)
                .into_iter()
                .flatten()
        };
        let text = |table: &Value, key| Some(table.get(key)?.as_str()?.to_owned());
        Vec::from_iter(
            tables("route")
                .zip(tables("upstream"))
                .filter_map(|(route, upstream)| {
                    Some(Provider {
                        api: Api::named(&text(route, "api")?)?,
                        url: text(upstream, "url")?,
                        key: text(upstream, "key_env")
                            .map(KeyOrigin::Variable)
                            .or(text(upstream, "key_file").map(KeyOrigin::File)),
                    })
                }),
        )
    }

    /// True if its key would cross a network without TLS.
    pub(super) fn exposes_key(&self) -> bool {
        self.key.is_some() && is_exposed(&self.url)
    }

    /// The one that a flag names. It keeps the key of an earlier one at its host, but never gets that of another host.
    fn wished(upstream: &Upstream, wish: &Wish, earlier: &[Provider]) -> Result<Provider, Failure> {
        let same = earlier
            .iter()
            .find(|it| it.url == upstream.url && wish.api.is_none_or(|api| api == it.api));
        let at_host = || {
            earlier.iter().find(|it| {
                host_of(&it.url) == host_of(&upstream.url)
                    && (it.api == upstream.api || earlier.len() == 1)
            })
        };
        let kept = same.or_else(at_host).filter(|_| !wish.sets_key);
        let key = wish.key.clone().or(kept.and_then(|it| it.key.clone()));
        if key.is_none() && upstream.needs_key && same.is_none() {
            return Err(Failure::usage(
                "this upstream needs a key; name its variable with --key-env, or its file with --key-file",
            ));
        }
        Ok(Provider {
            api: same.map_or(upstream.api, |it| it.api),
            url: upstream.url.clone(),
            key,
        })
    }

    /// True if it gives way to a `new` one: that has its API or the place of its key, or its own key is gone.
    fn is_replaced_by(&self, new: &Provider) -> bool {
        let is_unset = matches!(&self.key, Some(KeyOrigin::Variable(name)) if std::env::var_os(name).is_none());
        self.api == new.api || is_unset || self.loses_key_to(new)
    }

    /// True if the variable or file of its key now serves an `other` host, whose key it must not be sent.
    fn loses_key_to(&self, other: &Provider) -> bool {
        self.key.is_some() && self.key == other.key && host_of(&self.url) != host_of(&other.url)
    }
}

/// Puts the `named` providers among `all`, and returns true if one of them is new.
///
/// A provider's place decides its route. So one that is named again keeps its place, and a new one takes the place of
/// the one of its API that it replaces.
fn merge(all: &mut Vec<Provider>, named: Vec<Provider>) -> bool {
    let is_same = |one: &Provider, other: &Provider| (one.api, &one.url) == (other.api, &other.url);
    let (known, new): (Vec<_>, Vec<_>) = named
        .into_iter()
        .partition(|it| all.iter().any(|old| is_same(old, it)));
    let rekeyed = Vec::from_iter(known.iter().filter(|it| !all.contains(it)));
    let mut unplaced = new.clone();
    all.retain_mut(|old| {
        if let Some(named) = known.iter().find(|it| is_same(old, it)) {
            old.key.clone_from(&named.key);
        } else if let Some(at) = unplaced.iter().position(|it| it.api == old.api) {
            *old = unplaced.remove(at);
        } else {
            return !new.iter().any(|it| old.is_replaced_by(it))
                && !rekeyed.iter().any(|it| old.loses_key_to(it));
        }
        true
    });
    all.extend(unplaced);
    !new.is_empty()
}

/// The providers after a start with these `wishes`. Each change to the `earlier` ones gets a note.
pub(super) fn plan(
    earlier: &[Provider],
    wishes: &[Wish],
    notes: &mut Vec<String>,
) -> Result<Vec<Provider>, Failure> {
    let named = wishes
        .iter()
        .filter_map(|wish| Some(Provider::wished(wish.upstream.as_ref()?, wish, earlier)));
    let named = named.collect::<Result<Vec<_>, _>>()?;
    let mut all = earlier.to_vec();
    match (&mut all[..], wishes) {
        _ if wishes.is_empty() || !named.is_empty() => {}
        ([only], [wish]) => {
            only.api = wish.api.unwrap_or(only.api);
            only.key = wish
                .key
                .clone()
                .or(only.key.take().filter(|_| !wish.sets_key));
        }
        _ => {
            return Err(Failure::usage(
                "for several upstreams, say with --upstream which one a key or an API is for",
            ));
        }
    }
    if merge(&mut all, named) {
        notes.extend(
            wishes
                .iter()
                .filter_map(|it| it.upstream.as_ref()?.note.clone()),
        );
    }
    let gone = earlier
        .iter()
        .filter(|old| !all.iter().any(|it| it.url == old.url));
    notes.extend(gone.map(|it| {
        format!(
            "--upstream has removed {}; to keep that too, name both, each with its key",
            it.url
        )
    }));
    let changed = all
        .iter()
        .filter(|it| !earlier.is_empty() && !earlier.contains(it));
    notes.extend(changed.map(|it| {
        format!(
            "the flags have set the upstream {} for {}",
            it.url,
            it.api.name()
        )
    }));
    Ok(all)
}

/// Their part of the file. `target` and `insecure` are whole lines.
pub(super) fn tables(providers: &[Provider], target: &str, insecure: &str) -> String {
    let each = providers.iter().enumerate().map(|(at, provider)| {
        let (Provider { api, url, key }, host) =
            (provider, host_of(&provider.url).unwrap_or_default());
        // The second of a kind gets a 2 after the kind's name.
        let number = |is_alike: &dyn Fn(&Provider) -> bool| match providers
            .iter()
            .take(at)
            .filter(|it| is_alike(it))
            .count()
        {
            0 => String::new(),
            before => format!("-{}", before + 1),
        };
        let prefix = api.prefix().replacen(
            api.name(),
            &format!("{}{}", api.name(), number(&|it| it.api == *api)),
            1,
        );
        let name = literal(&format!(
            "{host}{}",
            number(&|it| host_of(&it.url).as_ref() == Some(&host))
        ));
        let key = match key {
            Some(KeyOrigin::Variable(name)) => format!("key_env = {}\n", literal(name)),
            Some(KeyOrigin::File(path)) => format!("key_file = {}\n", literal(path)),
            None => String::new(),
        };
        let (api, url, insecure) = (
            api.name(),
            literal(url),
            if provider.exposes_key() { insecure } else { "" },
        );
        format!(
            r#"
[[route]]
prefix = "{prefix}"
api = "{api}"
{target}upstreams = [{name}]

[[upstream]]
name = {name}
url = {url}
{key}{insecure}"#
        )
    });
    each.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: &str, key: &str) -> Provider {
        Provider {
            api: Api::named("openai").unwrap(),
            url: format!("https://{host}.example/v1"),
            key: Some(KeyOrigin::File(key.to_owned())),
        }
    }

    #[test]
    fn a_changed_url_leaves_each_route_with_its_upstream() {
        let mut all = vec![at("a", "one"), at("b", "two")];
        let named = vec![at("c", "one"), at("b", "two")];
        assert!(merge(&mut all, named.clone()));
        assert!(all == named);
    }

    #[test]
    fn a_key_that_moves_to_another_host_is_not_sent_to_the_old_one() {
        let mut all = vec![at("a", "one"), at("b", "two")];
        assert!(!merge(&mut all, vec![at("b", "one")]));
        assert!(all == [at("b", "one")]);
    }

    #[test]
    fn hosts_that_already_share_a_key_both_stay() {
        let before = vec![at("a", "one"), at("b", "one")];
        let mut all = before.clone();
        merge(&mut all, vec![at("b", "one")]);
        assert!(all == before);
    }
}
