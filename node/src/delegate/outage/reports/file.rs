//! The bytes of the file in which a node keeps the reports that it has not sent.
//!
//! ```text
//! "weir reports" | format (1 byte) | record | record | ...
//! record:  length (4 bytes) | CRC-32 (4 bytes) | Protocol Buffers
//! ```
//!
//! Numbers are little-endian. A record adds a report under a number, or removes the report with that number. Each stands
//! alone, so a torn or damaged one costs no other.
//!
//! The fuzz target `reports` includes this file, so it uses nothing of its crate but one limit.

use crate::limits::UNREPORTED_RECORD_BYTES_MAX;
use prost::Message;
use std::collections::BTreeMap;
use weir_proto::v1;

const MAGIC: &[u8] = b"weir reports";
const FORMAT: u8 = 1;

/// A report that waits for its shard.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Unsent {
    #[prost(message, required, tag = "1")]
    pub(super) call: v1::UngatedCall,
    /// The principal that owns the call.
    #[prost(string, tag = "2")]
    pub(super) owner: String,
    /// When the call was sent, in microseconds since 1970.
    #[prost(uint64, tag = "3")]
    pub(super) at_us: u64,
    /// The principal in whose name the report is sent. It differs from the owner while access control is off.
    #[prost(string, tag = "4")]
    pub(super) sender: String,
}

#[derive(Message)]
struct Record {
    /// From 1, so that no record is empty, as a run of zeros would be.
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(message, optional, tag = "2")]
    added: Option<Unsent>,
}

/// What a file holds.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Contents {
    /// The oldest first.
    pub(super) reports: Vec<Unsent>,
    /// The bytes that belong to no whole record.
    pub(super) skipped_bytes: usize,
}

/// The bytes with which a file begins.
pub(super) fn header() -> Vec<u8> {
    [MAGIC, &[FORMAT]].concat()
}

/// Replaces the text of a response's error. That there was one must stay, or a stream that has failed would count as served.
pub(super) fn withhold_error(response: &mut v1::ProviderResponse) {
    if !response.error.is_empty() {
        response.error = "withheld".into();
    }
}

/// Appends a record that adds a report, or with `None` removes it. The text of an error is left out, since a provider may quote
/// a prompt or a key in it.
pub(super) fn append(bytes: &mut Vec<u8>, number: u64, added: Option<&Unsent>) {
    let mut added = added.cloned();
    if let Some(response) = added.as_mut().and_then(|it| it.call.response.as_mut()) {
        withhold_error(response);
    }
    let record = Record { number, added }.encode_to_vec();
    bytes.extend(u32::try_from(record.len()).unwrap_or(0).to_le_bytes());
    bytes.extend(crc32fast::hash(&record).to_le_bytes());
    bytes.extend(record);
}

/// # Errors
/// Why the bytes are no file that this program can read.
pub(super) fn decode(bytes: &[u8]) -> Result<Contents, String> {
    let mut rest = match bytes.strip_prefix(MAGIC) {
        Some([FORMAT, rest @ ..]) => rest,
        Some([found, ..]) => return Err(format!("format {found}; this version reads {FORMAT}")),
        Some([]) | None => return Err("it is no file of reports".into()),
    };
    let (mut reports, mut skipped_bytes) = (BTreeMap::new(), 0);
    while let [_, after_first @ ..] = rest {
        if let Some((Record { number, added }, after)) = first_record(rest) {
            match added {
                Some(unsent) => reports.insert(number, unsent),
                None => reports.remove(&number),
            };
            rest = after;
        } else {
            (rest, skipped_bytes) = (after_first, skipped_bytes + 1);
        }
    }
    Ok(Contents {
        reports: reports.into_values().collect(),
        skipped_bytes,
    })
}

/// The record with which the bytes begin, and what follows it.
fn first_record(bytes: &[u8]) -> Option<(Record, &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    let (record, rest) = rest.split_at_checked(length)?;
    let is_whole = (1..=UNREPORTED_RECORD_BYTES_MAX).contains(&length)
        && crc32fast::hash(record) == u32::from_le_bytes(*checksum);
    Some((is_whole.then(|| Record::decode(record))?.ok()?, rest))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use proptest::prelude::*;

    const FROZEN: &[u8] = include_bytes!("../../../../tests/fixtures/reports_v1.bin");

    /// A report in which every field has a value. Those with even attempts run.
    pub(in crate::delegate) fn report(attempt: u64) -> Unsent {
        let response = v1::ProviderResponse {
            status: 200,
            headers_after_us: 7,
            headers: [("x-input-token-count".into(), "8".into())].into(),
            error: String::new(),
            usage: r#"{"total_tokens":9}"#.into(),
            partial: true,
            model: "small".into(),
            service_tier: "flex".into(),
            output_bytes: Some(10),
            background: true,
            request: None,
        };
        let call = v1::UngatedCall {
            target: "llm".into(),
            tenant: "acme".into(),
            priority: "high".into(),
            admission_id: "job".into(),
            attempt,
            actual: [("requests".into(), 1)].into(),
            age_us: 0,
            labels: [("model".into(), "large".into())].into(),
            outcome: v1::CallOutcome::Failed.into(),
            response: Some(response),
            cost: [("tokens".into(), 11)].into(),
            cost_max: [("tokens".into(), 12)].into(),
            running: attempt.is_multiple_of(2),
        };
        Unsent {
            call,
            owner: "anonymous".into(),
            at_us: 13,
            sender: "worker".into(),
        }
    }

    fn sample() -> Vec<u8> {
        let mut bytes = header();
        for number in 1..=3 {
            append(&mut bytes, number, Some(&report(number)));
        }
        append(&mut bytes, 1, None);
        bytes
    }

    #[test]
    fn the_bytes_are_frozen() {
        assert_eq!(sample(), FROZEN);
        let contents = decode(FROZEN).unwrap();
        assert_eq!(contents.reports, [report(2), report(3)]);
        assert_eq!(contents.skipped_bytes, 0);
    }

    #[test]
    fn another_format_is_refused() {
        let newer = [MAGIC, &[2], &FROZEN[MAGIC.len() + 1..]].concat();
        assert_eq!(decode(&newer), Err("format 2; this version reads 1".into()));
        assert!(decode(b"").is_err());
    }

    #[test]
    fn the_text_of_an_error_is_not_written() {
        let (mut bytes, mut quoting) = (header(), report(1));
        quoting.call.response.as_mut().unwrap().error = "no such key: sk-1".into();
        append(&mut bytes, 1, Some(&quoting));
        quoting.call.response.as_mut().unwrap().error = "withheld".into();
        assert_eq!(decode(&bytes).unwrap().reports, [quoting]);
    }

    proptest! {
        #[test]
        fn damage_costs_only_the_record_that_it_hits(hit in 0..4_usize, at in 0..100_usize, flip in 1..=255_u8, is_torn: bool) {
            let (mut bytes, mut starts) = (header(), Vec::new());
            for number in 1..=4 {
                starts.push(bytes.len());
                append(&mut bytes, number, Some(&report(number)));
            }
            let mut expected = Vec::from_iter((1..=4).map(report));
            if is_torn {
                bytes.truncate(starts[hit] + at);
                bytes.extend([0; 64]);
                expected.truncate(hit);
            } else {
                bytes[starts[hit] + at] ^= flip;
                expected.remove(hit);
            }
            let contents = decode(&bytes).unwrap();
            prop_assert_eq!(contents.reports, expected);
            prop_assert!(contents.skipped_bytes > 0);
        }
    }
}
