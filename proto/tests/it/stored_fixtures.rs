//! Every version can read the bytes written by earlier ones.

use crate::fixtures::{Fixture, batches_v1, batches_v2, batches_v3};
use crate::fixtures_v4::batches_v4;
use std::path::PathBuf;
use weir_proto::stored::{BATCH_FORMAT, decode_batch, encode_batch};

/// All fixtures, with their formats.
fn fixtures() -> impl Iterator<Item = (u32, Fixture)> {
    let formats: [_; BATCH_FORMAT as usize] =
        [batches_v1(), batches_v2(), batches_v3(), batches_v4()];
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
