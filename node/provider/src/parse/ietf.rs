//! The fields `RateLimit` and `RateLimit-Policy` in all their drafts. Servers get their syntax wrong, so this is more
//! lenient than a parser of structured fields.
//!
//! | drafts | state | policy |
//! |---|---|---|
//! | up to 6 | three headers | `100;w=60`, also after the number in `RateLimit-Limit` |
//! | 7 | `limit=100, remaining=5, reset=9` | `100;w=60` |
//! | from 8 | `"name";r=5;t=9` | `"name";q=100;w=60` |

use super::headers::units;
use crate::times::{self, SECOND};
use weir_admission::Micros;
use weir_admission::limits::READINGS_MAX;

/// One member of a `RateLimit` or `RateLimit-Policy` field.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Item<'a> {
    pub(super) name: Option<&'a str>,
    pub(super) limit: Option<u64>,
    pub(super) per: Option<Micros>,
    /// The unit that the limit counts, unless that is requests.
    pub(super) unit: Option<&'a str>,
    pub(super) remaining: Option<u64>,
    pub(super) reset: Option<&'a str>,
}

/// The members of a field.
pub(super) fn items(field: &str) -> impl Iterator<Item = Item<'_>> {
    let is_dictionary = !field.contains(';') && field.contains('=');
    let (between, within) = if is_dictionary {
        (';', ',')
    } else {
        (',', ';')
    };
    let members = split(field, between).take(2 * READINGS_MAX);
    members.map(move |member| item(split(member, within)))
}

fn item<'a>(parts: impl Iterator<Item = &'a str>) -> Item<'a> {
    let mut item = Item::default();
    for part in parts {
        let pair = part.split_once('=').filter(|_| !part.starts_with('"'));
        let Some((key, value)) = pair else {
            match units(part) {
                Some(limit) => item.limit = Some(limit),
                None => item.name = Some(part.trim_matches('"')),
            }
            continue;
        };
        let value = value.trim_ascii().trim_matches('"');
        match key.trim_ascii() {
            "q" | "limit" => item.limit = units(value),
            "w" | "window" => item.per = times::scaled(value, SECOND),
            "qu" => item.unit = Some(value),
            "r" | "a" | "remaining" => item.remaining = units(value),
            "t" | "reset" => item.reset = Some(value),
            _ => {}
        }
    }
    item
}

/// Splits at a character outside quotes.
fn split(text: &str, at: char) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    let parts = text.split(move |it| {
        is_quoted ^= it == '"';
        it == at && !is_quoted
    });
    parts.map(str::trim_ascii)
}
