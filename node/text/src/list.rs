//! Lists in flags and environment variables.

/// The items of a list with commas between them. White space around an item does not count, and neither do empty items,
/// such as the one after a trailing comma.
pub fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|it| !it.is_empty())
}
