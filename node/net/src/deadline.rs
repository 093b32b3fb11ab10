//! How long the caller of a gRPC call waits.

use std::time::Duration;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

/// The header of the timeout: up to eight digits and a unit.
const HEADER: &str = "grpc-timeout";

/// When the caller stops waiting. `None` if the header is missing or malformed.
pub fn deadline_of(metadata: &MetadataMap) -> Option<Instant> {
    let text = metadata.get(HEADER)?.to_str().ok()?;
    Instant::now().checked_add(timeout_in(text)?)
}

/// Like [`deadline_of`], for a service that reads its own requests.
pub fn deadline_in(headers: &http::HeaderMap) -> Option<Instant> {
    Instant::now().checked_add(timeout_in(headers.get(HEADER)?.to_str().ok()?)?)
}

/// The time in the value of that header.
pub fn timeout_in(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let number: u64 = digits.parse().ok()?;
    match unit {
        "H" => Some(Duration::from_secs(number * 3600)),
        "M" => Some(Duration::from_secs(number * 60)),
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_parsed_as_grpc_specifies() {
        assert_eq!(timeout_in("0n"), Some(Duration::ZERO));
        assert_eq!(timeout_in("250m"), Some(Duration::from_millis(250)));
        assert_eq!(
            timeout_in("99999999H"),
            Some(Duration::from_secs(99_999_999 * 3600))
        );
        for wrong in [
            "",
            "m",
            "250",
            "250x",
            "-1m",
            "+1m",
            "1 m",
            "123456789m",
            "1é",
        ] {
            assert_eq!(timeout_in(wrong), None, "{wrong:?}");
        }
    }
}
