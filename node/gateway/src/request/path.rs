//! A path as segments that no server can take for another path.

use crate::limits::{PATH_DECODINGS_MAX, PATH_SEGMENTS_MAX};
use crate::refusal::{Refusal, quoted};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::borrow::Cow;

/// A part of a path between two slashes.
#[derive(Clone, Debug)]
pub(super) struct Segment {
    /// As the caller has sent it.
    pub(super) raw: String,
    /// Without percent-encoding.
    pub(super) text: String,
}

impl Segment {
    /// Removes so many bytes from the end, unless some of them are percent-encoded. Returns true if it has.
    pub(super) fn drop_end(&mut self, bytes: usize) -> bool {
        let end = self.text.get(self.text.len().saturating_sub(bytes)..);
        let is_plain = end.is_some_and(|it| it.len() == bytes && self.raw.ends_with(it));
        if is_plain {
            self.raw.truncate(self.raw.len() - bytes);
            self.text.truncate(self.text.len() - bytes);
        }
        is_plain
    }
}

/// The segments of a path that are not empty. Those come from a base URL that ends in a slash.
pub(super) fn segments(path: &str) -> Result<Vec<Segment>, Refusal> {
    let mut all = Vec::new();
    for raw in path.split('/').filter(|it| !it.is_empty()) {
        if all.len() == PATH_SEGMENTS_MAX {
            return Err(refused(
                path,
                &format!("more than {PATH_SEGMENTS_MAX} segments"),
            ));
        }
        let text = percent_decode_str(raw).decode_utf8();
        let text = text.map_err(|_| refused(path, "bytes that are not UTF-8"))?;
        if let Some(fault) = fault_of(&text) {
            return Err(refused(path, fault));
        }
        all.push(Segment {
            raw: raw.to_owned(),
            text: text.into_owned(),
        });
    }
    Ok(all)
}

/// What makes a segment unsafe. Each proxy on the way may decode it once more.
fn fault_of(segment: &str) -> Option<&'static str> {
    let mut text = Cow::Borrowed(segment);
    for _ in 0..PATH_DECODINGS_MAX {
        if text.contains('\\') {
            return Some("a backslash");
        }
        if text.contains(char::is_control) {
            return Some("a control character");
        }
        if has_dot_segment(&text) {
            return Some("a dot segment");
        }
        match percent_decode_str(&text).decode_utf8_lossy() {
            Cow::Borrowed(_) => return None,
            Cow::Owned(decoded) => text = Cow::Owned(decoded),
        }
    }
    Some("many layers of percent-encoding")
}

/// Some servers ignore what follows a semicolon in a segment, and some ignore spaces.
pub(super) fn has_dot_segment(text: &str) -> bool {
    let names = text
        .split('/')
        .filter_map(|it| it.split([';', '?', '#']).next());
    names.map(str::trim).any(|it| it == "." || it == "..")
}

pub(super) fn refused(path: &str, fault: &str) -> Refusal {
    Refusal::malformed(format!(
        "the path {} has {fault}, which the gateway does not pass on",
        quoted(path)
    ))
}

/// Any text as one segment.
pub(super) fn encoded(text: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~')
        .remove(b'@');
    utf8_percent_encode(text, ENCODED).to_string()
}

/// The texts of segments, to match them as a slice.
pub(super) fn texts(segments: &[Segment]) -> Vec<&str> {
    segments.iter().map(|it| it.text.as_str()).collect()
}

/// True for names such as `v1`, `v1beta` and `v1beta1`.
pub(crate) fn is_version(segment: &str) -> bool {
    let Some(rest) = segment.strip_prefix('v') else {
        return false;
    };
    let stage = rest.trim_matches(|it: char| it.is_ascii_digit());
    rest.starts_with(|it: char| it.is_ascii_digit()) && matches!(stage, "" | "alpha" | "beta")
}
