//! SipHash-2-4 with 128-bit output, keyed with the secret in the replicated state.
//!
//! Callers choose ids and tenant names. Without the key they cannot cause collisions, so a digest can stand
//! for a name. Source: J.-P. Aumasson and D. J. Bernstein, "SipHash: a fast short-input PRF" (2012), and the
//! 128-bit variant of their reference code.

/// Longest input of [`keyed`] with one-byte lengths: a tag and two parts of up to 128 bytes with their
/// lengths.
const PARTS_BYTES_MAX: usize = 1 + 2 * (1 + 128);

fn round(v: &mut [u64; 4]) {
    let [mut v0, mut v1, mut v2, mut v3] = *v;
    v0 = v0.wrapping_add(v1);
    v1 = v1.rotate_left(13) ^ v0;
    v0 = v0.rotate_left(32);
    v2 = v2.wrapping_add(v3);
    v3 = v3.rotate_left(16) ^ v2;
    v0 = v0.wrapping_add(v3);
    v3 = v3.rotate_left(21) ^ v0;
    v2 = v2.wrapping_add(v1);
    v1 = v1.rotate_left(17) ^ v2;
    v2 = v2.rotate_left(32);
    *v = [v0, v1, v2, v3];
}

fn absorb(v: &mut [u64; 4], word: u64) {
    let [_, _, _, v3] = v;
    *v3 ^= word;
    round(v);
    round(v);
    let [v0, ..] = v;
    *v0 ^= word;
}

fn squeeze(v: &mut [u64; 4]) -> u64 {
    for _ in 0..4 {
        round(v);
    }
    let [v0, v1, v2, v3] = *v;
    v0 ^ v1 ^ v2 ^ v3
}

/// Incremental SipHash.
struct Sip {
    v: [u64; 4],
    /// Input bytes that do not fill a word yet, the first one lowest.
    word: u64,
    /// Number of bits in `word`, below 64.
    filled: u32,
    /// Number of input bytes; only its lowest byte is hashed.
    length: usize,
}

impl Sip {
    fn new(key: u128) -> Sip {
        let k0 = key as u64;
        let k1 = (key >> 64) as u64;
        Sip {
            v: [
                k0 ^ 0x736f_6d65_7073_6575,
                k1 ^ 0x646f_7261_6e64_6f6d ^ 0xee,
                k0 ^ 0x6c79_6765_6e65_7261,
                k1 ^ 0x7465_6462_7974_6573,
            ],
            word: 0,
            filled: 0,
            length: 0,
        }
    }

    #[inline(always)]
    fn bytes(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.overflow(u64::from_le_bytes(*word));
        }
        self.bits(word_of(rest), (rest.len() as u32).wrapping_mul(8));
        self.length = self.length.wrapping_add(bytes.len());
    }

    #[inline(always)]
    fn byte(&mut self, byte: u8) {
        self.bits(u64::from(byte), 8);
        self.length = self.length.wrapping_add(1);
    }

    /// Adds the lowest `count` bits of a word, fewer than 64. All others must be 0.
    #[inline(always)]
    fn bits(&mut self, word: u64, count: u32) {
        let filled = self.filled.wrapping_add(count);
        if filled < u64::BITS {
            self.word |= word.wrapping_shl(self.filled);
        } else {
            self.overflow(word);
        }
        self.filled = filled % u64::BITS;
    }

    /// Absorbs the waiting bits with as many of a word as fill them up, and keeps the rest.
    #[inline(always)]
    fn overflow(&mut self, word: u64) {
        absorb(&mut self.v, self.word | word.wrapping_shl(self.filled));
        // In two steps, because one shift cannot drop all 64 bits.
        self.word = (word >> 1).wrapping_shr(63u32.wrapping_sub(self.filled));
    }

    fn finish(mut self) -> u128 {
        absorb(&mut self.v, self.word | ((self.length as u64) << 56));
        let [_, _, v2, _] = &mut self.v;
        *v2 ^= 0xee;
        let low = squeeze(&mut self.v);
        let [_, v1, _, _] = &mut self.v;
        *v1 ^= 0xdd;
        let high = squeeze(&mut self.v);
        u128::from(low) | (u128::from(high) << 64)
    }
}

/// The keyed digest of `bytes`.
pub(crate) fn sip128(key: u128, bytes: &[u8]) -> u128 {
    let mut sip = Sip::new(key);
    sip.bytes(bytes);
    sip.finish()
}

/// The keyed digest of a tag and up to two names or ids. Each has a length prefix, so that different lists of
/// parts never have the same encoding.
pub(crate) fn keyed<const N: usize>(key: u128, tag: u8, parts: [&[u8]; N]) -> u128 {
    const { assert!(N <= 2, "at most two names or ids") };
    let length = parts.iter().fold(1usize, |sum, part| {
        sum.saturating_add(part.len()).saturating_add(1)
    });
    if length > PARTS_BYTES_MAX {
        return long(key, tag, parts);
    }
    let mut sip = Sip::new(key);
    sip.byte(tag);
    for part in parts {
        sip.byte(u8::try_from(part.len()).unwrap_or(u8::MAX));
        sip.bytes(part);
    }
    sip.finish()
}

/// Hashes parts that are longer than any valid name or id, each after its length in 8 bytes.
#[cold]
fn long<const N: usize>(key: u128, tag: u8, parts: [&[u8]; N]) -> u128 {
    let mut bytes = vec![tag];
    for part in parts {
        bytes.extend_from_slice(&(part.len() as u64).to_le_bytes());
        bytes.extend_from_slice(part);
    }
    sip128(key, &bytes)
}

