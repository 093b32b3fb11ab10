//! Headers for the collector that OpenTelemetry's exporter would miss.
//!
//! It reads both variables itself, but takes an empty one for traces as "no headers". The specification says that an
//! empty variable counts as unset, so that the general one applies.

use http::{HeaderMap, HeaderName, HeaderValue};
use tonic::metadata::MetadataMap;
use weir_text::list;

const FOR_TRACES: &str = "OTEL_EXPORTER_OTLP_TRACES_HEADERS";
const GENERAL: &str = "OTEL_EXPORTER_OTLP_HEADERS";

/// The general headers if an empty variable hides them, otherwise none.
pub(super) fn hidden(variable: impl Fn(&str) -> Option<String>) -> MetadataMap {
    let is_hidden = variable(FOR_TRACES).is_some_and(|it| it.trim().is_empty());
    let general = variable(GENERAL).filter(|_| is_hidden).unwrap_or_default();
    let headers = list::items(&general).filter_map(|item| {
        let header = read(item);
        if header.is_none() {
            // Without the item, which may be a secret. There is no log yet.
            eprintln!("warning: an item of {GENERAL} is ignored: must be NAME=VALUE");
        }
        header
    });
    MetadataMap::from_headers(HeaderMap::from_iter(headers))
}

/// `NAME=VALUE`, with the value percent-encoded.
fn read(item: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = item.split_once('=')?;
    let mut parts = value.trim().split('%');
    let mut bytes = Vec::from(parts.next()?);
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    Some((name.trim().parse().ok()?, bytes.try_into().ok()?))
}
