//! The tables of policy files. Their keys are those of the rules, and the target's name.

#[cfg(test)]
mod tests;

use crate::entries::{PRICES_EXAMPLE, PROVIDER_PRICES_EXAMPLE};
use crate::key::{Description, FileKey, Table};
use crate::limit::followed::Followed;
use crate::limit::short::ShortForms;
use crate::limit::{FileLimit, limits_of};
use crate::prices::source::Source;
use crate::priority::FilePriority;
use crate::read::{Entries, Item, Reader};
use crate::upstream::{FileUpstream, has_prices};
use std::sync::LazyLock;
use weir_admission::{KeyDefault, KeyRange, Policy, Priority, ProviderName, Rules};
use weir_proto::convert::policy::{Field, WireTable};
use weir_proto::v1 as wire;

/// Every key, in the order of the reference.
pub fn reference() -> Vec<Description> {
    let keys = Target::described().chain(FileLimit::described());
    let of_upstreams = FileUpstream::described().chain(wire::ProviderLimit::described());
    Vec::from_iter(keys.chain(FilePriority::described()).chain(of_upstreams))
}

/// The contents of a `[[target]]`.
#[derive(Default)]
pub(crate) struct Target {
    pub(crate) name: String,
    pub(crate) policy: wire::Policy,
    pub(crate) origins: Origins,
    /// The table that `prices_from` names.
    pub(crate) source: Option<Source>,
    /// The same for each upstream.
    pub(crate) upstream_sources: Vec<Option<Source>>,
    /// The warnings about how something is written, which the policy no longer shows.
    pub(crate) slips: Vec<String>,
    /// The key and the line of its first cap in dollars.
    dollars: Option<(&'static str, usize)>,
    /// The limits that wait for `provider` to be read.
    followed: Vec<Followed>,
    short_forms: ShortForms,
}

/// For each limit in a policy's three lists, its index among the limits of the file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origins {
    pub(crate) limits: Vec<usize>,
    pub(crate) scoped_limits: Vec<usize>,
    pub(crate) provider_limits: Vec<usize>,
}

impl Target {
    fn read_limits(&mut self, reader: &Reader<'_>, item: &Item<'_>) -> Result<(), String> {
        let limits: Vec<FileLimit> = reader.tables("limit", item)?;
        for (i, limit) in limits.into_iter().enumerate() {
            self.dollars = self.dollars.or(limit.dollars);
            self.slips.extend(limit.minutes_for_months());
            self.slips.extend_from_slice(&limit.slips);
            if let Some(followed) = limit.followed {
                self.followed.push(followed);
                self.origins.provider_limits.push(i);
            } else if let Some(plain) = limit.plain() {
                self.policy.limits.push(plain);
                self.origins.limits.push(i);
            } else {
                self.policy.scoped_limits.push(limit.keys);
                self.origins.scoped_limits.push(i);
            }
        }
        Ok(())
    }

    fn read_priorities(&mut self, reader: &Reader<'_>, item: &Item<'_>) -> Result<(), String> {
        let priorities: Vec<FilePriority> = reader.tables("priority", item)?;
        if !priorities.is_sorted_by_key(|priority| !priority.strict) {
            return Err(reader.error(
                item,
                "priority: must list strict priorities before the others",
            ));
        }
        for FilePriority {
            keys,
            strict,
            starvation_limit,
        } in priorities
        {
            self.policy.priorities.push(keys);
            self.policy
                .strict_priorities
                .extend(strict.then_some(wire::StrictPriority { starvation_limit }));
        }
        Ok(())
    }

    /// Checked here, because without a provider the rules would also miss limits and priorities, which are not the remedy.
    fn check_provider(&self, reader: &Reader<'_>, given: &Entries<'_, '_>) -> Result<(), String> {
        let provider = self.policy.provider.as_deref();
        if self.policy.upstreams.is_empty() || provider == Some(ProviderName::ANY) {
            return Ok(());
        }
        let message = match provider {
            None => "upstream needs provider = \"any\"; add that below [[target]]".to_owned(),
            Some(name) => format!(
                "provider must be \"any\" in a target with upstreams; give each of them profile = {name:?} instead"
            ),
        };
        let at = given.get("provider").or(given.get("upstream"));
        at.map_or(Ok(()), |item| Err(reader.error(item, message)))
    }
}

impl WireTable for Target {
    fn field(&mut self, name: &str) -> Option<Field<'_>> {
        match name {
            "name" => Some(Field::Text(&mut self.name)),
            name => self.policy.field(name),
        }
    }
}

impl Table for Target {
    const HEADER: &'static str = "[[target]]";

