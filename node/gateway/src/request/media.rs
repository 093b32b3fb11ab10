//! The sound and images that a request asks for. Their answers often have no usage, and are then billed by these numbers.

use super::body::Facts;
use crate::limits::{SOUND_BYTES_PER_SECOND, WAVE_BYTES_PER_SECOND};
use memchr::memmem;
use weir_client::wire::SentRequest;

/// The start of a WAVE file's format, and the offset of its bytes a second from there.
const WAVE_FORMAT: (&[u8], usize) = (b"WAVEfmt ", 20);

/// What a request to this `path` asks for; all 0 unless the path is one for sound or images.
pub(super) fn of(path: &str, facts: &Facts, body: &[u8]) -> SentRequest {
    let mut segments = path.rsplit('/');
    let (action, medium) = (segments.next(), segments.next());
    let is = |segment: Option<&str>, name| segment.is_some_and(|it| it.eq_ignore_ascii_case(name));
    let count = |units: u64| u32::try_from(units).unwrap_or(u32::MAX);
    let mut request = SentRequest::default();
    if facts.model.is_none() {
        return request;
    }
    if is(medium, "images") {
        request.images = count(facts.output.answers());
    } else if is(medium, "audio") && is(action, "speech") {
        request.characters = count(characters(body).unwrap_or(facts.text_bytes));
    } else if is(medium, "audio") {
        request.seconds = count(seconds(body));
    }
    request
}

fn characters(body: &[u8]) -> Option<u64> {
    let fields: serde_json::Value = serde_json::from_slice(body).ok()?;
    Some(fields.get("input")?.as_str()?.chars().count() as u64)
}

/// A guess at the length of the sound in a form, from its size.
fn seconds(body: &[u8]) -> u64 {
    let (start, offset) = WAVE_FORMAT;
    let stated = memmem::find(body, start)
        .and_then(|at| body.get(at + offset..)?.first_chunk())
        .map(|it| u64::from(u32::from_le_bytes(*it)));
    let (least, most) = WAVE_BYTES_PER_SECOND;
    (body.len() as u64).div_ceil(stated.map_or(SOUND_BYTES_PER_SECOND, |it| it.clamp(least, most)))
}