/// Up to eight bytes as a little-endian word. Assembled in a register: reading back a word that was written
/// bytewise would stall on store forwarding.
#[inline(always)]
fn word_of(bytes: &[u8]) -> u64 {
    if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        // Where the two overlap, they have the same bits.
        let [first, last] = [first, last].map(|four| u64::from(u32::from_le_bytes(*four)));
        return first | last.wrapping_shl((bytes.len() as u32).wrapping_sub(4).wrapping_mul(8));
    }
    let at = |index| bytes.get(index).copied().map_or(0, u64::from);
    at(0) | (at(1) << 8) | (at(2) << 16)
}

/// A fast unkeyed digest that tells the calls of one caller apart: by causing collisions callers can only
/// harm themselves. Inputs that differ in a single word never collide.
pub(crate) struct Fold(u64);

impl Fold {
    pub(crate) fn new() -> Fold {
        Fold(0)
    }

    /// Adds a number.
    pub(crate) fn number(self, word: u64) -> Fold {
        // Rotating and multiplying by an odd number are bijective.
        Fold((self.0.rotate_left(29) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    /// Adds a text with its length.
    pub(crate) fn text(self, text: &str) -> Fold {
        let (words, rest) = text.as_bytes().as_chunks::<8>();
        let folded = words
            .iter()
            .fold(self.number(text.len() as u64), |fold, word| {
                fold.number(u64::from_le_bytes(*word))
            });
        folded.number(word_of(rest))
    }

    pub(crate) fn finish(self) -> u64 {
        let mixed = (self.0 ^ (self.0 >> 32)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed ^ (mixed >> 29)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn reference_key() -> u128 {
        u128::from_le_bytes(std::array::from_fn(|i| i as u8))
    }

    /// Rows 0, 1 and 2 of `vectors_sip128` in the reference implementation.
    #[test]
    fn agrees_with_the_reference_vectors() {
        let input: Vec<u8> = (0..64).collect();
        let cases: [(usize, u128); 3] = [
            (
                0,
                u128::from_le_bytes([
                    0xa3, 0x81, 0x7f, 0x04, 0xba, 0x25, 0xa8, 0xe6, 0x6d, 0xf6, 0x72, 0x14, 0xc7,
                    0x55, 0x02, 0x93,
                ]),
            ),
            (
                1,
                u128::from_le_bytes([
                    0xda, 0x87, 0xc1, 0xd8, 0x6b, 0x99, 0xaf, 0x44, 0x34, 0x76, 0x59, 0x11, 0x9b,
                    0x22, 0xfc, 0x45,
                ]),
            ),
            (
                2,
                u128::from_le_bytes([
                    0x81, 0x77, 0x22, 0x8d, 0xa4, 0xa4, 0x5d, 0xc7, 0xfc, 0xa3, 0x8b, 0xde, 0xf6,
                    0x0a, 0xff, 0xe4,
                ]),
            ),
        ];
        for (length, expected) in cases {
            let got = sip128(reference_key(), &input[..length]);
            assert_eq!(got, expected, "length {length}");
        }
    }

    proptest! {
        #[test]
        fn parts_are_hashed_with_their_lengths(
            key: u128,
            first in prop::collection::vec(any::<u8>(), 0..=128),
            second in prop::collection::vec(any::<u8>(), 0..=128),
        ) {
            let mut text = vec![b'a', first.len() as u8];
            text.extend_from_slice(&first);
            prop_assert_eq!(keyed(key, b'a', [&first]), sip128(key, &text));
            text.push(second.len() as u8);
            text.extend_from_slice(&second);
            prop_assert_eq!(keyed(key, b'a', [&first, &second]), sip128(key, &text));
        }
    }

    #[test]
    fn a_word_has_its_bytes_lowest_first() {
        for length in 0..=8 {
            let mut bytes = [0xf1, 0xe2, 0xd3, 0xc4, 0xb5, 0xa6, 0x97, 0x88];
            bytes[length..].fill(0);
            assert_eq!(word_of(&bytes[..length]), u64::from_le_bytes(bytes));
        }
    }

    #[test]
    fn different_parts_have_different_digests() {
        let parts: [[&[u8]; 2]; 4] = [[b"ab", b"c"], [b"a", b"bc"], [b"", b"abc"], [b"abc", b""]];
        let long = [[&[1; 200][..], &[1; 100]], [&[1; 100], &[1; 200]]];
        let mut digests: Vec<u128> = parts.map(|parts| keyed(7, b'a', parts)).to_vec();
        digests.extend(long.map(|parts| keyed(7, b'a', parts)));
        digests.push(keyed(7, b'b', [b"ab", b"c"]));
        digests.push(keyed(8, b'a', [b"ab", b"c"]));
        let count = digests.len();
        digests.sort_unstable();
        digests.dedup();
        assert_eq!(digests.len(), count);
    }

    #[test]
    fn different_calls_have_different_digests() {
        let mut digests = Vec::new();
        for units in 0..1_000 {
            for text in ["requests", "tokens", "tokens_in_a_name_of_many_words"] {
                digests.push(Fold::new().text(text).number(units).finish());
                digests.push(Fold::new().number(units).text(text).finish());
            }
        }
        let count = digests.len();
        digests.sort_unstable();
        digests.dedup();
        assert_eq!(digests.len(), count);
    }
}
