//! Names of grants, to settle a call elsewhere than where it was admitted.

use super::upstreams::UpstreamName;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::str::FromStr;
use weir_proto::v1;

/// Identifies one grant, permanently. As text (`Display`, `FromStr`) it can be stored and settled by another
/// process: [`crate::Guard::detach`], [`crate::Client::settle`].
///
/// That of a routed call also has its [upstream](Grant::upstream), which plays no part in comparisons.
#[derive(Clone, Copy, Debug, derive_more::PartialEq, derive_more::Eq)]
pub struct Grant {
    shard: u32,
    index: u64,
    offset: u32,
    #[eq(skip)]
    upstream: UpstreamName,
}

impl Grant {
    pub(crate) fn new(id: v1::Grant, upstream: UpstreamName) -> Grant {
        Grant {
            shard: id.shard,
            index: id.index,
            offset: id.offset,
            upstream,
        }
    }

    /// Where the call goes, as [`crate::Guard::upstream`] has told it.
    pub fn upstream(&self) -> Option<&str> {
        self.upstream.get()
    }

    fn id(&self) -> (u32, u64, u32) {
        (self.shard, self.index, self.offset)
    }
}

impl PartialOrd for Grant {
    fn partial_cmp(&self, other: &Grant) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Grant {
    fn cmp(&self, other: &Grant) -> Ordering {
        self.id().cmp(&other.id())
    }
}

impl Hash for Grant {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.id().hash(state);
    }
}

impl From<v1::Grant> for Grant {
    fn from(grant: v1::Grant) -> Grant {
        Grant::new(grant, UpstreamName::NONE)
    }
}

impl From<Grant> for v1::Grant {
    fn from(grant: Grant) -> v1::Grant {
        v1::Grant {
            shard: grant.shard,
            index: grant.index,
            offset: grant.offset,
        }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shard, index, offset) = self.id();
        write!(f, "{shard}.{index}.{offset}{}", self.upstream)
    }
}

/// The text is not a [`Grant`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a grant")]
pub struct GrantError;

impl FromStr for Grant {
    type Err = GrantError;

    fn from_str(text: &str) -> Result<Grant, GrantError> {
        let (text, upstream) = UpstreamName::split_off(text).ok_or(GrantError)?;
        let (shard, rest) = text.split_once('.').ok_or(GrantError)?;
        let (index, offset) = rest.split_once('.').ok_or(GrantError)?;
        Ok(Grant {
            shard: number(shard)?,
            index: number(index)?,
            offset: number(offset)?,
            upstream,
        })
    }
}

/// Reads digits without a sign.
fn number<T: FromStr>(digits: &str) -> Result<T, GrantError> {
    let number = digits.parse().ok().filter(|_| !digits.starts_with('+'));
    number.ok_or(GrantError)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_round_trips() {
        let grant = Grant {
            shard: 15,
            index: u64::MAX,
            offset: u32::MAX,
            upstream: UpstreamName::NONE,
        };
        assert_eq!(grant.to_string().parse(), Ok(grant));
        let none = Grant {
            shard: 0,
            index: 0,
            offset: 0,
            upstream: UpstreamName::NONE,
        };
        assert_eq!(none.to_string().parse(), Ok(none));
    }

    #[test]
    fn any_upstream_survives_as_text() {
        let plain: Grant = "1.2.3".parse().unwrap();
        assert_eq!(
            (plain.to_string(), plain.upstream()),
            ("1.2.3".into(), None)
        );
        for name in ["east", "a.u b/\"é\"", &"x".repeat(128)] {
            let text = Grant::new(plain.into(), UpstreamName::new(Some(name))).to_string();
            let read: Grant = text.parse().unwrap();
            assert_eq!((read, read.upstream()), (plain, Some(name)));
        }
    }

    #[test]
    fn invalid_text_is_rejected() {
        for text in [
            "",
            "1",
            "1.2",
            "1.2.3.4",
            "1.2.",
            "1..3",
            "+1.2.3",
            " 1.2.3",
            "1.2.4294967296",
            "1.2.3.u",
            "1.2.3.u616",
            "1.2.3.u+1",
            "1.2.3.uff",
            "1.2.u61",
        ] {
            assert_eq!(text.parse::<Grant>(), Err(GrantError), "{text:?}");
        }
    }
}
