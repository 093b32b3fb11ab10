//! Reads a body, and says why if it cannot.

use serde::de::DeserializeOwned;
use serde_json::error::Category;

/// Levels of arrays and objects in a body. A provider's error has less than ten.
pub const NESTING_MAX: usize = 32;
/// Bytes of the caller's own text that an error repeats.
const QUOTED_BYTES_MAX: usize = 256;

/// Why a body is not the message that was expected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} {detail}")]
pub struct Unreadable {
    /// The path of the field, or `body` for the whole.
    pub field: String,
    /// What is wrong, as the rest of a sentence.
    pub detail: String,
}

pub(crate) fn unreadable(field: &str, detail: impl Into<String>) -> Unreadable {
    // A key may be empty.
    let field = if field.is_empty() { "\"\"" } else { field };
    let (field, detail) = (cut(field).to_owned(), detail.into());
    Unreadable { field, detail }
}

pub(crate) fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(QUOTED_BYTES_MAX)]
}

/// Reads a message.
///
/// # Errors
/// The first thing that is wrong with it.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Unreadable> {
    let text = text_of(body)?;
    // Keeping track of the path costs an allocation for each key, so only a failure does it.
    serde_json::from_str(text).map_err(|error| {
        let again =
            serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_str(text));
        let path = again.err().map(|it| it.path().to_string());
        explain(&error, path.as_deref().filter(|it| *it != "."))
    })
}

/// The text of a body, without a byte order mark, if it can be a JSON object of bounded depth.
///
/// # Errors
/// It is not in UTF-8, begins like something else, or is nested too deeply.
pub fn text_of(body: &[u8]) -> Result<&str, Unreadable> {
    let wrong = |detail: &str| Err(unreadable("body", detail));
    if let [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] | [b'{', 0, ..] | [0, b'{', ..] = body {
        return wrong("is in UTF-16, and must be in UTF-8");
    }
    let text = match std::str::from_utf8(body) {
        Ok(text) => text.trim_start_matches('\u{feff}'),
        Err(error) => {
            let at = error.valid_up_to();
            return wrong(&format!("must be in UTF-8, but is not from byte {at} on"));
        }
    };
    match text.trim_start().as_bytes() {
        [b'{', ..] if depth_of(text) <= NESTING_MAX => Ok(text),
        [b'{', ..] => wrong(&format!("must be nested at most {NESTING_MAX} levels deep")),
        [] => wrong("is empty, and must be a JSON object"),
        [b'\'', ..] => wrong("begins with a quote that the shell has not removed"),
        [b'"', ..] => wrong("is a JSON string, and must be an object; was it encoded twice?"),
        [letter, ..] if letter.is_ascii_alphabetic() && text.contains('=') => {
            wrong("looks like a form, and must be a JSON object")
        }
        _ => wrong("must be a JSON object"),
    }
}

fn depth_of(text: &str) -> usize {
    let (mut depth, mut deepest) = (0_usize, 0);
    let (mut bytes, mut in_string) = (text.bytes(), false);
    while let Some(byte) = bytes.next() {
        match (in_string, byte) {
            (true, b'\\') => drop(bytes.next()),
            (_, b'"') => in_string = !in_string,
            (false, b'{' | b'[') => depth += 1,
            (false, b'}' | b']') => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

/// Rewords an error of serde, which tells its kinds apart only by their text.
pub(crate) fn explain(error: &serde_json::Error, path: Option<&str>) -> Unreadable {
    let message = error.to_string();
    if error.classify() != Category::Data {
        return unreadable("body", format!("is not valid JSON: {}", cut(&message)));
    }
    let message = message
        .rsplit_once(" at line ")
        .map_or(&*message, |it| it.0);
    let member = |name: &str| {
        let name = name.trim_end_matches('`');
        path.map_or(name.to_owned(), |path| format!("{path}.{name}"))
    };
    let field = path.unwrap_or("body");
    if let Some(name) = message.strip_prefix("missing field `") {
        unreadable(&member(name), "is required")
    } else if let Some(name) = message.strip_prefix("duplicate field `") {
        unreadable(&member(name), "is there twice")
    } else if let Some(rest) = message.strip_prefix("unknown field `") {
        unreadable(
            field,
            format!("is no field of this message; {}", remedy(rest)),
        )
    } else if let Some(rest) = message.strip_prefix("unknown variant `") {
        unreadable(field, format!("has an unknown value; {}", remedy(rest)))
    } else if message.starts_with("has ") {
        // This message quotes a key, which may look like any other message.
        unreadable(field, cut(message))
    } else if let Some((found, expected)) = message.rsplit_once(", expected ") {
        let found = cut(found.split_once(": ").map_or(found, |it| it.1));
        unreadable(field, format!("must be {expected}, not {found}"))
    } else {
        unreadable(field, cut(message))
    }
}

/// The advice for an unknown value, from the rest of serde's message, which has that value and then the expected ones.
fn remedy(rest: &str) -> String {
    let (given, expected) = rest.rsplit_once("`, expected ").unwrap_or_default();
    let known = Vec::from_iter(expected.split('`').skip(1).step_by(2));
    match nearest(given, known.iter().copied()) {
        Some(near) => format!("did you mean {near:?}?"),
        None => format!("use one of {}", known.join(", ")),
    }
}

/// The known name that `given` is most probably a misspelling of, if any. Case, `_` and `-` do not count.
pub fn nearest<'a>(given: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let plain = |name: &str| cut(name).replace(['_', '-'], "").to_lowercase();
    let given = plain(given);
    let rated = known.into_iter();
    let rated = rated.map(|name| (strsim::jaro_winkler(&given, &plain(name)), name));
    let best = rated.max_by(|a, b| a.0.total_cmp(&b.0));
    best.filter(|(likeness, _)| *likeness > 0.85).map(|it| it.1)
}

#[cfg(test)]
mod tests;