    fn keys() -> &'static [FileKey] {
        static KEYS: LazyLock<Vec<FileKey>> = LazyLock::new(|| {
            // A required name like that of a priority, but no part of the policy.
            let mut name = Priority::name;
            name.range = KeyRange::Name;
            name.doc = "The target's name. The part before the first `/` is its pool; targets of one pool belong to one \
                        shard.";
            // A file has all limits in one list.
            let rows = Policy::KEYS
                .iter()
                .filter(|row| !["scoped_limits", "provider_limits"].contains(&row.name));
            let mut keys = Vec::from_iter([&name].into_iter().chain(rows).map(FileKey::new));
            for key in &mut keys {
                match key.name {
                    "limit" => key.default = Some("none, which needs a provider".into()),
                    "priority" => {
                        key.default = Some("one named default, which needs a provider".into())
                    }
                    "tiers" => key.kind = "table of tier = tenants",
                    "price_details" => {
                        key.what = "The `extra`, `when` and `estimated` of entries in `prices`, by their names. They may stand here \
                                    instead of in the entry."
                            .into()
                    }
                    "price_aliases" => {
                        key.what = "Aliases, each with the name of its entry in `prices`. They may stand here instead of among \
                                    the entries."
                            .into()
                    }
                    "prices" => key.kind = "table of label.value.dimension = USD per million units",
                    // Writing that number out is not the same: the target then lends no blocks.
                    "queue_max" => {
                        key.default = key
                            .default
                            .take()
                            .map(|max| format!("none, but {max} can wait"))
                    }
                    _ => {}
                }
            }
            // The reference keeps the keys of estimates together.
            let place = |name| keys.iter().position(|key| key.name == name);
            if let (Some(one), Some(other)) =
                (place("rejected_counts"), place("estimate_sigmas_milli"))
            {
                keys.swap(one, other);
            }
            keys.push(prices_from());
            keys.extend(ShortForms::keys());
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
            "limit" => self.read_limits(reader, item)?,
            "priority" => self.read_priorities(reader, item)?,
            "upstream" => {
                let upstreams = reader.tables::<FileUpstream>(key, item)?.into_iter();
                (self.policy.upstreams, self.upstream_sources) =
                    upstreams.map(FileUpstream::into_parts).unzip();
            }
            "tiers" => self.policy.tiers = reader.lists(key, "{ premium = [\"acme\"] }", item)?,
            "prices" => reader.prices(item, &mut self.policy)?,
            "price_details" => reader.price_details(item, &mut self.policy)?,
            "price_aliases" => reader.price_aliases(item, &mut self.policy)?,
            "prices_from" => self.source = Some(Source::read(reader, item)?),
            _ if ShortForms::KEYS.contains(&key) => {
                let text = Some(Reader::amount_text(item)).filter(|it| !it.is_empty());
                let read = self.short_forms.read(
                    key,
                    text.ok_or_else(|| {
                        reader.wrong_type(key, "one amount of dollars in quotes", item)
                    })?,
                );
                read.map_err(|rule| reader.error(item, format!("{key} {rule}")))?;
                self.dollars.get_or_insert((key, reader.line(item)));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn hint_for_unknown(key: &str) -> Option<&'static str> {
        match key {
            "upstreams" => Some("write upstream, with a [[target.upstream]] for each"),
            "profile" => Some("write provider, or move it below a [[target.upstream]]"),
            "models" | "spill_after" => {
                Some("it is a key of an upstream, so move it below a [[target.upstream]]")
            }
            _ => None,
        }
    }

    fn finish(&mut self, reader: &Reader<'_>, given: &Entries<'_, '_>) -> Result<(), String> {
        self.check_provider(reader, given)?;
        for short in self.short_forms.limits() {
            let name = &short.name;
            if let Some(item) = given.get(name)
                && limits_of(&self.policy).iter().any(|it| it.name == *name)
            {
                return Err(reader.error(item, format!("{name} adds a limit of that name, which the target has already; remove one of the two")));
            }
            self.policy.scoped_limits.push(short);
        }
        for followed in self.followed.drain(..) {
            let limit = followed.in_policy(&self.policy)?;
            self.policy.provider_limits.push(limit);
        }
        let has_provider = self.policy.provider.is_some();
        if has_provider && self.policy.priorities.is_empty() {
            self.policy.priorities.push(FilePriority::implied());
        }
        let example = if has_provider {
            PROVIDER_PRICES_EXAMPLE
        } else {
            PRICES_EXAMPLE
        };
        let imports = self.source.is_some() || self.upstream_sources.iter().any(Option::is_some);
        // Without prices, `micro_usd` is a dimension like any other, which only a caller could charge.
        match self.dollars {
            Some((key, line)) if !has_prices(&self.policy) && !imports => Err(format!(
                "line {line}: {key} is in dollars, but the target has no prices; add a line such as {example} \
                 below [[target]], or get them from a table with prices_from or `weir ctl prices import`"
            )),
            _ => Ok(()),
        }
    }
}

pub(crate) fn prices_from() -> FileKey {
    let mut row = Policy::prices;
    (row.name, row.since) = ("prices_from", Rules::V5);
    row.range = KeyRange::Map("file, providers, models, qualify, highest, fallback");
    row.default = || KeyDefault::Words("none");
    row.doc = "A file or URL with the price table of LiteLLM or genai-prices, from which `weir ctl apply` takes prices. Entries in `prices` win over the table's.";
    FileKey::new(&row)
}
