//! Tokens, and the hashes that are kept in their place.

use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use weir_raft::host::Random;

/// Lets people and secret scanners recognise a token.
const PREFIX: &str = "weir_";
/// Bytes of a hash that name its token.
const ID_BYTES: usize = 6;

/// A new token, with 256 random bits.
pub fn draw_token(random: &Random) -> String {
    format!("{PREFIX}{}", hex(&random.draw::<[u8; 32]>()))
}

/// The SHA-256 of a token.
///
/// Tokens are random, so no salt or slow hash is needed against guessing. Nor need hashes be compared in constant
/// time: to learn one does not reveal its token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TokenHash([u8; SHA256_OUTPUT_LEN]);

impl TokenHash {
    /// Hashes a token.
    pub fn of(token: impl AsRef<[u8]>) -> TokenHash {
        let mut hash = [0; SHA256_OUTPUT_LEN];
        hash.copy_from_slice(digest(&SHA256, token.as_ref()).as_ref());
        TokenHash(hash)
    }

    /// Reverses [`TokenHash::as_bytes`]; `None` unless there are 32.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<TokenHash> {
        bytes.try_into().ok().map(TokenHash)
    }

    /// The 32 bytes of the hash.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The name under which the token is listed and revoked. No secret.
    pub fn id(&self) -> String {
        hex(&self.0[..ID_BYTES])
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
