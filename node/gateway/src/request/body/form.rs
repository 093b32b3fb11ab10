//! Reads a multipart form. Parsers of forms forgive different mistakes, so only the plain syntax that all clients write is taken.

use super::rules::{Reader, is_backdrop};
use super::schema::{Rule, Shape};
use super::{Context, Facts, batch};
use crate::description::FieldClass;
use crate::limits::{FORM_HEAD_BYTES_MAX, FORM_PARTS_MAX, JSON_NAME_BYTES_MAX};
use crate::refusal::{Refusal, quoted};
use http::HeaderValue;
use memchr::memmem;
use std::ops::Range;

/// Adds what a form says to the facts. `parameters` are those of its content type.
pub(super) fn read(
    context: Context<'_>,
    facts: Facts,
    parameters: &str,
    body: &[u8],
) -> Result<Facts, Refusal> {
    let boundary =
        boundary_of(parameters).ok_or_else(|| invalid("its Content-Type has no valid boundary"))?;
    let mut reader = Reader::new(context, facts);
    let mut seen = 0_u64;
    let parts = parts_of(body, boundary)?.into_iter();
    let parts = Result::<Vec<_>, _>::from_iter(parts.map(|at| Part::read(body, at)))?;
    let has_calls = context.sealer.is_some() && parts.iter().any(|it| it.announces_batch(body));
    for part in parts {
        // Frameworks take `model[]` and `model[0]` for values of `model`.
        let start = part.name.split(['[', '.']).next().unwrap_or_default();
        let value = body.get(part.value.clone()).unwrap_or_default();
        let text = Some(value).filter(|it| it.len() <= JSON_NAME_BYTES_MAX);
        let text = text.and_then(|it| str::from_utf8(it).ok());
        guard(&mut reader, &part, value, text)?;
        if has_calls && start.eq_ignore_ascii_case("file") {
            batch::read(&mut reader, value, part.value.start)?;
        }
        let Some((number, (name, rule))) = Shape::Top.find(start) else {
            continue;
        };
        if matches!(rule, Rule::Model | Rule::Stream | Rule::Choices) {
            if seen & (1 << number) != 0 {
                return Err(invalid(&format!("it has two fields `{name}`")));
            }
            if part.name != name || !part.is_plain {
                return Err(invalid(&format!(
                    "{} must be a field of plain text that is named {name:?}",
                    quoted(&part.name)
                )));
            }
            seen |= 1 << number;
        }
        note(&mut reader, (name, rule), text, part.value)?;
    }
    let is_token = !boundary.contains(|it| "(),/:=? ".contains(it));
    let quote = if is_token { "" } else { "\"" };
    let content_type = HeaderValue::try_from(format!(
        "multipart/form-data; boundary={quote}{boundary}{quote}"
    ));
    Ok(Facts {
        is_form: true,
        content_type: content_type.ok(),
        ..reader.facts
    })
}

/// Checks a part by the API's description. `a[b][0]` and `a.b` stand for the field `b` within `a`.
fn guard(
    reader: &mut Reader<'_>,
    part: &Part,
    value: &[u8],
    text: Option<&str>,
) -> Result<(), Refusal> {
    let keys = part.name.split(['[', ']', '.']);
    let (description, mut parent) = (&reader.context.route.description, "");
    for key in keys.filter(|it| !it.bytes().all(|it| it.is_ascii_digit()) && !value.is_empty()) {
        match description.field(parent, key) {
            Some(field) if field.class == FieldClass::Own => break,
            // The call's own model has its own rule.
            Some(field) if field.class == FieldClass::Model && parent.is_empty() => {}
            Some(field) => {
                let id = text.filter(|_| {
                    matches!(field.class, FieldClass::State(..))
                        && part.name.trim_end_matches(['[', ']']).ends_with(key)
                });
                let sealed_at = id.map(|it| reader.unseal(it, (value, part.value.clone())));
                let sealed_at = sealed_at.transpose()?.flatten();
                reader.guard_text(field, text, sealed_at)?;
                if sealed_at.is_some() {
                    break;
                }
            }
            None => {}
        }
        parent = key;
    }
    Ok(())
}

/// Takes a field that matters. Its text is `None` if it is long, or no UTF-8.
fn note(
    reader: &mut Reader<'_>,
    (name, rule): (&str, Rule),
    text: Option<&str>,
    at: Range<usize>,
) -> Result<(), Refusal> {
    let wrong = |wanted: &str| invalid(&format!("its field `{name}` must be {wanted}"));
    let is = |word: &str| text.is_some_and(|it| it.eq_ignore_ascii_case(word));
    if rule == Rule::Model {
        reader.note_model(text.ok_or_else(|| wrong("a name"))?, at)?;
    } else if rule == Rule::Stream {
        if !is("true") && !is("false") {
            return Err(wrong("true or false"));
        }
        reader.facts.is_stream = is("true");
    } else if rule == Rule::Choices {
        let count = text.and_then(|it| it.parse().ok());
        reader.facts.output.choices = count.ok_or_else(|| wrong("a whole number"))?;
    } else if rule == Rule::Format {
        reader.check_format(text)?;
    } else if rule == Rule::Background && !is("false") && !text.is_some_and(is_backdrop) {
        reader.check_background()?;
    }
    Ok(())
}

