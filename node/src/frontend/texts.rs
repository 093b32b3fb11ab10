//! Reads the values that proxies send as text.

use std::time::Duration;
use weir_json::{Millis, Units};

/// The dimension in which a proxy's call is counted if it names none.
pub(super) const DEFAULT_DIMENSION: &str = "requests";
/// Bytes of a name that a message repeats.
const QUOTED_BYTES_MAX: usize = 64;

/// A number of units, written as in JSON. The error continues a sentence that begins with the field.
pub(super) fn units(text: &str) -> Result<u64, String> {
    let read = serde_json::from_str(text).map(|Units(it)| it);
    read.map_err(|_| format!("must be a whole number from 0, is {:?}", shortened(text)))
}

/// A number of milliseconds, written as in JSON. The error continues a sentence that begins with the field.
pub(super) fn millis(text: &str) -> Result<Duration, String> {
    let read = serde_json::from_str(text).map(|Millis(it)| it);
    read.map_err(|_| format!("must be a number of milliseconds, is {:?}", shortened(text)))
}

/// As much of a text as a message may repeat.
pub(super) fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(QUOTED_BYTES_MAX)]
}
