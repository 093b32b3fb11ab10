//! Which keys can be used.

use crate::files::der::contains;
use crate::verify::authorities::CRYPTO;
use rustls::pki_types::{PrivateKeyDer, alg_id};
use rustls::sign::SigningKey;
use std::sync::Arc;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::PublicKey;

// Object identifiers in DER.
const P256: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
const P384: &[u8] = b"\x06\x05\x2b\x81\x04\x00\x22";
const P521: &[u8] = b"\x06\x05\x2b\x81\x04\x00\x23";
const PRIME_FIELD: &[u8] = b"\x06\x07\x2a\x86\x48\xce\x3d\x01\x01";
const RSA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01";

/// Sizes of an RSA modulus whose signatures ring verifies.
const RSA_BYTES: std::ops::RangeInclusive<usize> = 256..=1_024;

/// The key, or what it must be and is not.
pub(crate) fn load(key: &PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, &'static str> {
    let loaded = CRYPTO.key_provider.load_private_key(key.clone_key());
    let names = |name| contains(key.secret_der(), name);
    loaded.map_err(|_| {
        if names(P521) {
            "an ECDSA key on P-256 or P-384, or an Ed25519 or RSA key: Weir does not support the curve P-521; \
             issue a certificate for a new key"
        } else if names(PRIME_FIELD) {
            "an ECDSA key that names its curve, but has explicit parameters; \
             make a new key without `-param_enc explicit`, and issue a certificate for it"
        } else if names(P256) || names(P384) {
            "an ECDSA key that includes its uncompressed public key, which some tools leave out; \
             make a new key with `openssl genpkey`, and issue a certificate for it"
        } else if names(RSA) || matches!(key, PrivateKeyDer::Pkcs1(_)) {
            "an intact RSA key of 2048, 3072 or 4096 bits with an exponent of at least 65537; \
             issue a certificate for a new key"
        } else {
            "an ECDSA key on P-256 or P-384, or an Ed25519 or RSA key, but is of another kind or curve; \
             issue a certificate for a new key"
        }
    })
}

/// A description of the key in this SubjectPublicKeyInfo, if its signatures cannot be verified.
pub(crate) fn unsupported(public_key: &[u8]) -> Option<&'static str> {
    let names = |name: &[u8]| contains(public_key, name);
    let parsed = SubjectPublicKeyInfo::from_der(public_key).ok();
    if names(P521) {
        Some("a key on the curve P-521")
    } else if names(RSA)
        && let Some(Ok(PublicKey::RSA(rsa))) = parsed.as_ref().map(|(_, it)| it.parsed())
    {
        let bytes = rsa.modulus.iter().skip_while(|it| **it == 0).count();
        (!RSA_BYTES.contains(&bytes))
            .then_some("an RSA key of less than 2048 or more than 8192 bits")
    } else if names(P256) || names(P384) || names(alg_id::ED25519.as_ref()) {
        None
    } else {
        Some("a key of an unsupported kind or curve")
    }
}
