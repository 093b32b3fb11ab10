//! The keys of a profile's file, and what `extends` does with each. `docs/reference/providers.md` explains them.

use super::values::{Header, Host, List, Name, Pattern, Period, Status};
use serde::Deserialize;
use std::collections::BTreeMap;
use toml::Spanned;
use weir_admission::{ProviderCounts, ProviderWindow, Verdict};
use weir_usage::{Counting, UsageFormat, Weights};

/// One file. Named tables are merged key by key with inherited ones; rules come before inherited ones.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct File {
    pub(crate) extends: Option<Spanned<String>>,
    pub(crate) hosts: Option<Spanned<List<Host>>>,
    pub(crate) dimension: BTreeMap<Name, Dimension>,
    pub(crate) limit: BTreeMap<Spanned<String>, Limit>,
    pub(crate) wait: Wait,
    pub(crate) body: Body,
    pub(crate) error: Vec<Spanned<ErrorRule>>,
    pub(crate) quota: Vec<Spanned<QuotaRule>>,
    pub(crate) usage: Vec<Spanned<UsageFormat>>,
    /// The keys of a usage object below which no number has a price of its own.
    pub(crate) free: List<String>,
    /// How many of the first forms of `usage` add to those of the profile that extends nothing.
    #[serde(skip)]
    pub(crate) added_forms: usize,
}

/// Declares a table whose keys are inherited one by one.
macro_rules! inherited {
    ($(#[$doc:meta])* $name:ident { $($(#[$key_doc:meta])* $key:ident: $type:ty,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub(crate) struct $name {
            $($(#[$key_doc])* pub(crate) $key: Option<$type>,)*
        }

        impl $name {
            fn inherit(&mut self, parent: &$name) {
                $(if self.$key.is_none() {
                    self.$key.clone_from(&parent.$key);
                })*
            }
        }
    };
}

inherited! {
    /// How the provider counts in one dimension.
    Dimension {
        /// The words by which the provider's errors name this dimension.
        words: List<String>,
        weights: Weights,
        window: Window,
        provider_counts: Counts,
        counts_refused: bool,
        counts_failed: bool,
    }
}

impl Dimension {
    pub(crate) fn counting(&self) -> Counting {
        Counting {
            weights: self.weights,
            counts_refused: self.counts_refused == Some(true),
            counts_failed: self.counts_failed == Some(true),
        }
    }
}

inherited! {
    /// The headers that report one limit. Of each list, the first that is present counts.
    Limit {
        enabled: bool,
        dimension: Name,
        limit: List<Header>,
        remaining: List<Header>,
        reset: List<Header>,
        /// `3/40`.
        used_of_limit: List<Header>,
        /// Headers in the format of the IETF field `RateLimit`.
        state: List<Header>,
        /// Headers in the format of the IETF field `RateLimit-Policy`.
        policy: List<Header>,
        /// Holds the period in seconds, or a key of `per_values`.
        per_header: List<Header>,
        per_values: BTreeMap<String, Period>,
        /// The usual period.
        per: Period,
        /// Periods that the same headers have for some accounts.
        other_per: List<Period>,
        reset_unit: ResetUnit,
        reset_means: ResetMeans,
        rounded_to: u32,
        /// Limits of which this one may only be the sum or a copy.
        repeats: List<String>,
    }
}

inherited! {
    /// Where a provider says how long to wait.
    Wait {
        headers_ms: List<Header>,
        headers: List<Header>,
        fields: List<String>,
        message: Spanned<Pattern>,
    }
}

inherited! {
    /// Where an error has its codes and messages.
    Body {
        code_headers: List<Header>,
        code_fields: List<String>,
        message_fields: List<String>,
        header_objects: List<String>,
    }
}

/// Gives the verdict of an error that meets all its conditions.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ErrorRule {
    #[serde(default)]
    pub(crate) status: List<Status>,
    #[serde(default)]
    pub(crate) code: List<String>,
    pub(crate) message: Option<Spanned<Pattern>>,
    pub(crate) nothing_remains: Option<bool>,
    pub(crate) has_wait: Option<bool>,
    pub(crate) verdict: Meaning,
    /// The wait that the provider's documentation asks for, for errors that name none.
    pub(crate) wait: Option<Period>,
}

/// Finds in an error which limit refused the call.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct QuotaRule {
    /// The pattern to find, whose groups are among [`QuotaRule::GROUPS`].
    pub(crate) pattern: Spanned<Pattern>,
    /// The fields to search instead of the messages.
    #[serde(default)]
    pub(crate) fields: List<String>,
    /// Fields of the same object that hold the limit.
    #[serde(default)]
    pub(crate) limit_fields: List<String>,
    pub(crate) dimension: Option<Name>,
    pub(crate) per: Option<Period>,
    /// True if a wait of up to a minute in the body says nothing about a quota of a day or longer.
    #[serde(default)]
    pub(crate) ignores_short_waits: bool,
}

impl QuotaRule {
    pub(crate) const GROUPS: [&str; 5] = ["dimension", "per", "limit", "used", "requested"];
}

/// The unit of a reset that names none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ResetUnit {
    #[default]
    S,
    Ms,
    Unknown,
}

/// What happens at the reset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ResetMeans {
    /// Calls are admitted again, so it is worth waiting for.
    #[default]
    Retry,
    /// A bucket is full again, which tells its period.
    Full,
}

/// Declares the words of a file for an enum of the rules.
macro_rules! words {
    ($name:ident for $theirs:ident: $($variant:ident),*) => {
        #[derive(Clone, Copy, Debug, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub(crate) enum $name {
            $($variant,)*
        }

        impl From<$name> for $theirs {
            fn from(word: $name) -> $theirs {
                match word {
                    $($name::$variant => $theirs::$variant,)*
                }
            }
        }
    };
}

words!(Window for ProviderWindow: Sliding, Bucket, Fixed);
words!(Counts for ProviderCounts: Use, Reservation);
words!(Meaning for Verdict: Failed, Throttled, Overloaded, Exhausted, Unpaid, TooLarge);

impl File {
    /// Adds all of `parent` that this file does not set, except its hosts.
    pub(super) fn inherit(&mut self, parent: &File) {
        for (name, theirs) in &parent.dimension {
            let own = self.dimension.entry(name.clone()).or_default();
            own.inherit(theirs);
        }
        for (name, theirs) in &parent.limit {
            self.limit.entry(name.clone()).or_default().inherit(theirs);
        }
        self.wait.inherit(&parent.wait);
        self.body.inherit(&parent.body);
        self.error.extend_from_slice(&parent.error);
        self.quota.extend_from_slice(&parent.quota);
        self.added_forms = self.usage.len() + parent.added_forms;
        self.usage.extend_from_slice(&parent.usage);
        self.free.0.extend_from_slice(&parent.free);
    }
}

/// The items of a list that may be unset.
pub(crate) fn items<T>(list: &Option<List<T>>) -> &[T] {
    list.as_deref().unwrap_or_default()
}
