//! Pairs a private key with its certificate, and puts the intermediates in order.

use crate::FileError;
use crate::certificate::Certificate;
use crate::files::item::{Kind, Wanted};
use crate::files::key;
use crate::files::source::File;
use crate::limits::CHAIN_MAX;
use rustls::pki_types::UnixTime;
use rustls::sign::SigningKey;
use std::cmp::Reverse;
use std::sync::Arc;

/// A key and what belongs to it.
pub(crate) struct Pair {
    pub(crate) key: Arc<dyn SigningKey>,
    pub(crate) certificate: Certificate,
    /// The certificates that may lie between it and an authority, each after one that it has issued.
    pub(crate) issuers: Vec<Certificate>,
    /// The other certificates in the certificate's file.
    pub(crate) unrelated: Vec<Certificate>,
}

impl Pair {
    /// The first key in `key` that has a certificate in `cert`, wherever that stands. They may be one file.
    pub(crate) fn find(
        cert: &File,
        key: &File,
        now: UnixTime,
        warnings: &mut Vec<String>,
    ) -> Result<Pair, FileError> {
        let in_cert = cert.items(Wanted::Certificates, &[Kind::Damaged], warnings)?;
        let in_key = key.items(Wanted::Key, &[], warnings)?;
        if in_cert.keys.iter().any(|it| !in_key.keys.contains(it)) {
            warnings.push(cert.warning("ignoring a private key that `key` lacks; remove it"));
        }
        let mut rest = in_cert.certificates;
        if in_key.certificates.iter().any(|it| !rest.contains(it)) {
            warnings.push(key.warning("ignoring certificates that `cert` lacks; move them there"));
        }
        if in_key.keys.len() > 1 {
            warnings.push(key.warning(
                "ignoring all private keys but the first that has a certificate; remove them",
            ));
        }
        let mut must_be = "the key of the certificate, but belongs to another; use the key that it was issued for";
        for private in &in_key.keys {
            let Ok(private) = key::load(private).map_err(|why| must_be = why) else {
                continue;
            };
            if let Some(certificate) = certificate_of(&*private, &rest, now) {
                rest.retain(|it| *it != certificate);
                return Ok(Pair {
                    key: private,
                    issuers: take_issuers(&certificate, &mut rest, now),
                    certificate,
                    unrelated: rest,
                });
            }
        }
        Err(key.error(must_be))
    }
}

/// Sorts first what is valid now, and then what lasts longest.
fn preference(certificate: &Certificate, now: UnixTime) -> (bool, Reverse<u64>) {
    let validity = certificate.validity;
    (validity.check(now).is_err(), Reverse(validity.until))
}

/// The first certificate for this key, or its renewal if that was appended.
fn certificate_of(key: &dyn SigningKey, all: &[Certificate], now: UnixTime) -> Option<Certificate> {
    let public_key = key.public_key()?;
    let fitting = all.iter().filter(|it| it.public_key == public_key.as_ref());
    let subject = &fitting.clone().next()?.subject;
    let versions = fitting.filter(|it| it.subject == *subject);
    versions.min_by_key(|it| preference(it, now)).cloned()
}

/// Follows the names of issuers upwards, as far as the other side would look.
fn take_issuers(own: &Certificate, rest: &mut Vec<Certificate>, now: UnixTime) -> Vec<Certificate> {
    rest.sort_by_key(|it| preference(it, now));
    let mut issuers: Vec<Certificate> = Vec::new();
    while issuers.len() + 1 < CHAIN_MAX {
        let mut issued = std::iter::once(own).chain(&issuers);
        let next = issued.find_map(|below| {
            let is_issuer = |it: &&Certificate| it.subject == below.issuer;
            rest.iter().find(is_issuer).cloned()
        });
        let Some(next) = next else { break };
        rest.retain(|it| *it != next);
        issuers.push(next);
    }
    issuers
}
