//! Selects the rows that a request asks for: a page by its offset and size, and a search by name.

use crate::error::malformed;
use crate::limits::{MERGE_ROWS_MAX, SUMMARY_OFFSET_MAX};
use std::sync::Arc;
use weir_admission::TargetName;
use weir_admission::limits::NAME_BYTES_MAX;
use weir_proto::error::WireError;
use weir_proto::spelling::Spellings;
use weir_proto::v1 as wire;

/// A range of rows in a sorted list, such as one page. With a `stride`, it selects only evenly spaced samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Window {
    /// The number of rows to skip at the beginning of the list.
    pub(crate) offset: u32,
    /// The largest number of rows to return.
    pub(crate) rows: u32,
    /// If not 0, only the last row of each block of this many is returned, as a sample of its block.
    pub(crate) stride: u32,
}

impl Window {
    /// Builds a range of rows from a request's `offset` and `page_size`, for which 0 means `usual`. `most` is the
    /// largest page size. A request with a `part` comes from a node that merges pages: it may ask for up to
    /// [`MERGE_ROWS_MAX`] rows, and for samples.
    ///
    /// # Errors
    /// `page_size` or `offset` is above its bound.
    pub(crate) fn read(
        offset: u32,
        page_size: u32,
        part: Option<&wire::Part>,
        (usual, most): (u32, u32),
    ) -> Result<Window, WireError> {
        let most = part.map_or(most, |_| MERGE_ROWS_MAX);
        if page_size > most {
            let rule = format!("must be at most {most}, is {page_size}");
            return Err(malformed("page_size", rule));
        }
        if offset > SUMMARY_OFFSET_MAX {
            let rule = format!("must be at most {SUMMARY_OFFSET_MAX}, is {offset}; use search");
            return Err(malformed("offset", rule));
        }
        Ok(Window {
            offset,
            rows: if page_size == 0 { usual } else { page_size },
            stride: part.map_or(0, |it| it.stride),
        })
    }

    /// Returns the rows that this window selects from `all` in sorted order, or with a `stride` only the last of each
    /// block of that many. `all` need not be sorted, and only the rows within the window are sorted here.
    pub(super) fn of<T: Ord>(self, mut all: Vec<T>) -> Vec<T> {
        let (offset, step) = (self.offset as usize, self.stride.max(1) as usize);
        let end = offset.saturating_add(step.saturating_mul(self.rows as usize));
        if end < all.len() {
            all.select_nth_unstable(end);
            all.truncate(end);
        }
        if offset >= all.len() {
            return Vec::new();
        }
        all.select_nth_unstable(offset);
        let mut rows = all.split_off(offset);
        rows.sort_unstable();
        rows.into_iter().skip(step - 1).step_by(step).collect()
    }
}

/// A target's name with its case-folded form, which is computed once so that searches are fast.
#[derive(Clone)]
pub(super) struct Searchable {
    target: TargetName,
    /// The name in composed Unicode and folded case. `None` for a name in lower-case ASCII, which is its own folded
    /// form.
    folded: Option<Arc<str>>,
}

impl Searchable {
    pub(super) fn new(target: TargetName) -> Searchable {
        let is_plain = |byte: u8| byte.is_ascii() && !byte.is_ascii_uppercase();
        let text = target.as_str();
        let folded = (!text.bytes().all(is_plain)).then(|| fold(text).into());
        Searchable { target, folded }
    }

    pub(super) fn target(&self) -> &TargetName {
        &self.target
    }
}

/// A text that the names of targets must contain to match. Case and Unicode spelling are ignored in both.
#[derive(Clone)]
pub(crate) struct Search(String);

impl Search {
    /// Prepares a request's search text. An empty one matches every name.
    ///
    /// # Errors
    /// The text is longer than any name can be.
    pub(crate) fn read(text: &str) -> Result<Search, WireError> {
        let bytes = text.len();
        if bytes > NAME_BYTES_MAX {
            let rule = format!("must be at most {NAME_BYTES_MAX} bytes, has {bytes}");
            return Err(malformed("search", rule));
        }
        Ok(Search(fold(text)))
    }

    pub(super) fn finds(&self, name: &Searchable) -> bool {
        let folded = || name.folded.as_deref().unwrap_or(name.target.as_str());
        self.0.is_empty() || folded().contains(&self.0)
    }
}

fn fold(text: &str) -> String {
    let composed = Spellings::of(text).map(|all| all.composed);
    let letters = composed.as_deref().unwrap_or(text).chars();
    // Convert to upper case first, so that a letter with two lower-case forms, such as the Greek sigma, ends up with
    // one.
    let capitals = letters.flat_map(char::to_uppercase);
    capitals.flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_ignores_case_and_spelling() {
        for (name, search, is_found) in [
            ("OpenAI/gpt", "nai/G", true),
            ("caf\u{e9}/chat", "CAFE\u{301}", true),
            ("cafe\u{301}/chat", "F\u{c9}/", true),
            ("οδος", "ΔΟΣ", true),
            ("Straße", "STRASSE", true),
            ("a.c", "", true),
            ("abc", "a.c", false),
            ("abc", "%", false),
        ] {
            let name = Searchable::new(TargetName::new(name).unwrap());
            let found = Search::read(search).unwrap().finds(&name);
            assert_eq!(found, is_found, "{search}");
        }
    }
}