/// The boundary, if it has only the characters of RFC 2046. The upstream gets a content type with no other parameter.
fn boundary_of(parameters: &str) -> Option<&str> {
    let mut pairs = parameters.split(';').filter_map(|it| it.split_once('='));
    let (_, value) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case("boundary"))?;
    let boundary = value.trim().trim_matches('"');
    let is_valid = boundary
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "'()+_,-./:=?".contains(it));
    (is_valid && (1..=70).contains(&boundary.len())).then_some(boundary)
}

/// The places of the parts. The boundary must be nowhere but on lines of its own, with nothing before the first or after the last.
fn parts_of(body: &[u8], boundary: &str) -> Result<Vec<Range<usize>>, Refusal> {
    let delimiter = format!("--{boundary}");
    let (mut parts, mut start) = (Vec::new(), None);
    for at in memmem::find_iter(body, &delimiter) {
        let (before, after) = (
            body.get(..at).unwrap_or_default(),
            body.get(at + delimiter.len()..).unwrap_or_default(),
        );
        match start {
            None if before.is_empty() || before == b"\r\n" => {}
            Some(start) if before.ends_with(b"\r\n") && start + 2 <= at => {
                parts.push(start..at - 2)
            }
            None | Some(_) => break,
        }
        if parts.len() > FORM_PARTS_MAX {
            return Err(invalid(&format!("it has more than {FORM_PARTS_MAX} parts")));
        }
        if after
            .strip_prefix(b"--")
            .is_some_and(|it| it.trim_ascii().is_empty())
        {
            return Ok(parts);
        }
        if !after.starts_with(b"\r\n") {
            break;
        }
        start = Some(at + delimiter.len() + 2);
    }
    Err(invalid(
        "its boundary must begin it, end it, and have lines of its own that end in CRLF",
    ))
}

struct Part {
    name: String,
    /// True if the part is no file, and its text is in UTF-8.
    is_plain: bool,
    value: Range<usize>,
}

impl Part {
    /// True if the part may say that the form's file is for a batch. The provider must run no other file as one.
    fn announces_batch(&self, body: &[u8]) -> bool {
        let value = body.get(self.value.clone()).unwrap_or_default();
        // In another character set, other bytes could say the same.
        let is_odd = |it: &u8| !matches!(it, b'\t'..=b'\r' | b' '..=b'~') || b"+~\\".contains(it);
        let is_batch = |it: &[u8]| it.eq_ignore_ascii_case(b"batch");
        self.name.to_ascii_lowercase().starts_with("purpose")
            && (value.iter().any(is_odd) || value.windows(5).any(is_batch))
    }

    fn read(body: &[u8], at: Range<usize>) -> Result<Part, Refusal> {
        let bytes = body.get(at.clone()).unwrap_or_default();
        let length = memmem::find(
            bytes.get(..FORM_HEAD_BYTES_MAX).unwrap_or(bytes),
            b"\r\n\r\n",
        );
        let length = length.ok_or_else(|| invalid("the headers of a part do not end"))?;
        let head = String::from_utf8_lossy(bytes.get(..length).unwrap_or_default());
        let (mut name, mut is_plain) = (None, true);
        for line in head.split("\r\n") {
            let is_token = |text: &str| {
                text.bytes()
                    .all(|it| it.is_ascii_alphanumeric() || it == b'-')
            };
            let header = line
                .split_once(':')
                .filter(|(name, _)| is_token(name) && !line.contains(char::is_control));
            let (header, value) = header.ok_or_else(|| invalid("a part has a malformed header"))?;
            let lower = value.trim().to_ascii_lowercase();
            match header.to_ascii_lowercase().as_str() {
                "content-disposition" if name.is_none() => {
                    name = Some(name_of(value).ok_or_else(|| {
                        invalid("the name of a part is missing, repeated or encoded")
                    })?);
                    is_plain &= !lower.contains("filename");
                }
                "content-type" if !lower.starts_with("multipart/") => {
                    let kind = lower.replace([' ', '"'], "");
                    is_plain &= matches!(
                        &*kind,
                        "text/plain" | "text/plain;charset=utf-8" | "text/plain;charset=us-ascii"
                    );
                }
                "content-transfer-encoding" if matches!(&*lower, "binary" | "8bit" | "7bit") => {}
                "content-disposition" | "content-type" | "content-transfer-encoding" => {
                    return Err(invalid(
                        "a part has two names, parts of its own or an encoding",
                    ));
                }
                _ => {}
            }
        }
        let name = name.ok_or_else(|| invalid("a part has no name"))?;
        Ok(Part {
            name: name.to_owned(),
            is_plain,
            value: at.start + length + 4..at.end,
        })
    }
}

/// The name in a `Content-Disposition`, if it comes first, is plain, and nothing after it looks like another.
fn name_of(disposition: &str) -> Option<&str> {
    let rest = disposition
        .trim()
        .strip_prefix("form-data;")?
        .trim_start()
        .strip_prefix("name=")?;
    let (name, rest) = match rest.strip_prefix('"') {
        Some(rest) => rest.split_once('"')?,
        None => rest.split_at(rest.find(';').unwrap_or(rest.len())),
    };
    let is_another = |parameter: &str| {
        let lower = parameter.trim_start().to_ascii_lowercase();
        lower
            .strip_prefix("name")
            .is_some_and(|it| it.trim_start().starts_with(['=', '*']))
    };
    let is_plain = name
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "_-.[]".contains(it));
    let ends_well = rest.is_empty() || rest.starts_with(';');
    (is_plain && ends_well && !rest.split(';').any(is_another)).then_some(name)
}

fn invalid(why: &str) -> Refusal {
    Refusal::malformed(format!("the body is not a valid form: {why}"))
}
