//! The values in a profile's file. Each is checked as it is read, so that an error has its place.

use crate::limits::{HEADER_NAME_BYTES_MAX, HEADER_NAME_PARTS, PATTERN_BYTES_MAX};
use crate::times;
use regex::bytes::{Regex, RegexBuilder};
use serde::Deserialize;
use std::sync::{Arc, OnceLock};
use weir_admission::limits::{PERIOD_MAX, PERIOD_MIN};
use weir_admission::{DimensionName, Micros};
pub(crate) use weir_usage::List;

/// The name of a header in lower case. It may end in [`Header::PER`].
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Header(pub(crate) String);

impl Header {
    /// Stands for a period, such as `-minute` or `-10-second`.
    pub(crate) const PER: &str = "-{per}";
}

impl TryFrom<String> for Header {
    type Error = String;

    fn try_from(name: String) -> Result<Header, String> {
        let name = name.to_ascii_lowercase();
        let stem = name.strip_suffix(Header::PER).unwrap_or(&name);
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
        if !stem.chars().all(is_plain) || name.len() > HEADER_NAME_BYTES_MAX {
            return Err(format!(
                "{name:?} is no name of a header; use up to {HEADER_NAME_BYTES_MAX} letters, digits and hyphens"
            ));
        }
        if !HEADER_NAME_PARTS.iter().any(|part| name.contains(part)) {
            return Err(format!(
                "clients do not pass on {name:?}; name a header that contains one of: {}",
                HEADER_NAME_PARTS.join(", ")
            ));
        }
        Ok(Header(name))
    }
}

/// A host in lower case, perhaps with a port, and with one `*` for any text.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Host(pub(crate) String);

impl TryFrom<String> for Host {
    type Error = String;

    fn try_from(host: String) -> Result<Host, String> {
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.:[]*".contains(it);
        if host.is_empty() || !host.chars().all(is_plain) || host.matches('*').count() > 1 {
            return Err(format!(
                "{host:?} is no host; write it without scheme and path and with at most one *, as in \"*.example.com:8443\""
            ));
        }
        Ok(Host(host.to_ascii_lowercase()))
    }
}

/// The period of a limit.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Period(pub(crate) Micros);

impl TryFrom<String> for Period {
    type Error = String;

    fn try_from(text: String) -> Result<Period, String> {
        let per = times::duration(&text).filter(|it| (PERIOD_MIN..=PERIOD_MAX).contains(it));
        per.map(Period)
            .ok_or_else(|| format!("{text:?} is no period; write one from \"1s\" to \"31d\""))
    }
}

/// The name of a dimension.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Name(pub(crate) DimensionName);

impl TryFrom<String> for Name {
    type Error = String;

    fn try_from(text: String) -> Result<Name, String> {
        let name = DimensionName::new(&text);
        name.map(Name).map_err(|rule| format!("a dimension {rule}"))
    }
}

/// An HTTP status.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "i64")]
pub(crate) struct Status(pub(crate) u32);

impl TryFrom<i64> for Status {
    type Error = String;

    fn try_from(number: i64) -> Result<Status, String> {
        match u32::try_from(number) {
            Ok(status @ 200..=599) => Ok(Status(status)),
            _ => Err(format!("{number} is no status; write one from 200 to 599")),
        }
    }
}

/// A regular expression that ignores the case of ASCII letters. It is compiled at its first use, and only once for all
/// profiles that inherit it.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "String")]
pub(crate) struct Pattern(Arc<(String, OnceLock<Result<Regex, regex::Error>>)>);

impl From<String> for Pattern {
    fn from(source: String) -> Pattern {
        Pattern(Arc::new((source, OnceLock::new())))
    }
}

impl Pattern {
    pub(crate) fn compiled(&self) -> Result<&Regex, &regex::Error> {
        let (source, regex) = &*self.0;
        let compile = || {
            RegexBuilder::new(source)
                .unicode(false)
                .case_insensitive(true)
                .size_limit(PATTERN_BYTES_MAX)
                .build()
        };
        regex.get_or_init(compile).as_ref()
    }
}
