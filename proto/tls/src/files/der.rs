//! Tells what DER holds by its structure: labels are often wrong.

use crate::certificate::Certificate;
use crate::files::item::{Item, Kind};
use rustls::pki_types::PrivateKeyDer;
use x509_parser::asn1_rs::Any;
use x509_parser::prelude::{
    CertificateRevocationList, FromDer, SubjectPublicKeyInfo, X509CertificationRequest,
};

pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const BIT_STRING: u8 = 0x03;
/// The flag of a length that is followed by its bytes.
const LONG_FORM: u8 = 0x80;
/// The arc 1.2.840.113549.1, under which PKCS names its formats.
const PKCS: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01";

/// The first element, whole, and what follows it.
pub(crate) fn split(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, _) = Any::from_der(der).ok()?;
    der.split_at_checked(der.len() - rest.len())
}

/// The elements that follow each other, up to the first that is damaged.
pub(crate) fn elements(mut der: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (first, rest) = split(der)?;
        der = rest;
        Some(first)
    })
}

/// The bytes after the tag and the length of a sequence. The length may be BER's indefinite one.
pub(crate) fn inside(der: &[u8]) -> Option<&[u8]> {
    match der {
        [SEQUENCE, length, rest @ ..] => rest.get(usize::from(length.saturating_sub(LONG_FORM))..),
        _ => None,
    }
}

/// An element with this tag.
pub(crate) fn wrap(tag: u8, contents: &[u8]) -> Vec<u8> {
    let length = contents.len().to_be_bytes().into_iter();
    let length: Vec<u8> = length.skip_while(|it| *it == 0).collect();
    match u8::try_from(contents.len()) {
        Ok(short) if short < LONG_FORM => [&[tag, short][..], contents].concat(),
        _ => [
            &[tag, LONG_FORM | length.len() as u8][..],
            &length,
            contents,
        ]
        .concat(),
    }
}

pub(crate) fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|it| it == part)
}

/// The items in DER. What is not recognised, and all after it, is one item of the kind `unknown`.
pub(crate) fn items(mut der: &[u8], unknown: Kind) -> Vec<Item> {
    let mut items = Vec::new();
    while !der.trim_ascii().is_empty() {
        if let Some(kind) = container(der) {
            items.push(Item::Other(kind));
            break;
        }
        let Some((item, rest)) = split(der).and_then(|(first, rest)| Some((item(first)?, rest)))
        else {
            items.push(Item::Other(unknown));
            break;
        };
        items.push(item);
        der = rest;
    }
    items
}

fn item(der: &[u8]) -> Option<Item> {
    if let Some(certificate) = Certificate::new(der) {
        Some(Item::Certificate(certificate))
    } else if X509CertificationRequest::from_der(der).is_ok() {
        Some(Item::Other(Kind::Request))
    } else if CertificateRevocationList::from_der(der).is_ok() {
        Some(Item::Other(Kind::RevocationList))
    } else if SubjectPublicKeyInfo::from_der(der).is_ok() {
        Some(Item::Other(Kind::PublicKey))
    } else {
        let key = PrivateKeyDer::try_from(der).ok()?;
        Some(Item::Key(key.clone_key()))
    }
}

/// The formats that have to be converted first, by their first bytes.
fn container(der: &[u8]) -> Option<Kind> {
    let pkcs_number = |der: &[u8]| match der {
        [0x06, _, name @ ..] => name.strip_prefix(PKCS)?.first().copied(),
        _ => None,
    };
    if der.starts_with(b"\xfe\xed\xfe\xed") {
        return Some(Kind::JavaKeyStore);
    }
    let fields = inside(der)?;
    if fields.starts_with(&[0x02, 1, 3, SEQUENCE]) {
        Some(Kind::Pkcs12)
    } else if pkcs_number(fields) == Some(7) {
        Some(Kind::Pkcs7)
    } else {
        matches!(pkcs_number(inside(fields)?), Some(5 | 12)).then_some(Kind::EncryptedKey)
    }
}

/// OpenSSL's TRUSTED CERTIFICATE: a certificate, and then the uses for which it is trusted or rejected.
pub(crate) fn trusted(der: &[u8]) -> Item {
    const REJECTED: u8 = 0xa0;
    let (certificate, uses) = split(der).unwrap_or_default();
    if elements(inside(uses).unwrap_or_default()).any(|it| it.first() == Some(&REJECTED)) {
        return Item::Other(Kind::Distrusted);
    }
    Certificate::new(certificate).map_or(Item::Other(Kind::Damaged), Item::Certificate)
}
