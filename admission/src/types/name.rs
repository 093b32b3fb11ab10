//! Validated names.

use super::text::{first_control, same_bytes};
use crate::limits::NAME_BYTES_MAX;
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Why a text is not a valid name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameError {
    /// The text is empty.
    Empty,
    /// The text has more than [`NAME_BYTES_MAX`] bytes.
    TooLong {
        /// The text's length in bytes.
        bytes: usize,
    },
    /// The text contains a control character.
    Control {
        /// Byte offset of the first one.
        offset: usize,
    },
}

impl fmt::Display for NameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NameError::Empty => write!(f, "must not be empty"),
            NameError::TooLong { bytes } => {
                write!(f, "must be at most {NAME_BYTES_MAX} bytes, has {bytes}")
            }
            NameError::Control { offset } => {
                write!(
                    f,
                    "must not contain control characters, has one at byte {offset}"
                )
            }
        }
    }
}

impl std::error::Error for NameError {}

fn check(text: &str) -> Result<(), NameError> {
    if text.is_empty() {
        return Err(NameError::Empty);
    }
    if text.len() > NAME_BYTES_MAX {
        return Err(NameError::TooLong { bytes: text.len() });
    }
    match first_control(text) {
        Some(offset) => Err(NameError::Control { offset }),
        None => Ok(()),
    }
}

/// The text of a name. Those of a batch mostly share their memory, so equal ones are rarely compared byte by byte.
#[derive(Clone, Eq)]
struct Text(Arc<str>);

impl PartialEq for Text {
    #[inline(always)]
    fn eq(&self, other: &Text) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || same_bytes(self.0.as_bytes(), other.0.as_bytes())
    }
}

/// The order is that of `str`.
impl Ord for Text {
    #[inline]
    fn cmp(&self, other: &Text) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) {
            return Ordering::Equal;
        }
        let (one, other) = (self.0.as_bytes(), other.0.as_bytes());
        one.first().cmp(&other.first()).then_with(|| one.cmp(other))
    }
}

impl PartialOrd for Text {
    #[inline]
    fn partial_cmp(&self, other: &Text) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for Text {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        ///
        ///
        /// 1-128 bytes of UTF-8 without control characters, compared bytewise: texts that look alike but are
        /// encoded differently are different names.
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Text);

        impl $name {
            /// Validates a text.
            pub fn new(text: &str) -> Result<Self, NameError> {
                check(text)?;
                Ok(Self(Text(Arc::from(text))))
            }

            /// The name as text.
            pub fn as_str(&self) -> &str {
                &self.0.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(self.as_str(), f)
            }
        }
    };
}

name!(
    /// A target that calls go to, such as `openai/gpt-5`. The part up to the first `/` is its pool.
    TargetName
);
name!(
    /// The tenant that use is charged to.
    TenantName
);
name!(
    /// A priority of a policy.
    PriorityName
);
name!(
    /// What a limit counts, such as `requests` or `tokens`.
    DimensionName
);
name!(
    /// A limit of a policy.
    LimitName
);
name!(
    /// A region or zone of nodes, such as `eu`.
    RegionName
);
name!(
    /// The name of a label, such as `model` or `user`.
    LabelName
);
name!(
    /// The value of a label, such as `gpt-5`. A label with an empty value counts as missing.
    LabelValue
);
name!(
    /// A group of tenants that have the same caps, such as `premium`.
    TierName
);
name!(
    /// A time zone of the IANA database, such as `America/Los_Angeles`. The rules only compare it.
    ZoneName
);
name!(
    /// The profile of a provider, such as `openai`. The rules only compare it.
    ProviderName
);
name!(
    /// The idempotency key of an adjustment, such as the id of a payment.
    AdjustmentId
);
name!(
    /// The authenticated caller; `anonymous` without authentication.
    Principal
);

impl LabelName {
    /// In a limit's `each`, this stands for the call's tenant instead of a label.
    pub const TENANT: &str = "tenant";
    /// In a limit's `only`, this stands for the call's priority instead of a label.
    pub const PRIORITY: &str = "priority";
    /// Under `provider = "any"`, the label that says whom a call goes to.
    pub const PROVIDER: &str = "provider";
    /// The label for each of whose values a provider has separate limits.
    pub const MODEL: &str = "model";
    /// The label by which a call says that it is [free](crate::Policy::is_free_call).
    pub const GENERATES: &str = "generates";
    /// The label with the name of a key that may call for several tenants. For the calls of others, an upstream's circuit breaker
    /// counts the failures of all those tenants like those of one.
    pub const GATEWAY_KEY: &str = "gateway_key";
}

impl ProviderName {
    /// Stands for the value of each call's [`LabelName::PROVIDER`].
    pub const ANY: &str = "any";
}

impl LabelValue {
    /// Among prices, this stands for all values that are not listed, and for a missing label.
    pub const OTHERS: &str = "*";
}

/// Values are looked up by the names of tenants and priorities too.
impl Borrow<str> for LabelValue {
    fn borrow(&self) -> &str {
        self.as_str()
    }
}

impl DimensionName {
    /// Under a policy with prices, the price of a call in millionths of a US dollar. Callers cannot name it then.
    pub const MICRO_USD: &str = "micro_usd";
    /// Calls. Under a policy with a provider, each call counts for at least one.
    pub const REQUESTS: &str = "requests";
    /// Input and output tokens together.
    pub const TOKENS: &str = "tokens";
    /// Tokens of the prompt.
    pub const INPUT_TOKENS: &str = "input_tokens";
    /// Tokens that the model produces, reasoning included.
    pub const OUTPUT_TOKENS: &str = "output_tokens";
    /// Stands for [`Self::INPUT_TOKENS`] in a policy that lacks that dimension.
    pub const INPUT: &str = "input";
    /// Stands for [`Self::OUTPUT_TOKENS`] in a policy that lacks that dimension.
    pub const OUTPUT: &str = "output";
    /// Tokens of input that were read from a cache.
    pub const CACHE_READ: &str = "cache_read";
    /// Tokens of input that were written to a cache.
    pub const CACHE_WRITE: &str = "cache_write";
    /// The dimensions that every policy with a provider has.
    pub const OF_PROVIDERS: [&str; 4] = [
        Self::REQUESTS,
        Self::TOKENS,
        Self::INPUT_TOKENS,
        Self::OUTPUT_TOKENS,
    ];
}

impl Principal {
    /// The name of all callers while access control is off, and of none while it is on. From
    /// [`Rules::V3`](crate::Rules::V3) it may act on anyone's calls, and anyone on its own, so that calls outlast the switch.
    pub const ANONYMOUS: &str = "anonymous";
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn names_compare_as_their_texts(one in "[abé]{1,3}", other in "[abé]{1,3}") {
            let [name, other_name] = [&one, &other].map(|it| TenantName::new(it).unwrap());
            prop_assert_eq!(name.cmp(&other_name), one.cmp(&other));
            prop_assert_eq!(name == other_name, one == other);
            prop_assert_eq!(name.cmp(&name.clone()), Ordering::Equal);
        }
    }
}
