//! Reads the uploaded file of a batch. The provider makes its calls with the gateway's key, so each is checked like the body of a
//! call, and its ids lose their seals.

use super::rules::Reader;
use super::{Facts, walk};
use crate::description::folded;
use crate::refusal::Refusal;
use serde::Deserialize;
use serde::de::{Error, IgnoredAny};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

#[derive(Deserialize)]
struct Line<'a> {
    #[serde(borrow)]
    body: &'a RawValue,
}

/// Takes a `file` with one call on each line, which begins at `start` in the form.
pub(super) fn read(reader: &mut Reader<'_>, file: &[u8], start: usize) -> Result<(), Refusal> {
    let text = file.strip_prefix("\u{feff}".as_bytes()).unwrap_or(file);
    for (number, line) in (1..).zip(text.split(|it| *it == b'\n')) {
        // Some providers also end a line at a lone carriage return.
        let mut calls = line.split(|it| *it == b'\r');
        let checked = calls.try_for_each(|it| match it.trim_ascii() {
            [] => Ok(()),
            call => read_call(reader, call, start + offset_in(file, call)),
        });
        checked.map_err(|mut refusal| {
            refusal.message = format!("line {number} of the batch's file: {}", refusal.message);
            refusal
        })?;
    }
    Ok(())
}

fn read_call(reader: &mut Reader<'_>, call: &[u8], start: usize) -> Result<(), Refusal> {
    let body = body_of(call).map_err(|error| {
        Refusal::malformed(format!(
            "{error}. Write one JSON object with one `body` on each line, in UTF-8"
        ))
    })?;
    let start = start + offset_in(call, body);
    let facts = walk::read(reader.context, Facts::default(), body)?;
    for at in facts.seals {
        reader.remove(start + at.start..start + at.end)?;
    }
    match &facts.state_at {
        Some(upstream) => reader.facts.note_state_at(upstream),
        None => Ok(()),
    }
}

fn body_of(call: &[u8]) -> serde_json::Result<&[u8]> {
    let members: BTreeMap<String, IgnoredAny> = serde_json::from_slice(call)?;
    // Some servers take a name in any case.
    if (members.keys()).any(|it| it != "body" && folded(it).eq("body".chars())) {
        return Err(serde_json::Error::duplicate_field("body"));
    }
    let Line { body } = serde_json::from_slice(call)?;
    Ok(body.get().as_bytes())
}

/// Where a `part` that is borrowed from the `whole` begins.
fn offset_in(whole: &[u8], part: &[u8]) -> usize {
    part.as_ptr().addr() - whole.as_ptr().addr()
}
