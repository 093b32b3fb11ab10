//! Every version can read the bytes written by earlier ones.

use crate::fixtures::{Fixture, batches_v1, batches_v2, batches_v3};
use crate::fixtures_v4::batches_v4;
use crate::fixtures_v5::batches_v5;
use crate::fixtures_v6::batches_v6;
use std::path::PathBuf;
use weir_admission::{
    KeyRange, Limit, Policy, PolicyKey, Priority, ProviderLimit, ScopedLimit, Upstream,
};
use weir_proto::stored::{BATCH_FORMAT, decode_batch, encode_batch};

/// All fixtures, with their formats.
fn fixtures() -> impl Iterator<Item = (u32, Fixture)> {
    let formats: [_; BATCH_FORMAT as usize] = [
        batches_v1(),
        batches_v2(),
        batches_v3(),
        batches_v4(),
        batches_v5(),
        batches_v6(),
    ];
    (1..)
        .zip(formats)
        .flat_map(|(format, all)| all.into_iter().map(move |one| (format, one)))
}

fn folder(format: u32) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("tests/fixtures/v{format}"))
}

fn path(format: u32, fixture: &Fixture) -> PathBuf {
    folder(format).join(format!("{}.bin", fixture.name))
}

/// The frozen bytes. With `WEIR_FREEZE=1` a missing file is created; existing ones are never overwritten.
fn frozen(format: u32, fixture: &Fixture) -> Vec<u8> {
    let path = path(format, fixture);
    if !path.exists() && std::env::var_os("WEIR_FREEZE").is_some() {
        let bytes = encode_batch(fixture.stamp, &fixture.operations).unwrap();
        std::fs::create_dir_all(folder(format)).unwrap();
        std::fs::write(&path, bytes).unwrap();
    }
    std::fs::read(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

#[test]
fn every_fixture_decodes_to_its_value() {
    for (format, fixture) in fixtures() {
        let (stamp, operations) = decode_batch(&frozen(format, &fixture)).unwrap();
        assert_eq!(stamp, fixture.stamp, "{}", fixture.name);
        assert_eq!(operations, fixture.operations, "{}", fixture.name);
    }
}

#[test]
fn every_value_encodes_to_its_fixture() {
    for (format, fixture) in fixtures() {
        let bytes = encode_batch(fixture.stamp, &fixture.operations).unwrap();
        assert_eq!(u32::from(bytes[0]), format, "{}", fixture.name);
        assert_eq!(
            &bytes[..],
            &frozen(format, &fixture)[..],
            "{}",
            fixture.name
        );
    }
}

#[test]
fn every_fixture_file_has_a_value() {
    let known: Vec<_> = fixtures().map(|(format, one)| path(format, &one)).collect();
    for entry in (1..=BATCH_FORMAT).flat_map(|format| folder(format).read_dir().unwrap()) {
        let path = entry.unwrap().path();
        assert!(
            known.contains(&path),
            "{} is read by no test",
            path.display()
        );
    }
}

/// What `Debug` shows of the fixtures of the newest format, in small letters and without underscores.
fn newest() -> String {
    let newest = fixtures().filter(|(format, _)| *format == BATCH_FORMAT);
    let operations = Vec::from_iter(newest.flat_map(|(_, fixture)| fixture.operations));
    plain(&format!("{operations:?}"))
}

fn plain(text: &str) -> String {
    text.to_lowercase().replace('_', "")
}

#[test]
fn the_newest_format_has_a_fixture_for_every_kind_of_operation() {
    let text = newest();
    // Rows such as `3, since V1: Worker(WorkerOperation::Extend(extend));`
    let source = include_str!("../../src/stored/operations.rs");
    let rows = Vec::from_iter(source.lines().filter(|line| line.contains(", since V")));
    assert!(!rows.is_empty());
    for row in rows {
        let words = Vec::from_iter(row.split([':', '(', ')']).map(str::trim));
        let kind = plain(&format!("{}({}", words[1], words[4]));
        assert!(text.contains(&kind), "no fixture has {row}");
    }
}

#[test]
fn the_newest_format_has_a_fixture_for_every_key_and_choice_of_a_policy() {
    let text = newest();
    let tables: [&[PolicyKey]; 6] = [
        Policy::KEYS,
        Limit::KEYS,
        Priority::KEYS,
        ScopedLimit::KEYS,
        ProviderLimit::KEYS,
        Upstream::KEYS,
    ];
    for key in tables.into_iter().flatten() {
        let values = Vec::from_iter(text.split(&plain(&format!(" {}: ", key.name))).skip(1));
        let is_blank = |value: &str| {
            ["none", "[]", "{}", "0"]
                .iter()
                .any(|it| value.starts_with(*it))
        };
        assert!(
            values.iter().any(|it| !is_blank(it)),
            "no fixture sets {}",
            key.name
        );
        let mut words: Vec<&str> = Vec::new();
        if let KeyRange::Choice(choices) = &key.range {
            words.extend(choices.iter().map(|(word, _)| *word));
        } else if key.range == KeyRange::Flag {
            words.extend(["true", "false"]);
        }
        for word in words.into_iter().map(plain) {
            let is_it = |value: &&str| value.trim_start_matches("some(").starts_with(&word);
            assert!(
                values.iter().any(is_it),
                "no fixture has {} = {word}",
                key.name
            );
        }
    }
}
