//! Questions about short texts that are asked dozens of times for each call.

/// True if two texts have the same bytes. Most names are shorter than the way into `memcmp`.
#[inline(always)]
pub fn same_bytes(one: &[u8], other: &[u8]) -> bool {
    /// Covers texts of `N` to `2 * N` bytes.
    #[inline(always)]
    fn same_ends<const N: usize>(one: &[u8], other: &[u8]) -> bool {
        one.first_chunk::<N>() == other.first_chunk() && one.last_chunk::<N>() == other.last_chunk()
    }
    one.len() == other.len()
        && match one.len() {
            8..=16 => same_ends::<8>(one, other),
            4..8 => same_ends::<4>(one, other),
            2..4 => same_ends::<2>(one, other),
            _ => one == other,
        }
}

/// True if all bytes are printable ASCII, as in nearly all names and ids. They are then UTF-8 without control characters.
pub fn is_printable_ascii(bytes: &[u8]) -> bool {
    // Without an early exit, the compiler checks many bytes at once.
    let is_printable = |byte: &u8| (b' '..=b'~').contains(byte);
    bytes.iter().fold(true, |all, it| all & is_printable(it))
}

/// Byte offset of the first control character of a text.
pub fn first_control(text: &str) -> Option<usize> {
    if is_printable_ascii(text.as_bytes()) {
        return None;
    }
    let mut characters = text.char_indices();
    characters
        .find(|(_, character)| character.is_control())
        .map(|(offset, _)| offset)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn texts_differ_if_any_byte_or_their_length_does() {
        for length in 0..40 {
            let text = vec![b'a'; length];
            assert!(same_bytes(&text, &text.clone()), "{length}");
            assert!(!same_bytes(&text, &vec![b'a'; length + 1]), "{length}");
            for at in 0..length {
                let mut other = text.clone();
                other[at] = b'b';
                assert!(!same_bytes(&text, &other), "{at} of {length}");
            }
        }
    }

    proptest! {
        #[test]
        fn the_first_control_character_is_found(text in "[ -~\u{0}-\u{9f}é\u{2028}]{0,20}") {
            let naive = text.char_indices().find(|(_, character)| character.is_control());
            prop_assert_eq!(first_control(&text), naive.map(|(offset, _)| offset));
        }
    }
}
