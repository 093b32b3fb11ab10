//! Reads a trace in the format of the Azure LLM inference traces.

use super::Trace;
use crate::fleet::TracedCall;
use anyhow::{Context, Result, anyhow, ensure};
use csv::{ByteRecord, ReaderBuilder, Trim};
use jiff::{Timestamp, civil::DateTime, tz::Offset};
use std::path::Path;
use weir_admission::Micros;

/// The columns that are read. They may stand in any order, among others.
const COLUMNS: [&str; 3] = ["TIMESTAMP", "ContextTokens", "GeneratedTokens"];
/// The first bytes of a file that gzip has written.
const GZIP: [u8; 2] = [0x1f, 0x8b];

impl Trace {
    /// Reads a CSV file, whose rows need not be sorted.
    ///
    /// # Errors
    /// If it cannot be read, is compressed, lacks a column or has no calls, or for its first bad row, with the line.
    pub fn read(path: &Path) -> Result<Trace> {
        let name = path.display().to_string();
        let bytes = std::fs::read(path).with_context(|| format!("cannot read {name:?}"))?;
        let calls = calls(&bytes).with_context(|| format!("cannot use {name:?}"))?;
        Ok(Trace { name, calls })
    }
}

fn calls(bytes: &[u8]) -> Result<Vec<TracedCall>> {
    ensure!(
        !bytes.starts_with(&GZIP),
        "it is compressed; unpack it with gunzip first"
    );
    let mut reader = ReaderBuilder::new()
        .flexible(true)
        .trim(Trim::All)
        .from_reader(bytes);
    let header = reader.byte_headers()?.clone();
    let mut positions = [0; COLUMNS.len()];
    for (position, name) in positions.iter_mut().zip(COLUMNS) {
        let found = header
            .iter()
            .position(|it| it.eq_ignore_ascii_case(name.as_bytes()));
        *position = found.with_context(|| {
            format!(
                "it has no column {name}; the first line has to name {}, in UTF-8",
                COLUMNS.join(",")
            )
        })?;
    }
    let mut calls = Vec::new();
    for row in reader.byte_records() {
        let row = row?;
        let call = call(&row, header.len(), positions);
        calls.push(call.with_context(|| format!("line {}", line(bytes, &row)))?);
    }
    ensure!(!calls.is_empty(), "it has no calls");
    calls.sort_by_key(|call| call.at);
    Ok(calls)
}

fn call(row: &ByteRecord, fields: usize, positions: [usize; 3]) -> Result<TracedCall> {
    // A number with a comma in it would shift the columns behind it.
    ensure!(
        row.len() == fields,
        "it has {} fields, and the first line has {fields}",
        row.len()
    );
    let [at, input, output] = positions.map(|position| String::from_utf8_lossy(&row[position]));
    let tokens = |column: &str, text: &str| {
        let wrong = |_| {
            anyhow!(
                "{column} is {text:?}, not a whole number from 0 to {}",
                u32::MAX
            )
        };
        text.parse::<u32>().map(u64::from).map_err(wrong)
    };
    Ok(TracedCall {
        at: time(&at).with_context(|| {
            format!(
                "{} is {at:?}, not a time such as 2023-11-16 18:15:46.68",
                COLUMNS[0]
            )
        })?,
        input: tokens(COLUMNS[1], &input)?,
        output: tokens(COLUMNS[2], &output)?,
    })
}

/// A time without an offset is taken as UTC.
fn time(text: &str) -> Option<Micros> {
    let in_utc = || {
        Offset::UTC
            .to_timestamp(text.parse::<DateTime>().ok()?)
            .ok()
    };
    let time = text.parse::<Timestamp>().ok().or_else(in_utc)?;
    Micros::try_from(time.as_microsecond()).ok()
}

/// The line of a row, from 1. The reader's own position lies before the empty lines and the line feed that precede it.
fn line(bytes: &[u8], row: &ByteRecord) -> usize {
    let (before, after) = bytes.split_at(row.position().map_or(0, |it| it.byte() as usize));
    let skipped = after.iter().take_while(|byte| b"\r\n".contains(byte));
    1 + before
        .iter()
        .chain(skipped)
        .filter(|byte| **byte == b'\n')
        .count()
}
