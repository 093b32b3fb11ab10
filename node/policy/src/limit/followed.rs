//! A `[[target.limit]]` that follows the provider: one without a `cap`, or with a key that only such limits have.

use super::FileLimit;
use crate::read::{Entries, Item, Reader};
use weir_admission::DimensionName;
use weir_proto::v1 as wire;

/// The keys that make a limit follow the provider although it has a cap.
pub(crate) const KEYS: [&str; 3] = ["start_cap", "min_cap", "window"];

/// The keys of other limits that it cannot have.
const FOREIGN_KEYS: [&str; 17] = [
    "each",
    "kind",
    "caps",
    "cap_usd",
    "zone",
    "ttl",
    "burst",
    "initial_use",
    "queue_max",
    "estimate",
    "reserve_max",
    "inherits",
    "starts",
    "refuse_with",
    "notify_at",
    "notify_below",
    "overdraft",
];

/// A limit that follows the provider. Which mistake it has depends on the target's `provider`, which may stand later in
/// the file.
pub(crate) struct Followed {
    limit: Result<wire::ProviderLimit, String>,
    without_provider: String,
}

impl Followed {
    /// Reads a limit as one that follows the provider; `None` if it has a cap of its own and nothing else.
    pub(super) fn of(
        limit: &FileLimit,
        reader: &Reader<'_>,
        given: &Entries<'_, '_>,
    ) -> Option<Followed> {
        let has_cap = given.get("cap").or(given.get("cap_usd")).is_some();
        let own = KEYS.iter().find_map(|key| Some((*key, given.get(key)?)));
        let without_provider = match own {
            Some((key, item)) => reader.error(
                item,
                format!(
                    "{key} needs a provider to follow; add provider = \"any\" below [[target]], or give the limit \
                     only a cap"
                ),
            ),
            None if has_cap => return None,
            None if foreign(limit, given).is_some() => reader.missing::<FileLimit>("cap", given),
            None => {
                reader.missing::<FileLimit>("cap", given)
                    + "; add one, or add provider = \"any\" below [[target]] to learn it from responses"
            }
        };
        let limit = match foreign(limit, given) {
            Some((what, item)) => {
                let own = own.map(|(key, _)| key);
                Err(reader.error(item, refusal(&what, own, has_cap)))
            }
            None => Ok(message(limit, has_cap)),
        };
        Some(Followed {
            limit,
            without_provider,
        })
    }

    /// The limit for [`wire::Policy::provider_limits`], or its mistake with the line.
    pub(crate) fn in_policy(self, policy: &wire::Policy) -> Result<wire::ProviderLimit, String> {
        match policy.provider {
            Some(_) => self.limit,
            None => Err(self.without_provider),
        }
    }
}

fn message(limit: &FileLimit, has_cap: bool) -> wire::ProviderLimit {
    let keys = &limit.keys;
    wire::ProviderLimit {
        name: keys.name.clone(),
        dimension: keys.dimension.clone(),
        per_us: keys.per_us.unwrap_or_default(),
        cap: has_cap.then_some(keys.cap),
        only: keys.only.clone(),
        provider_counts: keys.provider_counts,
        ..limit.followed_keys.clone()
    }
}

/// The first thing that only a limit with a cap of its own can have, as a message names it.
fn foreign<'a, 'i>(limit: &FileLimit, given: &Entries<'a, 'i>) -> Option<(String, &'a Item<'i>)> {
    let keys = &limit.keys;
    let is_ours = keys.enforced_by() == wire::EnforcedBy::Us;
    let is_money = keys.dimension == DimensionName::MICRO_USD;
    let money = given.get("dimension").map_or("cap", |_| "dimension");
    let values = [
        ("enforced_by", is_ours, "enforced_by = \"us\""),
        ("enforce", keys.enforce == Some(false), "enforce = false"),
        (money, is_money, "a budget"),
    ];
    let values = values.into_iter().filter(|(_, is_set, _)| *is_set);
    let values = values.map(|(key, _, what)| (key, what));
    let calendar = (keys.calendar != 0).then_some(("per", "a period of the calendar"));
    let mut all = values
        .chain(FOREIGN_KEYS.map(|key| (key, key)))
        .chain(calendar);
    all.find_map(|(key, what)| Some((what.to_owned(), given.get(key)?)))
}

/// Why `what` cannot stand in a limit that follows the provider because of its key `own`, or else for lack of a cap.
fn refusal(what: &str, own: Option<&str>, has_cap: bool) -> String {
    let instead = match what {
        "kind" if own == Some("window") => "remove kind",
        "kind" => "say how the provider counts with window instead",
        "a period of the calendar" => "write per = \"1d\" for a daily limit",
        "a budget" => "",
        _ => "remove it",
    };
    let instead = match instead {
        "" => String::new(),
        instead => format!("{instead}, or "),
    };
    match own {
        None => format!(
            "{what} needs a cap, since a limit without one follows the provider; {instead}add a cap"
        ),
        Some(own) => {
            let cap = if has_cap { "" } else { " and add a cap" };
            format!(
                "{what} cannot stand beside {own}, which makes the limit follow the provider; {instead}remove \
                 {own}{cap}"
            )
        }
    }
}
