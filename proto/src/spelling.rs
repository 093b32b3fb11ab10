//! The ways in which Unicode writes the same name: `é` is one character, or `e` and an accent.

use std::borrow::Cow;
use unicode_normalization::UnicodeNormalization;
use weir_admission::limits::NAME_BYTES_MAX;

/// The one spelling by which names are compared: [`Spellings::composed`], or the name itself if it has no other.
pub fn composed(name: &str) -> Cow<'_, str> {
    Spellings::of(name).map_or(name.into(), |all| all.composed.into())
}

/// The spellings of a name that has more than one.
#[derive(Debug, PartialEq, Eq)]
pub struct Spellings<'a> {
    /// The name as it was written: one of the other spellings, or a mixture.
    pub given: &'a str,
    /// Normalization form C, which keyboards produce.
    pub composed: String,
    /// Normalization form D, common in text from macOS.
    pub decomposed: String,
}

impl<'a> Spellings<'a> {
    /// The spellings of a name; `None` if all are the same, as for ASCII, or if the text is too long for a name.
    #[inline]
    pub fn of(given: &'a str) -> Option<Spellings<'a>> {
        if given.len() > NAME_BYTES_MAX || given.is_ascii() {
            return None;
        }
        let all = Spellings {
            given,
            composed: given.nfc().collect(),
            decomposed: given.nfd().collect(),
        };
        (all.composed != given || all.decomposed != given).then_some(all)
    }

    /// All three, in the order in which to look for them: an exact match comes first.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        [self.given, &self.composed, &self.decomposed].into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_leads_to_the_same_two_forms() {
        let forms = ["\u{e9}t\u{e9}", "e\u{301}te\u{301}"];
        for given in [forms[0], forms[1], "\u{e9}te\u{301}"] {
            let all = Spellings::of(given).unwrap();
            assert_eq!(Vec::from_iter(all.iter()), [given, forms[0], forms[1]]);
        }
    }

    #[test]
    fn likeness_is_not_spelling() {
        for given in ["Chat", "東京", "ｃｈａｔ", "m²"] {
            assert_eq!(Spellings::of(given), None);
        }
    }
}
